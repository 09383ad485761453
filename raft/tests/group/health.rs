//! Availability follows from probes, also while the Raft thread is blocked.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};

use raftmq_raft::{Group, Trouble};

use crate::support::{Cluster, until};

/// Blocks a member's Raft thread as a frozen disk does, until the result is dropped.
fn block(group: &Group) -> mpsc::Sender<()> {
    let (release, released) = mpsc::channel();
    let event_loop = group.event_loop().unwrap();
    event_loop.spawn(async move { released.recv().is_ok() });
    release
}

async fn wait_unavailable(cluster: &Cluster, expected: &[u64]) {
    until(&format!("only {expected:?} are unavailable"), || {
        let unavailable = cluster.groups.values().filter(|it| it.is_unavailable());
        let ids = unavailable.map(Group::self_id);
        ids.eq(expected.iter().copied()).then_some(())
    })
    .await;
}

async fn wait_blocked(group: &Group) {
    let is_blocked = || matches!(group.trouble(), Some(Trouble::Blocked(_))).then_some(());
    until("the blocked thread is reported", is_blocked).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_blocked_member_is_unavailable_only_if_its_sends_fail() {
    let cluster = Cluster::started("blocked", 3).await;
    for group in cluster.groups.values() {
        tokio::spawn(group.run_probes(Box::new(|| None)));
    }
    cluster.store("t", 0, b"m").await;
    cluster.settled().await;
    let leader = cluster.leader().await;

    // A follower forwards without its Raft thread.
    let follower = cluster.group((leader + 1) % 3);
    let blocked = block(follower);
    wait_blocked(follower).await;
    wait_unavailable(&cluster, &[]).await;
    drop(blocked);

    let blocked = block(cluster.group(leader));
    wait_unavailable(&cluster, &[leader]).await;
    wait_blocked(cluster.group(leader)).await;
    assert!(cluster.group(leader).serves(), "its role is outdated");
    until("the others know the cause", || {
        let mut reports = cluster.groups.values().map(Group::trouble_reports);
        let names_it = |report: &String| report.starts_with("blocked: ");
        let all = reports.all(|reports| reports.get(&leader).is_some_and(names_it));
        all.then_some(())
    })
    .await;
    drop(blocked);
    wait_unavailable(&cluster, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_obstacle_counts_only_while_another_member_has_none() {
    let cluster = Cluster::started("obstacle", 3).await;
    let everywhere = Arc::new(AtomicBool::new(false));
    for group in cluster.groups.values() {
        let (id, everywhere) = (group.self_id(), Arc::clone(&everywhere));
        let rejects = move || id == 1 || everywhere.load(Ordering::Relaxed);
        tokio::spawn(group.run_probes(Box::new(move || rejects().then(|| "no".to_owned()))));
    }
    wait_unavailable(&cluster, &[1]).await;
    let leader = cluster.leader().await;
    assert!(leader == 1 || !cluster.group(leader).is_fit_to_lead(1).await);
    everywhere.store(true, Ordering::Relaxed);
    wait_unavailable(&cluster, &[]).await;
}
