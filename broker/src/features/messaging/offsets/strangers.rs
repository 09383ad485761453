//! Keeps consumers that come from another history from skipping messages of this one.
//!
//! After a [fork](forks), the queue offsets of the other history are assigned again, and a
//! request does not say in which history its offset was reached. So each consumer is a *stranger*
//! to a queue until it has pulled at an offset that is safe in every history: up to its consumer
//! group's offset or, if the group has none, up to the fork. An offset that the consumer has just
//! [looked up](super::lookups) is safe too.
//!
//! Invariant: a stranger's pull beyond that offset is redirected, and its commit has no effect.
//!
//! A [`Visit`] records that a consumer has come. It is replicated, so that a failover redirects no
//! consumer again. Losing one only repeats messages. Consumers that share a queue and store its
//! offset themselves come once for their whole group, because each restart changes their client ID.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use raftmq_proto::body::MessageModel;
use raftmq_proto::command::Op;
use raftmq_proto::message::name;
use raftmq_raft::sim::{Safeguard, skips};
use raftmq_remoting::log_limited;
use tokio::sync::Notify;

use super::Offsets;
use super::reset::DELETES_PER_ENTRY;
use crate::base::request::{Refusal, wire};
use crate::features::cluster::{forks, overlaps};
use crate::queues;

/// Key: see [`Consumer::key`]. Value: a [`Visit`].
const NAMESPACE: &str = "raftmq.visits";
/// The rows of mechanisms that 0.10.0 had. A leader deletes them.
const OBSOLETE: [&str; 2] = ["raftmq.broadcasters", "raftmq.rollbacks"];
/// Beyond this many visits half are deleted, first those of connections.
const VISITS_MAX: usize = 262_144;
/// Bounds the visits that wait for their entry.
const UNSAVED_MAX: usize = 65_536;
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
}

impl Strangers {
    /// Has the forks read again, as one may have ended.
    pub(super) fn forget_forks(&self) {
        self.forks.lock().0 = 0;
    }
}

/// A consumer in one queue.
#[derive(Clone, Copy)]
pub(crate) struct Consumer<'a> {
    pub(crate) group: &'a str,
    pub(crate) topic: &'a str,
    pub(crate) queue_id: i32,
    pub(crate) address: SocketAddr,
    /// The client ID in the connection's heartbeat, if there was one.
    pub(crate) id: Option<&'a str>,
}

/// What becomes of a pull.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Admission {
    Served,
    /// The consumer has to return to its group's offset.
    ToCommitted(i64),
    /// The broker has no offset for the consumer, which has to return to the fork.
    ToFork(i64),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Visit {
    /// The consumer has no offset from a history that forked below this position.
    since: u64,
    /// The offset from which a connection was redirected, until it is there again; else 0. Clients
    /// may keep that offset meanwhile: they commit it, and resume at it after a restart.
    stale: i64,
}

impl Consumer<'_> {
    /// A hash, so that all visits have the same size. The keys of connections sort first.
    fn key(&self, kind: char, who: &str) -> String {
        let queue_id = self.queue_id.to_string();
        let parts = [self.group, self.topic, &queue_id, who];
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
        self.id.map(|id| self.key('c', id))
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
    fn fork_after(&self, position: u64, queue: (&str, i32), offset: i64) -> Option<u64> {
        let state = self.cx.state();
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
            let value = self.cx.state().kv(NAMESPACE, key)?;
            let (since, stale) = value.split_first_chunk()?;
            Some(Visit {
                since: u64::from_be_bytes(*since),
                stale: i64::from_be_bytes(*stale.first_chunk()?),
            })
        };
        let unsaved = self.strangers.unsaved.lock().get(key).copied();
        unsaved.or_else(saved).unwrap_or_default()
    }

    fn note_visit(&self, key: String, visit: Visit) {
        let mut unsaved = self.strangers.unsaved.lock();
        if unsaved.len() < UNSAVED_MAX && !skips(Safeguard::Visits) {
            unsaved.insert(key, visit);
        }
    }

    /// The first fork that a consumer has not come back from, and the visit of its connection.
    /// `None` if its client ID is no stranger. Tools name their offsets on purpose.
    fn standing(&self, consumer: Consumer<'_>, offset: i64) -> Option<(Option<u64>, Visit)> {
        let fork_after =
            |position| self.fork_after(position, (consumer.topic, consumer.queue_id), offset);
        let of_client = consumer
            .client_key()
            .map_or(0, |key| self.visit(&key).since);
        fork_after(of_client).filter(|_| !name::is_system_group(consumer.group))?;
        let visit = self.visit(&consumer.connection_key());
        Some((fork_after(of_client.max(visit.since)), visit))
    }

    /// Whether any member may serve a consumer's pulls without the leader's decision.
    pub(crate) fn is_settled(&self, consumer: Consumer<'_>, offset: i64) -> bool {
        self.standing(consumer, offset)
            .is_none_or(|(fork, visit)| fork.is_none() && visit.stale == 0 && consumer.id.is_none())
    }

    /// Decides a pull at `offset`. Only the leader records the visit. `model` is unknown until a
    /// heartbeat of the consumer group has arrived.
    pub(crate) fn admit_pull(
        &self,
        consumer: Consumer<'_>,
        offset: i64,
        model: Option<MessageModel>,
    ) -> Result<Admission, Refusal> {
        let is_broadcasting = model == Some(MessageModel::Broadcasting);
        let Some((fork, before)) = self.standing(consumer, offset) else {
            return Ok(Admission::Served);
        };
        let admission = match fork {
            Some(fork) => self.judge_stranger(consumer, offset, is_broadcasting, fork)?,
            None => Admission::Served,
        };
        if !self.cx.group.serves() {
            return Ok(admission);
        }
        let mut visit = before;
        if admission != Admission::Served {
            visit.stale = offset;
        } else {
            if fork.is_some() {
                visit.since = self.cx.state().applied_position();
            }
            if offset >= visit.stale {
                visit.stale = 0;
                if let Some(key) = consumer.client_key() {
                    self.note_visit(key, visit);
                }
                if model == Some(MessageModel::Clustering) {
                    self.note_visit(consumer.group_key(), visit);
                }
            }
        }
        if visit != before {
            self.note_visit(consumer.connection_key(), visit);
        }
        Ok(admission)
    }

    fn judge_stranger(
        &self,
        consumer: Consumer<'_>,
        offset: i64,
        is_broadcasting: bool,
        fork: u64,
    ) -> Result<Admission, Refusal> {
        let (group, topic, queue_id) = (consumer.group, consumer.topic, consumer.queue_id);
        if self.has_looked_up(consumer.address, topic, queue_id, offset) {
            return Ok(Admission::Served);
        }
        let committed = self.known(group, topic, queue_id);
        let (safe, redirect): (_, fn(i64) -> Admission) = match committed {
            // Not the fork, even if that is later: the retries of what the consumer has sent back
            // since the group's offset may be in the other history only.
            Some(committed) if !is_broadcasting => (committed, Admission::ToCommitted),
            _ => {
                let since = match is_broadcasting {
                    true => fork,
                    false => fork.max(self.visit(&consumer.group_key()).since),
                };
                let Some(fork) = self.fork_after(since, (topic, queue_id), offset) else {
                    return Ok(Admission::Served);
                };
                let state = self.cx.state();
                let at_fork = queues::offset_at(state, topic, queue_id, fork)?;
                (wire(at_fork), Admission::ToFork)
            }
        };
        if offset <= safe
            || self.precedes_cut(consumer, offset, fork)
            || skips(Safeguard::ForeignPulls)
        {
            return Ok(Admission::Served);
        }
        if is_broadcasting && consumer.id.is_none() {
            // It may only have reconnected, and would then repeat everything since the fork.
            return Err(Refusal::busy(
                "after a takeover or a restore, a broadcasting consumer is served once its \
                 heartbeat has arrived; try again",
            ));
        }
        log_limited!(
            info,
            group,
            topic,
            queue_id,
            offset,
            safe,
            "a consumer's offset may be from before a takeover, restore or adoption; moving it back"
        );
        Ok(redirect(safe))
    }

    /// Whether the only fork to come back from is the cut of an adoption, and the offset is not
    /// beyond it. An adoption copies later retries too, so such a consumer misses nothing.
    fn precedes_cut(&self, consumer: Consumer<'_>, offset: i64, fork: u64) -> bool {
        let state = self.cx.state();
        overlaps::is_narrow(state, fork, consumer.topic)
            && self.first_fork(|at| at > fork).is_none()
            && queues::offset_at(state, consumer.topic, consumer.queue_id, fork)
                .is_ok_and(|cut| offset <= wire(cut))
    }

    /// Whether a consumer's commit may be an offset of another history.
    pub(crate) fn is_foreign_commit(&self, consumer: Consumer<'_>, offset: i64) -> bool {
        let (group, topic, queue_id) = (consumer.group, consumer.topic, consumer.queue_id);
        let safe = match self.standing(consumer, offset) {
            _ if skips(Safeguard::ForeignCommits) => return false,
            None | Some((None, Visit { stale: 0, .. })) => return false,
            Some((None, _)) => self.pulled(group, topic, queue_id),
            Some((Some(fork), _)) if self.precedes_cut(consumer, offset, fork) => return false,
            Some((Some(_), _)) => None,
        };
        offset > (safe.max(self.known(group, topic, queue_id))).unwrap_or(0)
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
                for namespace in OBSOLETE {
                    self.delete_first_keys(term, namespace, 0).await;
                }
                count = self.evict_visits(term).await;
                while count == 0 && !self.has_forks() {
                    self.strangers.forked.notified().await;
                }
            }
            count += self.save_visits(term).await;
            tokio::time::sleep(SAVE_PERIOD).await;
        }
    }

    /// Returns how many were saved.
    async fn save_visits(&self, term: u64) -> usize {
        let batch: Vec<_> = {
            let unsaved = self.strangers.unsaved.lock();
            let batch = unsaved.iter().take(DELETES_PER_ENTRY);
            batch.map(|(key, visit)| (key.clone(), *visit)).collect()
        };
        let put = |(key, visit): &(String, Visit)| {
            let value = [visit.since.to_be_bytes(), visit.stale.to_be_bytes()].concat();
            Op::set_kv(NAMESPACE, key, Some(value))
        };
        let ops = batch.iter().map(put).collect();
        if self.propose(term, ops).await.is_err() {
            return 0;
        }
        let mut unsaved = self.strangers.unsaved.lock();
        for (key, visit) in &batch {
            if unsaved.get(key) == Some(visit) {
                unsaved.remove(key);
            }
        }
        batch.len()
    }

    /// Deletes the visits beyond the limit, and all once no fork counts. Returns how many are left.
    async fn evict_visits(&self, term: u64) -> usize {
        let kept = match self.cx.state().kv_of(NAMESPACE).len() {
            _ if !self.has_forks() => 0,
            count @ ..=VISITS_MAX => return count,
            _ => VISITS_MAX / 2,
        };
        self.delete_first_keys(term, NAMESPACE, kept).await
    }

    /// Deletes all but the `kept` last keys of a namespace. Returns at most how many are left.
    async fn delete_first_keys(&self, term: u64, namespace: &str, kept: usize) -> usize {
        let rows = self.cx.state().kv_of(namespace).into_iter();
        let mut keys: Vec<_> = rows.map(|(key, _)| key).collect();
        keys.sort_unstable();
        let delete = |key: &Arc<str>| Op::set_kv(namespace, key, None);
        for chunk in keys[..keys.len().saturating_sub(kept)].chunks(DELETES_PER_ENTRY) {
            let ops = chunk.iter().map(delete).collect();
            if self.propose(term, ops).await.is_err() {
                return keys.len();
            }
        }
        kept
    }
}
