//! Lite topics: drives [`raftmq_lite`] on the leader. `docs/lite-topics.md` has the promises.
//!
//! ```text
//! send ─▶ (applied) ──────┐
//! request ─▶ checks ─▶ mailbox ─▶ owner: a round decides ─▶ one step ─▶ applied ─▶ responses
//! ```
//!
//! Each parent topic has one task that owns its rows and those of its consumer groups. It has one
//! step in flight; messages and requests that arrive meanwhile share the next one.

mod dead_letters;
mod homes;
mod info;
mod job;
mod owner;
mod polls;
mod receive;
mod round;
mod sends;
mod skips;
mod store;
mod subscribe;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use raftmq_lite::{Counts, void_rows};
use raftmq_proto::body::{SubscriptionGroupConfig, TopicConfig};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::lite::{self, CONSUMER_FIELD, NAME_FIELD};
use raftmq_proto::table::FEATURE_LEVEL_LITE;
use raftmq_store::Arrival;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::base::request::Refusal;
use crate::base::runtime::spawn_blocking;
use crate::features::cluster::context::Context;
use crate::features::cluster::leader::{LeaderService, Leadership, step_of};
use crate::features::cluster::metadata_writer::require_level;
use crate::features::messaging::offsets::Offsets;
use crate::features::messaging::subscriptions::Subscriptions;
use crate::features::messaging::traces::Traces;
use job::Job;
use owner::Owner;
pub(crate) use sends::{Admitted, Reservation};
use sends::{RESERVABLE, Unindexed};

/// Requests that wait for a parent's next step.
const MAILBOX_MAX: usize = 65_536;
/// Memory of all long polls, changes of subscriptions and renewals.
const REQUEST_BYTES_MAX: usize = 128 * 1024 * 1024;
/// Between two steps that delete void rows, and before a failed one is repeated.
const CLEANING_PAUSE: Duration = Duration::from_millis(20);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Between two returns of free memory to the system.
const TRIM_PAUSE: Duration = Duration::from_secs(5);

/// See the module's description.
pub(crate) struct Lites {
    pub(crate) cx: Arc<Context>,
    pub(crate) subscriptions: Arc<Subscriptions>,
    pub(crate) offsets: Arc<Offsets>,
    pub(crate) traces: Arc<Traces>,
    pub(crate) shared: Shared,
}

/// What requests, owners and metrics share.
pub(crate) struct Shared {
    /// `None` unless this member leads.
    owners: RwLock<Option<Owners>>,
    /// Without an owner, applying messages takes no lock.
    has_owners: AtomicBool,
    topics_changed: Notify,
    round_ended: Notify,
    request_bytes: Arc<Semaphore>,
    /// Lacks one permit for each name that a send has reserved.
    reservable: Arc<Semaphore>,
    /// Its permits when a send last gave up waiting for room; 0 once another has found some.
    stuck_at: AtomicUsize,
    /// Of all parents, for the limits.
    lite_topics: AtomicU64,
    subscriptions: AtomicU64,
    pub(crate) expired: AtomicU64,
    pub(crate) skipped: AtomicU64,
    pub(crate) skips: skips::Skips,
    pub(crate) redelivered: AtomicU64,
    pub(crate) dead_letters: AtomicU64,
}

impl Default for Shared {
    fn default() -> Shared {
        Shared {
            owners: RwLock::default(),
            has_owners: false.into(),
            topics_changed: Notify::new(),
            round_ended: Notify::new(),
            request_bytes: Arc::new(Semaphore::new(REQUEST_BYTES_MAX)),
            reservable: Arc::new(Semaphore::new(RESERVABLE)),
            stuck_at: 0.into(),
            lite_topics: 0.into(),
            subscriptions: 0.into(),
            expired: 0.into(),
            skipped: 0.into(),
            skips: skips::Skips::default(),
            redelivered: 0.into(),
            dead_letters: 0.into(),
        }
    }
}

struct Owners {
    leadership: Leadership,
    mailboxes: HashMap<Arc<str>, Arc<Mailbox>>,
    /// Dropping the set ends the owners with the leadership.
    tasks: JoinSet<()>,
}

struct Mailbox {
    jobs: mpsc::Sender<Job>,
    /// Asks for a round: there are new messages, or settings have changed.
    wake: Notify,
    status: Mutex<Status>,
    unindexed: Unindexed,
    homes: Mutex<homes::Homes>,
}

/// A parent after its last round.
#[derive(Debug, Clone, Default)]
pub(crate) struct Status {
    pub(crate) counts: Counts,
    pub(crate) groups: Vec<(Arc<str>, Counts)>,
    /// Why new messages do not reach their lite topics.
    pub(crate) fault: Option<String>,
}

/// Whether a pop, notification, ack or change of the invisible time is one of a lite consumer.
pub(crate) fn is_lite(request: &RemotingCommand) -> bool {
    let field = |name| request.ext_fields.get(name).unwrap_or_default();
    match request.code {
        request::POP_MESSAGE => false,
        request::POP_LITE_MESSAGE => true,
        request::NOTIFICATION => field(CONSUMER_FIELD) == "true",
        _ => !field(NAME_FIELD).is_empty(),
    }
}

impl Lites {
    /// The settings of a topic that is a parent.
    fn parent(&self, topic: &str) -> Result<Arc<TopicConfig>, Refusal> {
        let config = self.cx.existing_topic(topic)?;
        if !lite::is_parent(&config) {
            return Err(Refusal::invalid(format!(
                "the topic [{topic}] message type not match: lite topics need a parent with the \
                 attribute message.type=LITE"
            )));
        }
        require_level(self.cx.state(), FEATURE_LEVEL_LITE, "a lite topic")?;
        Ok(config)
    }

    /// The settings of a consumer group that is bound to a parent.
    fn bound(&self, group: &str, topic: &str) -> Result<Arc<SubscriptionGroupConfig>, Refusal> {
        let Some(config) = self.cx.state().group(group) else {
            let text = format!("subscription group [{group}] not exist");
            return Err(Refusal::new(response::SUBSCRIPTION_GROUP_NOT_EXIST, text));
        };
        if lite::bound_topic(&config) != Some(topic) {
            return Err(Refusal::invalid(format!(
                "subscription bind topic not match, {group}: it needs the attribute {}={topic}",
                lite::BIND_TOPIC
            )));
        }
        Ok(config)
    }

    /// Reserves the memory of a request for as long as its job exists.
    fn reserve(&self, bytes: usize, code: i32) -> Result<OwnedSemaphorePermit, Refusal> {
        let all = Arc::clone(&self.shared.request_bytes);
        let permit = all.try_acquire_many_owned(u32::try_from(bytes).unwrap_or(u32::MAX));
        permit.map_err(|_full| {
            let text = format!(
                "requests of lite consumers have reached their memory limit of {REQUEST_BYTES_MAX} \
                 bytes"
            );
            Refusal::new(code, text)
        })
    }

    /// Gives a job to a parent's owner.
    fn send(self: &Arc<Self>, topic: &str, job: Job) -> Result<(), Refusal> {
        match self.mailbox(topic)?.jobs.try_send(job) {
            Ok(()) => Ok(()),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(Refusal::deposed()),
            Err(mpsc::error::TrySendError::Full(_)) => {
                let text = format!(
                    "too many queued requests for topic {topic}; the limit is {MAILBOX_MAX}"
                );
                Err(Refusal::new(response::SYSTEM_BUSY, text))
            }
        }
    }

    /// A parent's mailbox. Its owner is started if necessary.
    fn mailbox(self: &Arc<Self>, topic: &str) -> Result<Arc<Mailbox>, Refusal> {
        let known = |owners: &Owners| owners.mailboxes.get(topic).cloned();
        if let Some(mailbox) = self.shared.owners.read().as_ref().and_then(known) {
            return Ok(mailbox);
        }
        let mut owners = self.shared.owners.write();
        let owners = owners.as_mut().ok_or_else(Refusal::deposed)?;
        if let Some(mailbox) = known(owners) {
            return Ok(mailbox);
        }
        let (jobs, inbox) = mpsc::channel(MAILBOX_MAX);
        let mailbox = Arc::new(Mailbox {
            jobs,
            wake: Notify::new(),
            status: Mutex::default(),
            unindexed: Unindexed::default(),
            homes: Mutex::default(),
        });
        let (topic, leadership) = (Arc::<str>::from(topic), owners.leadership.clone());
        owners.mailboxes.insert(topic.clone(), mailbox.clone());
        self.shared.has_owners.store(true, SeqCst);
        let owner = Owner {
            lites: Arc::clone(self),
            leadership,
            topic,
            mailbox: mailbox.clone(),
            inbox,
        };
        let runtime = &self.cx.runtime;
        runtime.spawn_in(&mut owners.tasks, Box::pin(owner.run()));
        Ok(mailbox)
    }

    /// Removes an owner's mailbox, unless its topic is a parent again.
    fn retire(&self, topic: &str) -> bool {
        let mut owners = self.shared.owners.write();
        let is_gone = self.parent(topic).is_err();
        if let Some(owners) = owners.as_mut().filter(|_| is_gone) {
            owners.mailboxes.remove(topic);
            let has_owners = !owners.mailboxes.is_empty();
            self.shared.has_owners.store(has_owners, SeqCst);
        }
        is_gone
    }

    /// Wakes the owners of parents with new messages. Runs on the apply task.
    pub(crate) fn arrived(&self, arrivals: &[Arrival]) {
        if self.shared.has_owners.load(SeqCst)
            && let Some(owners) = &*self.shared.owners.read()
        {
            let mailboxes = arrivals.iter().map(|it| owners.mailboxes.get(&it.topic));
            mailboxes.flatten().for_each(|it| it.wake.notify_one());
        }
    }

    /// Runs on the apply task.
    pub(crate) fn topics_changed(&self) {
        self.shared.topics_changed.notify_one();
    }

    fn wake_all(&self) {
        if let Some(owners) = &*self.shared.owners.read() {
            (owners.mailboxes.values()).for_each(|it| it.wake.notify_one());
        }
    }

    /// Each parent by name; none unless this member leads.
    pub(crate) fn statuses(&self) -> Vec<(Arc<str>, Status)> {
        let owners = self.shared.owners.read();
        let all = owners.iter().flat_map(|it| &it.mailboxes);
        let mut all =
            Vec::from_iter(all.map(|(name, it)| (name.clone(), it.status.lock().clone())));
        all.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        all
    }

    /// The lite topics of all parents.
    pub(crate) fn lite_topics(&self) -> u64 {
        self.shared.lite_topics.load(Relaxed)
    }

    /// Starts an owner for each parent, so that its messages are indexed and expire.
    async fn watch_topics(self: &Arc<Self>) {
        loop {
            if self.cx.state().feature_level() >= FEATURE_LEVEL_LITE {
                for topic in self
                    .cx
                    .state()
                    .topics()
                    .iter()
                    .filter(|it| lite::is_parent(it))
                {
                    drop(self.mailbox(&topic.topic_name));
                }
            }
            self.wake_all();
            // Bounds the walks over all topics. A request starts its owner by itself.
            sleep(RETRY_PAUSE).await;
            self.shared.topics_changed.notified().await;
        }
    }

    /// Rounds fill the database's cache from changing threads. glibc has an arena for each, and
    /// would keep in every one of them what the cache has freed since.
    async fn trim_memory(&self) {
        loop {
            self.shared.round_ended.notified().await;
            sleep(TRIM_PAUSE).await;
            #[cfg(all(target_os = "linux", target_env = "gnu"))]
            // SAFETY: it has no preconditions, and takes the allocator's locks.
            drop(spawn_blocking(|| unsafe { libc::malloc_trim(0) }).await);
        }
    }

    /// Deletes the rows of deleted parents and groups.
    async fn clean(self: &Arc<Self>, leadership: &Leadership) {
        let mut deletions = self.offsets.cursor_deletions();
        let mut from = Default::default();
        loop {
            let this = Arc::clone(self);
            let found = spawn_blocking(move || (void_rows(&this.store(""), &mut from), from));
            let Ok((writes, next)) = found.await else {
                return;
            };
            from = Default::default();
            match writes {
                Ok(writes) if writes.is_empty() => {
                    if deletions.changed().await.is_err() {
                        return;
                    }
                    self.wake_all();
                }
                Ok(writes) => {
                    let step = step_of(writes);
                    match leadership.apply(step).await {
                        Ok(_) => from = next,
                        Err(_) => sleep(RETRY_PAUSE).await,
                    }
                    sleep(CLEANING_PAUSE).await;
                }
                // An owner reports the same fault.
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }
}

impl LeaderService for Lites {
    fn run(self: Arc<Self>, leadership: Leadership) -> BoxFuture<'static, ()> {
        struct Leading(Arc<Lites>);
        impl Drop for Leading {
            fn drop(&mut self) {
                *self.0.shared.owners.write() = None;
                self.0.shared.has_owners.store(false, SeqCst);
            }
        }
        Box::pin(async move {
            *self.shared.owners.write() = Some(Owners {
                leadership: leadership.clone(),
                mailboxes: HashMap::new(),
                tasks: JoinSet::new(),
            });
            let _leading = Leading(Arc::clone(&self));
            let cleaning = self.clean(&leadership);
            tokio::join!(self.watch_topics(), cleaning, self.trim_memory());
        })
    }
}
