//! The task that owns a subscription's rows on the leader.
//!
//! It responds only once [`Leadership::settle`] has succeeded.
//!
//! An owner has no period. It sleeps until it gets a job, a held poll ends or can be served, or its
//! mailbox is marked stale. Invariant: a refresh follows any such event within [`REFRESH_PAUSE`],
//! and is repeated until nothing is left to retry.

use std::collections::{HashMap, VecDeque};
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::task;
use std::time::{Duration, Instant};

use raftmq_pop::{Now, Receipt, Subscription, rows};
use raftmq_proto::table;
use raftmq_raft::{Decision, Unsettled, sim};
use raftmq_remoting::log_limited;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::Pops;
use super::acks::rejection;
use super::dead_letters::Place;
use super::job::{Job, Poll, Polled};
use super::registry::Mailbox;
use super::source::Stored;
use crate::base::request::Refusal;
use crate::base::runtime::spawn_blocking;
use crate::base::time::millis;
use crate::features::cluster::leader::Leadership;
use crate::features::messaging::offsets::rows_with_prefix;
use crate::features::messaging::receive::{Reply, failure};

/// Between two refreshes: looks at trims, offsets of pulling consumers and retry topics.
const REFRESH_PAUSE: Duration = Duration::from_secs(1);
/// A subscription without open messages is unloaded after this long without a request.
const IDLE: Duration = Duration::from_secs(30);
/// Bytes of rows in one step, well below the smallest segment.
const STEP_BYTES_MAX: usize = 256 * 1024;
/// Jobs that share a step.
const ROUND_MAX: usize = 4096;

pub(super) struct Owner {
    pub(super) pops: Arc<Pops>,
    pub(super) leadership: Leadership,
    pub(super) group: Arc<str>,
    pub(super) topic: Arc<str>,
    pub(super) mailbox: Arc<Mailbox>,
    inbox: mpsc::Receiver<Job>,
    /// The origin of the steady clock.
    born: Instant,
    pub(super) held: VecDeque<Box<Poll>>,
    /// The queue that the next pop prefers.
    pub(super) turn: usize,
    /// Pops that have delivered messages.
    pub(super) served: u64,
    /// The average record of the last pop under a quota, in bytes.
    pub(super) record_size: usize,
    /// The queue count for which all cursors exist, and whether those for gRPC clients do.
    pub(super) started: Option<(i32, bool)>,
    /// Offset and cursor of each queue, as `Offsets` has them.
    pub(super) reported: HashMap<i32, (u64, u64)>,
    /// The open messages and held polls that the totals include.
    counted: (usize, usize),
}

/// What one round has decided, and must not tell yet.
#[derive(Default)]
pub(super) struct Round {
    pub(super) pops: Vec<(Box<Poll>, Polled)>,
    acks: Vec<(Reply<()>, Result<(), Refusal>)>,
    changes: Vec<(Reply<i64>, Result<i64, Refusal>)>,
    /// Messages to store as dead letters, with the request that asks for it.
    pub(super) dead: Vec<(Place, Option<Reply<()>>)>,
    /// The next round may find more at once.
    pub(super) continues: bool,
}

impl Round {
    fn reject(self, refusal: &Refusal) {
        let dead = self.dead.into_iter().filter_map(|(_, reply)| reply);
        for reply in self.acks.into_iter().map(|(reply, _)| reply).chain(dead) {
            drop(reply.send(Err(refusal.clone())));
        }
        for (reply, _) in self.changes {
            drop(reply.send(Err(refusal.clone())));
        }
        for (poll, _) in self.pops {
            drop(poll.reply.send(Err(refusal.clone())));
        }
    }
}

impl Owner {
    pub(super) fn new(
        pops: Arc<Pops>,
        leadership: Leadership,
        group: Arc<str>,
        topic: Arc<str>,
        mailbox: Arc<Mailbox>,
        inbox: mpsc::Receiver<Job>,
    ) -> Owner {
        Owner {
            pops,
            leadership,
            group,
            topic,
            mailbox,
            inbox,
            born: Instant::now(),
            held: VecDeque::new(),
            turn: 0,
            served: 0,
            record_size: 64 * 1024,
            started: None,
            reported: HashMap::new(),
            counted: (0, 0),
        }
    }

    pub(super) fn now(&self) -> Now {
        Now {
            wall_ms: self.pops.cx.now_ms(),
            steady_ms: millis(self.born.elapsed()),
        }
    }

    /// The subscription's queues without a filter.
    pub(super) fn stored(&self) -> Stored<'_> {
        Stored {
            state: self.pops.cx.state(),
            history: &self.pops.cx.history,
            awaits_archive: &self.mailbox.awaits_archive,
            group: &self.group,
            topic: &self.topic,
            filter: None,
            has_keys: false,
            readable: i32::MAX,
        }
    }

    pub(super) async fn run(mut self) {
        let (mut loaded, mut jobs) = (None, Vec::new());
        let mut deletions = self.pops.offsets.cursor_deletions();
        let (mut refreshed, mut used) = (None::<Instant>, Instant::now());
        loop {
            if !self.inbox.is_empty() {
                self.inbox.recv_many(&mut jobs, ROUND_MAX).await;
            }
            let has_jobs = !jobs.is_empty();
            if has_jobs || !self.held.is_empty() {
                used = Instant::now();
            }
            let pops = Arc::clone(&self.pops);
            pops.counts.rounds.fetch_add(1, Relaxed);
            let no_deletion = pops.offsets.keep_cursors().await;
            let may_be_deleted = deletions.borrow_and_update().has_changed();
            let is_refresh =
                may_be_deleted || refreshed.is_none_or(|at| at.elapsed() >= REFRESH_PAUSE);
            // Before the state is read: a later change then marks the mailbox again.
            self.mailbox.is_stale.store(has_jobs || !is_refresh, SeqCst);
            if is_refresh {
                refreshed = Some(Instant::now());
            }
            let worked = async {
                let mut core = match loaded.take() {
                    Some(core) => core,
                    None => self.load().await?,
                };
                if may_be_deleted {
                    self.drop_deleted(&mut core)?;
                }
                if is_refresh {
                    self.follow_others(&mut core);
                }
                let continues = self.round(&mut core, &mut jobs, is_refresh).await?;
                Ok::<_, Refusal>((core, continues))
            };
            let pause = match worked.await {
                Ok((core, true)) => {
                    loaded = Some(core);
                    Some(Duration::ZERO)
                }
                Ok((core, false)) => self.pause(loaded.insert(core), refreshed),
                // Memory is ahead of the rows, so they are read again.
                Err(refusal) => {
                    self.fail(&mut jobs, &refusal);
                    refreshed = None;
                    Some(REFRESH_PAUSE)
                }
            };
            drop(no_deletion);
            self.count(loaded.as_ref().map_or(0, Subscription::open));
            let unload = (self.counted == (0, 0)).then(|| IDLE.saturating_sub(used.elapsed()));
            let is_idle = unload == Some(Duration::ZERO);
            if is_idle && pops.retire(&self.group, &self.topic, || self.inbox.is_empty()) {
                return;
            }
            match pause.into_iter().chain(unload).min() {
                Some(Duration::ZERO) => tokio::task::yield_now().await,
                pause => self.wait(&mut jobs, pause).await,
            }
        }
    }

    /// Waits for jobs or another reason for a round, without a limit if `pause` is `None`.
    async fn wait(&mut self, jobs: &mut Vec<Job>, pause: Option<Duration>) {
        // A poll that nobody waits for holds memory that is no longer accounted for.
        let abandoned = poll_fn(|context| {
            let mut polls = self.held.iter_mut();
            match polls.any(|poll| poll.reply.poll_closed(context).is_ready()) {
                true => task::Poll::Ready(()),
                false => task::Poll::Pending,
            }
        });
        tokio::select! {
            biased;
            _ = self.inbox.recv_many(jobs, ROUND_MAX) => {}
            () = self.mailbox.wake.notified() => {}
            () = abandoned => {}
            () = sleep(pause.unwrap_or_default()), if pause.is_some() => {}
        }
    }

    async fn load(&mut self) -> Result<Subscription, Refusal> {
        let (state, now) = (Arc::clone(self.pops.cx.state()), self.now());
        let (group, topic) = (Arc::clone(&self.group), Arc::clone(&self.topic));
        let load = move || {
            let prefix = rows::prefix(&group, &topic);
            let cursors = rows_with_prefix(&state, table::POP_CURSORS, &prefix, |_| true)?;
            let loads_open = !sim::skips(sim::Safeguard::OpenMessages);
            let blocks = rows_with_prefix(&state, table::POP_OPEN, &prefix, |_| loads_open)?;
            Subscription::restore(&group, &topic, cursors, blocks, now).map_err(|key| {
                Refusal::error(format!(
                    "the POP row {} is malformed; reset the offsets of group {group}",
                    key.escape_ascii()
                ))
            })
        };
        spawn_blocking(load)
            .await
            .map_err(|_ended| Refusal::deposed())?
    }

    /// How long nothing becomes due; `None` if nothing ever does by itself.
    fn pause(&self, core: &Subscription, refreshed: Option<Instant>) -> Option<Duration> {
        let now = self.now();
        let is_stale = self.mailbox.is_stale.load(SeqCst) || !self.is_settled(core, now);
        let refresh = refreshed.filter(|_| is_stale).map(|at| at + REFRESH_PAUSE);
        let until = self
            .held
            .iter()
            .map(|it| it.turn.as_ref().map_or(it.until, |turn| turn.at))
            .min();
        // Without a poll, a message that becomes visible needs no work.
        let visible = until.and_then(|_| core.next_deadline(now));
        let visible = visible.map(|at| Duration::from_millis(at.abs_diff(now.steady_ms)));
        let times = refresh.into_iter().chain(until);
        let pauses = times.map(|at| at.saturating_duration_since(Instant::now()));
        pauses.chain(visible).min()
    }

    /// Decides the jobs, applies the rows, and responds. True if more can be done at once.
    async fn round(
        &mut self,
        core: &mut Subscription,
        jobs: &mut Vec<Job>,
        is_refresh: bool,
    ) -> Result<bool, Refusal> {
        let (mut round, now) = (Round::default(), self.now());
        for job in jobs.drain(..) {
            self.decide(core, job, &mut round, now);
        }
        // Before the queues are read: a message that arrives later then wakes this task.
        self.count(core.open());
        self.serve_polls(core, &mut round, now);
        let decision = Decision {
            writes: core.take_writes(is_refresh, now),
            step_bytes_max: sim::step_bytes(STEP_BYTES_MAX),
            needs_confirmation: !round.acks.is_empty() || !round.changes.is_empty(),
        };
        match self.leadership.settle(decision).await {
            Ok(()) => {}
            // Dropping the replies redirects the requests.
            Err(Unsettled::Unconfirmed) => return Ok(false),
            Err(Unsettled::Failed(error)) => {
                let refusal = failure(&error);
                round.reject(&refusal);
                return Err(refusal);
            }
        }
        for (reply, outcome) in round.acks {
            drop(reply.send(outcome));
        }
        for (reply, outcome) in round.changes {
            drop(reply.send(outcome));
        }
        for (poll, polled) in round.pops {
            if let Err(Ok(Polled { popped, .. })) = poll.reply.send(Ok(polled))
                && !popped.is_repeated
            {
                // The client has gone, so this was no attempt.
                for message in popped.messages {
                    let receipt = Receipt {
                        queue: message.queue,
                        offset: message.offset,
                        pop_time: popped.pop_time,
                        expires: false,
                    };
                    round.continues |= core.change(receipt, 0, true, self.now()).is_ok();
                }
            }
        }
        if !round.dead.is_empty() {
            round.continues |= self.store_dead_letters(core, round.dead).await?;
        }
        self.report(core);
        Ok(round.continues)
    }

    fn decide(&mut self, core: &mut Subscription, job: Job, round: &mut Round, now: Now) {
        match job {
            Job::Poll(poll) => {
                // A repeated pop replaces the first, whose response nobody waits for. Notifications
                // take no messages, so each gets its response.
                if !poll.is_notification {
                    self.cancel(|it| {
                        it.pop.attempt_id == poll.pop.attempt_id && !it.is_notification
                    });
                }
                self.held.push_back(poll);
            }
            Job::Cancel(id) => self.cancel(|it| it.pop.attempt_id == id),
            Job::Ack(receipts, reply) => {
                let mut outcome = Ok(());
                for receipt in receipts {
                    if let (Err(error), Ok(())) = (core.ack(receipt, now), &outcome) {
                        outcome = Err(rejection(receipt, error));
                    }
                }
                round.acks.push((reply, outcome));
            }
            Job::Renew(receipts) => receipts.for_each(|receipt| core.renew(receipt, now)),
            Job::Change {
                receipt,
                invisible_ms,
                suspend,
                reply,
            } => {
                let outcome = core.change(receipt, invisible_ms, suspend, now);
                let outcome = outcome.map_err(|error| rejection(receipt, error));
                round.changes.push((reply, outcome));
            }
            Job::DeadLetter(receipt, reply) => match core.check(receipt, now) {
                Ok(()) => round
                    .dead
                    .push(((receipt.queue, receipt.offset), Some(reply))),
                Err(raftmq_pop::HandleError::Closed) => round.acks.push((reply, Ok(()))),
                Err(error) => round.acks.push((reply, Err(rejection(receipt, error)))),
            },
            Job::Peek {
                queue_id,
                count,
                reply,
            } => drop(reply.send(Ok(self.peek(core, queue_id, count)))),
            Job::CountPolls(queue_id, reply) => {
                let polls = self
                    .held
                    .iter()
                    .filter(|it| it.queue_id == queue_id.max(-1));
                drop(reply.send(Ok(polls.count())));
            }
            Job::Offset(queue, reply) => {
                let progress = core.progress().find(|it| it.0 == queue);
                drop(reply.send(Ok(progress.map(|it| it.1.offset))));
            }
            Job::Lag(reply) => drop(reply.send(Ok(self.lag(core)))),
        }
    }

    fn cancel(&mut self, is_hit: impl Fn(&Poll) -> bool) {
        for poll in &mut self.held {
            poll.is_cancelled |= is_hit(poll);
        }
    }

    /// Rejects what waits.
    fn fail(&mut self, jobs: &mut Vec<Job>, refusal: &Refusal) {
        if !refusal.ask_leader {
            let (group, topic) = (&*self.group, &*self.topic);
            log_limited!(warn, group, topic, refusal.remark, "POP requests failed");
        }
        for job in jobs.drain(..).chain(self.held.drain(..).map(Job::Poll)) {
            job.reject(refusal.clone());
        }
    }

    /// Brings the totals up to date.
    pub(super) fn count(&mut self, open: usize) {
        let (counts, now) = (&self.pops.counts, (open, self.held.len()));
        let before = std::mem::replace(&mut self.counted, now);
        counts.open.fetch_add(now.0.wrapping_sub(before.0), Relaxed);
        self.mailbox.has_polls.store(now.1 > 0, SeqCst);
        counts.held.fetch_add(now.1.wrapping_sub(before.1), SeqCst);
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.held.clear();
        self.count(0);
    }
}
