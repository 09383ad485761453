//! The nameserver's KV config that says whose a broker name is, which an adoption changes.

/// Key: a broker name. Value: [`RAFTMQ`] or [`ROCKETMQ`], whose brokers get the routes.
pub const OWNERS: &str = "BROKER_NAME_OWNER";
/// See [`OWNERS`].
pub const RAFTMQ: &str = "raftmq";
/// See [`OWNERS`].
pub const ROCKETMQ: &str = "rocketmq";

/// Key: a broker name. Value: the members of the group that adopts it, separated by `;`. Tools find
/// the group by it while it is in no route.
pub const ADOPTERS: &str = "BROKER_ADOPTER";

/// Key: a broker name. Value: the ID of the only log that may register under it.
pub const LOG_IDS: &str = "BROKER_LOG_ID";
/// Key: a broker name. Value: how far its log is known to have come.
pub const LOG_PROGRESS: &str = "BROKER_LOG_PROGRESS";
