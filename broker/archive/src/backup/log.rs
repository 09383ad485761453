//! Uploads the committed log, and keeps the row that holds trims back until then.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, future, stream};
use raftmq_proto::archive::{self, BackupRow, Settings};
use raftmq_proto::command::Write;
use raftmq_proto::table;
use raftmq_store::state::Remote;
use tokio::time::{Instant, sleep, timeout};

use super::catalog::{Catalog, UPLOADS};
use super::format::{self, LogObject, Object, Series};
use super::{Backup, Job, RETRY_PAUSE, TICK};
use crate::{Error, Host, Result, Storage, rows};

/// An object has at most this many bytes of entries, or one entry.
const OBJECT_BYTES: u64 = 8 << 20;
/// Objects after which the row and the settings are looked at again.
const ROUND_OBJECTS: usize = 16;
/// Leaves time for the upload, and for a retry, within the 10 s that may be lost.
const PERIOD_MAX: Duration = Duration::from_secs(5);
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(2);
/// The row follows once it is this far behind, which a new leader uploads again. Its own entries
/// are far smaller, so an idle group comes to rest.
const ROW_LAG_BYTES: u64 = 256 << 10;

fn period(row: &BackupRow) -> Duration {
    (Duration::from_secs(row.window_seconds) / 100).clamp(TICK, PERIOD_MAX)
}

/// Whether a log that is uploaded up to `uploaded` needs its row at `position` moved.
pub(super) fn is_row_due(position: u64, uploaded: u64, segment_bytes: u64) -> bool {
    uploaded.saturating_sub(position) >= ROW_LAG_BYTES
        || uploaded / segment_bytes > position / segment_bytes
}

/// When the job may next do what it does once per period.
struct Schedule {
    upload: Instant,
    agreement: Instant,
}

impl<H: Host> Backup<H> {
    pub(super) async fn upload_log(&self) {
        let now = Instant::now();
        let mut schedule = Schedule {
            upload: now,
            agreement: now,
        };
        loop {
            let outcome = self.log_round(&mut schedule).await;
            let pause = match outcome {
                Err(Error::Deposed) => return,
                Err(_) => RETRY_PAUSE,
                Ok(true) => Duration::ZERO,
                Ok(false) => TICK,
            };
            self.note(Job::Log, outcome.err());
            sleep(pause).await;
        }
    }

    /// True if there is more to do at once.
    async fn log_round(&self, schedule: &mut Schedule) -> Result<bool> {
        let followed = self.follow_options(schedule).await?;
        let Some((settings, row)) = followed.filter(|it| self.may_upload(&it.0, Some(it.1))) else {
            self.shared.known.lock().uploaded = None;
            return Ok(false);
        };
        let Storage { state, log, .. } = &self.storage;
        let (series, segment_bytes) = (Series::of(&row), log.options().segment_bytes);
        let (started, now_ms) = (Instant::now(), self.host.now_ms());
        let mut uploaded = self.resume(series, row.position.max(self.log_start()));
        let applied = state.applied_position();
        // A trim may be waiting for a sealed segment.
        let is_urgent = applied.saturating_sub(uploaded) >= OBJECT_BYTES
            || applied / segment_bytes > uploaded / segment_bytes;
        let mut outcome = Ok(());
        if uploaded < applied && (is_urgent || schedule.upload <= started) {
            let upload = async {
                self.require_claim(&settings).await?;
                let objects = self.upload_range(&settings, row, uploaded..applied);
                let mut objects = std::pin::pin!(objects.take(ROUND_OBJECTS));
                while let Some(object) = objects.next().await.transpose()? {
                    uploaded = object.end;
                    let mut known = self.shared.known.lock();
                    known.uploaded = Some((series, uploaded));
                    known.latest_ms = known.latest_ms.max(object.time_ms);
                    // The clock has been set back.
                    if (1..known.floor_ms).contains(&object.time_ms) {
                        known.floor_ms = 0;
                    }
                    known.floor_ms = known.floor_ms.max(object.floor_ms());
                }
                Ok(())
            };
            outcome = upload.await;
            if uploaded >= applied {
                schedule.upload = started + period(&row);
            }
        }
        if uploaded >= applied {
            self.shared.known.lock().latest_ms = now_ms;
        }
        // The archiver may have moved or deleted the row during the upload.
        if let Some(mut row) = self.row()?.filter(|it| Series::of(it) == series)
            && is_row_due(row.position, uploaded, segment_bytes)
        {
            row.position = uploaded;
            let writes = vec![rows::put(archive::BACKUP, &row)];
            self.host.apply(writes).await?;
        }
        outcome.map(|()| is_urgent && uploaded < applied)
    }

    /// Where the upload continues, given that nothing before `least` is to be uploaded.
    fn resume(&self, series: Series, least: u64) -> u64 {
        let mut known = self.shared.known.lock();
        let reached = known.uploaded.filter(|it| it.0 == series).map(|it| it.1);
        if reached.is_some_and(|reached| reached < least) {
            known.skips += 1;
            known.first_checkpoint = None;
        }
        let position = reached.unwrap_or(0).max(least);
        known.uploaded = Some((series, position));
        position
    }

    /// Brings the row in line with the settings. `None` while the backup is off.
    async fn follow_options(
        &self,
        schedule: &mut Schedule,
    ) -> Result<Option<(Settings, BackupRow)>> {
        let window = self.host.options().backup_window;
        let window = window.filter(|_| self.storage.bucket.is_configured());
        let mut window_seconds = window.map_or(0, |it| it.as_secs());
        if window_seconds == 0 && self.row()?.is_none() {
            return Ok(None);
        }
        // One outdated config file must not end or shorten the backup when its member is elected.
        if let Some(row) = self.row()?.filter(|it| window_seconds < it.window_seconds) {
            let is_agreed = schedule.agreement <= Instant::now() && {
                let agree = timeout(AGREEMENT_TIMEOUT, self.host.members_agree()).await;
                schedule.agreement = Instant::now() + period(&row);
                agree == Ok(true)
            };
            if !is_agreed {
                window_seconds = row.window_seconds;
            }
        }
        let known = self.row()?;
        // A row without an archive of its own is another group's, or was written during a detach.
        let Some(settings) = self.own_settings()?.filter(|_| window_seconds > 0) else {
            if known.is_some() {
                let writes = vec![Write::delete(table::ARCHIVE, archive::BACKUP)];
                self.host.apply(writes).await?;
                tracing::info!("continuous backup ended");
            }
            return Ok(None);
        };
        let new = BackupRow {
            position: self.log_start(),
            window_seconds,
            series_term: self.host.term(),
            series_index: self.storage.state.applied().map_or(0, |it| it.index),
        };
        // The former site may still upload to the old series, and delete from it.
        let continues = |it: &BackupRow| {
            Series::of(it).generation() == Series::of(&new).generation()
                && it.series_index >= settings.since_index
        };
        let row = known.filter(continues).map_or(new, |row| BackupRow {
            window_seconds,
            ..row
        });
        if known != Some(row) {
            let writes = vec![rows::put(archive::BACKUP, &row)];
            self.host.apply(writes).await?;
            tracing::info!(window_seconds, row.position, "continuous backup configured");
        }
        Ok(Some((settings, row)))
    }

    pub(super) async fn confirm_trims(&self) {
        loop {
            let error = self.confirm_round().await.err();
            let pause = error.as_ref().map_or(TICK, |_| RETRY_PAUSE);
            self.note(Job::Confirmation, error);
            sleep(pause).await;
        }
    }

    /// Confirms the log that a trim waits for.
    async fn confirm_round(&self) -> Result<()> {
        let Storage { state, log, .. } = &self.storage;
        let Some(wanted) = state.unconfirmed(Remote::Backup) else {
            return Ok(());
        };
        let (Some(settings), Some(row)) = (self.own_settings()?, self.row()?) else {
            return Ok(());
        };
        let wanted = wanted.start..wanted.end.min(log.segment_start(row.position));
        if wanted.is_empty() || !self.may_upload(&settings, Some(row)) {
            return Ok(());
        }
        // An object may begin with the blank end of the segment before.
        let starts = wanted.start.saturating_sub(log.options().segment_bytes)..wanted.end;
        let directory = self.directory(&settings).await?;
        let catalog = directory.log_within(Series::of(&row), starts).await?;
        self.fill_holes(&settings, row, &catalog, wanted.clone())
            .await?;
        state.confirm_trim(Remote::Backup, wanted.end);
        Ok(())
    }

    /// Uploads what a catalog lacks of a range. False if it lacks nothing.
    pub(super) async fn fill_holes(
        &self,
        settings: &Settings,
        row: BackupRow,
        catalog: &Catalog,
        range: Range<u64>,
    ) -> Result<bool> {
        let mut from = range.start;
        while let Some(hole) = catalog.hole(Series::of(&row), from..range.end) {
            tracing::warn!(?hole, "the backup lacks a range of the log; uploading it");
            from = hole.end;
            let objects = self.upload_range(settings, row, hole);
            objects.try_for_each(|_| future::ok(())).await?;
        }
        Ok(from > range.start)
    }

    /// Uploads applied entries, and yields their objects in order.
    pub(super) fn upload_range<'a>(
        &'a self,
        settings: &'a Settings,
        row: BackupRow,
        range: Range<u64>,
    ) -> impl Stream<Item = Result<LogObject>> + 'a {
        let (term, limit) = (self.host.term(), range.end);
        let read = move |start: u64| async move {
            if start >= limit {
                return None;
            }
            let read = move |it: &Storage| {
                let raw = it.log.raw(start, OBJECT_BYTES, limit)?;
                let entries = format::entries(raw.clone()).map_err(Error::Store)?;
                let object = LogObject {
                    series: Series::of(&row),
                    start,
                    end: entries.last().map_or(limit, |it| it.end()),
                    time_ms: entries.iter().rev().find_map(format::time_of).unwrap_or(0),
                    window_seconds: row.window_seconds,
                    term,
                };
                Ok((object, format::encode(&raw)))
            };
            let read = self.storage.blocking(read).await;
            let next = read.as_ref().map_or(limit, |(object, _)| object.end);
            Some((read, next))
        };
        let put = move |read: Result<(LogObject, Vec<Bytes>)>| async move {
            let (object, parts) = read?;
            self.put(settings, Object::Log(object), parts).await?;
            Ok(object)
        };
        stream::unfold(range.start, read).map(put).buffered(UPLOADS)
    }
}
