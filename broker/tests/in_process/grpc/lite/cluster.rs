//! A parent in several broker groups, or only in a remote one.

use std::collections::BTreeSet;

use raftmq_grpc::v2::LiteSubscriptionAction::PartialAdd;
use raftmq_grpc::v2::*;
use raftmq_proto::code::response;

use super::remoting::send;
use super::subscriptions::unsubscribe;
use super::{EXCLUSIVE, change, lite, lite_settings, places};
use crate::grpc::client::{code, poll};
use crate::grpc::cluster::broker_of;
use crate::grpc::nodes::{Cluster, Node, until};
use crate::support::within;

/// With one queue in each of the broker groups `a` and `b`, these names hash to them.
const IN_A: &str = "user-3";
const IN_B: &str = "user-1";

async fn in_both() -> Cluster {
    let cluster = Cluster::start(1, "").await;
    tokio::join!(
        cluster.a.create_parent(&[]),
        cluster.b[0].create_parent(&[])
    );
    cluster.nameserver.until_listed("T", 2).await;
    cluster
}

#[tokio::test]
async fn a_simple_consumer_that_names_one_broker_group_gets_its_names_from_all() {
    let cluster = in_both().await;
    let (a, b) = (&cluster.a, &cluster.b[0]);
    let idle = a.subscriber("idle", &["nothing"]).await;
    let client = a.subscriber("c", &[IN_A, IN_B]).await;
    // The notifications of another client of the group must not stand in for this one's.
    let woken = async {
        until("two notifications", async || a.used("pops") >= 2).await;
        let send = async {
            until("four notifications", async || a.used("pops") >= 4).await;
            b.fill(&[IN_B]).await;
        };
        tokio::join!(client.receive_all(1), send).0
    };
    let received = tokio::select! {
        received = idle.receive(poll(60_000)) => panic!("{received:?}"),
        received = woken => received,
    };
    assert_eq!(broker_of(&received[0]), "b");
    assert_eq!(client.ack(&received[0]).await, Code::Ok);

    // A backlog in the named broker group does not starve the other.
    b.fill(&[IN_A, IN_B].repeat(30)).await;
    a.indexed().await;
    let mut served = BTreeSet::new();
    for _ in 0..30 {
        let one = ReceiveMessageRequest {
            batch_size: 1,
            ..poll(20_000)
        };
        let received = client.receive(one).await;
        served.insert(broker_of(&received[0]).to_owned());
        assert_eq!(client.ack(&received[0]).await, Code::Ok);
    }
    assert_eq!(Vec::from_iter(served), ["a", "b"]);

    client.terminate().await;
    for node in [a, b] {
        until("the end", async || node.subscriptions("c").await == 0).await;
    }
}

#[tokio::test]
async fn names_and_syncs_fail_while_a_broker_group_is_down() {
    let mut cluster = in_both().await;
    let client = cluster.a.subscriber("c", &[IN_A, IN_B]).await;
    cluster.b.remove(0).stop().await;
    let unavailable = Code::InternalServerError;
    let moved = client.try_send(vec![lite(IN_B, "m")]).await;
    assert_eq!(code(&moved.status), unavailable);
    assert_eq!(client.sync(change(PartialAdd, &["new"])).await, unavailable);
    client.send(lite(IN_A, "m")).await;
    assert_eq!(places(&client.consume(1).await), [format!("{IN_A} 0")]);
}

#[tokio::test]
async fn a_remote_parent_keeps_owner_and_batch_through_a_change_of_leader() {
    let mut cluster = Cluster::start(3, "").await;
    cluster.b[0].create_parent(&[EXCLUSIVE]).await;
    cluster.nameserver.until_listed("T", 1).await;
    let has_group = |it: &Node| it.broker.group().store().state.group("g").is_some();
    until("the group", async || cluster.b.iter().all(has_group)).await;
    // The front of the subscription dies with the leader. Group a lacks parent and group.
    cluster.b[0].subscriber("owner", &["a"]).await;
    let owner = cluster.a.client("owner").await;
    owner.send(lite("a", "0")).await;
    let held = owner.receive_all(1).await;
    owner.send(lite("a", "1")).await;

    within("a failure", cluster.b.remove(0).broker.abandon()).await;
    until("a leader", async || cluster.b.iter().any(Node::leads)).await;
    assert_eq!(owner.receive(poll(0)).await, []);
    assert_eq!(owner.ack(&held[0]).await, Code::Ok);
    assert_eq!(places(&owner.consume(1).await), ["a 1"]);

    let mut telemetry = owner.telemetry(lite_settings()).await;
    telemetry.settings().await;
    let next = cluster.b[1].subscriber("next", &["a"]).await;
    next.send(lite("a", "2")).await;
    assert_eq!(owner.receive(poll(0)).await, []);
    assert_eq!(telemetry.next().await.unwrap(), unsubscribe("a"));
    assert_eq!(places(&next.consume(1).await), ["a 2"]);
}

#[tokio::test]
async fn a_remoting_send_is_accepted_only_by_the_broker_group_of_its_name() {
    let mut cluster = in_both().await;
    let to = |name| send("T", &format!("__LITE_TOPIC={name}"));
    cluster.b[0].succeeds(to(IN_B)).await;
    let rejected = cluster.b[0].remoting(to(IN_A)).await;
    assert_eq!(rejected.code, response::SERVICE_NOT_AVAILABLE);

    // The other group has no layout yet, and must not take the names of one that is down.
    cluster.b.remove(0).stop().await;
    cluster.nameserver.until_listed("T", 1).await;
    let remark = cluster.a.remoting(to(IN_B)).await.remark.unwrap();
    assert!(remark.contains("belongs to broker group b"), "{remark}");
    cluster.a.succeeds(to(IN_A)).await;
}
