//! Removes trimmed segments from the disk.
//!
//! An applied `TrimLog` moves the state's `log_start`. Once the durable state has everything before
//! that position, openraft is told of a snapshot up to there (a name for the state as it is:
//! nothing is copied) and asked to purge. Once openraft has done so or taken too long, this
//! task removes the segments: the Raft core must not wait for that.
//!
//! Invariant: no other member keeps this disk from being freed. One that copies or is being sent
//! the trimmed entries delays the purge only while there is space, and is seeded afterwards.

use std::io;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use raftmq_store::budget::WriteClass;
use raftmq_store::{CommitLog, LogId};
use tokio::time::Instant;

use super::Upkeep;
use crate::blocking::blocking;
use crate::network::Lane;

/// Time between two looks.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The same while sends have less than [`LOW_BYTES`] left, and may soon wait for the space.
const LOOK_WHEN_LOW: Duration = Duration::from_millis(200);
const LOW_BYTES: u64 = 128 * 1024 * 1024;
/// How long openraft may take to note a snapshot.
const DONE_WITHIN: Duration = Duration::from_secs(10);
/// How long a follower that is being sent the trimmed entries may delay their purge.
const FOLLOWER_GRACE: Duration = Duration::from_secs(5);
/// The same while space is low. It is enough for a healthy follower to respond.
const FOLLOWER_GRACE_WHEN_LOW: Duration = Duration::from_millis(300);
/// Time between two checks whether openraft has done so.
const POLL: Duration = Duration::from_millis(20);

/// Runs as long as the Raft core.
pub(super) async fn run(upkeep: &Upkeep) {
    loop {
        let is_low = is_low(&upkeep.store.log);
        tokio::time::sleep(if is_low { LOOK_WHEN_LOW } else { LOOK_EVERY }).await;
        if upkeep.stopped() {
            return;
        }
        // Repeated, because a stream that was still connecting has missed the interruption.
        if let Some(deleted) = upkeep.store.log.purged() {
            interrupt_followers_behind(upkeep, deleted);
        }
        match due(upkeep).await {
            Ok(Some(upto)) => purge(upkeep, upto).await,
            Ok(None) => {}
            Err(error) => {
                tracing::warn!(%error, "cannot delete the log prefix yet; will retry");
                tokio::time::sleep(LOOK_EVERY).await;
            }
        }
    }
}

fn is_tight(log: &CommitLog) -> bool {
    log.full().is_some() || log.budget().is_tight(log.end_position())
}

fn is_low(log: &CommitLog) -> bool {
    let end = log.end_position() + LOW_BYTES;
    is_tight(log) || !log.budget().fits_locally(WriteClass::Send, end)
}

/// The entry to purge up to; `None` if there is nothing to purge, or if the entries have to stay
/// because the state is not durable that far or a member is fetching the log. If space is tight,
/// that member has to begin again, unless it has these entries already.
async fn due(upkeep: &Upkeep) -> io::Result<Option<LogId>> {
    let store = upkeep.store.clone();
    let held = upkeep.repair_source.holds_log() && !is_tight(&store.log);
    if store.state.log_start() <= store.log.min_position() || held {
        return Ok(None);
    }
    let look = move || {
        let start = store.state.log_start();
        store.persist_for_purge()?;
        let start = start.min(store.state.persisted_position());
        let upto = store.log.last_before(start)?;
        Ok(upto.filter(|upto| store.state.persisted() >= Some(*upto)))
    };
    blocking(look).await
}

async fn purge(upkeep: &Upkeep, upto: LogId) {
    let raft = &upkeep.raft;
    let metrics = raft.data_metrics();
    let noted = || {
        let metrics = metrics.borrow_watched();
        metrics.snapshot.is_some_and(|id| id.index >= upto.index)
    };
    if !noted() && (raft.trigger().snapshot().await.is_err() || !until(noted).await) {
        tracing::warn!(%upto,
            "cannot delete the log prefix yet: the Raft core has not recorded a snapshot");
        return;
    }
    if raft.trigger().purge_log(upto.index).await.is_err() {
        return;
    }
    // openraft postpones the purge while a follower is being sent these entries, but begins no
    // other transfer of them. The log's reader copes if they disappear under the current one.
    let began = Instant::now();
    let is_over = || {
        let grace = match is_low(&upkeep.store.log) {
            true => FOLLOWER_GRACE_WHEN_LOW,
            false => FOLLOWER_GRACE,
        };
        has_purged(upkeep, upto) || began.elapsed() >= grace
    };
    until(is_over).await;
    interrupt_followers_behind(upkeep, upto);
    let log = upkeep.store.log.clone();
    match blocking(move || log.purge(upto.index)).await {
        Ok(bytes) => {
            tracing::info!(group = %upkeep.log_repair.options.group, %upto, bytes,
                log_start = upkeep.store.log.min_position(), "deleted the log prefix");
        }
        // With a full disk the purge is tried again; any other failure has poisoned the store,
        // which ends this member.
        Err(error) => tracing::warn!(%error, "cannot delete the log prefix yet; will retry"),
    }
}

fn has_purged(upkeep: &Upkeep, upto: LogId) -> bool {
    let purged = upkeep.raft.data_metrics().borrow_watched().purged;
    purged.is_some_and(|id| id.index >= upto.index)
}

/// Fails the streams that keep openraft from purging up to `upto`. Only after a failure does it
/// notice that such a follower has to be seeded.
fn interrupt_followers_behind(upkeep: &Upkeep, upto: LogId) {
    if has_purged(upkeep, upto) {
        return;
    }
    let metrics = upkeep.raft.data_metrics();
    let replication = metrics.borrow_watched().replication.clone();
    let links = &upkeep.transfer.network.links;
    for (member, matched) in replication.into_iter().flatten() {
        let is_behind = matched.is_none_or(|id| id.index < upto.index);
        if is_behind && member != upkeep.transfer.options.self_id {
            links.link(member, Lane::Append).interrupt.notify_waiters();
        }
    }
}

async fn until(done: impl Fn() -> bool) -> bool {
    let begin = Instant::now();
    while !done() {
        if begin.elapsed() >= DONE_WITHIN {
            return false;
        }
        tokio::time::sleep(POLL).await;
    }
    true
}
