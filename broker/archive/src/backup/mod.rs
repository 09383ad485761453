//! The continuous backup: the leader uploads the committed log every few seconds, and a checkpoint
//! of the state a few times per window. Both contain the users' passwords.
//!
//! Invariants:
//! - Objects of one name have the same content, and all log objects of a [`Series`] are from one
//!   history. So an upload is harmless however late it arrives, and needs no fencing.
//! - A series never spans a takeover or two prefixes, and never continues once its row is deleted.
//! - The row's position has been uploaded, unless the archiver has given it up for a full disk.
//! - A trim waits until a listing has shown its segment's log, or that was uploaded again.
//! - A restore needs no row: a listing names everything.

mod catalog;
mod checkpoints;
mod directory;
mod format;
mod log;
#[cfg(test)]
mod tests;
mod times;

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use raftmq_proto::archive::{self, BackupRow, BackupStatus, Settings};
use raftmq_proto::table;
use raftmq_store::State;
use tokio::time::{Instant, sleep_until};

use crate::{Error, Host, Result, Storage, claim, rows};
pub use catalog::{Catalog, Span};
pub use directory::Directory;
pub use format::{Checkpoint, CheckpointId, LogObject, Manifest, Object, PACKS, Series, time_of};
pub use times::Stop;

const TICK: Duration = Duration::from_millis(250);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// How far the [`Backup`] of this member is, while it has one.
#[derive(Debug, Default)]
pub struct Progress(Mutex<Weak<Shared>>);

impl Progress {
    /// Fills in what only the leader knows.
    pub fn report(&self, status: &mut BackupStatus) {
        let Some(shared) = self.0.lock().upgrade() else {
            return;
        };
        let applied = shared.state.applied_position();
        let known = shared.known.lock();
        status.error = known.errors.iter().flatten().next().map(Error::to_string);
        let Some((series, uploaded)) = known.uploaded else {
            return;
        };
        status.backlog_bytes = applied.saturating_sub(uploaded);
        status.latest_timestamp = known.latest_ms;
        let first = known.first_checkpoint;
        let first = first.filter(|it| it.id.series == series && it.end <= uploaded);
        let earliest_ms = first.map_or(0, |it| it.time_ms.max(known.floor_ms));
        // A checkpoint may have the time of a clock that was ahead.
        status.earliest_timestamp = match known.latest_ms {
            0 => earliest_ms,
            latest_ms => earliest_ms.min(latest_ms),
        };
    }
}

#[derive(Debug)]
struct Shared {
    state: Arc<State>,
    known: Mutex<Known>,
}

/// What the jobs tell each other and the operator.
#[derive(Debug, Default)]
struct Known {
    /// Where the log's upload continues; `None` while the backup is off.
    uploaded: Option<(Series, u64)>,
    /// How often that upload has left out a range.
    skips: u64,
    latest_ms: i64,
    floor_ms: i64,
    /// The oldest one that the uploads continue.
    first_checkpoint: Option<Checkpoint>,
    /// When `archiveRateMax` allows the next upload.
    next_put: Option<Instant>,
    errors: [Option<Error>; 3],
}

#[derive(Clone, Copy)]
enum Job {
    Log,
    Checkpoints,
    Confirmation,
}

/// The continuous backup's service in one leadership.
pub struct Backup<H> {
    storage: Storage,
    host: Arc<H>,
    shared: Arc<Shared>,
}

impl<H: Host> Backup<H> {
    /// `progress` follows this service until it is dropped.
    pub fn new(storage: Storage, host: Arc<H>, progress: Arc<Progress>) -> Self {
        let shared = Arc::new(Shared {
            state: Arc::clone(&storage.state),
            known: Mutex::default(),
        });
        *progress.0.lock() = Arc::downgrade(&shared);
        Backup {
            storage,
            host,
            shared,
        }
    }

    /// Runs until the leadership ends.
    pub async fn run(self) {
        // Separate jobs, so that neither a long listing nor a large checkpoint delays the log.
        tokio::select! {
            biased;
            () = self.upload_log() => {}
            () = self.keep_checkpoints() => {}
            () = self.confirm_trims() => {}
        }
    }

    fn row(&self) -> Result<Option<BackupRow>> {
        Ok(self.storage.state.archive_row(archive::BACKUP)?)
    }

    /// The archive's settings, once it has a marker under this group's own log ID.
    fn own_settings(&self) -> Result<Option<Settings>> {
        let state = &self.storage.state;
        let Some(settings) = rows::settings(state)?.filter(|it| !it.marker.is_empty()) else {
            return Ok(None);
        };
        let log_id = state.row(table::GROUP, table::LOG_ID)?;
        Ok((log_id.as_deref() == Some(settings.owner().as_bytes())).then_some(settings))
    }

    /// Whether the archiver has claimed the prefix in this term, and the row's series is in it.
    fn may_upload(&self, settings: &Settings, row: Option<BackupRow>) -> bool {
        claim::is_made(&self.storage.state, self.host.term())
            && row.is_none_or(|it| it.series_index >= settings.since_index)
    }

    /// See [`claim::require`].
    async fn require_claim(&self, settings: &Settings) -> Result<()> {
        claim::require(&self.storage, settings, self.host.term()).await
    }

    fn log_start(&self) -> u64 {
        let Storage { state, log, .. } = &self.storage;
        state.log_start().max(log.min_position())
    }

    async fn put(&self, settings: &Settings, object: Object, parts: Vec<Bytes>) -> Result<()> {
        if let rate @ 1.. = self.host.options().rate_max {
            let seconds = parts.iter().map(Bytes::len).sum::<usize>() as f64 / rate as f64;
            let start = {
                let (next, now) = (&mut self.shared.known.lock().next_put, Instant::now());
                let start = next.map_or(now, |at| at.max(now));
                *next = Some(start + Duration::from_secs_f64(seconds));
                start
            };
            sleep_until(start).await;
        }
        let name = object.name(&settings.prefix);
        self.storage.bucket.put(&name, parts).await
    }

    fn note(&self, job: Job, error: Option<Error>) {
        let errors = &mut self.shared.known.lock().errors;
        let before = std::mem::replace(&mut errors[job as usize], error.clone());
        let job = ["log upload", "checkpoint or cleanup", "confirmation"][job as usize];
        match (before, error) {
            (None, Some(error)) => tracing::warn!(%error, "backup {job} failed; retrying"),
            (Some(_), None) => tracing::info!("backup {job} succeeded again"),
            _ => {}
        }
    }
}
