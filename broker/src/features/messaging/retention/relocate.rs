//! Copies pending records to the end of the log, so that their segment can be trimmed.
//!
//! One step stores the copies and re-points their rows ([`raftmq_store::pending`]), so a failover
//! finds each record at one position or the other. Invariant: from reading a row until the step has
//! an outcome, this service holds the timers' lock or the transaction's claim. A relocation
//! therefore never revives a message that was delivered, recalled, committed or rolled back.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures::future::BoxFuture;
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::table;
use raftmq_raft::{ProposeError, Step};
use raftmq_store::budget::{PENDING_OVERHEAD, WriteClass};
use raftmq_store::{Error, Store};
use tokio::time::{Instant, sleep};

use super::amplification::{Limiter, Usage};
use super::{Retention, TICK, blocking};
use crate::base::time::next_tick;
use crate::features::cluster::leader::{LeaderService, Leadership};
use crate::features::messaging::timers::Timers;
use crate::features::messaging::transactions::{Claim, Claims};
use crate::queues;

/// Most records in one step.
const STEP_RECORDS: usize = 1024;
/// Most bytes in a step of several records. Sends and deliveries wait for one step at a time.
const STEP_BYTES: u64 = 256 * 1024;
/// How long relocation waits for trimmed segments to be deleted before it uses the reserve.
const PURGE_WITHIN: Duration = Duration::from_secs(3);
/// How long a repair gets before `raftVoteDespiteLoss` drops a corrupt record.
const REPAIR_WITHIN: Duration = Duration::from_secs(10);

/// The leader service that completes trims which pending records have cut short.
pub(crate) struct Relocator {
    pub(crate) retention: Arc<Retention>,
    pub(crate) timers: Arc<Timers>,
    pub(crate) claims: Arc<Claims>,
    /// `raftVoteDespiteLoss`.
    pub(crate) accept_loss: bool,
}

/// Why a segment cannot be trimmed yet.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error(
        "they make up most of the log ({0} bytes), so copying them would free too little; space \
         returns as they are delivered, recalled or rolled back"
    )]
    MostlyPending(u64),
    #[error(
        "one is corrupt and awaits repair from another member ({0}); if none has it, \
         raftVoteDespiteLoss=true drops it once the disk is full"
    )]
    Corrupt(String),
    #[error("copying them failed: {0}")]
    Rejected(#[from] ProposeError),
    #[error("reading them failed: {0}")]
    Store(#[from] Error),
}

/// What the service remembers during one leadership.
#[derive(Default)]
struct Progress {
    limiter: Limiter,
    /// The start of the log when a corrupt record was found in its oldest segment, and the time.
    corrupt: Option<(u64, Instant)>,
}

impl LeaderService for Relocator {
    fn run(self: Arc<Self>, leadership: Leadership) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let store = self.retention.cx.group.store();
            let take_request = || {
                store
                    .log
                    .update_budget(|budget| std::mem::take(&mut budget.deferred_trim))
            };
            // Members repeat their requests, and one from an earlier term may be obsolete.
            take_request();
            while store.log.budget().is_counting {
                sleep(TICK).await;
            }
            let mut progress = Progress::default();
            loop {
                next_tick(TICK).await;
                let wanted = take_request();
                if wanted == 0 || store.state.feature_level() < table::FEATURE_LEVEL_RELOCATION {
                    continue;
                }
                let began = Instant::now();
                let outcome = self.trim(wanted, &mut progress, &leadership).await;
                let obstacle = outcome.as_ref().err();
                *self.retention.obstacle.lock() =
                    obstacle.map(|why| (store.state.log_start(), why.to_string()));
                if outcome.is_err() {
                    // Finding the obstacle may have taken a scan of a segment's rows.
                    sleep((began.elapsed() * 10).min(PURGE_WITHIN)).await;
                }
            }
        })
    }
}

impl Relocator {
    /// Trims up to `wanted`, a segment at a time, so that one segment of free space is enough.
    async fn trim(
        &self,
        wanted: u64,
        progress: &mut Progress,
        leadership: &Leadership,
    ) -> Result<(), Obstacle> {
        let group = &self.retention.cx.group;
        let store = group.store();
        while store.state.log_start() < wanted {
            let log = usage(store);
            let segment = log.start..log.start + log.segment_bytes;
            if !progress.limiter.allows(log) {
                let range = segment.clone();
                let pending = blocking(group, |store| store.state.pending_bytes_in(range)).await?;
                if pending > log.segment_bytes / 2 {
                    return Err(Obstacle::MostlyPending(log.pending_bytes));
                }
            }
            progress.corrupt.take_if(|(start, _)| *start != log.start);
            let is_lost = progress
                .corrupt
                .is_some_and(|(_, at)| at.elapsed() >= REPAIR_WITHIN);
            let drop_corrupt = self.accept_loss && log.is_full && is_lost;
            let moved = self
                .relocate(segment.clone(), drop_corrupt, leadership)
                .await;
            if let Err(Obstacle::Corrupt(_)) = moved {
                progress
                    .corrupt
                    .get_or_insert_with(|| (log.start, Instant::now()));
            }
            let bytes = moved?;
            group.trim(segment.end.min(wanted)).await?;
            if store.state.log_start() < segment.end {
                // A transaction was claimed. The trim was deferred again, so it is retried.
                break;
            }
            await_purge(store, bytes).await;
        }
        Ok(())
    }

    /// Relocates the pending records of a segment, and returns their bytes.
    async fn relocate(
        &self,
        mut left: Range<u64>,
        drop_corrupt: bool,
        leadership: &Leadership,
    ) -> Result<u64, Obstacle> {
        let (segment, mut messages, mut bytes, mut corrupt) = (left.start, 0, 0, None);
        while !left.is_empty() {
            let _timers = self.timers.lock_rows().await;
            let (claims, range) = (Arc::clone(&self.claims), left.clone());
            let read = move |store: &Store| Batch::read(store, &claims, range, drop_corrupt);
            let batch = blocking(&self.retention.cx.group, read).await?;
            left.start = batch.next;
            corrupt = corrupt.or(batch.corrupt);
            messages += batch.step.messages.len();
            bytes += batch.bytes;
            if !batch.step.writes.is_empty() {
                leadership.apply(batch.step).await?;
            }
            drop(batch.claims);
        }
        if messages > 0 {
            tracing::info!(segment, messages, bytes, "relocated pending messages");
        }
        corrupt.map_or(Ok(bytes), |why| Err(Obstacle::Corrupt(why)))
    }
}

fn usage(store: &Store) -> Usage {
    let (budget, end) = (store.log.budget(), store.log.end_position());
    Usage {
        start: store.state.log_start(),
        end,
        segment_bytes: budget.segment_bytes,
        pending_bytes: budget.pending_bytes,
        is_full: store.log.full().is_some() || store.log.quorum_full(),
    }
}

/// Waits for trimmed segments to be deleted if copying `bytes` more would block deliveries.
async fn await_purge(store: &Store, bytes: u64) {
    let (log, began) = (&store.log, Instant::now());
    while log.min_position() < store.state.log_start()
        && !log
            .budget()
            .fits(WriteClass::Delivery, log.end_position() + bytes)
        && began.elapsed() < PURGE_WITHIN
    {
        sleep(TICK / 10).await;
    }
}

/// One step of a relocation.
#[derive(Default)]
struct Batch {
    step: Step,
    claims: Vec<Claim>,
    bytes: u64,
    /// The position from which the next batch is read.
    next: u64,
    /// Why a record was left behind, if one was unreadable.
    corrupt: Option<String>,
}

impl Batch {
    /// Reads the first records within `positions`. The caller holds the timers' lock.
    fn read(
        store: &Store,
        claims: &Arc<Claims>,
        positions: Range<u64>,
        drop_corrupt: bool,
    ) -> raftmq_store::Result<Batch> {
        let state = &store.state;
        // An entry that does not fit leaves the rest of its segment unused.
        let bytes_max = STEP_BYTES.min(store.log.options().segment_bytes / 32);
        let mut batch = Batch {
            next: positions.end,
            ..Batch::default()
        };
        let mut copies = 0;
        for row in state.pending_rows(positions, STEP_RECORDS)? {
            let mut row = row?;
            let position = row.position();
            batch.next = position + 1;
            if row.table == table::TRANSACTIONS {
                let Some(claim) = claims.try_claim(row.origin()) else {
                    continue;
                };
                // The transaction may have ended or been checked before it was claimed.
                let Some(value) = state.row(row.table, &row.key)? else {
                    continue;
                };
                row.value = value;
                batch.claims.push(claim);
            }
            let bytes = match queues::pending_record(state, &row) {
                Err(error @ (Error::Corrupt { .. } | Error::NoRecord { .. })) => {
                    Err(error.to_string())
                }
                other => Ok(other?),
            };
            let record = bytes.as_deref().map_err(String::clone);
            match record.and_then(|bytes| RecordRef::parse(bytes).map_err(|e| e.to_string())) {
                Ok(record) => {
                    let size = u64::from(record.total_size()) + PENDING_OVERHEAD;
                    if copies > 0 && batch.bytes + size > bytes_max {
                        batch.next = position;
                        break;
                    }
                    batch.step.writes.extend(row.relocate(&record, copies));
                    let (topic, mut bytes) =
                        (record.topic().into(), BytesMut::from(record.as_bytes()));
                    // The row keeps the original time, and the copy gets a new one.
                    raftmq_proto::message::record::stamp_store_timestamp(&mut bytes, 0);
                    let copy = queues::batch(topic, record.queue_id(), bytes, 1);
                    batch.step.messages.push(copy);
                    batch.bytes += size;
                    copies += 1;
                }
                Err(error) if drop_corrupt => {
                    tracing::error!(
                        position,
                        error,
                        "dropping a corrupt pending message (raftVoteDespiteLoss)"
                    );
                    batch.step.writes.push(row.delete());
                }
                Err(error) => batch.corrupt = Some(error),
            }
        }
        Ok(batch)
    }
}
