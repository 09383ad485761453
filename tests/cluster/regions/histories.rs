//! Two histories of one broker group: what consumers and `storetool salvage` make of them.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_tests::binaries::Binaries;
use raftmq_tests::calls;
use raftmq_tests::clock::wall_ms;
use raftmq_tests::cluster::{Cluster, GROUP, Options};
use raftmq_tests::disk::wipe;
use raftmq_tests::fault::Hang;
use raftmq_tests::pending::Pending;
use raftmq_tests::segments::require_identical;
use raftmq_tests::standby::{self, wait_lag};
use raftmq_tests::wait::{pause, wait_for, wait_ok};
use raftmq_tests::wire::{Connection, Request};

const DELETE_TOPIC_IN_BROKER: i32 = 215;
const EAST: usize = 0;
const WEST: usize = 1;
const TOPIC: &str = "Orders";
const WITHIN: Duration = Duration::from_secs(30);
const STEP: Duration = Duration::from_millis(100);

/// Its output, with a member's config file. That is also the error if it fails.
fn storetool(cluster: &Cluster, member: usize, words: &[&str]) -> Result<String> {
    let mut command = Command::new(Binaries::locate()?.program("storetool")?);
    command.env("HOME", cluster.root()).args(words).arg("-c");
    let output = command.arg(&cluster.members[member].conf).output()?;
    let said = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(output.status.success(), "{said}");
    Ok(said)
}

fn connect(cluster: &Cluster, member: usize) -> Result<Connection> {
    Connection::open(&cluster.members[member].address())
}

fn send(cluster: &Cluster, member: usize, count: usize) -> Result<()> {
    let (broker, request) = (
        &mut connect(cluster, member)?,
        calls::send_request(TOPIC, 0, "", b"m"),
    );
    (0..count).try_for_each(|_| calls::send(broker, &request).map(drop))
}

/// One member in each region, with 10 messages.
fn two_regions() -> Result<Cluster> {
    let mut cluster = Cluster::start(Options::single().with("regionId", "east"))?;
    cluster.create_topic(TOPIC, 1)?;
    cluster.prepare_joining()?;
    let (conf, address) = (&cluster.members[WEST].conf, cluster.raft_address(WEST));
    fs::write(conf, fs::read_to_string(conf)? + "regionId=west\n")?;
    cluster.start_member(WEST)?;
    let add = ["addMember", "-g", GROUP, "-i", "n1", "-a", &address];
    wait_ok("a standby member", WITHIN, STEP, || cluster.admin(&add))?;
    wait_lag(&cluster, |lag| lag < Duration::from_secs(1))?;
    send(&cluster, EAST, 10)?;
    Ok(cluster)
}

/// One member with 10 messages, of which a consumer group has committed 8.
fn partly_consumed(options: Options) -> Result<Cluster> {
    let mut cluster = Cluster::start(options)?;
    cluster.create_topic(TOPIC, 1)?;
    send(&cluster, EAST, 10)?;
    let broker = &mut connect(&cluster, EAST)?;
    calls::call(broker, &calls::group_request("Shared", 16))?;
    calls::update_offset(broker, "Shared", TOPIC, 0, 8)?;
    Ok(cluster)
}

fn lose_standby(cluster: &mut Cluster) -> Result<()> {
    require_identical(cluster)?;
    cluster.kill(WEST).map(drop)
}

fn take_over(cluster: &mut Cluster) -> Result<()> {
    cluster.kill(EAST)?;
    cluster.start_member(WEST)?;
    wait_ok("the takeover", WITHIN, STEP, || {
        storetool(cluster, WEST, &["takeover", "--confirm"])
    })?;
    cluster.wait_serving()
}

fn fence(cluster: &mut Cluster) -> Result<()> {
    cluster.start_member(EAST)?;
    cluster.wait_said(EAST, "this member is fenced")?;
    cluster.kill(EAST).map(drop)
}

/// A consumer on a connection of its own.
struct Consumer(Connection, &'static str);

impl Consumer {
    fn join(cluster: &Cluster, member: usize, group: &'static str, id: &str) -> Result<Consumer> {
        let mut heartbeat = calls::heartbeat_request(id, group, TOPIC);
        if group == "Broadcast" {
            let body = String::from_utf8(heartbeat.body)?;
            heartbeat.body = body.replace("CLUSTERING", "BROADCASTING").into();
        }
        let mut connection = connect(cluster, member)?;
        calls::call(&mut connection, &heartbeat)?;
        Ok(Consumer(connection, group))
    }

    /// The response code, and the next offset.
    fn pull(&mut self, offset: i64) -> Result<(i32, i64)> {
        let pulled = calls::pull(&mut self.0, self.1, TOPIC, 0, offset, Duration::ZERO)?;
        Ok((pulled.code, pulled.next))
    }

    /// Returns the group's offset afterwards.
    fn commit(&mut self, offset: i64) -> Result<Option<i64>> {
        calls::update_offset(&mut self.0, self.1, TOPIC, 0, offset)?;
        calls::query_offset(&mut self.0, self.1, TOPIC, 0)
    }
}

/// The fork is at offset 10, and the other history had reached 15. The group's offset is 8.
fn require_no_skips(cluster: &mut Cluster, member: usize) -> Result<()> {
    send(cluster, member, 10)?;
    ensure!(has_fork(cluster)?, "doctor does not name the fork");
    let mut fresh = Consumer::join(cluster, member, "Shared", "fresh")?;
    ensure!(fresh.pull(8)? == (0, 20) && fresh.commit(12)? == Some(12));
    let mut stale = Consumer::join(cluster, member, "Shared", "stale")?;
    ensure!(stale.commit(15)? == Some(12), "its commit has counted");
    ensure!(stale.pull(15)? == (21, 12) && stale.pull(12)? == (0, 20));
    ensure!(stale.commit(15)? == Some(15));
    require_early_commits_ignored(cluster, member)?;

    // It restarts at its old offset once, before it has caught up.
    let mut broadcast = Consumer::join(cluster, member, "Broadcast", "old")?;
    ensure!(broadcast.pull(15)? == (20, 10) && broadcast.pull(10)? == (0, 20));
    let mut broadcast = Consumer::join(cluster, member, "Broadcast", "old")?;
    ensure!(broadcast.pull(15)? == (20, 10) && broadcast.pull(10)? == (0, 20));
    ensure!(broadcast.pull(20)? == (19, 20));
    let mut late = Consumer::join(cluster, member, "Broadcast", "from the end")?;
    ensure!(calls::max_offset(&mut late.0, TOPIC, 0)? == 20 && late.pull(20)? == (19, 20));

    for group in ["New", "Shared"] {
        let mut late = Consumer::join(cluster, member, group, "from the end")?;
        ensure!(calls::max_offset(&mut late.0, TOPIC, 0)? == 20 && late.pull(20)? == (19, 20));
    }

    // A job with its own offsets returns once, although each run has another client ID.
    let mut job = Consumer::join(cluster, member, "Job", "first run")?;
    ensure!(job.pull(15)? == (20, 10) && job.pull(10)? == (0, 20) && job.pull(20)? == (19, 20));
    ensure!(Consumer::join(cluster, member, "Job", "second run")?.pull(20)? == (19, 20));

    require_returns_survive_reconnections(cluster, member)?;

    // Visits are saved every 100 ms. The next leader then redirects only those who have not come.
    pause(5 * STEP);
    cluster.terminate(member, WITHIN)?;
    cluster.start_member(member)?;
    cluster.wait_serving()?;
    ensure!(Consumer::join(cluster, member, "Broadcast", "old")?.pull(17)? == (0, 20));
    ensure!(Consumer::join(cluster, member, "Broadcast", "other")?.pull(17)? == (20, 10));
    ensure!(Consumer::join(cluster, member, "Job", "third run")?.pull(20)? == (19, 20));
    let mut returning = Consumer::join(cluster, member, "Broadcast", "reconnects")?;
    ensure!(returning.pull(10)? == (0, 20));
    ensure!(Consumer::join(cluster, member, "Broadcast", "reconnects")?.pull(15)? == (20, 10));
    Ok(())
}

/// A consumer that was moved back from 15 keeps that offset for a restart until it is there again,
/// however often it reconnects. Each `join` is a new connection.
fn require_returns_survive_reconnections(cluster: &Cluster, member: usize) -> Result<()> {
    let join = |group, id| Consumer::join(cluster, member, group, id);
    ensure!(join("Broadcast", "reconnects")?.pull(15)? == (20, 10));
    ensure!(join("Broadcast", "reconnects")?.pull(10)? == (0, 20));
    let mut midway = join("Broadcast", "reconnects")?;
    ensure!(midway.pull(12)? == (20, 10) && midway.pull(10)? == (0, 20));
    ensure!(midway.pull(12)? == (0, 20));
    ensure!(join("Broadcast", "reconnects")?.pull(15)? == (20, 10));

    // A job's pull may precede the heartbeat of its new connection.
    let mut first = join("Checkpoints", "first run")?;
    ensure!(first.pull(15)? == (20, 10));
    ensure!(Consumer(connect(cluster, member)?, "Checkpoints").pull(10)? == (0, 20));
    ensure!(join("Checkpoints", "first run")?.pull(10)? == (0, 20));
    ensure!(join("Checkpoints", "second run")?.pull(15)? == (20, 10));
    // A run that starts lower has replaced the checkpoint, so the job need not reach 15.
    ensure!(join("Checkpoints", "third run")?.pull(10)? == (0, 20));
    ensure!(join("Checkpoints", "fourth run")?.pull(12)? == (0, 20));

    let tool = &mut connect(cluster, member)?;
    calls::call(tool, &calls::group_request("Committing", 16))?;
    let at_8 = calls::update_offset_request("Committing", TOPIC, 0, 8);
    calls::call(tool, &at_8.without("isProgress"))?;
    ensure!(join("Committing", "reconnects")?.pull(15)? == (21, 8));
    let mut second = join("Committing", "reconnects")?;
    let few = calls::pull_request("Committing", TOPIC, 0, 8, Duration::ZERO).with("maxMsgNums", 2);
    ensure!(calls::pulled(calls::call(&mut second.0, &few)?)?.next == 10);
    ensure!(second.commit(15)? == Some(8), "its old offset has counted");
    Ok(())
}

/// Clients commit by a timer, so a commit may be the first request on a connection.
fn require_early_commits_ignored(cluster: &Cluster, member: usize) -> Result<()> {
    const EARLY: &str = "Unannounced";
    let commit = |broker: &mut Connection, request: &Request| {
        calls::call(broker, request)?;
        calls::query_offset(broker, EARLY, TOPIC, 0)
    };
    let of_rust = |offset| calls::update_offset_request(EARLY, TOPIC, 0, offset);
    let of_tool = |offset| of_rust(offset).without("isProgress");
    // The Go client does not wait for the response, but sets no one-way flag.
    let of_go = |offset| Request {
        go: true,
        ..of_tool(offset)
    };
    let tool = &mut connect(cluster, member)?;
    calls::call(tool, &calls::group_request(EARLY, 16))?;
    ensure!(commit(tool, &of_tool(8))? == Some(8));
    for request in [of_go(15), of_rust(15)] {
        let mut stale = Consumer(connect(cluster, member)?, EARLY);
        let stored = commit(&mut stale.0, &request)?;
        ensure!(stored == Some(8), "this has counted: {request:?}");
        ensure!(stale.pull(15)? == (21, 8));
    }

    // Without any heartbeat, a pull or a lookup proves an offset.
    let mut reader = Consumer(connect(cluster, member)?, EARLY);
    ensure!(reader.pull(8)? == (0, 20) && commit(&mut reader.0, &of_go(15))? == Some(15));
    let skipper = &mut connect(cluster, member)?;
    let end = calls::max_offset(skipper, TOPIC, 0)?;
    ensure!(commit(skipper, &of_rust(end))? == Some(20));
    Ok(())
}

fn has_fork(cluster: &Cluster) -> Result<bool> {
    Ok(String::from_utf8(cluster.run_admin(&["doctor"])?.stdout)?.contains("id: fork_active"))
}

#[test]
fn consumers_from_before_a_takeover_skip_nothing() -> Result<()> {
    let mut cluster = two_regions()?;
    let broker = &mut connect(&cluster, EAST)?;
    calls::call(broker, &calls::group_request("Shared", 16))?;
    calls::update_offset(broker, "Shared", TOPIC, 0, 8)?;
    lose_standby(&mut cluster)?;
    take_over(&mut cluster)?;
    require_no_skips(&mut cluster, WEST)?;
    cluster.kill_all();
    cluster.passed()
}

/// Takes over with the only running member. Returns the time of its last message as an operator
/// computes it from the output, which is early by the time that the tool takes to start.
fn take_over_alone(cluster: &mut Cluster, member: usize) -> Result<i64> {
    cluster.start_member(member)?;
    let stored_ms = wait_ok("the takeover", WITHIN, STEP, || {
        let (now_ms, words) = (wall_ms(), ["takeover", "--minority", "--confirm", "--json"]);
        let said: serde_json::Value = serde_json::from_str(&storetool(cluster, member, &words)?)?;
        let age_ms = said["plan"]["lastMessageAgeMs"].as_i64();
        Ok(now_ms - age_ms.with_context(|| format!("no last message in {said}"))?)
    })?;
    cluster.wait_member(member)?;
    Ok(stored_ms)
}

/// The west is the primary here, because the member with the higher ID wins when the regions meet.
/// They share the offsets below 10, and the west's own fork is at 15.
#[test]
fn after_takeovers_in_both_regions_a_reset_returns_what_a_job_has_skipped() -> Result<()> {
    let mut cluster = Cluster::start(Options::single().with("regionId", "east"))?;
    cluster.create_topic(TOPIC, 1)?;
    standby::add_behind(&mut cluster, |it, index| Ok(it.raft_address(index)))?;
    cluster.admin(&["switchRegion", "-g", GROUP, "-r", "west", "-w", "0"])?;
    let west = cluster.wait_leader()?;
    send(&cluster, west, 10)?;
    require_identical(&mut cluster)?;
    cluster.kill(EAST)?;
    // A reset to the west's last message must not reach the shared ones by chance.
    send(&cluster, west, 1)?;
    pause(10 * STEP);
    send(&cluster, west, 4)?;
    cluster.kill_all();
    let west_ms = take_over_alone(&mut cluster, west)?;
    send(&cluster, west, 10)?;
    cluster.kill(west)?;

    let east_ms = take_over_alone(&mut cluster, EAST)?;
    send(&cluster, EAST, 10)?;
    ensure!(Consumer::join(&cluster, EAST, "Job", "first run")?.pull(0)? == (0, 20));
    cluster.start_member(west)?;
    cluster.wait_said(EAST, "this member is fenced")?;
    cluster.wait_member(west)?;

    // The known limit: the job has never seen the west's offsets 10 to 14.
    let mut job = Consumer::join(&cluster, west, "Job", "second run")?;
    ensure!(job.pull(20)? == (20, 15) && job.pull(15)? == (0, 25));
    let before = (east_ms.min(west_ms) - 1).to_string();
    cluster.admin(&["resetOffsetByTime", "-g", "Job", "-t", TOPIC, "-s", &before])?;
    let (code, next) = job.pull(25)?;
    ensure!(code == 21 && next <= 10, "code {code}, next offset {next}");
    ensure!(job.pull(next)? == (0, 25));
    cluster.kill_all();
    cluster.passed()
}

#[test]
fn consumers_from_before_a_restore_skip_nothing() -> Result<()> {
    let mut cluster = partly_consumed(Options::single())?;
    let backup = cluster.root().join("backup");
    let backup = backup.to_str().context("a path")?;
    storetool(&cluster, EAST, &["backup", "--to", backup])?;
    cluster.kill_all();
    wipe(&cluster.members[EAST].store)?;
    storetool(&cluster, EAST, &["restore", "--from", backup])?;
    release_name(&cluster)?;
    cluster.start_all()?;
    cluster.wait_serving()?;
    require_no_skips(&mut cluster, EAST)?;
    cluster.passed()
}

/// Without its vote file, a member knows that its store may lack entries.
fn forked(options: Options) -> Result<Cluster> {
    let mut cluster = partly_consumed(options)?;
    cluster.kill_all();
    fs::remove_file(cluster.members[EAST].store.join("vote"))?;
    cluster.start_all()?;
    cluster.wait_serving()?;
    Ok(cluster)
}

#[test]
fn consumers_from_before_a_file_copy_was_put_back_skip_nothing() -> Result<()> {
    let mut cluster = forked(Options::single())?;
    require_no_skips(&mut cluster, EAST)?;
    cluster.kill_all();
    cluster.passed()
}

#[test]
fn a_return_survives_the_death_of_the_leader_that_began_it() -> Result<()> {
    let mut cluster = forked(Options::single())?;
    send(&cluster, EAST, 10)?;
    let join = |cluster: &Cluster| Consumer::join(cluster, EAST, "Broadcast", "old");
    ensure!(join(&cluster)?.pull(15)? == (20, 10));
    cluster.kill_all();
    cluster.start_all()?;
    cluster.wait_serving()?;
    ensure!(join(&cluster)?.pull(10)? == (0, 20));
    let restarted = join(&cluster)?.pull(15)?;
    ensure!(restarted == (20, 10), "{restarted:?}");
    cluster.kill_all();
    cluster.passed()
}

/// The next leader would not know the old offset of a consumer that was moved now.
#[test]
fn an_overloaded_leader_begins_no_return() -> Result<()> {
    let options = Options {
        faulty: true,
        ..Options::single()
    };
    let mut cluster = forked(options.with("raftQueueCountMax", "1"))?;
    send(&cluster, EAST, 10)?;
    let mut old = Consumer::join(&cluster, EAST, "Broadcast", "old")?;
    cluster.library()?.set_hang(EAST, Hang::Flushes)?;
    let mut producer = connect(&cluster, EAST)?;
    // Once the entries in flight have filled the window, one send waits and the rest is rejected.
    let mut rejected = 0;
    wait_for("a full queue", WITHIN, Duration::ZERO, || {
        producer
            .write(&calls::send_request(TOPIC, 0, "", b"m"))
            .ok()?;
        let is_full =
            (producer.read(STEP / 10)).is_ok_and(|it| it.remark.contains("QueueCountMax"));
        rejected = if is_full { rejected + 1 } else { 0 };
        (rejected == 100).then_some(())
    })?;
    let outcome = format!("{:?}", old.pull(15));
    ensure!(outcome.contains("cannot be saved now"), "{outcome}");
    cluster.library()?.set_hang(EAST, Hang::Nothing)?;
    ensure!(wait_ok("the return", WITHIN, STEP, || old.pull(15))? == (20, 10));
    cluster.kill_all();
    cluster.passed()
}

#[test]
fn a_return_survives_a_connection_without_a_heartbeat() -> Result<()> {
    let mut cluster = forked(Options::single())?;
    send(&cluster, EAST, 10)?;
    ensure!(Consumer::join(&cluster, EAST, "Shared", "old")?.pull(15)? == (21, 8));
    let mut second = Consumer(connect(&cluster, EAST)?, "Shared");
    let few = calls::pull_request("Shared", TOPIC, 0, 8, Duration::ZERO).with("maxMsgNums", 2);
    ensure!(calls::pulled(calls::call(&mut second.0, &few)?)?.next == 10);
    let stored = second.commit(15)?;
    ensure!(stored == Some(8), "{stored:?}");
    // Its progress counts, and so does the old offset once it has pulled there.
    ensure!(second.commit(10)? == Some(10) && second.pull(10)? == (0, 20));
    ensure!(second.pull(15)? == (0, 20) && second.commit(15)? == Some(15));

    // The known limit: without any heartbeat, nothing links two connections of a consumer.
    let anonymous = || connect(&cluster, EAST).map(|it| Consumer(it, "Shared"));
    ensure!(anonymous()?.pull(18)? == (21, 15));
    let mut again = anonymous()?;
    ensure!(again.pull(15)? == (0, 20) && again.commit(18)? == Some(18));
    cluster.kill_all();
    cluster.passed()
}

/// The leader confirms its leadership before it moves a consumer, and that fails here.
#[test]
fn a_leader_that_loses_its_quorum_serves_no_offset_from_before_a_fork() -> Result<()> {
    let mut cluster = Cluster::start(Options::default())?;
    cluster.create_topic(TOPIC, 1)?;
    send(&cluster, 0, 10)?;
    let broker = &mut connect(&cluster, 0)?;
    calls::call(broker, &calls::group_request("Shared", 16))?;
    calls::update_offset(broker, "Shared", TOPIC, 0, 8)?;
    require_identical(&mut cluster)?;
    cluster.kill_all();
    for member in &cluster.members {
        fs::remove_file(member.store.join("vote"))?;
    }
    cluster.start_all()?;
    cluster.wait_serving()?;
    let leader = cluster.wait_leader()?;
    send(&cluster, leader, 10)?;
    let mut stale = Consumer::join(&cluster, leader, "Shared", "stale")?;
    ensure!(stale.pull(15)? == (21, 8));

    cluster.kill((leader + 1) % 3)?;
    cluster.kill((leader + 2) % 3)?;
    let last = wait_for("a final response", WITHIN, Duration::ZERO, || {
        Some(stale.pull(15)).filter(|it| !matches!(it, Ok((21, 8) | (20, 15))))
    })?;
    let last = format!("{last:?}");
    ensure!(last.contains("only the leader can check"), "{last}");
    cluster.kill_all();
    cluster.passed()
}

/// A store that was moved looks the same as one that was rolled back, and any client may write to
/// a nameserver.
#[test]
fn a_copied_store_and_a_nameservers_record_move_no_consumer() -> Result<()> {
    let mut cluster = partly_consumed(Options::single())?;
    cluster.terminate(EAST, WITHIN)?;
    let (store, old) = (
        cluster.members[EAST].store.clone(),
        cluster.root().join("old"),
    );
    fs::rename(&store, &old)?;
    ensure!(
        Command::new("cp")
            .arg("-a")
            .args([&old, &store])
            .status()?
            .success()
    );
    let record = [
        "-s",
        "BROKER_LOG_PROGRESS",
        "-k",
        GROUP,
        "-v",
        "other:9:9:9:9",
    ];
    cluster.admin(&[&["updateKvConfig"], &record[..]].concat())?;
    cluster.start_all()?;
    cluster.wait_serving()?;
    send(&cluster, EAST, 10)?;
    for group in ["Shared", "Broadcast", "Job"] {
        ensure!(Consumer::join(&cluster, EAST, group, "old")?.pull(15)? == (0, 20));
    }
    ensure!(calls::query_offset(&mut connect(&cluster, EAST)?, "Shared", TOPIC, 0)? == Some(8));
    ensure!(!has_fork(&cluster)?);
    cluster.passed()
}

#[test]
fn a_pull_beyond_the_end_of_a_wiped_queue_is_moved_back_and_logged() -> Result<()> {
    let mut cluster = partly_consumed(Options::single())?;
    cluster.kill_all();
    wipe(&cluster.members[EAST].store)?;
    release_name(&cluster)?;
    cluster.start_all()?;
    cluster.wait_serving()?;
    cluster.create_topic(TOPIC, 1)?;
    send(&cluster, EAST, 3)?;
    let mut stale = Consumer::join(&cluster, EAST, "Shared", "stale")?;
    let pulled = calls::pull(&mut stale.0, "Shared", TOPIC, 0, 8, STEP)?;
    ensure!((pulled.code, pulled.next) == (21, 0));
    cluster.wait_said(EAST, "pulled beyond the end of its queue")?;
    cluster.passed()
}

#[test]
fn a_recreated_topic_moves_only_consumers_that_remember_the_deleted_one() -> Result<()> {
    let mut cluster = partly_consumed(Options::single())?;
    let mut consumers = Vec::new();
    for group in ["Shared", "Broadcast", "TOOLS_CONSUMER"] {
        let mut consumer = Consumer::join(&cluster, EAST, group, "running")?;
        ensure!(consumer.pull(0)? == (0, 10));
        consumers.push(consumer);
    }
    let delete = Request::new(DELETE_TOPIC_IN_BROKER).field("topic", TOPIC);
    calls::call(&mut connect(&cluster, EAST)?, &delete)?;
    cluster.create_topic(TOPIC, 1)?;
    send(&cluster, EAST, 20)?;
    ensure!(consumers[0].pull(10)? == (21, 0) && consumers[2].pull(10)? == (0, 20));
    let mut restarted = Consumer::join(&cluster, EAST, "Broadcast", "restarted")?;
    ensure!(calls::max_offset(&mut restarted.0, TOPIC, 0)? == 20);
    ensure!(restarted.pull(20)? == (19, 20));

    // An operator's reset is also for a consumer that has looked up its offset.
    cluster.admin(&["resetOffsetByTime", "-g", "Shared", "-t", TOPIC, "-s", "0"])?;
    ensure!(calls::max_offset(&mut consumers[0].0, TOPIC, 0)? == 20);
    ensure!(consumers[0].pull(20)? == (21, 0));
    cluster.passed()
}

fn release_name(cluster: &Cluster) -> Result<()> {
    let release = ["deleteKvConfig", "-s", "BROKER_LOG_ID", "-k", GROUP];
    cluster.admin(&release).map(drop)
}

#[test]
fn salvage_sends_a_lost_commit_and_only_to_the_new_primary() -> Result<()> {
    let mut cluster = two_regions()?;
    let half = Pending::transaction(&cluster.members[EAST].address(), TOPIC, 600_000)?;
    lose_standby(&mut cluster)?;
    half.commit()?;
    take_over(&mut cluster)?;
    fence(&mut cluster)?;

    let mut unaware = Cluster::start(Options::single())?;
    let elsewhere = ["salvage", "--send", "-n", &unaware.nameserver_addresses()];
    let rejected = format!("{:?}", storetool(&cluster, EAST, &elsewhere));
    ensure!(rejected.contains("is not in the region"), "{rejected}");
    unaware.passed()?;

    let said = storetool(&cluster, EAST, &["salvage", "--send"])?;
    let end = calls::max_offset(&mut connect(&cluster, WEST)?, TOPIC, 0)?;
    ensure!(end == 11, "the queue ends at {end}: {said}");
    cluster.kill_all();
    cluster.passed()
}

#[test]
fn salvage_stores_different_messages_that_have_one_dedup_key() -> Result<()> {
    let mut cluster = two_regions()?;
    let send_keyed = |cluster: &Cluster, member, body: &[u8]| {
        let request = calls::send_request(TOPIC, 0, "DEDUP_KEY\u{1}sensor\u{2}", body);
        calls::send(&mut connect(cluster, member)?, &request)
    };
    lose_standby(&mut cluster)?;
    for body in [b"a", b"b", b"b"] {
        send_keyed(&cluster, EAST, body)?;
    }
    take_over(&mut cluster)?;
    cluster.admin(&["alterTopic", "-t", TOPIC, "-a", "+dedup.window=600"])?;
    // Its producer resends one of them.
    send_keyed(&cluster, WEST, b"b")?;
    fence(&mut cluster)?;

    let said = storetool(&cluster, EAST, &["salvage", "--send"])?;
    let end = calls::max_offset(&mut connect(&cluster, WEST)?, TOPIC, 0)?;
    ensure!(end == 13, "the queue ends at {end}: {said}");
    ensure!(said.contains("1 message(s) were duplicates"), "{said}");
    cluster.kill_all();
    cluster.passed()
}

#[test]
fn a_site_that_was_installed_again_is_fenced_salvaged_and_rejoins() -> Result<()> {
    let mut cluster = two_regions()?;
    // The new log must be the shorter one, so that its entry IDs fit.
    send(&cluster, EAST, 100)?;
    lose_standby(&mut cluster)?;
    cluster.kill(EAST)?;
    wipe(&cluster.members[EAST].store)?;
    // The original config file lacks the line that a sole member adds when its group grows.
    let conf = &cluster.members[EAST].conf;
    fs::write(conf, fs::read_to_string(conf)?.replace("raftJoin=true", ""))?;
    // The site's nameserver was installed again too.
    release_name(&cluster)?;
    cluster.start_member(EAST)?;
    cluster.wait_serving()?;
    cluster.create_topic(TOPIC, 1)?;
    send(&cluster, EAST, 3)?;
    cluster.start_member(WEST)?;
    cluster.wait_said(EAST, "have different IDs")?;
    let said = String::from_utf8(cluster.run_admin(&["doctor"])?.stdout)?;
    ensure!(said.contains("member n1 has another log"), "{said}");
    cluster.kill_all();
    release_name(&cluster)?;
    take_over(&mut cluster)?;
    fence(&mut cluster)?;

    let said = storetool(&cluster, EAST, &["salvage", "--send", "--rejoin"])?;
    let end = calls::max_offset(&mut connect(&cluster, WEST)?, TOPIC, 0)?;
    ensure!(end == 113, "the queue ends at {end}: {said}");
    let conf = &cluster.members[EAST].conf;
    fs::write(conf, cluster.conf_of(&cluster.members[EAST], GROUP))?;
    cluster.start_member(EAST)?;
    wait_lag(&cluster, |lag| lag < Duration::from_secs(1))?;
    require_identical(&mut cluster)?;
    cluster.passed()
}
