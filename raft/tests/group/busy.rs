//! A busy leader hands work to other threads. CONTRIBUTING.md says how to run these tests with a
//! thread sanitizer, because the simulation has one thread and cannot find races.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use raftmq_raft::{Group, ProposeError};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use crate::support::{Cluster, messages, until};

const SENDERS: usize = 400;
const QUEUES: usize = 4;

/// Returns the queue offset, and whether a thread of the member's own has told it.
async fn send(group: &Group, queue: usize) -> Result<(u64, bool), ProposeError> {
    let (tell, told) = oneshot::channel();
    let state = Arc::downgrade(&group.store().state);
    let done = move |outcome: Result<raftmq_raft::Stored, _>| {
        let thread = std::thread::current();
        let on_member = thread.name().is_some_and(|it| it.starts_with("raft-n"));
        let end = state.upgrade().unwrap().next_offset("t", queue as i32);
        drop(tell.send((outcome, end, on_member)));
    };
    group.submit(messages("t", queue as i32, &[&[7; 1024]]), Box::new(done));
    let (outcome, end, on_member) = told.await.expect("every send gets an outcome");
    let offset = outcome?.queue_offset;
    assert!(offset < end, "acknowledged before it was applied");
    Ok((offset, on_member))
}

/// Senders that continue until `stop` or a failure. Each returns its queue and acknowledgements.
fn load(group: &Group, stop: &Arc<AtomicBool>) -> JoinSet<(usize, Vec<(u64, bool)>)> {
    let sender = |nth| {
        let (group, stop) = (group.clone(), stop.clone());
        async move {
            let mut acknowledged = Vec::new();
            while let Ok(ack) = send(&group, nth % QUEUES).await {
                acknowledged.push(ack);
                if stop.load(Ordering::Relaxed) {
                    break;
                }
            }
            (nth % QUEUES, acknowledged)
        }
    };
    (0..SENDERS).map(sender).collect()
}

async fn until_busy(group: &Group) {
    until("the leader is busy", || group.is_busy().then_some(())).await;
    let enough = group.watermarks().log_end + (4 << 20);
    let has_worked = || (group.watermarks().log_end > enough).then_some(());
    until("the busy leader has stored more", has_worked).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn only_many_senders_get_their_responses_from_the_shared_runtime() {
    let cluster = Cluster::started("busy", 3).await;
    cluster.store("other", 0, b"m").await;
    let (leader, stop) = (cluster.group(cluster.leader().await), Arc::default());
    assert_eq!(send(leader, QUEUES).await, Ok((0, true)));

    let senders = load(leader, &stop);
    until_busy(leader).await;
    stop.store(true, Ordering::Relaxed);
    let (mut queues, mut handed_over) = (vec![Vec::new(); QUEUES], 0);
    for (queue, acknowledged) in senders.join_all().await {
        assert!(acknowledged.is_sorted_by_key(|(offset, _)| *offset));
        handed_over += acknowledged.iter().filter(|it| !it.1).count();
        queues[queue].extend(acknowledged.iter().map(|(offset, _)| *offset));
    }
    assert!(handed_over > 1000, "{handed_over}");
    for (queue, mut offsets) in (0..).zip(queues) {
        offsets.sort_unstable();
        let end = leader.store().state.next_offset("t", queue);
        assert!(offsets.into_iter().eq(0..end), "queue {queue} is not dense");
    }

    for _ in 0..20 {
        send(leader, QUEUES).await.unwrap();
    }
    assert_eq!(send(leader, QUEUES).await, Ok((21, true)));
    cluster.assert_equal().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_busy_leader_that_exits_completes_every_send_and_loses_none() {
    for is_killed in [true, false] {
        let mut cluster = Cluster::started("busy-exit", 3).await;
        cluster.store("other", 0, b"m").await;
        let leader = cluster.leader().await;
        let senders = load(cluster.group(leader), &Arc::default());
        until_busy(cluster.group(leader)).await;
        match is_killed {
            true => cluster.kill(leader),
            false => cluster.stop(leader).await,
        }
        let all = senders.join_all().await;
        cluster.store("other", 0, b"m").await;
        let state = &cluster.group(cluster.leader().await).store().state;
        for (queue, acknowledged) in all {
            let end = state.next_offset("t", queue as i32);
            assert!(acknowledged.iter().all(|(offset, _)| *offset < end));
        }
        cluster.assert_equal().await;
    }
}
