//! Remoting producers and consumers get no acknowledgement for what no lite group would receive.

use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::message::batch::{BatchItem, encode_batch};
use raftmq_proto::message::id::parse_offset_message_id;

use super::parent;
use crate::calls::{command, send_header};

/// `properties` has `=` and `;` for the separators.
pub(super) fn send(topic: &str, properties: &str) -> RemotingCommand {
    let mut header = send_header(topic, 0);
    header.properties = Some(properties.replace('=', "\u{1}").replace(';', "\u{2}"));
    let mut request = command(request::SEND_MESSAGE_V2, &[]).with_body(b"m".to_vec());
    header.encode_v2(&mut request.ext_fields);
    request
}

#[tokio::test]
async fn nothing_enters_the_retry_topic_of_a_lite_group_or_passes_a_read_ban() {
    let node = parent("", &[]).await;
    let stored = node.succeeds(send("T", "__LITE_TOPIC=a")).await;
    let (_, position) = parse_offset_message_id(stored.ext_fields.get("msgId").unwrap()).unwrap();
    let send_back = |level| {
        let fields = [("group", "g"), ("delayLevel", level)];
        command(request::CONSUMER_SEND_MSG_BACK, &fields).with_field("offset", position.to_string())
    };
    for request in [send_back("1"), send("%RETRY%g", "")] {
        assert_eq!(node.remoting(request).await.code, response::MESSAGE_ILLEGAL);
    }
    node.succeeds(send_back("-1")).await;
    let ban = [("group", "g"), ("topic", "T"), ("readable", "false")];
    node.succeeds(command(request::UPDATE_AND_GET_GROUP_FORBIDDEN, &ban))
        .await;
    assert_eq!(
        node.remoting(send_back("-1")).await.code,
        response::NO_PERMISSION
    );
}

/// A batch with one message for each of these encoded properties.
fn batch(properties: &[&str]) -> RemotingCommand {
    let items = properties.iter().map(|it| BatchItem {
        flag: 0,
        body: b"m",
        properties: it.replace('=', "\u{1}").into(),
    });
    let mut request = send("T", "").with_body(encode_batch(&Vec::from_iter(items)).unwrap());
    request.code = request::SEND_BATCH_MESSAGE;
    request
}

#[tokio::test]
async fn a_message_without_a_name_is_rejected() {
    let node = parent("", &[]).await;
    for request in [
        send("T", ""),
        send("T", "DELAY=1"),
        batch(&["__LITE_TOPIC=a", ""]),
    ] {
        assert_eq!(node.remoting(request).await.code, response::MESSAGE_ILLEGAL);
    }
    assert_eq!(node.broker.group().store().state.next_offset("T", 0), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn names_count_toward_the_limit_before_they_are_indexed() {
    let node = parent("enableLmqQuota=true\nmaxLmqConsumeQueueNum=4", &[]).await;
    let names = Vec::from_iter((0..20).map(|it| format!("__LITE_TOPIC=n{it}")));
    let names = Vec::from_iter(names.iter().map(String::as_str));
    let rejected = node.remoting(batch(&names[..5])).await;
    assert_eq!(rejected.code, response::LMQ_QUOTA_EXCEEDED);
    node.succeeds(send("T", "__LITE_TOPIC=later;DELAY=18"))
        .await;
    // Sends to one name do not use up the room.
    for _ in 0..10 {
        node.succeeds(send("T", "__LITE_TOPIC=busy")).await;
    }
    let sends = names.iter().map(|it| node.remoting(send("T", it)));
    let responses = futures::future::join_all(sends).await;
    assert_eq!(responses.iter().filter(|it| it.code == 0).count(), 2);
}
