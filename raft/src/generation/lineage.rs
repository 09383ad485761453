//! The generation in which a process speaks to other members.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use parking_lot::RwLock;
use raftmq_store::State;

use super::rules::generation_of;
use crate::pb;
use crate::vote_keeper::VoteKeeper;

/// Invariant: it changes only while no request can reach the Raft core.
#[derive(Default)]
pub(crate) struct Lineage {
    /// `None` for a tool, and for a member that has neither a vote nor a log yet.
    own: RwLock<Option<pb::Generation>>,
    state: Option<Arc<State>>,
    vote: Option<Arc<VoteKeeper>>,
    log_id: OnceLock<u32>,
    /// This member is about to restart for a takeover.
    pub(crate) is_ending: AtomicBool,
}

impl Lineage {
    pub(crate) fn new(state: Arc<State>, vote: Arc<VoteKeeper>) -> Lineage {
        Lineage {
            state: Some(state),
            vote: Some(vote),
            ..Lineage::default()
        }
    }

    /// `term` is the highest in the store. It decides if the record is lost, as after a restore.
    pub(crate) fn load(&self, record: Option<pb::Generation>, term: Option<u64>) {
        let of_term = term.map(|term| pb::Generation {
            number: generation_of(term),
            established: true,
            ..pb::Generation::default()
        });
        *self.own.write() = of_term.into_iter().chain(record).max_by_key(|it| it.number);
    }

    /// An empty member has learned the current term.
    pub(crate) fn decide(&self, term: u64) {
        if self.is_open() {
            self.load(None, Some(term));
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.own.read().is_none()
    }

    pub(crate) fn number(&self) -> u32 {
        self.own.read().as_ref().map_or(0, |own| own.number)
    }

    /// The random ID of the takeover; 0 if it is unknown.
    pub(crate) fn id(&self) -> u64 {
        self.own.read().as_ref().map_or(0, |own| own.lineage)
    }

    /// The [ID of the log](super::log_id); 0 until this member has applied an entry of its current
    /// term. A member that replays a restored log has the ID of the original at first.
    pub(crate) fn log_id(&self) -> u32 {
        let applied = || {
            let (state, vote) = self.state.as_ref().zip(self.vote.as_ref())?;
            state.applied().filter(|id| id.term == vote.term())?;
            super::log_id::applied(state)
        };
        let id = self.log_id.get().copied().or_else(applied);
        id.map_or(0, |id| *self.log_id.get_or_init(|| id))
    }

    /// Whether this generation is known to have committed an entry.
    pub(super) fn is_established(&self) -> bool {
        let own = self
            .own
            .read()
            .as_ref()
            .map(|it| (it.number, it.established));
        let applied = || self.state.as_ref()?.applied();
        own.is_none_or(|(number, is_established)| {
            is_established || applied().is_some_and(|id| generation_of(id.term) == number)
        })
    }

    /// The record from which other members can tell whether their logs fit.
    pub(super) fn record(&self) -> Option<pb::Generation> {
        let established = self.is_established();
        let own = self.own.read().clone().filter(|own| own.lineage != 0)?;
        Some(pb::Generation { established, ..own })
    }

    /// Whether a request may be served. One from another generation could carry a term or an entry
    /// across, and with it a quorum that this generation's voters know nothing of.
    pub(crate) fn admits(&self, hello: &pb::Hello) -> bool {
        if crate::sim::skips(crate::sim::Safeguard::Generations) {
            return true;
        }
        if hello.any_generation {
            return self.is_established();
        }
        let id = self.id();
        hello.generation == self.number() && (hello.lineage == id || hello.lineage.min(id) == 0)
    }

    /// Whether a term in a response may reach the Raft core.
    pub(crate) fn has_term(&self, term: u64) -> bool {
        if crate::sim::skips(crate::sim::Safeguard::Generations) {
            return true;
        }
        generation_of(term) == self.number()
    }
}
