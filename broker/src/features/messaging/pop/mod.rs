//! POP: consumers share queues, and acknowledge each message. `docs/pop.md` has the promises.
//!
//! ```text
//! request ─▶ checks ─▶ mailbox ─▶ owner: raftmq_pop decides ─▶ one step ─▶ applied ─▶ responses
//! ```
//!
//! On the leader, each subscription (a consumer group on a topic) has one task that owns its rows.
//! It has one step in flight; requests that arrive meanwhile share the next one.

mod acks;
mod assignment;
mod dead_letters;
mod job;
mod owner;
mod polls;
mod priority;
mod queues;
mod receive;
mod registry;
mod source;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{
    AtomicU64, AtomicUsize,
    Ordering::{Relaxed, SeqCst},
};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::RwLock;
use raftmq_pop::rows;
use raftmq_proto::body::PopStats;
use raftmq_proto::code::response;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::PopStatsRequestHeader;
use raftmq_proto::reason::Reason;
use raftmq_proto::table;
use raftmq_store::Arrival;
use tokio::sync::{Semaphore, broadcast, mpsc, oneshot};
use tokio::task::JoinSet;

use crate::base::limits::Level;
use crate::base::request::{Outcome, Refusal, header, json_response};
use crate::base::time::next_tick;
use crate::features::cluster::context::Context;
use crate::features::cluster::leader::{LeaderService, Leadership};
use crate::features::messaging::offsets::Offsets;
use crate::features::messaging::receive::replied;
use crate::features::messaging::subscriptions::Subscriptions;
use crate::features::messaging::traces::Traces;
pub(crate) use assignment::mode_key;
use job::Job;
use owner::Owner;
use registry::{Mailbox, Registry};
pub(crate) use source::Stored;

/// Subscriptions that a leader keeps in memory.
const SUBSCRIPTIONS_MAX: usize = 100_000;
/// Requests that wait for a subscription's next step.
const MAILBOX_MAX: usize = 16_384;
/// The memory of all long polls is this much times `longPollsMax`, and at least [`POLL_BYTES_MIN`].
const BYTES_PER_POLL: usize = 4 * 1024;
const POLL_BYTES_MIN: usize = 128 * 1024 * 1024;
/// How often the leader looks whether the log was trimmed.
const TRIM_PERIOD: Duration = Duration::from_secs(1);

/// See the module's description.
pub(crate) struct Pops {
    pub(crate) cx: Arc<Context>,
    subscriptions: Arc<Subscriptions>,
    offsets: Arc<Offsets>,
    traces: Arc<Traces>,
    /// `None` unless this member leads.
    owners: RwLock<Option<Owners>>,
    poll_bytes: Semaphore,
    poll_bytes_max: usize,
    pub(crate) counts: Counts,
}

struct Owners {
    leadership: Leadership,
    mailboxes: Registry,
    /// Dropping the set ends the owners with the leadership.
    tasks: JoinSet<()>,
}

/// Totals over all subscriptions.
#[derive(Default)]
pub(crate) struct Counts {
    pub(crate) open: AtomicUsize,
    pub(crate) held: AtomicUsize,
    pub(crate) redelivered: AtomicU64,
    pub(crate) dead_letters: AtomicU64,
    pub(crate) trimmed: AtomicU64,
    pub(crate) throttled: AtomicU64,
    pub(crate) rounds: AtomicU64,
}

impl Pops {
    pub(crate) fn new(
        cx: Arc<Context>,
        subscriptions: Arc<Subscriptions>,
        offsets: Arc<Offsets>,
        traces: Arc<Traces>,
    ) -> Pops {
        let poll_bytes_max = POLL_BYTES_MIN.max(cx.config.pull.get().held_max * BYTES_PER_POLL);
        Pops {
            cx,
            subscriptions,
            offsets,
            traces,
            owners: RwLock::default(),
            poll_bytes: Semaphore::new(poll_bytes_max),
            poll_bytes_max,
            counts: Counts::default(),
        }
    }

    pub(crate) fn levels(&self, more_polls: &'static str) -> [Level; 3] {
        let owners = self.owners.read();
        let count = owners.as_ref().map_or(0, |it| it.mailboxes.count());
        let open = self.counts.open.load(std::sync::atomic::Ordering::Relaxed);
        let bytes = self.poll_bytes_max - self.poll_bytes.available_permits();
        [
            (
                "pop_subscriptions",
                (count, SUBSCRIPTIONS_MAX),
                "add a broker group",
            ),
            (
                "pop_open_messages",
                (open, polls::OPEN_TOTAL_MAX),
                "acknowledge them sooner",
            ),
            (
                "pop_long_poll_bytes",
                (bytes, self.poll_bytes_max),
                more_polls,
            ),
        ]
        .map(|(name, share, remedy)| Level::new(name, share, remedy))
    }

    fn check_level(&self) -> Result<(), Refusal> {
        let (level, needed) = (self.cx.state().feature_level(), table::FEATURE_LEVEL_POP);
        if level >= needed {
            return Ok(());
        }
        let text = format!(
            "POP needs feature level {needed}, and the group has {level} until all its members run \
             this version without raftFeatureLevelMax (see mqadmin memberStatus)"
        );
        Err(Refusal::forbidden(text).because(Reason::Unsupported))
    }

    /// Gives a job to a subscription's owner, which is started if necessary.
    ///
    /// Invariant: jobs are sent under the lock, and an owner retires under it, so none is lost.
    fn send(self: &Arc<Self>, group: &str, topic: &str, job: Job) -> Result<(), Refusal> {
        let deliver = |mailbox: &Mailbox, job| {
            mailbox.jobs.try_send(job).map_err(|_full| {
                let text = format!(
                    "too many queued requests for group {group}; the limit is {MAILBOX_MAX}"
                );
                Refusal::new(response::SYSTEM_BUSY, text)
            })
        };
        if let Some(mailbox) = self
            .owners
            .read()
            .as_ref()
            .and_then(|it| it.get(group, topic))
        {
            return deliver(mailbox, job);
        }
        let mut owners = self.owners.write();
        let owners = owners.as_mut().ok_or_else(Refusal::deposed)?;
        if let Some(mailbox) = owners.get(group, topic) {
            return deliver(mailbox, job);
        }
        if owners.mailboxes.count() >= SUBSCRIPTIONS_MAX {
            let text = format!(
                "the limit of {SUBSCRIPTIONS_MAX} POP subscriptions is reached; add a broker group"
            );
            return Err(Refusal::forbidden(text));
        }
        let (jobs, inbox) = mpsc::channel(MAILBOX_MAX);
        let mailbox = Arc::new(Mailbox::new(jobs));
        deliver(&mailbox, job)?;
        let (group, topic) = (Arc::<str>::from(group), Arc::<str>::from(topic));
        owners.mailboxes.insert(&group, &topic, &mailbox);
        let leadership = owners.leadership.clone();
        let owner = Owner::new(Arc::clone(self), leadership, group, topic, mailbox, inbox);
        let runtime = &self.cx.runtime;
        runtime.spawn_in(&mut owners.tasks, Box::pin(owner.run()));
        Ok(())
    }

    /// Removes an owner's mailbox if `is_idle` holds while nobody can send to it.
    fn retire(&self, group: &str, topic: &str, is_idle: impl FnOnce() -> bool) -> bool {
        let mut owners = self.owners.write();
        let Some(owners) = owners.as_mut().filter(|_| is_idle()) else {
            return false;
        };
        owners.mailboxes.remove(group, topic);
        true
    }

    /// Wakes the subscriptions that wait for new messages. Runs on the apply task.
    pub(crate) fn arrived(&self, arrivals: &[Arrival]) {
        if self.counts.held.load(SeqCst) == 0 {
            return;
        }
        let has_polls = |mailbox: &&Arc<Mailbox>| mailbox.has_polls.load(SeqCst);
        self.with_mailboxes(|mailboxes| {
            for Arrival { topic, .. } in arrivals {
                for mailbox in mailboxes.of_topic(topic).filter(has_polls) {
                    mailbox.wake.notify_one();
                }
                for mailbox in mailboxes.of_retry_topic(topic).filter(has_polls) {
                    mailbox.mark_stale();
                }
            }
        });
    }

    /// Has the subscriptions of a topic close the open messages that have expired.
    pub(crate) fn note_expiry(&self, topic: &str) {
        self.with_mailboxes(|them| {
            let all = them.of_topic(topic).chain(them.of_retry_topic(topic));
            all.for_each(|it| it.mark_stale());
        });
    }

    fn with_mailboxes(&self, visit: impl FnOnce(&Registry)) {
        if let Some(owners) = &*self.owners.read() {
            visit(&owners.mailboxes);
        }
    }

    /// A subscription's open messages, and the acknowledged ones above its offsets.
    pub(crate) fn open_and_acked(&self, group: &str, topic: &str) -> Option<(u64, u64)> {
        let owners = self.owners.read();
        let mailbox = owners.as_ref()?.get(group, topic)?;
        Some((
            mailbox.open.load(Relaxed),
            mailbox.acked_ahead.load(Relaxed),
        ))
    }

    /// Handles `RAFT_POP_STATS` (41005).
    pub(crate) async fn stats(self: &Arc<Self>, request: &RemotingCommand) -> Outcome {
        let header: PopStatsRequestHeader = header(request)?;
        let prefix = [header.consumer_group.as_bytes(), &[0]].concat();
        let mut stats = PopStats::default();
        for (group, topic) in self.subscriptions(table::POP_CURSORS, &prefix)? {
            let (reply, lag) = oneshot::channel();
            self.send(&group, &topic, Job::Lag(reply))?;
            let lag = replied(lag, Duration::ZERO).await?;
            stats.topics.insert(topic, lag);
        }
        json_response(&stats)
    }

    /// How far all of a group's subscriptions have consumed a queue of its retry topic. They share
    /// it, so none of them commits an offset there.
    pub(crate) async fn retry_offset(
        self: &Arc<Self>,
        group: &str,
        queue_id: i32,
    ) -> Result<Option<u64>, Refusal> {
        let mut offsets = Vec::new();
        for (_, topic) in
            self.subscriptions(table::POP_CURSORS, &[group.as_bytes(), &[0]].concat())?
        {
            let (reply, offset) = oneshot::channel();
            self.send(
                group,
                &topic,
                Job::Offset(rows::RETRY_QUEUES + queue_id, reply),
            )?;
            offsets.push(replied(offset, Duration::ZERO).await?);
        }
        Ok(offsets.into_iter().min().flatten())
    }

    /// Group and topic of the subscriptions that have rows with a prefix.
    fn subscriptions(&self, table: u16, prefix: &[u8]) -> Result<BTreeSet<Names>, Refusal> {
        let (mut found, mut from) = (BTreeSet::new(), prefix.to_vec());
        loop {
            let first = self.cx.state().rows(table, &from, 1)?;
            let key = first.first().filter(|(key, _)| key.starts_with(prefix));
            let Some((group, topic, _)) = key.and_then(|(key, _)| rows::parse(key)) else {
                return Ok(found);
            };
            // Queue IDs are not negative, so this is after all rows of the subscription.
            from = rows::cursor_key(&rows::prefix(group, topic), -1);
            found.insert((group.to_owned(), topic.to_owned()));
        }
    }

    /// Loads every subscription once, so that limits, offsets and metrics cover idle ones too.
    async fn load_all(self: &Arc<Self>) {
        let this = Arc::clone(self);
        let stored = crate::base::runtime::spawn_blocking(move || {
            let all = [table::POP_OPEN, table::POP_CURSORS].map(|it| this.subscriptions(it, &[]));
            all.into_iter().flatten().flatten().collect::<BTreeSet<_>>()
        });
        for (group, topic) in stored.await.unwrap_or_default() {
            drop(self.send(&group, &topic, Job::Lag(oneshot::channel().0)));
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Tells the owners when cursors may have been deleted.
    async fn watch_deletions(&self) {
        let mut deletions = self.offsets.cursor_deletions();
        while deletions.changed().await.is_ok() {
            self.with_mailboxes(|them| them.all().for_each(|it| it.wake.notify_one()));
        }
    }

    /// Tells the owners of a group's offset commits, which may come from consumers that pull.
    async fn watch_offsets(&self) {
        let mut commits = self.offsets.commits();
        loop {
            match commits.recv().await {
                Ok(batch) => self.with_mailboxes(|them| {
                    for (key, _) in batch.iter() {
                        let retries = them.of_retry_topic(&key.topic).map(Arc::as_ref);
                        let own = them.get(&key.group, &key.topic);
                        retries.chain(own).for_each(Mailbox::mark_stale);
                    }
                }),
                Err(broadcast::error::RecvError::Lagged(_)) => {
                    self.with_mailboxes(|them| them.all().for_each(|it| it.mark_stale()));
                }
                Err(broadcast::error::RecvError::Closed) => return,
            }
        }
    }

    /// Wakes the owners that wait for the archive.
    async fn watch_archive(&self) {
        let mut arrivals = self.cx.history.arrivals();
        while arrivals.changed().await.is_ok() {
            self.with_mailboxes(|them| {
                let waiting = them
                    .all()
                    .filter(|it| it.awaits_archive.swap(false, SeqCst));
                waiting.for_each(|it| it.wake.notify_one());
            });
            // Bounds the walks over all subscriptions.
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    /// Tells the owners whose open messages retention has deleted.
    async fn watch_trims(&self) {
        let mut known = 0;
        loop {
            next_tick(TRIM_PERIOD).await;
            let start = self.cx.state().log_start();
            if std::mem::replace(&mut known, start) != start {
                self.with_mailboxes(|them| {
                    let hit = them
                        .all()
                        .filter(|it| it.oldest_position.load(SeqCst) < start);
                    hit.for_each(|it| it.mark_stale());
                });
            }
        }
    }
}

/// Group and topic.
type Names = (String, String);

impl Owners {
    fn get(&self, group: &str, topic: &str) -> Option<&Mailbox> {
        self.mailboxes.get(group, topic)
    }
}

impl LeaderService for Pops {
    fn run(self: Arc<Self>, leadership: Leadership) -> BoxFuture<'static, ()> {
        struct Leading(Arc<Pops>);
        impl Drop for Leading {
            fn drop(&mut self) {
                *self.0.owners.write() = None;
            }
        }
        Box::pin(async move {
            let _leading = Leading(Arc::clone(&self));
            // The watchers come first: they have subscribed before any owner reads the state.
            let owners = async {
                *self.owners.write() = Some(Owners {
                    leadership,
                    mailboxes: Registry::default(),
                    tasks: JoinSet::new(),
                });
                self.load_all().await;
            };
            tokio::join!(
                self.watch_deletions(),
                self.watch_offsets(),
                self.watch_trims(),
                self.watch_archive(),
                owners
            );
        })
    }
}
