//! Shared, exclusive and wildcard groups, offset options, and the end of subscriptions.

use raftmq_grpc::v2::LiteSubscriptionAction::{
    CompleteAdd, CompleteRemove, PartialAdd, PartialRemove,
};
use raftmq_grpc::v2::offset_option::{OffsetType, Policy};
use raftmq_grpc::v2::telemetry_command::Command;
use raftmq_grpc::v2::*;
use raftmq_proto::body::SubscriptionGroupConfig;
use raftmq_proto::code::request;

use super::{EXCLUSIVE, attempts, change, lite_group, lite_settings, parent, places, put_group};
use crate::calls::{command, delete_topic};
use crate::grpc::client::poll;
use crate::grpc::nodes::until;

pub(super) fn unsubscribe(name: &str) -> Command {
    let lite_topic = name.to_owned();
    Command::NotifyUnsubscribeLiteCommand(NotifyUnsubscribeLiteCommand { lite_topic })
}

#[tokio::test]
async fn a_shared_name_goes_to_one_subscriber_at_a_time() {
    let node = parent("", &[]).await;
    let one = node.subscriber("1", &["a"]).await;
    let two = node.subscriber("2", &["a", "b"]).await;
    node.fill(&["a"]).await;
    let held = one.receive_all(1).await;
    node.fill(&["a", "b"]).await;
    assert_eq!(places(&two.consume(1).await), ["b 0"]);
    assert_eq!(one.ack(&held[0]).await, Code::Ok);
    assert_eq!(places(&two.consume(1).await), ["a 1"]);

    assert_eq!(two.sync(change(PartialRemove, &["a"])).await, Code::Ok);
    node.fill(&["a"]).await;
    assert_eq!(two.receive(poll(0)).await, []);
    assert_eq!(places(&one.consume(1).await), ["a 2"]);
}

#[tokio::test]
async fn complete_syncs_replace_and_drop_the_set() {
    let node = parent("", &[]).await;
    let client = node.client("c").await;
    for names in [["a", "b"], ["b", "c"]] {
        assert_eq!(client.sync(change(CompleteAdd, &names)).await, Code::Ok);
    }
    node.fill(&["a", "b", "c"]).await;
    assert_eq!(places(&client.consume(2).await), ["b 0", "c 0"]);
    assert_eq!(client.sync(change(CompleteRemove, &[])).await, Code::Ok);
    node.fill(&["b"]).await;
    assert_eq!(client.receive(poll(0)).await, []);
}

#[tokio::test]
async fn a_takeover_moves_the_batch_and_notifies_the_former_owner() {
    let node = parent("", &[EXCLUSIVE]).await;
    let former = node.subscriber("former", &["a"]).await;
    let mut telemetry = former.telemetry(lite_settings()).await;
    telemetry.settings().await;
    node.fill(&["a"]).await;
    let held = former.receive_all(1).await;
    let takeover = async {
        until("a long poll", async || node.used("pops") == 1).await;
        node.subscriber("owner", &["a"]).await
    };
    let (lost, owner) = tokio::join!(former.receive(poll(60_000)), takeover);
    assert_eq!(lost, []);
    assert_eq!(telemetry.next().await.unwrap(), unsubscribe("a"));
    let moved = owner.receive_all(1).await;
    assert_eq!(attempts(&moved), [1]);
    assert_eq!(former.ack(&held[0]).await, Code::InvalidReceiptHandle);
    assert_eq!(owner.ack(&moved[0]).await, Code::Ok);

    // A client that has missed the command gets it again, and takes nothing back.
    assert_eq!(former.sync(change(CompleteAdd, &["a"])).await, Code::Ok);
    assert_eq!(telemetry.next().await.unwrap(), unsubscribe("a"));
    node.fill(&["a"]).await;
    assert_eq!(former.receive(poll(0)).await, []);
    assert_eq!(places(&owner.consume(1).await), ["a 1"]);
}

#[tokio::test]
async fn a_wildcard_group_gets_every_name_and_names_none() {
    let node = parent("", &[("+lite.sub.wildcard", "true")]).await;
    node.fill(&["a", "b", "a"]).await;
    let client = node.client("c").await;
    assert_eq!(places(&client.consume(3).await), ["a 0", "a 1", "b 0"]);
    assert_eq!(client.sync(change(CompleteAdd, &[])).await, Code::Ok);
    let named = client.sync(change(PartialAdd, &["a"])).await;
    assert_eq!(named, Code::BadRequest);
    node.fill(&["new"]).await;
    assert_eq!(places(&client.consume(1).await), ["new 0"]);
}

#[tokio::test]
async fn each_offset_option_sets_where_a_subscription_starts() {
    let node = parent("", &[]).await;
    let policy = |it: Policy| OffsetType::Policy(it.into());
    let cases = [
        ("last", policy(Policy::Last), 3),
        ("min", policy(Policy::Min), 0),
        ("max", policy(Policy::Max), 4),
        ("offset", OffsetType::Offset(1), 1),
        ("beyond", OffsetType::Offset(i64::MAX), 4),
        ("tail", OffsetType::TailN(1), 2),
        ("timestamp", OffsetType::Timestamp(0), 3),
    ];
    // The group has consumed three of four messages in each.
    let names = cases.map(|it| it.0);
    node.fill(&names.repeat(3)).await;
    let client = node.subscriber("c", &names).await;
    client.consume(3 * names.len()).await;
    assert_eq!(client.sync(change(PartialRemove, &names)).await, Code::Ok);
    node.fill(&names).await;
    for (name, option, first) in cases {
        let mut request = change(PartialAdd, &[name]);
        request.offset_option.get_or_insert_default().offset_type = Some(option);
        assert_eq!(client.sync(request).await, Code::Ok);
        node.fill(&[name]).await;
        let expected = Vec::from_iter((first..5).map(|it| format!("{name} {it}")));
        assert_eq!(places(&client.consume(expected.len()).await), expected);
    }
}

#[tokio::test]
async fn subscriptions_end_with_a_termination_but_not_with_a_connection() {
    let node = parent("", &[]).await;
    drop(node.subscriber("c", &["a"]).await);
    until("the client's end", async || node.used("clients") == 0).await;
    assert_eq!(node.subscriptions("c").await, 1);
    node.client("c").await.terminate().await;
    until("the end", async || node.subscriptions("c").await == 0).await;
}

#[tokio::test]
async fn a_recreated_parent_starts_empty() {
    let node = parent("", &[]).await;
    let client = node.subscriber("c", &["a"]).await;
    node.fill(&["a", "a"]).await;
    let held = client.receive_all(2).await;
    node.succeeds(delete_topic("T")).await;
    let (status, _) = client.try_receive(client.request(poll(0))).await;
    assert!(matches!(
        status,
        Code::TopicNotFound | Code::MessageNotFound
    ));
    node.create_topic("T", "+message.type=LITE").await;
    node.fill(&["a"]).await;
    assert_eq!(client.sync(change(CompleteAdd, &["a"])).await, Code::Ok);
    let new = client.receive_all(1).await;
    assert_eq!(
        (places(&new), attempts(&new)),
        (vec!["a 0".into()], vec![1])
    );
    assert_eq!(client.ack(&held[0]).await, Code::InvalidReceiptHandle);
    assert_eq!(client.ack(&new[0]).await, Code::Ok);
}

#[tokio::test]
async fn a_consumer_of_a_deleted_group_gets_nothing_until_it_is_recreated() {
    let node = parent("", &[]).await;
    let client = node.subscriber("c", &["a"]).await;
    node.fill(&["a", "foreign"]).await;
    client.consume(1).await;
    let delete = command(request::DELETE_SUBSCRIPTIONGROUP, &[("groupName", "g")]);
    node.succeeds(delete).await;
    let receive = async || client.try_receive(client.request(poll(0))).await.0;
    assert_eq!(receive().await, Code::ConsumerGroupNotFound);
    let ordinary = SubscriptionGroupConfig::new("g");
    node.succeeds(put_group(&ordinary)).await;
    assert_eq!(receive().await, Code::IllegalConsumerGroup);

    node.succeeds(put_group(&lite_group("g", &[]))).await;
    assert_eq!(receive().await, Code::MessageNotFound);
    assert_eq!(client.sync(change(CompleteAdd, &["a"])).await, Code::Ok);
    assert_eq!(places(&client.consume(1).await), ["a 0"]);
}
