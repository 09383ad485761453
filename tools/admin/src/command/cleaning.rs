//! Commands that have brokers delete at once what they would delete later.

use raftmq_proto::code::request;

use super::Command;
use super::clusters::on_brokers;
use crate::options::{Need, Opt};

const BROKER: Opt = Opt::value("b", "brokerAddr", Need::Optional, "Broker address");
const CLUSTER: Opt = Opt::value("c", "cluster", Need::Optional, "clustername");

/// What consume queues have below the beginning of the log.
pub(super) const EXPIRED_CQ: Command = command! {
    "cleanExpiredCQ" as "CleanExpiredCQSubCommand"
        => on_brokers(request::CLEAN_EXPIRED_CONSUMEQUEUE),
    "Clean expired ConsumeQueue on broker.",
    use BROKER,
    use CLUSTER,
};

/// The queues of topics that do not exist.
pub(super) const UNUSED_TOPIC: Command = command! {
    "cleanUnusedTopic" as "CleanUnusedTopicCommand" => on_brokers(request::CLEAN_UNUSED_TOPIC),
    "Clean unused topic on broker.",
    use BROKER,
    "c" "cluster" Optional "cluster name",
};

/// Expired files of the commit log, whatever the hour.
pub(super) const EXPIRED_LOG: Command = command! {
    "deleteExpiredCommitLog" as "DeleteExpiredCommitLogSubCommand"
        => on_brokers(request::DELETE_EXPIRED_COMMITLOG),
    "Delete expired CommitLog files.",
    use BROKER,
    use CLUSTER,
};
