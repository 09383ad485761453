//! Requests to a link's source cluster, which may be RaftMQ or RocketMQ.

use std::collections::BTreeMap;
use std::time::Duration;

use raftmq_link::{Pull, Pulled};
use raftmq_proto::absent::Listing;
use raftmq_proto::body::{EXPRESSION_TAG, MASTER_ID, TopicConfig, TopicList, to_json};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    Header, PullMessageRequestHeader, SearchOffsetRequestHeader, SearchOffsetResponseHeader,
};
use raftmq_proto::link::{PULL_FIELD, SourceQueue};
use raftmq_proto::message::pull_sys_flag::{COMMIT_OFFSET, SUBSCRIPTION, SUSPEND};
use raftmq_proto::signature::Credentials;
use raftmq_remoting::{Client, ClientOptions};
use raftmq_tls::Connector;
use tokio::sync::watch;

use super::own_cluster::LEADER_FIELD;
use super::rows::StoredLink;
use crate::base::request::{V5_0_0, wire};
use crate::features::cluster::servers::{self, Failure, Servers};

pub(super) const NO_TLS: &str = "the link uses TLS, which needs tls.enable = true and the \
    tls.client.* keys on every member";
/// How long the source holds a poll.
pub(super) const HOLD: Duration = Duration::from_secs(5);
/// For a small response.
pub(super) const RESPONSE_WITHIN: Duration = Duration::from_secs(3);
/// For a response that waits behind those of all other queues, on a slow line.
const PULL_WITHIN: Duration = Duration::from_secs(60);

/// A source broker group that has a leader.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Leader {
    address: String,
    pub(super) cluster: String,
}

/// A response, and the leader that has sent it.
type Response = Result<(Leader, RemotingCommand), String>;

pub(super) struct Source {
    /// `None` if the link needs TLS and this member has none: it never falls back to plain TCP.
    client: Option<Client>,
    nameservers: Vec<String>,
    consumer_group: String,
    /// By broker name.
    pub(super) leaders: watch::Sender<BTreeMap<String, Leader>>,
}

fn offset(value: i64) -> Result<u64, String> {
    u64::try_from(value)
        .map_err(|_negative| format!("the source responded with the invalid offset {value}"))
}

fn of_nameserver(failure: Failure) -> String {
    format!("the source's nameserver: {failure}")
}

pub(super) fn no_leader(broker: &str) -> String {
    format!("the source's nameservers know no leader of {broker}")
}

fn pull_request(
    group: &str,
    queue: &SourceQueue,
    (from, count, suspend): (u64, i32, i32),
    (copied_to, bytes_max): (Option<u64>, u32),
) -> RemotingCommand {
    let header = PullMessageRequestHeader {
        consumer_group: group.to_owned(),
        topic: queue.topic.clone(),
        queue_id: queue.queue_id,
        queue_offset: wire(from),
        max_msg_nums: count,
        sys_flag: SUBSCRIPTION | suspend | copied_to.map_or(0, |_| COMMIT_OFFSET),
        commit_offset: wire(copied_to.unwrap_or(0)),
        suspend_timeout_millis: wire(HOLD.as_secs() * 1000),
        subscription: Some("*".to_owned()),
        expression_type: Some(EXPRESSION_TAG.to_owned()),
        max_msg_bytes: i32::try_from(bytes_max).ok(),
        ..PullMessageRequestHeader::default()
    };
    RemotingCommand::request(request::PULL_MESSAGE).with_header(&header)
}

impl Source {
    pub(super) fn new(link: &StoredLink, tls: Option<&Connector>) -> Source {
        let (config, secret_key) = (&link.config, &link.secret_key);
        let user = Some(&config.access_key).filter(|it| !it.is_empty());
        let options = ClientOptions {
            credentials: user.map(|user| Credentials::new(user, secret_key)),
            tls: tls.filter(|_| config.tls).cloned(),
            ..ClientOptions::default()
        };
        Source {
            client: (options.tls.is_some() == config.tls).then(|| Client::new(options)),
            nameservers: config.source.clone(),
            consumer_group: raftmq_link::consumer_group(&config.name),
            leaders: watch::Sender::default(),
        }
    }

    fn client(&self) -> Result<&Client, String> {
        self.client.as_ref().ok_or_else(|| NO_TLS.to_owned())
    }

    fn nameservers(&self) -> Result<Servers<'_>, String> {
        let client = self.client()?;
        Ok(Servers::new(client, &self.nameservers, RESPONSE_WITHIN))
    }

    pub(super) async fn find_leaders(&self) -> Result<(), String> {
        let info = self.nameservers()?.cluster().await.map_err(of_nameserver)?;
        let groups = info.broker_addr_table.into_iter();
        let leaders = groups.filter_map(|(name, mut group)| {
            let (address, cluster) = (group.broker_addrs.remove(&MASTER_ID)?, group.cluster);
            Some((name, Leader { address, cluster }))
        });
        let leaders = leaders.collect();
        self.leaders.send_if_modified(|known| {
            let is_new = *known != leaders;
            *known = leaders;
            is_new
        });
        Ok(())
    }

    /// All topics, except for those that brokers name after themselves and their cluster.
    pub(super) async fn topics(&self) -> Result<Vec<String>, String> {
        let list = self
            .nameservers()?
            .get::<TopicList>(request::GET_ALL_TOPIC_LIST_FROM_NAMESERVER);
        let mut topics = list.await.map_err(of_nameserver)?.topic_list;
        for (broker, leader) in self.leaders.borrow().iter() {
            topics.remove(broker);
            topics.remove(&leader.cluster);
        }
        Ok(topics.into_iter().collect())
    }

    pub(super) async fn route(&self, topic: &str) -> Result<Listing, String> {
        let listing = self.nameservers()?.listing(topic).await;
        listing.ok_or_else(|| format!("no nameserver of the source tells the route of {topic}"))
    }

    /// [`ask_leader`](Self::ask_leader) for a small response.
    async fn ask(&self, broker: &str, request: RemotingCommand) -> Response {
        self.ask_leader(broker, request, RESPONSE_WITHIN).await
    }

    /// Gives up as soon as another leader is known, as the old one may hang.
    async fn ask_leader(
        &self,
        broker: &str,
        request: RemotingCommand,
        within: Duration,
    ) -> Response {
        let mut leaders = self.leaders.subscribe();
        let leader = leaders.borrow().get(broker).cloned();
        let leader = leader.ok_or_else(|| no_leader(broker))?;
        let client = self.client()?;
        let is_replaced = |all: &BTreeMap<_, _>| all.get(broker).is_some_and(|it| *it != leader);
        let response = tokio::select! {
            response = servers::invoke(client, &leader.address, request, within) => response,
            _ = async { leaders.wait_for(is_replaced).await.map(drop) } => {
                return Err(format!("{broker} has a new leader"));
            }
        };
        Ok((leader, response.map_err(|error| error.to_string())?))
    }

    /// The response to a request that every version serves, and that every link may send.
    pub(super) async fn identify(
        &self,
        broker: &str,
        topic: &str,
    ) -> Result<RemotingCommand, String> {
        let request = RemotingCommand::request(request::GET_MIN_OFFSET)
            .with_field("topic", topic)
            .with_field("queueId", "0")
            .with_field(LEADER_FIELD, "true");
        Ok(self.ask(broker, request).await?.1)
    }

    /// A topic's settings; `None` if the source does not tell them, as RocketMQ 4 does not.
    pub(super) async fn topic(&self, queue: &SourceQueue) -> Result<Option<TopicConfig>, String> {
        // Up to 4.9.0, an unknown request gets no response at all. An embedded broker reports no
        // version.
        let identity = self.identify(&queue.broker_name, &queue.topic).await?;
        if (1..V5_0_0).contains(&identity.version) {
            return Ok(None);
        }
        let request = RemotingCommand::request(request::GET_TOPIC_CONFIG);
        let request = request.with_field("topic", &queue.topic);
        let (leader, it) = self.ask(&queue.broker_name, request).await?;
        match it.code {
            response::SUCCESS => Ok(TopicConfig::from_json(&it.body.to_bytes()).ok()),
            response::REQUEST_CODE_NOT_SUPPORTED => Ok(None),
            _ => Err(Failure::rejected(&leader.address, &it).into()),
        }
    }

    /// The offset of the first message that was stored at or after a time.
    pub(super) async fn seek(&self, queue: &SourceQueue, time_ms: i64) -> Result<u64, String> {
        let code = match time_ms {
            ..=0 => request::GET_MIN_OFFSET,
            _ => request::SEARCH_OFFSET_BY_TIMESTAMP,
        };
        self.ask_offset(code, queue, time_ms).await
    }

    /// Also works for a queue beyond the topic's `readQueueNums`.
    pub(super) async fn max_offset(&self, queue: &SourceQueue) -> Result<u64, String> {
        self.ask_offset(request::GET_MAX_OFFSET, queue, 0).await
    }

    async fn ask_offset(
        &self,
        code: i32,
        queue: &SourceQueue,
        time_ms: i64,
    ) -> Result<u64, String> {
        let header = SearchOffsetRequestHeader {
            topic: queue.topic.clone(),
            queue_id: queue.queue_id,
            timestamp: time_ms,
            boundary_type: None,
        };
        let request = RemotingCommand::request(code).with_header(&header);
        let (leader, it) = self.ask(&queue.broker_name, request).await?;
        let header = SearchOffsetResponseHeader::decode(&it.ext_fields).ok();
        let header = header.filter(|_| it.code == response::SUCCESS);
        let header = header.ok_or_else(|| Failure::rejected(&leader.address, &it))?;
        offset(header.offset)
    }

    /// Whether the leader itself says that it lacks the topic. A route does not tell: a nameserver
    /// that has just restarted has none. Only for a pull do all versions of RocketMQ say so.
    pub(super) async fn lacks_topic(&self, queue: &SourceQueue) -> bool {
        let request = pull_request(&self.consumer_group, queue, (0, 1, 0), (None, 1));
        let asked = self.ask(&queue.broker_name, request).await;
        asked.is_ok_and(|(_, it)| it.code == response::TOPIC_NOT_EXIST)
    }

    /// Commits an offset of another consumer group; the inner error is the source's rejection. It
    /// takes a pull, which also creates the group, and may move its offset back after a reset.
    pub(super) async fn commit(
        &self,
        group: &str,
        queue: &SourceQueue,
        next: u64,
    ) -> Result<Result<(), String>, String> {
        let request = pull_request(group, queue, (next, 1, 0), (Some(next), 1));
        let request = request.with_field(PULL_FIELD, "true");
        let (leader, it) = self.ask(&queue.broker_name, request).await?;
        match it.code {
            code if Pulled::is_served(code) => Ok(Ok(())),
            response::NO_PERMISSION | response::SUBSCRIPTION_GROUP_NOT_EXIST => {
                Ok(Err(Failure::rejected(&leader.address, &it).into()))
            }
            _ => Err(Failure::rejected(&leader.address, &it).into()),
        }
    }

    /// Tells a broker group which topics the link copies. Returns whether it has stored them, or
    /// has no use for them, as RocketMQ and earlier versions.
    pub(super) async fn announce(&self, broker: &str, group: &str, topics: &[String]) -> bool {
        let request = RemotingCommand::request(request::RAFT_LINK_TOPICS);
        let request = request
            .with_field("consumerGroup", group)
            .with_body(to_json(&topics));
        let asked = self.ask(broker, request).await;
        let done = [response::SUCCESS, response::REQUEST_CODE_NOT_SUPPORTED];
        asked.is_ok_and(|(_, it)| done.contains(&it.code))
    }

    /// Also commits `copied_to` as the offset of the link's consumer group. Returns the name of the
    /// source's cluster with the response.
    pub(super) async fn pull(
        &self,
        queue: &SourceQueue,
        (pull, count_max): (Pull, i32),
        (copied_to, bytes_max): (Option<u64>, u32),
    ) -> Result<(Pulled, String), String> {
        let range = match pull {
            Pull::Fetch(from) => (from, count_max, 0),
            Pull::Poll(from) => (from, 1, SUSPEND),
        };
        let request = pull_request(&self.consumer_group, queue, range, (copied_to, bytes_max));
        let request = request.with_field(PULL_FIELD, "true");
        let (leader, it) = self
            .ask_leader(&queue.broker_name, request, PULL_WITHIN)
            .await?;
        let pulled = Pulled::of(it).map_err(|why| format!("{}: {why}", leader.address))?;
        Ok((pulled, leader.cluster))
    }
}
