//! Long polling: a pull that finds no message is held until one arrives, its time is over, the leader changes, the quorum is lost, or the
//! offsets of a group are reset. RocketMQ: `PullRequestHoldService`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use raftmq_positions::Verdict;
use raftmq_proto::code::response;
use raftmq_proto::message::pull_sys_flag;
use raftmq_raft::QuorumState;
use raftmq_remoting::{Session, log_limited, weight};
use raftmq_store::state::{ApplyObserver, Arrival};

use super::farewell::pull_again;
use super::hold::{BATCH, HoldTable, Interest, Waiter};
use super::read::{Reading, Status};
use super::{Pull, PullProcessor, Role};
use crate::base::request::Refusal;
use crate::base::time::next_tick;
use crate::queues::{self, NotReady};

/// The longest a pull is held, whatever its client asks for: half the idle time of a connection.
pub(crate) const HOLD_MAX_MS: u64 = 60_000;
/// Time between two looks for held pulls whose time is over.
const TICK: Duration = Duration::from_millis(100);
/// Ticks between two looks for queues that have grown without waking a pull.
const TICKS_BETWEEN_RECHECKS: u32 = 50;
/// Bounds how often a bulk import of policies makes all held pulls be checked.
const REVOCATION_PAUSE: Duration = Duration::from_millis(300);
/// Estimated memory of a long poll apart from its request and filter.
const POLL_OVERHEAD: usize = 1280;

/// Boxed, so that the table moves only pointers under its lock.
type Batch = Vec<Box<Pull>>;

impl PullProcessor {
    /// Whether the pull is held. A follower also holds a pull from beyond the end of its queue: the follower may lag behind the leader, and
    /// must not move the client's offset.
    pub(super) fn should_hold(&self, pull: &Pull, reading: &Reading) -> bool {
        let lags = pull.role == Role::Follower && reading.status.is_behind();
        let nothing = reading.status.code(pull.header.queue_offset) == response::PULL_NOT_FOUND;
        pull_sys_flag::has_suspend(pull.header.sys_flag) && (nothing || lags)
    }

    /// Until when a pull is held. The time counts from the pull's arrival, as it may already have been held by a leader that has failed
    /// since.
    pub(super) fn deadline(&self, pull: &Pull) -> Instant {
        let asked = Duration::from_millis(
            u64::try_from(pull.header.suspend_timeout_millis)
                .unwrap_or(0)
                .min(HOLD_MAX_MS),
        );
        let period = if self.cx.config.pull.get().long_polling {
            asked
        } else {
            self.cx.config.pull.get().short_polling
        };
        pull.pending.arrived() + period
    }

    /// Holds a pull; one for which the table has no room is rejected. An empty response would make
    /// its client poll in a busy loop.
    pub(super) fn hold(self: &Arc<Self>, pull: Pull) {
        let from = u64::try_from(pull.header.queue_offset).unwrap_or(0);
        let deadline = self.deadline(&pull);
        self.hold_from(pull, from, deadline);
    }

    /// Holds a pull until its queue has a message at `from`, or until a deadline.
    pub(super) fn hold_from(self: &Arc<Self>, mut pull: Pull, from: u64, deadline: Instant) {
        let (topic, queue_id) = (Arc::clone(&pull.topic), pull.header.queue_id);
        let subscription = pull.header.subscription.as_ref().map_or(0, String::len);
        let request = weight(&pull.pending.request) + subscription;
        let connection = pull.pending.session().cloned();
        let waiter = Waiter {
            connection: connection.as_ref().map_or(0, Session::id),
            queue: (Arc::clone(&topic), queue_id),
            from,
            interests: Interest::of(&pull.allowed.filter),
            deadline,
            bytes: POLL_OVERHEAD + request + pull.allowed.filter_bytes(),
        };
        pull.pending.hold(super::farewell::farewell);
        let inserted = self.holds.lock().insert(waiter, Box::new(pull));
        let id = match inserted {
            Ok(id) => id,
            Err((pull, full)) => {
                log_limited!(warn, client = %pull.pending.client(), "{full}");
                let refusal = Refusal::new(response::SYSTEM_BUSY, full.to_string());
                return pull.pending.refuse(refusal);
            }
        };
        if let Some(closed) = connection.filter(|connection| !connection.is_open()) {
            return self.closed(closed.id());
        }
        // A message that arrived after the queue was read and before the pull was in the table has not woken the pull.
        if self.cx.state().queue_bounds(&topic, queue_id).max > from {
            let pull = self.holds.lock().withdraw(id);
            self.resume_batch(Vec::from_iter(pull), true);
        }
    }

    /// Reads the queue of a held pull once more. With `may_hold`, a message has woken the pull: it is held again if its SQL92 expression,
    /// which the table does not know, excludes that message. Otherwise its client would pull again for each message that it does not want.
    pub(super) fn read_again(self: &Arc<Self>, pull: Pull, may_hold: bool) {
        let Some(pull) = self.check_again(pull) else {
            return;
        };
        match queues::now(|| self.read(&pull)) {
            Ok(outcome) => self.answer_or_hold(pull, outcome, may_hold),
            Err(NotReady) => self.read_from_disk(pull, may_hold),
        }
    }

    /// As [`read_again`](Self::read_again), on a thread that may wait for the disk.
    pub(super) fn read_from_disk(self: &Arc<Self>, pull: Pull, may_hold: bool) {
        let processor = Arc::clone(self);
        let log_end = self.cx.group.store().log.end_position();
        self.readers.spawn(log_end, move || {
            let is_abandoned = pull.pending.session().is_some_and(|it| !it.is_open());
            if !is_abandoned && let Some(pull) = processor.check_again(pull) {
                let outcome = processor.read(&pull);
                processor.answer_or_hold(pull, outcome, may_hold);
            }
        });
    }

    /// Applies what has changed while a pull waited. `None` if that has answered it.
    pub(super) fn check_again(self: &Arc<Self>, pull: Pull) -> Option<Pull> {
        // The next pull waits for fresh rules, whereas an error would pause the consumer for 3 s.
        let is_outdated = self.clients.guard.is_outdated();
        // A pull that this member took as a follower has not passed the checks of a leader.
        let is_unchecked = pull.role == Role::Follower && self.cx.group.serves();
        if is_outdated || is_unchecked {
            let why = match is_outdated {
                true => "the access rules are outdated",
                false => "this member has become the leader",
            };
            let again = pull_again(pull.header.queue_offset, why);
            pull.pending.answer(again);
            return None;
        }
        if let Err(refusal) = self.check_still_allowed(&pull) {
            pull.pending.refuse(refusal);
            return None;
        }
        let verdict = self.offsets.readmit_pull(pull.position(true));
        // A follower cannot forward a pull that it has held, but it forwards the next one.
        if verdict == Verdict::AskLeader {
            let again = pull_again(pull.header.queue_offset, "the offset has been reset");
            pull.pending.answer(again);
            return None;
        }
        let mut pull = self.unless_redirected(pull, verdict)?;
        self.renew_filter(&mut pull);
        Some(pull)
    }

    fn answer_or_hold(
        self: &Arc<Self>,
        mut pull: Pull,
        outcome: Result<Reading, String>,
        may_hold: bool,
    ) {
        match outcome {
            Ok(reading)
                if may_hold
                    && pull.allowed.expression.is_some()
                    && reading.status == Status::NoMatchedMessage
                    && Instant::now() < self.deadline(&pull) =>
            {
                pull.header.queue_offset = i64::try_from(reading.next).unwrap_or(i64::MAX);
                self.hold(pull);
            }
            outcome => self.answer(pull, outcome),
        }
    }

    /// A permission may have been revoked while the pull was held.
    fn check_still_allowed(&self, pull: &Pull) -> Result<(), Refusal> {
        self.subscriptions.check_ban(&pull.group, &pull.topic)?;
        self.clients.guard.recheck(&pull.pending)
    }

    /// Applies each change of the rules to held pulls and registered consumers.
    pub(crate) async fn run_revocations(self: Arc<Self>) {
        let guard = &self.clients.guard;
        let mut changes = guard.rules.changes();
        while guard.is_enforcing() && changes.changed().await.is_ok() {
            self.clients.evict_revoked();
            self.resume_if(|(_, pull)| self.check_still_allowed(pull).is_err());
            tokio::time::sleep(REVOCATION_PAUSE).await;
        }
    }

    /// Takes over what the group has subscribed to by now. By its old filter a held pull would pass messages by that the group wants.
    fn renew_filter(&self, pull: &mut Pull) {
        if pull_sys_flag::has_subscription(pull.header.sys_flag) {
            return;
        }
        let group = Some(Arc::clone(&pull.allowed.group));
        if let Ok(allowed) = self.check(&pull.pending, &pull.header, group) {
            pull.allowed = allowed;
        }
    }

    /// Answers held pulls whose time is over or whose queue has grown, for as long as the member runs.
    pub(crate) async fn run_timeouts(self: Arc<Self>) {
        let mut until_recheck = TICKS_BETWEEN_RECHECKS;
        loop {
            next_tick(TICK).await;
            let now = Instant::now();
            self.resume_batches(|holds| holds.expire(now), false).await;
            until_recheck -= 1;
            if until_recheck == 0 {
                until_recheck = TICKS_BETWEEN_RECHECKS;
                let state = self.cx.state();
                let queues = self.holds.lock().queues();
                for queue in queues {
                    let end = state.next_offset(&queue.0, queue.1);
                    self.resume_batches(|holds| holds.behind(&queue, end), true)
                        .await;
                }
            }
        }
    }

    /// Answers all held pulls when the leader changes or the quorum is lost, and those of a queue
    /// whose offset is reset. The clients then pull again, from the broker and the offset that the
    /// answer names.
    pub(crate) async fn run_leader_changes(self: Arc<Self>) {
        let (mut role, mut contact) = (self.cx.group.role(), self.cx.group.quorum_state());
        let mut resets = self.offsets.resets();
        let mut known = None;
        loop {
            // An elected member holds pulls as a follower until it serves, and notes no position.
            let leader = {
                let role = role.borrow_and_update();
                (role.leader, role.serving)
            };
            let lost = matches!(*contact.borrow_and_update(), QuorumState::Lost(_));
            if known
                .is_some_and(|(before, was_lost): (_, bool)| leader != before || lost && !was_lost)
            {
                self.resume_all_held();
            }
            known = Some((leader, lost));
            let changed = tokio::select! {
                changed = role.changed() => changed,
                changed = contact.changed() => changed,
                reset = resets.changed() => {
                    let offsets = &self.offsets;
                    self.resume_if(|(_, it)| offsets.is_reset(&it.group, &it.topic, it.header.queue_id));
                    reset
                }
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Answers all held pulls.
    fn resume_all_held(self: &Arc<Self>) {
        let held = self.holds.lock().take();
        self.resume(held.into_pulls());
    }

    /// Answers the held pulls of these consumer groups.
    pub(crate) fn resume_groups(self: &Arc<Self>, groups: &BTreeSet<String>) {
        self.resume_if(|(_, pull)| groups.contains(&*pull.group));
    }

    /// Answers the pulls that are held although there are messages, as by a quota.
    pub(crate) fn resume_throttled(self: &Arc<Self>) {
        self.resume_if(|(waiter, _)| waiter.from == u64::MAX);
    }

    /// Answers the held pulls that an event concerns. The table is locked for one queue at a time.
    fn resume_if(self: &Arc<Self>, is_concerned: impl Fn(&(Waiter, Box<Pull>)) -> bool) {
        let queues = self.holds.lock().queues();
        let select = |queue| self.holds.lock().select(queue, &is_concerned);
        self.resume(queues.iter().flat_map(select));
    }

    fn resume(self: &Arc<Self>, pulls: impl Iterator<Item = Box<Pull>>) {
        let mut pulls = pulls.peekable();
        while pulls.peek().is_some() {
            self.resume_batch(pulls.by_ref().take(BATCH).collect(), false);
        }
    }

    /// Drops the long polls of a closed connection, which would take the room of live ones.
    pub(crate) fn closed(&self, connection: u64) {
        loop {
            let batch = self.holds.lock().disconnect(connection);
            if batch.len() < BATCH {
                return;
            }
        }
    }

    /// Resumes pulls until `next` returns a partial batch. Other requests run between batches.
    async fn resume_batches(
        self: &Arc<Self>,
        mut next: impl FnMut(&mut HoldTable<Box<Pull>>) -> Batch,
        may_hold: bool,
    ) {
        loop {
            let batch = next(&mut self.holds.lock());
            let is_last = batch.len() < BATCH;
            self.resume_batch(batch, may_hold);
            if is_last {
                return tokio::task::coop::consume_budget().await;
            }
            tokio::task::yield_now().await;
        }
    }

    fn resume_batch(self: &Arc<Self>, batch: Batch, may_hold: bool) {
        if batch.is_empty() {
            return;
        }
        let processor = Arc::clone(self);
        self.cx.runtime.spawn(async move {
            for pull in batch {
                processor.read_again(*pull, may_hold);
            }
        });
    }

    /// See [`HoldTable::share`].
    pub(crate) fn held_share(&self) -> (usize, usize) {
        self.holds.lock().share()
    }

    /// Number of held pulls.
    pub(crate) fn held(&self) -> usize {
        self.holds.lock().len()
    }
}

/// Wakes held pulls from the apply task.
pub(crate) struct Waker {
    pub(crate) pulls: Arc<PullProcessor>,
    pub(crate) topics_changed: Arc<tokio::sync::Notify>,
}

impl ApplyObserver for Waker {
    fn arrived(&self, mut arrivals: &[Arrival]) {
        let woken = self.pulls.holds.lock().wake(&mut arrivals);
        self.pulls.resume_batch(woken, true);
        if arrivals.is_empty() {
            return;
        }
        // This is a Raft thread: all but the first batch is left to the broker's runtime.
        let (pulls, rest) = (Arc::clone(&self.pulls), arrivals.to_vec());
        self.pulls.cx.runtime.spawn(async move {
            let mut rest = rest.as_slice();
            pulls
                .resume_batches(|holds| holds.wake(&mut rest), true)
                .await;
        });
    }

    fn topics_changed(&self) {
        self.topics_changed.notify_one();
    }

    fn quotas_changed(&self) {
        self.pulls.subscriptions.quotas.changed.notify_one();
    }
}
