//! A standby region at a distance. `tests/compat` runs the runbook.

mod histories;

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_tests::cluster::{Cluster, GROUP, Options};
use raftmq_tests::figures::say;
use raftmq_tests::link::Links;
use raftmq_tests::pending::Pending;
use raftmq_tests::ports::free_port;
use raftmq_tests::segments::require_identical;
use raftmq_tests::standby::{self, wait_lag};
use raftmq_tests::suite::sized;
use raftmq_tests::trial::{Load, Trial};
use raftmq_tests::wait::{wait_for, wait_ok};
use raftmq_tests::wire::{Connection, Request};
use raftmq_tests::workload::LIGHT_PACE;
use raftmq_tests::{calls, later};

const SECOND: Duration = Duration::from_secs(1);
const ROUND_TRIP: Duration = Duration::from_millis(100);

fn east() -> Options {
    Options::default().with("regionId", "east")
}

fn takeover(cluster: &Cluster) -> Result<Command> {
    let west = &cluster.members[5];
    let mut tool = Command::new(west.programs.program("storetool")?);
    tool.args(["takeover", "--confirm", "-c"]).arg(&west.conf);
    Ok(tool)
}

/// The full run has published clients too, and gives them the default time to follow the routes.
#[test]
fn a_standby_fails_no_send_when_it_hangs_dies_or_takes_its_turn() -> Result<()> {
    let load = Load {
        java: sized(false, true),
        go: sized(false, true),
        pace: sized(LIGHT_PACE, Duration::from_millis(20)),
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

/// It cannot know for how long it was down, so its uptime must not pass for its lag.
#[test]
fn a_restarted_standby_does_not_understate_what_a_takeover_loses() -> Result<()> {
    let (mut cluster, proxies) = (Cluster::start(east())?, Links::new()?);
    standby::add(&mut cluster, &proxies, Duration::ZERO)?;
    require_identical(&mut cluster)?;
    cluster.kill_all();
    (3..6).try_for_each(|member| cluster.start_member(member))?;
    let mut tool = takeover(&cluster)?;
    let plan = wait_ok("the plan", 30 * SECOND, ROUND_TRIP, || {
        let text = String::from_utf8(tool.output()?.stdout)?;
        ensure!(text.contains("last seen complete"), "{text}");
        Ok(text)
    })?;
    ensure!(plan.contains("not since it started"), "{plan}");
    cluster.kill_all();
    cluster.passed()
}

#[test]
fn a_takeover_keeps_timers_and_transactions_and_an_unforked_site_rejoins() -> Result<()> {
    const TOPIC: &str = "Orders";
    let (mut cluster, proxies) = (Cluster::start(east())?, Links::new()?);
    cluster.create_topic(TOPIC, 1)?;
    let status = cluster.admin(&["regionStatus"])?;
    ensure!(status.starts_with("no broker group has"), "{status}");
    standby::add(&mut cluster, &proxies, ROUND_TRIP)?;
    for words in [
        &["promoteMember", "-i"][..],
        &["replaceMember", "-i", "n0", "-r"],
    ] {
        let rejected = format!(
            "{:?}",
            cluster.admin(&[words, &["n3", "-g", GROUP]].concat())
        );
        ensure!(rejected.contains("n3 is a standby"), "{rejected}");
    }
    let west = cluster.members[5].address();
    let mut tool = takeover(&cluster)?;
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

    wait_ok("doctor's findings", 30 * SECOND, ROUND_TRIP, || {
        let said = String::from_utf8(cluster.run_admin(&["doctor"])?.stdout)?;
        ensure!(
            said.matches("absent after a takeover").count() == 3,
            "{said}"
        );
        ensure!(!said.contains("permanently lost"), "{said}");
        Ok(())
    })?;
    ensure!((3..6).all(|member| cluster.said(member, "takeover separates") == 0));

    cluster.start_all()?;
    cluster.wait_serving()?;
    wait_lag(&cluster, |lag| lag < SECOND)?;
    require_identical(&mut cluster)?;
    cluster.admin(&["promoteMember", "-g", GROUP, "-i", "n0", "--acrossRegions"])?;
    cluster.passed()
}

/// Orders a switchover to the west, and does not wait for it.
fn order(cluster: &Cluster, wait_seconds: u32) -> Result<()> {
    let order = Request::new(41_019)
        .with("region", "west")
        .with("waitSeconds", wait_seconds);
    calls::call(
        &mut Connection::open(&cluster.members[0].address())?,
        &order,
    )
    .map(drop)
}

#[test]
fn the_old_leader_endpoint_serves_until_its_clients_have_had_time_to_leave() -> Result<()> {
    let leader_endpoint = Some("127.0.0.1".to_owned());
    let mut cluster = Cluster::start(Options {
        leader_endpoint,
        ..east()
    })?;
    let new = format!("127.0.0.1:{}", free_port()?);
    let old = cluster
        .endpoint
        .replace(new.clone())
        .context("no endpoint")?;
    standby::add_behind(&mut cluster, |it, index| Ok(it.raft_address(index)))?;
    let request = calls::send_request(GROUP, 0, "", b"m");
    let send = |address: &str| calls::send(&mut Connection::open(address)?, &request);
    let mut connected = Connection::open(&old)?;
    order(&cluster, 4)?;
    wait_ok("the new endpoint", 30 * SECOND, ROUND_TRIP, || send(&new))?;
    wait_ok("the transfer", 30 * SECOND, ROUND_TRIP, || {
        ensure!(cluster.leader()? >= 3);
        Ok(())
    })?;
    // This prolongs the last step.
    order(&cluster, 600)?;
    raftmq_tests::wait::pause(2 * SECOND);
    send(&old)?;
    calls::send(&mut connected, &request)?;
    order(&cluster, 0)?;
    wait_for("the old endpoint to close", 30 * SECOND, ROUND_TRIP, || {
        Connection::open(&old).err()
    })?;
    cluster.passed()
}

#[test]
fn wrong_clocks_prevent_a_switchover_and_a_takeover_cancels_one() -> Result<()> {
    let mut cluster = Cluster::start(Options {
        faulty: true,
        ..east()
    })?;
    standby::add_behind(&mut cluster, |it, index| Ok(it.raft_address(index)))?;
    let set_clocks = |ms| (3..6).try_for_each(|member| cluster.library()?.set_clock(member, ms));
    set_clocks(3_600_000)?;
    wait_ok("doctor's findings", 30 * SECOND, ROUND_TRIP, || {
        let said = String::from_utf8(cluster.run_admin(&["doctor"])?.stdout)?;
        ensure!(said.matches("the clock of standby").count() == 3, "{said}");
        Ok(())
    })?;
    let rejected = format!("{:?}", order(&cluster, 600));
    ensure!(rejected.contains("correct the clocks"), "{rejected}");
    set_clocks(0)?;
    wait_ok("the order", 30 * SECOND, ROUND_TRIP, || {
        order(&cluster, 600)
    })?;

    require_identical(&mut cluster)?;
    (0..3).try_for_each(|member| cluster.kill(member).map(drop))?;
    let mut tool = takeover(&cluster)?;
    wait_ok("the takeover", 60 * SECOND, ROUND_TRIP, || {
        ensure!(tool.output()?.status.success());
        let status = cluster.admin(&["regionStatus"])?;
        ensure!(
            status.contains("voter") && !status.contains("switching"),
            "{status}"
        );
        Ok(())
    })?;
    cluster.passed()
}
