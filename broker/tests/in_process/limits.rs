//! Rejections at limits, and of unknown consumer groups, as clients see them.

use raftmq_proto::body::{SimpleSubscriptionData, SubscriptionGroupConfig, SubscriptionGroupList};
use raftmq_proto::code::request;
use raftmq_proto::code::response::{
    INVALID_PARAMETER, NO_PERMISSION, SUBSCRIPTION_GROUP_NOT_EXIST,
};
use raftmq_proto::frame::RemotingCommand;

use crate::calls::{self, command, create_topics, delete_topic, heartbeat, succeeds};
use crate::support::Member;

#[track_caller]
fn assert_rejected(response: RemotingCommand, code: i32, reason: &str) {
    let remark = response.remark.unwrap_or_default();
    assert!(
        response.code == code && remark.contains(reason),
        "{}: {remark}",
        response.code
    );
}

/// Creates a group whose settings include a filter of this length.
fn create_group(name: &str, filter_bytes: usize) -> RemotingCommand {
    let mut group = SubscriptionGroupConfig::new(name);
    group.subscription_data_set = (filter_bytes > 0).then(|| {
        vec![SimpleSubscriptionData {
            expression: Some("x".repeat(filter_bytes)),
            ..SimpleSubscriptionData::default()
        }]
    });
    let list = SubscriptionGroupList {
        group_config_list: vec![group],
    };
    command(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST, &[]).with_body(list.to_json())
}

/// Sends requests of halving sizes until one of size 1 is rejected.
async fn fill(member: &Member, mut size: u16, request: impl Fn(&str, u16) -> RemotingCommand) {
    for nth in 0..1000 {
        let response = member.ask(request(&format!("n{nth}"), size)).await;
        if response.code != 0 {
            assert_rejected(response, NO_PERMISSION, "limit reached");
            size /= 2;
        }
        if size == 0 {
            return;
        }
    }
    panic!("no limit was reached");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_queue_limit_covers_sends_survives_a_restart_and_is_freed_by_deletions() {
    let member = Member::start("").await;
    fill(&member, u16::MAX, |name, queues| {
        create_topics([name], queues.into())
    })
    .await;
    let member = member.restart().await;
    let send = |topic, queue_id| calls::send(&member, topic, queue_id, vec![1]);
    assert_rejected(
        send("T", 0).await,
        NO_PERMISSION,
        "1000004 needed, 1000000 allowed",
    );
    assert_eq!(send("n0", 65_534).await.code, 0);
    // The retry topic takes the store past the limit.
    succeeds(&member, heartbeat("c")).await;
    succeeds(&member, create_topics(["n0"], 1)).await;
    assert_rejected(send("T", 0).await, NO_PERMISSION, "1000005 needed");
    succeeds(&member, delete_topic("n0")).await;
    assert_eq!(send("T", 0).await.code, 0);
    member.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_group_table_rejects_new_consumers_and_can_still_be_listed() {
    let member = Member::start("").await;
    succeeds(&member, create_topics(["T"], 1)).await;
    assert_rejected(
        member.ask(create_group("g", 65_536)).await,
        INVALID_PARAMETER,
        "65536 allowed",
    );
    assert_rejected(
        member.ask(heartbeat(&"c".repeat(1025))).await,
        INVALID_PARAMETER,
        "clientID",
    );
    fill(&member, 64_000, |name, size| {
        create_group(name, size.into())
    })
    .await;
    // What is left may suffice for one group with a short name.
    member.ask(create_group("h", 0)).await;
    assert_rejected(
        member.ask(heartbeat("c")).await,
        NO_PERMISSION,
        "subscription groups",
    );
    let (pulled, _) = calls::pull(&member, &calls::pull_header("T", 0)).await;
    assert_rejected(pulled, NO_PERMISSION, "subscription groups");
    succeeds(
        &member,
        command(request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, &[]),
    )
    .await;
    member.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_of_an_unknown_group_is_told_why_it_gets_no_queues() {
    let member = Member::start("autoCreateSubscriptionGroup=false\n").await;
    let reason = "[g] does not exist, and autoCreateSubscriptionGroup=false";
    let response = member.ask(heartbeat("c")).await;
    assert!(response.code == 0 && response.remark.unwrap().contains(reason));
    let list = command(
        request::GET_CONSUMER_LIST_BY_GROUP,
        &[("consumerGroup", "g")],
    );
    assert_rejected(member.ask(list).await, SUBSCRIPTION_GROUP_NOT_EXIST, reason);
    succeeds(&member, create_group("g", 0)).await;
    succeeds(&member, heartbeat("c")).await;
    assert_eq!(calls::consumer_ids(&member, "g").await, ["c"]);
    member.stop().await;
}
