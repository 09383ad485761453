//! Clients that outlive their topic or consumer group get no default in its place.

use raftmq_grpc::v2::*;
use raftmq_proto::body::SubscriptionGroupConfig;
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;

use super::{lite_group, parent, put_group};
use crate::calls::{command, delete_topic, heartbeat, pull_header, send_header};
use crate::grpc::client::{code, plain, poll};
use crate::grpc::nodes::Node;

fn delete_group() -> RemotingCommand {
    command(request::DELETE_SUBSCRIPTIONGROUP, &[("groupName", "g")])
}

/// The receive of a lite consumer that the front does not know, as after a reconnect.
async fn receive(node: &Node) -> (Code, usize) {
    let client = node.client("reconnected").await;
    let (status, messages) = client.try_receive(client.request(poll(0))).await;
    (status, messages.len())
}

#[tokio::test]
async fn a_former_lite_group_never_reads_the_whole_parent() {
    let node = parent("", &[]).await;
    node.fill(&["foreign"]).await;
    let mut unbound = SubscriptionGroupConfig::new("g");
    unbound.attributes = [("-lite.bind.topic".to_owned(), String::new())].into();
    node.succeeds(put_group(&unbound)).await;
    assert_eq!(receive(&node).await, (Code::Forbidden, 0));

    node.succeeds(put_group(&lite_group("g", &[]))).await;
    node.succeeds(delete_group()).await;
    node.succeeds(delete_group()).await;
    assert_eq!(receive(&node).await, (Code::ConsumerGroupNotFound, 0));
    node.succeeds(heartbeat("id")).await;
    assert!(node.broker.group().store().state.group("g").is_none());
    let pull = command(request::PULL_MESSAGE, &[]).with_header(&pull_header("T", 0));
    let missing = response::SUBSCRIPTION_GROUP_NOT_EXIST;
    assert_eq!(node.remoting(pull).await.code, missing);

    node.succeeds(put_group(&unbound)).await;
    assert_eq!(receive(&node).await, (Code::Forbidden, 0));
}

#[tokio::test]
async fn a_deleted_topic_is_auto_created_only_if_it_had_default_settings() {
    let node = Node::single("").await;
    node.until_lite().await;
    let mut send = command(request::SEND_MESSAGE_V2, &[]).with_body(b"m".to_vec());
    send_header("T", 0).encode_v2(&mut send.ext_fields);
    let client = node.client("c").await;
    for setting in ["message.type=LITE", "message.type=FIFO", "dedup.window=60"] {
        node.create_topic("T", &format!("+{setting}")).await;
        node.succeeds(delete_topic("T")).await;
        let rejected = node.remoting(send.clone()).await;
        assert_eq!(rejected.code, response::TOPIC_NOT_EXIST);
        assert!(rejected.remark.unwrap().contains(&setting[..12]));
        let rejected = client.try_send(vec![plain("m")]).await;
        assert_eq!(code(&rejected.status), Code::TopicNotFound);
    }
    node.create_topic("T", "").await;
    node.succeeds(delete_topic("T")).await;
    node.succeeds(send).await;
}
