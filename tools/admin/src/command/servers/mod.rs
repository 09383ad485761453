//! Commands about nameservers, exports and parts of RocketMQ that RaftMQ does without.

mod export;
mod export_configs;
mod export_metadata;
mod export_metrics;
mod forget_broker_group;
pub(super) mod kv_config;
pub(super) mod name_server_settings;
mod not_here;
mod write_perm;

use super::{Call, Command, Running, clusters, message_text, one_line};

/// RocketMQ's first, in its order.
const OWN: &[Command] = &[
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

/// The commands that RaftMQ supports, then those that only say what there is instead.
pub(super) const COMMANDS: &[Command] = &joined::<{ OWN.len() + not_here::COMMANDS.len() }>();

const fn joined<const COUNT: usize>() -> [Command; COUNT] {
    let mut all = [OWN[0]; COUNT];
    let mut at = 0;
    while at < COUNT {
        all[at] = if at < OWN.len() {
            OWN[at]
        } else {
            not_here::COMMANDS[at - OWN.len()]
        };
        at += 1;
    }
    all
}
