apiVersion: v2
name: raftmq
description: RocketMQ-compatible message broker, replicated with Raft
type: application
version: 0.11.0
# minDomains of topology spread constraints is enabled from 1.27 on.
kubeVersion: ">=1.27.0-0"
