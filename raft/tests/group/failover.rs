//! Members that stop, come back, and disagree for a while.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::support::{Cluster, PATIENCE, SEGMENT, messages, submit, until};
use raftmq_raft::{Group, GroupOptions, ProposeError, RoleState, TransferError};

/// Kills the leader again and again while messages are stored: offsets go on without gap or reuse,
/// and every acknowledged message is on all members in the end.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_leaders_lose_nothing_and_number_on() {
    let mut cluster = Cluster::started("kill", 3).await;
    let mut acknowledged = Vec::new();
    for round in 0..4u64 {
        for n in 0..50u64 {
            let body = format!("{round}-{n}");
            let stored = cluster.store("t", 0, body.as_bytes()).await;
            acknowledged.push((stored.queue_offset, stored.physical_offsets[0], body));
        }
        let leader = cluster.leader().await;
        let begin = Instant::now();
        cluster.kill(leader);
        let next = cluster.leader().await;
        let elected = begin.elapsed();
        let stored = cluster.store("t", 0, b"first").await;
        println!(
            "leader n{leader} killed: n{next} serves after {elected:?}, stores after {:?}",
            begin.elapsed()
        );
        acknowledged.push((
            stored.queue_offset,
            stored.physical_offsets[0],
            "first".to_owned(),
        ));
        cluster.start(leader).await;
    }
    cluster.assert_equal().await;
    let offsets: Vec<u64> = acknowledged.iter().map(|(offset, ..)| *offset).collect();
    // No submission was under way at a kill, so nothing is stored beside what was acknowledged.
    let dense: Vec<u64> = (0..acknowledged.len() as u64).collect();
    assert_eq!(offsets, dense);
    for group in cluster.groups.values() {
        for (_, position, body) in &acknowledged {
            let record = group.store().state.record_at(*position).unwrap();
            let record = raftmq_proto::message::record::RecordRef::parse(&record).unwrap();
            assert_eq!(record.body(), body.as_bytes());
        }
    }
}

/// Prints how long a start from nothing and a failover take with the default timings.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn times_with_default_timings() {
    let mut cluster = Cluster::new("times", 3);
    cluster.tune = |options| {
        let defaults = GroupOptions::new("", 0, Vec::new(), options.bind);
        options.heartbeat = defaults.heartbeat;
        options.election_min = defaults.election_min;
        options.election_max = defaults.election_max;
    };
    let begin = Instant::now();
    cluster.start_all().await;
    cluster.store("t", 0, b"first").await;
    println!("first message of a new group after {:?}", begin.elapsed());
    let mut served = Vec::new();
    let mut stored = Vec::new();
    for _ in 0..9 {
        let leader = cluster.leader().await;
        cluster.settled().await;
        let begin = Instant::now();
        cluster.kill(leader);
        cluster.leader().await;
        served.push(begin.elapsed());
        cluster.store("t", 0, b"x").await;
        stored.push(begin.elapsed());
        cluster.start(leader).await;
    }
    served.sort_unstable();
    stored.sort_unstable();
    println!(
        "leader killed 9 times: serving again after p50 {:?}, max {:?}; stored p50 {:?}, max {:?}",
        served[4], served[8], stored[4], stored[8]
    );
    cluster.assert_equal().await;
}

/// Leaders killed under load: what was acknowledged is there, offsets are dense, members equal.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_leaders_under_load() {
    let mut cluster = Cluster::started("load", 3).await;
    let mut acknowledged = 0u64;
    let mut unknown = 0u64;
    for _ in 0..3 {
        let leader = cluster.leader().await;
        let group = cluster.group(leader).clone();
        let tasks: Vec<_> = (0..32)
            .map(|task| {
                let group = group.clone();
                tokio::spawn(async move {
                    let (mut stored, mut unknown) = (0u64, 0u64);
                    loop {
                        match submit(&group, "t", task % 4, &[b"some body"]).await {
                            Ok(_) => stored += 1,
                            Err(ProposeError::Unknown) => unknown += 1,
                            Err(ProposeError::Renumber | ProposeError::Busy { .. }) => {}
                            Err(
                                ProposeError::NotLeader { .. }
                                | ProposeError::Closed
                                | ProposeError::Poisoned(_),
                            ) => return (stored, unknown),
                            Err(error) => panic!("{error}"),
                        }
                    }
                })
            })
            .collect();
        let applied = |g: &raftmq_raft::Group| g.watermarks().applied.map_or(0, |id| id.index);
        let begin = applied(&group);
        until("some load", || {
            (applied(&group) > begin + 100).then_some(())
        })
        .await;
        drop(group);
        cluster.kill(leader);
        for task in tasks {
            let (stored, lost) = task.await.unwrap();
            acknowledged += stored;
            unknown += lost;
        }
        cluster.leader().await;
        cluster.start(leader).await;
    }
    cluster.leader().await;
    cluster.assert_equal().await;
    let group = cluster.groups.values().next().unwrap();
    let stored: u64 = (0..4)
        .map(|queue| group.store().state.next_offset("t", queue))
        .sum();
    println!("{acknowledged} acknowledged, {unknown} unknown, {stored} stored");
    assert!(
        stored >= acknowledged,
        "{stored} stored of {acknowledged} acknowledged"
    );
    assert!(stored <= acknowledged + unknown);
}

/// All members stop and come back with everything.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_members_restart() {
    let mut cluster = Cluster::started("restart", 3).await;
    for n in 0..200u64 {
        assert_eq!(
            cluster.store("t", 1, &n.to_be_bytes()).await.queue_offset,
            n
        );
    }
    for id in 0..3 {
        if id == 1 {
            cluster.stop(id).await
        } else {
            cluster.kill(id)
        }
    }
    cluster.start_all().await;
    assert_eq!(cluster.store("t", 1, b"after").await.queue_offset, 200);
    cluster.assert_equal().await;
}

/// A member that was away while megabytes were stored catches up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_catches_up() {
    let mut cluster = Cluster::started("behind", 3).await;
    cluster.store("t", 0, b"first").await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    cluster.kill(follower);
    let body = vec![7; 64 * 1024];
    for _ in 0..300 {
        cluster.store("t", 0, &body).await;
    }
    let begin = Instant::now();
    cluster.start(follower).await;
    let last = cluster.group(leader).watermarks().last;
    let applied = || (cluster.group(follower).watermarks().applied >= last).then_some(());
    until("the follower has caught up", applied).await;
    println!(
        "caught up with 19 MB in {:?}, its start included",
        begin.elapsed()
    );
    cluster.assert_equal().await;
}

/// A leader without its followers keeps entries that the others replace: they are cut off when it
/// comes back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_conflicting_tail_is_truncated() {
    let mut cluster = Cluster::new("tail", 3);
    // Long enough to append something before the lease is over.
    cluster.tune = |options| options.election_max = Duration::from_millis(1500);
    cluster.start_all().await;
    for _ in 0..10 {
        cluster.store("t", 0, b"agreed").await;
    }
    let old = cluster.leader().await;
    cluster.settled().await;
    let agreed = cluster.group(old).watermarks().last.unwrap().index;
    let others: Vec<u64> = (0..3).filter(|id| *id != old).collect();
    for id in &others {
        cluster.kill(*id);
    }
    // The old leader may append for one more lease, but not commit.
    let group = cluster.group(old).clone();
    let lonely: Vec<_> = (0..3)
        .map(|_| {
            let group = group.clone();
            tokio::spawn(async move { submit(&group, "t", 0, &[b"lonely"]).await })
        })
        .collect();
    let longer = || group.watermarks().last.filter(|last| last.index > agreed);
    let tail = until("the leader has a tail of its own", longer).await;
    drop(group);
    cluster.kill(old);
    let mut appended = 0;
    for outcome in lonely {
        match outcome.await.unwrap() {
            Err(ProposeError::Unknown) => appended += 1,
            // This submission came too late to be proposed.
            Err(ProposeError::Closed) => {}
            other => panic!("{other:?}"),
        }
    }
    assert!(appended > 0);
    for id in &others {
        cluster.start(*id).await;
    }
    for n in 0..5u64 {
        assert_eq!(
            cluster.store("t", 0, b"replaced").await.queue_offset,
            10 + n
        );
    }
    cluster.start(old).await;
    cluster.assert_equal().await;
    let id = cluster.group(old).store().log.log_id(tail.index).unwrap();
    assert!(id.term > tail.term, "entry {tail} became {id}");
}

/// A leader that hears no other member cannot confirm its leadership once its lease is over, and
/// goes on when the others are back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lonely_leader_does_not_vouch() {
    let mut cluster = Cluster::started("lonely", 3).await;
    cluster.store("t", 0, b"x").await;
    let leader = cluster.leader().await;
    assert!(cluster.group(leader).confirm_leadership().await.is_ok());
    for id in (0..3).filter(|id| *id != leader) {
        cluster.kill(id);
    }
    let group = cluster.group(leader).clone();
    let deadline = Instant::now() + PATIENCE;
    while group.confirm_leadership().await.is_ok() {
        assert!(
            Instant::now() < deadline,
            "a lonely leader still vouches for its leadership"
        );
    }
    // What is submitted now is refused rather than left waiting.
    let outcome = submit(&group, "t", 0, &[b"y"]).await;
    assert!(
        matches!(
            outcome,
            Err(ProposeError::NotLeader { .. } | ProposeError::Unknown)
        ),
        "{outcome:?}"
    );
    drop(group);
    for id in (0..3).filter(|id| *id != leader) {
        cluster.start(id).await;
    }
    cluster.store("t", 0, b"z").await;
    cluster.assert_equal().await;
}

/// A planned hand-over takes no election timeout, and a clean stop hands over by itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_handed_over() {
    let mut cluster = Cluster::started("transfer", 3).await;
    cluster.store("t", 0, b"x").await;
    let old = cluster.leader().await;
    let to = (old + 1) % 3;
    let progress = || {
        let all = cluster.group(old).progress();
        let last = cluster.group(old).watermarks().last;
        all.iter()
            .all(|member| member.matched == last)
            .then_some(())
    };
    until("all members are level", progress).await;
    let begin = Instant::now();
    assert_eq!(cluster.group(old).transfer_leader(Some(to)).await, Ok(to));
    let elected = begin.elapsed();
    assert_eq!(cluster.leader().await, to);
    println!(
        "leadership handed over in {elected:?}, serving after {:?}",
        begin.elapsed()
    );
    assert_eq!(cluster.store("t", 0, b"y").await.queue_offset, 1);
    assert!(
        cluster.group(old).transfer_leader(None).await.is_err(),
        "it does not lead any more"
    );

    let begin = Instant::now();
    cluster.stop(to).await;
    let stopped = begin.elapsed();
    let next = cluster.leader().await;
    println!(
        "leader stopped in {stopped:?}, n{next} serves after {:?}",
        begin.elapsed()
    );
    assert_eq!(cluster.store("t", 0, b"z").await.queue_offset, 2);
    cluster.start(to).await;
    cluster.assert_equal().await;
}

/// From the moment in which a member is told to take over, the group has no leader. So a member
/// that could not lead is not told to.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_not_handed_to_a_member_that_could_not_take_it() {
    let mut cluster = Cluster::started("unable", 3).await;
    cluster.store("t", 0, b"x").await;
    let leader = cluster.leader().await;
    let (leaving, dead) = ((leader + 1) % 3, (leader + 2) % 3);
    let term = cluster.group(leader).role().borrow().term;
    cluster.group(leaving).prepare_to_leave();
    cluster.kill(dead);
    let transfer = async |to| cluster.group(leader).transfer_leader(to).await;
    // The member may be late with its answer.
    let mut refused = transfer(Some(leaving)).await.unwrap_err();
    while refused == TransferError::Silent(leaving) {
        refused = transfer(Some(leaving)).await.unwrap_err();
    }
    let unable = "cannot become the leader now: it is shutting down";
    assert_eq!(refused.to_string(), format!("n{leaving} {unable}"));
    let refused = transfer(Some(dead)).await.unwrap_err();
    assert_eq!(refused, TransferError::Silent(dead));
    assert_eq!(transfer(None).await, Err(TransferError::NoSuccessor));
    let role = *cluster.group(leader).role().borrow();
    assert!(role.serving && role.term == term, "{role:?}");
    cluster.store("t", 0, b"y").await;
}

/// The destructors of a leader's services read the role, so its lock must be free while they run.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_role_can_change_while_a_leaders_work_is_dropped() {
    struct Service(
        std::sync::mpsc::SyncSender<()>,
        std::sync::mpsc::Receiver<()>,
    );
    impl Drop for Service {
        fn drop(&mut self) {
            self.0.send(()).unwrap();
            let released = self.1.recv_timeout(PATIENCE);
            released.expect("the Raft thread is not blocked");
        }
    }

    let cluster = Cluster::started("dropped", 3).await;
    let leader = cluster.leader().await;
    let group = cluster.group(leader);
    let leadership = raftmq_raft::Leadership::next(group).await.unwrap();
    let (dropping, is_dropping) = std::sync::mpsc::sync_channel(1);
    let (release, released) = std::sync::mpsc::channel();
    let service = Service(dropping, released);
    let work = async move {
        let _service = service;
        std::future::pending::<()>().await;
    };
    let runtime = tokio::runtime::Handle::current();
    let leading = std::thread::spawn(move || runtime.block_on(leadership.during(work)));
    let next_term = async || {
        let term = group.role().borrow().term;
        while group.role().borrow().term == term {
            let current = cluster.group(cluster.leader().await);
            drop(current.transfer_leader(None).await);
        }
    };
    next_term().await;
    is_dropping.recv().unwrap();
    next_term().await;
    release.send(()).unwrap();
    leading.join().unwrap();
}

/// The transfer begins before the restarted member has received a heartbeat.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_transferred_to_a_member_that_just_restarted() {
    let mut cluster = Cluster::started("restarted", 3).await;
    for _ in 0..4 {
        cluster.store("t", 0, b"x").await;
        cluster.settled().await;
        let leader = cluster.leader().await;
        let to = (leader + 1) % 3;
        cluster.stop(to).await;
        cluster.start(to).await;
        let transfer = async || cluster.group(leader).transfer_leader(Some(to)).await;
        let mut outcome = transfer().await;
        // The first request may still use the connection to the stopped member.
        if outcome == Err(TransferError::Silent(to)) {
            outcome = transfer().await;
        }
        assert_eq!(outcome, Ok(to));
    }
}

/// A member that dies when it is told to take over costs the time of an election, not the leadership of the group.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_offered_to_a_dying_member_goes_on() {
    let mut cluster = Cluster::started("dying", 3).await;
    for round in 0..6 {
        cluster.store("t", 0, b"x").await;
        cluster.settled().await;
        let old = cluster.leader().await;
        let to = (old + 1) % 3;
        let group = cluster.group(old).clone();
        let transfer = tokio::spawn(async move { group.transfer_leader(Some(to)).await });
        // The target is killed around the moment in which it is told to take over.
        tokio::time::sleep(Duration::from_micros(500 * round)).await;
        cluster.kill(to);
        let outcome = transfer.await.unwrap();
        println!("n{to} killed after {round} half milliseconds: {outcome:?}");
        let stored = cluster.store("t", 0, b"y").await;
        assert_eq!(stored.queue_offset, 2 * round + 1);
        let wanted = cluster.groups.values().filter_map(|group| {
            let wanted = group.restart_wanted().borrow().clone();
            wanted.map(|why| (group.self_id(), why))
        });
        assert_eq!(wanted.collect::<Vec<_>>(), vec![]);
        cluster.start(to).await;
        until("all members vote", || {
            (!cluster.groups.values().any(Group::recovering)).then_some(())
        })
        .await;
    }
    cluster.assert_equal().await;
}

/// Once a member was told to take over, the old leader takes no entries. If no member takes over,
/// the old leader stands down instead of going on like that, and a leader is elected once enough
/// members run.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_that_no_member_takes_is_given_up() {
    let mut cluster = Cluster::started("nobody", 3).await;
    for round in 0..6 {
        cluster.store("t", 0, b"x").await;
        cluster.settled().await;
        let old = cluster.leader().await;
        let (to, third) = ((old + 1) % 3, (old + 2) % 3);
        let group = cluster.group(old).clone();
        let transfer = tokio::spawn(async move { group.transfer_leader(Some(to)).await });
        tokio::time::sleep(Duration::from_micros(300 * round)).await;
        cluster.kill(third);
        cluster.kill(to);
        let outcome = transfer.await.unwrap();
        println!("both others killed after {round} times 300 µs: {outcome:?}");
        if outcome == Err(TransferError::Timeout(to)) {
            let role = *cluster.group(old).role().borrow();
            assert_ne!(role.state, RoleState::Leader, "{role:?}");
        }
        cluster.start(to).await;
        let stored = cluster.store("t", 0, b"y").await;
        assert_eq!(stored.queue_offset, 2 * round + 1);
        cluster.start(third).await;
        until("all members vote", || {
            (!cluster.groups.values().any(Group::recovering)).then_some(())
        })
        .await;
    }
    cluster.assert_equal().await;
}

/// When leadership is transferred under load, no submission has an unknown outcome: it waits, or is
/// refused before it is proposed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_handed_on_under_load() {
    let cluster = Cluster::started("busy", 3).await;
    cluster.store("t", 0, b"x").await;
    let stop = AtomicBool::new(false);
    let send = async || {
        let mut stored = 0;
        while !stop.load(Ordering::Relaxed) {
            let leader = cluster.leader().await;
            match submit(cluster.group(leader), "t", 0, &[&[7; 1000][..]]).await {
                Ok(_) => stored += 1,
                Err(ProposeError::NotLeader { .. }) => tokio::task::yield_now().await,
                Err(error) => panic!("{error}"),
            }
        }
        stored
    };
    let hand_on = async {
        let mut as_told = 0;
        for _ in 0..10 {
            // This leader may have been elected only a moment ago.
            let leader = cluster.leader().await;
            let to = (leader + 1) % 3;
            let next = cluster.group(leader).transfer_leader(Some(to)).await;
            as_told += u32::from(next == Ok(to));
        }
        stop.store(true, Ordering::Relaxed);
        as_told
    };
    let sends = futures::future::join_all((0..8).map(|_| send()));
    let (stored, as_told) = futures::join!(sends, hand_on);
    // A member that is late with an answer or with taking over, as its disk is busy, is passed over.
    assert!(
        as_told >= 5,
        "{as_told} of 10 members that were told took over"
    );
    let stored: u64 = stored.iter().sum();
    assert!(stored > 0);
    let leader = cluster.leader().await;
    let max = cluster.group(leader).store().state.queue_bounds("t", 0).max;
    assert_eq!(max, 1 + stored);
    cluster.assert_equal().await;
}

/// A full queue refuses submissions with the key of its limit, also while nothing can be committed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_queue_names_its_limit() {
    let mut cluster = Cluster::new("full", 3);
    cluster.tune = |options| {
        options.queue_count_max = 5;
        options.proposals_in_flight = 1;
        // Long enough that the leader still believes in its lease throughout.
        options.election_max = Duration::from_secs(4);
    };
    cluster.start_all().await;
    cluster.store("t", 0, b"x").await;
    let leader = cluster.leader().await;
    for id in (0..3).filter(|id| *id != leader) {
        cluster.kill(id);
    }
    let group = cluster.group(leader);
    let (tell, mut told) = tokio::sync::mpsc::unbounded_channel();
    for _ in 0..20 {
        let tell = tell.clone();
        let done = Box::new(move |outcome| drop(tell.send(outcome)));
        group.submit(messages("t", 0, &[b"x"]), done);
    }
    let first = tokio::time::timeout(PATIENCE, told.recv())
        .await
        .unwrap()
        .unwrap()
        .unwrap_err();
    let text = first.to_string();
    assert!(
        text.contains("limit 5") && text.contains("raftQueueCountMax"),
        "{text}"
    );
}

/// One member alone is a group too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_of_one() {
    let mut cluster = Cluster::started("one", 1).await;
    assert_eq!(cluster.store("t", 0, b"x").await.queue_offset, 0);
    assert!(cluster.group(0).confirm_leadership().await.is_ok());
    cluster.stop(0).await;
    cluster.start(0).await;
    assert_eq!(cluster.store("t", 0, b"y").await.queue_offset, 1);
    assert_eq!(cluster.group(0).role().borrow().state, RoleState::Leader);
}

/// Whatever a member reads is verified, so corruption that nobody notices shows what was not read.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_does_not_read_old_entries() {
    let mut cluster = Cluster::new("probe", 3);
    cluster.tune = |options| options.scrub_rate = 0;
    cluster.start_all().await;
    cluster.fill(4 * SEGMENT).await;
    cluster.settled().await;
    for group in cluster.groups.values() {
        let store = group.store();
        // Waits for the key index, which reads every entry once.
        store.state.query("filler", "k", 1, 0, i64::MAX).unwrap();
        let last = store.log.last().unwrap().index;
        until("reads are verified", || {
            (!store.log.is_recent(last)).then_some(())
        })
        .await;
        for start in [SEGMENT, 2 * SEGMENT] {
            let path = store.log.options().dir.join(format!("{start:020}"));
            let file = File::options().write(true).open(path).unwrap();
            for offset in (60_000..SEGMENT).step_by(60_000) {
                file.write_all_at(b"corrupt", offset).unwrap();
            }
        }
    }
    let leader = cluster.leader().await;
    cluster.kill(leader);
    cluster.store("t", 0, b"after a failover").await;
    for group in cluster.groups.values() {
        let log = &group.store().log;
        assert_eq!(log.stats().holes, 0);
        assert!(
            log.read(log.next_index() / 2, log.next_index(), None)
                .is_err()
        );
    }
}
