//! A continuous backup in a directory, and restores after the loss of all stores.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_tests::archive::{log_range, retain, wait_status, wait_trimmed};
use raftmq_tests::binaries::{Binaries, crate_dir};
use raftmq_tests::calls::{self, Sent};
use raftmq_tests::clock::wall_ms;
use raftmq_tests::cluster::{Cluster, GROUP, Options};
use raftmq_tests::disk::wipe;
use raftmq_tests::pop::{Subscription, popped};
use raftmq_tests::wait::{wait_for, wait_ok};
use raftmq_tests::wire::{Connection, Request};
use raftmq_tests::{later, segments};
use serde_json::{Value, json};

use crate::traffic::{DAY_MS, FLOW, LATER, STEP, WITHIN, flow, recall, start, timer, to_leader};

const DELETE_TOPIC_IN_BROKER: i32 = 215;
const HISTORY: &str = "History";
const WORK: Subscription<'_> = Subscription {
    group: "Workers",
    topic: LATER,
};
const INVISIBLE: Duration = Duration::from_secs(3600);

fn storetool(cluster: &Cluster, words: &[&str]) -> Result<Value> {
    let mut command = Command::new(Binaries::locate()?.program("storetool")?);
    let output = (command
        .env("HOME", cluster.root())
        .args(words)
        .arg("--json"))
    .output()?;
    let (said, complaint) = (&output.stdout, String::from_utf8_lossy(&output.stderr));
    let is_quiet =
        output.status.success() && complaint.lines().all(|it| it.contains("503 SlowDown"));
    ensure!(
        is_quiet,
        "{words:?}: {complaint} {}",
        String::from_utf8_lossy(said)
    );
    Ok(serde_json::from_slice(said)?)
}

/// Replaces all stores. Only the first member is told the time; returns the new log ID.
pub(crate) fn restore(cluster: &mut Cluster, url: &str, options: &[&str]) -> Result<String> {
    cluster.kill_all();
    let mut options: Vec<String> = options.iter().map(|it| (*it).to_owned()).collect();
    let mut ids = Vec::new();
    for member in &cluster.members {
        wipe(&member.store)?;
        let mut words = vec![
            "restore",
            "--from",
            url,
            "-c",
            member.conf.to_str().context("a path")?,
        ];
        words.extend(options.iter().map(String::as_str));
        let done = storetool(cluster, &words)?;
        let (backup, text) = (&done["backup"], |it: &Value| {
            it.to_string().replace('"', "")
        });
        let (id, position) = (text(&backup["logId"]), text(&backup["position"]));
        options = vec!["--log-id".into(), id, "--position".into(), position];
        ids.push(text(&done["logId"]));
    }
    ids.dedup();
    ensure!(ids.len() == 1, "the log IDs are {ids:?}");
    storetool(
        cluster,
        &[
            "verify",
            cluster.members[0].store.to_str().context("a path")?,
        ],
    )?;
    Ok(ids.remove(0))
}

/// Starts a restored group under the original's name.
pub(crate) fn replace(cluster: &mut Cluster, log_id: &str) -> Result<Connection> {
    cluster.admin(&[
        "updateKvConfig",
        "-s",
        "BROKER_LOG_ID",
        "-k",
        GROUP,
        "-v",
        log_id,
    ])?;
    cluster.start_all()?;
    to_leader(cluster)
}

fn history(broker: &mut Connection) -> Result<Vec<u8>> {
    wait_ok("the history", WITHIN, STEP, || {
        let pulled = calls::pull(broker, "Readers", HISTORY, 0, 0, Duration::ZERO)?;
        ensure!(
            pulled.records()?.len() == 3,
            "response code {}",
            pulled.code
        );
        Ok(pulled.body)
    })
}

fn files(dir: &Path, found: &mut BTreeMap<PathBuf, Vec<u8>>) -> Result<()> {
    for entry in dir.read_dir()? {
        let path = entry?.path();
        match path.is_dir() {
            true => files(&path, found)?,
            false => drop(found.insert(path.clone(), std::fs::read(path)?)),
        }
    }
    Ok(())
}

/// A time that is later than all entries so far, and earlier than all to come.
fn moment() -> Result<i64> {
    let after = |ms| {
        wait_for("a later time", WITHIN, STEP, || {
            Some(wall_ms()).filter(|it| *it > ms)
        })
    };
    let moment = after(wall_ms() + 50)?;
    after(moment + 50)?;
    Ok(moment)
}

pub(crate) fn wait_backed_up(broker: &mut Connection) -> Result<Value> {
    let now = moment()?;
    wait_status(broker, "the backup", |it| {
        let time = |key: &str| it["backup"][key].as_i64().unwrap_or(0);
        time("earliestTimestamp") > 0 && time("latestTimestamp") >= now
    })
}

/// What both restores have: an offset, a timer, and one acknowledged and one invisible message.
fn require_state(broker: &mut Connection, timer: &Sent, invisible: &Request) -> Result<()> {
    ensure!(calls::query_offset(broker, "Readers", FLOW, 0)? == Some(3));
    recall(broker, timer)?;
    calls::call(broker, invisible)?;
    let again = wait_ok("the invisible message", WITHIN, STEP, || {
        let pop = WORK.pop(INVISIBLE, Duration::ZERO);
        let again = popped(broker.call(&pop, WITHIN)?)?;
        ensure!(!again.is_empty(), "nothing is visible");
        Ok(again)
    })?;
    let again: Vec<_> = again.iter().map(|it| (&*it.body, it.attempt)).collect();
    ensure!(again == [("invisible", 1)], "{again:?}");
    Ok(())
}

/// The first two restores replay a log that is longer than the one that they keep.
pub(crate) fn to_the_end_and_to_a_time() -> Result<()> {
    let bucket = tempfile::tempdir()?;
    let url = format!("file://{}", bucket.path().display());
    let options = crate::traffic::options().prompt_retention();
    let options = options
        .with("fileReservedTime", "0")
        .with("archiveUrl", &url);
    let (mut cluster, mut broker) = start(options.with("backupWindowHours", "100s"))?;
    retain(&mut broker, HISTORY, 1, "2d")?;
    let status = wait_backed_up(&mut broker)?;
    let original = status["prefix"].as_str().context("no prefix")?;
    for body in [b"a", b"b", b"c"] {
        let keys = later::properties(&[("KEYS", "k")]);
        calls::send(&mut broker, &calls::send_request(HISTORY, 0, &keys, body))?;
    }
    let (sent, sent_end) = (history(&mut broker)?, log_range(&mut broker)?.1);
    let pending = calls::send(&mut broker, &timer(DAY_MS, b"timer"))?;
    flow(&mut broker, 5)?;
    wait_trimmed(&mut broker, sent_end)?;
    calls::update_offset(&mut broker, "Readers", FLOW, 0, 3)?;
    for body in ["acknowledged", "invisible"] {
        calls::send(
            &mut broker,
            &calls::send_request(LATER, 0, "", body.as_bytes()),
        )?;
    }
    let work = popped(broker.call(&WORK.pop(INVISIBLE, WITHIN / 4), WITHIN)?)?;
    ensure!(work.len() == 2, "{work:?}");
    calls::call(&mut broker, &WORK.ack(&work[0].handle))?;
    let release = WORK.change(&work[1].handle, Duration::from_millis(1));
    let before_deletion = moment()?.to_string();
    calls::call(
        &mut broker,
        &Request::new(DELETE_TOPIC_IN_BROKER).field("topic", HISTORY),
    )?;
    calls::send(&mut broker, &calls::send_request(FLOW, 0, "", b"last"))?;
    let flow_end = calls::max_offset(&mut broker, FLOW, 0)?;
    wait_backed_up(&mut broker)?;
    cluster.kill_all();
    let verified = storetool(&cluster, &["verify-backup", &url])?;
    ensure!(verified["packs"] == 1, "{verified}");
    let (prefix, mut objects) = (bucket.path().join(original), BTreeMap::new());
    files(&prefix, &mut objects)?;

    let restored = restore(&mut cluster, &url, &[])?;
    let mut broker = replace(&mut cluster, &restored)?;
    ensure!(!calls::has_topic(&mut broker, HISTORY)?);
    ensure!(calls::max_offset(&mut broker, FLOW, 0)? == flow_end);
    require_state(&mut broker, &pending, &release)?;

    let options = ["--log-id", original, "--at", &before_deletion];
    let packs = prefix.join("pack");
    std::fs::rename(&packs, prefix.join("aside"))?;
    let error = restore(&mut cluster, &url, &options).err();
    let error = error.context("a restore without its pack succeeded")?;
    let words = "3 retained and 0 expired message(s); put the objects back";
    ensure!(error.to_string().contains(words), "{error}");
    std::fs::rename(prefix.join("aside"), &packs)?;
    let restored = restore(&mut cluster, &url, &options)?;
    let mut broker = replace(&mut cluster, &restored)?;
    ensure!(calls::max_offset(&mut broker, FLOW, 0)? == flow_end - 1);
    ensure!(log_range(&mut broker)?.0 >= sent_end && history(&mut broker)? == sent);
    require_state(&mut broker, &pending, &release)?;
    ensure!(wait_backed_up(&mut broker)?["prefix"] == *restored);
    segments::require_identical(&mut cluster)?;
    let copies = bucket.path().join(&restored).join("pack");
    wait_ok("a copy of the pack", WITHIN, STEP, || {
        let mut found = BTreeMap::new();
        files(&copies, &mut found)?;
        ensure!(
            found.len() == 1
                && found
                    .values()
                    .all(|it| objects.values().any(|own| own == it))
        );
        Ok(())
    })?;
    let mut after = BTreeMap::new();
    files(&prefix, &mut after)?;
    ensure!(after == objects, "the original's objects have changed");

    wait_backed_up(&mut broker)?;
    // The restored group has a backup of its own, whose checkpoint has a trimmed log.
    restore(&mut cluster, &url, &["--log-id", &restored])?;
    cluster.passed()
}

/// A backup that the first version with this format has written, by the test above.
pub(crate) fn frozen_backup() -> Result<()> {
    let (bucket, mut objects) = (tempfile::tempdir()?, BTreeMap::new());
    let fixture = crate_dir().join("upgrade/fixtures/backup-format-1");
    files(&fixture, &mut objects)?;
    let mut names = Vec::new();
    for (path, bytes) in objects {
        let name = path.strip_prefix(&fixture)?.to_owned();
        let copy = bucket.path().join(&name);
        std::fs::create_dir_all(copy.parent().context("no parent")?)?;
        std::fs::write(copy, bytes)?;
        names.push(name);
    }
    let url = format!("file://{}", bucket.path().display());
    let mut cluster = Cluster::prepare(Options {
        members: 1,
        ..crate::options().with("archiveUrl", &url)
    })?;
    let listed = storetool(&cluster, &["list-backups", &url])?;
    let range = json!({
        "fromMs": 1_798_547_697_284_i64,
        "toMs": 1_798_547_699_582_i64,
        "position": 5_770_477,
    });
    ensure!(listed["backups"][0]["ranges"] == json!([range]), "{listed}");
    std::fs::create_dir_all(&cluster.members[0].store)?;
    let at_time = restore(&mut cluster, &url, &["--at", "1798547698200"])?;
    ensure!(at_time == restore(&mut cluster, &url, &["--position", "5767900"])?);
    ensure!(at_time != restore(&mut cluster, &url, &[])?);
    for (options, words) in [
        (["--at", "1798547697283"], "is restorable from 2026-12-"),
        (["--at", "1798547699583"], "omit --at"),
        (["--at", "noon"], "is not a time"),
        (["--position", "1"], "which has 8364 to 5770477"),
        (
            ["--broker-name", "other"],
            "RaftNode00 (log ID 1e6775ee407e91b0)",
        ),
    ] {
        let error = restore(&mut cluster, &url, &options).err();
        let error = error.context("it was accepted")?.to_string();
        ensure!(error.contains(words), "{error}");
    }
    for name in names.iter().filter(|it| it.extension().is_none()) {
        let (path, name) = (bucket.path().join(name), name.to_string_lossy());
        let intact = std::fs::read(&path)?;
        segments::flip_byte(&path, 40)?;
        let restored = restore(&mut cluster, &url, &[]).map(Value::from);
        let verified = storetool(&cluster, &["verify-backup", &url]);
        // A restore reads no pack.
        let outcomes = [
            Some(verified),
            Some(restored).filter(|_| !name.contains("/pack/")),
        ];
        for outcome in outcomes.into_iter().flatten() {
            let error = outcome.err().context("it was accepted")?.to_string();
            ensure!(error.contains(&format!("{name} is corrupt")), "{error}");
        }
        std::fs::write(path, intact)?;
    }
    std::fs::remove_dir_all(bucket.path().join("1e6775ee407e91b0/group"))?;
    let error = restore(&mut cluster, &url, &[]).err();
    let error = error.context("a backup without a name was accepted")?;
    ensure!(error.to_string().contains("with --log-id"), "{error}");
    restore(&mut cluster, &url, &["--log-id", "1e6775ee407e91b0"])?;
    ensure!(storetool(&cluster, &["verify-backup", &url])?["packs"] == 1);
    std::fs::remove_dir_all(bucket.path().join("1e6775ee407e91b0/pack"))?;
    let verified = storetool(&cluster, &["verify-backup", &url]).err();
    let restored = restore(&mut cluster, &url, &["--log-id", "1e6775ee407e91b0"]).err();
    for error in [verified, restored] {
        let error = error.context("no finding")?.to_string();
        ensure!(error.contains("pack/00000000000004194304-1-0") && error.contains("missing"));
    }
    cluster.passed()
}
