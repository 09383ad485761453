//! What a running member consists of: `start` puts it together, `group` is the handle to it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use raftmq_store::Store;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::clock::GroupClock;
use crate::health::Health;
use crate::lease::Lease;
use crate::level::Levels;
use crate::members::Members;
use crate::network::{Forwarder, RepairSource};
use crate::options::GroupOptions;
use crate::proposer::ProposerHandle;
use crate::quorum_state::QuorumState;
use crate::read_index::ReadIndex;
use crate::regions::Regions;
use crate::role::Role;
use crate::transfer::Transfer;
use crate::types::Raft;
use crate::upkeep::{DiskTrouble, ScrubStats, Scrubber};
use crate::voter_state::VoterState;

pub(crate) struct Parts {
    pub(crate) options: GroupOptions,
    pub(crate) raft: Raft,
    pub(crate) store: Store,
    pub(crate) forwarder: Arc<Forwarder>,
    pub(crate) repair_source: Arc<RepairSource>,
    pub(crate) proposer: ProposerHandle,
    pub(crate) role: watch::Receiver<Role>,
    pub(crate) lease: Lease,
    pub(crate) health: Arc<Health>,
    /// When a leader was last heard.
    pub(crate) heard: Arc<Mutex<Instant>>,
    pub(crate) clock: GroupClock,
    pub(crate) quorum_state: watch::Receiver<QuorumState>,
    pub(crate) read_index: ReadIndex,
    pub(crate) fatal: watch::Receiver<Option<Arc<str>>>,
    pub(crate) voter_state: watch::Receiver<VoterState>,
    pub(crate) restart: watch::Receiver<Option<Arc<str>>>,
    pub(crate) disk_trouble: watch::Receiver<Option<DiskTrouble>>,
    pub(crate) transfer: Arc<Transfer>,
    pub(crate) members: Arc<Members>,
    pub(crate) levels: Levels,
    pub(crate) regions: Arc<Regions>,
    pub(crate) removed: watch::Receiver<bool>,
    pub(crate) scrubber: Scrubber,
    pub(crate) scrub_stats: Arc<ScrubStats>,
    pub(crate) loop_load: watch::Receiver<f64>,
    pub(crate) local: SocketAddr,
    pub(crate) server: JoinHandle<()>,
    pub(crate) closing: Arc<AtomicBool>,
    pub(crate) runtime: Mutex<Option<Runtime>>,
}

impl Drop for Parts {
    fn drop(&mut self) {
        self.closing.store(true, Ordering::Release);
        if let Some(runtime) = self.runtime.get_mut().take() {
            runtime.shutdown_background();
        }
    }
}
