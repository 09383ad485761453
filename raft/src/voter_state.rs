//! Whether this member may acknowledge and vote. [`crate::recovery`] makes the transitions.
//!
//! Raft relies on voters that keep their vote and every entry they acknowledged. A member without
//! its vote could help a deposed leader, so it acknowledges nothing until it has learned the
//! current term. A member without its entries could elect a leader that lacks them, so it does not
//! vote until it has caught up with a leader.
//!
//! ```text
//!   no vote ──── Undecided ─┬─ all voters are empty ─────────────▶ Full
//!   or no log               └─ term recovered ────▶ Recovering ──▶ Full   (caught up)
//!   unflushed, machine stopped ───────────────────▶ Recovering
//!   last entries corrupt or missing ──────────────▶ Recovering
//!                         no quorum of others left ──▶ Salvaging ──▶ Full
//!   Full ──── another member saw a longer log ────▶ no vote
//!   took part in a takeover ──────────────────────▶ Joining ─────▶ Full   (has its first entry)
//! ```
//!
//! *Recovering* is saved with the vote before anything else is done, so that another restart in
//! between does not make the member vote. When so many members are recovering that the others are
//! no quorum, their votes cannot lose anything that is not lost already: all members together then
//! choose the longest log there is, and continue it in a new [era](crate::era_of).

use raftmq_store::{LastStop, LogId, Store};

use crate::vote_keeper::VoteKeeper;

/// See the module's introduction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VoterState {
    /// Does not know whether the group exists, or in which term. No request of another member
    /// reaches the Raft core. A running core that returns to this state is restarted.
    Undecided,
    /// Does not vote.
    Recovering,
    /// Votes only for candidates that have at least this entry.
    Salvaging { floor: Option<LogId> },
    /// Has taken part in a takeover, and lacks its first entry. Votes only for candidates that have it.
    Joining { floor: LogId },
    /// Votes.
    Full,
}

impl VoterState {
    /// The state a member starts with. It does not matter whether the configuration names other
    /// members: the group may have grown since it was written.
    pub(crate) fn at_start(store: &Store, vote: &VoteKeeper) -> Self {
        let lost_tail = store.lost_tail() && !crate::sim::skips(crate::sim::Safeguard::LostTail);
        let forgot = lost_tail || store.last_stop() == LastStop::Machine { was_async: true };
        // With a vote and no log, a member either stopped before its first entry or lost the log.
        let empty = store.log.last().is_none() && store.log.purged().is_none();
        let floor = crate::generation::floor(crate::generation_of(vote.term()));
        if vote.vote().is_none() {
            VoterState::Undecided
        } else if forgot || vote.recovering() {
            VoterState::Recovering
        } else if empty {
            VoterState::Undecided
        } else if store.log.last().or_else(|| store.log.purged()) < Some(floor) {
            VoterState::Joining { floor }
        } else {
            VoterState::Full
        }
    }

    /// Whether this member votes for no candidate at all.
    pub(crate) fn abstains(self) -> bool {
        matches!(self, VoterState::Undecided | VoterState::Recovering)
    }

    /// Whether a candidate with this last entry may have this member's vote, as far as this
    /// member's own past is concerned.
    pub(crate) fn votes_for(self, last: Option<LogId>) -> bool {
        match self {
            VoterState::Full => true,
            VoterState::Salvaging { floor } => last >= floor,
            VoterState::Joining { floor } => last >= Some(floor),
            VoterState::Undecided | VoterState::Recovering => false,
        }
    }
}
