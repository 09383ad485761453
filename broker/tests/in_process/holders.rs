//! Who still needs a message: what retirements, resizes, trims and expiry wait for, and count.

use std::time::{Duration, Instant};

use futures::future::join_all;
use raftmq_proto::body::SubscriptionGroupConfig;
use raftmq_proto::code::request;
use raftmq_proto::command::{Op, Step, Write};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::SendMessageRequestHeader;
use raftmq_proto::lite::NAME_PROPERTY;
use raftmq_proto::table;
use raftmq_scaling::Status;
use raftmq_scaling::resize::Stage;
use raftmq_scaling::retire::Kind;
use raftmq_scaling::unread::{FIELD, Report};
use serde_json::{Value, json};

use crate::calls::{
    command, create_topics, delete_topic, heartbeat, pull, pull_header, send, send_header,
    succeeds, update,
};
use crate::group::parts;
use crate::quotas::quota;
use crate::support::{Member, until};
use crate::time_targets::time_target;

const MIB: usize = 1024 * 1024;
const TRIMS: &str = "fileReservedTime=0\ncleanResourceInterval=100\ndeleteWhen=0;1;2;3;4;5;6;7;8;\
                     9;10;11;12;13;14;15;16;17;18;19;20;21;22;23\n";

async fn start(more: &str) -> Member {
    let member = Member::start(more).await;
    member.group().raise_feature_level().await;
    member
}

fn with_body(code: i32, body: &Value) -> RemotingCommand {
    command(code, &[]).with_body(body.to_string().into_bytes())
}

fn topic(attributes: &Value) -> RemotingCommand {
    let config = json!({"topicName": "T", "readQueueNums": 1, "writeQueueNums": 1, "perm": 6,
        "attributes": attributes});
    let body = json!({"topicConfigList": [config]});
    with_body(request::UPDATE_AND_CREATE_TOPIC_LIST, &body)
}

fn group(config: &Value) -> RemotingCommand {
    with_body(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, config)
}

async fn status(member: &Member, query: &Value) -> Status {
    let response = member
        .ask(with_body(request::RAFT_SCALING_STATUS, query))
        .await;
    assert_eq!(response.code, 0, "{:?}", response.remark);
    serde_json::from_slice(&response.body.to_bytes()).unwrap()
}

async fn remaining(member: &Member, abandoned: &[&str]) -> Vec<(Kind, String, u64)> {
    let status = status(member, &json!({"scope": {"abandoned": abandoned}})).await;
    Vec::from_iter((status.remaining.into_iter()).map(|it| (it.kind, it.group, it.count)))
}

/// What group g has lost to expiry and to purges.
async fn unread(member: &Member) -> Option<(u64, u64)> {
    let fields = [("consumerGroup", "g"), (FIELD, "true")];
    let response = member
        .ask(command(request::GET_CONSUME_STATS, &fields))
        .await;
    let report: Report = serde_json::from_slice(&response.body.to_bytes()).ok()?;
    report.unread.first().map(|it| (it.expired, it.purged))
}

async fn fill(member: &Member, count: usize, bytes: usize) {
    let header = SendMessageRequestHeader {
        properties: Some(format!("{NAME_PROPERTY}\u{1}a\u{2}")),
        ..send_header("T", 0)
    };
    let state = &member.group().store().state;
    let is_parent = (state.topic("T")).is_some_and(|it| raftmq_proto::lite::is_parent(&it));
    for _ in 0..count {
        let mut request = command(request::SEND_MESSAGE_V2, &[]).with_body(vec![1; bytes]);
        match is_parent {
            true => header.encode_v2(&mut request.ext_fields),
            false => send_header("T", 0).encode_v2(&mut request.ext_fields),
        }
        succeeds(member, request).await;
    }
}

fn min(member: &Member) -> u64 {
    member.group().store().state.queue_bounds("T", 0).min
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retirement_waits_for_the_offline_group_of_a_recreated_topic() {
    let member = start("").await;
    fill(&member, 2, 1).await;
    pull(&member, &pull_header("T", 0)).await;
    assert_eq!(update(&member, 2).await, 0);
    let deleted = member.ask(delete_topic("T")).await;
    assert_eq!(deleted.ext_fields.get("purged"), Some("2"));
    succeeds(&member, create_topics(["T"], 1)).await;
    fill(&member, 3, 1).await;
    let lag = (Kind::Lag, "g".to_owned(), 3);
    assert_eq!(remaining(&member, &[]).await[0], lag);

    // Pulls that ignore the reset end it, and leave the group without an offset.
    until("the end of the reset", async || {
        pull(&member, &pull_header("T", 2)).await;
        let state = &member.group().store().state;
        state.rows(table::RESETS, &[], 1).unwrap().is_empty() && !state.kv_of("unread").is_empty()
    })
    .await;
    let member = member.restart().await;
    assert_eq!(remaining(&member, &[]).await[0], lag);
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_remain_when_their_reader_is_abandoned() {
    let member = start("").await;
    succeeds(&member, create_topics(["%DLQ%h"], 1)).await;
    succeeds(&member, group(&json!({"groupName": "g"}))).await;
    assert_eq!(send(&member, "%DLQ%h", 0, vec![1]).await.code, 0);
    let fields = [
        ("consumerGroup", "g"),
        ("topic", "%DLQ%h"),
        ("queueId", "0"),
        ("commitOffset", "0"),
    ];
    succeeds(&member, command(request::UPDATE_CONSUMER_OFFSET, &fields)).await;
    let dead = (Kind::DeadLetters, "h".to_owned(), 1);
    assert_eq!(remaining(&member, &["Group:*"]).await, [dead]);
    assert_eq!(remaining(&member, &["Group:g", "deadLetters"]).await, []);
}

/// A pass over all groups for each topic takes several times as long as `mqadmin` waits.
#[tokio::test(flavor = "multi_thread")]
async fn the_remainder_of_many_topics_and_groups_is_found_in_time() {
    let member = start("").await;
    let names = Vec::from_iter((0..2000).map(|nth| format!("T{nth}")));
    succeeds(&member, create_topics(&names, 1)).await;
    for some in names.chunks(200) {
        let sent = join_all(some.iter().map(|it| send(&member, it, 0, vec![1]))).await;
        assert!(sent.iter().all(|it| it.code == 0));
    }
    for first in (0..20_000).step_by(2000) {
        let config = |nth| json!({"groupName": format!("g{nth}")});
        let body = json!({"groupConfigList": Vec::from_iter((first..first + 2000).map(config))});
        let code = request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST;
        succeeds(&member, with_body(code, &body)).await;
    }
    let began = Instant::now();
    assert_eq!(remaining(&member, &["Topic:*", "Group:*"]).await, []);
    time_target("the request", began.elapsed(), 5000);
}

fn resize(consumers: &[SubscriptionGroupConfig]) -> RemotingCommand {
    let order = json!({
        "layout": {"number": 1, "queues": {"b": 2}},
        "template": {"attributes": {"message.type": "FIFO"}},
        "consumers": consumers,
    });
    with_body(request::RAFT_RESIZE_TOPIC, &order)
        .with_field("action", "begin")
        .with_field("topic", "T")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resize_makes_an_existing_consumer_group_orderly() {
    let member = start("").await;
    let own = json!({"groupName": "g", "retryMaxTimes": 3});
    succeeds(&member, group(&own)).await;
    let orderly = SubscriptionGroupConfig {
        consume_message_orderly: true,
        ..SubscriptionGroupConfig::new("g")
    };
    succeeds(&member, resize(&[orderly])).await;
    let config = member.group().store().state.group("g").unwrap();
    assert!(config.consume_message_orderly && config.retry_max_times == 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resize_ends_once_a_group_without_offsets_is_released() {
    let member = start("").await;
    succeeds(&member, topic(&json!({}))).await;
    fill(&member, 1, 1).await;
    succeeds(&member, group(&json!({"groupName": "g"}))).await;
    succeeds(&member, heartbeat("one")).await;
    let described = async || {
        let mut status = status(&member, &json!({"topics": ["T"]})).await;
        status.topics.remove("T").unwrap()
    };
    let before = described().await;
    assert!(before.has_messages && before.uncommitted.contains("g"));
    succeeds(&member, resize(&[])).await;
    until("the switch", async || {
        described().await.resize.unwrap().state.stage == Stage::Draining
    })
    .await;
    let fields = [("action", "release"), ("topic", "T"), ("groups", "g")];
    succeeds(&member, command(request::RAFT_RESIZE_TOPIC, &fields)).await;
    until("the end", async || described().await.resize.is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_messages_are_counted_once_through_a_failover() {
    let (former, others) = parts(Member::start_three().await).await;
    former.group().raise_feature_level().await;
    fill(&former, 5, 1).await;
    pull(&former, &pull_header("T", 0)).await;
    assert_eq!(update(&former, 2).await, 0);
    succeeds(&former, quota("Group:g", "receiveMessages", "0")).await;
    let purge = command(request::RAFT_PURGE_TOPIC, &[("topic", "T")]);
    succeeds(&former, purge).await;
    assert_eq!(unread(&former).await, Some((0, 3)));

    fill(&former, 4, 1).await;
    former.hand_over().await;
    until("a leader", async || others.iter().any(Member::leads)).await;
    let leader = others.iter().find(|it| it.leads()).unwrap();
    succeeds(leader, topic(&json!({"+reserve.time": "1s"}))).await;
    until("the expiry", async || unread(leader).await == Some((4, 3))).await;
    let recent = status(leader, &json!({"expiredWithinMs": 60_000})).await;
    assert_eq!(recent.unread[0].expired, 4);
    // The first series is that of expired messages.
    assert_eq!(leader.metric("raftmq_consumer_removed_unread_total"), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trim_counts_unread_messages() {
    let member = start(TRIMS).await;
    fill(&member, 1, 1).await;
    pull(&member, &pull_header("T", 0)).await;
    assert_eq!(update(&member, 1).await, 0);
    fill(&member, 7, 3 * MIB).await;
    until("the count", async || unread(&member).await.is_some()).await;
    assert_eq!(unread(&member).await, Some((min(&member) - 1, 0)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_with_its_own_offsets_is_counted_when_it_returns() {
    let member = start("").await;
    fill(&member, 5, 1).await;
    let purge = command(request::RAFT_PURGE_TOPIC, &[("topic", "T")]);
    succeeds(&member, purge).await;
    for offset in [0, 2] {
        pull(&member, &pull_header("T", offset)).await;
    }
    until("the count", async || unread(&member).await.is_some()).await;
    assert_eq!(unread(&member).await, Some((3, 0)));
}

#[tokio::test(flavor = "multi_thread")]
async fn expiry_and_trims_wait_for_the_lite_index() {
    for (more, time, bytes) in [(TRIMS, "-1", 3 * MIB), ("", "1s", 1)] {
        let member = start(more).await;
        let write = async |write| {
            let writes = vec![write];
            let ops = vec![Op::Step(Step { records: 0, writes })];
            member.group().propose(ops, Duration::MAX).await.unwrap();
        };
        // A malformed row of a lite group stops the index.
        write(Write::put(table::LITE_IDS, b"T\0g".to_vec(), "?")).await;
        let attributes = json!({"+message.type": "LITE", "+reserve.time": time});
        succeeds(&member, topic(&attributes)).await;
        fill(&member, 7, bytes).await;
        tokio::time::sleep(Duration::from_millis(2200)).await;
        assert_eq!(min(&member), 0);

        write(Write::delete(table::LITE_IDS, b"T\0g".to_vec())).await;
        until("the removal", async || min(&member) > 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscribed_lite_group_has_its_own_count() {
    let member = start("").await;
    let attributes = json!({"+message.type": "LITE", "+reserve.time": "1s"});
    succeeds(&member, topic(&attributes)).await;
    let bound = json!({"groupName": "g", "attributes": {"+lite.bind.topic": "T"}});
    succeeds(&member, group(&bound)).await;
    let change = json!({"action": "PARTIAL_ADD", "clientId": "one", "group": "g", "topic": "T",
        "liteTopicSet": ["a"]});
    let body = json!({"subscriptionSet": [change]});
    succeeds(&member, with_body(request::LITE_SUBSCRIPTION_CTL, &body)).await;
    fill(&member, 3, 1).await;
    until("the expiry", async || min(&member) == 3).await;
    let fields = [
        ("clientId", "one"),
        ("consumerGroup", "g"),
        ("topic", "T"),
        ("maxMsgNum", "32"),
        ("invisibleTime", "60000"),
        ("pollTime", "0"),
        ("bornTime", "0"),
    ];
    member
        .ask(command(request::POP_LITE_MESSAGE, &fields))
        .await;
    // The count is in the log by now, so that a failover cannot lose it.
    let row = member.group().store().state.kv("unread", "T@g").unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&row).unwrap()["expired"], 3);
    until("the count", async || unread(&member).await == Some((3, 0))).await;
}
