//! Retention by topic, purges, and deletions by list.

use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::message::id::parse_offset_message_id;

use crate::calls::{command, create_topics, pull, pull_header, send, succeeds};
use crate::group::parts;
use crate::pop::pop;
use crate::support::{Member, until};

fn json(code: i32, body: &str) -> RemotingCommand {
    command(code, &[]).with_body(body.as_bytes().to_vec())
}

fn with_attributes(topic: &str, attributes: &str) -> RemotingCommand {
    let config = format!(r#"{{"topicName":"{topic}","attributes":{{{attributes}}}}}"#);
    json(
        request::UPDATE_AND_CREATE_TOPIC_LIST,
        &format!(r#"{{"topicConfigList":[{config}]}}"#),
    )
}

fn min(member: &Member, topic: &str) -> u64 {
    member.group().store().state.queue_bounds(topic, 0).min
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_retention_time_that_was_set_explicitly_removes_messages() {
    let member = Member::start("").await;
    member.group().raise_feature_level().await;
    let times = [
        ("Copied", r#""reserve.time":"1s""#),
        ("Long", r#""+reserve.time":"1""#),
        ("Short", r#""+reserve.time":"2s""#),
    ];
    for (topic, time) in times {
        succeeds(&member, with_attributes(topic, time)).await;
        send(&member, topic, 0, vec![1]).await;
    }
    succeeds(
        &member,
        with_attributes("Copied", r#""+message.type":"NORMAL""#),
    )
    .await;
    until("the expiry", async || {
        member.metric("raftmq_messages_expired_total") > 0
    })
    .await;
    assert_eq!(times.map(|(topic, _)| min(&member, topic)), [0, 0, 1]);
    assert!(member.info().await["reserveTimeInert"].contains("of Copied has"));

    succeeds(
        &member,
        with_attributes("Copied", r#""+reserve.time":"1s""#),
    )
    .await;
    until("the expiry", async || min(&member, "Copied") == 1).await;
    for bad in ["0", "1.5", "73"] {
        let change = with_attributes("Long", &format!(r#""+reserve.time":"{bad}""#));
        assert_eq!(member.ask(change).await.code, response::INVALID_PARAMETER);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_hides_messages_from_every_reader_on_every_member() {
    let (leader, mut others) = parts(Member::start_three().await).await;
    leader.group().raise_feature_level().await;
    let sent = send(&leader, "T", 0, b"open".to_vec()).await;
    send(&leader, "T", 0, b"unread".to_vec()).await;
    assert_eq!(pop(&leader, 1, 1, 0).await.len(), 1);
    let (_, position) = parse_offset_message_id(sent.ext_fields.get("msgId").unwrap()).unwrap();
    let view = command(
        request::VIEW_MESSAGE_BY_ID,
        &[("offset", &position.to_string())],
    );
    let purge = command(request::RAFT_PURGE_TOPIC, &[("topic", "T")]);
    succeeds(&leader, purge.clone().with_field("beforeTimestamp", "1")).await;
    succeeds(&leader, view.clone()).await;

    assert_eq!(
        others[0].ask(purge).await.ext_fields.get("purged"),
        Some("2")
    );
    send(&leader, "T", 0, b"new".to_vec()).await;
    let restarted = others.remove(0).restart().await;
    for member in [&leader, &others[0], &restarted] {
        until("the purge", async || min(member, "T") == 2).await;
        assert_eq!(member.ask(view.clone()).await.code, response::SYSTEM_ERROR);
    }
    assert_eq!(pop(&leader, 32, 60_000, 5000).await[0].body, "new");
    let (response, header) = pull(&leader, &pull_header("T", 0)).await;
    assert_eq!(
        (response.code, header.next_begin_offset),
        (response::PULL_OFFSET_MOVED, 2)
    );
    let timers = command(
        request::RAFT_PURGE_TOPIC,
        &[("topic", "SCHEDULE_TOPIC_XXXX")],
    );
    assert_eq!(leader.ask(timers).await.code, response::INVALID_PARAMETER);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_is_deleted_unless_one_name_is_not_allowed() {
    let member = Member::start("").await;
    let state = &member.group().store().state;
    succeeds(&member, create_topics(["A", "B", "C"], 1)).await;
    let topics = |body| json(request::DELETE_TOPIC_IN_BROKER_LIST, body);
    for bad in [r#"{"topicList":["C","TBW102"]}"#, "{}", ""] {
        assert_eq!(
            member.ask(topics(bad)).await.code,
            response::INVALID_PARAMETER
        );
    }
    succeeds(&member, topics(r#"{"topicList":["A","B","A"]}"#)).await;
    assert_eq!(
        ["A", "B", "C"].map(|it| state.topic(it).is_some()),
        [false, false, true]
    );

    pull(&member, &pull_header("C", 0)).await;
    assert!(state.group("g").is_some());
    let groups = r#"{"groupNameList":["h","g"],"cleanOffset":true}"#;
    succeeds(
        &member,
        json(request::DELETE_SUBSCRIPTION_GROUP_LIST, groups),
    )
    .await;
    assert!(state.group("g").is_none());
}
