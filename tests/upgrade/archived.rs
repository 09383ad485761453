//! Stores of formats 13 and 14 open intact, with their archives, and their backups restore.
//!
//! These contents age, so the members' clocks start at the time at which the store was stopped.

use std::net::TcpListener;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_tests::binaries::Binaries;
use raftmq_tests::calls;
use raftmq_tests::chaos::clocks::YEAR_MS;
use raftmq_tests::clock::wall_ms;
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::later::{self, Half};
use raftmq_tests::lite;
use raftmq_tests::pending::wait_check;
use raftmq_tests::wait::wait_ok;
use raftmq_tests::wire::Connection;
use serde_json::Value;

use crate::earlier;
use crate::format_2::wait_bodies;
use crate::store::{prepare, require_queue, verify};

const WITHIN: Duration = Duration::from_secs(30);
const STEP: Duration = Duration::from_millis(50);

const RAFT_PORTS: [u16; 3] = [18_041, 18_042, 18_043];
const RECORDS: u64 = 351;

/// The stores have the same contents, and differ only in this.
struct Fixture {
    format: u64,
    stopped_at_ms: i64,
    /// The log ID, with which the names of the release's objects begin.
    prefix: &'static str,
    /// The physical offset of the half message.
    open: i64,
}

const FORMAT_13: Fixture = Fixture {
    format: 13,
    stopped_at_ms: 1_798_620_970_000,
    prefix: "765180cd2b6d2184",
    open: 4_955_916,
};
const FORMAT_14: Fixture = Fixture {
    format: 14,
    stopped_at_ms: 1_798_958_297_000,
    prefix: "8d4e0c9de44f5141",
    open: 4_958_217,
};
/// The time of the last entry in the backup of [`FORMAT_14`].
const BACKUP_END_MS: i64 = 1_798_958_274_752;

/// No config file has `backupWindowHours`: an absent key must not end the backup.
fn options() -> Options {
    let options = Options {
        faulty: true,
        ..Options::default()
    };
    options
        .with("shutdownForwardMs", "0")
        .with("transactionTimeOut", "1000")
        .with("transactionCheckInterval", "500")
        .with("transactionCheckMax", "1000")
}

#[test]
fn a_store_of_format_13_opens_intact() -> Result<()> {
    open_intact(&FORMAT_13)
}

/// Its release took an unpacked store for a copy, which would leave the prefix.
#[test]
fn a_store_of_format_14_opens_intact() -> Result<()> {
    open_intact(&FORMAT_14)
}

#[test]
fn continuous_backups_of_formats_13_and_14_restore() -> Result<()> {
    for fixture in [FORMAT_13, FORMAT_14] {
        let mut cluster = prepare_empty()?;
        earlier::extract(&earlier::store(fixture.format), &cluster)?;
        let url = use_bucket(&mut cluster)?;
        storetool(&["verify-backup", &url])?;
        restore(cluster, &fixture, &url, &[])?;
    }
    Ok(())
}

/// The release begins an era on its unpacked stores, moves the archive and renames the link.
#[test]
fn a_store_of_format_14_that_has_split_its_archive_keeps_its_identity() -> Result<()> {
    let Some(release) = earlier::programs(14)? else {
        return Ok(());
    };
    let fixture = &FORMAT_14;
    let _turn = wait_turn()?;
    let (mut cluster, _) = prepare(&earlier::store(14), RAFT_PORTS, RECORDS, options())?;
    let url = use_bucket(&mut cluster)?;
    for member in &mut cluster.members {
        member.programs = release.clone();
    }
    launch(&mut cluster, fixture)?;
    let moved = wait_moved(&cluster, fixture)?;
    let before = identity(&cluster)?;

    for member in 0..cluster.members.len() {
        cluster.terminate(member, WITHIN)?;
        cluster.members[member].programs = Binaries::locate()?.clone();
    }
    verify(&cluster)?;
    cluster.start_all()?;
    cluster.wait_serving()?;
    require_contents(&cluster)?;
    let former = format!("{url}/{}/", fixture.prefix);
    wait_ok("doctor to name the former prefix", WITHIN, STEP, || {
        let said = String::from_utf8(cluster.run_admin(&["doctor"])?.stdout)?;
        ensure!(said.contains(&former), "{said}");
        Ok(())
    })?;
    let after = identity(&cluster)?;
    ensure!(after == before, "{before:?} has become {after:?}");
    cluster.kill_all();

    // Each time is in one backup only. The earlier one needs the other prefix's copy of its pack.
    let packs = cluster.root().join("bucket").join(fixture.prefix);
    std::fs::remove_dir_all(packs.join("pack"))?;
    let later_ms = moved["backup"]["earliestTimestamp"].to_string();
    for at_ms in [BACKUP_END_MS.to_string(), later_ms] {
        // A restored group has the same name, so its own backup must not be in this bucket.
        let mut restored = prepare_empty()?;
        let mut copy = Command::new("cp");
        let copy = copy.arg("-a").arg(cluster.root().join("bucket"));
        ensure!(copy.arg(restored.root()).status()?.success());
        let url = use_bucket(&mut restored)?;
        restore(restored, fixture, &url, &["--at", &at_ms])?;
    }
    cluster.passed()
}

fn open_intact(fixture: &Fixture) -> Result<()> {
    let store = earlier::store(fixture.format);
    let _turn = wait_turn()?;
    let (mut cluster, _) = prepare(&store, RAFT_PORTS, RECORDS, options())?;
    use_bucket(&mut cluster)?;
    launch(&mut cluster, fixture)?;
    let archive = require_contents(&cluster)?;
    ensure!(archive["prefix"] == fixture.prefix, "{archive}");

    // Once more from what the current version has persisted.
    for member in 0..cluster.members.len() {
        cluster.terminate(member, WITHIN)?;
    }
    verify(&cluster)?;
    cluster.start_all()?;
    cluster.wait_serving()?;
    let archive = require_contents(&cluster)?;
    ensure!(archive["prefix"] == fixture.prefix, "{archive}");
    finish(&mut cluster, fixture)
}

/// No config file has `fileReservedTime` either.
fn prepare_empty() -> Result<Cluster> {
    let options = Options {
        segment_bytes: 4 << 20,
        ..options()
    };
    Cluster::prepare(options.with("maxMessageSize", "65536"))
}

fn restore(mut cluster: Cluster, fixture: &Fixture, url: &str, words: &[&str]) -> Result<()> {
    for member in &cluster.members {
        let conf = member.conf.to_str().context("the path of a config file")?;
        storetool(&[&["restore", "--from", url, "-c", conf], words].concat())?;
    }
    launch(&mut cluster, fixture)?;
    wait_moved(&cluster, fixture)?;
    require_contents(&cluster)?;
    let config = cluster.admin(&["getBrokerConfig", "-b", &cluster.members[0].address()])?;
    let config = config.replace(' ', "");
    ensure!(config.contains("\nfileReservedTime=876000"), "{config}");
    finish(&mut cluster, fixture)
}

/// Returns the status once the group has its packs and a backup under another prefix.
fn wait_moved(cluster: &Cluster, fixture: &Fixture) -> Result<Value> {
    wait_ok("copies of the packs", WITHIN, STEP, || {
        let archive = json(cluster, "archiveStatus")?[0].take();
        let is_own = archive["prefix"] != fixture.prefix && archive["inheritedPacks"] == 0;
        let earliest_ms = archive["backup"]["earliestTimestamp"].as_i64();
        ensure!(
            is_own && earliest_ms >= Some(fixture.stopped_at_ms),
            "{archive}"
        );
        Ok(archive)
    })
}

/// The archive's prefix and the link's ID.
fn identity(cluster: &Cluster) -> Result<[Value; 2]> {
    let prefix = json(cluster, "archiveStatus")?[0]["prefix"].take();
    let id = json(cluster, "linkStatus -l east")?[0]["config"]["id"].take();
    ensure!(id.as_str().is_some_and(|it| !it.is_empty()), "{id}");
    Ok([prefix, id])
}

/// Points the members at the extracted bucket, and returns its URL.
fn use_bucket(cluster: &mut Cluster) -> Result<String> {
    let url = format!("file://{}/bucket", cluster.root().display());
    cluster.add_key("archiveUrl", &url)?;
    Ok(url)
}

/// Both fixtures name the same Raft ports, so their tests take turns, also across processes.
/// Otherwise one test's members could join another's group while that restarts.
fn wait_turn() -> Result<TcpListener> {
    let bind = || Ok(TcpListener::bind(("127.0.0.1", RAFT_PORTS[0] - 1))?);
    wait_ok("the other tests of these fixtures", WITHIN * 5, STEP, bind)
}

fn set_clocks(cluster: &Cluster, now_ms: i64) -> Result<()> {
    let ahead_ms = now_ms - wall_ms();
    (0..cluster.members.len()).try_for_each(|member| cluster.library()?.set_clock(member, ahead_ms))
}

fn launch(cluster: &mut Cluster, fixture: &Fixture) -> Result<()> {
    set_clocks(cluster, fixture.stopped_at_ms)?;
    cluster.launch()
}

fn storetool(words: &[&str]) -> Result<()> {
    let mut command = Command::new(Binaries::locate()?.program("storetool")?);
    let output = command.args(words).output().context("run storetool")?;
    ensure!(output.status.success(), "{words:?}: {output:?}");
    Ok(())
}

fn json(cluster: &Cluster, line: &str) -> Result<Value> {
    let words = Vec::from_iter(line.split(' ').chain(["--json"]));
    let output = wait_ok(line, WITHIN, STEP, || cluster.admin(&words))?;
    serde_json::from_str(&output).with_context(|| format!("the JSON of {line}"))
}

/// Returns the status of the archive.
fn require_contents(cluster: &Cluster) -> Result<Value> {
    for address in cluster.addresses() {
        for queue in 0..3 {
            require_queue(&address, "Orders", queue, 100, &|record| {
                let number = record.queue_offset * 3 + i64::from(queue);
                record.body == format!("order {number}").as_bytes()
            })?;
        }
        // The first 69 are only in the bucket.
        wait_ok("the history", WITHIN, STEP, || {
            require_queue(&address, "History", 0, 80, &|record| {
                u8::try_from(record.queue_offset).is_ok_and(|it| record.body == vec![it; 60_000])
            })
        })?;
        for (topic, word) in [("Once", "once"), ("Copied", "copied")] {
            require_queue(&address, topic, 0, 10, &|record| {
                record.body == format!("{word} {}", record.queue_offset).as_bytes()
            })?;
        }
    }
    let found = cluster.admin(&["queryMsgByKey", "-t", "History", "-k", "old3"])?;
    ensure!(found.trim_end().ends_with(" 3"), "{found}");

    let broker = &mut Connection::open(&cluster.members[0].address())?;
    for (queue, offset) in (0..).zip([25, 50, 75]) {
        let found = calls::query_offset(broker, "orders_group", "Orders", queue)?;
        ensure!(found == Some(offset), "queue {queue}: {found:?}");
    }
    ensure!(calls::min_offset(broker, "Purged", 0)? == 5);
    ensure!(calls::max_offset(broker, "Purged", 0)? == 10);
    let key = later::properties(&[("DEDUP_KEY", "key7")]);
    let duplicate = calls::send(broker, &calls::send_request("Once", 0, &key, b"once 7"))?;
    ensure!(duplicate.offset == 7, "{duplicate:?}");
    for name in ["a1", "b2"] {
        ensure!(lite::bounds(broker, "Chat", name)? == (0..3), "{name}");
    }

    let quota = &json(cluster, "listQuota")?[0];
    let is_paused = quota["subject"] == "Group:paused" && quota["rates"]["receiveMessages"] == 0;
    ensure!(is_paused, "{quota}");
    let link = &json(cluster, "linkStatus -l east")?[0];
    let is_paused = link["config"]["paused"] == true;
    ensure!(
        is_paused && link["queues"][0]["cursor"]["next"] == 10,
        "{link}"
    );
    let archive = json(cluster, "archiveStatus")?[0].take();
    ensure!(archive["backup"]["windowSeconds"] == 86_400, "{archive}");
    Ok(archive)
}

/// The open transaction commits, and the timers fire.
fn finish(cluster: &mut Cluster, fixture: &Fixture) -> Result<()> {
    let open = Half {
        queue_offset: 0,
        physical_offset: fixture.open,
    };
    let address = cluster.members[0].address();
    let checked = wait_check(&address, "tx_producer", &"C".repeat(32))?;
    ensure!(checked == open, "the check names {checked:?}");
    let commit = later::end_request("tx_producer", open, later::COMMIT);
    calls::call(&mut Connection::open(&address)?, &commit)?;
    wait_bodies(cluster, "Tx", &["open"])?;
    wait_bodies(cluster, "Far", &[])?;
    set_clocks(cluster, fixture.stopped_at_ms + YEAR_MS)?;
    wait_bodies(cluster, "Far", &["far 0", "far 1", "far 2"])?;
    cluster.require_running()?;
    cluster.passed()
}
