//! Several broker groups behind one front, and one broker group behind several.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use raftmq_grpc::v2::settings::PubSub;
use raftmq_grpc::v2::telemetry_command::Command;
use raftmq_grpc::v2::*;
use raftmq_proto::body::{
    ConsumerConnection, HeartbeatData, MessageModel, SubscriptionGroupConfig,
};
use raftmq_proto::code::request;
use raftmq_proto::header::SendMessageRequestHeader;

use super::client::{
    code, consumer_settings, mapped_endpoints, message, plain, poll, resource, system,
};
use super::nodes::{Cluster, Node, until};
use crate::calls::{command, heartbeat, send_header};
use crate::ports::free_ports;
use crate::support::{silent_port, within};

fn keyed(key: u32) -> Message {
    let key = key.to_string();
    message(&key, |it| it.message_group = Some(key.clone()))
}

/// Sends as a remoting producer without a route does. Returns the remark of a rejection.
async fn rejection(node: &Node, topic: &str) -> String {
    let header = SendMessageRequestHeader {
        default_topic: "TBW102".to_owned(),
        default_topic_queue_nums: 1,
        ..send_header(topic, 0)
    };
    let send = command(request::SEND_MESSAGE, &[]).with_header(&header);
    let response = node.remoting(send.with_body("m")).await;
    response
        .remark
        .filter(|_| response.code != 0)
        .unwrap_or_default()
}

/// The broker group in a receipt handle.
pub(super) fn broker_of(message: &Message) -> &str {
    system(message).receipt_handle().split(' ').nth(5).unwrap()
}

#[tokio::test]
async fn a_send_creates_the_topic_in_all_groups_and_routes_repeat_the_endpoints() {
    let cluster = Cluster::start(1, "").await;
    let client = cluster.a.client("c").await;
    client.send(plain("m")).await;
    let queues = client.route("T").await.message_queues;
    let brokers = Vec::from_iter(queues.iter().map(|it| it.broker.clone().unwrap()));
    let names = Vec::from_iter(brokers.iter().map(|broker| &*broker.name));
    assert_eq!(names, ["a", "a", "b", "b"]);
    assert!(brokers.iter().all(|it| it.endpoints == mapped_endpoints()));
    let other = cluster.b[0].client("c").await;
    assert_eq!(other.route("T").await.message_queues, queues);

    let request = client.request(QueryAssignmentRequest {
        topic: resource("T"),
        group: resource("g"),
        endpoints: mapped_endpoints(),
    });
    let response = client.api().query_assignment(request).await.unwrap();
    let assigned = response.into_inner().assignments.into_iter();
    let assigned = assigned.flat_map(|it| it.message_queue);
    let assigned = Vec::from_iter(assigned.map(|it| (it.id, it.broker.unwrap())));
    assert_eq!(
        assigned,
        [(-1, brokers[0].clone()), (-1, brokers[2].clone())]
    );
}

#[tokio::test]
async fn only_a_send_creates_a_topic_and_a_waiting_consumer_gets_the_message() {
    let cluster = Cluster::start(1, "").await;
    let nodes = [&cluster.a, &cluster.b[0]];
    let (consumer, producer) = (nodes[0].client("c").await, nodes[1].client("p").await);
    let orderly = SubscriptionGroupConfig {
        consume_message_orderly: true,
        ..SubscriptionGroupConfig::new("g")
    };
    let create = command(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[]);
    assert_eq!(
        nodes[1]
            .remoting(create.with_body(orderly.to_json()))
            .await
            .code,
        0
    );
    assert_eq!(consumer.route("T").await.message_queues.len(), 2);
    // SDKs decide at their start whether they consume in order.
    let settings = consumer
        .telemetry(consumer_settings())
        .await
        .settings()
        .await;
    assert!(matches!(settings.pub_sub, Some(PubSub::Subscription(it)) if it.fifo()));
    assert_eq!(consumer.receive(poll(0)).await, []);
    let exists = |node: &&Node| node.broker.group().store().state.topic("T").is_some();
    assert!(!nodes.iter().any(exists));

    let send = async {
        until("a receive", async || cluster.a.used("calls") > 0).await;
        producer.send(plain("m")).await
    };
    let (received, _) = tokio::join!(consumer.receive(poll(60_000)), send);
    assert_eq!(received[0].body, "m");
    assert!(nodes.iter().all(exists));
}

#[tokio::test]
async fn every_front_sends_a_duplicate_to_the_group_of_its_first_copy() {
    let cluster = Cluster::start(1, "").await;
    let nodes = [&cluster.a, &cluster.b[0]];
    for node in nodes {
        node.create_topic("T", "+dedup.window=600").await;
    }
    cluster.nameserver.until_listed("T", 2).await;
    let (one, other) = (nodes[0].client("p").await, nodes[1].client("p").await);
    let with_key = |key: u32, id: &str| Message {
        user_properties: [("DEDUP_KEY".to_owned(), key.to_string())]
            .into_iter()
            .collect(),
        ..plain(id)
    };
    for key in 0..10 {
        let retried = plain(&key.to_string());
        assert_eq!(one.send(retried.clone()).await, other.send(retried).await);
        let first = one.send(with_key(key, "first")).await;
        assert_eq!(other.send(with_key(key, "second")).await, first);
    }
    let stored = nodes.map(|node| node.broker.group().store().state.next_offset("T", 0));
    assert!(stored[0] + stored[1] == 20 && !stored.contains(&0));

    let first = one.send(with_key(3, "third")).await;
    let batch = vec![with_key(3, "again"), with_key(99, "new")];
    let entries = other.try_send(batch).await.entries;
    assert_eq!((&entries[0], &*entries[1].message_id), (&first, "new"));
    assert!(stored.contains(&(entries[1].offset as u64)));
}

#[tokio::test]
async fn a_route_query_does_not_restore_a_deleted_topic() {
    let node = Node::single("").await;
    let client = node.client("c").await;
    client.send(plain("m")).await;
    let delete = command(request::DELETE_TOPIC_IN_BROKER, &[("topic", "T")]);
    assert_eq!(node.remoting(delete).await.code, 0);
    assert_eq!(code(&client.route("T").await.status), Code::Ok);
    assert_eq!(client.receive(poll(0)).await, []);
    assert!(node.broker.group().store().state.topic("T").is_none());
    client.send(plain("again")).await;
}

#[tokio::test]
async fn a_silent_group_delays_no_registration_with_another() {
    let mut cluster = Cluster::start(1, "").await;
    let client = cluster.a.client("c").await;
    client.send(plain("m")).await;
    let b = cluster.b.remove(0);
    let port = b.broker.address().port();
    within("a failure", b.broker.abandon()).await;
    let _silent = silent_port(port).await;
    let mut telemetry = client.telemetry(consumer_settings()).await;
    telemetry.settings().await;
    let filter = async || {
        let list = command(
            request::GET_CONSUMER_CONNECTION_LIST,
            &[("consumerGroup", "g")],
        );
        let list = cluster.a.remoting(list).await.body.into_bytes();
        let mut list = ConsumerConnection::from_json(&list).unwrap_or_default();
        list.subscription_table.remove("T").map(|it| it.sub_string)
    };
    // A timeout for each of these changes would add up to more than the deadline.
    let changes = async {
        for tag in (0..25).map(|n| format!("tag{n}")) {
            let mut settings = consumer_settings();
            if let Some(PubSub::Subscription(it)) = &mut settings.pub_sub {
                it.subscriptions[0]
                    .expression
                    .get_or_insert_default()
                    .expression
                    .clone_from(&tag);
            }
            telemetry.send(Command::Settings(settings));
            telemetry.settings().await;
            until("the filter", async || filter().await.as_ref() == Some(&tag)).await;
        }
    };
    within("all changes", changes).await;
}

#[tokio::test]
async fn topics_are_not_created_without_auto_create() {
    let node = Node::single("autoCreateTopicEnable=false").await;
    let client = node.client("c").await;
    assert_eq!(code(&client.route("T").await.status), Code::TopicNotFound);
    let sent = client.try_send(vec![plain("m")]).await;
    assert_eq!(code(&sent.status), Code::TopicNotFound);
    node.create_topic("T", "").await;
    client.send(plain("m")).await;
}

#[tokio::test]
async fn a_simple_consumer_waits_on_all_groups() {
    let cluster = Cluster::start(1, "").await;
    let client = cluster.a.client("c").await;
    cluster.a.create_topic("T", "").await;
    cluster.b[0].create_topic("T", "").await;
    cluster.nameserver.until_listed("T", 2).await;
    let mut brokers = Vec::new();
    // Plain sends rotate over the two queues, while every receive names group a.
    for n in 0..4 {
        let send = async {
            until("two notifications", async || cluster.a.used("pops") >= 2).await;
            client.send(plain(&n.to_string())).await
        };
        let (received, _) = tokio::join!(client.receive_all(1), send);
        assert_eq!(client.ack(&received[0]).await, Code::Ok);
        brokers.push(broker_of(&received[0]).to_owned());
    }
    assert_eq!(brokers, ["a", "b", "a", "b"]);
    // Tools find a consumer group's lag by this route.
    cluster.nameserver.until_listed("%RETRY%g", 2).await;
}

#[tokio::test]
async fn message_groups_of_a_group_that_is_down_fail_and_plain_sends_avoid_it() {
    let mut cluster = Cluster::start(1, "").await;
    let client = cluster.a.client("c").await;
    for key in 0..16 {
        client.send(keyed(key)).await;
    }
    let received = client.receive_all(16).await;
    let homes = received.iter();
    let homes = BTreeMap::from_iter(homes.map(|it| (system(it).message_group(), broker_of(it))));
    assert!(["a", "b"].iter().all(|b| homes.values().any(|it| it == b)));

    cluster.b.remove(0).stop().await;
    cluster.nameserver.until_listed("T", 1).await;
    assert_eq!(client.route("T").await.message_queues.len(), 4);
    for (key, home) in homes {
        let sent = client.try_send(vec![keyed(key.parse().unwrap())]).await;
        let expected = match home {
            "a" => Code::Ok,
            _ => Code::InternalServerError,
        };
        assert_eq!(code(&sent.status), expected, "{key}");
        client.send(plain("any")).await;
    }

    cluster.nameserver.forget("b").await;
    assert_eq!(client.route("T").await.message_queues.len(), 2);
    for key in 0..16 {
        client.send(keyed(key)).await;
    }
}

#[tokio::test]
async fn a_front_that_never_used_a_topic_keeps_the_place_of_a_group_that_is_down() {
    let mut cluster = Cluster::start(1, "").await;
    let other = cluster.b[0].client("c").await;
    for key in 0..16 {
        other.send(keyed(key)).await;
    }
    let received = other.receive_all(16).await;
    cluster.nameserver.until_listed("T", 2).await;
    cluster.b.remove(0).stop().await;
    cluster.nameserver.until_listed("T", 1).await;
    let client = cluster.a.client("c").await;
    assert!(received.iter().any(|it| broker_of(it) == "b"));
    for first in &received {
        let key = system(first).message_group().parse().unwrap();
        let sent = client.try_send(vec![keyed(key)]).await;
        assert_eq!(
            code(&sent.status) == Code::Ok,
            broker_of(first) == "a",
            "{key}"
        );
        client.send(plain("any")).await;
    }
}

#[tokio::test]
async fn a_topic_whose_only_group_is_down_is_not_created_elsewhere() {
    let mut cluster = Cluster::start(1, "").await;
    cluster.b[0].create_topic("T", "+message.type=FIFO").await;
    cluster.nameserver.until_listed("T", 1).await;
    assert!(
        rejection(&cluster.a, "T")
            .await
            .contains("broker group b has it already")
    );
    cluster.b.remove(0).stop().await;
    cluster.nameserver.until_listed("TBW102", 1).await;
    assert!(
        rejection(&cluster.a, "T")
            .await
            .contains("broker group b is not registered")
    );
    let sent = cluster.a.client("c").await.try_send(vec![keyed(1)]).await;
    assert_eq!(code(&sent.status), Code::InternalServerError);
    assert!(cluster.a.broker.group().store().state.topic("T").is_none());
}

#[tokio::test]
async fn a_group_that_is_down_stops_only_the_keys_of_its_plain_topics() {
    let mut cluster = Cluster::start(1, "").await;
    for topic in ["T", "U"] {
        cluster.b[0].create_topic(topic, "").await;
    }
    cluster.b.remove(0).stop().await;
    cluster.nameserver.until_listed("TBW102", 1).await;
    let client = cluster.a.client("c").await;
    let sent = client.try_send(vec![keyed(1)]).await;
    assert_eq!(code(&sent.status), Code::InternalServerError);
    client.send(plain("m")).await;
    assert_eq!(rejection(&cluster.a, "U").await, "");
    assert_eq!(rejection(&cluster.a, "New").await, "");

    drop(cluster.nameserver);
    assert_eq!(rejection(&cluster.a, "Unchecked").await, "");
}

#[tokio::test]
async fn only_its_own_cluster_waits_for_a_group_after_a_nameserver_starts() {
    let cluster = Cluster::start(1, "").await;
    cluster.nameserver.remember("staging", "Staging").await;
    cluster.a.client("c").await.send(keyed(1)).await;
    assert_eq!(rejection(&cluster.a, "First").await, "");

    cluster.nameserver.remember("c", "DefaultCluster").await;
    let sent = cluster.b[0]
        .client("c")
        .await
        .try_send(vec![keyed(1)])
        .await;
    assert_eq!(code(&sent.status), Code::InternalServerError);
    assert!(
        rejection(&cluster.a, "Second")
            .await
            .contains("broker group c is not registered")
    );
}

#[tokio::test]
async fn a_tombstone_in_one_group_stops_auto_creation_in_the_others() {
    let cluster = Cluster::start(1, "").await;
    cluster.b[0].create_topic("T", "+dedup.window=600").await;
    let delete = command(request::DELETE_TOPIC_IN_BROKER, &[("topic", "T")]);
    assert_eq!(cluster.b[0].remoting(delete).await.code, 0);
    assert!(
        rejection(&cluster.a, "T")
            .await
            .contains("it had dedup.window")
    );
}

/// Sets the queues of topic `T`, and returns its write queues.
async fn set_queues(node: &Node, read: &str, write: &str) -> i32 {
    let fields = [
        ("topic", "T"),
        ("defaultTopic", "TBW102"),
        ("readQueueNums", read),
        ("writeQueueNums", write),
        ("perm", "6"),
        ("topicFilterType", "SINGLE_TAG"),
    ];
    let update = command(request::UPDATE_AND_CREATE_TOPIC, &fields);
    assert_eq!(node.remoting(update).await.code, 0);
    write_queues(node, "T")
}

fn write_queues(node: &Node, topic: &str) -> i32 {
    let state = &node.broker.group().store().state;
    state.topic(topic).unwrap().write_queue_nums
}

#[tokio::test]
async fn new_queues_wait_for_a_broadcasting_consumer_and_the_last_update_wins() {
    let cluster = Cluster::start(1, "newQueueWaitSeconds=2").await;
    let (a, b) = (&cluster.a, &cluster.b[0]);
    assert_eq!(set_queues(a, "4", "4").await, 4);
    let mut data = HeartbeatData::from_json(&heartbeat("c").body.into_bytes()).unwrap();
    data.consumer_data_set[0].message_model = MessageModel::Broadcasting;
    let consumer = raftmq_remoting::Client::new(raftmq_remoting::ClientOptions::default());
    let (address, beat) = (
        a.broker.address().to_string(),
        heartbeat("c").with_body(data.to_json()),
    );
    let registered = consumer.invoke(&address, beat, Duration::from_secs(30));
    assert_eq!(registered.await.unwrap().code, 0);

    assert_eq!(set_queues(a, "8", "8").await, 4);
    assert_eq!(set_queues(a, "8", "4").await, 4);
    // This wait begins later, so it also shows that the cancelled one has passed.
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert_eq!(set_queues(b, "2", "2").await, 0);
    until("writable queues", async || write_queues(b, "T") == 2).await;
    assert_eq!(write_queues(a, "T"), 4);
}

#[tokio::test]
async fn a_silent_group_holds_no_new_queues() {
    let cluster = Cluster::start(1, "").await;
    let port = free_ports();
    let _silent = silent_port(port).await;
    let _registration = cluster.nameserver.register("silent", port).await;
    assert_eq!(set_queues(&cluster.a, "4", "4").await, 4);
}

#[tokio::test]
async fn handles_and_ids_work_through_any_front_after_a_change_of_leader() {
    let mut cluster = Cluster::start(3, "recallMessageEnable=true").await;
    cluster.b[0].create_topic("T", "").await;
    cluster.nameserver.until_listed("T", 1).await;
    // Group a lacks the topic, so its front relays everything.
    let relay = cluster.a.client("c").await;
    let first = cluster.b[1].client("c").await;
    first.send(plain("plain")).await;
    let received = relay.receive_all(1).await.remove(0);
    let half = message("half", |it| it.set_message_type(MessageType::Transaction));
    let half = relay.send(half).await;
    let due = SystemTime::now() + Duration::from_secs(600);
    let delayed = message("delayed", |it| it.delivery_timestamp = Some(due.into()));
    let delayed = first.send(delayed).await;

    within("a failure", cluster.b.remove(0).broker.abandon()).await;
    until("a leader", async || cluster.b.iter().any(Node::leads)).await;
    let second = cluster.b[1].client("d").await;
    for client in [&relay, &second] {
        assert_eq!(client.ack(&received).await, Code::Ok);
        let commit = TransactionResolution::Commit;
        assert_eq!(client.end(&half.transaction_id, commit).await, Code::Ok);
        let recalled = client.recall(&delayed.recall_handle).await;
        assert_eq!(recalled.message_id, "delayed", "{recalled:?}");
    }
    assert_eq!(relay.receive_all(1).await[0].body, "half");
    assert_eq!(second.receive(poll(0)).await, []);
}

#[tokio::test]
async fn a_silent_group_delays_no_receive_from_another() {
    let mut cluster = Cluster::start(1, "").await;
    let client = cluster.a.client("c").await;
    // The first plain send goes to group a.
    client.send(plain("m")).await;
    let b = cluster.b.remove(0);
    let port = b.broker.address().port();
    within("a failure", b.broker.abandon()).await;
    let _silent = silent_port(port).await;
    let mut receive = poll(60_000);
    let queue = receive.message_queue.as_mut().unwrap();
    queue.broker.as_mut().unwrap().name = "b".to_owned();
    let mut request = client.request(receive);
    // Before the pop at group b times out.
    request.set_timeout(Duration::from_secs(8));
    let (code, messages) = client.try_receive(request).await;
    assert_eq!((code, messages.len()), (Code::Ok, 1));
}
