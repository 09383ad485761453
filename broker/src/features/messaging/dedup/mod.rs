//! Stores a message once within its topic's `dedup.window`: drives [`raftmq_dedup`] on the leader.
//!
//! ```text
//! send, commit ─▶ try_decide ─▶ step: new records + their keys ─▶ (applied) release
//!                     └ key is known or in flight ─▶ decide, on a task: compare, wait ─▶ the same
//! ```

mod status;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;
use raftmq_dedup::{Check, Claim, Claims, Duplicates, Next, Verdict};
use raftmq_raft::{Messages, Step};
use raftmq_remoting::log_limited;
use raftmq_store::Error;
use raftmq_store::state::DEDUP_KEY_BYTES;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::base::request::Refusal;
use crate::base::time::millis;
use crate::features::cluster::context::Context;
use crate::queues;
use status::Counts;

/// How long a duplicate waits for the outcome of its first attempt. Stock clients wait 3 s.
const WAIT_MAX: Duration = Duration::from_millis(2500);

/// See the module's description.
pub(crate) struct Dedup {
    pub(crate) cx: Arc<Context>,
    /// A waiter is woken by dropping it.
    claims: Mutex<Claims<oneshot::Sender<()>>>,
    pub(crate) counts: Counts,
}

/// What is to be stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Send,
    /// Its producer was told that the half message is stored, and may not hear of a rejection. So
    /// commits may use twice the memory of sends.
    Commit,
}

/// Messages that are being checked.
pub(crate) struct Undecided {
    check: Check,
    target: Target,
}

struct Target {
    /// The leadership in which the check began. Its result holds in no other.
    term: u64,
    /// Where the records go; a system topic if they are delayed.
    topic: Arc<str>,
    queue_id: i32,
    window: Duration,
    source: Source,
}

/// What became of a check.
pub(crate) struct Decided {
    /// The new messages with their keys; without messages if all are duplicates.
    pub(crate) step: Step,
    /// To be dropped when the step has an outcome, and not before.
    pub(crate) held: Held,
    pub(crate) duplicates: Option<Duplicates>,
}

/// Releases a claim when it is dropped.
pub(crate) struct Held(Arc<Dedup>, Claim);

impl Drop for Held {
    fn drop(&mut self) {
        let waiters = self.0.claims.lock().release(std::mem::take(&mut self.1));
        drop(waiters);
    }
}

/// The result of one attempt at a decision.
pub(crate) enum Progress {
    Decided(Decided),
    /// To be passed to [`Dedup::decide`].
    Pending(Undecided, Needs),
}

pub(crate) enum Needs {
    Outcome(oneshot::Receiver<()>),
    Records(Vec<(usize, u64)>),
}

impl Dedup {
    pub(crate) fn new(cx: Arc<Context>) -> Dedup {
        Dedup {
            cx,
            claims: Mutex::default(),
            counts: Counts::default(),
        }
    }

    /// Begins to check messages that were sent to `topic`. Never waits: new keys are decided at
    /// once, so that sends keep their order.
    pub(crate) fn try_decide(
        self: &Arc<Self>,
        topic: Arc<str>,
        window: Duration,
        messages: Messages,
        source: Source,
    ) -> Result<Progress, Refusal> {
        // Read before the index, which is complete from the moment that this member serves.
        let term = self.cx.serving_term()?;
        let target = Target {
            term,
            topic: messages.topic,
            queue_id: messages.queue_id,
            window,
            source,
        };
        let check = Check::new(topic, messages.records);
        self.advance(Undecided { check, target })
    }

    /// Reads records and waits for other sends until the check is decided.
    pub(crate) async fn decide(self: &Arc<Self>, mut now: Progress) -> Result<Decided, Refusal> {
        let deadline = Instant::now() + WAIT_MAX;
        loop {
            let (mut undecided, needs) = match now {
                Progress::Decided(decided) => return Ok(decided),
                Progress::Pending(undecided, needs) => (undecided, needs),
            };
            match needs {
                Needs::Records(reads) => self.compare(&mut undecided, reads).await?,
                Needs::Outcome(released) => {
                    if timeout_at(deadline, released).await.is_err() {
                        return Err(Refusal::unknown(
                            "an earlier attempt of this send is still in flight",
                        ));
                    }
                }
            }
            now = self.advance(undecided)?;
        }
    }

    /// Rejects the half message of a transaction while its commit would find no room.
    pub(crate) fn admit_half(&self, topic: &str) -> Result<(), Refusal> {
        match self.room(topic, Source::Send) {
            0 => Err(self.full(topic)),
            _ => Ok(()),
        }
    }

    fn advance(self: &Arc<Self>, undecided: Undecided) -> Result<Progress, Refusal> {
        let Undecided { check, target } = undecided;
        let (state, topic) = (self.cx.state(), check.topic());
        let positions = |topic: &str, fingerprint| state.dedup_positions(topic, fingerprint);
        let mut claims = self.claims.lock();
        let (check, needs) = match claims.next(check, self.room(&topic, target.source), positions) {
            Next::Store(verdict) => return Ok(Progress::Decided(self.decided(verdict, target))),
            Next::Full => return Err(self.full(&topic)),
            Next::Compare(check, reads) => (check, Needs::Records(reads)),
            Next::Wait(check, waiters) => {
                let (waiter, released) = oneshot::channel();
                waiters.retain(|waiter| !waiter.is_closed());
                waiters.push(waiter);
                (check, Needs::Outcome(released))
            }
        };
        Ok(Progress::Pending(Undecided { check, target }, needs))
    }

    fn decided(self: &Arc<Self>, verdict: Verdict, target: Target) -> Decided {
        let Verdict { records, count, .. } = verdict;
        if let Some(found) = &verdict.duplicates {
            let counts = &self.counts;
            counts.duplicates.fetch_add(found.count.into(), Relaxed);
            counts.conflicts.fetch_add(found.conflicts.into(), Relaxed);
        }
        let new = (count > 0).then(|| queues::batch(target.topic, target.queue_id, records, count));
        Decided {
            step: Step {
                term: Some(target.term),
                messages: new.into_iter().collect(),
                writes: verdict.writes,
            },
            held: Held(Arc::clone(self), verdict.claim),
            duplicates: verdict.duplicates,
        }
    }

    async fn compare(&self, it: &mut Undecided, reads: Vec<(usize, u64)>) -> Result<(), Refusal> {
        let state = self.cx.state();
        let expired_ms = self.cx.now_ms().saturating_sub(millis(it.target.window));
        for (item, position) in reads {
            let stored = match queues::record_at(state, position) {
                Ok(stored) => Some(stored),
                Err(Error::NoRecord { .. }) if position < state.log_start() => {
                    self.counts.trimmed.fetch_add(1, Relaxed);
                    let topic = &*it.check.topic();
                    log_limited!(
                        warn,
                        topic,
                        "storing a duplicate: retention has deleted its first copy"
                    );
                    None
                }
                Err(error) => {
                    return Err(Refusal::busy(format!(
                        "the message may be a duplicate of one that cannot be read at the moment \
                         ({error}); nothing was stored, try again"
                    )));
                }
            };
            it.check.compare(item, position, stored, expired_ms);
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    /// How many more keys of a topic the index takes.
    ///
    /// One topic must not use up the memory of all others. So beyond the limit there is a reserve
    /// of half its size, of which each topic may use an equal share.
    fn room(&self, topic: &str, source: Source) -> u64 {
        let (state, limit) = (self.cx.state(), self.memory_max());
        let (used, reserve) = (state.dedup_bytes(), limit / 2);
        let bytes = match source {
            Source::Commit => (2 * limit).saturating_sub(used),
            Source::Send if used < reserve => limit - used,
            Source::Send => {
                let (own, others) = state.dedup_bytes_of(topic);
                let share = (reserve / (others as u64 + 1)).saturating_sub(own);
                let share = share.min((limit + reserve).saturating_sub(used));
                share.max(limit.saturating_sub(used))
            }
        };
        bytes / DEDUP_KEY_BYTES
    }

    fn full(&self, topic: &str) -> Refusal {
        self.counts.rejected.fetch_add(1, Relaxed);
        let text = format!(
            "cannot store another deduplication key for topic {topic}: the keys within \
             dedup.window have reached dedupMemoryMax = {} bytes; nothing was stored, try again",
            self.memory_max()
        );
        log_limited!(warn, "{text}");
        Refusal::busy(text)
    }
}
