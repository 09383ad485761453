//! Members that lost what they had, and members that failed.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::support::{Cluster, open_store, submit};
use raftmq_raft::{ProposeError, era_of};
use raftmq_store::term::is_new_history;
use raftmq_store::{ApplyObserver, Arrival, EntryKind, LogId, NewEntry};

/// Puts a stopped member's store aside.
async fn wipe(cluster: &Cluster, id: u64) {
    // Once the store can be opened, the member's threads have released it.
    drop(open_store(&cluster.options(id), cluster.folder(id)).await);
    let folder = cluster.folder(id);
    std::fs::rename(&folder, folder.with_extension("lost")).unwrap();
}

/// Bodies of all messages in a member's log, in their order.
fn bodies(cluster: &Cluster, id: u64) -> Vec<Vec<u8>> {
    let log = &cluster.group(id).store().log;
    let mut found = Vec::new();
    let next = log.last().map_or(0, |last| last.index + 1);
    for entry in log.read(log.first_index(), next, None).unwrap() {
        for record in raftmq_proto::message::record::records(&entry.records()) {
            found.push(record.unwrap().body().to_vec());
        }
    }
    found
}

/// A member whose store was removed gets all entries again from the same leader, and then votes again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_follower_is_filled_again() {
    let mut cluster = Cluster::started("wiped", 3).await;
    for _ in 0..100 {
        cluster.store("t", 0, b"before").await;
    }
    let leader = cluster.leader().await;
    let wiped = (leader + 1) % 3;
    cluster.settled().await;
    cluster.kill(wiped);
    wipe(&cluster, wiped).await;
    cluster.start(wiped).await;
    for _ in 0..100 {
        cluster.store("t", 0, b"after").await;
    }
    assert_eq!(
        cluster.leader().await,
        leader,
        "the wiped member caused an election"
    );
    cluster.assert_equal().await;
    cluster.start_all().await;
    // With its vote the other two are a quorum again.
    cluster.kill(leader);
    assert_eq!(
        cluster.store("t", 0, b"with its vote").await.queue_offset,
        200
    );
    cluster.assert_equal().await;
}

/// A wiped member does not vote for a candidate that lacks what it acknowledged itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_member_does_not_vote_acknowledged_entries_away() {
    let mut cluster = Cluster::started("abstain", 3).await;
    cluster.store("t", 0, b"on all").await;
    let leader = cluster.leader().await;
    cluster.settled().await;
    let (behind, wiped) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.kill(behind);
    cluster.store("t", 0, b"on two of three").await;
    cluster.kill(leader);
    cluster.kill(wiped);
    wipe(&cluster, wiped).await;
    cluster.start(wiped).await;
    cluster.start(behind).await;
    // Many elections' worth of time.
    let end = Instant::now() + Duration::from_secs(3);
    while Instant::now() < end {
        assert!(
            cluster
                .groups
                .values()
                .all(|group| !group.role().borrow().serving)
        );
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    cluster.start(leader).await;
    assert_eq!(cluster.store("t", 0, b"later").await.queue_offset, 2);
    cluster.assert_equal().await;
    assert_eq!(
        bodies(&cluster, wiped),
        [&b"on all"[..], b"on two of three", b"later"]
    );
}

/// The same when only log and state were lost, as when a disk for the log was replaced, and the vote is still there.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_a_vote_and_no_log_does_not_vote_acknowledged_entries_away() {
    let mut cluster = Cluster::started("voteonly", 3).await;
    cluster.store("t", 0, b"on all").await;
    let leader = cluster.leader().await;
    cluster.settled().await;
    let (behind, emptied) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.kill(behind);
    cluster.store("t", 0, b"on two of three").await;
    cluster.kill(leader);
    cluster.put_down(emptied).await;
    for folder in ["commitlog", "state"] {
        std::fs::remove_dir_all(cluster.folder(emptied).join(folder)).unwrap();
    }
    cluster.start(emptied).await;
    cluster.start(behind).await;
    // Many elections' worth of time.
    let end = Instant::now() + Duration::from_secs(3);
    while Instant::now() < end {
        let mut groups = cluster.groups.values();
        assert!(groups.all(|group| !group.role().borrow().serving));
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    cluster.start(leader).await;
    assert_eq!(cluster.store("t", 0, b"later").await.queue_offset, 2);
    cluster.assert_equal().await;
}

/// When most members are wiped, the group goes on with the longest log that is left.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_longest_log_is_salvaged() {
    let mut cluster = Cluster::started("salvage", 3).await;
    for _ in 0..10 {
        cluster.store("t", 0, b"kept by one").await;
    }
    cluster.settled().await;
    for id in 0..3 {
        cluster.kill(id);
    }
    for id in 0..2 {
        wipe(&cluster, id).await;
    }
    cluster.start_all().await;
    assert_eq!(cluster.store("t", 0, b"later").await.queue_offset, 10);
    cluster.assert_equal().await;
    assert_eq!(bodies(&cluster, 0).len(), 11);
}

/// All machines lose power while messages are flushed later than acknowledged (ASYNC_FLUSH). No
/// member may vote until all of them answer and it is known which has the longest log. Their saved
/// votes still name the last leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_that_flushes_late_survives_a_power_cut_of_all() {
    let mut cluster = Cluster::started("blackout", 3).await;
    for _ in 0..10 {
        cluster.store("t", 0, b"before").await;
    }
    cluster.settled().await;
    for id in 0..3 {
        cluster.kill(id);
    }
    for id in 0..3 {
        drop(open_store(&cluster.options(id), cluster.folder(id)).await);
        // The file as a member leaves it when its machine stops: it names an earlier boot.
        std::fs::write(cluster.folder(id).join("abort"), "an earlier boot\nasync\n").unwrap();
    }
    for id in 0..3 {
        cluster.start(id).await;
        assert!(cluster.group(id).recovering());
    }
    assert_eq!(cluster.store("t", 0, b"after").await.queue_offset, 10);
    cluster.assert_equal().await;
    assert_eq!(
        era(&cluster, 0),
        1,
        "the log shows where entries may be lost"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_vote_despite_a_loss_begins_an_era() {
    let mut cluster = Cluster::started("eras", 3).await;
    cluster.store("t", 0, b"before").await;
    cluster.settled().await;
    cluster.tune = |options| options.vote_despite_loss = true;
    // The other two are a quorum, so the override is not used.
    let wiped = (cluster.leader().await + 1) % 3;
    cluster.kill(wiped);
    wipe(&cluster, wiped).await;
    cluster.start(wiped).await;
    cluster.store("t", 0, b"caught up").await;
    cluster.assert_equal().await;
    assert_eq!(era(&cluster, wiped), 0);

    for id in 0..3 {
        cluster.kill(id);
    }
    wipe(&cluster, 0).await;
    cluster.start(1).await;
    cluster.start(0).await;
    cluster.store("t", 0, b"after").await;
    assert_eq!(era(&cluster, cluster.leader().await), 1);
}

/// The manual's procedure for a clone or a rollback.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_every_vote_file_begins_a_history() {
    for (name, members) in [("novote1", 1), ("novote3", 3)] {
        let mut cluster = Cluster::started(name, members).await;
        cluster.store("t", 0, b"before").await;
        cluster.settled().await;
        // All but one, and then all.
        for first in [1, 0] {
            for id in 0..members {
                cluster.put_down(id).await;
            }
            for id in first..members {
                std::fs::remove_file(cluster.folder(id).join("vote")).unwrap();
            }
            cluster.start_all().await;
            cluster.store("t", 0, b"after").await;
            cluster.assert_equal().await;
            assert_eq!(is_new_history(0, era(&cluster, 0)), first == 0, "{name}");
        }
        assert_eq!(bodies(&cluster, 0).len(), 3);
    }
}

/// Later entries have reached the disk, but no member has the torn one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_torn_hole_needs_no_absent_member_and_begins_no_era() {
    let mut cluster = Cluster::started("tornhole", 3).await;
    cluster.store("t", 0, b"before").await;
    cluster.settled().await;
    for id in 0..3 {
        cluster.put_down(id).await;
    }
    let store = open_store(&cluster.options(0), cluster.folder(0)).await;
    let (last, end) = (store.log.last().unwrap(), store.log.end_position());
    let log = cluster.folder(0).join("commitlog");
    let checkpoint = std::fs::read(log.join("checkpoint")).unwrap();
    let entries = [1, 2].map(|nth| NewEntry::Fresh {
        id: LogId::new(last.term, last.index + nth),
        kind: EntryKind::Membership,
        command_len: 2000,
        body: [7; 2000][..].into(),
    });
    store.log.append(entries, Box::new(drop)).unwrap();
    drop(store);
    // The power loss drops a sector, and all that the flush has recorded.
    drop(open_store(&cluster.options(0), cluster.folder(0)).await);
    std::fs::write(log.join("checkpoint"), &checkpoint[..8192]).unwrap();
    let segment = File::options().write(true).open(log.join("0".repeat(20)));
    let sector = (end + 512).next_multiple_of(512);
    segment.unwrap().write_all_at(&[0; 512], sector).unwrap();

    cluster.start(0).await;
    cluster.start(1).await;
    assert_eq!(cluster.store("t", 0, b"after").await.queue_offset, 1);
    assert_eq!(era(&cluster, cluster.leader().await), 0);
}

fn era(cluster: &Cluster, id: u64) -> u64 {
    era_of(cluster.group(id).watermarks().last.unwrap().term)
}

/// A failed disk ends the member with its reason, and only that member.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_store_is_fatal_to_its_member_only() {
    let mut cluster = Cluster::started("fatal", 3).await;
    cluster.store("t", 0, b"x").await;
    let leader = cluster.leader().await;
    let group = cluster.group(leader).clone();
    let mut fatal = group.fatal();
    assert!(fatal.borrow().is_none());
    group.store().log.poison().poison(raftmq_store::Error::Io {
        action: "write",
        path: Path::new("/disk/that/failed").to_path_buf(),
        source: std::io::Error::other("no more of it"),
    });
    let reason = fatal
        .wait_for(Option::is_some)
        .await
        .unwrap()
        .clone()
        .unwrap();
    assert!(reason.contains("/disk/that/failed"), "{reason}");
    let refused = submit(&group, "t", 0, &[b"y"]).await;
    assert!(
        matches!(refused, Err(ProposeError::Poisoned(_))),
        "{refused:?}"
    );
    // A broker ends its process then.
    drop((group, fatal));
    cluster.kill(leader);
    assert_eq!(cluster.store("t", 0, b"z").await.queue_offset, 1);
    cluster.start(leader).await;
    cluster.assert_equal().await;
}

/// Panics when messages arrive, as a bug in the apply task would.
struct Broken;

impl ApplyObserver for Broken {
    fn arrived(&self, _arrivals: &[Arrival]) {
        panic!("a bug");
    }
}

/// A member whose apply task has ended says so, and what was under way gets an outcome.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_apply_task_is_noticed() {
    let cluster = Cluster::started("apply", 3).await;
    let leader = cluster.leader().await;
    let group = cluster.group(leader);
    group.store().state.set_observer(Arc::new(Broken));
    let outcome = submit(group, "t", 0, &[b"x"]).await;
    assert_eq!(outcome, Err(ProposeError::Unknown));
    let mut fatal = group.fatal();
    let reason = fatal
        .wait_for(Option::is_some)
        .await
        .unwrap()
        .clone()
        .unwrap();
    assert!(reason.contains("apply task"), "{reason}");
    assert!(!group.role().borrow().serving);
}
