//! Commands about brokers: their settings, how fast they answer, and how far their consumers are.

mod broker_consume_stats;
mod get_broker_config;
mod send_times;
mod update_broker_config;

use super::{Call, Command, clusters};

/// In RocketMQ's order.
pub(super) const COMMANDS: &[Command] = &[
    update_broker_config::COMMAND,
    get_broker_config::COMMAND,
    broker_consume_stats::COMMAND,
    send_times::OF_A_BROKER,
    send_times::OF_CLUSTERS,
];
