//! Retention by topic, and purges. Both raise the minimum offsets of a topic's queues.
//!
//! Invariant: a minimum is applied only in the term in which it was found, and only to the topic
//! whose settings it was found for. So it never hits a recreated topic or a longer retention.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use raftmq_proto::body::TopicConfig;
use raftmq_proto::command::{Expire, Op};
use raftmq_proto::retention::{self, RESERVE_TIME};
use raftmq_proto::table::FEATURE_LEVEL_EXPIRY;
use raftmq_remoting::log_limited;
use raftmq_store::Store;

use crate::base::names::listed;
use crate::base::request::Refusal;
use crate::base::runtime::spawn_blocking;
use crate::base::time::{millis, next_tick};
use crate::features::cluster::context::Context;
use crate::features::cluster::leader::{LeaderService, Leadership};
use crate::features::cluster::metadata_writer::{Change, require_level};
use crate::features::messaging::holders::Holders;
use crate::features::messaging::pop::Pops;
use crate::queues::{self, Cutoff};

const TICK: Duration = Duration::from_secs(1);
/// A topic is checked ten times within its retention time, and at least this often.
const TICKS_MAX: u64 = 60;
const TOPICS_AT_ONCE: usize = 4;

pub(crate) struct Expiry {
    pub(crate) cx: Arc<Context>,
    pub(crate) pops: Arc<Pops>,
    pub(crate) holders: Arc<Holders>,
    /// Messages that this member has removed as the leader.
    pub(crate) expired: AtomicU64,
    pub(crate) purged: AtomicU64,
}

impl Expiry {
    /// Checks a retention time that is being set.
    pub(crate) fn check(&self, text: &str) -> Result<(), Refusal> {
        let rejected = |allowed: &str| {
            Refusal::invalid(format!(
                "attribute {RESERVE_TIME} = '{text}' is not allowed: {allowed}"
            ))
        };
        let (Some(time), reserved) = (
            retention::parse(text).map_err(rejected)?,
            self.cx.config.retention.get().options.reserved,
        ) else {
            return Ok(());
        };
        if time > reserved && !self.has_archive() {
            let hours = reserved.as_secs() / 3600;
            return Err(rejected(&format!(
                "at most fileReservedTime, which is {hours} h, until the broker group has an \
                 archive (archiveUrl)"
            )));
        }
        require_level(self.cx.state(), FEATURE_LEVEL_EXPIRY, RESERVE_TIME)
    }

    fn has_archive(&self) -> bool {
        raftmq_archive::rows::settings(self.cx.state()).is_ok_and(|it| it.is_some())
    }

    /// Removes a topic's messages, or those stored before a time, and returns their number.
    pub(crate) async fn purge(&self, topic: &str, before_ms: Option<i64>) -> Result<u64, Refusal> {
        let state = self.cx.state();
        require_level(state, FEATURE_LEVEL_EXPIRY, "purgeTopic")?;
        let config = state.topic(topic).ok_or_else(|| Refusal::no_topic(topic))?;
        let (term, mut archived) = (self.term(), BTreeMap::new());
        if let Some(cutoff) = before_ms.map(|it| self.cutoff(it)) {
            for id in 0..=state.last_queue_id(topic).unwrap_or(-1) {
                archived.insert(id, self.cx.history.first_young((topic, id), cutoff).await?);
            }
        }
        let count = self.remove(term, config, before_ms, Some(archived)).await?;
        self.purged.fetch_add(count, Relaxed);
        Ok(count)
    }

    fn cutoff(&self, time_ms: i64) -> Cutoff {
        let now_ms = self.cx.now_ms();
        Cutoff { time_ms, now_ms }
    }

    fn term(&self) -> u64 {
        self.cx.role().term
    }

    /// A purge has the minimums that it searched in the archive too. Without one, a queue loses
    /// archived messages only together with a local one: the archive expires its own chunks.
    async fn remove(
        &self,
        term: u64,
        config: Arc<TopicConfig>,
        before_ms: Option<i64>,
        purge: Option<BTreeMap<i32, u64>>,
    ) -> Result<u64, Refusal> {
        let state = self.cx.state();
        let (own, topic) = (self.cx.group.store().clone(), Arc::clone(&config));
        let cutoff = before_ms.map(|it| self.cutoff(it));
        let (holders, is_purge) = (Arc::clone(&self.holders), purge.is_some());
        let found = spawn_blocking(move || {
            let indexed = holders.indexed(&topic)?.filter(|_| !is_purge);
            let (name, archived) = (topic.topic_name.clone(), purge.unwrap_or_default());
            find(&own, name, cutoff, &archived, indexed.as_ref())
        });
        let (expire, count) = found.await??;
        let Some((&queue_id, &min)) = expire.minimums.first_key_value() else {
            return Ok(0);
        };
        let change = Change::IfUnchanged(Arc::clone(&config), Op::Expire(expire));
        let removal = self.cx.metadata.apply_in_term(term, vec![change]);
        self.holders.counting(&config, is_purge, removal).await?;
        if queues::bounds(state, &config.topic_name, queue_id).min < min {
            return Err(Refusal::busy(
                "the topic was changed concurrently; nothing was done, try again",
            ));
        }
        self.pops.note_expiry(&config.topic_name);
        Ok(count)
    }

    async fn expire(&self, config: Arc<TopicConfig>, time: Duration) {
        let age_ms = millis(time);
        let before_ms = self.cx.now_ms().saturating_sub(age_ms);
        let removed = self.remove(self.term(), Arc::clone(&config), Some(before_ms), None);
        match removed.await {
            Ok(count) => drop(self.expired.fetch_add(count, Relaxed)),
            Err(Refusal { remark, .. }) => {
                let topic = &config.topic_name;
                log_limited!(
                    info,
                    topic,
                    remark,
                    "cannot remove expired messages; retrying"
                );
            }
        }
    }

    /// Retention times without effect, for the runtime information.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = (&'static str, String)> {
        let (topics, reserved) = (
            self.cx.state().topics(),
            self.cx.config.retention.get().options.reserved,
        );
        let warning = |key, why, is_hit: &dyn Fn(&TopicConfig) -> bool| {
            let names = listed(
                topics
                    .iter()
                    .filter(|it| is_hit(it))
                    .map(|it| &*it.topic_name),
            )?;
            Some((
                key,
                format!("the {RESERVE_TIME} of {names} has no effect: {why}"),
            ))
        };
        let has_archive = self.has_archive();
        let is_long = |topic: &TopicConfig| !has_archive && retention::of(topic) > Some(reserved);
        let inert = warning(
            "reserveTimeInert",
            "it is not enforced",
            &retention::is_inert,
        );
        let long = warning(
            "reserveTimeTooLong",
            "it exceeds fileReservedTime",
            &is_long,
        );
        inert.into_iter().chain(long)
    }
}

/// The new minimums, and how many messages are below them. None passes the lite index, if `indexed`
/// is given. Reads the disk.
fn find(
    store: &Store,
    topic: String,
    cutoff: Option<Cutoff>,
    archived: &BTreeMap<i32, u64>,
    indexed: Option<&BTreeMap<i32, u64>>,
) -> raftmq_store::Result<(Expire, u64)> {
    let (state, mut minimums, mut count) = (&store.state, BTreeMap::new(), 0);
    // A topic that was shrunk has messages beyond its configured queues.
    for id in 0..=state.last_queue_id(&topic).unwrap_or(-1) {
        let in_log = match cutoff {
            Some(cutoff) => queues::first_young(store, (&topic, id), cutoff)?,
            None => Some(state.next_offset(&topic, id)),
        };
        let Some(min) = in_log.or_else(|| archived.get(&id).copied()) else {
            continue;
        };
        let min = indexed.map_or(min, |it| min.min(it.get(&id).copied().unwrap_or(0)));
        let old = queues::bounds(state, &topic, id).min;
        if min > old {
            minimums.insert(id, min);
            count += min - old;
        }
    }
    Ok((Expire { topic, minimums }, count))
}

impl LeaderService for Expiry {
    fn run(self: Arc<Self>, _: Leadership) -> BoxFuture<'static, ()> {
        let holders = Arc::clone(&self.holders);
        let expiring = async move {
            let (state, mut version, mut topics) = (self.cx.state(), None, Vec::new());
            for tick in 0_u64.. {
                next_tick(TICK).await;
                if state.feature_level() < FEATURE_LEVEL_EXPIRY {
                    continue;
                }
                let current = state.topic_version();
                if version.replace(current) != Some(current) {
                    let all = state.topics().into_iter();
                    topics = all
                        .filter_map(|it| Some((retention::of(&it)?, it)))
                        .collect();
                }
                let mut due = Vec::new();
                // The index spreads the topics over their period.
                for (turn, (time, config)) in (tick..).zip(&topics) {
                    if turn.is_multiple_of((time.as_secs() / 10).clamp(1, TICKS_MAX)) {
                        due.push(self.expire(Arc::clone(config), *time));
                    }
                }
                futures::stream::iter(due)
                    .buffer_unordered(TOPICS_AT_ONCE)
                    .count()
                    .await;
            }
        };
        Box::pin(async move {
            tokio::join!(expiring, holders.run_counting());
        })
    }
}
