//! Finds out which consumers may come from another history: see [`Origin`].
//!
//! A [`Visit`] records that a consumer's offset is of this history. It is replicated, so that a
//! failover redirects no consumer again. That of a client ID also passes the old offset of a
//! returning consumer on to its next connection. Consumers that share a queue and store its offset
//! themselves have one for their whole group, because each restart changes their client ID.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use raftmq_positions::{Caller, Origin, Pull, Verdict, Visit};
use raftmq_proto::message::name;
use raftmq_raft::sim::{Safeguard, skips};
use tokio::sync::Notify;

use super::pending_offsets::OffsetKey;
use super::reset::DELETES_PER_ENTRY;
use super::{Offsets, Pulling, SAVED_WITHIN};
use crate::base::request::{PendingRequest, Refusal, wire};
use crate::base::tables::Table;
use crate::features::cluster::{forks, overlaps};
use crate::queues;

/// Key: see [`Consumer::key`]. Value: the fields of a [`Visit`].
const VISITS: Table<(u64, i64)> = Table::pairs("raftmq.visits");
/// The rows of mechanisms that 0.10.0 had. A leader deletes them.
const OBSOLETE: [Table<()>; 2] = [
    Table::set("raftmq.broadcasters"),
    Table::set("raftmq.rollbacks"),
];
/// Beyond this many visits half are deleted, first those of connections.
const VISITS_MAX: usize = 262_144;
/// Bounds the visits that wait for their entry.
const UNSAVED_MAX: usize = 65_536;
const NOT_SAVED: &str = "the consumer's offset from before a fork cannot be saved now; try again";
const SAVE_PERIOD: Duration = Duration::from_millis(100);
const SWEEP_PERIOD: Duration = Duration::from_secs(600);

/// What a member keeps in memory about strangers.
#[derive(Default)]
pub(super) struct Strangers {
    /// The last term in which no fork counted.
    unforked_in: AtomicU64,
    /// The positions of the forks, with the term in which they were read.
    forks: Mutex<(u64, Vec<u64>)>,
    /// A fork was recorded during a leadership.
    forked: Notify,
    unsaved: Mutex<HashMap<String, Visit>>,
    /// Held during a save, so that the redirects of many consumers share one entry.
    saving: tokio::sync::Mutex<()>,
}

impl Strangers {
    /// Has the forks read again, as one may have ended.
    pub(super) fn forget_forks(&self) {
        self.forks.lock().0 = 0;
    }
}

/// A consumer in one queue.
struct Consumer<'a> {
    queue: &'a OffsetKey,
    address: SocketAddr,
    /// The client ID in the connection's heartbeat, if there was one.
    id: Option<String>,
    /// The first fork that it has not come back from.
    fork: Option<u64>,
    /// The visit of its connection, with the old offset of its client ID if that is higher.
    visit: Visit,
}

impl Consumer<'_> {
    /// A hash, so that all visits have the same size. The keys of connections sort first.
    fn key(&self, kind: char, who: &str) -> String {
        let queue_id = self.queue.queue_id.to_string();
        let parts = [&*self.queue.group, &self.queue.topic, &queue_id, who];
        let bytes = parts.iter().flat_map(|part| part.bytes().chain([0xff]));
        // FNV-1a, which is the same in every build.
        let hash = bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
        });
        format!("{kind}{hash:016x}")
    }

    fn connection_key(&self) -> String {
        self.key('a', &self.address.to_string())
    }

    fn client_key(&self) -> Option<String> {
        self.id.as_ref().map(|id| self.key('c', id))
    }

    fn group_key(&self) -> String {
        self.key('g', "")
    }
}

impl Offsets {
    /// Whether a consumer may be a stranger. Without a fork, this is all that a request costs.
    pub(crate) fn has_forks(&self) -> bool {
        self.first_fork(|_| true).is_some()
    }

    /// Makes a fork count that was recorded in this term.
    pub(crate) fn note_fork(&self) {
        self.strangers.forks.lock().0 = u64::MAX;
        self.strangers.unforked_in.store(u64::MAX, Relaxed);
        self.strangers.forked.notify_one();
    }

    /// The first fork at or after a position that concerns a consumer at this offset of a queue.
    fn fork_after(&self, position: u64, key: &OffsetKey, offset: i64) -> Option<u64> {
        let (state, queue) = (self.cx.state(), (&*key.topic, key.queue_id));
        self.first_fork(|at| at >= position && overlaps::concerns(state, at, queue, offset))
    }

    fn first_fork(&self, counts: impl Fn(u64) -> bool) -> Option<u64> {
        let state = self.cx.state();
        let term = state.applied()?.term;
        if self.strangers.unforked_in.load(Relaxed) == term {
            return None;
        }
        let mut known = self.strangers.forks.lock();
        if known.0 != term {
            *known = (term, forks::positions(state));
        }
        if known.1.is_empty() {
            self.strangers.unforked_in.store(term, Relaxed);
        }
        known.1.iter().copied().filter(|at| counts(*at)).min()
    }

    fn visit(&self, key: &str) -> Visit {
        let saved = || {
            VISITS
                .get(self.cx.state(), key)
                .map(|(since, stale)| Visit { since, stale })
        };
        let unsaved = self.strangers.unsaved.lock().get(key).copied();
        unsaved.or_else(saved).unwrap_or_default()
    }

    fn note_visit(&self, key: String, visit: Visit) {
        if !skips(Safeguard::Visits) {
            self.strangers.unsaved.lock().insert(key, visit);
        }
    }

    /// The sender of a request; `None` if no fork concerns its client ID.
    fn consumer<'a>(
        &self,
        pending: &PendingRequest,
        queue: &'a OffsetKey,
        offset: i64,
    ) -> Option<Consumer<'a>> {
        if !self.has_forks() || name::is_system_group(&queue.group) {
            return None;
        }
        let mut consumer = Consumer {
            queue,
            address: pending.client(),
            id: self.client_id(pending),
            fork: None,
            visit: Visit::default(),
        };
        let known = consumer.client_key().map(|key| self.visit(&key));
        let Visit { since, stale } = known.unwrap_or_default();
        self.fork_after(since, queue, offset)?;
        consumer.visit = self.visit(&consumer.connection_key());
        // Before its heartbeat, only the old offset itself shows that a connection is returning.
        let is_old = known.is_none() && self.visit(&consumer.group_key()).stale == offset;
        consumer.visit.stale = (consumer.visit.stale).max(if is_old { offset } else { stale });
        consumer.fork = self.fork_after(since.max(consumer.visit.since), queue, offset);
        Some(consumer)
    }

    fn offset_at(&self, queue: &OffsetKey, position: u64) -> Result<i64, Refusal> {
        let offset = queues::offset_at(self.cx.state(), &queue.topic, queue.queue_id, position);
        Ok(wire(offset?))
    }

    fn origin(&self, consumer: &Consumer<'_>) -> Origin {
        match consumer.fork {
            Some(fork) => {
                let is_cut = overlaps::is_narrow(self.cx.state(), fork, &consumer.queue.topic)
                    && self.first_fork(|at| at > fork).is_none();
                let cut = is_cut
                    .then(|| self.offset_at(consumer.queue, fork).ok())
                    .flatten();
                Origin::InDoubt { cut }
            }
            None if consumer.visit.stale != 0 => Origin::Returning,
            None if consumer.id.is_some() => Origin::Unrecorded,
            None => Origin::Here,
        }
    }

    pub(super) fn origin_of_commit(
        &self,
        pending: &PendingRequest,
        queue: &OffsetKey,
        offset: i64,
    ) -> Origin {
        let consumer = self.consumer(pending, queue, offset);
        // A program that skips a backlog commits what it has looked up, and never pulls there.
        let has_chosen =
            |it: &Consumer<'_>| it.id.is_none() && self.has_looked_up(it.address, queue, offset);
        let consumer = consumer.filter(|it| !has_chosen(it) && !skips(Safeguard::ForeignCommits));
        consumer.map_or(Origin::Here, |it| self.origin(&it))
    }

    /// Decides a pull while a fork counts. The leader records the visit.
    pub(super) fn admit_after_fork(&self, pull: Pulling<'_>) -> Result<Verdict, Refusal> {
        let (queue, offset) = (pull.key(), pull.header.queue_offset);
        let consumer = self.consumer(pull.pending, &queue, offset);
        let consumer = consumer.map(|it| (self.origin(&it), it));
        let Some((origin, consumer)) = consumer.filter(|it| it.0 != Origin::Here) else {
            return Ok(Verdict::Serve);
        };
        let mut facts = Pull {
            origin,
            has_id: consumer.id.is_some(),
            looked_up: self.has_looked_up(consumer.address, &queue, offset)
                || skips(Safeguard::ForeignPulls),
            ..self.facts(pull)
        };
        if let Some(fork) = consumer.fork.filter(|_| facts.group_offset().is_none()) {
            let since = match facts.caller {
                Caller::Broadcasting => fork,
                _ => fork.max(self.visit(&consumer.group_key()).since),
            };
            let fork = self.fork_after(since, &queue, offset);
            facts.at_fork = fork.map(|it| self.offset_at(&queue, it)).transpose()?;
        }
        let verdict = raftmq_positions::pull(&facts);
        if !self.cx.group.serves() || matches!(verdict, Verdict::AskLeader | Verdict::Retry(_)) {
            return Ok(verdict);
        } else if self.strangers.unsaved.lock().len() >= UNSAVED_MAX {
            return Err(Refusal::busy(NOT_SAVED));
        }
        let visit = (consumer.visit).after(&facts, verdict, self.cx.state().applied_position());
        let shares = facts.has_id && facts.caller == Caller::Clustering;
        let of_group = shares.then(|| consumer.group_key());
        for key in consumer.client_key().into_iter().chain(of_group) {
            let (known, is_back) = (self.visit(&key), visit.stale == 0);
            if is_back || visit.stale > known.stale {
                let since = if is_back { visit.since } else { known.since };
                self.note_visit(key, Visit { since, ..visit });
            }
        }
        if visit != consumer.visit {
            self.note_visit(consumer.connection_key(), visit);
        }
        Ok(verdict)
    }

    /// Replicates forks and visits during one leadership.
    pub(super) async fn record_visits(&self, term: u64) {
        let state = self.cx.state();
        let (mut swept, mut count) = (None::<Instant>, 0);
        loop {
            if count > VISITS_MAX || swept.is_none_or(|at| at.elapsed() >= SWEEP_PERIOD) {
                let changes = forks::changes(state, self.cx.now_ms());
                if self.propose(term, changes).await.is_ok() {
                    swept = Some(Instant::now());
                }
                self.strangers.forget_forks();
                for table in &OBSOLETE {
                    self.delete_first_keys(term, table, 0).await;
                }
                count = self.evict_visits(term).await;
                while count == 0 && !self.has_forks() {
                    self.strangers.forked.notified().await;
                }
            }
            count += self.save_visits(term).await.unwrap_or(0);
            tokio::time::sleep(SAVE_PERIOD).await;
        }
    }

    /// Saves the visits, so that the next leader knows consumers' old offsets.
    pub(crate) async fn flush_visits(&self) -> Result<(), Refusal> {
        let term = self.cx.state().applied().map_or(0, |it| it.term);
        let flush = async {
            while self.save_visits(term).await? == DELETES_PER_ENTRY {}
            Some(())
        };
        let saved = tokio::time::timeout(SAVED_WITHIN, flush).await;
        saved.ok().flatten().ok_or_else(|| Refusal::busy(NOT_SAVED))
    }

    /// Returns how many were saved, or `None` if their entry has failed.
    async fn save_visits(&self, term: u64) -> Option<usize> {
        let _turn = self.strangers.saving.lock().await;
        let batch: Vec<_> = {
            let unsaved = self.strangers.unsaved.lock();
            let batch = unsaved.iter().take(DELETES_PER_ENTRY);
            batch.map(|(key, visit)| (key.clone(), *visit)).collect()
        };
        let put = |(key, it): &(String, Visit)| VISITS.put(key, &(it.since, it.stale));
        let ops = batch.iter().map(put).collect();
        self.propose(term, ops).await.ok()?;
        let mut unsaved = self.strangers.unsaved.lock();
        for (key, visit) in &batch {
            if unsaved.get(key) == Some(visit) {
                unsaved.remove(key);
            }
        }
        Some(batch.len())
    }

    /// Deletes the visits beyond the limit, and all once no fork counts. Returns how many are left.
    async fn evict_visits(&self, term: u64) -> usize {
        let kept = match VISITS.keys(self.cx.state()).len() {
            _ if !self.has_forks() => 0,
            count @ ..=VISITS_MAX => return count,
            _ => VISITS_MAX / 2,
        };
        self.delete_first_keys(term, &VISITS, kept).await
    }

    /// Deletes all but the `kept` last keys of a namespace. Returns at most how many are left.
    async fn delete_first_keys<V>(&self, term: u64, table: &Table<V>, kept: usize) -> usize {
        let mut keys = table.keys(self.cx.state());
        keys.sort_unstable();
        for chunk in keys[..keys.len().saturating_sub(kept)].chunks(DELETES_PER_ENTRY) {
            let ops = chunk.iter().map(|key| table.delete(key)).collect();
            if self.propose(term, ops).await.is_err() {
                return keys.len();
            }
        }
        kept
    }
}
