//! One round of an owner: decides what waits, as far as it fits into a step.
//!
//! Acks come first, as they free lite topics. Then come new messages, subscriptions and polls, each
//! up to its share of the step, so that none of them starves the next. Sweeping gets the rest.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use raftmq_lite::{
    Action, GROUPS_MAX, HandleError, Limits, Missed, Now, Parent, Receipt, Sweep, Sync, Txn,
};
use raftmq_proto::body::DataVersion;
use raftmq_proto::code::response;
use raftmq_proto::command::Write;
use raftmq_proto::lite::{self, Settings};
use raftmq_remoting::log_limited;
use tokio::sync::oneshot;

use super::dead_letters::Dead;
use super::job::{How, Job, Poll, Polled, Settle, Settled, Subscribe};
use super::polls::Polls;
use super::store::Applied;
use super::{Lites, Status, subscribe};
use crate::base::request::Refusal;
use crate::base::time::millis;
use crate::features::messaging::receive::Reply;
use crate::features::messaging::receive::receipts::handle_fault;

/// Between two steps of a sweep, and between two attempts at an unreadable message.
const SWEEP_PAUSE: Duration = Duration::from_millis(20);
const STALL_PAUSE: Duration = Duration::from_millis(50);
/// Clients are checked ten times within their timeout.
const CHECKS_PER_TIMEOUT: u32 = 10;

/// What an owner keeps from one round to the next.
pub(super) struct Desk {
    pub(super) lites: Arc<Lites>,
    pub(super) topic: Arc<str>,
    /// `None` until it is restored, and after a failure.
    pub(super) parent: Option<Parent>,
    /// The origin of the steady clock.
    born: Instant,
    /// The version of the groups' settings that `parent` has.
    configured: Option<DataVersion>,
    /// The lite groups of all parents in that version. They share `liteActiveMax`.
    lite_groups: usize,
    jobs: VecDeque<Job>,
    syncs: VecDeque<Box<Subscribe>>,
    /// Requests that wait until a log position is indexed.
    readers: Vec<(u64, Reply<()>)>,
    pub(super) polls: Polls,
    pub(super) dead: VecDeque<Dead>,
    /// Dead letters that the last step has stored.
    pub(super) buried: Vec<Dead>,
    sweep: Option<Sweep>,
    sweep_at: Instant,
    /// [`Applied::removed`] when the last sweep began.
    swept: u64,
    check_at: Instant,
}

/// What one round has decided, and must not tell yet.
#[derive(Default)]
pub(super) struct Round {
    pub(super) writes: Option<Result<Vec<Write>, Refusal>>,
    pub(super) polls: Vec<(Box<Poll>, Polled)>,
    /// By lite group, the removed messages that it passes.
    pub(super) skipped: Vec<(Arc<str>, u64)>,
    settled: Vec<(Reply<Settled>, Result<Settled, Refusal>)>,
    synced: Vec<(Reply<Evicted>, Result<Evicted, Refusal>)>,
    readers: Vec<Reply<()>>,
}

type Evicted = BTreeSet<String>;

impl Round {
    pub(super) fn needs_confirmation(&self) -> bool {
        !self.settled.is_empty() || !self.synced.is_empty()
    }

    pub(super) fn reject(self, refusal: &Refusal) {
        fn all<T>(replies: impl Iterator<Item = Reply<T>>, refusal: &Refusal) {
            replies.for_each(|it| drop(it.send(Err(refusal.clone()))));
        }
        all(self.polls.into_iter().map(|it| it.0.reply), refusal);
        all(self.settled.into_iter().map(|it| it.0), refusal);
        all(self.synced.into_iter().map(|it| it.0), refusal);
        all(self.readers.into_iter(), refusal);
    }

    pub(super) fn respond(self, desk: &mut Desk) {
        for (reply, outcome) in self.settled {
            drop(reply.send(outcome));
        }
        for (reply, outcome) in self.synced {
            drop(reply.send(outcome));
        }
        for reply in self.readers {
            drop(reply.send(Ok(())));
        }
        for (poll, polled) in self.polls {
            let Err(Ok(Polled { popped, .. })) = poll.reply.send(Ok(polled)) else {
                continue;
            };
            // The client has gone, so this was no attempt.
            for message in popped.messages.iter().filter(|_| !popped.is_repeated) {
                desk.add(Job::Settle(Box::new(Settle {
                    group: poll.consumer.0.clone(),
                    receipt: Receipt {
                        name: message.name.to_string(),
                        offset: message.offset,
                        pop_time: popped.pop_time,
                        expires: false,
                    },
                    how: How::Change(0, true),
                    is_traced: false,
                    reply: oneshot::channel().0,
                })));
            }
        }
    }
}

fn rejection(receipt: &Receipt, error: HandleError) -> Refusal {
    let (Receipt { name, offset, .. }, why) = (receipt, handle_fault(error));
    let text = format!("the receipt handle for offset {offset} of lite topic {name} {why}");
    Refusal::new(response::NO_MESSAGE, text)
}

impl Desk {
    pub(super) fn new(lites: Arc<Lites>, topic: Arc<str>) -> Desk {
        let born = Instant::now();
        Desk {
            sweep_at: born + lites.cx.config.lite.sweep_interval,
            lites,
            topic,
            parent: None,
            born,
            configured: None,
            lite_groups: 0,
            jobs: VecDeque::new(),
            syncs: VecDeque::new(),
            readers: Vec::new(),
            polls: Polls::new(born),
            dead: VecDeque::new(),
            buried: Vec::new(),
            sweep: None,
            swept: 0,
            check_at: born,
        }
    }

    pub(super) fn now(&self) -> Now {
        Now {
            wall_ms: self.lites.cx.now_ms(),
            steady_ms: millis(self.born.elapsed()),
        }
    }

    /// Jobs that only wait for room in a step.
    pub(super) fn waiting(&self) -> usize {
        self.jobs.len() + self.polls.fresh() + self.dead.len()
    }

    pub(super) fn add(&mut self, job: Job) {
        match job {
            Job::Poll(poll) => self.polls.add(poll),
            Job::Cancel(consumer, attempt_id) => self.polls.cancel(&consumer, attempt_id),
            Job::Trigger(group) => self.polls.trigger(&group),
            Job::Sync(sync) => self.syncs.push_back(sync),
            Job::Index(position, reply) => self.readers.push((position, reply)),
            job => self.jobs.push_back(job),
        }
    }

    /// Rejects what waits, and forgets the parent.
    pub(super) fn fail(&mut self, refusal: &Refusal) {
        (self.parent, self.configured) = (None, None);
        let syncs = self.syncs.drain(..).map(Job::Sync);
        let readers = self.readers.drain(..).map(|it| Job::Index(it.0, it.1));
        let polls = self.polls.drain().map(Job::Poll);
        for job in self.jobs.drain(..).chain(syncs).chain(readers).chain(polls) {
            job.reject(refusal.clone());
        }
        for dead in self.dead.drain(..) {
            dead.settle(Err(refusal.clone()));
        }
        self.buried.clear();
    }

    pub(super) fn decide(&mut self, may_be_deleted: bool) -> Round {
        let (lites, topic) = (Arc::clone(&self.lites), Arc::clone(&self.topic));
        let (store, mut round) = (lites.store(&topic), Round::default());
        let mut txn = Txn::new(&store, self.now());
        let decided = self
            .restore(&mut txn, may_be_deleted)
            .and_then(|mut parent| {
                self.work(&mut parent, &mut txn, &mut round)?;
                self.sweep(&mut parent, &mut txn, &store)?;
                round.skipped = self.count_skipped(&mut parent);
                self.parent = Some(parent);
                Ok(txn.into_writes())
            });
        round.writes = Some(decided.map_err(Refusal::from));
        round
    }

    fn count_skipped(&self, parent: &mut Parent) -> Vec<(Arc<str>, u64)> {
        let (topic, Missed { removed, unnamed }) = (&*self.topic, parent.take_missed());
        if removed + unnamed > 0 {
            log_limited!(
                warn,
                topic,
                removed,
                unnamed,
                "messages of a parent topic reach no lite group: they were removed before they \
                 were indexed, or have no lite topic"
            );
        }
        let by_group = parent.take_skipped();
        let skipped = removed + unnamed + by_group.iter().map(|it| it.1).sum::<u64>();
        self.lites.shared.skipped.fetch_add(skipped, Relaxed);
        by_group
    }

    /// The parent, with the current limits and settings.
    fn restore(&mut self, txn: &mut Txn<'_>, may_be_deleted: bool) -> raftmq_lite::Result<Parent> {
        let (config, shared, state) = (
            &self.lites.cx.config.lite,
            &self.lites.shared,
            self.lites.cx.state(),
        );
        let version = Some(state.group_version());
        let has_changed = std::mem::replace(&mut self.configured, version) != version;
        if has_changed {
            let groups = state.groups().into_iter();
            self.lite_groups = groups.filter(|it| lite::bound_topic(it).is_some()).count();
        }
        let limits = Limits {
            loaded: (config.active_max / self.lite_groups.max(1)).max(1),
            subscription_room: (config.subscriptions_max)
                .saturating_sub(shared.subscriptions.load(Relaxed)),
        };
        let settings = |group: &str| {
            let bound = self.lites.bound(group, &self.topic);
            bound.map(|it| Settings::of(&it)).unwrap_or_default()
        };
        let mut known = self.parent.take();
        if let Some(parent) = known.as_mut().filter(|_| may_be_deleted)
            && !parent.drop_deleted(txn)?
        {
            known = None;
            self.buried.clear();
        }
        let mut parent = match known {
            Some(parent) => parent,
            None => Parent::restore(txn, &self.topic, limits, settings)?,
        };
        parent.limit(limits);
        if has_changed {
            for group in parent.group_names() {
                parent.open(txn, &group, settings(&group))?;
                self.polls.trigger(&group);
            }
        }
        Ok(parent)
    }

    fn work(
        &mut self,
        parent: &mut Parent,
        txn: &mut Txn<'_>,
        round: &mut Round,
    ) -> raftmq_lite::Result<()> {
        for dead in self.buried.drain(..) {
            parent.closed(txn, &dead.group, &dead.name, dead.offset)?;
        }
        while let Some(job) = self.jobs.pop_front() {
            match job {
                Job::Settle(it) => self.settle(parent, txn, *it, round)?,
                Job::Renew(group, receipts, _memory) => {
                    (receipts.iter()).try_for_each(|it| parent.renew(txn, &group, it))?;
                }
                Job::Times((group, client), reply) => {
                    drop(reply.send(Ok(parent.client_times(&group, &client, self.now()))));
                }
                _ => debug_assert!(false, "other jobs have queues of their own"),
            }
            if txn.is_filled(3) {
                break;
            }
        }
        parent.advance(txn)?;
        let is_done = |it: &mut (u64, Reply<()>)| it.0 <= parent.indexed() || it.1.is_closed();
        let readers = self.readers.extract_if(.., is_done);
        round.readers.extend(readers.map(|it| it.1));
        self.expire_clients(parent);
        self.subscribe(parent, txn, round)?;
        self.serve_polls(parent, txn, round)
    }

    fn settle(
        &mut self,
        parent: &mut Parent,
        txn: &mut Txn<'_>,
        job: Settle,
        round: &mut Round,
    ) -> raftmq_lite::Result<()> {
        let (group, receipt) = (&job.group, &job.receipt);
        let place = match job.is_traced {
            true => parent.place(txn, &receipt.name, receipt.offset)?,
            false => None,
        };
        let outcome = match job.how {
            How::Ack => parent.ack(txn, group, receipt)?.map(|()| 0),
            How::Change(ms, suspend) => parent.change(txn, group, receipt, (ms, suspend))?,
            How::DeadLetter => match parent.check(txn, group, receipt)? {
                Ok(()) => {
                    self.dead.push_back(Dead {
                        name: Arc::from(&*receipt.name),
                        offset: receipt.offset,
                        group: job.group,
                        reply: Some((job.reply, place)),
                    });
                    return Ok(());
                }
                Err(HandleError::Closed) => Ok(0),
                Err(error) => Err(error),
            },
        };
        let outcome = outcome.map_err(|error| rejection(receipt, error));
        let settled = outcome.map(|pop_time| Settled { pop_time, place });
        round.settled.push((job.reply, settled));
        Ok(())
    }

    /// Makes sure that the parent knows a group. The group may have been deleted since its request
    /// was checked, and must not get rows again then.
    pub(super) fn open(
        &self,
        parent: &mut Parent,
        txn: &mut Txn<'_>,
        group: &str,
    ) -> raftmq_lite::Result<Result<(), Refusal>> {
        match self.lites.bound(group, &self.topic) {
            Ok(_) if !parent.has_room_for(group) => {
                let text = format!(
                    "topic {} has reached its limit of {GROUPS_MAX} lite groups; delete unused \
                     ones",
                    self.topic
                );
                Ok(Err(Refusal::forbidden(text)))
            }
            Ok(config) => parent.open(txn, group, Settings::of(&config)).map(Ok),
            Err(refusal) => Ok(Err(refusal)),
        }
    }

    fn expire_clients(&mut self, parent: &Parent) {
        let (timeout, now) = (self.lites.cx.config.lite.client_timeout, Instant::now());
        if now < self.check_at {
            return;
        }
        self.check_at = now + timeout / CHECKS_PER_TIMEOUT;
        // A waiting sync may be a client's sign of life, or its removal.
        if !self.syncs.is_empty() {
            return;
        }
        for (group, client) in parent.silent_since(self.now().steady_ms - millis(timeout)) {
            if !self.polls.has_client(&group, &client) {
                self.syncs.push_back(Box::new(Subscribe {
                    group,
                    sync: Sync::new(client, Action::Leave, BTreeSet::new()),
                    position: 0,
                    reply: None,
                }));
            }
        }
    }

    /// Whether the first sync waits for messages that were acknowledged before it arrived.
    fn awaits_index(&self, parent: &Parent) -> bool {
        let first = self.syncs.front();
        first.is_some_and(|it| it.sync.needs_index() && it.position > parent.indexed())
    }

    fn subscribe(
        &mut self,
        parent: &mut Parent,
        txn: &mut Txn<'_>,
        round: &mut Round,
    ) -> raftmq_lite::Result<()> {
        // Their clients were told that the outcome is unknown, and will sync again.
        (self.syncs).retain(|it| !it.reply.as_ref().is_some_and(|it| it.0.is_closed()));
        while !self.awaits_index(parent)
            && let Some(mut job) = self.syncs.pop_front()
        {
            let mut outcome = match job.reply {
                Some(_) => self.open(parent, txn, &job.group)?,
                None => Ok(()),
            };
            if outcome.is_ok() {
                let Some(synced) = parent.sync(txn, &job.group, &mut job.sync)? else {
                    self.syncs.push_front(job);
                    break;
                };
                outcome = synced.map_err(|it| subscribe::rejection(it, &self.lites.cx.config.lite));
            }
            if let Some((reply, _memory)) = job.reply {
                let (client, now) = (job.sync.client(), self.now());
                let evicted = outcome.map(|()| parent.take_evicted(&job.group, client, now));
                round.synced.push((reply, evicted));
            }
            if txn.is_filled(6) {
                break;
            }
        }
        Ok(())
    }

    fn sweep(
        &mut self,
        parent: &mut Parent,
        txn: &mut Txn<'_>,
        store: &Applied<'_>,
    ) -> raftmq_lite::Result<()> {
        let (config, now) = (&self.lites.cx.config.lite, Instant::now());
        if now < self.sweep_at {
            return Ok(());
        }
        let topic = self.lites.cx.state().topic(&self.topic);
        let minutes = topic.map_or(-1, |it| lite::expiration_minutes(&it));
        let age_min = self.lites.cx.config.retention.get().lite_expiration_min;
        let age_ms = (i64::from(minutes) * 60_000).max(millis(age_min));
        let expired_ms = (minutes > 0).then(|| self.now().wall_ms.saturating_sub(age_ms));
        if self.sweep.is_none() {
            let removed = store.removed();
            let is_trimmed = std::mem::replace(&mut self.swept, removed) != removed;
            self.sweep = match is_trimmed {
                true => Some(Sweep::default()),
                false => expired_ms.map(|_| Sweep::of_expired()),
            };
        }
        if let Some(sweep) = &mut self.sweep {
            let is_done = parent.sweep(txn, sweep, expired_ms.unwrap_or(i64::MIN))?;
            let expired = std::mem::take(&mut sweep.expired);
            self.lites.shared.expired.fetch_add(expired, Relaxed);
            self.sweep.take_if(|_| is_done);
        }
        self.sweep_at = match self.sweep {
            Some(_) => now + SWEEP_PAUSE,
            None => now + config.sweep_interval,
        };
        Ok(())
    }

    /// When there is work even without a new job or message.
    pub(super) fn next_round(&self) -> Instant {
        let (Some(parent), now) = (&self.parent, Instant::now()) else {
            return Instant::now();
        };
        let can_sync = !self.syncs.is_empty() && !self.awaits_index(parent);
        let can_index = parent.is_behind() && !parent.is_stalled();
        if self.waiting() > 0 || !self.buried.is_empty() || can_sync || can_index {
            return now;
        }
        let after_start = |ms: i64| self.born + Duration::from_millis(ms.max(0).unsigned_abs());
        let times = [
            parent.next_deadline().map(after_start),
            parent.is_stalled().then(|| now + STALL_PAUSE),
            (parent.counts().clients > 0).then_some(self.check_at),
            self.polls.next_round(),
        ];
        times
            .into_iter()
            .flatten()
            .fold(self.sweep_at, Instant::min)
    }

    pub(super) fn status(&self) -> Status {
        let Some(parent) = &self.parent else {
            return Status::default();
        };
        let groups = parent.group_names().into_iter();
        let stalled = || "its next message cannot be read; waiting for a repair or the archive";
        Status {
            counts: parent.counts(),
            groups: Vec::from_iter(groups.map(|it| (it.clone(), parent.counts_of(&it)))),
            fault: parent.is_stalled().then(|| stalled().to_owned()),
        }
    }
}
