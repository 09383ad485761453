//! A topic that a client's send has made in one broker group is made in the cluster's other groups too.
//!
//! A producer distributes its messages over the groups of its topic's route. With RocketMQ, a group gets queues of a
//! new topic only if a send happens to reach that group before the route names others. From then on the route names
//! only the groups that were reached, and the others stay idle.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use raftmq_proto::absent::{self, Listing};
use raftmq_proto::body::{
    BrokerData, ClusterInfo, MessageQueue, TopicConfig, TopicRouteData, perm,
};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::CreateTopicRequestHeader;
use raftmq_proto::message::name;
use raftmq_remoting::log_limited;
use raftmq_scaling::layout::Layout;
use raftmq_store::State;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use crate::base::request::Refusal;
use crate::base::runtime::spawn;
use crate::features::cluster::context::Context;
use crate::features::cluster::metadata_writer::tombstones;
use crate::features::cluster::servers::Failure;

/// Most topics that are being created in other groups at a time. A topic beyond that gets queues in the groups
/// that the next sends happen to reach, as with RocketMQ.
const AT_A_TIME: usize = 64;
/// How long a nameserver or a broker may take to answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
/// Attempts at a group, which may be electing a leader, and the time between them.
const ATTEMPTS: u32 = 5;
const PAUSE: Duration = Duration::from_secs(1);
/// Leaves time for a response before a client gives up.
const ROUTE_WITHIN: Duration = Duration::from_secs(2);
/// For each step of the check before a topic is created, which a send waits for.
const CHECK_WITHIN: Duration = Duration::from_secs(1);

/// Makes topics in other groups.
pub(crate) struct TopicPropagation {
    cx: Arc<Context>,
    places: Arc<Semaphore>,
}

impl TopicPropagation {
    /// The sorted queues of a topic in all broker groups; `None` if it has no route.
    pub(crate) async fn readable_queues(
        &self,
        topic: &str,
        state: &State,
    ) -> Result<Option<Vec<MessageQueue>>, Refusal> {
        let queues = |broker: &str, count, permission| {
            let ids = (0..count).filter(move |_| perm::is_readable(permission));
            ids.map(|id| MessageQueue::new(topic, broker, id))
                .collect::<Vec<_>>()
        };
        if self.cx.nameservers().is_empty() {
            let own =
                |it: Arc<TopicConfig>| queues(&self.cx.names.broker, it.read_queue_nums, it.perm);
            return Ok(state.topic(topic).map(own));
        }
        let query =
            RemotingCommand::request(request::GET_ROUTEINFO_BY_TOPIC).with_field("topic", topic);
        let nameservers = self.cx.registered.nameservers();
        let nameservers = self.cx.servers(&nameservers, ROUTE_WITHIN);
        let route = nameservers
            .get_unless(query, &[response::TOPIC_NOT_EXIST])
            .await;
        let silent = |_| Refusal::busy("no nameserver responded with the topic's route");
        Ok(route.map_err(silent)?.map(|route: TopicRouteData| {
            let mut groups = route.queue_datas;
            groups.sort_by(|a, b| a.broker_name.cmp(&b.broker_name));
            let all = groups
                .iter()
                .flat_map(|it| queues(&it.broker_name, it.read_queue_nums, it.perm));
            all.collect()
        }))
    }

    /// This broker group's name, unless it has no nameserver and so no other group to share with.
    pub(crate) fn shares_as(&self) -> Option<&str> {
        (!self.cx.nameservers().is_empty()).then_some(&self.cx.names.broker)
    }

    /// What the nameservers say about a topic in the other broker groups; `None` if none responds.
    async fn listing(&self, topic: &str) -> Option<Listing> {
        let nameservers = self.cx.registered.nameservers();
        let nameservers = self.cx.servers(&nameservers, CHECK_WITHIN);
        let mut listing = nameservers.listing(topic).await?;
        listing.absent.remove(&self.cx.names.broker);
        Some(listing)
    }

    /// A member that has just started may get a send before it has registered.
    async fn await_registration(&self) {
        drop(timeout(CHECK_WITHIN, self.cx.registered.wait_until_listed()).await);
    }

    /// The writable queues of a topic in all broker groups, also in those that are down. Empty if
    /// no nameserver responds, and `None` while a broker group is awaited.
    pub(crate) async fn writable_queues(&self, topic: &TopicConfig) -> Option<Layout> {
        self.await_registration().await;
        let Some(listing) = self.listing(&topic.topic_name).await else {
            return Some(Layout::default());
        };
        let mut absent = listing.absent.values();
        if absent.any(|it| it.is_awaited_by(&self.cx.names.cluster)) {
            return None;
        }
        let count = |permission, queues: i32| match perm::is_writable(permission) {
            true => u16::try_from(queues.max(0)).unwrap_or(u16::MAX),
            false => 0,
        };
        let mut layout = Layout::default();
        let own = count(topic.perm, topic.write_queue_nums);
        layout.queues.insert(self.cx.names.broker.clone(), own);
        let absent = listing.absent.into_values().filter_map(|it| it.queues);
        for it in listing.route.queue_datas.into_iter().chain(absent) {
            layout
                .queues
                .insert(it.broker_name, count(it.perm, it.write_queue_nums));
        }
        Some(layout)
    }

    pub(crate) fn new(cx: Arc<Context>) -> TopicPropagation {
        let places = Arc::new(Semaphore::new(AT_A_TIME));
        TopicPropagation { cx, places }
    }

    /// Rejects the auto-creation of a topic that is known to have, or to have had, settings in
    /// another broker group. A client falls back on the default topic whenever it has no route,
    /// also because the topic's only group is down, or the topic was deleted.
    ///
    /// Invariant: a failed query rejects nothing.
    pub(crate) async fn check_creatable(&self, topic: &str) -> Result<(), Refusal> {
        if self.cx.nameservers().is_empty() || name::group_of(topic).is_some() {
            return Ok(());
        }
        self.await_registration().await;
        let (listing, info) = tokio::join!(self.listing(topic), self.cluster(CHECK_WITHIN));
        let Listing { route, absent } = listing.unwrap_or_default();
        for (broker, group) in &absent {
            if group.queues.is_some() && !group.is_plain
                || group.is_awaited_by(&self.cx.names.cluster)
            {
                return Err(not_created(topic, &absent::explain(broker)));
            }
        }
        let groups = info.unwrap_or_default().broker_addr_table;
        let others = groups.values().filter(|it| {
            let has_topic = route
                .queue_datas
                .iter()
                .any(|of| of.broker_name == it.broker_name);
            it.broker_name != self.cx.names.broker
                && (has_topic || it.cluster == self.cx.names.cluster)
        });
        let checks = Vec::from_iter(others.map(|it| self.check_at(it, topic)));
        try_join_all(checks).await.map(drop)
    }

    /// A topic without settings may be an auto-created one that has not arrived here yet.
    async fn check_at(&self, group: &BrokerData, topic: &str) -> Result<(), Refusal> {
        let members = Vec::from_iter(group.broker_addrs.values().cloned());
        let mut members = self.cx.servers(&members, CHECK_WITHIN);
        members.is_final = |_| true;
        if let Ok(response) = members.ask(config_request(topic)).await {
            if let Some(setting) = response.ext_fields.get(tombstones::FIELD) {
                return Err(tombstones::topic_rejection(topic, setting));
            }
            if TopicConfig::from_json(&response.body.to_bytes())
                .is_ok_and(|config| !config.attributes.is_empty() || config.order)
            {
                let why = format!(
                    "broker group {} has it already; refresh the route, or use mqadmin updateTopic",
                    group.broker_name
                );
                return Err(not_created(topic, &why));
            }
        }
        Ok(())
    }

    /// Makes the topic in all other groups, in the background, unless it is a retry or dead-letter topic:
    /// these belong to the group that has the messages.
    pub(crate) fn begin(self: &Arc<Self>, topic: &TopicConfig) {
        let name = &topic.topic_name;
        if name::is_retry_topic(name) || name::is_dlq_topic(name) {
            return;
        }
        if let Ok(place) = Arc::clone(&self.places).try_acquire_owned() {
            let (this, topic) = (Arc::clone(self), topic.clone());
            let _task = spawn(async move {
                let _place = place;
                this.make(&topic).await;
            });
        }
    }

    async fn make(&self, topic: &TopicConfig) {
        let mut done = Vec::<String>::new();
        for attempt in 1..=ATTEMPTS {
            let Some(info) = self.cluster(ANSWER_WITHIN).await else {
                return;
            };
            let names = info.cluster_addr_table.get(&self.cx.names.cluster);
            let others = names.into_iter().flatten();
            let others = others.filter(|name| **name != self.cx.names.broker);
            let missing = Vec::from_iter(others.filter(|name| !done.contains(*name)));
            // Concurrently, so that a silent group delays no other.
            let mut attempts = Vec::new();
            for group in &missing {
                let members = info.broker_addr_table.get(*group);
                let leader = members.and_then(|members| members.broker_addrs.get(&0));
                attempts.push(async move {
                    let made = self.make_at(leader?, topic).await;
                    Some(made.inspect_err(|it| log_rejection(topic, it)).is_ok())
                });
            }
            let made = join_all(attempts).await;
            if made.iter().all(|made| *made == Some(true)) {
                return;
            }
            for (group, made) in missing.into_iter().zip(made) {
                done.extend((made == Some(true)).then(|| group.clone()));
            }
            if attempt < ATTEMPTS {
                sleep(PAUSE).await;
            }
        }
        tracing::info!(
            topic = topic.topic_name,
            "cannot create a new topic in another broker group: it did not respond, or rejected \
             the topic"
        );
    }

    async fn cluster(&self, within: Duration) -> Option<ClusterInfo> {
        let nameservers = self.cx.registered.nameservers();
        self.cx.servers(&nameservers, within).cluster().await.ok()
    }

    /// Makes the topic in the group of a leader, unless the group has it or its tombstone.
    async fn make_at(&self, leader: &String, topic: &TopicConfig) -> Result<(), Failure> {
        let server = self.cx.servers(std::slice::from_ref(leader), ANSWER_WITHIN);
        let known = server.ask(config_request(&topic.topic_name)).await?;
        if known.code == response::SUCCESS || known.ext_fields.get(tombstones::FIELD).is_some() {
            return Ok(());
        } else if known.code != response::TOPIC_NOT_EXIST {
            return Err(Failure::rejected(leader, &known));
        }
        let header = CreateTopicRequestHeader::of(topic);
        let change =
            RemotingCommand::request(request::UPDATE_AND_CREATE_TOPIC).with_header(&header);
        server.call(change).await.map(drop)
    }
}

fn not_created(topic: &str, why: &str) -> Refusal {
    Refusal::busy(format!("topic {topic} is not auto-created, because {why}"))
}

fn config_request(topic: &str) -> RemotingCommand {
    RemotingCommand::request(request::GET_TOPIC_CONFIG).with_field("topic", topic)
}

/// Logs a response that may come from access control.
fn log_rejection(topic: &TopicConfig, failure: &Failure) {
    if let Failure::Rejected(leader, response::SYSTEM_ERROR | response::NO_PERMISSION, remark) =
        failure
    {
        log_limited!(
            warn,
            leader,
            topic = topic.topic_name,
            remark,
            "another broker group rejected a new topic; with access control, it must accept this \
             member's innerClientAuthenticationCredentials"
        );
    }
}
