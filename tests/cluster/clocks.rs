//! A minority of wrong clocks has no effect, and a group recovers from a majority of them.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use raftmq_proto::code::request::RAFT_PURGE_TOPIC;
use raftmq_tests::calls::{self, PATIENCE, Sent, request};
use raftmq_tests::clock::wall_ms;
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::later;
use raftmq_tests::wait::{pause, wait_ok};
use raftmq_tests::wire::{Connection, Request};

const HOUR_MS: i64 = 3_600_000;
const YEAR_MS: i64 = 365 * 24 * HOUR_MS;
const POLL: Duration = Duration::from_millis(50);
const PRODUCERS: &str = "ClockProducers";

fn start() -> Result<Cluster> {
    let hours: Vec<String> = (0..24).map(|hour| format!("{hour:02}")).collect();
    let options = Options {
        faulty: true,
        segment_bytes: 4 << 20,
        ..Options::default()
    };
    let mut cluster = Cluster::start(
        options
            .with("maxMessageSize", "262144")
            .with("deleteWhen", &hours.join(";"))
            .with("cleanResourceInterval", "200")
            .with("fileReservedTime", "10")
            .with("transactionCheckInterval", "500")
            .with("transactionTimeOut", "500")
            .with("transactionCheckMax", "1000"),
    )?;
    for topic in ["Plain", "Bulk", "Later", "Far"] {
        cluster.create_topic(topic, 1)?;
    }
    Ok(cluster)
}

fn send(broker: &mut Connection, topic: &str, properties: &[(&str, i64)]) -> Result<Sent> {
    let request = calls::send_request(topic, 0, &later::properties(properties), b"x");
    calls::send(broker, &request)
}

/// Writes more than a segment, and returns the queue offset after it.
fn fill_segment(broker: &mut Connection) -> Result<i64> {
    for _ in 0..22 {
        calls::send(broker, &calls::send_request("Bulk", 0, "", &[0; 200_000]))?;
    }
    calls::max_offset(broker, "Bulk", 0)
}

fn check_store_time(broker: &mut Connection, ahead_ms: i64) -> Result<()> {
    let offset = send(broker, "Plain", &[])?.offset;
    let pulled = calls::pull(broker, "Clocks", "Plain", 0, offset, Duration::ZERO)?;
    let records = pulled.records()?;
    let found = records.first().context("no message")?.store_timestamp - wall_ms();
    ensure!(found.abs_diff(ahead_ms) < 60_000, "{found} ms ahead");
    Ok(())
}

fn set_all_clocks(cluster: &Cluster, broker: &mut Connection, ahead_ms: i64) -> Result<()> {
    for member in 0..3 {
        cluster.library()?.set_clock(member, ahead_ms)?;
    }
    wait_ok("group time", PATIENCE, POLL, || {
        check_store_time(broker, ahead_ms)
    })
}

fn wait_delivered(broker: &mut Connection, count: i64) -> Result<()> {
    wait_ok("the delayed messages", PATIENCE, POLL, || {
        let found = calls::max_offset(broker, "Later", 0)?;
        ensure!(found == count, "{found} of {count} delivered");
        Ok(())
    })
}

#[test]
fn a_wrong_leader_clock_fires_no_timer_and_deletes_no_segment() -> Result<()> {
    let mut cluster = start()?;
    let leader = cluster.wait_leader()?;
    let broker = &mut Connection::open(&cluster.members[leader].address())?;
    fill_segment(broker)?;
    send(broker, "Far", &[("TIMER_DELAY_SEC", 3600)])?;
    for (round, ahead_ms) in (1..).zip([YEAR_MS, -YEAR_MS, YEAR_MS]) {
        if round == 3 {
            // The two remaining clocks disagree.
            cluster.kill((leader + 1) % 3)?;
        }
        cluster.library()?.set_clock(leader, ahead_ms)?;
        check_store_time(broker, 0)?;
        send(broker, "Later", &[("TIMER_DELAY_MS", 1500)])?;
        wait_delivered(broker, round)?;
        check_store_time(broker, 0)?;
        ensure!(calls::max_offset(broker, "Far", 0)? == 0, "a timer fired");
        ensure!(calls::min_offset(broker, "Bulk", 0)? == 0, "log trimmed");
    }
    cluster.wait_said(leader, "the local clock differs from group time")?;
    cluster.passed()
}

#[test]
fn a_group_recovers_when_all_clocks_are_corrected() -> Result<()> {
    let mut cluster = start()?;
    let leader = cluster.wait_leader()?;
    let broker = &mut Connection::open(&cluster.members[leader].address())?;
    // Less than `timerMaxDelaySec`, so that due times alone do not reveal the jump.
    set_all_clocks(&cluster, broker, 48 * HOUR_MS)?;
    let misdated_end = fill_segment(broker)?;
    let sent = Instant::now();
    send(broker, "Later", &[("DELAY", 2)])?;
    send(broker, "Later", &[("TIMER_DELAY_SEC", 5)])?;
    let half = later::half_request(PRODUCERS, "Plain", 0, "", b"open");
    let half = later::Half::of(&calls::send(broker, &half)?)?;
    set_all_clocks(&cluster, broker, 0)?;

    cluster.kill_all();
    cluster.start_all()?;
    let leader = cluster.wait_leader()?;
    let broker = &mut Connection::open(&cluster.members[leader].address())?;
    calls::call(broker, &later::producer_heartbeat("clocks@1", PRODUCERS))?;
    let check = broker
        .read_request(PATIENCE)?
        .context("no transaction check")?;
    ensure!(check.code == request::CHECK_TRANSACTION_STATE, "{check:?}");
    calls::call(broker, &later::end_request(PRODUCERS, half, later::COMMIT))?;
    wait_delivered(broker, 2)?;
    ensure!(sent.elapsed() >= Duration::from_secs(5), "delivered early");

    fill_segment(broker)?;
    set_all_clocks(&cluster, broker, 11 * HOUR_MS)?;
    wait_ok("retention", PATIENCE, POLL, || {
        let first = calls::min_offset(broker, "Bulk", 0)?;
        ensure!(first >= misdated_end, "the queue begins at {first}");
        Ok(())
    })?;
    cluster.passed()
}

#[test]
fn a_clock_that_was_behind_expires_no_young_message() -> Result<()> {
    let mut cluster = start()?;
    cluster.create_topic("Short", 1)?;
    let leader = cluster.wait_leader()?;
    let broker = &mut Connection::open(&cluster.members[leader].address())?;
    // A bisection meets the misdated message first, and the second segment begins with such ones.
    for (hours, count) in [(0, 1), (9, 2), (-1, 1), (9, 2)] {
        set_all_clocks(&cluster, broker, hours * HOUR_MS)?;
        for _ in 0..count {
            send(broker, "Short", &[])?;
        }
        if hours < 0 {
            fill_segment(broker)?;
        }
    }
    set_all_clocks(&cluster, broker, 11 * HOUR_MS)?;
    let purge = Request::new(RAFT_PURGE_TOPIC).field("topic", "Short");
    calls::call(
        broker,
        &purge.field("beforeTimestamp", wall_ms() + 5 * HOUR_MS),
    )?;
    // Several rounds of retention, which must not trim.
    pause(Duration::from_secs(1));
    let first = calls::min_offset(broker, "Short", 0)?;
    ensure!(first == 1, "the queue begins at {first}");

    set_all_clocks(&cluster, broker, 20 * HOUR_MS)?;
    wait_ok("retention", PATIENCE, POLL, || {
        ensure!(calls::min_offset(broker, "Bulk", 0)? > 0);
        Ok(())
    })?;
    cluster.passed()
}
