//! Messages between the two protocols, and their types.

use std::io::Read as _;
use std::time::Instant;

use flate2::Compression;
use flate2::read::GzEncoder;
use futures::future::join_all;
use raftmq_grpc::v2::*;
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::SendMessageRequestHeader;
use raftmq_proto::message::compression::compress_zlib;
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::message::{properties, sys_flag};

use super::client::{code, message, plain, resource, system};
use super::nodes::Node;
use crate::calls::{pull_header, send_header};
use crate::quotas::quota;
use crate::support::until;

pub(super) const BODY_MAX: usize = 4 * 1024 * 1024;

pub(super) fn gzipped(body: &[u8]) -> Message {
    let mut packed = Vec::new();
    let mut encoder = GzEncoder::new(body, Compression::fast());
    encoder.read_to_end(&mut packed).unwrap();
    Message {
        body: packed.into(),
        ..message("gzip", |it| it.set_body_encoding(Encoding::Gzip))
    }
}

#[tokio::test]
async fn a_grpc_message_reaches_both_protocols_with_all_its_properties() {
    let node = Node::single("").await;
    node.create_topic("T", "").await;
    let client = node.client("c").await;
    let mut sent = gzipped(b"abc");
    sent.user_properties.insert("colour".into(), "grün".into());
    let own = sent.system_properties.as_mut().unwrap();
    (own.tag, own.keys) = (Some("tag".into()), vec!["k1".into(), "k2".into()]);
    (own.message_group, own.trace_context) = (Some("key".into()), Some("trace".into()));
    own.born_host = "host".into();
    own.born_timestamp = Some(Timestamp {
        seconds: 1,
        nanos: 2_000_000,
    });
    client.send(sent.clone()).await;

    let pull = RemotingCommand::request(request::PULL_MESSAGE).with_header(&pull_header("T", 0));
    let bytes = node.remoting(pull).await.body.into_bytes();
    let record = RecordRef::parse(&bytes).unwrap();
    assert_eq!((record.body(), record.sys_flag()), (&b"abc"[..], 0));
    assert_eq!(record.born_timestamp(), 1002);
    let stored = ["TAGS", "KEYS", "UNIQ_KEY", "__SHARDINGKEY", "colour"];
    let stored = stored.map(|name| record.property(name).unwrap());
    assert_eq!(stored, ["tag", "k1 k2", "gzip", "key", "grün"]);

    let received = client.receive_all(1).await.remove(0);
    let got = system(&received).clone();
    let expected = SystemProperties {
        body_digest: Some(Digest {
            r#type: DigestType::Md5.into(),
            checksum: "900150983CD24FB0D6963F7D28E17F72".into(),
        }),
        body_encoding: Encoding::Identity.into(),
        message_type: MessageType::Fifo.into(),
        queue_offset: Some(0),
        delivery_attempt: Some(1),
        store_host: node.broker.address().to_string(),
        store_timestamp: got.store_timestamp,
        receipt_handle: got.receipt_handle.clone(),
        ..system(&sent).clone()
    };
    assert_eq!(got, expected);
    let names = Vec::from_iter(received.user_properties.keys());
    assert_eq!(names, ["TRACE_CONTEXT", "__SHARDINGKEY", "colour"]);
}

#[tokio::test]
async fn large_and_compressed_bodies_are_delivered_uncompressed() {
    let node = Node::single("").await;
    node.create_topic("T", "").await;
    let (client, body) = (node.client("c").await, vec![7; BODY_MAX]);
    let packed = compress_zlib(&body, 1);
    let mut send = RemotingCommand::request(request::SEND_MESSAGE_V2).with_body(packed);
    let header = SendMessageRequestHeader {
        sys_flag: sys_flag::COMPRESSED,
        properties: Some(properties::encode([("TAGS", "t"), ("user", "value")])),
        ..send_header("T", 0)
    };
    header.encode_v2(&mut send.ext_fields);
    // Decompressed, they exceed one response, so the third is released and popped again.
    for _ in 0..3 {
        assert_eq!(node.remoting(send.clone()).await.code, 0);
    }
    let largest = Message {
        body: body.clone().into(),
        ..plain("largest")
    };
    client.send(largest).await;
    for received in client.receive_all(4).await {
        let got = system(&received);
        assert!(received.body == body);
        assert_eq!(got.body_encoding(), Encoding::Identity);
        assert_eq!(got.delivery_attempt(), 1);
        if got.message_id != "largest" {
            assert_eq!(
                (got.tag(), &*received.user_properties["user"]),
                ("t", "value")
            );
        }
    }
}

#[tokio::test]
async fn the_messages_of_one_request_are_stored_in_order() {
    let node = Node::single("").await;
    let client = node.client("c").await;
    let sent = client.try_send(vec![plain("a"), plain("b")]).await;
    let receipts = Vec::from_iter(sent.entries.iter().map(|it| (&*it.message_id, it.offset)));
    assert_eq!(receipts, [("a", 0), ("b", 1)]);
    let bodies = client.receive_all(2).await.into_iter().map(|it| it.body);
    assert_eq!(bodies.collect::<Vec<_>>(), ["a", "b"]);
}

#[tokio::test]
async fn the_check_of_message_types_can_be_turned_off() {
    let node = Node::single("enableTopicMessageTypeCheck=false").await;
    node.create_topic("T", "+message.type=FIFO").await;
    let sent = node.client("c").await.try_send(vec![plain("normal")]).await;
    assert_eq!(code(&sent.status), Code::Ok);
}

#[tokio::test]
async fn only_a_message_type_that_an_operator_set_is_checked() {
    let node = Node::single("").await;
    node.create_topic("Fifo", "+message.type=FIFO").await;
    let client = node.client("c").await;
    let of_each_type = [
        plain("normal"),
        message("fifo", |it| it.message_group = Some("key".into())),
        message("delay", |it| {
            it.delivery_timestamp = Some(Timestamp::default())
        }),
        message("half", |it| it.set_message_type(MessageType::Transaction)),
    ];
    for message in of_each_type {
        client.send(message.clone()).await;
        let expected = match message.body == "fifo" {
            true => Code::Ok,
            false => Code::MessagePropertyConflictWithType,
        };
        let topic = resource("Fifo");
        let sent = client.try_send(vec![Message { topic, ..message }]).await;
        assert_eq!(code(&sent.status), expected);
    }
    for (topic, types) in [("T", vec![1, 2, 3, 4]), ("Fifo", vec![2])] {
        let route = client.route(topic).await;
        assert_eq!(route.message_queues[0].accept_message_types, types);
    }
}

/// The leader has room to delay only seven of these rejections.
#[tokio::test(flavor = "multi_thread")]
async fn a_flood_over_a_quota_gets_no_early_rejection() {
    let node = Node::single("").await;
    node.create_topic("T", "").await;
    let closed = || node.remoting(quota("Topic:T", "sendBytes", "0"));
    until("the quota", async || closed().await.code == 0).await;
    let client = node.client("c").await;
    let flood = (0..16).map(async |_| {
        let mut large = plain("large");
        large.body = vec![0; 1 << 20].into();
        let began = Instant::now();
        let code = code(&client.try_send(vec![large]).await.status);
        (code, began.elapsed().as_secs() >= 1)
    });
    assert_eq!(join_all(flood).await, [(Code::TooManyRequests, true); 16]);
}
