//! Members that come and go on a running group.

use std::process::Command;
use std::time::{Duration, Instant};

use crate::support::logs::said;
use crate::support::{Cluster, PATIENCE, free_ports, open_store, until};
use raftmq_raft::{MemberChange, MemberError, MemberRole, MemberStatus, Peer, QuorumState};

/// Has the leader carry out a change. Tries again while leadership moves, a member lacks entries or is late with an answer.
async fn change(cluster: &Cluster, change: MemberChange) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let leader = cluster.leader().await;
        match cluster.group(leader).change_members(change.clone()).await {
            Ok(()) => return,
            Err(
                MemberError::NotLeader(_)
                | MemberError::Behind { .. }
                | MemberError::Silent { .. }
                | MemberError::Quorum { .. }
                | MemberError::Leads { .. }
                | MemberError::UnderWay,
            ) => {}
            Err(error) => panic!("{change:?}: {error}"),
        }
        assert!(Instant::now() < deadline, "not in time: {change:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Starts a new member, which then waits to be added.
async fn start_new(cluster: &mut Cluster) -> u64 {
    let id = cluster.peers.len() as u64;
    let host = "127.0.0.1".to_owned();
    let port = free_ports();
    cluster.peers.push(Peer { id, host, port });
    cluster.tune = |options| options.join = true;
    cluster.start(id).await;
    id
}

async fn join(cluster: &mut Cluster) -> u64 {
    let id = start_new(cluster).await;
    let address = cluster.peers[id as usize].address();
    change(cluster, MemberChange::Add { id, address }).await;
    id
}

async fn voters(cluster: &Cluster) -> Vec<u64> {
    let leader = cluster.leader().await;
    let mut status = cluster.group(leader).member_status().await;
    status.retain(|member| member.role != MemberRole::Learner);
    status.into_iter().map(|member| member.id).collect()
}

/// Members 1 and 2 are a quorum of the voters that 2 knows. The real one may serve out of its reach.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outdated_quorum_does_not_keep_a_member_available() {
    let mut cluster = Cluster::started("outdated", 3).await;
    cluster.store("t", 0, b"m").await;
    cluster.settled().await;
    cluster.put_down(2).await;
    for _ in 0..2 {
        let id = join(&mut cluster).await;
        change(&cluster, MemberChange::Promote { id }).await;
    }
    cluster.settled().await;
    for id in [0, 1, 3, 4] {
        cluster.put_down(id).await;
    }
    cluster.tune = |_| {};
    cluster.start_together(&[1, 2]).await;
    let member = cluster.group(2);
    tokio::spawn(member.run_probes(Box::new(|| None)));
    until("n2 is unavailable", || {
        member.is_unavailable().then_some(())
    })
    .await;
}

/// The first member is wiped. It has replayed only the entries from its time as the only voter when
/// it loses contact with the others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replayed_membership_of_one_elects_no_leader() {
    let mut cluster = Cluster::started("replays", 1).await;
    cluster.store("t", 0, b"alone").await;
    cluster.put_down(0).await;
    let (store, early) = (cluster.folder(0), cluster.folder(9));
    let copied = Command::new("cp").arg("-a").args([&store, &early]).status();
    assert!(copied.unwrap().success());
    cluster.start(0).await;
    for _ in 0..2 {
        let id = join(&mut cluster).await;
        change(&cluster, MemberChange::Promote { id }).await;
    }
    cluster.put_down(0).await;
    cluster.store("t", 0, b"acknowledged").await;
    let leader = cluster.leader().await;
    let term = cluster.group(leader).role().borrow().term;
    cluster.kill(1);
    cluster.kill(2);

    std::fs::remove_dir_all(&store).unwrap();
    std::fs::rename(&early, &store).unwrap();
    let committed_and_recovering = [3];
    let vote = [
        &term.to_be_bytes()[..],
        &leader.to_be_bytes(),
        &committed_and_recovering,
    ]
    .concat();
    let opened = open_store(&cluster.options(0), store).await;
    opened.vote.save(&vote).unwrap();
    drop(opened);
    cluster.start(0).await;
    // A member considers a salvage after 3 s without a leader.
    let mut role = cluster.group(0).role();
    let leads = tokio::time::timeout(Duration::from_secs(5), role.wait_for(|role| role.serving));
    assert!(leads.await.is_err(), "a second group has a leader");

    cluster.start(1).await;
    cluster.start(2).await;
    assert_eq!(cluster.store("t", 0, b"after").await.queue_offset, 2);
    cluster.assert_equal().await;
}

/// A group of one grows to three members, and then its first member, the leader, is removed. The
/// configuration with which each member was started contradicts the membership all the time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_of_one_grows_and_moves_away() {
    let mut cluster = Cluster::started("grows", 1).await;
    cluster.store("t", 0, b"alone").await;
    for _ in 0..2 {
        let id = join(&mut cluster).await;
        let again = MemberChange::Add {
            id,
            address: "127.0.0.1:1".to_owned(),
        };
        let leader = cluster.leader().await;
        let refused = cluster.group(leader).change_members(again).await;
        assert!(
            matches!(refused, Err(MemberError::IdInUse { .. })),
            "{refused:?}"
        );
        change(&cluster, MemberChange::Promote { id }).await;
        cluster.store("t", 0, b"more").await;
    }
    assert_eq!(voters(&cluster).await, [0, 1, 2]);
    for id in 0..3 {
        let member = format!("member={id}");
        let mut lines = said("grows", "dLegerPeers is");
        lines.retain(|line| line.split_whitespace().any(|word| word == member));
        let texts = lines
            .iter()
            .filter_map(|line| line.split_once("dLegerPeers"));
        let mut texts: Vec<&str> = texts.map(|(_time, text)| text).collect();
        let all = texts.len();
        texts.dedup();
        assert_eq!(texts.len(), all, "one line for each difference: {lines:?}");
        assert!(id > 0 || all > 0, "a difference is logged");
    }
    change(&cluster, MemberChange::Remove { id: 0 }).await;
    let mut removed = cluster.group(0).removed();
    tokio::time::timeout(PATIENCE, removed.wait_for(|removed| *removed))
        .await
        .expect("it finds out")
        .unwrap();
    drop(removed);
    cluster.put_down(0).await;
    assert_eq!(voters(&cluster).await, [1, 2]);
    assert_eq!(cluster.store("t", 0, b"without it").await.queue_offset, 3);
    // Of two voters, neither may be removed while the other one is away.
    let (leader, other) = match cluster.leader().await {
        1 => (1, 2),
        _ => (2, 1),
    };
    cluster.kill(other);
    let timeout = cluster.options(leader).election_max;
    let deadline = Instant::now() + PATIENCE;
    let missed = |status: &MemberStatus| status.id == other && status.silent > Some(timeout);
    while !cluster
        .group(leader)
        .member_status()
        .await
        .iter()
        .any(missed)
    {
        assert!(
            Instant::now() < deadline,
            "no member reports {other} as missing"
        );
    }
    let refused = cluster
        .group(leader)
        .change_members(MemberChange::Remove { id: leader })
        .await;
    assert!(refused.is_err(), "{refused:?}");
    drop(open_store(&cluster.options(other), cluster.folder(other)).await);
    cluster.start(other).await;
    cluster.stop(leader).await;
    cluster.start(leader).await;
    assert_eq!(voters(&cluster).await, [1, 2], "as the log has it");
    assert_eq!(cluster.store("t", 0, b"and again").await.queue_offset, 4);
    cluster.assert_equal().await;
}

/// A new member hears no leader until it is added. That is no loss of the quorum, which would need an operator.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_waits_to_be_added_reports_no_quorum_loss() {
    let mut cluster = Cluster::started("waits", 1).await;
    let id = start_new(&mut cluster).await;
    let mut state = cluster.group(id).quorum_state();
    let is_lost = |state: &QuorumState| matches!(state, QuorumState::Lost(_));
    // A loss is reported after two of these.
    let lease = cluster.options(id).election_max;
    let lost = tokio::time::timeout(lease * 5, state.wait_for(is_lost)).await;
    assert!(lost.is_err(), "{lost:?}");
    drop(lost);
    assert_eq!(said("waits", "no leader for"), [""; 0]);
    let address = cluster.peers[id as usize].address();
    change(&cluster, MemberChange::Add { id, address }).await;
    let led = state.wait_for(|state| *state == QuorumState::Led);
    let led = tokio::time::timeout(PATIENCE, led).await;
    assert!(led.is_ok(), "it hears the leader");
}
