//! Where requests name their topics and consumer groups. A body that cannot be read names nothing;
//! its handler rejects it.

use raftmq_proto::body::{
    BatchAckMessageRequestBody, CreateTopicListRequestBody, HeartbeatData, LockBatchRequestBody,
    QueryAssignmentRequestBody, SubscriptionGroupConfig, SubscriptionGroupList, from_json,
};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::SendMessageRequestHeader;
use serde::de::DeserializeOwned;

use crate::base::access::Resource;

const GROUP_FIELDS: [&str; 5] = [
    "consumerGroup",
    "group",
    "groupName",
    "srcGroup",
    "destGroup",
];

fn body<T: DeserializeOwned + Default>(request: &RemotingCommand) -> T {
    from_json(&request.body.to_bytes()).unwrap_or_default()
}

fn owned<'a>(group: String, topics: impl IntoIterator<Item = String>) -> Vec<Resource<'a>> {
    let topics = topics.into_iter().map(|it| Resource::Topic(it.into()));
    topics.chain([Resource::Group(group.into())]).collect()
}

pub(super) fn cluster(_: &RemotingCommand) -> Vec<Resource<'_>> {
    vec![Resource::Cluster]
}

pub(super) fn topic(request: &RemotingCommand) -> Vec<Resource<'_>> {
    let is_short = SendMessageRequestHeader::is_v2(request.code);
    let name = request.ext_fields.get(if is_short { "b" } else { "topic" });
    Vec::from_iter(name.map(|name| Resource::Topic(name.into())))
}

pub(super) fn group(request: &RemotingCommand) -> Vec<Resource<'_>> {
    let names = GROUP_FIELDS
        .iter()
        .filter_map(|it| request.ext_fields.get(it));
    names.map(|name| Resource::Group(name.into())).collect()
}

pub(super) fn both(request: &RemotingCommand) -> Vec<Resource<'_>> {
    [topic(request), group(request)].concat()
}

/// For requests that get messages: exactly the two fields that their handlers read.
pub(super) fn received(request: &RemotingCommand) -> Vec<Resource<'_>> {
    let field = |name| request.ext_fields.get(name).unwrap_or_default().into();
    vec![
        Resource::Topic(field("topic")),
        Resource::Group(field("consumerGroup")),
    ]
}

pub(super) fn topic_list(request: &RemotingCommand) -> Vec<Resource<'_>> {
    let topics = body::<CreateTopicListRequestBody>(request).topic_config_list;
    let named = topics.into_iter().map(|it| it.topic_name.into());
    named.map(Resource::Topic).collect()
}

pub(super) fn group_config(request: &RemotingCommand) -> Vec<Resource<'_>> {
    owned(body::<SubscriptionGroupConfig>(request).group_name, [])
}

pub(super) fn group_list(request: &RemotingCommand) -> Vec<Resource<'_>> {
    let groups = body::<SubscriptionGroupList>(request).group_config_list;
    let named = groups.into_iter().map(|it| it.group_name.into());
    named.map(Resource::Group).collect()
}

pub(super) fn heartbeat(request: &RemotingCommand) -> Vec<Resource<'_>> {
    let consumers = body::<HeartbeatData>(request).consumer_data_set.into_iter();
    let each = consumers.flat_map(|consumer| {
        let topics = consumer.subscription_data_set.into_iter();
        owned(consumer.group_name, topics.map(|it| it.topic))
    });
    each.collect()
}

pub(super) fn locks(request: &RemotingCommand) -> Vec<Resource<'_>> {
    let locks: LockBatchRequestBody = body(request);
    let topics = locks.mq_set.into_iter().map(|queue| queue.topic);
    owned(locks.consumer_group, topics)
}

pub(super) fn acks(request: &RemotingCommand) -> Vec<Resource<'_>> {
    let acks = body::<BatchAckMessageRequestBody>(request).acks.into_iter();
    acks.flat_map(|ack| owned(ack.consumer_group, [ack.topic]))
        .collect()
}

/// The bodies of assignment queries and of request modes use the same two names.
pub(super) fn assignment(request: &RemotingCommand) -> Vec<Resource<'_>> {
    let named: QueryAssignmentRequestBody = body(request);
    owned(named.consumer_group, [named.topic])
}
