//! `storetool salvage` on an old site that has trimmed its log after the fork.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_tests::archive::{status, to_leader};
use raftmq_tests::binaries::Binaries;
use raftmq_tests::calls;
use raftmq_tests::cluster::{Cluster, GROUP};
use raftmq_tests::pending::Pending;
use raftmq_tests::readback::read_topic;
use raftmq_tests::segments::require_identical;
use raftmq_tests::standby::wait_lag;
use raftmq_tests::wait::wait_ok;
use serde_json::Value;

use super::ledger::Ledger;
use super::{FILLER, evict, options};
use crate::traffic::{STEP, WITHIN};

const EAST: usize = 0;
const WEST: usize = 1;
const TOPICS: [&str; 2] = ["Orders", "Payments"];
const LATER: &str = "Later";

/// Whether it has succeeded, its lines of JSON, and its warnings.
fn storetool(conf: &Path, words: &str) -> Result<(bool, Vec<Value>, String)> {
    let mut command = Command::new(Binaries::locate()?.program("storetool")?);
    command.env("HOME", conf.parent().context("no directory")?);
    command.args(words.split(' ')).args(["--json", "-c"]);
    let output = command.arg(conf).output()?;
    let lines = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
    let lines = lines.collect::<Result<_, _>>()?;
    let warnings = String::from_utf8(output.stderr)?;
    Ok((output.status.success(), lines, warnings))
}

/// Requires a failure that has sent nothing, and that says all these things.
fn require_rejected(conf: &Path, phrases: &[&str]) -> Result<()> {
    let (is_done, lines, said) = storetool(conf, "salvage --send --rejoin")?;
    ensure!(!is_done && lines.is_empty(), "{lines:?} {said}");
    ensure!(phrases.iter().all(|it| said.contains(it)), "{said}");
    Ok(())
}

/// The positions that a successful run lists for [`TOPICS`], and its summary.
fn listed(conf: &Path, words: &str) -> Result<(Vec<i64>, Value)> {
    let (is_done, mut lines, said) = storetool(conf, words)?;
    ensure!(is_done, "{said}");
    let summary = lines.pop().context("no summary")?;
    lines.retain(|line| TOPICS.iter().any(|topic| line["topic"] == *topic));
    let positions = lines.iter().filter_map(|line| line["position"].as_i64());
    Ok((positions.collect(), summary))
}

fn add_west(cluster: &mut Cluster) -> Result<()> {
    cluster.prepare_joining()?;
    let (conf, address) = (&cluster.members[WEST].conf, cluster.raft_address(WEST));
    fs::write(conf, fs::read_to_string(conf)? + "regionId=west\n")?;
    cluster.start_member(WEST)?;
    let add = ["addMember", "-g", GROUP, "-i", "n1", "-a", &address];
    wait_ok("a standby member", WITHIN, STEP, || cluster.admin(&add))?;
    wait_lag(cluster, |lag| lag < Duration::from_secs(1))
}

fn take_over(cluster: &mut Cluster) -> Result<()> {
    cluster.kill(EAST)?;
    cluster.start_member(WEST)?;
    wait_ok("the takeover", WITHIN, STEP, || {
        let (is_done, _, said) = storetool(&cluster.members[WEST].conf, "takeover --confirm")?;
        ensure!(is_done, "{said}");
        Ok(())
    })?;
    cluster.wait_leader()?;
    cluster.start_member(EAST)?;
    cluster.wait_said(EAST, "this member is fenced")?;
    cluster.kill(EAST)?;
    cluster.wait_registered(WEST)
}

pub(super) fn after_a_trim() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let (bucket, east) = (directory.path(), options(1).with("regionId", "east"));
    let url = format!("file://{}", bucket.display());
    let mut cluster = Cluster::start(east.with("archiveUrl", &url))?;
    cluster.create_topic(FILLER, 1)?;
    add_west(&mut cluster)?;
    let (east, west) = (
        cluster.members[EAST].address(),
        cluster.members[WEST].address(),
    );
    let broker = &mut to_leader(&mut cluster)?;
    Ledger::create(broker, LATER, Some("1"))?;
    let [orders, payments] = TOPICS.map(|topic| Ledger::create(broker, topic, Some("1")));
    let mut ledgers = [orders?, payments?];
    let mut send = |broker: &mut _| (0..6).try_for_each(|nth| ledgers[nth % 2].send(broker, 10));

    // Each round adds 30 offsets per topic. The fork is within the second segment.
    send(broker)?;
    evict(broker)?;
    send(broker)?;
    require_identical(&mut cluster)?;
    cluster.kill(WEST)?;
    send(broker)?;
    let delivered = Pending::delayed(&east, LATER, "TIMER_DELAY_MS", 100)?;
    delivered.wait_delivered()?;
    evict(broker)?;
    send(broker)?;
    evict(broker)?;
    send(broker)?;
    let prefix = status(broker)?["prefix"].as_str().map(str::to_owned);
    let packs = fs::read_dir(bucket.join(prefix.context("no prefix")?).join("pack"))?;
    let pack: PathBuf = (packs.flatten().map(|it| it.path()).max()).context("no pack")?;
    take_over(&mut cluster)?;
    // It has the offset of a lost message.
    let fresh = calls::send_request(TOPICS[0], 0, &calls::keys_property("fresh"), b"fresh");
    calls::send(&mut to_leader(&mut cluster)?, &fresh)?;
    let lost = |skipped: std::ops::Range<usize>| {
        let offsets = (60..150).filter(|offset| !skipped.contains(offset));
        let positions = offsets.flat_map(|it| ledgers.each_ref().map(|of| of.positions[it]));
        let mut positions: Vec<_> = positions.collect();
        positions.sort_unstable();
        positions
    };

    let (conf, bare) = (
        &cluster.members[EAST].conf,
        cluster.root().join("bare.conf"),
    );
    let text = fs::read_to_string(conf)?;
    fs::write(&bare, text.replace("archiveUrl=", "#"))?;
    require_rejected(&bare, &["no archiveUrl", "offsets 0 to 119 of Orders"])?;
    let name = pack
        .file_name()
        .and_then(|it| it.to_str())
        .context("no name")?;
    let intact = fs::read(&pack)?;
    fs::remove_file(&pack)?;
    require_rejected(conf, &[name, "is missing", "offsets 90 to 119 of Payments"])?;
    fs::write(&pack, vec![0; intact.len()])?;
    require_rejected(conf, &[name, "is corrupt", "60 archived message(s)"])?;
    let (positions, summary) = listed(conf, "salvage --skip-damaged")?;
    ensure!(positions == lost(90..120), "{positions:?}");
    ensure!(summary["unreadableMessages"] == 60, "{summary}");
    fs::write(&pack, intact)?;

    let all = lost(0..0);
    let (positions, _) = listed(conf, &format!("salvage --from {}", all[75]))?;
    ensure!(positions == all[75..], "{positions:?}");
    require_rejected(conf, &["nothing was sent", "trimmed range(s)"])?;
    let (positions, summary) = listed(conf, "salvage --send --skip-damaged")?;
    ensure!(positions == all, "{positions:?} instead of {all:?}");
    let gaps = summary["trimmedOffsets"].as_array().context("no gaps")?;
    let has_gap = |topic: &str| gaps.iter().any(|gap| gap["topic"] == topic);
    ensure!(
        has_gap(FILLER) && !TOPICS.into_iter().any(has_gap),
        "{summary}"
    );
    let keys = |topic| {
        let queues = read_topic(&west, topic, 1)?.queues.into_values();
        let messages = queues.flat_map(|queue| queue.messages);
        anyhow::Ok(Vec::from_iter(messages.filter_map(|it| it.key.err())))
    };
    let mut expected: Vec<_> = (0..150).map(|offset| offset.to_string()).collect();
    ensure!(keys(TOPICS[1])? == expected, "{:?}", keys(TOPICS[1]));
    expected.insert(60, "fresh".to_owned());
    ensure!(keys(TOPICS[0])? == expected, "{:?}", keys(TOPICS[0]));
    ensure!(keys(LATER)?.len() == 1, "{:?}", keys(LATER));
    cluster.passed()
}
