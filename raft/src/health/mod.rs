//! A member's health, derived from observed progress instead of roles.
//!
//! ```text
//!   Raft runtime     give_way ─ samples the log ──────▶ Observed ─▶ health checks, survey responses
//!   caller's runtime probe ─ probes the leader, and ──▶
//!                            surveys the others if that fails
//! ```
//!
//! Invariant: the caller's side touches neither the store nor the Raft core, so it keeps working
//! while a frozen disk blocks the Raft thread.

mod give_way;
mod observed;
mod probe;
mod successor;

use std::time::Duration;

use parking_lot::Mutex;

pub(crate) use give_way::GiveWay;
pub(crate) use observed::Observed;
pub use probe::Obstacle;
pub(crate) use probe::{ProbeHandler, Prober};

/// What the health tasks have observed. The lock is never held across I/O.
pub(crate) type Health = Mutex<Observed>;

/// What is wrong with a running member.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Trouble {
    /// The Raft thread has not run for this long.
    #[error("its Raft thread has been blocked for {} s, probably by a frozen disk", .0.as_secs())]
    Blocked(Duration),
    /// A flush has been in progress for this long, which exceeds `flushStallMax`.
    #[error("its disk has not finished a flush for {} s", .0.as_secs())]
    Disk(Duration),
    /// Sends through this member fail for this reason, and that is no fault of the whole group.
    #[error("sends through it fail: {0}")]
    Sends(String),
    /// This member leads, and has had entries to commit for this long without committing one.
    #[error("it is the leader and has committed nothing for {} s", .0.as_secs())]
    Commit(Duration),
    /// This member has been behind its leader for this long without applying an entry.
    #[error("it is behind its leader and has replicated nothing for {} s", .0.as_secs())]
    Replication(Duration),
    /// See [`Group::recovering`](crate::Group::recovering).
    #[error("it may lack entries that it acknowledged, and does not vote until it has caught up")]
    Recovering,
}

impl Trouble {
    /// Every value of [`cause`](Self::cause).
    pub const CAUSES: [&str; 6] = [
        "blocked",
        "disk",
        "sends",
        "commit",
        "replication",
        "recovering",
    ];

    /// The cause and the description, as other members and tools get them.
    pub(crate) fn report(&self) -> String {
        format!("{}: {self}", self.cause())
    }

    /// One word for metrics and tools.
    pub fn cause(&self) -> &'static str {
        match self {
            Trouble::Blocked(_) => "blocked",
            Trouble::Disk(_) => "disk",
            Trouble::Sends(_) => "sends",
            Trouble::Commit(_) => "commit",
            Trouble::Replication(_) => "replication",
            Trouble::Recovering => "recovering",
        }
    }
}
