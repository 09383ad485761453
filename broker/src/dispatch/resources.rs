//! Where requests name their topics and consumer groups. Each function reads what the handler
//! reads: the same fields, or the body as the same type.

use raftmq_proto::body::{
    BatchAckMessageRequestBody, CreateTopicListRequestBody, HeartbeatData,
    LiteSubscriptionCtlRequestBody, LockBatchRequestBody, QueryAssignmentRequestBody,
    SetMessageRequestModeRequestBody, SubscriptionGroupConfig, SubscriptionGroupList, from_json,
};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::SendMessageRequestHeader;
use raftmq_proto::retention::{DeletedGroups, DeletedTopics};
use serde::de::DeserializeOwned;

use crate::base::access::Resource;

const GROUP_FIELDS: [&str; 5] = [
    "consumerGroup",
    "group",
    "groupName",
    "srcGroup",
    "destGroup",
];

fn body<'a, T: DeserializeOwned>(
    request: &RemotingCommand,
    named: impl FnOnce(T) -> Vec<Resource<'a>>,
) -> Vec<Resource<'a>> {
    from_json(&request.body.to_bytes()).map_or_else(|_| vec![Resource::Unreadable], named)
}

fn owned<'a>(group: String, topics: impl IntoIterator<Item = String>) -> Vec<Resource<'a>> {
    let topics = topics.into_iter().map(|it| Resource::Topic(it.into()));
    topics.chain([Resource::Group(group.into())]).collect()
}

/// For requests that any authenticated user may send, or that name a stored message.
pub(super) fn none(_: &RemotingCommand) -> Vec<Resource<'_>> {
    Vec::new()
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
    body(request, |list: CreateTopicListRequestBody| {
        let topics = list.topic_config_list.into_iter();
        Vec::from_iter(topics.map(|it| Resource::Topic(it.topic_name.into())))
    })
}

pub(super) fn deleted_topics(request: &RemotingCommand) -> Vec<Resource<'_>> {
    body(request, |list: DeletedTopics| {
        let topics = list.topic_list.into_iter();
        Vec::from_iter(topics.map(|it| Resource::Topic(it.into())))
    })
}

pub(super) fn deleted_groups(request: &RemotingCommand) -> Vec<Resource<'_>> {
    body(request, |list: DeletedGroups| {
        let groups = list.group_name_list.into_iter();
        Vec::from_iter(groups.map(|it| Resource::Group(it.into())))
    })
}

pub(super) fn group_config(request: &RemotingCommand) -> Vec<Resource<'_>> {
    body(request, |it: SubscriptionGroupConfig| {
        owned(it.group_name, [])
    })
}

pub(super) fn group_list(request: &RemotingCommand) -> Vec<Resource<'_>> {
    body(request, |list: SubscriptionGroupList| {
        let groups = list.group_config_list.into_iter();
        Vec::from_iter(groups.map(|it| Resource::Group(it.group_name.into())))
    })
}

pub(super) fn heartbeat(request: &RemotingCommand) -> Vec<Resource<'_>> {
    body(request, |heartbeat: HeartbeatData| {
        let consumers = heartbeat.consumer_data_set.into_iter();
        Vec::from_iter(consumers.flat_map(|consumer| {
            let topics = consumer.subscription_data_set.into_iter();
            owned(consumer.group_name, topics.map(|it| it.topic))
        }))
    })
}

pub(super) fn locks(request: &RemotingCommand) -> Vec<Resource<'_>> {
    body(request, |locks: LockBatchRequestBody| {
        let topics = locks.mq_set.into_iter().map(|queue| queue.topic);
        owned(locks.consumer_group, topics)
    })
}

pub(super) fn acks(request: &RemotingCommand) -> Vec<Resource<'_>> {
    body(request, |batch: BatchAckMessageRequestBody| {
        let acks = batch.acks.into_iter();
        Vec::from_iter(acks.flat_map(|ack| owned(ack.consumer_group, [ack.topic])))
    })
}

pub(super) fn assignment(request: &RemotingCommand) -> Vec<Resource<'_>> {
    body(request, |it: QueryAssignmentRequestBody| {
        owned(it.consumer_group, [it.topic])
    })
}

pub(super) fn request_mode(request: &RemotingCommand) -> Vec<Resource<'_>> {
    body(request, |it: SetMessageRequestModeRequestBody| {
        owned(it.consumer_group, [it.topic])
    })
}

/// For requests about a lite topic or a client of one.
pub(super) fn parent(request: &RemotingCommand) -> Vec<Resource<'_>> {
    let name = request.ext_fields.get("parentTopic").unwrap_or_default();
    [vec![Resource::Topic(name.into())], group(request)].concat()
}

pub(super) fn lite_subscriptions(request: &RemotingCommand) -> Vec<Resource<'_>> {
    body(request, |all: LiteSubscriptionCtlRequestBody| {
        let all = all.subscription_set.into_iter();
        Vec::from_iter(all.flat_map(|it| owned(it.group, [it.topic])))
    })
}
