//! Bad input gets a status with its cause, stays within the limits, and loses nothing.

use std::time::{Duration, SystemTime};

use raftmq_grpc::v2::*;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::client::{
    Client, code, consumer_settings, endpoint, message, millis, plain, poll, resource, system,
};
use super::messages::{BODY_MAX, gzipped};
use super::nodes::{Node, until};

#[tokio::test]
async fn invalid_messages_are_rejected_with_their_code() {
    let node = Node::single("").await;
    let client = node.client("c").await;
    let text = |text: &str| Some(text.to_owned());
    let with = |change: &dyn Fn(&mut SystemProperties)| message("m", change);
    let to = |topic| Message {
        topic: resource(topic),
        ..plain("m")
    };
    let sized = |bytes| Message {
        body: vec![0; bytes].into(),
        ..plain("m")
    };
    let user = |name: &str, value: &str| Message {
        user_properties: [(name.to_owned(), value.to_owned())].into(),
        ..plain("m")
    };
    let far = SystemTime::now() + Duration::from_secs(400 * 86_400);
    let cases = [
        (to("a b"), Code::IllegalTopic),
        (to("TBW102"), Code::IllegalTopic),
        (sized(0), Code::MessageBodyEmpty),
        (sized(BODY_MAX + 1), Code::MessageBodyTooLarge),
        (sized(2 * BODY_MAX), Code::MessageBodyTooLarge),
        (gzipped(&vec![0; BODY_MAX + 1]), Code::MessageBodyTooLarge),
        (
            with(&|it| it.set_body_encoding(Encoding::Gzip)),
            Code::MessageCorrupted,
        ),
        (user("DELAY", "3"), Code::IllegalMessagePropertyKey),
        (
            user("a", "b\u{2}DELAY\u{1}3"),
            Code::IllegalMessagePropertyKey,
        ),
        (
            user("a", &"b".repeat(16_384)),
            Code::MessagePropertiesTooLarge,
        ),
        (with(&|it| it.tag = text("a|b")), Code::IllegalMessageTag),
        (
            with(&|it| it.keys = vec![" ".into()]),
            Code::IllegalMessageKey,
        ),
        (with(&|it| it.message_id.clear()), Code::IllegalMessageId),
        (
            with(&|it| it.message_group = text(&"g".repeat(64))),
            Code::IllegalMessageGroup,
        ),
        (
            with(&|it| it.trace_context = text("\u{2}")),
            Code::BadRequest,
        ),
        (with(&|it| it.priority = Some(-1)), Code::BadRequest),
        (
            with(&|it| it.delivery_timestamp = Some(far.into())),
            Code::IllegalDeliveryTime,
        ),
        (
            with(&|it| it.lite_topic = text("a b")),
            Code::IllegalLiteTopic,
        ),
    ];
    let cases = cases.map(|(message, code)| (vec![message], code));
    let requests = [
        (vec![], Code::MessageCorrupted),
        (vec![plain("m"), to("U")], Code::MessageCorrupted),
        (vec![plain("m"), sized(0)], Code::MessageBodyEmpty),
        (vec![Message::default(); 100_000], Code::PayloadTooLarge),
    ];
    for (nth, (messages, expected)) in cases.into_iter().chain(requests).enumerate() {
        let status = client.try_send(messages).await.status;
        assert_eq!(code(&status), expected, "case {nth}: {status:?}");
    }
    client.send(plain("valid")).await;
    assert_eq!(client.receive_all(1).await[0].body, "valid");
    assert_eq!(client.receive(poll(0)).await, []);
    assert_eq!(node.used("large_request_bytes"), 0);
}

#[tokio::test]
async fn invalid_receives_are_rejected_with_their_code() {
    let node = Node::single("enablePropertyFilter=true").await;
    let client = node.client("c").await;
    client.send(plain("m")).await;
    let filter = |kind: FilterType, expression: &str| {
        Some(FilterExpression {
            r#type: kind.into(),
            expression: expression.to_owned(),
        })
    };
    let with = |change: &dyn Fn(&mut ReceiveMessageRequest)| {
        let mut request = poll(0);
        change(&mut request);
        request
    };
    let (invisible, bad_filter) = (Code::IllegalInvisibleTime, Code::IllegalFilterExpression);
    for (request, expected) in [
        (with(&|it| it.invisible_duration = millis(99)), invisible),
        (
            with(&|it| it.invisible_duration = millis(43_200_001)),
            invisible,
        ),
        (
            with(&|it| it.invisible_duration = millis(i64::MIN)),
            invisible,
        ),
        (with(&|it| it.batch_size = 0), Code::BadRequest),
        (poll(-1), Code::IllegalPollingTime),
        (with(&|it| it.group = None), Code::IllegalConsumerGroup),
        (
            with(&|it| it.filter_expression = filter(FilterType::Tag, "||")),
            bad_filter,
        ),
        (
            with(&|it| it.filter_expression = filter(FilterType::Sql, "a >")),
            bad_filter,
        ),
        (
            with(&|it| it.attempt_id = Some("a".repeat(1 << 20))),
            Code::PayloadTooLarge,
        ),
    ] {
        assert_eq!(
            client.try_receive(client.request(request)).await.0,
            expected
        );
    }
    let received = client.receive(with(&|it| it.batch_size = i32::MAX)).await;
    assert_eq!(system(&received[0]).delivery_attempt(), 1);
}

#[tokio::test]
async fn forged_foreign_and_expired_handles_change_nothing() {
    let node = Node::single("").await;
    let client = node.client("c").await;
    client.send(plain("m")).await;
    let first = client.receive_all(1).await.remove(0);
    let (handle, invalid) = (system(&first).receipt_handle(), Code::InvalidReceiptHandle);
    let forged = handle.replacen("600000", "600001", 1);
    for (group, handle) in [("g", ""), ("g", "junk"), ("g", &forged), ("other", handle)] {
        assert_eq!(code(&client.ack_as(group, &[handle]).await.status), invalid);
    }
    let rejected = (Code::IllegalInvisibleTime, handle.to_owned());
    assert_eq!(client.change(&first, 43_200_001).await, rejected);
    assert_eq!(client.change(&first, 0).await.0, Code::Ok);
    assert_eq!(client.ack(&first).await, invalid, "expired");
    let second = client.receive_all(1).await.remove(0);
    assert_eq!(client.ack(&first).await, invalid, "outdated");
    let handles = [system(&second).receipt_handle(), "junk", handle];
    let mixed = client.ack_as("g", &handles).await;
    let codes = [
        &mixed.status,
        &mixed.entries[0].status,
        &mixed.entries[1].status,
        &mixed.entries[2].status,
    ];
    assert_eq!(
        codes.map(code),
        [Code::MultipleResults, Code::Ok, invalid, invalid]
    );

    let commit = TransactionResolution::Commit;
    assert_eq!(
        client.end("0 0 a 1", commit).await,
        Code::InvalidTransactionId
    );
    assert_eq!(code(&client.recall("junk").await.status), Code::BadRequest);
}

#[tokio::test]
async fn unsupported_calls_are_rejected_by_name() {
    let node = Node::single("").await;
    assert_eq!(
        node.client("").await.heartbeat().await.unwrap(),
        Code::ClientIdRequired
    );
    let client = node.client("c").await;
    let ended = client.telemetry(Settings::default()).await.next().await;
    assert_eq!(ended.unwrap_err().code(), tonic::Code::InvalidArgument);
    let request = client.request(PullMessageRequest::default());
    let status = client.api().pull_message(request).await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::Unimplemented);
}

#[tokio::test]
async fn streams_that_never_read_are_closed_and_their_messages_released() {
    let node = Node::single("").await;
    let client = node.client("c").await;
    for _ in 0..6 {
        let body = vec![0; BODY_MAX].into();
        client.send(Message { body, ..plain("m") }).await;
    }
    let narrow = endpoint(node.grpc_port).initial_stream_window_size(1024);
    let deaf = Client::over(narrow.connect().await.unwrap(), "deaf");
    let mut unread = Vec::new();
    for _ in 0..6 {
        let request = deaf.request(poll(0));
        unread.push(deaf.api().receive_message(request).await.unwrap());
    }
    // Once 16 MiB are unsent, the connection gets no further messages.
    assert!(node.used("response_bytes") < 5 * BODY_MAX);
    for received in client.receive_all(6).await {
        assert_eq!(system(&received).delivery_attempt(), 1);
    }
    until("free memory", async || node.used("response_bytes") == 0).await;
    assert_eq!(node.used("connections"), 1);
}

/// 2 bytes each on the wire, and 32 in memory.
fn empty_addresses(count: usize) -> Option<Endpoints> {
    Some(Endpoints {
        addresses: vec![Address::default(); count],
        ..Endpoints::default()
    })
}

#[tokio::test]
async fn requests_are_limited_by_their_decoded_size() {
    let node = Node::single("").await;
    let client = node.client("c").await;
    let keys = message("m", |it| it.keys = vec![String::new(); 600_000]);
    let sent = client.try_send(vec![keys]).await;
    assert_eq!(code(&sent.status), Code::PayloadTooLarge);
    let route = client.request(QueryRouteRequest {
        topic: resource("T"),
        endpoints: empty_addresses(100_000),
    });
    let route = client.api().query_route(route).await.unwrap();
    assert_eq!(code(&route.get_ref().status), Code::PayloadTooLarge);
    let settings = Settings {
        access_point: empty_addresses(100_000),
        ..consumer_settings()
    };
    let ended = client.telemetry(settings).await.next().await.unwrap_err();
    assert!(ended.message().contains("too many fields"), "{ended}");

    let mut largest = message("m", |it| it.keys = vec!["key".to_owned(); 16]);
    largest.user_properties = (0..128).map(|n| (n.to_string(), "v".to_owned())).collect();
    let sent = client.try_send(vec![largest; 1024]).await;
    assert_eq!(code(&sent.status), Code::Ok);
}

#[tokio::test]
async fn a_long_poll_is_charged_for_what_it_keeps() {
    let node = Node::single("").await;
    let client = node.client("c").await;
    node.create_topic("T", "").await;
    let (mut padded, mut filtered) = (poll(60_000), poll(60_000));
    let queue = padded.message_queue.as_mut().unwrap();
    queue.broker.as_mut().unwrap().endpoints = empty_addresses(20_000);
    filtered.filter_expression = Some(FilterExpression {
        expression: "t".repeat(50_000),
        ..FilterExpression::default()
    });
    let charged = async {
        until("two long polls", async || node.used("pops") == 2).await;
        node.used("small_request_bytes") + node.used("large_request_bytes")
    };
    tokio::select! {
        _ = client.receive(padded) => panic!("ended"),
        _ = client.receive(filtered) => panic!("ended"),
        bytes = charged => assert!((150_000..151_000).contains(&bytes), "{bytes}"),
    }
}

/// An HTTP/2 frame.
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = &(payload.len() as u32).to_be_bytes()[1..];
    [length, &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

fn send_headers() -> Vec<u8> {
    let literal = |name: &str, value: &str| {
        let (name, value) = (name.as_bytes(), value.as_bytes());
        [&[0, name.len() as u8], name, &[value.len() as u8], value].concat()
    };
    [
        literal(":method", "POST"),
        literal(":scheme", "http"),
        // As the Python SDK sends it when it has several addresses.
        literal(":authority", "127.0.0.1:1,127.0.0.2:1"),
        literal(":path", "/apache.rocketmq.v2.MessagingService/SendMessage"),
        literal("x-mq-client-id", "slow"),
    ]
    .concat()
}

#[tokio::test]
async fn a_response_waits_for_the_end_of_its_request() {
    const HEADERS: u8 = 1;
    const RESET: u8 = 3;
    let node = Node::single("").await;
    let mut socket = TcpStream::connect(("127.0.0.1", node.grpc_port))
        .await
        .unwrap();
    let (mut read, mut write) = socket.split();
    let request = [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
        frame(4, 0, 0, &[]),
        frame(HEADERS, 4, 1, &send_headers()),
        frame(0, 0, 1, &[0; 5]),
    ];
    write.write_all(&request.concat()).await.unwrap();
    let mut first_of_stream = std::pin::pin!(async {
        loop {
            let mut head = [0; 9];
            read.read_exact(&mut head).await.unwrap();
            let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
            read.read_exact(&mut vec![0; length as usize])
                .await
                .unwrap();
            if [HEADERS, RESET].contains(&head[3]) {
                return head[3];
            }
        }
    });
    let early = tokio::time::timeout(Duration::from_millis(300), &mut first_of_stream);
    assert!(early.await.is_err());
    write.write_all(&frame(0, 1, 1, &[])).await.unwrap();
    assert_eq!(first_of_stream.await, HEADERS);
}

#[tokio::test]
async fn requests_that_never_arrive_are_bounded_and_spare_small_ones() {
    let node = Node::single("").await;
    let prefix = [&[0][..], &(BODY_MAX as u32).to_be_bytes()].concat();
    let mut bytes = [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
        frame(4, 0, 0, &[]),
    ]
    .concat();
    for stream in (1..200).step_by(2) {
        bytes.extend(frame(1, 4, stream, &send_headers()));
        bytes.extend(frame(0, 0, stream, &prefix));
    }
    let mut slow = TcpStream::connect(("127.0.0.1", node.grpc_port))
        .await
        .unwrap();
    slow.write_all(&bytes).await.unwrap();
    let used = || node.used("large_request_bytes");
    until("a full quota", async || used() == 24 * BODY_MAX).await;
    node.client("c").await.send(plain("small")).await;
    until("the timeout", async || used() == 0).await;
}
