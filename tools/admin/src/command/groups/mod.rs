//! Commands about consumer groups and their offsets.

mod clone_group_offset;
mod config;
mod consumer_status;
mod delete_sub_group;
mod get_consumer_config;
mod reset_offset;
mod running_info;
mod set_consume_mode;
pub(super) mod update_sub_group;

use super::{Call, Command, clusters};

/// In RocketMQ's order.
pub(super) const COMMANDS: &[Command] = &[
    update_sub_group::ONE,
    update_sub_group::SEVERAL,
    set_consume_mode::COMMAND,
    delete_sub_group::COMMAND,
    get_consumer_config::COMMAND,
    consumer_status::COMMAND,
    clone_group_offset::COMMAND,
    reset_offset::BY_TIME,
    reset_offset::TO_THE_END,
];
