//! What consumer groups read: topics (request 343), subscriptions (345), and topics that a group must not read (353).

use std::collections::BTreeMap;
use std::sync::Arc;

use raftmq_proto::body::{GroupForbidden, QuerySubscriptionResponseBody, TopicList};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    QuerySubscriptionByConsumerRequestHeader, QueryTopicsByConsumerRequestHeader,
    UpdateGroupForbiddenRequestHeader,
};
use raftmq_proto::message::name;
use raftmq_store::State;

use super::Admin;
use crate::base::request::{Outcome, PendingRequest, Refusal, header, json_response};
use crate::features::cluster::metadata_writer::{Change, FORBIDDEN, ban_key, is_forbidden};

/// The bit that marks a forbidden topic in the answer to `GET_ALL_SUBSCRIPTIONGROUP_CONFIG` (201). RocketMQ:
/// `PermName.INDEX_PERM_READ`.
const READ_BIT: i32 = 1 << 2;

impl Admin {
    /// Answers `QUERY_TOPICS_BY_CONSUMER` (343).
    pub(crate) fn topics_of_group(&self, pending: &PendingRequest) -> Outcome {
        let header: QueryTopicsByConsumerRequestHeader = pending.header()?;
        let topics = self.offsets.topics_of(&header.group);
        json_response(&TopicList {
            topic_list: topics.into_iter().collect(),
            broker_addr: Some(self.cx.addresses.leader().to_string()),
        })
    }

    /// Answers `QUERY_SUBSCRIPTION_BY_CONSUMER` (345).
    pub(crate) fn subscription(&self, pending: &PendingRequest) -> Outcome {
        let header: QuerySubscriptionByConsumerRequestHeader = pending.header()?;
        let topic = header.topic.unwrap_or_default();
        let registry = self.clients.registry();
        let group = registry.consumer_group(&header.group);
        json_response(&QuerySubscriptionResponseBody {
            subscription_data: group.and_then(|group| group.subscription(&topic).cloned()),
            group: Some(header.group),
            topic: Some(topic),
        })
    }

    /// Answers `UPDATE_AND_GET_GROUP_FORBIDDEN` (353).
    pub(crate) async fn forbid(&self, request: &RemotingCommand) -> Outcome {
        let header: UpdateGroupForbiddenRequestHeader = header(request)?;
        let (group, topic) = (header.group, header.topic);
        if let Some(readable) = header.readable
            && readable == is_forbidden(self.cx.state(), &group, &topic)
        {
            name::check_group(&group).map_err(Refusal::invalid)?;
            name::check_topic(&topic).map_err(Refusal::invalid)?;
            let op = FORBIDDEN.write(&ban_key(&group, &topic), (!readable).then_some(&()));
            self.cx.metadata.apply(vec![Change::Do(op)]).await?;
            tracing::info!(
                group,
                topic,
                readable,
                "read permission of a consumer group changed"
            );
        }
        let readable = !is_forbidden(self.cx.state(), &group, &topic);
        json_response(&GroupForbidden {
            group,
            topic,
            readable: Some(readable),
        })
    }
}

/// The changes by which a group that is deleted may read all topics again, should it be created anew.
pub(super) fn allow_all(state: &State, group: &str) -> Vec<Change> {
    let keys = FORBIDDEN.keys(state).into_iter();
    let of_group = keys.filter(|key| key.split_once('@').is_some_and(|(_, of)| of == group));
    let allow = |key: Arc<str>| Change::Do(FORBIDDEN.delete(&key));
    of_group.map(allow).collect()
}

/// All topics that groups must not read, by group and topic.
pub(super) fn forbidden_table(state: &State) -> BTreeMap<String, BTreeMap<String, i32>> {
    let mut table = BTreeMap::<String, BTreeMap<String, i32>>::new();
    for key in FORBIDDEN.keys(state) {
        if let Some((topic, group)) = key.split_once('@') {
            let topics = table.entry(group.to_owned()).or_default();
            topics.insert(topic.to_owned(), READ_BIT);
        }
    }
    table
}
