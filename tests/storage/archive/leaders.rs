//! Changes of the member that writes the archive.

use std::time::Duration;

use anyhow::{Result, ensure};
use raftmq_tests::archive::{log_range, status, to_leader, wait_status, wait_trimmed};
use raftmq_tests::cluster::{Cluster, GROUP};
use raftmq_tests::disk::wipe;
use raftmq_tests::link::Links;
use raftmq_tests::s3::Mode;
use raftmq_tests::s3::{S3, Stage};
use raftmq_tests::wait::{pause, wait_for, wait_ok};
use raftmq_tests::wire::Connection;
use raftmq_tests::{calls, standby};

use super::ledger::Ledger;
use super::reads::require_stopped;
use super::{admin, evict, finish, objects, options, seal, start, wait_packs};
use crate::traffic::{STEP, WITHIN, wait_doctor};

/// The leader dies before and after an upload or a deletion takes effect, and one freezes during an
/// upload. Last, a wiped member is seeded without the bucket, and serves the oldest message.
pub(super) fn killed() -> Result<()> {
    let (s3, mut cluster, mut broker) = start(options(3))?;
    let mut kept = Ledger::create(&mut broker, "Kept", Some("30d"))?;
    let mut packs = 0;
    for (stage, signal) in [
        (Stage::Request, libc::SIGKILL),
        (Stage::Response, libc::SIGKILL),
        (Stage::Request, libc::SIGSTOP),
    ] {
        kept.send(&mut broker, 100)?;
        let (trap, leader) = (s3.proxy.trap("PUT", stage), cluster.wait_leader()?);
        let end = seal(&mut broker)?;
        let path = trap.wait()?;
        ensure!(log_range(&mut broker)?.0 < end, "it was trimmed");
        broker = depose(&mut cluster, leader, signal)?;
        wait_trimmed(&mut broker, end)?;
        // The deposed leader's request arrives only now.
        let uploaded = s3.proxy.counts().uploaded;
        drop(trap);
        wait_for("the late upload", WITHIN, STEP, || {
            (stage == Stage::Response || s3.proxy.counts().uploaded > uploaded).then_some(())
        })?;
        revive(&mut cluster, leader)?;
        packs += 1;
        wait_packs(&s3, &mut broker, packs)?;
        let left = objects(&s3, &mut broker, "pack")?;
        ensure!(!left.iter().any(|it| path.ends_with(it)), "{path} is left");
    }
    for stage in [Stage::Request, Stage::Response] {
        Ledger::create(&mut broker, "Deleted", Some("1"))?.send(&mut broker, 10)?;
        evict(&mut broker)?;
        let (trap, leader) = (s3.proxy.trap("DELETE", stage), cluster.wait_leader()?);
        admin(&cluster, "deleteTopic -t Deleted")?;
        trap.wait()?;
        broker = depose(&mut cluster, leader, libc::SIGKILL)?;
        revive(&mut cluster, leader)?;
        wait_packs(&s3, &mut broker, packs)?;
    }
    for address in cluster.addresses() {
        kept.require_from(&mut Connection::open(&address)?, 0)?;
    }
    seeded(&s3, &mut cluster, &kept)?;
    finish(cluster)
}

/// Returns a connection to the next leader.
fn depose(cluster: &mut Cluster, leader: usize, signal: i32) -> Result<Connection> {
    match signal {
        libc::SIGKILL => drop(cluster.kill(leader)?),
        _ => cluster.signal(leader, signal)?,
    }
    // `wait_leader` might ask the frozen member first.
    let port = wait_ok("another leader", WITHIN, STEP, || {
        Ok(cluster.probe((leader + 1) % 3)?.ids[0].port)
    })?;
    Connection::open(&format!("127.0.0.1:{port}"))
}

fn revive(cluster: &mut Cluster, member: usize) -> Result<()> {
    match cluster.members[member].is_running() {
        true => cluster.signal(member, libc::SIGCONT)?,
        false => cluster.start_member(member)?,
    }
    cluster.wait_serving()?;
    cluster.wait_all_vote()
}

fn lead(cluster: &mut Cluster, member: usize) -> Result<Connection> {
    wait_ok("a transfer", WITHIN, 5 * STEP, || {
        if cluster.wait_leader()? != member {
            cluster.transfer_leader(member)?;
        }
        Ok(())
    })?;
    cluster.wait_registered(member)?;
    to_leader(cluster)
}

fn seeded(s3: &S3, cluster: &mut Cluster, ledger: &Ledger) -> Result<()> {
    let (wiped, before) = ((cluster.wait_leader()? + 1) % 3, s3.proxy.counts());
    cluster.kill(wiped)?;
    wipe(&cluster.members[wiped].store)?;
    cluster.start_member(wiped)?;
    cluster.wait_said(wiped, "fetched the log and state")?;
    cluster.wait_said(wiped, "has caught up and votes again")?;
    let broker = &mut lead(cluster, wiped)?;
    ensure!(
        s3.proxy.counts().downloaded == before.downloaded,
        "it read packs"
    );
    let start = log_range(broker)?.0.cast_signed();
    ensure!(
        ledger.positions.iter().all(|it| *it < start),
        "its log has messages"
    );
    ledger.require_from(broker, 0)
}

/// Restarts a member with another `archiveUrl`, or without an archive's settings.
fn reconfigure(cluster: &mut Cluster, index: usize, url: Option<&str>) -> Result<()> {
    cluster.kill(index)?;
    let member = &cluster.members[index];
    let config = cluster.conf_of(member, GROUP);
    let lines = config
        .lines()
        .filter_map(|line| match (line.split_once('='), url) {
            (Some(("archiveUrl", _)), Some(url)) => Some(format!("archiveUrl={url}\n")),
            _ if url.is_none() && line.starts_with("archive") => None,
            _ => Some(format!("{line}\n")),
        });
    std::fs::write(&member.conf, lines.collect::<String>())?;
    revive(cluster, index)
}

/// A leader with the wrong `archiveUrl`, or with none, loses nothing and moves no consumer. Only
/// `detachArchive` lets it trim.
pub(super) fn misconfigured() -> Result<()> {
    let (s3, mut cluster, mut broker) = start(options(3))?;
    let mut ledger = Ledger::create(&mut broker, "Orders", Some("1"))?;
    ledger.send(&mut broker, 100)?;
    evict(&mut broker)?;
    for mode in [Mode::Failing, Mode::Healthy] {
        s3.proxy.set_mode(mode);
        let rejection = format!("{:?}", detach(&cluster));
        ensure!(rejection.contains("still point to"), "{rejection}");
    }
    let good = cluster.wait_leader()?;
    let [wrong, without] = [1, 2].map(|nth| (good + nth) % 3);
    reconfigure(&mut cluster, wrong, Some("s3://raftmq/history/typo"))?;
    reconfigure(&mut cluster, without, None)?;
    wait_doctor(&cluster, "is not this broker group's archive")?;

    let mut end = 0;
    for (member, cause) in [(wrong, "archive"), (without, "no archiveUrl")] {
        let broker = &mut lead(&mut cluster, member)?;
        let (start, first) = (log_range(broker)?.0, ledger.end());
        ledger.send(broker, 100)?;
        end = seal(broker)?;
        wait_status(broker, "the cause", |it| {
            it["uploadError"]
                .as_str()
                .is_some_and(|it| it.contains("archiveUrl"))
        })?;
        let error = require_stopped(broker, &ledger, 0)?;
        ensure!(error.contains(cause), "{error}");
        // Several rounds of the cleaner.
        pause(Duration::from_millis(500));
        ensure!(log_range(broker)?.0 == start, "the log was trimmed");
        ledger.read(broker, first..ledger.end())?;
    }
    ensure!(s3.list("typo")?.is_empty(), "a second archive was created");
    broker = lead(&mut cluster, good)?;
    wait_trimmed(&mut broker, end)?;
    ledger.require_from(&mut broker, 0)?;
    let packs = objects(&s3, &mut broker, "pack")?;

    reconfigure(&mut cluster, wrong, None)?;
    reconfigure(&mut cluster, good, None)?;
    let broker = &mut to_leader(&mut cluster)?;
    ledger.send(broker, 100)?;
    end = seal(broker)?;
    let directory = format!(
        "{}/pack",
        status(broker)?["prefix"].as_str().unwrap_or_default()
    );
    detach(&cluster)?;
    wait_trimmed(broker, end)?;
    let min = calls::min_offset(broker, ledger.topic, 0)?;
    ensure!(min == ledger.end(), "the topic starts at {min}");
    wait_status(broker, "no archive", |it| {
        it["packs"] == 0 && it["prefix"] == ""
    })?;
    ensure!(s3.list(&directory)? == packs, "objects were deleted");
    finish(cluster)
}

/// A leader that cannot use the archive passes over a member that cannot either.
pub(super) fn handover() -> Result<()> {
    let (_s3, mut cluster, mut broker) = start(options(3))?;
    let mut ledger = Ledger::create(&mut broker, "Orders", Some("1"))?;
    ledger.send(&mut broker, 100)?;
    evict(&mut broker)?;
    let good = cluster.wait_leader()?;
    let [wrong, without] = [1, 2].map(|nth| (good + nth) % 3);
    reconfigure(&mut cluster, wrong, Some("s3://raftmq/history/typo"))?;
    reconfigure(&mut cluster, without, None)?;
    broker = lead(&mut cluster, wrong)?;
    ledger.send(&mut broker, 100)?;
    let end = seal(&mut broker)?;
    let transfer = format!("transferring leadership to use the archive to={good}");
    wait_for("a transfer", 3 * WITHIN, STEP, || {
        (cluster.said(wrong, &transfer) > 0).then_some(())
    })?;
    wait_for("the member with the archive", WITHIN, STEP, || {
        (cluster.wait_leader().ok()? == good).then_some(())
    })?;
    broker = lead(&mut cluster, good)?;
    wait_trimmed(&mut broker, end)?;
    ledger.require_from(&mut broker, 0)?;
    finish(cluster)
}

fn detach(cluster: &Cluster) -> Result<String> {
    cluster.admin(&["detachArchive", "-g", GROUP, "--confirm"])
}

/// After a switchover, the former standby serves the history and continues it.
pub(super) fn standby() -> Result<()> {
    let (s3, mut cluster, mut broker) = start(options(3).with("regionId", "east"))?;
    let mut ledger = Ledger::create(&mut broker, "Orders", Some("1"))?;
    ledger.send(&mut broker, 100)?;
    evict(&mut broker)?;
    let proxies = Links::new()?;
    standby::add(&mut cluster, &proxies, Duration::ZERO)?;
    ledger.send(&mut broker, 100)?;
    cluster.admin(&["switchRegion", "-g", GROUP, "-r", "west", "-w", "1"])?;
    ensure!(cluster.wait_leader()? >= 3, "east still leads");
    let broker = &mut to_leader(&mut cluster)?;
    ledger.send(broker, 100)?;
    evict(broker)?;
    ledger.require_from(broker, 0)?;
    wait_packs(&s3, broker, 2)?;
    finish(cluster)
}
