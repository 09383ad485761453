//! Operations that change several tables are one log entry, so no crash can split them.

use raftmq_proto::code::{request, response};
use raftmq_proto::command::{Command, Op};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::table;

use crate::calls::{self, command, create_topics, delete_topic, succeeds};
use crate::support::Member;

/// Runs a request and describes the entries that it appended.
async fn entries_of(member: &Member, request: RemotingCommand) -> Vec<String> {
    let log = member.log();
    let end = || log.last().unwrap().index + 1;
    let from = end();
    succeeds(member, request).await;
    let describe = |op: &Op| match op {
        Op::DeleteTopic(_) => Some("topic".to_owned()),
        Op::DeleteGroup(_) => Some("group".to_owned()),
        Op::SaveOffsets(_) => Some("offsets".to_owned()),
        Op::Step(step) if step.writes.first()?.table == u32::from(table::RESETS) => {
            Some(format!("{} resets", step.writes.len()))
        }
        _ => None,
    };
    let entries = log.read(from, end(), None).unwrap();
    let entries = entries.iter().map(|entry| {
        let ops = Command::decode(entry.command()).unwrap().ops;
        Vec::from_iter(ops.iter().filter_map(describe)).join(" + ")
    });
    entries.filter(|entry| !entry.is_empty()).collect()
}

/// Creates topic T with three messages in queue 0.
async fn fill(member: &Member, queues: i32) {
    succeeds(member, create_topics(["T"], queues)).await;
    for _ in 0..3 {
        assert_eq!(calls::send(member, "T", 0, vec![1]).await.code, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_deleted_together_with_the_resets_of_its_consumers() {
    let member = Member::start("").await;
    fill(&member, 2).await;
    // Queue 0 has only a committed offset, queue 1 only a pull.
    let mut pull = calls::pull_header("T", 0);
    pull.queue_id = 1;
    calls::pull(&member, &pull).await;
    succeeds(&member, calls::save(0, 2)).await;
    assert_eq!(
        entries_of(&member, delete_topic("T")).await,
        ["topic + 2 resets"]
    );

    let member = member.restart().await;
    succeeds(&member, delete_topic("T")).await;
    fill(&member, 2).await;
    let (pulled, header) = calls::pull(&member, &calls::pull_header("T", 2)).await;
    assert_eq!(
        (pulled.code, header.next_begin_offset),
        (response::PULL_OFFSET_MOVED, 0)
    );
    member.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn resets_are_written_with_their_offsets_and_deleted_with_their_group() {
    let member = Member::start("").await;
    fill(&member, 2050).await;
    for group in ["g", "gg"] {
        let mut pull = calls::pull_header("T", 0);
        pull.consumer_group = group.to_owned();
        calls::pull(&member, &pull).await;
    }
    let fields = [
        ("group", "g"),
        ("topic", "T"),
        ("queueId", "-1"),
        ("timestamp", "-1"),
        ("isForce", "true"),
    ];
    let reset = command(request::INVOKE_BROKER_TO_RESET_OFFSET, &fields);
    let fields = [("srcGroup", "g"), ("destGroup", "gg"), ("offline", "true")];
    for request in [reset, command(request::CLONE_GROUP_OFFSET, &fields)] {
        assert_eq!(
            entries_of(&member, request).await,
            ["2050 resets + offsets"]
        );
    }
    for group in ["g", "gg"] {
        let fields = [("groupName", group), ("cleanOffset", "true")];
        let delete = command(request::DELETE_SUBSCRIPTIONGROUP, &fields);
        assert_eq!(
            entries_of(&member, delete).await,
            // One of these rows records the skipped messages.
            ["group + 2048 resets", "3 resets"]
        );
    }
    assert_eq!(
        calls::query(&member, Some(false)).await.0,
        response::QUERY_NOT_FOUND
    );
    member.stop().await;
}
