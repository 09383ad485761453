//! The nameserver's KV config for a broker name that RocketMQ and RaftMQ both use.

/// Key: a broker name. Value: [`RAFTMQ`] or [`ROCKETMQ`], whose brokers get the routes.
pub const OWNERS: &str = "BROKER_NAME_OWNER";
/// See [`OWNERS`].
pub const RAFTMQ: &str = "raftmq";
/// See [`OWNERS`].
pub const ROCKETMQ: &str = "rocketmq";

/// Key: a broker name. Value: the members of the group that adopts it, separated by `;`. Tools find
/// the group by it while it is in no route.
pub const ADOPTERS: &str = "BROKER_ADOPTER";
