//! Commands that watch a cluster: its statistics, live views of them, and what is wrong.

mod absent_groups;
mod alternates;
mod doctor;
mod exposure;
mod lag;
mod production;
mod start_monitoring;
pub(super) mod stats_all;
mod top;
mod trouble;
pub(super) mod unchecked;

use super::{Call, Command};

/// RocketMQ's first, in its order.
pub(super) const COMMANDS: &[Command] = &[
    stats_all::COMMAND,
    start_monitoring::COMMAND,
    top::COMMAND,
    doctor::COMMAND,
];
