//! One running link: its state, and the task that keeps up with the source's leaders and routes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use raftmq_link::Rules;
use raftmq_proto::filter::TagFilter;
use raftmq_proto::link::{Cursor, LinkConfig, SourceQueue};
use raftmq_proto::message::properties;
use raftmq_remoting::log_limited;
use tokio::sync::{Notify, RwLock, Semaphore};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use super::destination::Safeguards;
use super::rows::{StoredLink, Totals};
use super::source::Source;
use super::{Links, Term};
use crate::base::request::Refusal;
use crate::base::runtime::spawn;
use crate::features::cluster::leader::Leadership;
use crate::features::messaging::filter::Expression;

/// Bytes that a link's pulls may ask for and hold at a time.
const MEMORY_MAX: usize = 32 * 1024 * 1024;
/// How often the source's leaders are looked up: at least, and at most after failed requests.
const LEADERS_PERIOD: Duration = Duration::from_secs(1);
const LEADERS_PAUSE: Duration = Duration::from_millis(100);
/// The time between two lookups of the routes is the first, plus the second for each topic.
const ROUTES_PERIOD: Duration = Duration::from_secs(2);
const ROUTES_PERIOD_PER_TOPIC: Duration = Duration::from_millis(10);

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

/// What the source has of a queue.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Presence {
    /// Also while that is unknown.
    #[default]
    Readable,
    /// It is beyond the topic's `readQueueNums`, and may still have messages.
    Hidden,
    /// Its leader has confirmed that the topic is gone.
    Deleted,
    /// An operator has changed the rules, or given up its broker group.
    Unwanted,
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
    /// The next message cannot be read or stored.
    pub(super) is_rejected: bool,
    pub(super) presence: Presence,
    pub(super) has_task: bool,
}

impl Progress {
    pub(super) fn at(cursor: Cursor) -> Progress {
        Progress {
            cursor,
            ..Progress::default()
        }
    }

    pub(super) fn is_gone(&self) -> bool {
        matches!(self.presence, Presence::Deleted | Presence::Unwanted)
    }

    /// A deleted queue needs its task until the deletion is accounted for.
    pub(super) fn needs_task(&self) -> bool {
        !self.is_gone() || self.presence == Presence::Deleted && !self.cursor.deleted
    }

    /// Whether it may take an operator to continue.
    pub(super) fn has_stopped(&self) -> bool {
        !self.is_gone() && (self.cursor.diverged || self.is_rejected)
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
    /// See [`StoredLink::share`].
    pub(super) share: String,
    pub(super) dropped: Totals,
    pub(super) rules: Rules,
    pub(super) filter: Filter,
    pub(super) source: Source,
    pub(super) memory: Semaphore,
    pub(super) failed: Notify,
    pub(super) queues: Mutex<BTreeMap<SourceQueue, Progress>>,
    /// Why not all of the source's queues are known.
    pub(super) error: Mutex<Option<String>>,
    /// Whether the source's queues were looked up at least once.
    pub(super) has_looked: AtomicBool,
    /// Whether the source has turned out to be this cluster.
    pub(super) is_own_cluster: AtomicBool,
    /// When and why the source last rejected the link's own consumer group.
    pub(super) unreported: Mutex<Option<(Instant, String)>>,
    /// Of the source topics from which messages were copied; at most one for each queue.
    pub(super) safeguards: Mutex<BTreeMap<String, Safeguards>>,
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
        let progress = |(queue, cursor)| (queue, Progress::at(cursor));
        let link = Arc::new(Link {
            links: Arc::clone(links),
            leadership: term.leadership.clone(),
            gate: Arc::clone(&term.gate),
            in_flight: Arc::clone(&term.in_flight),
            is_stopped: AtomicBool::new(false),
            rules: Rules::parse(&stored.config.topics).map_err(Refusal::error)?,
            filter: Filter::of(&stored.config)?,
            source: Source::new(&stored, links.cx.config.tls.connector.as_ref()),
            share: stored.share(&cursors, &links.cx.names.broker),
            config: stored.config,
            dropped: stored.dropped,
            memory: Semaphore::new(MEMORY_MAX),
            failed: Notify::new(),
            queues: Mutex::new(cursors.into_iter().map(progress).collect()),
            error: Mutex::default(),
            has_looked: AtomicBool::new(false),
            is_own_cluster: AtomicBool::new(false),
            unreported: Mutex::default(),
            safeguards: Mutex::default(),
        });
        let task = (!link.config.paused).then(|| spawn(Arc::clone(&link).run()));
        Ok(Running { link, task })
    }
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
                    Ok(found) => (found.topics as u32, self.adopt(found, &mut tasks).await),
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
                self.has_looked.store(true, Ordering::Relaxed);
                while tasks.try_join_next().is_some() {}
                sleep(ROUTES_PERIOD + ROUTES_PERIOD_PER_TOPIC * topics).await;
            }
        };
        tokio::select! {
            () = leaders => {}
            () = routes => {}
            () = self.announce() => {}
        }
    }
}
