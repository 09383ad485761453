//! The vote of this member and whether it may have lost entries, saved together in the vote file.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use parking_lot::{Mutex, RwLock};
use raftmq_store::{Error, VoteFile};

use crate::encoding::{SavedVote, decode_vote, encode_vote};
use crate::types::Vote;

/// A vote in `term` for a member that does not exist. Its holder follows the leader of that term,
/// grants no vote in it, and rejects lower terms.
pub(crate) fn spent_vote(term: u64) -> Vote {
    Vote::new(term, u64::MAX)
}

/// The vote of a response as the Raft core may adopt it. `own_term` is this member's term.
///
/// A vote for this member in a later term stems from a store that it has lost. The core would take
/// it for its own campaign or leadership, and keep leading its earlier term. It is a spent vote.
pub(crate) fn disown(vote: Vote, self_id: u64, own_term: u64) -> Vote {
    let leader = vote.leader_id;
    match leader.voted_for == self_id && leader.term > own_term {
        true => spent_vote(leader.term),
        false => vote,
    }
}

/// Invariant: the term never decreases, and a term has one vote and one leader. Within a term, a
/// member only changes from a candidate that lost to the elected leader.
pub(crate) fn may_replace(saved: &Vote, next: &Vote) -> bool {
    let (from, to) = (saved.leader_id, next.leader_id);
    let follows_winner = next.committed && !saved.committed;
    to.term > from.term
        || (to.term == from.term && (to.voted_for == from.voted_for || follows_winner))
}

const LOST: SavedVote = SavedVote {
    vote: None,
    recovering: true,
};

/// The owner of the vote file.
pub(crate) struct VoteKeeper {
    file: Arc<VoteFile>,
    saved: RwLock<SavedVote>,
    /// Held while the file is written, so that readers of `saved` do not wait for the disk. True
    /// after [`discard_at_restart`](Self::discard_at_restart).
    writing: Mutex<bool>,
    /// See [`spend_terms`](Self::spend_terms).
    spent: AtomicU64,
}

impl VoteKeeper {
    /// Loads the vote. A damaged vote file does not stop the member: it starts without a vote, and
    /// recovers its term from the other members.
    pub(crate) fn open(file: Arc<VoteFile>) -> raftmq_store::Result<Self> {
        let loaded = match file.load() {
            Ok(None) => Ok(SavedVote::default()),
            Ok(Some(bytes)) => {
                decode_vote(&bytes).ok_or_else(|| "the vote file is malformed".to_owned())
            }
            Err(error @ Error::Corrupt { .. }) => Err(error.to_string()),
            Err(error) => return Err(error),
        };
        let keeper = VoteKeeper {
            file,
            saved: RwLock::new(loaded.clone().unwrap_or_default()),
            writing: Mutex::new(false),
            spent: AtomicU64::new(0),
        };
        if let Err(error) = loaded {
            tracing::error!(
                error,
                "the vote is lost: this member does not vote until it has caught up"
            );
            keeper.set_recovering(true)?;
        }
        Ok(keeper)
    }

    pub(crate) fn vote(&self) -> Option<Vote> {
        self.saved.read().vote
    }

    /// The term of the saved vote; 0 without one.
    pub(crate) fn term(&self) -> u64 {
        self.vote().map_or(0, |vote| vote.leader_id.term)
    }

    /// Durable on return.
    pub(crate) fn set_vote(&self, vote: Vote) -> raftmq_store::Result<()> {
        self.change(|saved| saved.vote = Some(vote))
    }

    /// Whether this member may lack entries that it acknowledged.
    pub(crate) fn recovering(&self) -> bool {
        self.saved.read().recovering
    }

    /// Durable on return.
    pub(crate) fn set_recovering(&self, recovering: bool) -> raftmq_store::Result<()> {
        self.change(|saved| saved.recovering = recovering)
    }

    /// Discards a vote that may be outdated, before the Raft core runs. Durable on return.
    pub(crate) fn discard(&self) -> raftmq_store::Result<()> {
        self.change(|saved| *saved = LOST)
    }

    /// Makes the next start find no vote, whatever the running Raft core still saves.
    pub(crate) fn discard_at_restart(&self) -> raftmq_store::Result<()> {
        let mut discarded = self.writing.lock();
        *discarded = true;
        self.file.save(&encode_vote(&LOST))
    }

    /// Has a vote in any term up to `term` saved as a spent vote in `term`. So a member that
    /// crashes before the Raft core has passed that term does not restart below it.
    pub(crate) fn spend_terms(&self, term: u64) {
        self.spent.store(term, SeqCst);
    }

    fn change(&self, change: impl FnOnce(&mut SavedVote)) -> raftmq_store::Result<()> {
        let discarded = self.writing.lock();
        let mut next = *self.saved.read();
        change(&mut next);
        if !*discarded {
            let spent = self.spent.load(SeqCst);
            let is_spent = |it: &Vote| !it.committed && (1..=spent).contains(&it.leader_id.term);
            let vote = next
                .vote
                .map(|it| if is_spent(&it) { spent_vote(spent) } else { it });
            self.file.save(&encode_vote(&SavedVote { vote, ..next }))?;
        }
        *self.saved.write() = next;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use raftmq_store::{Store, StoreOptions};

    use super::*;

    #[test]
    fn a_restart_finds_no_vote_in_a_spent_term() {
        let directory = tempfile::tempdir().unwrap();
        let mut options = StoreOptions::new(directory.path(), "g", 0);
        options.segment_bytes = 4 << 20;
        let store = Store::open(options).unwrap();
        let open = || VoteKeeper::open(store.vote.clone()).unwrap();
        let keeper = open();
        keeper.spend_terms(3);
        let (first, leader, later) = (Vote::new(1, 0), Vote::new_committed(3, 1), Vote::new(4, 0));
        for (vote, saved) in [(first, spent_vote(3)), (leader, leader), (later, later)] {
            keeper.set_vote(vote).unwrap();
            assert_eq!((keeper.vote(), open().vote()), (Some(vote), Some(saved)));
        }
    }

    #[test]
    fn a_vote_for_an_earlier_store_of_this_member_is_spent() {
        for lost in [Vote::new(2, 0), Vote::new_committed(2, 0)] {
            assert_eq!(disown(lost, 0, 1), spent_vote(2));
            assert_eq!(disown(lost, 0, 2), lost, "its own campaign");
            assert_eq!(disown(lost, 1, 1), lost, "another member's");
        }
    }

    #[test]
    fn a_term_has_one_vote_and_one_leader() {
        let (vote, leader) = (Vote::new, Vote::new_committed);
        for (saved, next, allowed) in [
            (vote(2, 0), vote(3, 1), true),
            (vote(2, 0), leader(2, 0), true),
            (spent_vote(2), leader(2, 1), true),
            (vote(2, 0), vote(2, 1), false),
            (vote(2, 0), leader(1, 0), false),
            (leader(2, 0), leader(2, 1), false),
        ] {
            assert_eq!(may_replace(&saved, &next), allowed, "{saved} to {next}");
        }
    }
}
