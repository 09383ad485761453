//! What happened, as far as the invariants need it.

use std::collections::BTreeMap;

use raftmq_raft::{ProposeError, Stored};

use crate::replay::Replay;

/// The queue of messages that wait for their time.
pub const WAITING: usize = 3;
/// The queue of the topic that deduplicates.
pub const KEYED: usize = WAITING + 1;
/// The queue to which a link copies.
pub const LINKED: usize = KEYED + 1;
/// Number of queues. Clients send to those before [`WAITING`], and waiting messages are delivered there.
pub const QUEUES: usize = LINKED + 1;
/// The consumer group that commits offsets.
pub const GROUP: &str = "G";

/// Topic and number of a queue.
pub fn place(queue: usize) -> (&'static str, i32) {
    match queue {
        WAITING => ("WAITING", 0),
        KEYED => ("KEYED", 0),
        LINKED => ("LINKED", 0),
        _ => ("T", queue as i32),
    }
}

/// A broken promise.
#[derive(Debug)]
pub struct Violation {
    pub invariant: &'static str,
    pub what: String,
}

pub type Check = Result<(), Violation>;

/// Builds a violation.
#[macro_export]
macro_rules! violation {
    ($invariant:literal, $($what:tt)*) => {
        Err($crate::history::Violation { invariant: $invariant, what: format!($($what)*) })
    };
}

/// Identity of an entry: its CRC covers its bytes and the CRC of the one before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntryMark {
    pub term: u64,
    pub crc: u32,
}

/// One submission. Its messages' bodies name it.
#[derive(Debug)]
pub struct Attempt {
    pub client: usize,
    /// What the client wants stored; retries have the same.
    pub number: u64,
    pub queue: usize,
    pub count: u32,
    pub member: usize,
    /// The highest acknowledged offset of the queue when the attempt began: its messages have to stand behind
    /// it.
    pub above: Option<u64>,
    pub begun: crate::os::Nanos,
    pub outcome: Option<Outcome>,
}

#[derive(Debug, Clone)]
pub enum Outcome {
    Stored(Stored),
    /// Nothing of it is stored, now or ever.
    Refused(ProposeError),
    Unknown,
}

#[derive(Default)]
pub struct History {
    /// The leader of each term.
    pub leaders: BTreeMap<u64, usize>,
    /// Entries that some member has applied, by index.
    pub committed: Vec<EntryMark>,
    /// The term in which each committed entry was first seen to be committed, or a later one.
    pub committed_in: Vec<u64>,
    /// The queues and rows that follow from the committed entries.
    pub replay: Replay,
    pub attempts: Vec<Attempt>,
    /// The highest acknowledged offset of each queue.
    pub acknowledged: [Option<u64>; QUEUES],
    /// Consumer offsets: the highest sent, and the highest acknowledged.
    pub sent_offset: [i64; QUEUES],
    pub saved_offset: [i64; QUEUES],
    /// Set after an outage: until there is a leader, some committed entries may be lost.
    pub forgetting: bool,
    /// How many submissions ended how, and how many reads came from a confirmed leader.
    pub stored: u64,
    pub refused: u64,
    pub unknown: u64,
    pub reads: u64,
}

impl History {
    /// All members may have lost what they had not flushed: nothing that was acknowledged counts from now on.
    pub fn forget(&mut self) {
        self.forgetting = true;
        self.acknowledged = [None; QUEUES];
        self.saved_offset = [0; QUEUES];
        let stored = |outcome: &&mut Outcome| matches!(outcome, Outcome::Stored(_));
        let outcomes = self
            .attempts
            .iter_mut()
            .filter_map(|made| made.outcome.as_mut());
        outcomes
            .filter(stored)
            .for_each(|outcome| *outcome = Outcome::Unknown);
    }

    /// Drops the committed entries that the first leader after an outage does not have; `mark` reads that
    /// leader's log.
    pub fn remember(
        &mut self,
        mark: impl Fn(u64) -> Result<Option<EntryMark>, Violation>,
    ) -> Check {
        if !std::mem::take(&mut self.forgetting) {
            return Ok(());
        }
        // The CRC of an entry covers the CRC of the one before. So if the last entry is equal, all before it
        // are.
        while let Some(last) = self.committed.last() {
            if mark(self.committed.len() as u64 - 1)? == Some(*last) {
                break;
            }
            self.committed.pop();
            self.committed_in.pop();
        }
        self.replay.cut(self.committed.len())
    }
}
