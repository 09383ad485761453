//! Removes trimmed segments from the disk.
//!
//! An applied `TrimLog` moves the state's `log_start`. Once the durable state has everything before
//! that position, openraft is told of a snapshot up to there (a name for the state as it is:
//! nothing is copied) and asked to purge. Once openraft does not need the entries any more, this
//! task removes the segments: the Raft core must not wait for that.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use raftmq_store::budget::WriteClass;
use raftmq_store::{Error, LogId};
use tokio::time::Instant;

use super::Upkeep;

/// Time between two looks.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The same while sends have less than [`LOW_BYTES`] left, and may soon wait for the space.
const LOOK_WHEN_LOW: Duration = Duration::from_millis(200);
const LOW_BYTES: u64 = 128 * 1024 * 1024;
/// How long openraft may take to note a snapshot, and to purge.
const DONE_WITHIN: Duration = Duration::from_secs(10);
/// Time between two checks whether openraft has done so.
const POLL: Duration = Duration::from_millis(20);

/// Runs as long as the Raft core.
pub(super) async fn run(upkeep: &Upkeep) {
    loop {
        let log = &upkeep.store.log;
        let is_low = log.full().is_some()
            || !log
                .budget()
                .fits_locally(WriteClass::Send, log.end_position() + LOW_BYTES);
        tokio::time::sleep(if is_low { LOOK_WHEN_LOW } else { LOOK_EVERY }).await;
        if upkeep.stopped() {
            return;
        }
        match due(upkeep).await {
            Ok(Some(upto)) => purge(upkeep, upto).await,
            Ok(None) => {}
            Err(error) => {
                tracing::warn!(%error, "the log's beginning is not removed yet");
                tokio::time::sleep(LOOK_EVERY).await;
            }
        }
    }
}

/// The entry to purge up to; `None` if there is nothing to purge, or if the entries have to stay
/// because the state is not durable that far or a member is fetching the log. With a full disk that
/// member has to begin again: until there is room, clients' sends are refused.
async fn due(upkeep: &Upkeep) -> Result<Option<LogId>, Error> {
    let store = upkeep.store.clone();
    let held = upkeep.repair_source.holds_log() && store.log.full().is_none();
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
    match crate::blocking::spawn_blocking(look).await {
        Ok(upto) => upto,
        Err(error) => {
            tracing::error!(%error, "a task failed");
            Ok(None)
        }
    }
}

async fn purge(upkeep: &Upkeep, upto: LogId) {
    let raft = &upkeep.raft;
    let metrics = raft.data_metrics();
    let noted = || {
        let metrics = metrics.borrow_watched();
        metrics.snapshot.is_some_and(|id| id.index >= upto.index)
    };
    if !noted() && (raft.trigger().snapshot().await.is_err() || !until(noted).await) {
        tracing::warn!(%upto, "no snapshot was noted: the log's beginning stays");
        return;
    }
    // openraft does not purge while a follower is being sent these entries.
    let purged = || {
        let metrics = metrics.borrow_watched();
        metrics.purged.is_some_and(|id| id.index >= upto.index)
    };
    if raft.trigger().purge_log(upto.index).await.is_err() || !until(purged).await {
        return;
    }
    let log = upkeep.store.log.clone();
    match crate::blocking::spawn_blocking(move || log.purge(upto.index)).await {
        Ok(Ok(bytes)) => {
            tracing::info!(group = %upkeep.log_repair.options.group, %upto, bytes,
                log_start = upkeep.store.log.min_position(), "removed the log's beginning");
        }
        // With a full disk the purge is tried again; any other failure has poisoned the store,
        // which ends this member.
        Ok(Err(error)) => tracing::warn!(%error, "the log's beginning is not removed yet"),
        Err(error) => tracing::error!(%error, "a task failed"),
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
