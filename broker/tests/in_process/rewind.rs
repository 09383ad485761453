//! Which consumer may commit an offset below its group's.

use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_remoting::{Client, ClientOptions};

use crate::calls::{command, heartbeat, pull_header, query, save, send, succeeds};
use crate::group::parts;
use crate::support::Member;

async fn fill(member: &Member) {
    for _ in 0..20 {
        assert_eq!(send(member, "T", 0, vec![1]).await.code, 0);
    }
}

async fn pull_at(member: &Member, client: &Client, offset: i64) {
    let pull = RemotingCommand::request(request::PULL_MESSAGE);
    member
        .ask_by(client, pull.with_header(&pull_header("T", offset)))
        .await;
}

/// Commits, and returns the group's offset afterwards.
async fn commit(member: &Member, client: &Client, offset: i64) -> i64 {
    assert_eq!(member.ask_by(client, save(0, offset)).await.code, 0);
    query(member, None).await.1.unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_current_owner_rewinds_and_the_next_leader_knows() {
    let (leader, others) = parts(Member::start_three().await).await;
    fill(&leader).await;
    // Through a follower, so that the leader knows the consumers only by their addresses.
    let member = &others[0];
    let [old, new] = [(); 2].map(|()| Client::new(ClientOptions::default()));
    pull_at(member, &old, 0).await;
    assert_eq!(commit(member, &old, 10).await, 10);
    pull_at(member, &new, 10).await;
    assert_eq!(commit(member, &new, 20).await, 20);
    pull_at(member, &old, 12).await;
    assert_eq!(commit(member, &old, 12).await, 20);
    assert_eq!(commit(member, &new, 5).await, 5);
    leader.hand_over().await;
    assert_eq!(commit(member, &old, 3).await, 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_consumer_rewinds_but_does_not_undo_a_skip() {
    let member = Member::start("").await;
    fill(&member).await;
    let only = Client::new(ClientOptions::default());
    assert_eq!(member.ask_by(&only, heartbeat("only")).await.code, 0);
    assert_eq!(commit(&member, &only, 10).await, 10);
    assert_eq!(commit(&member, &only, 5).await, 5);

    let skip = [
        ("group", "g"),
        ("topic", "T"),
        ("timestamp", "-1"),
        ("isForce", "true"),
    ];
    succeeds(
        &member,
        command(request::INVOKE_BROKER_TO_RESET_OFFSET, &skip),
    )
    .await;
    pull_at(&member, &only, 20).await;
    for _ in 0..20 {
        assert_eq!(commit(&member, &only, 5).await, 20);
    }
    member.stop().await;
}
