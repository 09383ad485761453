//! Lists the backup regularly, fills its holes, takes checkpoints and deletes what is superseded.

use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use futures::future::try_join_all;
use raftmq_proto::archive::{BackupRow, Settings};
use raftmq_store::StateCheckpoint;
use tokio::time::{Instant, sleep};

use super::format::{self, Checkpoint, CheckpointId, Manifest, Object, PACKS, Series};
use super::{Backup, Directory, Job, RETRY_PAUSE, TICK};
use crate::host::millis;
use crate::{Error, Host, Result, Storage, rows};

/// Under `archiveRateMax` the log waits for at most one part.
const PART_BYTES: u64 = 4 << 20;
const PART_ATTEMPTS: usize = 3;
/// Bounds the log that a restore replays.
const PERIOD_MAX: Duration = Duration::from_secs(6 * 3600);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Objects that are deleted concurrently.
const DELETIONS: usize = 16;

fn period(row: &BackupRow) -> Duration {
    (Duration::from_secs(row.window_seconds) / 4).clamp(RETRY_PAUSE, PERIOD_MAX)
}

/// Whether to take a checkpoint, given the `last` one that the log's upload continues.
pub(super) fn is_due(
    last: Option<&Checkpoint>,
    row: &BackupRow,
    applied: u64,
    now_ms: i64,
    is_full: bool,
) -> bool {
    last.is_none_or(|last| {
        let is_old = now_ms.abs_diff(last.time_ms) >= millis(period(row)).unsigned_abs();
        // It keeps files that a compaction would free, and the last one serves meanwhile.
        is_old && last.end < applied && !is_full
    })
}

/// What the job remembers between rounds.
struct Memory {
    /// The series and the skips at the last listing; `None` if that is outdated.
    listed: Option<(Series, u64)>,
    next_listing: Instant,
    last: Option<Checkpoint>,
    /// The number of the next checkpoint. Earlier ones have their manifest, or never get one.
    number: u64,
}

impl<H: Host> Backup<H> {
    pub(super) async fn keep_checkpoints(&self) {
        let mut memory = Memory {
            listed: None,
            next_listing: Instant::now() + self.listing_period().min(PAUSE_MAX),
            last: None,
            number: 0,
        };
        let mut pause = TICK;
        loop {
            sleep(pause).await;
            let outcome = self.checkpoint_round(&mut memory).await;
            pause = match outcome {
                Err(Error::Deposed) => return,
                Err(_) => {
                    let longest = self.listing_period().min(PAUSE_MAX);
                    (pause * 2).clamp(RETRY_PAUSE, longest)
                }
                Ok(()) => TICK,
            };
            self.note(Job::Checkpoints, outcome.err());
        }
    }

    fn listing_period(&self) -> Duration {
        self.host.options().delete_delay.max(RETRY_PAUSE)
    }

    async fn checkpoint_round(&self, memory: &mut Memory) -> Result<()> {
        let Storage {
            state, log, bucket, ..
        } = &self.storage;
        let (row, is_listing_due) = (self.row()?, memory.next_listing <= Instant::now());
        if !bucket.is_configured() || (row.is_none() && !is_listing_due) {
            return Ok(());
        }
        let Some(settings) = self.own_settings()?.filter(|it| self.may_upload(it, row)) else {
            return Ok(());
        };
        let Some(row) = row else {
            self.delete_ended(&settings).await?;
            memory.next_listing = Instant::now() + self.listing_period();
            return Ok(());
        };
        let series = Series::of(&row);
        let (uploaded, skips) = {
            let known = self.shared.known.lock();
            (known.uploaded.filter(|it| it.0 == series), known.skips)
        };
        let Some((_, uploaded)) = uploaded else {
            return Ok(());
        };
        let next = CheckpointId {
            series,
            term: self.host.term(),
            number: memory.number,
        };
        let mut garbage = Vec::new();
        if is_listing_due || memory.listed != Some((series, skips)) {
            let catalog = self.directory(&settings).await?.catalog().await?;
            // After a give-up that no trim has followed yet, or if somebody has deleted objects.
            let local = self.log_start()..uploaded;
            if self.fill_holes(&settings, row, &catalog, local).await? {
                return Ok(());
            }
            let live = catalog.live(series, uploaded);
            memory.last = live.last().copied();
            (memory.listed, memory.next_listing) = (
                Some((series, skips)),
                Instant::now() + self.listing_period(),
            );
            // The delay is for restores that have begun.
            let window = Duration::from_secs(row.window_seconds);
            let kept = millis(window.saturating_add(self.host.options().delete_delay));
            garbage = catalog.garbage(next, self.host.now_ms().saturating_sub(kept));
            let mut known = self.shared.known.lock();
            known.first_checkpoint = live.first().copied();
            known.floor_ms = known.floor_ms.max(catalog.floor_ms());
        }
        // A bucket that rejects deletions still gets its checkpoints.
        let deleted = self.delete(&settings, &garbage).await;
        let (applied, now_ms) = (state.applied_position(), self.host.now_ms());
        let is_due = is_due(
            memory.last.as_ref(),
            &row,
            applied,
            now_ms,
            log.full().is_some(),
        );
        if is_due || deleted.is_err() {
            memory.listed = None;
        }
        if is_due {
            memory.number += 1;
            self.take_checkpoint(&settings, next).await?;
        }
        deleted
    }

    pub(super) async fn directory(&self, settings: &Settings) -> Result<Directory> {
        self.require_claim(settings).await?;
        Ok(Directory {
            bucket: self.storage.bucket.clone(),
            prefix: settings.prefix.clone(),
        })
    }

    async fn delete(&self, settings: &Settings, objects: &[Object]) -> Result<()> {
        for objects in objects.chunks(DELETIONS) {
            let names: Vec<_> = objects.iter().map(|it| it.name(&settings.prefix)).collect();
            try_join_all(names.iter().map(|it| self.storage.bucket.delete(it))).await?;
        }
        Ok(())
    }

    /// Deletes a backup that was turned off, including uploads that arrived afterwards.
    async fn delete_ended(&self, settings: &Settings) -> Result<()> {
        let catalog = self.directory(settings).await?.catalog().await?;
        // A listed series of this term or before had its row applied here, so it has ended now.
        if self.row()?.is_some() || self.own_settings()?.as_ref() != Some(settings) {
            return Ok(());
        }
        let term = self.host.term();
        let ended = catalog.objects().filter(|it| it.series().term <= term);
        self.delete(settings, &ended.collect::<Vec<_>>()).await
    }

    async fn take_checkpoint(&self, settings: &Settings, id: CheckpointId) -> Result<()> {
        self.require_claim(settings).await?;
        let take = move |it: &Storage| Files::take(it, id);
        let (mut files, taken, mut manifest) = self.storage.blocking(take).await?;
        let time_ms = self.host.now_ms().max(0);
        if taken.applied.term > id.term {
            return Err(Error::Deposed);
        }
        let bytes: u64 = manifest.files.iter().map(|(_, bytes)| bytes).sum();
        let parts = bytes.div_ceil(PART_BYTES);
        for nth in 0..parts {
            let read = move |_: &Storage| {
                let part = files.read().map_err(|error| files.failure(&error))?;
                let crc = crc32c::crc32c_append(manifest.crc32c, &part);
                Ok((files, crc, format::encode(&part)))
            };
            let part;
            (files, manifest.crc32c, part) = self.storage.blocking(read).await?;
            for attempt in 1.. {
                match self
                    .put(settings, Object::Part(id, nth), part.clone())
                    .await
                {
                    Ok(()) => break,
                    Err(error) if attempt == PART_ATTEMPTS => return Err(error),
                    Err(_) => sleep(RETRY_PAUSE).await,
                }
            }
        }
        let remove = move |_: &Storage| {
            drop(files);
            Ok(())
        };
        self.storage.blocking(remove).await?;
        let checkpoint = Object::Manifest(Checkpoint {
            id,
            parts,
            start: taken.log_start,
            end: taken.applied_end,
            ready: self.storage.state.applied_position(),
            time_ms,
        });
        let manifest = serde_json::to_vec(&manifest).expect("a manifest has no map");
        // A manifest that was sent may arrive at any time, so its parts cannot be abandoned.
        while self.row()?.is_some_and(|it| Series::of(&it) == id.series) {
            let put = async {
                self.require_claim(settings).await?;
                self.put(settings, checkpoint, format::encode(&manifest))
                    .await
            };
            let Err(error) = put.await else {
                tracing::info!(entry = %taken.applied, bytes, "backup checkpoint uploaded");
                break;
            };
            self.note(Job::Checkpoints, Some(error));
            sleep(RETRY_PAUSE).await;
        }
        Ok(())
    }
}

/// A checkpoint on the local disk, which is read once and then removed.
struct Files {
    dir: PathBuf,
    /// Last first.
    unread: Vec<(String, u64)>,
    open: Option<io::Take<File>>,
}

impl Files {
    fn take(storage: &Storage, id: CheckpointId) -> Result<(Files, StateCheckpoint, Manifest)> {
        let Storage { state, log, .. } = storage;
        // With the copies for other members, which a start removes.
        let seeds = state.dir().with_file_name("seeds");
        let mut files = Files {
            dir: seeds.join(format!("backup-{}-{}", id.term, id.number)),
            unread: Vec::new(),
            open: None,
        };
        fs::create_dir_all(seeds).map_err(|error| files.failure(&error))?;
        let mut taken = state.checkpoint(&files.dir)?;
        // In this order, as a purge may be in progress.
        let (before, base) = (log.last_before(taken.log_start)?, log.base());
        if base.position > taken.log_start {
            return Err(Error::Store(
                "the commit log was trimmed past the checkpoint".to_owned(),
            ));
        }
        let bytes = files.write_packs(storage)?;
        taken.files.push((PACKS.to_owned(), bytes));
        files.unread = taken.files.iter().rev().cloned().collect();
        let trimmed = if base.position == taken.log_start {
            base.prev
        } else {
            before
        };
        let manifest = Manifest {
            segment_bytes: log.options().segment_bytes,
            trimmed: trimmed.map(|id| (id.term, id.index)),
            last: (taken.applied.term, taken.applied.index),
            files: std::mem::take(&mut taken.files),
            crc32c: 0,
        };
        Ok((files, taken, manifest))
    }

    /// Lets a backup be verified without opening its database. Returns the file's size.
    fn write_packs(&self, storage: &Storage) -> Result<u64> {
        let failure = |error| self.failure(&error);
        let mut file = BufWriter::new(File::create(self.dir.join(PACKS)).map_err(failure)?);
        let mut written = Ok(());
        rows::packs(&storage.state, 0, |id, pack| {
            if pack.live > 0 {
                written = writeln!(file, "{}", id.object(&pack.prefix));
            }
            written.is_ok()
        })?;
        written.and_then(|()| file.flush()).map_err(failure)?;
        Ok(file.get_ref().metadata().map_err(failure)?.len())
    }

    fn read(&mut self) -> io::Result<Vec<u8>> {
        let mut part = Vec::new();
        while (part.len() as u64) < PART_BYTES {
            if let Some(file) = self.open.as_mut().filter(|it| it.limit() > 0) {
                let room = PART_BYTES - part.len() as u64;
                if file.take(room).read_to_end(&mut part)? == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
            } else if let Some((name, bytes)) = self.unread.pop() {
                self.open = Some(File::open(self.dir.join(name))?.take(bytes));
            } else {
                break;
            }
        }
        Ok(part)
    }

    fn failure(&self, error: &io::Error) -> Error {
        Error::Store(format!("checkpoint {}: {error}", self.dir.display()))
    }
}

impl Drop for Files {
    fn drop(&mut self) {
        // The next start removes what is left.
        drop(fs::remove_dir_all(&self.dir));
    }
}
