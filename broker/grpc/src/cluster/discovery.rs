//! Builds a route from what the nameservers and the broker groups say, and creates missing topics.
//!
//! Invariant: only a send creates a topic. Otherwise an idle client would undo its deletion.
//!
//! Invariant: a broker group that is down keeps its place in the routes of the topics that it is
//! known to have. It affects other topics only while it is
//! [awaited](absent::AbsentGroup::is_awaited_by): then neither keys nor a new topic are placed.

use std::time::Duration;

use futures::future::join_all;
use raftmq_proto::absent::{self, Listing};
use raftmq_proto::body::TopicConfig;
use raftmq_proto::code::request;
use raftmq_proto::dedup;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{EnsureTopicRequestHeader, GetTopicConfigRequestHeader};
use raftmq_proto::message::name;
use raftmq_remoting::{hedge, log_limited};
use raftmq_scaling::layout::Layout;
use tokio::time::{Instant, sleep};

use super::routes::STALE_AFTER;
use super::{Cluster, Route, Share};
use crate::caller::Caller;
use crate::status::{self, Result, malformed};
use crate::v2::{Code, MessageType, Status};

pub(super) const RESPONSE_WITHIN: Duration = Duration::from_secs(1);
/// For a broker group that is down. Every route query waits for it.
const DOWN_RESPONSE_WITHIN: Duration = Duration::from_millis(100);
/// How long a broker group that is down keeps its message groups if no nameserver remembers it.
const KEEP_DOWN_GROUP: Duration = Duration::from_secs(3600);
/// About the time that another front needs to create a topic in all broker groups.
const CREATION_TIME: Duration = Duration::from_millis(250);

/// What the nameservers say about a topic.
#[derive(Default)]
struct Listed {
    /// Including those of broker groups that are down.
    shares: Vec<Share>,
    /// Broker groups that are down, and whose topics no nameserver knows.
    remembered: Vec<String>,
    /// Those of them that are awaited.
    unknown: Vec<String>,
}

impl Cluster {
    pub(super) async fn discover(
        &self,
        topic: &str,
        previous: Option<&Route>,
        creator: Option<&Caller>,
    ) -> Result<Route> {
        let mut listed = self.listed(topic).await;
        let mut template = Vec::new();
        if previous.is_none() && listed.is_some() {
            template = self.template().await;
            let is_being_created = |Listed { shares, .. }: &Listed| {
                shares.len() < template.len()
                    && (!shares.is_empty() || self.local_topic(topic).is_some())
            };
            // Message groups would move if the route grew after the first send.
            if listed.as_ref().is_some_and(is_being_created) {
                sleep(CREATION_TIME).await;
                listed = self.listed(topic).await;
            }
        }
        let is_complete = listed.is_some() || previous.is_some_and(|route| route.is_complete);
        let Listed {
            mut shares,
            unknown,
            ..
        } = match listed {
            Some(listed) => self.with_unlisted(topic, listed, previous).await,
            None => previous.map_or_else(Listed::default, |route| Listed {
                shares: route.shares.clone(),
                unknown: route.unknown.clone(),
                ..Listed::default()
            }),
        };
        for member in self.members() {
            let broker = member.broker_name();
            if !shares.iter().any(|share| *share.broker == *broker) {
                shares.extend(member.topic(topic).map(|it| Share::configured(broker, &it)));
            }
        }
        if shares.is_empty() && !is_complete {
            return Err(Code::InternalServerError.because(format!(
                "the route of topic {topic} is unknown: no nameserver responds"
            )));
        }
        if shares.is_empty() && name::group_of(topic).is_none() {
            if previous.is_some() {
                template = self.template().await;
            }
            let brokers = self.creators(&template);
            match (creator, unknown.first()) {
                (None, _) if !brokers.is_empty() => return Ok(Route::provisional(&brokers)),
                (_, Some(broker)) => {
                    let why = absent::explain(broker);
                    let text = format!("the route of topic {topic} is unknown, because {why}");
                    return Err(Code::InternalServerError.because(text));
                }
                (Some(creator), None) => shares = self.create(topic, &brokers, creator).await?,
                (None, None) => {}
            }
        }
        if shares.is_empty() {
            return Err(no_topic(topic));
        }
        let config = self.any_config(topic, &shares).await;
        let (message_type, deduplicates) = match &config {
            Some(config) => (message_type(config), dedup::window(config).is_some()),
            None => previous.map_or((None, true), |it| (it.message_type, it.deduplicates)),
        };
        let mut route = Route::new(shares, message_type, is_complete, previous);
        (route.deduplicates, route.unknown) = (deduplicates, unknown);
        route.layout = config.map_or_else(|| previous?.layout.clone(), |it| Layout::of(&it));
        Ok(route)
    }

    /// Creates a topic whose shares are all replaceable in the broker groups that are up.
    pub(crate) async fn replace(&self, topic: &str, creator: &Caller) -> Result<()> {
        let brokers = self.creators(&self.template().await);
        self.create(topic, &brokers, creator).await.map(drop)
    }

    /// The broker groups that create topics. A member of this process knows better than a template.
    fn creators(&self, template: &[Share]) -> Vec<String> {
        let members = self.members();
        let remote = template.iter().map(|share| &*share.broker);
        let remote = remote.filter(|it| self.member(it).is_none());
        let local = members.iter().filter(|member| member.creates_topics());
        let all = remote.chain(local.map(|member| member.broker_name()));
        all.map(str::to_owned).collect()
    }

    /// The registered broker groups that create topics.
    async fn template(&self) -> Vec<Share> {
        let listed = self.listed(name::AUTO_CREATE_TOPIC).await;
        let mut shares = listed.unwrap_or_default().shares;
        shares.retain(|share| share.down_since.is_none());
        shares
    }

    /// `None` if no nameserver responds.
    async fn listed(&self, topic: &str) -> Option<Listed> {
        let nameservers = self.members().first()?.nameservers();
        if nameservers.is_empty() {
            return Some(Listed::default());
        }
        // A nameserver that has just restarted knows no topic, so the others are asked too.
        let request = Listing::request(topic);
        let outcomes =
            self.own
                .invoke_any(&nameservers, &request, RESPONSE_WITHIN, Listing::is_final);
        let listing = Listing::of(outcomes.await.into_iter().flat_map(|(_, it)| it))?;
        self.directory.update(&listing.route.broker_datas);
        let mut listed = Listed {
            shares: listing
                .route
                .queue_datas
                .iter()
                .map(Share::listed)
                .collect(),
            ..Listed::default()
        };
        let members = self.members();
        for (broker, group) in listing.absent {
            match &group.queues {
                // A member of this process knows its topics better.
                _ if self.member(&broker).is_some() => {}
                Some(queues) => listed.shares.push(Share::absent(queues, group.is_plain)),
                None if group.is_known => {}
                None => {
                    if members
                        .iter()
                        .any(|it| group.is_awaited_by(it.cluster_name()))
                    {
                        listed.unknown.push(broker.clone());
                    }
                    listed.remembered.push(broker);
                }
            }
        }
        Some(listed)
    }

    /// Adds the broker groups that have left the route, unless they confirm that the topic is gone.
    async fn with_unlisted(
        &self,
        topic: &str,
        mut listed: Listed,
        previous: Option<&Route>,
    ) -> Listed {
        let (shares, remembered) = (&mut listed.shares, &listed.remembered);
        let unlisted = previous.iter().flat_map(|route| &route.shares);
        let unlisted = unlisted.filter(|old| shares.iter().all(|new| new.broker != old.broker));
        let members = self.members();
        let unlisted = unlisted.filter(|old| {
            members
                .iter()
                .all(|it| it.retired_at(&old.broker) < Some(old.confirmed))
        });
        let checks = unlisted.map(|old| async move {
            let mut share = old.clone();
            let within = old
                .down_since
                .map_or(RESPONSE_WITHIN, |_| DOWN_RESPONSE_WITHIN);
            match self.config(topic, &old.broker, within).await {
                Ok(config) => return Some(Share::configured(&old.broker, &config)),
                Err(status) if status.code() == Code::TopicNotFound => return None,
                Err(_) => {}
            }
            let since = share.down_since.get_or_insert_with(Instant::now);
            let is_remembered = remembered.iter().any(|it| **it == *old.broker);
            // One that was absent, and is no longer mentioned, has been forgotten or renamed.
            (is_remembered || !old.is_absent && since.elapsed() < KEEP_DOWN_GROUP).then_some(share)
        });
        let kept = join_all(checks.collect::<Vec<_>>()).await;
        shares.extend(kept.into_iter().flatten());
        // A recent route knows what a nameserver has lost in its restart.
        let recent = previous.filter(|it| it.is_complete && it.built.elapsed() < STALE_AFTER);
        listed.unknown.retain(|broker| {
            shares.iter().all(|share| *share.broker != **broker)
                && recent.is_none_or(|it| it.unknown.contains(broker))
        });
        listed
    }

    /// Creates a topic in those of the broker groups that allow it.
    async fn create(
        &self,
        topic: &str,
        brokers: &[String],
        creator: &Caller,
    ) -> Result<Vec<Share>> {
        let header = EnsureTopicRequestHeader {
            topic: topic.to_owned(),
        };
        let request = RemotingCommand::request(request::RAFT_ENSURE_TOPIC).with_header(&header);
        let requests = brokers
            .iter()
            .map(|it| self.request(it, request.clone(), creator));
        let responses = join_all(requests.collect::<Vec<_>>()).await;
        let (mut shares, mut failure) = (Vec::new(), None);
        for (broker, response) in brokers.iter().zip(responses) {
            match response.and_then(decode_config) {
                Ok(config) => shares.push(Share::configured(broker, &config)),
                Err(status) if status.code() == Code::TopicNotFound => {}
                Err(status) => {
                    let cause = &status.message;
                    log_limited!(info, topic, broker, cause, "cannot auto-create a topic");
                    failure = Some(status);
                }
            }
        }
        match failure {
            Some(status) if shares.is_empty() => Err(status),
            _ => Ok(shares),
        }
    }

    fn local_topic(&self, topic: &str) -> Option<TopicConfig> {
        let config = self.members().iter().find_map(|member| member.topic(topic));
        config.as_deref().cloned()
    }

    async fn any_config(&self, topic: &str, shares: &[Share]) -> Option<TopicConfig> {
        if let Some(config) = self.local_topic(topic) {
            return Some(config);
        }
        let listed = shares.iter().filter(|share| share.down_since.is_none());
        let attempts =
            Vec::from_iter(listed.map(|it| self.config(topic, &it.broker, RESPONSE_WITHIN)));
        hedge::first_ok(attempts).await.ok()
    }

    async fn config(&self, topic: &str, broker: &str, within: Duration) -> Result<TopicConfig> {
        if let Some(member) = self.member(broker) {
            let missing = || Code::TopicNotFound.because(format!("{broker} lacks topic {topic}"));
            return member.topic(topic).as_deref().cloned().ok_or_else(missing);
        }
        let header = GetTopicConfigRequestHeader {
            topic: topic.to_owned(),
            lo: None,
        };
        let request = RemotingCommand::request(request::GET_TOPIC_CONFIG).with_header(&header);
        let deadline = Instant::now() + within;
        let response = self.directory.invoke(&self.own, broker, request, deadline);
        decode_config(status::check(response.await?)?)
    }
}

pub(super) fn no_topic(topic: &str) -> Status {
    Code::TopicNotFound.because(format!(
        "topic {topic} does not exist; create it with mqadmin updateTopic"
    ))
}

fn decode_config(response: RemotingCommand) -> Result<TopicConfig> {
    TopicConfig::from_json(&response.body.into_bytes()).map_err(malformed)
}

fn message_type(config: &TopicConfig) -> Option<MessageType> {
    MessageType::from_str_name(config.attributes.get("message.type")?)
}
