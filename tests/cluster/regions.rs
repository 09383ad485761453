//! A standby region at a distance. `tests/compat` runs the runbook.

use std::time::Duration;

use anyhow::{Result, ensure};
use raftmq_tests::cluster::{Cluster, GROUP, Options};
use raftmq_tests::figures::say;
use raftmq_tests::link::Links;
use raftmq_tests::pending::Pending;
use raftmq_tests::segments::require_identical;
use raftmq_tests::standby::{self, wait_lag};
use raftmq_tests::suite::sized;
use raftmq_tests::trial::{Load, Trial};
use raftmq_tests::wait::wait_ok;
use raftmq_tests::wire::Connection;
use raftmq_tests::{calls, later};

const SECOND: Duration = Duration::from_secs(1);
const ROUND_TRIP: Duration = Duration::from_millis(100);

fn east() -> Options {
    Options::default().steady().with("regionId", "east")
}

/// The full run has published clients too, and gives them the default time to follow the routes.
#[test]
fn a_standby_fails_no_send_when_it_hangs_dies_or_takes_its_turn() -> Result<()> {
    let load = Load {
        java: sized(false, true),
        go: sized(false, true),
        pace: Duration::from_millis(20),
        ..Load::default()
    };
    let (mut trial, proxies) = (Trial::begin(east(), load)?, Links::new()?);
    standby::add(&mut trial.cluster, &proxies, ROUND_TRIP)?;
    let leader = trial.cluster.wait_leader()?;
    trial.stall(|Trial { cluster, .. }| {
        ensure!(
            cluster.registered(0)?.len() == 3,
            "a standby is in the route"
        );
        cluster.signal(3, libc::SIGSTOP)?;
        cluster.signal(4, libc::SIGSTOP)?;
        cluster.kill(5)?;
        wait_lag(cluster, |lag| lag > 2 * SECOND)?;
        cluster.signal(3, libc::SIGCONT)?;
        cluster.signal(4, libc::SIGCONT)?;
        cluster.start_member(5)?;
        wait_lag(cluster, |lag| lag < SECOND)
    })?;
    ensure!(
        trial.cluster.wait_leader()? == leader,
        "it caused an election"
    );
    for (region, members) in [("west", 3..6), ("east", 0..3)] {
        let switch = [
            "switchRegion",
            "-g",
            GROUP,
            "-r",
            region,
            "-w",
            sized("1", "65"),
        ];
        let stall = trial.stall(|trial| trial.cluster.admin(&switch).map(say))?;
        say(format!("the slowest sends: {stall:?}"));
        ensure!(members.contains(&trial.cluster.wait_leader()?));
    }
    trial.finish()
}

#[test]
fn the_lag_limit_rejects_sends_until_the_standby_is_back() -> Result<()> {
    let mut cluster = Cluster::start(east().with("standbyLagMax", "2000"))?;
    let proxies = Links::new()?;
    standby::add(&mut cluster, &proxies, ROUND_TRIP)?;
    wait_ok("the limit to apply", 30 * SECOND, ROUND_TRIP, || {
        let status = cluster.admin(&["regionStatus"])?;
        ensure!(!status.contains("suspended"), "{status}");
        Ok(())
    })?;
    cluster.kill(3)?;
    wait_lag(&cluster, |lag| lag > 2 * SECOND)?;
    cluster.probe(0)?;
    cluster.kill(4)?;
    wait_ok("a rejection", 30 * SECOND, ROUND_TRIP, || {
        let outcome = format!("{:?}", cluster.probe(0));
        ensure!(outcome.contains("standbyLagMax"), "{outcome}");
        Ok(())
    })?;
    cluster.start_member(4)?;
    cluster.wait_member(0)?;
    cluster.passed()
}

#[test]
fn a_takeover_keeps_timers_and_transactions_and_an_unforked_site_rejoins() -> Result<()> {
    const TOPIC: &str = "Orders";
    let (mut cluster, proxies) = (Cluster::start(east())?, Links::new()?);
    cluster.create_topic(TOPIC, 1)?;
    standby::add(&mut cluster, &proxies, ROUND_TRIP)?;
    let west = cluster.members[5].address();
    let mut tool = std::process::Command::new(cluster.members[5].programs.program("storetool")?);
    tool.args(["takeover", "--confirm", "-c"])
        .arg(&cluster.members[5].conf);
    let early = String::from_utf8(tool.output()?.stderr)?;
    ensure!(early.contains("is not lost"), "{early}");

    let half = Pending::transaction(&west, TOPIC, 600_000)?;
    let timer = Pending::delayed(&west, TOPIC, "TIMER_DELAY_MS", 4000)?;
    require_identical(&mut cluster)?;
    (0..3).try_for_each(|member| cluster.kill(member).map(drop))?;
    wait_ok("the takeover", 30 * SECOND, ROUND_TRIP, || {
        let output = tool.output()?;
        ensure!(output.status.success(), "{output:?}");
        Ok(())
    })?;
    cluster.wait_serving()?;
    half.commit()?;
    timer.wait_delivered()?;
    // The proxies also slow the new voters' heartbeats, on which an idle leader's lease depends.
    raftmq_tests::wait::pause(2 * SECOND);

    // A consumer sends back a lost message, whose position holds another one now.
    let broker = &mut Connection::open(&west)?;
    calls::call(broker, &calls::group_request("Readers", 16))?;
    let key = later::properties(&[("UNIQ_KEY", "NEW")]);
    let sent = calls::send(broker, &calls::send_request(TOPIC, 0, &key, b"new"))?;
    let back = later::give_back_request("Readers", sent.ids[0].physical_offset, 0, 16);
    let rejected = calls::call(broker, &back.clone().with("originMsgId", "LOST"));
    ensure!(
        format!("{rejected:?}").contains("lost in a takeover"),
        "{rejected:?}"
    );
    calls::call(broker, &back.with("originMsgId", "NEW"))?;

    cluster.start_all()?;
    cluster.wait_serving()?;
    wait_lag(&cluster, |lag| lag < SECOND)?;
    require_identical(&mut cluster)?;
    cluster.passed()
}
