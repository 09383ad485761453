//! The checks of a send to a parent. It is then stored as any other.
//!
//! A lite topic is counted when its first message is indexed, which may be long after the send.
//! Invariant: until then the send holds a [`Reservation`], so counted and reserved names together
//! stay within the limit. Reservations end with the leadership.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftmq_lite::report::View;
use raftmq_proto::body::TopicConfig;
use raftmq_proto::code::response;
use raftmq_proto::lite::{self, NAME_PROPERTY};
use raftmq_proto::message::record;
use raftmq_proto::reason::Reason;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::sleep;

use super::{Lites, Mailbox};
use crate::base::request::Refusal;
use crate::base::runtime::spawn_blocking;
use crate::features::cluster::spread::TopicPropagation;

/// The permits of the semaphore that counts reserved names.
pub(super) const RESERVABLE: usize = 1 << 28;
/// How long a send waits for reservations to end, and how often it looks. Stock clients wait 3 s.
const ROOM_WITHIN: Duration = Duration::from_secs(1);
const ROOM_PAUSE: Duration = Duration::from_millis(25);

/// Room for the lite topics that a send may create. It is dropped once the send has an outcome.
pub(crate) struct Reservation {
    names: Option<OwnedSemaphorePermit>,
    /// When a pending message reaches its queue, in seconds since 1970; 0 for any other.
    due: i64,
    mailbox: Arc<Mailbox>,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if let Some(names) = self.names.take() {
            self.mailbox.unindexed.add(self.due, names);
        }
    }
}

/// The reservations of a parent's completed sends, by their due time.
#[derive(Default)]
pub(super) struct Unindexed(Mutex<BTreeMap<i64, OwnedSemaphorePermit>>);

impl Unindexed {
    fn add(&self, due: i64, names: OwnedSemaphorePermit) {
        let mut all = self.0.lock();
        match all.get_mut(&due) {
            Some(earlier) => earlier.merge(names),
            None => drop(all.insert(due, names)),
        }
    }

    /// Takes those whose messages are in their queues. The owner drops them once it has indexed the
    /// applied log.
    pub(super) fn take(&self, now_ms: i64) -> Vec<OwnedSemaphorePermit> {
        let mut all = self.0.lock();
        let later = all.split_off(&(now_ms / 1000));
        std::mem::replace(&mut *all, later).into_values().collect()
    }
}

/// How a send continues.
pub(crate) enum Admitted {
    Now(Option<Reservation>),
    /// Its names have to be looked up.
    Later(BoxFuture<'static, Result<Option<Reservation>, Refusal>>),
}

pub(super) fn check_name(name: &str) -> Result<(), Refusal> {
    lite::check_name(name).map_err(|why| Refusal::illegal(why).because(Reason::LiteTopicName))
}

/// The names in a send. Each message needs one, or no lite group would receive it.
fn names_in<'a>(topic: &str, records: &'a [u8]) -> Result<BTreeSet<&'a str>, Refusal> {
    let mut names = BTreeSet::new();
    for record in record::records(records).map_while(Result::ok) {
        let name = record.property(NAME_PROPERTY).ok_or_else(|| {
            let text = format!(
                "topic {topic} has message.type=LITE, so each message needs a lite topic in its \
                 property {NAME_PROPERTY}"
            );
            Refusal::illegal(text).because(Reason::LiteTopicName)
        })?;
        check_name(name)?;
        names.insert(name);
    }
    Ok(names)
}

impl Lites {
    /// Checks the names in a send. `due_ms` is when a pending message is expected in its queue.
    /// With `cluster`, no front has chosen the queue, so the names have to belong here.
    pub(crate) fn check_send(
        self: &Arc<Self>,
        config: &Arc<TopicConfig>,
        records: &[u8],
        due_ms: Option<i64>,
        cluster: Option<&Arc<TopicPropagation>>,
    ) -> Result<Admitted, Refusal> {
        if !lite::is_parent(config) {
            return Ok(Admitted::Now(None));
        }
        let (topic, due) = (&config.topic_name, due_ms.map_or(0, |it| it / 1000 + 1));
        let names = names_in(topic, records)?;
        let unplaced = match cluster {
            Some(it) if !self.is_home(config, it, names.iter().copied())? => Some(Arc::clone(it)),
            _ => None,
        };
        // Far from the limit, all names count as new, which saves the lookup.
        let half_full = self.cx.config.lite.topics_max.midpoint(self.lite_topics());
        let half_full = match self.lite_topics() > self.cx.config.lite.topics_max / 2 {
            true => half_full.min(self.limit_for(topic)),
            false => half_full,
        };
        if due_ms.is_none()
            && unplaced.is_none()
            && let Some(all) = self.reserve_names(topic, names.len(), due, half_full)
        {
            return Ok(Admitted::Now(Some(all)));
        }
        let names = Vec::from_iter(names.into_iter().map(str::to_owned));
        let (this, config) = (Arc::clone(self), Arc::clone(config));
        Ok(Admitted::Later(Box::pin(async move {
            if let Some(cluster) = unplaced {
                this.await_home(&config, &cluster, &names).await?;
            }
            this.admit(config.topic_name.clone(), names, due).await
        })))
    }

    /// Reserves room for the names in a link's copies. The index counts those without a name.
    pub(crate) async fn admit_copies(
        self: &Arc<Self>,
        config: &TopicConfig,
        records: &[u8],
    ) -> Result<Option<Reservation>, Refusal> {
        if !lite::is_parent(config) {
            return Ok(None);
        }
        let records = record::records(records).map_while(Result::ok);
        let names = records.filter_map(|it| it.property(NAME_PROPERTY).map(str::to_owned));
        let names = BTreeSet::from_iter(names.filter(|it| check_name(it).is_ok()));
        let (this, topic) = (Arc::clone(self), config.topic_name.clone());
        this.admit(topic, Vec::from_iter(names), 0).await
    }

    /// The number of lite topics up to which a parent may create more. Each other parent keeps room
    /// for 1% of the limit, and all of them for at most a quarter, so that none is locked out.
    fn limit_for(&self, topic: &str) -> u64 {
        let (max, owners) = (self.cx.config.lite.topics_max, self.shared.owners.read());
        let Some(parents) = owners.as_ref().map(|it| &it.mailboxes) else {
            return max;
        };
        let share = max / (4 * parents.len() as u64).max(100);
        let others = parents.iter().filter(|(name, _)| &***name != topic);
        let unused =
            others.map(|(_, it)| share.saturating_sub(it.status.lock().counts.lite_topics));
        max - unused.sum::<u64>()
    }

    /// `None` if more than `max` names would be counted or reserved, or the parent has no owner.
    fn reserve_names(
        self: &Arc<Self>,
        topic: &str,
        count: usize,
        due: i64,
        max: u64,
    ) -> Option<Reservation> {
        let all = &self.shared.reservable;
        let names = Arc::clone(all)
            .try_acquire_many_owned(u32::try_from(count).ok()?)
            .ok()?;
        // Read first: an owner counts a name before it ends the reservation.
        let reserved = (RESERVABLE - all.available_permits()) as u64;
        if reserved + self.lite_topics() > max {
            return None;
        }
        let mailbox = self.mailbox(topic).ok()?;
        Some(Reservation {
            names: Some(names),
            due,
            mailbox,
        })
    }

    async fn admit(
        self: Arc<Self>,
        topic: String,
        mut names: Vec<String>,
        due: i64,
    ) -> Result<Option<Reservation>, Refusal> {
        let (max, until) = (self.limit_for(&topic), Instant::now() + ROOM_WITHIN);
        loop {
            // Before the lookup, so that no name is both counted and new.
            let counted = self.lite_topics();
            let (this, parent) = (Arc::clone(&self), topic.clone());
            let lookup = spawn_blocking(move || this.unknown(&parent, names));
            names = lookup.await??;
            let Some(name) = names.first() else {
                return Ok(None);
            };
            if counted + names.len() as u64 > max {
                let kept = match self.cx.config.lite.topics_max - max {
                    0 => String::new(),
                    kept => format!(", of which {kept} are kept for other parents"),
                };
                let text = format!(
                    "lite topic {name} cannot be created: the broker group has reached its limit \
                     of {} (maxLmqConsumeQueueNum{kept}); set {} on topic {topic}, or add a \
                     broker group",
                    self.cx.config.lite.topics_max,
                    lite::EXPIRATION
                );
                return Err(Refusal::new(response::LMQ_QUOTA_EXCEEDED, text));
            }
            if let Some(new) = self.reserve_names(&topic, names.len(), due, max) {
                self.shared.stuck_at.store(0, Relaxed);
                return Ok(Some(new));
            }
            self.wake_all();
            // The index may be minutes behind. Further sends do not wait until a reservation ends.
            let permits = self.shared.reservable.available_permits();
            if Instant::now() >= until || self.shared.stuck_at.load(Relaxed) == permits {
                self.shared.stuck_at.store(permits, Relaxed);
                self.mailbox(&topic)?;
                return Err(Refusal::busy(format!(
                    "lite topic {name} cannot be created now: pending messages and those that are \
                     not indexed yet may fill the limit of {max} (maxLmqConsumeQueueNum); nothing \
                     was stored, try again"
                )));
            }
            sleep(ROOM_PAUSE).await;
        }
    }

    /// Those of the names that are no lite topic yet.
    pub(super) fn unknown(&self, topic: &str, names: Vec<String>) -> Result<Vec<String>, Refusal> {
        let store = self.store(topic);
        let Some(mut view) = View::of(&store, topic)? else {
            return Ok(names);
        };
        let mut unknown = Vec::new();
        for name in names {
            if view.head(&name)?.is_none() {
                unknown.push(name);
            }
        }
        Ok(unknown)
    }
}
