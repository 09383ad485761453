//! Finds the source's queues, and starts a task for each of this group's.
//!
//! Invariant: a queue that is missing from the routes is an error until its leader has confirmed
//! the deletion of its topic, or an operator has given it up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::{StreamExt as _, stream};
use raftmq_link::owner;
use raftmq_proto::absent::Listing;
use raftmq_proto::link::{Cursor, SourceQueue};
use raftmq_proto::message::name::AUTO_CREATE_TOPIC;
use tokio::task::JoinSet;
use tracing::Instrument as _;

use super::destination::Destination;
use super::link::{Link, Presence, Progress};
use super::own_cluster::NEEDS_NEW_NAME;
use super::queue::QueueTask;
use super::rows::QUEUES_MAX;
use super::source::no_leader;

const REQUESTS_AT_ONCE: usize = 32;

/// A topic's queues in one broker group of the source.
struct Share {
    readable: i32,
    to: Destination,
}

/// What the source has of the link's topics. A share is named by its [`first_queue`].
#[derive(Default)]
pub(super) struct Found {
    shares: BTreeMap<SourceQueue, Share>,
    deleted: BTreeSet<SourceQueue>,
    pub(super) topics: usize,
    problem: Option<String>,
}

fn first_queue(topic: &str, broker: &str) -> SourceQueue {
    SourceQueue {
        topic: topic.to_owned(),
        broker_name: broker.to_owned(),
        queue_id: 0,
    }
}

impl Link {
    pub(super) async fn find_queues(&self) -> Result<Found, String> {
        if !self.config.groups.contains(&self.share) {
            return Err(format!(
                "this broker group was renamed before it had copied a queue, so its share is \
                 unknown: give it its former name, one of {}, and run updateLink",
                self.config.groups.join(", ")
            ));
        }
        self.source.find_leaders().await?;
        let named: BTreeSet<String> = self.rules.named().map(str::to_owned).collect();
        let (mut topics, mut found) = (named.clone(), Found::default());
        if self.rules.has_prefix() {
            // The list of topics lacks those of a broker group that is down.
            let absent = self.source.route(AUTO_CREATE_TOPIC).await?.absent;
            let mut absent = absent.keys().filter(|it| !self.is_given_up(it));
            found.problem = absent.next().map(|it| no_leader(it));
            topics.extend(self.source.topics().await?);
        }
        topics.retain(|topic| self.rules.target(topic).is_some());
        found.topics = topics.len();
        let keeps_name = |it: &&String| self.rules.target(it) == Some(Ok((*it).clone()));
        if let Some(topic) = topics.iter().find(keeps_name)
            && self.links.is_reached_by(&self.source, topic).await
        {
            self.is_own_cluster.store(true, Ordering::Relaxed);
            found.problem = Some(NEEDS_NEW_NAME.to_owned());
        }
        let route = |topic: String| async move { (self.source.route(&topic).await, topic) };
        let mut routes = stream::iter(topics).map(route).buffered(REQUESTS_AT_ONCE);
        while let Some((listing, topic)) = routes.next().await {
            let is_named = named.contains(&topic);
            self.add_shares(&mut found, (&topic, is_named), listing?)
                .await;
        }
        found.deleted = self.find_deleted(&found).await;
        Ok(found)
    }

    /// Whether an operator has reset the queues of a broker group, and it has not responded since.
    fn is_given_up(&self, broker: &str) -> bool {
        let queues = self.queues.lock();
        let mut of_broker = queues
            .iter()
            .filter(|(queue, _)| queue.broker_name == broker)
            .peekable();
        of_broker.peek().is_some() && of_broker.all(|(_, it)| it.presence == Presence::Unwanted)
    }

    async fn add_shares(
        &self,
        found: &mut Found,
        (topic, is_named): (&str, bool),
        listing: Listing,
    ) {
        let target: Arc<str> = match self.rules.target(topic) {
            Some(Ok(target)) => target.into(),
            other => return found.problem = other.and_then(Result::err),
        };
        if is_named && listing.route.queue_datas.is_empty() {
            found.problem = Some(format!("the source has no topic {topic}"));
        }
        for (broker, group) in &listing.absent {
            if group.may_have_topic() && !self.is_given_up(broker) {
                let remedy = "start it, or use mqadmin forgetBrokerGroup in the source";
                found.problem = Some(format!("{}: {remedy}", no_leader(broker)));
            }
        }
        for group in &listing.route.queue_datas {
            let first = first_queue(topic, &group.broker_name);
            let readable = group.read_queue_nums;
            let to = Destination {
                topic: Arc::clone(&target),
                queues: readable.max(group.write_queue_nums),
            };
            // Consumers can then subscribe at once. Topics of a prefix wait for their first copy,
            // or two links that rename them would create topics for each other without end.
            if is_named
                && readable > 0
                && let Err(problem) = self.create_topic(&first, &to).await
            {
                found.problem = Some(problem);
            }
            found.shares.insert(first, Share { readable, to });
        }
    }

    /// Asks the leaders about the shares that have left the routes.
    async fn find_deleted(&self, found: &Found) -> BTreeSet<SourceQueue> {
        let mut unlisted = BTreeSet::new();
        for (queue, progress) in self.queues.lock().iter() {
            let first = first_queue(&queue.topic, &queue.broker_name);
            let is_wanted = self.rules.target(&queue.topic).is_some();
            if is_wanted && !progress.cursor.deleted && !found.shares.contains_key(&first) {
                unlisted.insert(first);
            }
        }
        let check = |it: SourceQueue| async move { (self.source.lacks_topic(&it).await, it) };
        let mut checks = stream::iter(unlisted).map(check).buffered(REQUESTS_AT_ONCE);
        let mut deleted = BTreeSet::new();
        while let Some((is_deleted, first)) = checks.next().await {
            deleted.extend(is_deleted.then_some(first));
        }
        deleted
    }

    /// Starts tasks for new queues and notes those that are gone. Returns what is incomplete.
    pub(super) async fn adopt(
        self: &Arc<Self>,
        found: Found,
        tasks: &mut JoinSet<()>,
    ) -> Option<String> {
        let left_out = self.add_queues(&found);
        let unknown = self.start_tasks(&found, tasks);
        let Some(queue) = left_out else {
            return unknown.or(found.problem);
        };
        if !self.droppable().is_empty() {
            // The next lookup tries again.
            drop(self.links.make_room(&self.config.name).await);
        }
        Some(format!(
            "{queue} is not copied: a link has at most {QUEUES_MAX} queues in one broker group"
        ))
    }

    /// Returns the first queue for which there is no room.
    fn add_queues(&self, found: &Found) -> Option<SourceQueue> {
        let (mut queues, own) = (self.queues.lock(), Some(&*self.share));
        for (first, share) in &found.shares {
            for queue_id in 0..share.to.queues {
                let queue = SourceQueue {
                    queue_id,
                    ..first.clone()
                };
                if owner(&self.config.groups, &queue) != own || queues.contains_key(&queue) {
                    continue;
                }
                if queues.len() >= QUEUES_MAX {
                    return Some(queue);
                }
                let cursor = Cursor {
                    seek_ms: Some(self.config.start_ms),
                    complete_ms: self.links.cx.now_ms(),
                    ..Cursor::default()
                };
                queues.insert(queue, Progress::at(cursor));
            }
        }
        None
    }

    /// Returns why a queue's presence is unknown.
    fn start_tasks(self: &Arc<Self>, found: &Found, tasks: &mut JoinSet<()>) -> Option<String> {
        let mut problem = None;
        for (queue, progress) in self.queues.lock().iter_mut() {
            let (topic, broker, queue_id) = (&queue.topic, &queue.broker_name, &queue.queue_id);
            let (first, cursor) = (first_queue(topic, broker), &progress.cursor);
            let share = found.shares.get(&first);
            let has_leader = self.source.leaders.borrow().contains_key(broker);
            progress.presence = match share {
                Some(it) if *queue_id < it.readable => Presence::Readable,
                Some(it) if *queue_id < it.to.queues || !cursor.deleted => Presence::Hidden,
                _ if cursor.deleted || found.deleted.contains(&first) => Presence::Deleted,
                _ if self.rules.target(topic).is_none() => Presence::Unwanted,
                // A broker that is down is in no route either. An operator's reset gives it up.
                _ if !has_leader && cursor.seek_ms.is_some() => Presence::Unwanted,
                _ => {
                    problem = Some(match has_leader {
                        true => format!("the source has no route of topic {topic} to {broker}"),
                        false => no_leader(broker),
                    });
                    progress.presence = Presence::Readable;
                    continue;
                }
            };
            if progress.needs_task() && !std::mem::replace(&mut progress.has_task, true) {
                let to = share.map(|it| it.to.clone());
                let task =
                    QueueTask::new(Arc::clone(self), queue.clone(), to, progress.cursor.clone());
                tasks.spawn(task.run().in_current_span());
            }
        }
        problem
    }

    /// The cursors that may make room for new queues: those of deleted topics, or else those that
    /// an operator has given up. They stay until then, because a queue that returns without its
    /// cursor is copied again.
    pub(super) fn droppable(&self) -> Vec<(SourceQueue, Cursor)> {
        let queues = self.queues.lock();
        let has_deleted = queues.values().any(|it| it.presence == Presence::Deleted);
        let presence = if has_deleted {
            Presence::Deleted
        } else {
            Presence::Unwanted
        };
        let gone = queues
            .iter()
            .filter(|(_, it)| it.presence == presence && !it.has_task);
        Vec::from_iter(gone.map(|(queue, it)| (queue.clone(), it.cursor.clone())))
    }
}
