//! One running link: finds the source's queues, and starts a task for each of this group's.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use raftmq_link::{Rules, owner};
use raftmq_proto::body::{TopicConfig, perm};
use raftmq_proto::filter::TagFilter;
use raftmq_proto::link::{Cursor, LinkConfig, SourceQueue};
use raftmq_proto::message::properties;
use raftmq_remoting::log_limited;
use tokio::sync::{Notify, RwLock, Semaphore};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};
use tracing::Instrument as _;

use super::queue::QueueTask;
use super::rows::{QUEUES_MAX, StoredLink};
use super::source::{Source, no_leader};
use super::{Links, Term};
use crate::base::request::Refusal;
use crate::base::runtime::spawn;
use crate::features::cluster::leader::Leadership;
use crate::features::cluster::metadata_writer::Change;
use crate::features::messaging::filter::Expression;

/// Bytes that a link's pulls may ask for and hold at a time.
const MEMORY_MAX: usize = 32 * 1024 * 1024;
/// How often the source's leaders are looked up: at least, and at most after failed requests.
const LEADERS_PERIOD: Duration = Duration::from_secs(1);
const LEADERS_PAUSE: Duration = Duration::from_millis(100);
/// The time between two lookups of the routes is the first, plus the second for each topic.
const ROUTES_PERIOD: Duration = Duration::from_secs(2);
const ROUTES_PERIOD_PER_TOPIC: Duration = Duration::from_millis(10);
const ROUTES_AT_ONCE: usize = 32;
const MESSAGE_TYPE: &str = "message.type";

/// Which messages a link copies.
pub(super) struct Filter(TagFilter, Option<Expression>);

impl Filter {
    pub(super) fn of(config: &LinkConfig) -> Result<Filter, Refusal> {
        let invalid = |why: String| Refusal::invalid(format!("invalid link filter: {why}"));
        let tags = TagFilter::parse(&config.tags).map_err(|it| invalid(it.to_string()))?;
        let sql = (!config.sql.is_empty()).then(|| Expression::compile(&config.sql));
        let sql = sql.transpose().map_err(|it| invalid(it.to_string()))?;
        match sql.as_ref().and_then(Expression::ignored) {
            Some(rest) => Err(invalid(format!(
                "unexpected {rest:?} after a complete expression"
            ))),
            None => Ok(Filter(tags, sql)),
        }
    }

    pub(super) fn matches(&self, text: &str) -> bool {
        let tag = || properties::get(text, properties::TAGS).unwrap_or_default();
        (self.0 == TagFilter::All || self.0.matches_tag(tag()))
            && self.1.as_ref().is_none_or(|sql| sql.matches(text))
    }
}

/// What is known about one source queue.
#[derive(Default)]
pub(super) struct Progress {
    /// As stored, except that `complete_ms` may be later.
    pub(super) cursor: Cursor,
    pub(super) backlog: u64,
    /// Since when a poll waits at the end of the queue.
    pub(super) idle_since: Option<Instant>,
    pub(super) error: Option<String>,
    /// The next message cannot be stored.
    pub(super) is_rejected: bool,
    /// The source no longer has the queue, or the link no longer copies it.
    pub(super) is_gone: bool,
    pub(super) has_task: bool,
}

impl Progress {
    /// Whether it may take an operator to continue.
    pub(super) fn has_stopped(&self) -> bool {
        !self.is_gone && (self.cursor.diverged || self.is_rejected)
    }
}

pub(super) struct Link {
    pub(super) links: Arc<Links>,
    pub(super) leadership: Leadership,
    pub(super) gate: Arc<RwLock<()>>,
    pub(super) in_flight: Arc<Semaphore>,
    /// Set under the gate. Aborting the tasks alone would leave them time for one more step.
    pub(super) is_stopped: AtomicBool,
    pub(super) config: LinkConfig,
    rules: Rules,
    pub(super) filter: Filter,
    pub(super) source: Source,
    pub(super) memory: Semaphore,
    pub(super) failed: Notify,
    pub(super) queues: Mutex<BTreeMap<SourceQueue, Progress>>,
    /// Why not all of the source's queues are known.
    pub(super) error: Mutex<Option<String>>,
}

/// Stops its link when it is dropped.
pub(super) struct Running {
    pub(super) link: Arc<Link>,
    task: Option<JoinHandle<()>>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.link.is_stopped.store(true, Ordering::Relaxed);
        self.task.iter().for_each(JoinHandle::abort);
    }
}

impl Running {
    pub(super) fn start(
        links: &Arc<Links>,
        term: &Term,
        stored: StoredLink,
        cursors: Vec<(SourceQueue, Cursor)>,
    ) -> Result<Running, Refusal> {
        let progress = |(queue, cursor)| {
            (
                queue,
                Progress {
                    cursor,
                    ..Progress::default()
                },
            )
        };
        let link = Arc::new(Link {
            links: Arc::clone(links),
            leadership: term.leadership.clone(),
            gate: Arc::clone(&term.gate),
            in_flight: Arc::clone(&term.in_flight),
            is_stopped: AtomicBool::new(false),
            rules: Rules::parse(&stored.config.topics).map_err(Refusal::error)?,
            filter: Filter::of(&stored.config)?,
            source: Source::new(&stored, links.tls.as_ref()),
            config: stored.config,
            memory: Semaphore::new(MEMORY_MAX),
            failed: Notify::new(),
            queues: Mutex::new(cursors.into_iter().map(progress).collect()),
            error: Mutex::default(),
        });
        let task = (!link.config.paused).then(|| spawn(Arc::clone(&link).run()));
        Ok(Running { link, task })
    }
}

/// Where a source queue is copied to.
#[derive(Clone)]
pub(super) struct Destination {
    pub(super) topic: Arc<str>,
    /// The number of queues in the source, which a new topic gets.
    pub(super) queues: i32,
}

/// This group's share of the source's queues.
#[derive(Default)]
struct Found {
    queues: BTreeMap<SourceQueue, Destination>,
    topics: usize,
    problem: Option<String>,
}

impl Link {
    async fn run(self: Arc<Self>) {
        let mut tasks = JoinSet::new();
        // Leaders are looked up by themselves, so that many routes do not delay a failover.
        let leaders = async {
            loop {
                sleep(LEADERS_PAUSE).await;
                let _failed = timeout(LEADERS_PERIOD, self.failed.notified()).await;
                let _reported_with_routes = self.source.find_leaders().await;
            }
        };
        let routes = async {
            loop {
                let (topics, problem) = match self.find_queues().await {
                    Ok(found) => (found.topics as u32, self.adopt(found, &mut tasks)),
                    Err(problem) => (0, Some(problem)),
                };
                if let Some(cause) = &problem {
                    log_limited!(
                        warn,
                        link = self.config.name,
                        cause,
                        "a link cannot copy all of its topics and queues"
                    );
                }
                *self.error.lock() = problem;
                while tasks.try_join_next().is_some() {}
                sleep(ROUTES_PERIOD + ROUTES_PERIOD_PER_TOPIC * topics).await;
            }
        };
        tokio::select! {
            () = leaders => {}
            () = routes => {}
        }
    }

    async fn find_queues(&self) -> Result<Found, String> {
        self.source.find_leaders().await?;
        let named: BTreeSet<String> = self.rules.named().map(str::to_owned).collect();
        let mut topics = named.clone();
        if self.rules.has_prefix() {
            topics.extend(self.source.topics().await?);
        }
        topics.retain(|topic| self.rules.target(topic).is_some());
        let mut found = Found {
            topics: topics.len(),
            ..Found::default()
        };
        let route = |topic: String| async move { (self.source.route(&topic).await, topic) };
        let mut routes = stream::iter(topics).map(route).buffered(ROUTES_AT_ONCE);
        while let Some((route, topic)) = routes.next().await {
            let is_named = named.contains(&topic);
            match (self.rules.target(&topic), route?) {
                (Some(Ok(target)), Some(route)) => {
                    let target = target.into();
                    for group in &route.queue_datas {
                        let queues = group.read_queue_nums;
                        let to = Destination {
                            topic: Arc::clone(&target),
                            queues,
                        };
                        self.add_queues(&mut found, (&topic, &group.broker_name), &to, is_named)
                            .await;
                    }
                }
                (Some(Err(problem)), _) => found.problem = Some(problem),
                _ if is_named => found.problem = Some(format!("the source has no topic {topic}")),
                _ => {}
            }
        }
        Ok(found)
    }

    async fn add_queues(
        &self,
        found: &mut Found,
        (topic, broker): (&str, &str),
        to: &Destination,
        is_named: bool,
    ) {
        let queue = |queue_id| SourceQueue {
            topic: topic.to_owned(),
            broker_name: broker.to_owned(),
            queue_id,
        };
        // Consumers can then subscribe at once. Topics of a prefix wait for their first copy, or
        // two links that rename them would create topics for each other without end.
        if is_named
            && to.queues > 0
            && let Err(problem) = self.create_topic(&queue(0), to).await
        {
            found.problem = Some(problem);
        }
        let own = Some(&*self.links.names.broker);
        let queues = (0..to.queues)
            .map(queue)
            .filter(|it| owner(&self.config.groups, it) == own);
        // One more than the limit, so that it is reported.
        let room = (QUEUES_MAX + 1).saturating_sub(found.queues.len());
        found
            .queues
            .extend(queues.take(room).map(|queue| (queue, to.clone())));
    }

    /// Creates the destination topic, unless it exists.
    pub(super) async fn create_topic(
        &self,
        queue: &SourceQueue,
        to: &Destination,
    ) -> Result<(), String> {
        if self.links.group.store().state.topic(&to.topic).is_some() {
            return Ok(());
        }
        let mut config = TopicConfig::new(&*to.topic, to.queues, perm::READ | perm::WRITE);
        if let Some(mut source) = self.source.topic(queue).await? {
            config
                .attributes
                .extend(source.attributes.remove_entry(MESSAGE_TYPE));
        }
        let created = self
            .links
            .metadata
            .apply(vec![Change::MissingTopic(config)])
            .await;
        created.map_err(|it| format!("cannot create topic {}: {}", to.topic, it.remark))
    }

    /// Starts tasks for new queues and notes those that are gone. Returns what is incomplete.
    fn adopt(self: &Arc<Self>, found: Found, tasks: &mut JoinSet<()>) -> Option<String> {
        let (mut queues, mut problem) = (self.queues.lock(), found.problem);
        for (queue, progress) in queues.iter_mut() {
            let is_wanted = self.rules.target(&queue.topic).is_some();
            let has_leader = self
                .source
                .leaders
                .borrow()
                .contains_key(&queue.broker_name);
            // A broker that is down is in no route either. An operator's reset gives it up.
            let is_absent = !has_leader && is_wanted && progress.cursor.seek_ms.is_none();
            progress.is_gone = !is_absent && !found.queues.contains_key(queue);
            if is_absent {
                problem = Some(no_leader(&queue.broker_name));
            }
        }
        for (queue, to) in found.queues {
            if queues.len() >= QUEUES_MAX && !queues.contains_key(&queue) {
                problem = Some(format!(
                    "{queue} is not copied: a link has at most {QUEUES_MAX} queues in one broker \
                     group"
                ));
                continue;
            }
            let progress = queues.entry(queue.clone()).or_insert_with(|| Progress {
                cursor: Cursor {
                    seek_ms: Some(self.config.start_ms),
                    complete_ms: self.links.group.clock().now_ms(),
                    ..Cursor::default()
                },
                ..Progress::default()
            });
            if !std::mem::replace(&mut progress.has_task, true) {
                let task = QueueTask::new(Arc::clone(self), queue, to, progress.cursor.clone());
                tasks.spawn(task.run().in_current_span());
            }
        }
        problem
    }
}
