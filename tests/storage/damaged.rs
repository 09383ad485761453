//! Damaged bytes and missing files.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_tests::calls;
use raftmq_tests::figures::say;
use raftmq_tests::segments::{file, flip, flip_byte, require_identical, starts};
use raftmq_tests::trial::{Load, Trial};
use raftmq_tests::wait::{pause, wait_ok};
use raftmq_tests::wire::Connection;

use crate::traffic::{self, FLOW, MIB, flow};
use crate::trimmed::wait_segments;
use crate::{SEGMENT, options};

const WITHIN: Duration = Duration::from_secs(30);
const STEP: Duration = Duration::from_millis(50);

const REPAIRED: &str = "repaired corruption in the log";

/// Two members have damage in closed segments, each at other places. No consumer is ever given damaged bytes, and each member
/// repairs its log from the others.
pub(crate) fn in_the_log() -> Result<()> {
    let options = options().with("storeScrubRate", "1073741824");
    let mut trial = Trial::begin(options, Load::light())?;
    let leader = trial.cluster.wait_leader()?;
    wait_segments(&trial, leader, 3)?;
    let damage: [(usize, &[u64]); 2] = [
        // In the header of the very first entry, in a body, in the last bytes of a segment, in two entries side by side.
        (leader, &[10, 1_000_000, 1_000_100]),
        (
            (leader + 1) % 3,
            &[2_500_000, SEGMENT - 1, SEGMENT + 40, 6_000_000],
        ),
    ];
    let mut sound = Vec::new();
    for (member, places) in damage {
        let folder = trial.cluster.members[member].commit_log();
        let bytes = std::fs::read(file(&folder, 0))?;
        for place in places {
            flip(&folder, *place)?;
        }
        sound.push((folder, bytes));
    }
    // Real damage is on a disk. This one is in the page cache, where a member trusts for a moment what it has written or verified.
    pause(Duration::from_secs(3));
    // Damage is found when any reader comes to it, or by the scrub that begins at each start.
    for member in 0..3 {
        trial.require_intact(member)?;
    }
    let mut repaired = Vec::new();
    for (member, _) in damage {
        trial.cluster.terminate(member, WITHIN)?;
        repaired.push(trial.cluster.said(member, REPAIRED));
        trial.cluster.start_member(member)?;
        trial.cluster.wait_member(member)?;
        trial.require_intact(member)?;
    }
    for (folder, bytes) in sound {
        let what = format!("{} to be repaired", folder.display());
        wait_ok(&what, WITHIN, STEP, || {
            let found = std::fs::read(file(&folder, 0))?;
            let other = found
                .iter()
                .zip(&bytes)
                .position(|(found, sound)| found != sound);
            ensure!(other.is_none(), "it differs at {other:?}");
            Ok(())
        })?;
    }
    for ((member, _), before) in damage.into_iter().zip(repaired) {
        let repaired = before + trial.cluster.said(member, REPAIRED);
        ensure!(
            repaired > 0,
            "n{member} does not say that it repaired anything"
        );
        say(format!("n{member} repaired {repaired} places"));
    }
    trial.wait_progress()?;
    trial.finish()
}

/// Segments of running members are truncated or deleted, the active one among them.
pub(crate) fn truncated() -> Result<()> {
    let (mut cluster, mut broker) = traffic::start(traffic::options())?;
    let leader = cluster.wait_leader()?;
    flow(&mut broker, 9)?;
    let last = traffic::number(&mut broker, "raftLastIndex")?;
    for member in [leader, (leader + 1) % 3] {
        let mut connection = Connection::open(&cluster.members[member].address())?;
        traffic::wait_number(&mut connection, "raftAppliedIndex", |index| index >= last)?;
        let folder = cluster.members[member].commit_log();
        std::fs::remove_file(file(&folder, SEGMENT))?;
        for start in [0, 2 * SEGMENT] {
            let segment = std::fs::File::options()
                .write(true)
                .open(file(&folder, start))?;
            segment.set_len(MIB)?;
        }
    }
    for offset in 0..18 {
        wait_ok("a pull", WITHIN, STEP, || {
            let pulled = calls::pull(&mut broker, "Readers", FLOW, 0, offset, Duration::ZERO)?;
            let first = pulled
                .records()?
                .first()
                .map(|it| it.body == traffic::LARGE);
            ensure!(first == Some(true), "code {}", pulled.code);
            Ok(())
        })?;
    }
    flow(&mut broker, 1)?;
    wait_ok("the repair", WITHIN, STEP, || {
        require_identical(&mut cluster)
    })?;
    cluster.require_running()?;
    cluster.passed()
}

/// Waits until a member has caught up with what it may have lost, so that it votes.
fn wait_voting(trial: &Trial, member: usize) -> Result<()> {
    let name = trial.cluster.members[member].name();
    wait_ok(&format!("{name} to vote"), WITHIN, STEP, || {
        let address = trial.cluster.members[member].address();
        let recovering = calls::runtime_info(&mut Connection::open(&address)?, "raftRecovering")?;
        ensure!(recovering == "false", "raftRecovering is {recovering}");
        Ok(())
    })
}

/// A follower is stopped, loses something, and comes up by itself each time.
pub(crate) fn while_stopped() -> Result<()> {
    let options = options().with("storeScrubRate", "1073741824");
    let mut trial = Trial::begin(options, Load::light())?;
    let leader = trial.cluster.wait_leader()?;
    let victim = (leader + 1) % 3;
    let store = trial.cluster.members[victim].store.clone();
    let log = trial.cluster.members[victim].commit_log();
    wait_segments(&trial, leader, 2)?;
    wait_ok("a file of the state database", WITHIN, STEP, || {
        tables(&store)
    })?;

    let step = |trial: &mut Trial, what: &str, damage: &dyn Fn() -> Result<()>| {
        trial.cluster.kill(victim)?;
        damage().context(what.to_owned())?;
        trial.cluster.start_member(victim)?;
        trial.cluster.wait_member(victim).context(what.to_owned())?;
        say(format!("n{victim} is up again with {what}"));
        trial.wait_progress()
    };
    let rebuilt = "the state database is corrupt";
    step(&mut trial, "a flipped byte in its state database", &|| {
        for table in tables(&store)? {
            flip_byte(&table, table.metadata()?.len() / 3)?;
        }
        Ok(())
    })?;
    trial.cluster.wait_said(victim, rebuilt)?;
    trial.cluster.wait_member(victim)?;
    // If its state was fetched anew it catches up before it votes.
    wait_voting(&trial, victim)?;
    step(&mut trial, "a flipped byte in a copy of its vote", &|| {
        flip_byte(&store.join("vote"), 9)
    })?;
    wait_voting(&trial, victim)?;
    ensure!(
        trial.cluster.said(victim, "votes again") == 0,
        "n{victim} gave its vote up although a copy of it is whole"
    );
    step(&mut trial, "both copies of its vote damaged", &|| {
        std::fs::write(store.join("vote"), [0x5a; 8192]).context("spoil the vote")
    })?;
    trial.cluster.wait_said(victim, "votes again")?;
    step(&mut trial, "no state database", &|| {
        std::fs::remove_dir_all(store.join("state")).context("remove the state")
    })?;
    step(&mut trial, "a segment in the middle missing", &|| {
        let second = *starts(&log)?.get(1).context("few segments")?;
        std::fs::remove_file(file(&log, second)).context("remove a segment")
    })?;
    step(&mut trial, "its first segment missing", &|| {
        let first = *starts(&log)?.first().context("no segment")?;
        std::fs::remove_file(file(&log, first)).context("remove a segment")
    })?;
    trial.finish()
}

/// The files of the state database that hold rows; one that a kill left behind may be among them, and is not read any more.
fn tables(store: &Path) -> Result<Vec<PathBuf>> {
    let files = std::fs::read_dir(store.join("state"))?.flatten();
    let tables: Vec<_> = files
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|kind| kind == "sst"))
        .collect();
    ensure!(!tables.is_empty(), "no table yet");
    Ok(tables)
}
