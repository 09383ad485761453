//! RocketMQ's gRPC API, translated to the broker's requests.
