//! Members that are only partly broken, and what their health checks say.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_tests::calls;
use raftmq_tests::cluster::{Cluster, GROUP, Options};
use raftmq_tests::fault::{Flush, Hang};
use raftmq_tests::filter::{Filter, Rule};
use raftmq_tests::link::Links;
use raftmq_tests::network::{Network, host};
use raftmq_tests::suite::{Case, leave_out};
use raftmq_tests::wait::{pause, wait_ok};
use raftmq_tests::wire::Connection;

/// Every case with its name.
pub(crate) const ALL: &[(&str, Case)] = &[
    ("a_leader_without_large_packets_gives_way", stuck_leader),
    ("a_follower_without_large_packets_is_named", stuck_follower),
    ("broken_connections_are_no_overload", broken_connections),
    ("a_leader_with_a_frozen_disk_is_unavailable", frozen_leader),
    ("hung_disks_everywhere_depose_nobody", hung_disks),
];

const TOPIC: &str = "partial";
const WITHIN: Duration = Duration::from_secs(30);
const STEP: Duration = Duration::from_millis(100);
/// Longer than a stuck leader or a failing health check needs to act.
const QUIET: Duration = Duration::from_secs(3);

fn lacks_nft() -> bool {
    Command::new("nft").arg("--version").output().is_err()
}

/// A group that n0 leads, and prefers to.
fn start(options: Options) -> Result<Cluster> {
    let options = options.steady().with("preferredLeaderId", "n0");
    let mut cluster = Cluster::start(options.with("metricsExporterType", "PROM"))?;
    cluster.create_topic(TOPIC, 1)?;
    wait_status(0, "/leaderz", 200)?;
    cluster.wait_registered(0)?;
    Ok(cluster)
}

fn send_large(cluster: &Cluster, member: usize) -> Result<()> {
    let mut connection = Connection::open(&cluster.members[member].address())?;
    let request = calls::send_request(TOPIC, 0, "", &[7; 4000]);
    calls::send(&mut connection, &request).map(drop)
}

/// The body of a page that has to have this status.
fn page(member: usize, path: &str, status: u16) -> Result<String> {
    let mut stream = TcpStream::connect((host(member), 5557))?;
    stream.set_read_timeout(Some(WITHIN))?;
    write!(stream, "GET {path} HTTP/1.0\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let (head, body) = response.split_once("\r\n\r\n").context("no body")?;
    let is_expected = head.get(9..12) == Some(&status.to_string());
    ensure!(is_expected, "{path} of n{member}: {response}");
    Ok(body.to_owned())
}

fn wait_status(member: usize, path: &str, status: u16) -> Result<String> {
    wait_ok(path, WITHIN, STEP, || page(member, path, status))
}

/// Waits until the member's metrics name the cause, and `doctor` says `words`.
fn wait_named(cluster: &Cluster, member: usize, cause: &str, words: &str) -> Result<()> {
    let labels = format!("group=\"{GROUP}\",member=\"{member}\",cause=\"{cause}\"");
    let line = format!("raftmq_member_trouble{{{labels}}} 1");
    wait_ok(&line, WITHIN, STEP, || {
        ensure!(page(member, "/metrics", 200)?.contains(&line), "it is 0");
        Ok(())
    })?;
    let finding = format!("member n{member} of {GROUP}: {words}");
    wait_ok(&finding, WITHIN, STEP, || {
        let report = String::from_utf8(cluster.run_admin(&["doctor"])?.stdout)?;
        ensure!(report.contains(&finding), "{report}");
        Ok(())
    })
}

fn stuck_leader() -> Result<()> {
    if lacks_nft() {
        return leave_out("there is no nft");
    }
    let network = Network::new(3)?;
    let mut cluster = start(network.options())?;
    let own_group = format!("/availz?group={GROUP}");
    page(0, &own_group, 200)?;
    ensure!(page(0, "/availz?group=other", 404)?.contains(GROUP));

    let hole = Filter::add(&network, [Rule::Large(0, 1), Rule::Large(0, 2)])?;
    wait_ok("a send", WITHIN, STEP, || send_large(&cluster, 1))?;
    wait_status(0, &own_group, 503)?;
    wait_named(&cluster, 0, "sends", "sends through it fail")?;
    pause(QUIET);
    page(0, "/leaderz", 503)?;
    for member in [1, 2] {
        page(member, &own_group, 200)?;
        send_large(&cluster, member)?;
    }
    let turns = cluster.said(0, "is stepping down");
    ensure!(turns == 1, "the preferred member gave way {turns} times");

    // No client sends anything to n0 meanwhile.
    drop(hole);
    wait_status(0, &own_group, 200)?;
    wait_status(0, "/leaderz", 200)?;
    send_large(&cluster, 0)?;
    cluster.passed()
}

/// Forwarding works, so the follower stays available.
fn stuck_follower() -> Result<()> {
    if lacks_nft() {
        return leave_out("there is no nft");
    }
    let network = Network::new(3)?;
    let mut cluster = start(network.options())?;
    let hole = Filter::add(&network, [Rule::Large(0, 1)])?;
    send_large(&cluster, 1)?;
    ensure!(wait_status(1, "/readyz", 503)?.contains("replicated nothing"));
    page(1, "/availz", 200)?;
    wait_named(&cluster, 1, "replication", "it is behind its leader")?;
    drop(hole);
    wait_status(1, "/readyz", 200)?;
    ensure!(cluster.said(0, "is stepping down") == 0);
    cluster.passed()
}

/// Each new connection to the leader carries small sends, until a large request blocks it.
fn broken_connections() -> Result<()> {
    if lacks_nft() {
        return leave_out("there is no nft");
    }
    let network = Network::new(3)?;
    let mut cluster = start(network.options())?;
    let mut links = Links::new()?;
    links.take_over(&network, 0, cluster.members[0].raft_port)?;
    // Only new connections go through the proxy.
    cluster.kill(1)?;
    cluster.start_member(1)?;
    wait_status(1, "/readyz", 200)?;

    let hole = Filter::add(&network, [Rule::Large(1, 0)])?;
    let small = calls::send_request(TOPIC, 0, "", b"small");
    wait_ok("n1 to be unavailable", WITHIN, STEP / 10, || {
        links.reset(0, 1);
        for _ in 0..3 {
            let mut connection = Connection::open(&cluster.members[1].address())?;
            drop(calls::call_within(&mut connection, &small, STEP / 5));
            pause(STEP / 10);
        }
        page(1, "/availz", 503)
    })?;
    drop(hole);
    wait_status(1, "/availz", 200)?;
    send_large(&cluster, 1)?;
    cluster.passed()
}

/// The deposed leader never learns of its successor, and is no longer in any route.
fn frozen_leader() -> Result<()> {
    let network = Network::new(3)?;
    let mut cluster = start(Options {
        faulty: true,
        ..network.options()
    })?;
    cluster.library()?.set_hang(0, Hang::Writes)?;
    wait_ok("a send", WITHIN, STEP, || send_large(&cluster, 1))?;
    wait_status(0, "/availz", 503)?;
    page(0, "/leaderz", 503)?;
    page(1, "/availz", 200)?;
    wait_named(&cluster, 0, "blocked", "its Raft thread has been blocked")?;
    cluster.library()?.set_hang(0, Hang::Nothing)?;
    wait_status(0, "/readyz", 200)?;
    cluster.passed()
}

/// The followers' flushes hang, so nobody can do better than the leader.
fn hung_disks() -> Result<()> {
    let network = Network::new(3)?;
    let mut cluster = start(Options {
        faulty: true,
        ..network.options()
    })?;
    send_large(&cluster, 0)?;
    for member in [1, 2] {
        cluster.set_flush(member, Flush::Slow(WITHIN * 4))?;
    }
    ensure!(send_large(&cluster, 0).is_err(), "no quorum has flushed");
    cluster.wait_said(0, "no other member can take over")?;
    pause(QUIET);
    for member in 0..3 {
        page(member, "/availz", 200)?;
    }
    wait_named(
        &cluster,
        0,
        "commit",
        "it is the leader and has committed nothing",
    )?;
    wait_named(&cluster, 1, "disk", "its disk has not finished a flush")?;
    for member in [1, 2] {
        cluster.set_flush(member, Flush::Well)?;
    }
    wait_status(0, "/readyz", 200)?;
    ensure!(cluster.said(0, "is stepping down") == 0);
    cluster.passed()
}
