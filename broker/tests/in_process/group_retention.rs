//! The settings that decide what is deleted belong to the broker group.

use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::table;

use crate::calls::succeeds;
use crate::support::{Member, until};

async fn hours(member: &Member) -> String {
    let request = RemotingCommand::request(request::GET_BROKER_CONFIG);
    let body = member.ask(request).await.body.into_bytes();
    let text = String::from_utf8_lossy(&body);
    let mut lines = text.lines();
    let value = lines.find_map(|it| it.strip_prefix("fileReservedTime="));
    value.unwrap().to_owned()
}

async fn wait_for_hours(members: &[Member], expected: &str) {
    for member in members {
        until(expected, async || hours(member).await == expected).await;
    }
}

async fn restart_all(members: Vec<Member>, more: &str) -> Vec<Member> {
    let mut restarted = Vec::new();
    for member in members {
        restarted.push(Box::pin(member.restart_with(more)).await);
    }
    restarted
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_reaches_all_members_and_only_edited_files_replace_it() {
    let members = Vec::from(Member::start_three_with("fileReservedTime=48\n").await);
    let follower = members.iter().find(|it| !it.leads()).unwrap();
    let state = &follower.group().store().state;
    until("the reports of all files", async || {
        let row = state.row(table::GROUP, table::RETENTION).unwrap();
        row.is_some_and(|it| String::from_utf8_lossy(&it).contains(r#""isComplete":true"#))
    })
    .await;
    let change = RemotingCommand::request(request::UPDATE_BROKER_CONFIG);
    succeeds(follower, change.with_body(b"fileReservedTime=720".to_vec())).await;
    wait_for_hours(&members, "720").await;

    // These members have no file to which the command could be saved.
    let members = restart_all(members, "").await;
    wait_for_hours(&members, "720").await;
    let warning = &members[2].info().await["retentionOverruled"];
    assert!(
        warning.ends_with("fileReservedTime = 720, not 48"),
        "{warning}"
    );

    let members = restart_all(members, "fileReservedTime=24\n").await;
    wait_for_hours(&members, "24").await;
    for member in members {
        assert!(!member.info().await.contains_key("retentionOverruled"));
        member.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_that_is_in_no_file_is_reported() {
    let member = Member::start("").await;
    member.group().raise_feature_level().await;
    assert!(!member.info().await.contains_key("retentionOverruled"));
    let change = RemotingCommand::request(request::UPDATE_BROKER_CONFIG);
    succeeds(&member, change.with_body(b"fileReservedTime=720".to_vec())).await;

    let member = Box::pin(member.restart_with("")).await;
    until("the warning", async || {
        let warning = member.info().await.remove("retentionOverruled");
        warning.is_some_and(|it| it.ends_with(": fileReservedTime = 720, not the default 72"))
    })
    .await;
    member.stop().await;
}
