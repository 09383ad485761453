//! One Raft group: the commit log of one broker group, kept equal on all its members.
//!
//! openraft runs the Raft protocol. This crate gives it the commit log as its log, the store's state
//! as its state machine, and connections to the other members; the broker uses a [`Group`], the
//! handle to one member. openraft's type parameters are chosen in `types`. This crate does not know
//! what a request means: the broker hands it messages as records, metadata as operations and rows,
//! and requests to be forwarded as frames.
//!
//! ```text
//!   Group::submit ─▶ proposer ─▶ Raft core ─▶ log storage ─▶ commit log   (appended, flushed)
//!        ▲                          │ ▲
//!        │                          ▼ │ Append streams ──▶ other members  (committed)
//!      done ◀── apply task ◀── state machine ─▶ state                     (applied)
//! ```
//!
//! openraft logs every failed heartbeat, every vote and, as an error, a Raft core that was shut
//! down on purpose. This crate logs the important events itself, so a log filter should contain
//! [`LOG_FILTER`], which silences openraft.
//!
//! The Raft core, its network and its timers run on threads of their own: clients' work cannot
//! delay a heartbeat.

mod blocking;
mod clock;
mod core_watch;
mod encoding;
mod generation;
mod group;
mod hand_over;
mod health;
mod leadership;
mod lease;
mod level;
mod log_repair;
mod log_storage;
mod loop_load;
mod members;
mod network;
pub mod offline;
mod options;
mod parts;
mod progress;
mod prompt_election;
mod proposer;
mod quorum_state;
mod read_index;
mod recovery;
mod regions;
mod role;
mod runtime;
mod seed;
pub mod sim;
mod start;
mod state_machine;
mod tick;
mod transfer;
mod trim;
mod types;
mod upkeep;
mod vote_keeper;
mod voter_state;

/// Messages of `proto/proto/raft.proto`.
#[allow(
    missing_docs,
    unreachable_pub,
    reason = "generated; the .proto file documents them"
)]
#[allow(
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated"
)]
mod pb {
    tonic::include_proto!("raftmq.raft.v1");
}

/// Directive for `tracing`'s `EnvFilter` that keeps openraft's and its transport's own lines out.
///
/// Two modules of openraft are silenced altogether. The errors of `core::heartbeat` say no more than
/// that the Raft core has stopped; those of `raft` say that, or are returned to this crate too. If the
/// core stopped because of an error, openraft's other modules log that error, and so does this crate.
/// A filter without this directive, such as one that a user has set, shows all these lines.
pub const LOG_FILTER: &str = "openraft=error,openraft::raft=off,openraft::core::heartbeat=off,\
    tonic=warn,h2=warn,hyper=warn,tower=warn";

pub use blocking::spawn_blocking;
pub use clock::{GroupClock, is_future, now_ms};
pub use generation::{Fence, Takeover, TakeoverError, TakeoverPlan, generation_of};
pub use group::{Group, Watermarks};
pub use health::{Obstacle, Trouble};
pub use leadership::{Decision, Leadership, Unsettled};
pub use members::{MemberChange, MemberError, MemberRole, MemberStatus};
pub use network::{ForwardError, ForwardHandler, Origin};
pub use options::{GroupOptions, Peer, StartError};
pub use progress::MemberProgress;
pub use proposer::{
    Done, Messages, PhysicalOffsets, ProposeError, ProposerLoad, Step, Stored, Submission,
};
pub use quorum_state::{QuorumLoss, QuorumState};
pub use raftmq_store::term::era_of;
pub use regions::{RegionMember, RegionStatus, SwitchError};
pub use role::{NotLeader, Role, RoleState, until_role};
pub use seed::{SeedClient, SeedCopy, SeedStream, open_store};
pub use tick::next_tick;
pub use transfer::TransferError;
pub use upkeep::{DiskTrouble, ScrubStats};

/// A log in memory for unit tests.
#[cfg(test)]
fn test_log() -> raftmq_store::CommitLog {
    let disk = std::sync::Arc::new(raftmq_store::disk::MemoryDisk::new());
    let options = raftmq_store::LogOptions {
        segment_bytes: 1 << 20,
        ..raftmq_store::LogOptions::new("/commitlog")
    };
    raftmq_store::CommitLog::open(disk, options).expect("an empty disk in memory")
}

#[cfg(test)]
mod tests {
    use std::io::{self, Write};
    use std::sync::Arc;

    use parking_lot::Mutex;

    #[derive(Clone, Default)]
    struct Lines(Arc<Mutex<Vec<u8>>>);

    impl Write for Lines {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// openraft reports a core that was stopped on purpose as errors. What it says of the disk has to stay.
    #[test]
    fn the_filter_keeps_out_only_what_a_stop_causes() {
        let lines = Lines::default();
        let writer = lines.clone();
        let log = tracing_subscriber::fmt()
            .with_env_filter(format!("info,{}", super::LOG_FILTER))
            .with_ansi(false)
            .with_writer(move || writer.clone())
            .finish();
        tracing::subscriber::with_default(log, || {
            tracing::error!(target: "openraft::core::heartbeat::worker", "no heartbeat");
            tracing::error!(target: "openraft::raft::raft_inner", "no message");
            tracing::error!(target: "openraft::core::raft_core", "core");
            tracing::error!(target: "openraft::storage::callback", "flush");
            tracing::error!(target: "openraft::core::sm::worker", "apply");
        });
        let text = String::from_utf8(lines.0.lock().clone()).unwrap();
        for said in ["core", "flush", "apply"] {
            assert!(text.contains(&format!(": {said}\n")), "{text}");
        }
        assert_eq!(text.lines().count(), 3, "{text}");
    }
}
