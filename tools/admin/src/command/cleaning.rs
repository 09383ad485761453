//! Commands that have brokers delete at once what they would delete later.

use raftmq_proto::code::request;

use super::{Command, Running, clusters};
use crate::options::{Need, Opt};

const BROKER: Opt = Opt::value("b", "brokerAddr", Need::Optional, "Broker address");
const CLUSTER: Opt = Opt::value("c", "cluster", Need::Optional, "clustername");

/// What consume queues have below the beginning of the log.
pub(super) const EXPIRED_CQ: Command = Command {
    name: "cleanExpiredCQ",
    class: "CleanExpiredCQSubCommand",
    description: "Clean expired ConsumeQueue on broker.",
    own_options: &[BROKER, CLUSTER],
    run: |call| -> Running<'_> {
        Box::pin(clusters::on_brokers(
            call,
            request::CLEAN_EXPIRED_CONSUMEQUEUE,
        ))
    },
};

/// The queues of topics that do not exist.
pub(super) const UNUSED_TOPIC: Command = Command {
    name: "cleanUnusedTopic",
    class: "CleanUnusedTopicCommand",
    description: "Clean unused topic on broker.",
    own_options: options! {
        use BROKER,
        "c" "cluster" Optional "cluster name",
    },
    run: |call| -> Running<'_> {
        Box::pin(clusters::on_brokers(call, request::CLEAN_UNUSED_TOPIC))
    },
};

/// Expired files of the commit log, whatever the hour.
pub(super) const EXPIRED_LOG: Command = Command {
    name: "deleteExpiredCommitLog",
    class: "DeleteExpiredCommitLogSubCommand",
    description: "Delete expired CommitLog files.",
    own_options: &[BROKER, CLUSTER],
    run: |call| -> Running<'_> {
        Box::pin(clusters::on_brokers(
            call,
            request::DELETE_EXPIRED_COMMITLOG,
        ))
    },
};
