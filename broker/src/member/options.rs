//! What a conf means for the store and the Raft group of a member.

mod owner_only;

use raftmq_raft::{GroupOptions, Peer};
use raftmq_store::{FlushMode, StateOptions, StoreOptions, budget};

use crate::config::{FlushDisk, GroupConfig, NodeConfig};
pub(crate) use owner_only::prepare_store;
pub use owner_only::{restrict, restrict_store};

/// How a member opens its store.
pub fn store_options(group: &GroupConfig, node: &NodeConfig) -> StoreOptions {
    let flush = match node.store.flush {
        FlushDisk::Sync => FlushMode::Sync,
        FlushDisk::Async { interval } => FlushMode::Async { interval },
    };
    StoreOptions {
        commit_log_dir: Some(node.store.commit_log.clone()),
        segment_bytes: group.segment_bytes,
        disk_bytes_min: budget::disk_bytes_min(
            group.segment_bytes,
            node.retention.get().options.warning,
        ),
        flush,
        padded: node.raft.padding_percent > 0,
        state: StateOptions {
            key_index: node.store.key_index,
            ..StateOptions::default()
        },
        ..StoreOptions::new(&node.store.root, &group.name, node.self_id)
    }
}

/// How a member takes part in its Raft group.
pub fn group_options(group: &GroupConfig, node: &NodeConfig) -> GroupOptions {
    let peers = group.peers.iter().map(|peer| Peer {
        id: peer.id,
        host: peer.host.clone(),
        port: peer.port,
    });
    let region = Some(node.send.get().region.clone()).filter(|it| !it.is_empty());
    GroupOptions {
        tls: node.tls.members.clone(),
        heartbeat: node.raft.heartbeat,
        election_min: node.raft.election_min,
        election_max: node.raft.election_max,
        queue_count_max: node.raft.queue_count_max,
        queue_bytes_max: node.raft.queue_bytes_max,
        padding_percent: node.raft.padding_percent,
        forward_max: node.raft.forward_max,
        join: node.raft.join,
        vote_despite_loss: node.raft.vote_despite_loss,
        feature_level_max: node.raft.feature_level_max,
        seed_rate_max: node.raft.seed_rate_max,
        scrub_rate: node.store.scrub_rate.unwrap_or_default(),
        flush_stall_max: node.store.flush_stall_max,
        region: region.unwrap_or_else(|| "DefaultRegion".to_owned()),
        standby_lag_max: node.raft.standby_lag_max,
        cut_marker: node.raft.cut_marker.clone(),
        fenced: node.fenced.clone(),
        ..GroupOptions::new(&group.name, node.self_id, peers.collect(), node.raft.bind)
    }
}
