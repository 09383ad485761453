//! A consumer that returns to a queue which has changed meanwhile skips none of its messages.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use raftmq_tests::calls::{self, response};
use raftmq_tests::cluster::{Cluster, Options, SERVING_WITHIN};
use raftmq_tests::fault::Hang;
use raftmq_tests::later::{self, Half};
use raftmq_tests::wait::{pause, wait_ok};
use raftmq_tests::wire::{Connection, Request};

const DELETE_TOPIC_IN_BROKER: i32 = 215;
const INVOKE_BROKER_TO_RESET_OFFSET: i32 = 222;
const TOPIC: &str = "Orders";
const GROUP: &str = "Readers";
const HOLD: Duration = Duration::from_secs(1);

fn connect(cluster: &mut Cluster) -> Result<Connection> {
    let leader = cluster.wait_leader()?;
    Connection::open(&cluster.members[leader].address())
}

/// Returns the position of the last message.
fn send(broker: &mut Connection, queue: i32, key: &str, count: usize) -> Result<i64> {
    let properties = later::properties(&[("UNIQ_KEY", key)]);
    let request = calls::send_request(TOPIC, queue, &properties, b"order");
    (0..count).try_fold(0, |_, _| {
        Ok(calls::send(broker, &request)?.ids[0].physical_offset)
    })
}

/// Where a consumer of this group is told to start. With `None`, it starts at the end.
fn start_of(broker: &mut Connection, group: &str, queue: i32) -> Result<Option<i64>> {
    let request = calls::query_offset_request(group, TOPIC, queue);
    calls::queried_offset(broker, &request.with("setZeroIfNotFound", true))
}

#[test]
fn an_offline_group_starts_an_added_queue_at_its_beginning() -> Result<()> {
    // No message counts as recent.
    let options = Options::default().with("accessMessageInMemoryMaxRatio", "0");
    let mut cluster = Cluster::start(options)?;
    cluster.create_topic(TOPIC, 1)?;
    let broker = &mut connect(&mut cluster)?;
    calls::call(broker, &calls::group_request(GROUP, 16))?;
    calls::update_offset(broker, GROUP, TOPIC, 0, 0)?;
    calls::create_topic(broker, TOPIC, 2)?;
    send(broker, 1, "KEY", 3)?;

    let former = cluster.wait_leader()?;
    cluster.kill(former)?;
    let broker = &mut connect(&mut cluster)?;
    let starts = [start_of(broker, GROUP, 1)?, start_of(broker, "New", 1)?];
    ensure!(starts == [Some(0), None], "{starts:?}");
    cluster.passed()
}

/// One of its consumers may have committed in a former queue before another asks for a new one.
#[test]
fn a_group_starts_the_further_queues_of_a_recreated_topic_at_their_beginning() -> Result<()> {
    let options = Options::single().with("accessMessageInMemoryMaxRatio", "0");
    let mut cluster = Cluster::start(options)?;
    cluster.create_topic(TOPIC, 1)?;
    let broker = &mut connect(&mut cluster)?;
    for group in [GROUP, "Early"] {
        calls::call(broker, &calls::group_request(group, 16))?;
        calls::update_offset(broker, group, TOPIC, 0, 0)?;
    }
    cluster.admin(&["deleteTopic", "-c", "RaftCluster", "-t", TOPIC])?;
    calls::create_topic(broker, TOPIC, 2)?;
    send(broker, 0, "KEY", 3)?;
    send(broker, 1, "KEY", 3)?;
    let early = start_of(broker, "Early", 1)?;

    ensure!(start_of(broker, GROUP, 0)? == Some(0));
    calls::pull(broker, GROUP, TOPIC, 0, 0, Duration::ZERO)?;
    calls::update_offset(broker, GROUP, TOPIC, 0, 3)?;
    // The leader's rounds drop what they take for obsolete meanwhile.
    pause(3 * HOLD);
    let late = start_of(broker, GROUP, 1)?;
    let starts = [early, late, start_of(broker, "New", 1)?];
    ensure!(starts == [Some(0), Some(0), None], "{starts:?}");
    cluster.passed()
}

/// The group is offline, so the deletion's resets stay open in both former queues.
#[test]
fn a_recreated_topic_gains_queues_while_its_group_has_resets() -> Result<()> {
    let options = Options::single().with("accessMessageInMemoryMaxRatio", "0");
    let mut cluster = Cluster::start(options)?;
    cluster.create_topic(TOPIC, 2)?;
    let broker = &mut connect(&mut cluster)?;
    for group in [GROUP, "Offline"] {
        calls::call(broker, &calls::group_request(group, 16))?;
        (0..2).try_for_each(|queue| calls::update_offset(broker, group, TOPIC, queue, 0))?;
    }
    cluster.admin(&["deleteTopic", "-c", "RaftCluster", "-t", TOPIC])?;
    calls::create_topic(broker, TOPIC, 1)?;
    send(broker, 0, "KEY", 3)?;
    calls::pull(broker, GROUP, TOPIC, 0, 0, Duration::ZERO)?;
    calls::update_offset(broker, GROUP, TOPIC, 0, 3)?;
    calls::create_topic(broker, TOPIC, 3)?;
    for group in [GROUP, "Offline"] {
        let stored = calls::query_offset(broker, group, TOPIC, 2)?;
        ensure!(stored == Some(0), "{group}: {stored:?}");
    }
    cluster.passed()
}

/// The reset's offset is checked at once, but it is applied after the deletion.
#[test]
fn a_reset_that_waits_for_its_topics_deletion_leaves_no_offset() -> Result<()> {
    let mut cluster = Cluster::start(Options {
        faulty: true,
        ..Options::single()
    })?;
    cluster.create_topic(TOPIC, 1)?;
    let broker = &mut connect(&mut cluster)?;
    calls::call(broker, &calls::group_request(GROUP, 16))?;
    send(broker, 0, "KEY", 3)?;
    let (admin, of_topic) = (&mut connect(&mut cluster)?, |code| {
        Request::new(code).field("topic", TOPIC)
    });
    cluster.library()?.set_hang(0, Hang::Flushes)?;
    admin.write(&of_topic(DELETE_TOPIC_IN_BROKER))?;
    pause(HOLD / 2);
    let to_the_end = of_topic(INVOKE_BROKER_TO_RESET_OFFSET).field("timestamp", -1);
    broker.write(&to_the_end.field("group", GROUP).field("isForce", true))?;
    pause(HOLD / 2);
    cluster.library()?.set_hang(0, Hang::Nothing)?;
    let (deleted, reset) = (admin.read(SERVING_WITHIN)?, broker.read(SERVING_WITHIN)?);
    ensure!(deleted.code == 0, "{}", deleted.remark);
    calls::create_topic(broker, TOPIC, 1)?;
    let start = start_of(broker, GROUP, 0)?;
    ensure!(start == Some(0), "{start:?} after {:?}", reset.remark);
    cluster.passed()
}

#[test]
fn a_group_that_is_created_after_its_topic_has_spread_starts_at_the_beginning() -> Result<()> {
    let options = || {
        let options = Options::single().with("accessMessageInMemoryMaxRatio", "0");
        options.with("autoCreateSubscriptionGroup", "false")
    };
    let mut cluster = Cluster::start(options())?;
    cluster.create_topic(TOPIC, 1)?;
    let first = &mut connect(&mut cluster)?;
    for group in [GROUP, "Witness"] {
        calls::call(first, &calls::group_request(group, 16))?;
        calls::update_offset(first, group, TOPIC, 0, 0)?;
    }
    let second = options().with("namesrvAddr", &cluster.nameserver_addresses());
    let mut second = Cluster::prepare(second.with("brokerName", "Second"))?;
    second.start_all()?;
    let broker = &mut connect(&mut second)?;
    calls::call(broker, &calls::group_request("Witness", 16))?;
    calls::create_topic(broker, TOPIC, 1)?;
    send(broker, 0, "KEY", 3)?;

    // The witness shows that the first broker group was asked while the other group was missing.
    for group in ["Witness", GROUP] {
        calls::call(broker, &calls::group_request(group, 16))?;
        wait_ok(
            "a start at the beginning",
            SERVING_WITHIN,
            HOLD / 10,
            || {
                let start = start_of(broker, group, 0)?;
                ensure!(start == Some(0), "{group}: {start:?}");
                Ok(())
            },
        )?;
    }
    second.passed()?;
    cluster.passed()
}

#[test]
fn an_offline_group_follows_a_topic_that_is_created_again_in_another_broker_group() -> Result<()> {
    let options = || Options::single().with("accessMessageInMemoryMaxRatio", "0");
    let mut cluster = Cluster::start(options())?;
    cluster.create_topic(TOPIC, 1)?;
    let first = &mut connect(&mut cluster)?;
    calls::call(first, &calls::group_request(GROUP, 16))?;
    calls::update_offset(first, GROUP, TOPIC, 0, 0)?;
    cluster.admin(&["deleteTopic", "-c", "RaftCluster", "-t", TOPIC])?;

    let second = options().with("namesrvAddr", &cluster.nameserver_addresses());
    let mut second = Cluster::prepare(second.with("brokerName", "Second"))?;
    second.start_all()?;
    let broker = &mut connect(&mut second)?;
    calls::create_topic(broker, TOPIC, 1)?;
    send(broker, 0, "KEY", 3)?;
    wait_ok(
        "a start at the beginning",
        SERVING_WITHIN,
        HOLD / 10,
        || {
            let start = start_of(broker, GROUP, 0)?;
            ensure!(start == Some(0), "{start:?}");
            Ok(())
        },
    )?;
    second.passed()?;
    cluster.passed()
}

#[test]
fn pending_messages_of_a_removed_queue_go_to_a_remaining_one() -> Result<()> {
    let mut cluster = Cluster::start(Options::single())?;
    cluster.create_topic(TOPIC, 4)?;
    let broker = &mut connect(&mut cluster)?;
    let open = later::properties(&[("UNIQ_KEY", "OPEN")]);
    let half = calls::send(broker, &later::half_request("P", TOPIC, 3, &open, b"open"))?;
    let delayed = later::properties(&[("TIMER_DELAY_MS", "3000")]);
    calls::send(broker, &calls::send_request(TOPIC, 3, &delayed, b"delayed"))?;
    calls::create_topic(broker, TOPIC, 2)?;
    let commit = later::end_request("P", Half::of(&half)?, later::COMMIT);
    calls::call(broker, &commit)?;
    wait_ok("both messages", SERVING_WITHIN, HOLD / 10, || {
        let count = calls::max_offset(broker, TOPIC, 1)?;
        ensure!(count == 2, "queue 1 has {count}");
        Ok(())
    })?;
    cluster.passed()
}

/// Such as one that has outlived the reinstallation of its cluster.
#[test]
fn a_running_consumer_beyond_the_end_returns_to_its_groups_offset() -> Result<()> {
    let mut cluster = Cluster::start(Options::single())?;
    cluster.create_topic(TOPIC, 1)?;
    let broker = &mut connect(&mut cluster)?;
    send(broker, 0, "KEY", 5)?;
    calls::call(broker, &calls::heartbeat_request("reader", GROUP, TOPIC))?;
    let require_moved = |broker: &mut Connection, hold, to| {
        let pulled = calls::pull(broker, GROUP, TOPIC, 0, 100, hold)?;
        let moved = (pulled.code, pulled.next);
        ensure!(moved == (response::PULL_OFFSET_MOVED, to), "{moved:?}");
        Ok(())
    };
    require_moved(broker, HOLD, 0)?;
    calls::update_offset(broker, GROUP, TOPIC, 0, 2)?;
    require_moved(broker, HOLD, 2)?;
    require_moved(broker, Duration::ZERO, 5)?;
    cluster.passed()
}

pub(crate) fn copy(from: &Path, to: &Path) -> Result<()> {
    let copied = Command::new("cp").arg("-a").args([from, to]).status()?;
    ensure!(copied.success(), "cp failed");
    Ok(())
}

fn roll_back_with_file_copies(options: Options) -> Result<()> {
    let mut cluster = Cluster::start(options)?;
    cluster.create_topic(TOPIC, 1)?;
    let broker = &mut connect(&mut cluster)?;
    calls::call(broker, &calls::group_request(GROUP, 16))?;
    send(broker, 0, "KEPT", 2)?;
    calls::update_offset(broker, GROUP, TOPIC, 0, 2)?;
    cluster.wait_all_vote()?;
    cluster.kill_all();
    let stores = Vec::from_iter(cluster.members.iter().map(|it| it.store.clone()));
    for store in &stores {
        copy(store, &store.with_extension("copy"))?;
    }

    // A move to another disk is no fork, so a consumer continues where it is.
    for store in &stores {
        std::fs::remove_dir_all(store)?;
        copy(&store.with_extension("copy"), store)?;
        std::fs::write(store.join("birth"), "1\n")?;
    }
    cluster.start_all()?;
    let broker = &mut connect(&mut cluster)?;
    send(broker, 0, "LOST", 5)?;
    let pulled = calls::pull(broker, GROUP, TOPIC, 0, 6, HOLD)?;
    ensure!((pulled.code, pulled.next) == (0, 7), "{}", pulled.code);
    cluster.wait_all_vote()?;
    ensure!(stores.iter().all(|store| !store.join("birth").exists()));

    cluster.kill_all();
    for store in &stores {
        std::fs::remove_dir_all(store)?;
        std::fs::rename(store.with_extension("copy"), store)?;
        std::fs::remove_file(store.join("vote"))?;
    }
    cluster.start_all()?;
    let broker = &mut connect(&mut cluster)?;
    let position = send(broker, 0, "NEW", 10)?;
    let pulled = calls::pull(broker, GROUP, TOPIC, 0, 7, HOLD)?;
    let moved = (pulled.code, pulled.next);
    ensure!(moved == (response::PULL_OFFSET_MOVED, 2), "{moved:?}");

    let back = later::give_back_request(GROUP, position, 0, 16);
    let rejected = format!(
        "{:?}",
        calls::call(broker, &back.with("originMsgId", "LOST"))
    );
    ensure!(
        rejected.contains("the one sent back was lost"),
        "{rejected}"
    );
    cluster.wait_all_vote()?;
    cluster.passed()
}

#[test]
fn consumers_are_moved_back_after_a_rollback_without_vote_files() -> Result<()> {
    roll_back_with_file_copies(Options::default())
}

#[test]
fn a_single_member_without_its_vote_file_begins_a_fork_too() -> Result<()> {
    roll_back_with_file_copies(Options::single())
}
