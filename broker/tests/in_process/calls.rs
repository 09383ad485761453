//! Requests as clients send them.

use raftmq_proto::body::{
    ConsumerData, ConsumerListBody, CreateTopicListRequestBody, HeartbeatData, SubscriptionData,
    TopicConfig,
};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    GetConsumerListByGroupRequestHeader, Header, IS_PROGRESS_FIELD, PullMessageRequestHeader,
    PullMessageResponseHeader, QueryConsumerOffsetRequestHeader, SendMessageRequestHeader,
    UpdateConsumerOffsetRequestHeader,
};
use raftmq_proto::message::pull_sys_flag::SUBSCRIPTION;

use crate::support::Member;

pub(crate) fn send_header(topic: &str, queue_id: i32) -> SendMessageRequestHeader {
    SendMessageRequestHeader {
        producer_group: "p".to_owned(),
        topic: topic.to_owned(),
        default_topic: "TBW102".to_owned(),
        default_topic_queue_nums: 4,
        queue_id,
        properties: Some("TAGS\u{1}a\u{2}UNIQ_KEY\u{1}KEY\u{2}".to_owned()),
        ..SendMessageRequestHeader::default()
    }
}

pub(crate) fn pull_header(topic: &str, offset: i64) -> PullMessageRequestHeader {
    PullMessageRequestHeader {
        consumer_group: "g".to_owned(),
        topic: topic.to_owned(),
        queue_offset: offset,
        max_msg_nums: 32,
        sys_flag: SUBSCRIPTION,
        subscription: Some("*".to_owned()),
        ..PullMessageRequestHeader::default()
    }
}

pub(crate) async fn send(
    member: &Member,
    topic: &str,
    queue_id: i32,
    body: Vec<u8>,
) -> RemotingCommand {
    let mut command = RemotingCommand::request(request::SEND_MESSAGE_V2).with_body(body);
    send_header(topic, queue_id).encode_v2(&mut command.ext_fields);
    member.ask(command).await
}

pub(crate) async fn pull(
    member: &Member,
    header: &PullMessageRequestHeader,
) -> (RemotingCommand, PullMessageResponseHeader) {
    let answer = member
        .ask(RemotingCommand::request(request::PULL_MESSAGE).with_header(header))
        .await;
    let header = PullMessageResponseHeader::decode(&answer.ext_fields).unwrap_or_default();
    (answer, header)
}

pub(crate) async fn query(member: &Member, zero: Option<bool>) -> (i32, Option<String>) {
    let header = QueryConsumerOffsetRequestHeader {
        consumer_group: "g".to_owned(),
        topic: "T".to_owned(),
        queue_id: 0,
        set_zero_if_not_found: zero,
    };
    let answer = member
        .ask(RemotingCommand::request(request::QUERY_CONSUMER_OFFSET).with_header(&header))
        .await;
    (
        answer.code,
        answer.ext_fields.get("offset").map(str::to_owned),
    )
}

/// The request by which group g saves its offset in a queue of topic T.
pub(crate) fn save(queue_id: i32, offset: i64) -> RemotingCommand {
    let header = UpdateConsumerOffsetRequestHeader {
        consumer_group: "g".to_owned(),
        topic: "T".to_owned(),
        queue_id,
        commit_offset: offset,
    };
    RemotingCommand::request(request::UPDATE_CONSUMER_OFFSET)
        .with_header(&header)
        .with_field(IS_PROGRESS_FIELD, "true")
}

pub(crate) async fn update(member: &Member, offset: i64) -> i32 {
    member.ask(save(0, offset)).await.code
}

/// The heartbeat of a client that consumes topic T in group g.
pub(crate) fn heartbeat(client: &str) -> RemotingCommand {
    let subscription = SubscriptionData::of_tags("T", "*", 1).unwrap();
    let data = HeartbeatData {
        client_id: client.to_owned(),
        consumer_data_set: vec![ConsumerData {
            group_name: "g".to_owned(),
            subscription_data_set: vec![subscription],
            ..ConsumerData::default()
        }],
        ..HeartbeatData::default()
    };
    RemotingCommand::request(request::HEART_BEAT).with_body(data.to_json())
}

/// The clients of a consumer group.
pub(crate) async fn consumer_ids(member: &Member, group: &str) -> Vec<String> {
    let header = GetConsumerListByGroupRequestHeader {
        consumer_group: group.to_owned(),
    };
    let request = RemotingCommand::request(request::GET_CONSUMER_LIST_BY_GROUP);
    let answer = member.ask(request.with_header(&header)).await;
    let list = ConsumerListBody::from_json(&answer.body.into_bytes()).unwrap();
    list.consumer_id_list
}

/// A request with these header fields.
pub(crate) fn command(code: i32, fields: &[(&str, &str)]) -> RemotingCommand {
    let with =
        |command: RemotingCommand, (key, value): &(&str, &str)| command.with_field(key, value);
    fields.iter().fold(RemotingCommand::request(code), with)
}

pub(crate) fn create_topics(
    names: impl IntoIterator<Item = impl Into<String>>,
    queues: i32,
) -> RemotingCommand {
    let topic = |name| TopicConfig::new(name, queues, 6);
    let body = CreateTopicListRequestBody {
        topic_config_list: names.into_iter().map(topic).collect(),
    };
    command(request::UPDATE_AND_CREATE_TOPIC_LIST, &[]).with_body(body.to_json())
}

pub(crate) fn delete_topic(topic: &str) -> RemotingCommand {
    command(request::DELETE_TOPIC_IN_BROKER, &[("topic", topic)])
}

pub(crate) async fn succeeds(member: &Member, request: RemotingCommand) {
    let response = member.ask(request).await;
    assert_eq!(response.code, 0, "{:?}", response.remark);
}
