//! Commands about nameservers, exports and parts of RocketMQ that RaftMQ does without.

mod export;
mod export_configs;
mod export_metadata;
mod export_metrics;
pub(super) mod forget_broker_group;
pub(super) mod kv_config;
pub(super) mod name_server_settings;
pub(super) mod not_here;
mod write_perm;

use super::{Call, Command, Running, clusters, message_text, one_line};

/// RocketMQ's first, in its order.
pub(super) const COMMANDS: &[Command] = &[
    kv_config::UPDATE,
    kv_config::DELETE,
    write_perm::WIPE,
    write_perm::ADD,
    name_server_settings::GET,
    name_server_settings::UPDATE,
    export_metadata::COMMAND,
    export_configs::COMMAND,
    export_metrics::COMMAND,
    forget_broker_group::COMMAND,
];
