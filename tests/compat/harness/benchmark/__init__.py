"""RaftMQ and RocketMQ under the load of unmodified clients, in turns."""
