//! A member without its vote takes no part until enough voters have told it their term.

use std::fs;

use raftmq_raft::QuorumState;
use raftmq_raft::offline::Ballot;

use crate::support::logs::said;
use crate::support::{Cluster, open_store, until};

async fn wipe(cluster: &mut Cluster, id: u64) {
    cluster.put_down(id).await;
    fs::remove_dir_all(cluster.folder(id)).unwrap();
}

/// Waits until `member` rejects requests and names the override.
async fn blocked(cluster: &Cluster, member: u64) {
    let state = cluster.group(member).quorum_state();
    until("a quorum loss that names the override", || {
        match &*state.borrow() {
            QuorumState::Lost(loss) => loss
                .to_string()
                .contains("raftVoteDespiteLoss")
                .then_some(()),
            _ => None,
        }
    })
    .await;
}

async fn recovered(cluster: &Cluster, id: u64) {
    until("recovery", || {
        (!cluster.group(id).recovering()).then_some(())
    })
    .await;
}

/// A group with one message; returns its leader and two followers.
async fn started(name: &str, members: u64) -> (Cluster, [u64; 3]) {
    let cluster = Cluster::started(name, members).await;
    cluster.store("t", 0, b"before").await;
    cluster.settled().await;
    let leader = cluster.leader().await;
    (cluster, [0, 1, 2].map(|nth| (leader + nth) % members))
}

/// The leader still has the wiped member's old match index when the override takes effect.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_wiped_and_one_down_needs_the_override() {
    let (mut cluster, [leader, wiped, down]) = started("override", 3).await;
    cluster.kill(down);
    wipe(&mut cluster, wiped).await;
    cluster.tune = |options| options.join = true;
    cluster.start(wiped).await;
    blocked(&cluster, leader).await;
    assert!(!cluster.group(leader).holds_lease());
    assert_eq!(cluster.group(wiped).watermarks().last, None);

    cluster.put_down(wiped).await;
    cluster.tune = |options| (options.join, options.vote_despite_loss) = (true, true);
    cluster.start(wiped).await;
    recovered(&cluster, wiped).await;
    assert!(!said("override", "raftVoteDespiteLoss=true is set").is_empty());

    cluster.put_down(wiped).await;
    cluster.tune = |_| {};
    cluster.start(wiped).await;
    assert!(!cluster.group(wiped).recovering());
    assert!(cluster.store("t", 0, b"after").await.queue_offset >= 1);
    cluster.assert_equal().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_responses_suffice_in_a_group_of_five() {
    let (mut cluster, [_, wiped, down]) = started("three-of-five", 5).await;
    cluster.kill(down);
    wipe(&mut cluster, wiped).await;
    cluster.start(wiped).await;
    recovered(&cluster, wiped).await;
    cluster.assert_equal().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_empty_members_wait_for_the_third() {
    let mut cluster = Cluster::new("two-empty", 3);
    cluster.start(0).await;
    cluster.start(1).await;
    for id in 0..2 {
        blocked(&cluster, id).await;
        assert_eq!(cluster.group(id).watermarks().last, None);
    }
    cluster.start(2).await;
    cluster.store("t", 0, b"first").await;
}

/// The member that a group grew from may still have a config that names only itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_member_finds_its_group_through_the_leader() {
    let (mut cluster, [_, wiped, _]) = started("outdated", 3).await;
    wipe(&mut cluster, wiped).await;
    cluster.tune = |options| {
        options.join = true;
        options.peers.retain(|peer| peer.id == options.self_id);
    };
    cluster.start(wiped).await;
    recovered(&cluster, wiped).await;
    cluster.assert_equal().await;
}

/// The state of a member that stopped right after it saved a failed candidate's term as its floor.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_floor_above_the_leaders_term_causes_an_election() {
    let (mut cluster, [leader, wiped, _]) = started("high-floor", 3).await;
    let floor = cluster.group(leader).role().borrow().term + 5;
    wipe(&mut cluster, wiped).await;
    let ballot = Ballot {
        vote: Some((floor, u64::MAX, false)),
        recovering: true,
    };
    let store = open_store(&cluster.options(wiped), cluster.folder(wiped)).await;
    store.vote.save(&ballot.encode()).unwrap();
    drop(store);
    cluster.start(wiped).await;
    recovered(&cluster, wiped).await;
    assert!(cluster.group(wiped).role().borrow().term > floor);
    cluster.assert_equal().await;
}
