//! Background tasks for a member's own store: they remove trimmed segments, look for damage and
//! repair it, and watch the disk.

mod disk;
mod purge;
mod scrub;
mod space;

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use raftmq_store::Store;
use tokio::sync::{Notify, watch};

use crate::log_repair::LogRepair;
use crate::network::RepairSource;
use crate::transfer::Transfer;
use crate::types::Raft;

pub use disk::DiskTrouble;
pub use scrub::ScrubStats;
pub(crate) use scrub::Scrubber;

/// What the background tasks need.
pub(crate) struct Upkeep {
    pub(crate) raft: Raft,
    pub(crate) store: Store,
    pub(crate) repair_source: Arc<RepairSource>,
    pub(crate) log_repair: LogRepair,
    pub(crate) transfer: Arc<Transfer>,
    pub(crate) flush_stall_max: Duration,
}

impl Upkeep {
    /// Runs until the Raft core ends. `damaged` is notified when the log has a new hole.
    pub(crate) async fn run(self, damaged: Arc<Notify>, disk: watch::Sender<Option<DiskTrouble>>) {
        let mend = async {
            loop {
                damaged.notified().await;
                // This fails only if the store takes no writes any more, which `Group::fatal`
                // reports.
                let _poisoned = self.log_repair.run(false).await;
            }
        };
        tokio::select! {
            () = mend => {}
            () = async { tokio::join!(purge::run(&self), disk::watch(&self, disk), space::run(&self)); } => {}
        }
    }

    fn stopped(&self) -> bool {
        self.raft.metrics().borrow_watched().running_state.is_err()
    }
}
