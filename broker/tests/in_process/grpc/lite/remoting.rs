//! Remoting producers and consumers get no acknowledgement for what no lite group would receive.

use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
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
