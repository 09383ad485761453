//! Long polls, attempts and renewal.

use std::time::{Duration, Instant};

use raftmq_grpc::v2::*;
use raftmq_proto::code::request;

use super::client::{code, message, plain, poll, resource, system};
use super::nodes::{Node, RENEWED_INVISIBLE, until};
use crate::calls::command;
use crate::time_targets::time_target;

fn renewed(ms: i64) -> ReceiveMessageRequest {
    ReceiveMessageRequest {
        auto_renew: true,
        ..poll(ms)
    }
}

#[tokio::test]
async fn no_call_needs_an_earlier_one() {
    let node = Node::single("").await;
    let key = |it: &mut SystemProperties| it.message_group = Some("key".into());
    node.create_topic("T", "+message.type=FIFO").await;
    node.client("1").await.send(message("m", key)).await;
    let received = node.client("2").await.receive(renewed(20_000)).await;
    assert_eq!(node.client("3").await.heartbeat().await.unwrap(), Code::Ok);
    let client = node.client("4").await;
    let request = client.request(ForwardMessageToDeadLetterQueueRequest {
        group: resource("g"),
        topic: resource("T"),
        receipt_handle: system(&received[0]).receipt_handle().to_owned(),
        ..ForwardMessageToDeadLetterQueueRequest::default()
    });
    let mut api = client.api();
    let forwarded = api.forward_message_to_dead_letter_queue(request).await;
    assert_eq!(code(&forwarded.unwrap().get_ref().status), Code::Ok);
    let mut dead = poll(20_000);
    dead.group = resource("other");
    dead.message_queue.as_mut().unwrap().topic = resource("%DLQ%g");
    assert_eq!(client.receive(dead).await[0].body, "m");
}

#[tokio::test]
async fn polls_may_be_short_and_end_before_the_deadline() {
    let node = Node::single("").await;
    let client = node.client("c").await;
    node.create_topic("T", "").await;
    for ms in [0, 300] {
        let began = Instant::now();
        assert_eq!(client.receive(poll(ms)).await, []);
        assert!(began.elapsed().as_millis() as i64 >= ms - 1);
        time_target("a short poll", began.elapsed(), 4000);
    }
    let mut request = client.request(poll(60_000));
    request.set_timeout(Duration::from_secs(2));
    assert_eq!(client.try_receive(request).await.0, Code::MessageNotFound);
    client.send(plain("m")).await;
    assert_eq!(client.receive(poll(0)).await.len(), 1);
}

#[tokio::test]
async fn renewal_keeps_the_handle_and_ends_with_the_connection() {
    let node = Node::single("").await;
    let (holder, other) = (node.client("holder").await, node.client("other").await);
    other.try_send(vec![plain("acked"), plain("lost")]).await;
    let held = holder.receive(renewed(20_000)).await;
    let longer = RENEWED_INVISIBLE.as_millis() as i64 + 1000;
    assert_eq!(other.receive(poll(longer)).await, []);
    assert_eq!(holder.ack(&held[0]).await, Code::Ok);
    assert_eq!(node.used("renewals"), 1);
    drop(holder);
    let again = other.receive_all(1).await.remove(0);
    assert_eq!(again.body, "lost");
    assert_eq!(system(&again).delivery_attempt(), 2);
}

#[tokio::test]
async fn a_terminating_consumer_releases_its_messages() {
    let node = Node::single("").await;
    let (holder, other) = (node.client("holder").await, node.client("other").await);
    other.send(plain("m")).await;
    assert_eq!(holder.receive(renewed(20_000)).await.len(), 1);
    let request = holder.request(NotifyClientTerminationRequest::default());
    let mut api = holder.api();
    api.notify_client_termination(request).await.unwrap();
    // The connection stays open, which alone would keep the renewal going.
    assert_eq!(other.receive_all(1).await[0].body, "m");
    assert_eq!(node.used("renewals"), 0);
}

#[tokio::test]
async fn a_repeated_attempt_gets_the_same_messages() {
    let node = Node::single("").await;
    let client = node.client("c").await;
    client.send(plain("m")).await;
    let attempt = |id: &str| ReceiveMessageRequest {
        attempt_id: Some(id.to_owned()),
        ..poll(0)
    };
    for _ in 0..2 {
        let received = client.receive(attempt("first")).await;
        assert_eq!(system(&received[0]).delivery_attempt(), 1);
    }
    assert_eq!(client.receive(attempt("second")).await, []);
}

#[tokio::test]
async fn a_cancelled_receive_costs_no_message_and_no_attempt() {
    let node = Node::single("").await;
    let client = node.client("c").await;
    node.create_topic("T", "").await;
    assert_eq!(client.receive(poll(0)).await, []);
    tokio::select! {
        received = client.receive(poll(60_000)) => panic!("{received:?}"),
        () = until("a long poll", async || node.used("pops") == 1) => {}
    }
    client.send(plain("m")).await;
    let received = client.receive_all(1).await;
    assert_eq!(system(&received[0]).delivery_attempt(), 1);
    until("no long poll", async || node.used("pops") == 0).await;
}

#[tokio::test]
async fn only_a_go_push_consumer_is_not_told_that_its_handle_is_outdated() {
    let node = Node::single("").await;
    let client = node.client("id").await;
    for (receive, language, expected) in [
        (renewed(20_000), "GO", Code::Ok),
        (renewed(20_000), "JAVA", Code::InvalidReceiptHandle),
        (poll(20_000), "GO", Code::InvalidReceiptHandle),
    ] {
        client.send(plain("m")).await;
        let skipped = client.receive(receive).await.remove(0);
        let fields = [("group", "g"), ("topic", "T"), ("queueId", "-1")];
        let reset = command(request::INVOKE_BROKER_TO_RESET_OFFSET, &fields);
        let reset = reset.with_field("timestamp", "-1");
        assert_eq!(
            node.remoting(reset.with_field("isForce", "true"))
                .await
                .code,
            0
        );
        let mut change = client.request(ChangeInvisibleDurationRequest {
            group: resource("g"),
            topic: resource("T"),
            receipt_handle: system(&skipped).receipt_handle().to_owned(),
            ..ChangeInvisibleDurationRequest::default()
        });
        let metadata = change.metadata_mut();
        metadata.insert("x-mq-language", language.parse().unwrap());
        let response = client.api().change_invisible_duration(change).await;
        assert_eq!(code(&response.unwrap().get_ref().status), expected);
        assert!(client.receive(poll(0)).await.is_empty());
    }
}

#[tokio::test]
async fn a_group_created_for_a_fifo_topic_orders_no_other() {
    let node = Node::single("").await;
    node.create_topic("F", "+message.type=FIFO").await;
    node.create_topic("T", "").await;
    let (client, mut of_fifo) = (node.client("id").await, poll(0));
    of_fifo.message_queue.as_mut().unwrap().topic = resource("F");
    assert!(client.receive(of_fifo).await.is_empty());
    let state = &node.broker.group().store().state;
    assert!(state.group("g").unwrap().consume_message_orderly);
    for body in ["0", "1", "2"] {
        client.send(plain(body)).await;
    }
    // A push consumer would work through a larger response serially.
    assert_eq!(client.receive(renewed(20_000)).await.len(), 1);
    assert_eq!(client.receive(poll(0)).await.len(), 2);
}
