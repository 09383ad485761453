//! The routes that a client instance uses, kept fresh in the background and at once when a broker
//! fails.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use raftmq_proto::body::{MessageQueue, TopicRouteData};
use raftmq_proto::message::name::AUTO_CREATE_TOPIC;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::error::{Error, Result};
use crate::nameservers::NameServers;
use crate::route::Route;

/// Timeout of one request for a route, with all nameservers that are asked.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(3);
/// Pauses between requests to nameservers while a failover is watched. At first a new leader is
/// expected any moment; after `WATCH_FAST_FOR` it may take as long as an operator needs.
const WATCH_PACE: Duration = Duration::from_millis(50);
const WATCH_PACE_LATER: Duration = Duration::from_millis(250);
const WATCH_FAST_FOR: Duration = Duration::from_secs(5);
const WATCH_FOR: Duration = Duration::from_secs(15);
/// Most topics one instance keeps routes of.
const TOPICS_MAX: usize = 10_000;

/// What is known about one topic.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Known {
    /// No nameserver was asked yet, or none has ever known the topic.
    Nothing,
    /// The topic does not exist yet; this route was made from the default topic's.
    Provisional(Arc<Route>),
    /// The topic's own route.
    Route(Arc<Route>),
}

impl Known {
    pub(crate) fn route(&self, provisional_too: bool) -> Option<&Arc<Route>> {
        match self {
            Known::Route(route) => Some(route),
            Known::Provisional(route) if provisional_too => Some(route),
            Known::Provisional(_) | Known::Nothing => None,
        }
    }
}

/// The error of a call to a broker group that the topic's route does not have.
pub(crate) fn no_such_group(topic: &str, broker_name: &str) -> Error {
    Error::Invalid(format!(
        "the topic {topic} has no broker named {broker_name}"
    ))
}

/// The routes of all topics in use.
#[derive(Debug)]
pub(crate) struct Routes {
    name_servers: NameServers,
    default_queues: i32,
    topics: Mutex<HashMap<String, Arc<Topic>>>,
    /// Counts changes of any route: heartbeats and rebalancing wait for it.
    changes: watch::Sender<u64>,
    /// Index, modulo their number, of the nameserver that is asked first in a watched failover.
    /// Grows with each request.
    rotation: AtomicUsize,
}

#[derive(Debug)]
pub(crate) struct Topic {
    name: String,
    known: watch::Sender<Known>,
    /// Names of all broker groups that the topic's own route has had at any time.
    groups_seen: Mutex<HashSet<String>>,
    /// Held while nameservers are asked, so that callers at the same time share one request.
    asking: tokio::sync::Mutex<Option<Asked>>,
    /// Whether a failover of this topic's groups is being watched.
    watched: AtomicBool,
}

/// The last request for a topic's route.
#[derive(Debug)]
struct Asked {
    begun: Instant,
    /// Whether the default topic's route was asked for if the topic had none.
    provisional_too: bool,
    outcome: Result<()>,
}

impl Topic {
    pub(crate) fn known(&self) -> Known {
        self.known.borrow().clone()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Known> {
        self.known.subscribe()
    }

    fn has_seen(&self, broker_name: &str) -> bool {
        self.groups_seen.lock().contains(broker_name)
    }
}

impl Routes {
    pub(crate) fn new(name_servers: NameServers, default_queues: i32) -> Routes {
        Routes {
            name_servers,
            default_queues,
            topics: Mutex::new(HashMap::new()),
            changes: watch::Sender::new(0),
            rotation: AtomicUsize::new(0),
        }
    }

    /// Most queues, in each broker group, of a topic that is created by the first send.
    pub(crate) fn default_queues(&self) -> i32 {
        self.default_queues
    }

    /// Follows changes of any route.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// The entry of the topic `name`. A new one is refreshed in the background from now on.
    pub(crate) fn topic(&self, name: &str) -> Result<Arc<Topic>> {
        let mut topics = self.topics.lock();
        if let Some(topic) = topics.get(name) {
            return Ok(Arc::clone(topic));
        }
        if topics.len() >= TOPICS_MAX {
            return Err(Error::Invalid(format!(
                "this client has reached its limit of {TOPICS_MAX} topics"
            )));
        }
        let topic = Arc::new(Topic {
            name: name.to_owned(),
            known: watch::Sender::new(Known::Nothing),
            groups_seen: Mutex::default(),
            asking: tokio::sync::Mutex::new(None),
            watched: AtomicBool::new(false),
        });
        topics.insert(name.to_owned(), Arc::clone(&topic));
        Ok(topic)
    }

    /// The topic's route, asked for if it is not known yet. With `provisional_too` a topic that does
    /// not exist gets the route of the default topic, to be created by the first send.
    pub(crate) async fn get(&self, name: &str, provisional_too: bool) -> Result<Arc<Route>> {
        let topic = self.topic(name)?;
        if let Some(route) = topic.known().route(provisional_too) {
            return Ok(Arc::clone(route));
        }
        self.refresh(&topic, provisional_too).await?;
        let route = topic.known().route(provisional_too).cloned();
        route.ok_or_else(|| Error::no_route(name))
    }

    /// Makes sure that the topic has a route, and that the broker group exists for it.
    ///
    /// A group that was in the topic's route before passes even if it is not there now: all its
    /// members may be restarting, and a call waits for them.
    pub(crate) async fn require_group(&self, name: &str, broker_name: &str) -> Result<()> {
        self.get(name, false).await?;
        let topic = self.topic(name)?;
        if topic.has_seen(broker_name) {
            return Ok(());
        }
        // The group may be newer than the route that is known.
        self.refresh(&topic, false).await?;
        if topic.has_seen(broker_name) {
            return Ok(());
        }
        Err(no_such_group(name, broker_name))
    }

    /// Like [`Routes::require_group`], for the broker group of a queue.
    pub(crate) async fn require_queue(&self, queue: &MessageQueue) -> Result<()> {
        self.require_group(&queue.topic, &queue.broker_name).await
    }

    /// Asks the nameservers for the topic's route, unless another caller's request that began after
    /// this call has ended meanwhile: then its outcome is this call's too, a failure included.
    pub(crate) async fn refresh(&self, topic: &Topic, provisional_too: bool) -> Result<()> {
        let called = Instant::now();
        let mut last_asked = topic.asking.lock().await;
        if let Some(asked) = &*last_asked
            && asked.begun >= called
            && (asked.provisional_too || !provisional_too)
        {
            return asked.outcome.clone();
        }
        let begun = Instant::now();
        let outcome = self.ask(topic, provisional_too).await;
        *last_asked = Some(Asked {
            begun,
            provisional_too,
            outcome: outcome.clone(),
        });
        outcome
    }

    async fn ask(&self, topic: &Topic, provisional_too: bool) -> Result<()> {
        let servers = &self.name_servers;
        let answer = servers.route(&topic.name, ROUTE_TIMEOUT).await?;
        let missing = answer.is_none();
        self.apply(topic, answer);
        if missing
            && provisional_too
            && !matches!(topic.known(), Known::Route(_))
            && let Some(data) = servers.route(AUTO_CREATE_TOPIC, ROUTE_TIMEOUT).await?
        {
            let queues = self.default_queues;
            let route = Arc::new(Route::of_new_topic(&topic.name, &data, queues));
            self.replace(topic, Known::Provisional(route));
        }
        Ok(())
    }

    /// Takes over a nameserver's answer. A topic that has vanished keeps its last route, as in
    /// RocketMQ: after a restart of a whole cluster, its nameservers know no topics for a moment.
    fn apply(&self, topic: &Topic, answer: Option<TopicRouteData>) {
        if let Some(data) = answer {
            let route = Route::new(&topic.name, &data);
            if !route.groups.is_empty() {
                self.replace(topic, Known::Route(Arc::new(route)));
            }
        }
    }

    fn replace(&self, topic: &Topic, known: Known) {
        if let Some(route) = known.route(false) {
            let names = route.groups.iter().map(|group| group.broker_name.clone());
            topic.groups_seen.lock().extend(names);
        }
        let changed = topic.known.send_if_modified(|current| {
            let same = *current == known;
            if !same {
                *current = known;
            }
            !same
        });
        if changed {
            self.changes
                .send_modify(|count| *count = count.wrapping_add(1));
        }
    }

    /// Refreshes every topic in use, or only those that have no route of their own yet; failures are
    /// left to the next round.
    pub(crate) async fn refresh_known(&self, all: bool) {
        let topics: Vec<Arc<Topic>> = {
            let topics = self.topics.lock();
            let due = |topic: &&Arc<Topic>| all || !matches!(topic.known(), Known::Route(_));
            topics.values().filter(due).cloned().collect()
        };
        for topic in topics {
            // A provisional route has to follow the brokers, too: a send may create the topic later.
            let provisional_too = matches!(topic.known(), Known::Provisional(_));
            if let Err(error) = self.refresh(&topic, provisional_too).await {
                tracing::debug!(topic = topic.name, %error, "route refresh failed");
            }
        }
    }

    /// All routes known now.
    pub(crate) fn all(&self) -> Vec<Arc<Route>> {
        self.topics
            .lock()
            .values()
            .filter_map(|topic| topic.known().route(true).cloned())
            .collect()
    }

    /// Asks the nameservers in turn, in the background, until one names a leader of `broker_name`
    /// other than `failed`, or until `WATCH_FOR` is over. Does nothing if a failover of the topic
    /// is already watched.
    pub(crate) fn watch_failover(
        self: &Arc<Self>,
        topic: &Arc<Topic>,
        broker_name: &str,
        failed: &str,
    ) {
        if topic.watched.swap(true, Ordering::AcqRel) {
            return;
        }
        let (this, topic) = (Arc::clone(self), Arc::clone(topic));
        let (broker_name, failed) = (broker_name.to_owned(), failed.to_owned());
        tokio::spawn(async move {
            this.follow_failover(&topic, &broker_name, &failed).await;
            topic.watched.store(false, Ordering::Release);
        });
    }

    async fn follow_failover(&self, topic: &Topic, broker_name: &str, failed: &str) {
        let begun = Instant::now();
        while begun.elapsed() < WATCH_FOR {
            let first = self.rotation.fetch_add(1, Ordering::Relaxed);
            let servers = &self.name_servers;
            if let Ok(answer) = servers.route_from(first, &topic.name, ROUTE_TIMEOUT).await {
                self.apply(topic, answer);
            }
            let leader = topic
                .known()
                .route(true)
                .and_then(|route| route.group(broker_name)?.leader().map(ToOwned::to_owned));
            if leader.is_some_and(|leader| leader != failed) {
                return;
            }
            let fast = begun.elapsed() < WATCH_FAST_FOR;
            tokio::time::sleep(if fast { WATCH_PACE } else { WATCH_PACE_LATER }).await;
        }
    }
}
