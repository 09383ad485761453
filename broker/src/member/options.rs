//! What a conf means for the store and the Raft group of a member.

mod owner_only;

use raftmq_raft::GroupOptions;
use raftmq_store::{StateOptions, StoreOptions, budget};

use crate::config::{GroupConfig, NodeConfig};
pub(crate) use owner_only::prepare_store;
pub use owner_only::{restrict, restrict_store};

/// How a member opens its store.
pub fn store_options(group: &GroupConfig, node: &NodeConfig) -> StoreOptions {
    StoreOptions {
        commit_log_dir: Some(node.store.commit_log.clone()),
        segment_bytes: group.segment_bytes,
        disk_bytes_min: budget::disk_bytes_min(
            group.segment_bytes,
            node.retention.get().options.warning,
        ),
        flush: node.store.flush,
        padded: node.raft.padding_percent > 0,
        state: StateOptions {
            key_index: node.store.key_index,
            ..StateOptions::default()
        },
        ..StoreOptions::new(&node.store.root, &group.name, node.self_id)
    }
}

/// How a member takes part in its Raft group. Its region may have changed since the config was read.
pub fn group_options(node: &NodeConfig) -> GroupOptions {
    let region = Some(node.send.get().region.clone()).filter(|it| !it.is_empty());
    GroupOptions {
        region: region.unwrap_or_else(|| "DefaultRegion".to_owned()),
        ..node.raft.clone()
    }
}
