//! Permissions on a parent hold for the requests that reach it indirectly.

use raftmq_proto::body::{CreateTopicListRequestBody, TopicConfig};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;

use super::{lite_group, put_group};
use crate::access::{ENFORCED, policy, signed, user_requests};
use crate::calls::command;
use crate::grpc::nodes::Node;

const DENIED: i32 = response::NO_PERMISSION;

fn set(attribute: &str, value: &str) -> RemotingCommand {
    let mut topic = TopicConfig::new("T", 1, 6);
    topic.attributes = [(format!("+{attribute}"), value.to_owned())].into();
    let topic_config_list = vec![topic];
    let topics = CreateTopicListRequestBody { topic_config_list }.to_json();
    command(request::UPDATE_AND_CREATE_TOPIC_LIST, &[]).with_body(topics)
}

/// The parent `T`, and the user `app`.
async fn secured(entry: &str) -> Node {
    let node = Node::single(ENFORCED).await;
    node.until_lite().await;
    node.succeeds(signed("root", set("message.type", "LITE")))
        .await;
    for request in user_requests("app", &[entry]) {
        node.succeeds(request).await;
    }
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shorter_expiration_needs_delete() {
    let node = secured("Allow Create Topic:T").await;
    let expiration = "lite.topic.expiration";
    for (user, attribute, value, expected) in [
        ("app", expiration, "60", DENIED),
        ("root", expiration, "60", 0),
        ("app", expiration, "90", 0),
        ("app", expiration, "89", DENIED),
        ("app", "message.type", "NORMAL", 0),
        ("app", expiration, "15", 0),
        ("app", "message.type", "LITE", DENIED),
    ] {
        let response = node.remoting(signed(user, set(attribute, value))).await;
        assert_eq!(response.code, expected, "{user}: {attribute}={value}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lite_group_gives_no_access_to_its_parent() {
    let node = secured("Allow All Group:*").await;
    let info = command(
        request::GET_LITE_GROUP_INFO,
        &[("group", "g"), ("topK", "9")],
    );
    let bind = |group| put_group(&lite_group(group, &[]));
    node.succeeds(signed("root", bind("g"))).await;
    for request in [bind("other"), info.clone()] {
        assert_eq!(node.remoting(signed("app", request)).await.code, DENIED);
    }
    node.succeeds(policy("app", &["Allow Sub Topic:T"])).await;
    for request in [bind("other"), info] {
        node.succeeds(signed("app", request)).await;
    }
}
