//! Commands about topics and the groups that read their queues.

mod allocate_mq;
mod purge_topic;
mod topic_cluster_list;
mod update_order_conf;
mod update_topic_list;
mod update_topic_perm;

use super::{Call, Command, clusters, order_conf};

/// In RocketMQ's order.
pub(super) const COMMANDS: &[Command] = &[
    update_topic_list::COMMAND,
    update_topic_perm::COMMAND,
    topic_cluster_list::COMMAND,
    update_order_conf::COMMAND,
    allocate_mq::COMMAND,
    purge_topic::COMMAND,
];
