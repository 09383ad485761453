//! The requests of tools. They read the applied rows, once the messages before them are indexed.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::Arc;
use std::time::Duration;

use raftmq_lite::report::View;
use raftmq_lite::rows::Head;
use raftmq_proto::body::{
    BrokerLiteInfo, ClientGroup, LiteClientInfo, LiteGroupInfo, LiteLag, LiteTopicInfo,
    LiteTopicPage, LiteTopicSummary, OffsetWrapper, ParentTopicInfo, TopicOffset,
};
use raftmq_proto::code::response;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    GetLiteClientInfoRequestHeader, GetLiteGroupInfoRequestHeader, GetLiteTopicInfoRequestHeader,
    GetParentTopicInfoRequestHeader, ListLiteTopicsRequestHeader, TriggerLiteDispatchRequestHeader,
};
use raftmq_proto::lite::{self, Settings};
use tokio::sync::{Semaphore, oneshot};

use super::Lites;
use super::job::Job;
use super::sends::check_name;
use crate::base::access::{Action, Resource};
use crate::base::principal::Sender;
use crate::base::request::{Outcome, Refusal, header, json_response, wire};
use crate::base::runtime::spawn_blocking;
use crate::features::messaging::receive::replied;

/// Lite topics in one response.
const LISTED_MAX: usize = 10_000;
const PAGE_MAX: usize = 1000;
/// A group's lag may take a pass over a million rows, so few are read at a time.
static READERS: Semaphore = Semaphore::const_new(2);

fn at_most(wanted: i32, max: usize) -> usize {
    usize::try_from(wanted).unwrap_or(0).min(max)
}

fn offsets(head: Head) -> TopicOffset {
    TopicOffset {
        last_update_timestamp: head.last_ms,
        max_offset: wire(head.next),
        min_offset: wire(head.min),
    }
}

/// Keeps the `max` smallest items.
fn keep<T: Ord>(top: &mut BinaryHeap<T>, max: usize, item: T) {
    top.push(item);
    if top.len() > max {
        top.pop();
    }
}

impl Lites {
    /// Reads a parent's rows on a thread that may wait for the disk.
    pub(crate) async fn view<T: Send + 'static>(
        self: &Arc<Self>,
        topic: &str,
        read: impl FnOnce(&mut View<'_>) -> raftmq_lite::Result<T> + Send + 'static,
    ) -> Result<T, Refusal> {
        self.parent(topic)?;
        let (reply, indexed) = oneshot::channel();
        self.send(topic, Job::Index(self.cx.state().applied_position(), reply))?;
        replied(indexed, Duration::ZERO).await?;
        let turn = READERS.acquire().await;
        let (this, topic) = (Arc::clone(self), topic.to_owned());
        let read = spawn_blocking(move || {
            let (_turn, store) = (turn, this.store(&topic));
            let view = View::of(&store, &topic)?;
            Ok(read(&mut view.ok_or_else(|| Refusal::no_topic(&topic))?)?)
        });
        read.await?
    }

    /// The consumer groups of each parent that has any.
    pub(crate) fn groups_by_parent(&self) -> BTreeMap<String, BTreeSet<String>> {
        let mut all = BTreeMap::<_, BTreeSet<_>>::new();
        for group in self.cx.state().groups() {
            if let Some(parent) = lite::bound_topic(&group) {
                let groups = all.entry(parent.to_owned()).or_default();
                groups.insert(group.group_name.clone());
            }
        }
        all
    }

    /// The parent and the settings of a lite group.
    fn binding(&self, group: &str) -> Result<(String, Settings), Refusal> {
        let Some(config) = self.cx.state().group(group) else {
            let text = format!("Group [{group}] not exist.");
            return Err(Refusal::new(response::SUBSCRIPTION_GROUP_NOT_EXIST, text));
        };
        let parent = lite::bound_topic(&config);
        let parent = parent
            .ok_or_else(|| Refusal::invalid(format!("Group [{group}] is not a LITE group.")))?;
        Ok((parent.to_owned(), Settings::of(&config)))
    }

    /// Handles `GET_BROKER_LITE_INFO` (200074).
    pub(crate) async fn broker_info(self: &Arc<Self>) -> Outcome {
        let (topics, mut topic_meta) = (self.cx.state().topics(), BTreeMap::new());
        for topic in topics.iter().filter(|it| lite::is_parent(it)) {
            self.view(&topic.topic_name, |_| Ok(())).await?;
            topic_meta.insert(topic.topic_name.clone(), lite::expiration_minutes(topic));
        }
        let mut total = raftmq_lite::Counts::default();
        self.statuses().iter().for_each(|it| total += it.1.counts);
        json_response(&BrokerLiteInfo {
            cq_table_size: wire(total.lite_topics + topics.len() as u64),
            current_lmq_num: wire(total.lite_topics),
            event_map_size: wire(total.clients),
            group_meta: self.groups_by_parent(),
            lite_subscription_count: wire(total.subscriptions),
            max_lmq_num: wire(self.cx.config.lite.topics_max),
            offset_table_size: wire(total.active),
            order_info_count: wire(total.in_flight),
            store_type: "default".to_owned(),
            topic_meta,
        })
    }

    /// Handles `GET_PARENT_TOPIC_INFO` (200075).
    pub(crate) async fn parent_info(self: &Arc<Self>, request: &RemotingCommand) -> Outcome {
        let GetParentTopicInfoRequestHeader { topic } = header(request)?;
        let count = self.view(&topic, |view| Ok(view.lite_topics())).await?;
        json_response(&ParentTopicInfo {
            groups: self.groups_by_parent().remove(&topic).unwrap_or_default(),
            lite_topic_count: wire(count),
            lmq_num: wire(self.lite_topics()),
            ttl: lite::expiration_minutes(&*self.parent(&topic)?),
            topic,
        })
    }

    /// Handles `GET_LITE_TOPIC_INFO` (200076).
    pub(crate) async fn topic_info(self: &Arc<Self>, request: &RemotingCommand) -> Outcome {
        let header: GetLiteTopicInfoRequestHeader = header(request)?;
        check_name(&header.lite_topic)?;
        let name = header.lite_topic.clone();
        let read = self.view(&header.parent_topic, move |view| {
            let head = view.head(&name)?;
            Ok((head, view.consumers(&name, head.unwrap_or_default())?))
        });
        let (head, consumers) = read.await?;
        let subscribers = consumers.into_iter().flat_map(|(group, it)| {
            it.subscribers
                .into_iter()
                .map(move |client_id| ClientGroup {
                    client_id,
                    group: group.clone(),
                })
        });
        json_response(&LiteTopicInfo {
            lite_topic: header.lite_topic,
            parent_topic: header.parent_topic,
            sharding_to_broker: head.is_some(),
            subscriber: subscribers.collect(),
            topic_offset: offsets(head.unwrap_or_default()),
        })
    }

    /// Handles `GET_LITE_CLIENT_INFO` (200077).
    pub(crate) async fn client_info(self: &Arc<Self>, request: &RemotingCommand) -> Outcome {
        let header: GetLiteClientInfoRequestHeader = header(request)?;
        let (topic, max) = (&header.parent_topic, at_most(header.max_count, LISTED_MAX));
        self.parent(topic)?;
        self.bound(&header.group, topic)?;
        let consumer: (Arc<str>, Arc<str>) =
            (Arc::from(&*header.group), Arc::from(&*header.client_id));
        let (reply, times) = oneshot::channel();
        self.send(topic, Job::Times(consumer.clone(), reply))?;
        let times = replied(times, Duration::ZERO).await?;
        let read = self.view(topic, move |it| {
            it.subscriptions(&consumer.0, &consumer.1, max)
        });
        let found = read.await?.or_else(|| times.map(|_| (0, Vec::new())));
        let queues =
            |names: &[String]| names.iter().map(|it| lite::queue_name(topic, it)).collect();
        json_response(&LiteClientInfo {
            last_access_time: times.map_or(-1, |it| it.0),
            last_consume_time: times.map_or(0, |it| it.1),
            lite_topic_count: found.as_ref().map_or(-1, |it| it.0.into()),
            lite_topic_set: found.map(|it| queues(&it.1)),
            client_id: header.client_id,
            group: header.group,
            parent_topic: header.parent_topic,
        })
    }

    /// Handles `GET_LITE_GROUP_INFO` (200078). It shows names of a parent that the request omits.
    pub(crate) async fn group_info(
        self: &Arc<Self>,
        request: &RemotingCommand,
        by: Sender<'_>,
    ) -> Outcome {
        let header: GetLiteGroupInfoRequestHeader = header(request)?;
        let (parent, settings) = self.binding(&header.group)?;
        let guard = &self.subscriptions.clients.guard;
        if guard.is_on() {
            let topic = || vec![Resource::Topic((&parent).into())];
            guard.enforce(by.principal, request, Action::Query, topic)?;
        }
        let name = header.lite_topic.clone().filter(|it| !it.is_empty());
        name.as_deref().map(check_name).transpose()?;
        let mut info = LiteGroupInfo {
            group: header.group,
            lite_topic: header.lite_topic,
            parent_topic: parent.clone(),
            ..LiteGroupInfo::default()
        };
        let read = self.view(&parent, move |view| {
            match name {
                Some(name) => lag_in(view, &name, &mut info)?,
                None => lag_of(view, settings, at_most(header.top_k, LISTED_MAX), &mut info)?,
            }
            Ok(info)
        });
        json_response(&read.await?)
    }

    /// The store time of a group's oldest unconsumed message.
    pub(crate) async fn oldest_unconsumed(self: &Arc<Self>, group: &str) -> Option<i64> {
        let (parent, settings) = self.binding(group).ok()?;
        let mut info = LiteGroupInfo {
            group: group.to_owned(),
            ..LiteGroupInfo::default()
        };
        let read = self.view(&parent, move |view| {
            lag_of(view, settings, 0, &mut info).map(|()| info.earliest_unconsumed_timestamp)
        });
        read.await.ok().filter(|ms| *ms >= 0)
    }

    /// Handles `TRIGGER_LITE_DISPATCH` (200079). No wake-up is ever dropped here, so all it can do
    /// is to have the group's polls looked at again.
    pub(crate) async fn trigger(self: &Arc<Self>, request: &RemotingCommand) -> Outcome {
        let header: TriggerLiteDispatchRequestHeader = header(request)?;
        let (parent, _) = self.binding(&header.group)?;
        self.view(&parent, |_| Ok(())).await?;
        self.send(&parent, Job::Trigger(Arc::from(header.group)))?;
        Ok(RemotingCommand::success())
    }

    /// Handles `RAFT_LIST_LITE_TOPICS` (41036).
    pub(crate) async fn list(self: &Arc<Self>, request: &RemotingCommand) -> Outcome {
        let header: ListLiteTopicsRequestHeader = header(request)?;
        let max = at_most(header.max_count, PAGE_MAX);
        let [prefix, after] = [header.prefix, header.after].map(Option::unwrap_or_default);
        let read = self.view(&header.topic, move |view| {
            let heads = view.heads(&prefix, &after, max + 1)?;
            let mut page = LiteTopicPage {
                has_more: heads.len() > max,
                lite_topics: Vec::new(),
                total: view.lite_topics(),
            };
            for (name, head) in heads.into_iter().take(max) {
                page.lite_topics.push(LiteTopicSummary {
                    groups: view.consumers(&name, head)?,
                    name,
                    offsets: offsets(head),
                });
            }
            Ok(page)
        });
        json_response(&read.await?)
    }
}

/// A group's lag in one lite topic.
fn lag_in(view: &mut View<'_>, name: &str, info: &mut LiteGroupInfo) -> raftmq_lite::Result<()> {
    let Some(head) = view.head(name)? else {
        (info.total_lag_count, info.earliest_unconsumed_timestamp) = (-1, -1);
        return Ok(());
    };
    let offset = view.offset(&info.group, name)?.unwrap_or(0);
    let offset = offset.clamp(head.min, head.next);
    let last = offset.checked_sub(1).map(|it| view.store_time(name, it));
    info.total_lag_count = wire(head.next - offset);
    info.earliest_unconsumed_timestamp = view.store_time(name, offset)?.unwrap_or(-1);
    info.lite_topic_offset_wrapper = Some(OffsetWrapper {
        broker_offset: wire(head.next),
        consumer_offset: wire(offset),
        last_timestamp: last.transpose()?.flatten().unwrap_or(0),
        pull_offset: 0,
    });
    Ok(())
}

/// A group's lag in all lite topics that it subscribes to.
fn lag_of(
    view: &mut View<'_>,
    settings: Settings,
    top: usize,
    info: &mut LiteGroupInfo,
) -> raftmq_lite::Result<()> {
    let (mut most, mut total) = (BinaryHeap::new(), 0);
    let mut oldest = BTreeMap::<i32, BinaryHeap<_>>::new();
    let all = settings.is_wildcard && !view.has_scanned(&info.group);
    // Records are read only for the first ones of each queue, among which are the oldest.
    view.backlogs(&info.group, all, |view, it| {
        total += it.count;
        let place = view.place(&it.name, it.offset)?;
        let age = place.map_or((i32::MAX, u64::MAX), |it| (it.queue, it.offset));
        let queue = oldest.entry(age.0).or_default();
        keep(
            queue,
            top.max(1),
            (age.1, it.name.clone(), it.offset, it.count),
        );
        keep(&mut most, top, (Reverse(it.count), it.name, it.offset));
        Ok(true)
    })?;
    let mut lag = |name: String, offset, count| {
        Ok(LiteLag {
            earliest_unconsumed_timestamp: view.store_time(&name, offset)?.unwrap_or(-1),
            lag_count: wire(count),
            lite_topic: name,
        })
    };
    let most = most.into_sorted_vec().into_iter();
    let most = most.map(|(count, name, offset)| lag(name, offset, count.0));
    info.lag_count_top_k = most.collect::<raftmq_lite::Result<_>>()?;
    let oldest = oldest.into_values().flatten();
    let oldest = oldest.map(|(_, name, offset, count)| lag(name, offset, count));
    let mut oldest = oldest.collect::<raftmq_lite::Result<Vec<_>>>()?;
    oldest.retain(|it| it.earliest_unconsumed_timestamp >= 0);
    oldest.sort_by_key(|it| it.earliest_unconsumed_timestamp);
    let first = oldest.first();
    info.earliest_unconsumed_timestamp = first.map_or(-1, |it| it.earliest_unconsumed_timestamp);
    oldest.truncate(top);
    (info.lag_timestamp_top_k, info.total_lag_count) = (oldest, wire(total));
    Ok(())
}
