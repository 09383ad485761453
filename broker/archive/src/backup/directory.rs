//! Reads one group's backup from the bucket, and verifies what it reads.

use std::ops::Range;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt, future};
use raftmq_proto::archive::BackupRow;
use raftmq_store::{StoredEntry, entry};

use super::catalog::{Catalog, Span};
use super::format::{self, Checkpoint, LogObject, Manifest, Object, Series, time_of};
use super::times::{self, JITTER_MS, Stop};
use crate::{Bucket, Error, Result, Storage};

/// Objects in flight.
const DOWNLOADS: usize = 4;

/// The objects below `LOG_ID/backup`.
#[derive(Clone)]
pub struct Directory {
    /// Where they are.
    pub bucket: Bucket,
    /// The group's log ID.
    pub prefix: String,
}

/// Whether the log has another entry at an index, or ends before it. A trimmed entry proves nothing.
fn lacks(storage: &Storage, index: u64, is_same: impl Fn(&StoredEntry) -> bool) -> Result<bool> {
    let log = &storage.log;
    if index >= log.next_index() {
        return Ok(true);
    }
    Ok(index >= log.first_index() && !log.read(index, index + 1, None)?.iter().any(is_same))
}

impl Directory {
    /// Lists them.
    pub async fn catalog(&self) -> Result<Catalog> {
        let directory = format!("{}/backup", self.prefix);
        let known = |it: crate::Listed| future::ok(Object::of_name(&self.prefix, &it.name));
        let objects = self.bucket.list(&directory).try_filter_map(known);
        Ok(Catalog::new(objects.try_collect::<Vec<_>>().await?))
    }

    /// Lists only the log objects of a series that start within a range.
    pub(super) async fn log_within(&self, series: Series, starts: Range<u64>) -> Result<Catalog> {
        let Series { term, index } = series;
        let directory = format!("{}/backup/{term}-{index}/log", self.prefix);
        let name = |start: u64| format!("{directory}/{start:020}");
        let names = name(starts.start)..name(starts.end);
        let known = |it: crate::Listed| future::ok(Object::of_name(&self.prefix, &it.name));
        let objects = self.bucket.list_range(&directory, names);
        let objects: Vec<_> = objects.try_filter_map(known).try_collect().await?;
        Ok(Catalog::new(objects))
    }

    /// The last log object of the row's series, if a leader's own log does not have its entries.
    pub(crate) async fn foreign_end(
        &self,
        storage: &Storage,
        row: BackupRow,
    ) -> Result<Option<String>> {
        let from = (row.position).saturating_sub(storage.log.options().segment_bytes);
        let catalog = self.log_within(Series::of(&row), from..u64::MAX).await?;
        let Some(object) = catalog.last() else {
            return Ok(None);
        };
        let last = match self.entries(object).await {
            Err(Error::Missing(_) | Error::Corrupt { .. }) => None,
            entries => entries?.pop(),
        };
        let differs = move |it: &Storage| {
            if object.end > it.state.applied_position() {
                return Ok(true);
            }
            last.map_or(Ok(false), |last| {
                lacks(it, last.id.index, |own| own.raw == last.raw)
            })
        };
        let name = Object::Log(object).name(&self.prefix);
        Ok(storage.blocking(differs).await?.then_some(name))
    }

    /// The last checkpoint of the row's series, if a leader's own log does not lead to its state.
    /// A checkpoint can be ahead of the log objects.
    pub(crate) async fn foreign_checkpoint(
        &self,
        storage: &Storage,
        row: BackupRow,
    ) -> Result<Option<String>> {
        let Series { term, index } = Series::of(&row);
        let directory = format!("{}/backup/{term}-{index}/manifest", self.prefix);
        let known = |it: crate::Listed| match Object::of_name(&self.prefix, &it.name) {
            Some(Object::Manifest(checkpoint)) => future::ok(Some(checkpoint)),
            _ => future::ok(None),
        };
        let all = self.bucket.list(&directory).try_filter_map(known);
        let all: Vec<_> = all.try_collect().await?;
        let Some(last) = all.into_iter().max_by_key(|it| it.id) else {
            return Ok(None);
        };
        let (term, index) = match self.manifest(last).await {
            Err(Error::Missing(_) | Error::Corrupt { .. }) => return Ok(None),
            manifest => manifest?.last,
        };
        let differs = move |it: &Storage| {
            lacks(it, index, |own| {
                (own.id.term, own.end()) == (term, last.end)
            })
        };
        let name = Object::Manifest(last).name(&self.prefix);
        Ok(storage.blocking(differs).await?.then_some(name))
    }

    fn corrupt(&self, object: Object, what: impl ToString) -> Error {
        Error::corrupt(&object.name(&self.prefix), what)
    }

    async fn content(&self, object: Object) -> Result<Bytes> {
        let bytes = self.bucket.get(&object.name(&self.prefix), None).await?;
        format::decode(&bytes).map_err(|what| self.corrupt(object, what))
    }

    /// Reads a checkpoint's manifest.
    pub async fn manifest(&self, checkpoint: Checkpoint) -> Result<Manifest> {
        let object = Object::Manifest(checkpoint);
        let manifest = serde_json::from_slice(&self.content(object).await?);
        manifest.map_err(|error| self.corrupt(object, error))
    }

    /// The concatenated files of a checkpoint. The last part fails unless all match the manifest.
    pub fn state(
        &self,
        checkpoint: Checkpoint,
        manifest: &Manifest,
    ) -> BoxStream<'_, Result<Bytes>> {
        let (expected, mut crc) = (manifest.crc32c, 0);
        let parts = stream::iter(0..checkpoint.parts);
        let parts = parts.map(move |nth| self.content(Object::Part(checkpoint.id, nth)));
        let check = move |(nth, part): (usize, Result<Bytes>)| {
            let part = part?;
            crc = crc32c::crc32c_append(crc, &part);
            if nth as u64 + 1 == checkpoint.parts && crc != expected {
                let what = "the checksum of its parts does not match";
                return Err(self.corrupt(Object::Manifest(checkpoint), what));
            }
            Ok(part)
        };
        parts.buffered(DOWNLOADS).enumerate().map(check).boxed()
    }

    async fn entries(&self, object: LogObject) -> Result<Vec<StoredEntry>> {
        let corrupt = |what| self.corrupt(Object::Log(object), what);
        let content = self.content(Object::Log(object)).await?;
        let entries = format::entries(content).map_err(corrupt)?;
        match entries.last().map(StoredEntry::end) {
            Some(end) if end != object.end => Err(corrupt(format!("it ends at position {end}"))),
            _ => Ok(entries),
        }
    }

    /// The entries of a span that are within `wanted`, with their chain of CRCs verified.
    pub fn log<'a>(
        &'a self,
        span: &Span<'a>,
        wanted: Range<u64>,
    ) -> BoxStream<'a, Result<Vec<StoredEntry>>> {
        let Range { mut start, end } = wanted;
        let log = &span.log[span.log.partition_point(|it| it.end <= start)..];
        let log = &log[..log.partition_point(|it| it.start < end)];
        let read = move |it: LogObject| async move { (it, self.entries(it).await) };
        let mut prev_crc = None;
        let check = move |(object, entries): (LogObject, Result<Vec<StoredEntry>>)| {
            let corrupt = |what: String| self.corrupt(Object::Log(object), what);
            let mut entries = entries?;
            entries.retain(|it| it.position >= start && it.end() <= end);
            for it in &entries {
                let header = entry::verify(&it.raw).map_err(|error| corrupt(error.to_string()))?;
                let before = prev_crc.replace(header.crc);
                if before.is_some_and(|crc| crc != header.prev_crc) {
                    return Err(corrupt(format!(
                        "entry {} does not continue the log",
                        it.id
                    )));
                }
                start = it.end();
            }
            Ok(entries)
        };
        let objects = stream::iter(log.to_vec()).map(read);
        objects.buffered(DOWNLOADS).map(check).boxed()
    }

    /// The end of the last entry of a span that ends at `position` or before.
    pub async fn stop_at_position(&self, span: &Span<'_>, position: u64) -> Result<u64> {
        let first = span.checkpoints[0].end;
        for object in span.log.iter().rev().filter(|it| it.start < position) {
            let entries = self.entries(*object).await?;
            if let Some(last) = entries.iter().rfind(|it| it.end() <= position) {
                return Ok(last.end().max(first));
            }
        }
        Ok(first)
    }

    /// Where the entries of a span pass a time.
    pub async fn stop_at_time(&self, span: &Span<'_>, time_ms: i64) -> Result<Stop> {
        let (mut points, mut last) = (Vec::new(), (0, 0));
        for object in span.log {
            // Only within these does it matter which entry has which time.
            let is_read = (last.1 <= time_ms && object.time_ms > time_ms)
                || (1..last.1 - JITTER_MS).contains(&object.time_ms);
            let own = match is_read {
                true => {
                    let entries = self.entries(*object).await?.into_iter();
                    entries.map(|it| (it.end(), time_of(&it))).collect()
                }
                false => vec![(object.end, Some(object.time_ms).filter(|it| *it > 0))],
            };
            for (end, at_ms) in own {
                if end > last.0 {
                    last = (end, at_ms.unwrap_or(last.1));
                    points.push(last);
                }
            }
        }
        // The span begins with its first checkpoint. Store times may be a little ahead of the clock
        // by which that was timed.
        let first = span.checkpoints[0].end;
        let from = points.partition_point(|it| it.0 <= first).saturating_sub(1);
        let mut stop = times::find(&points[from..], time_ms);
        let positions = match &mut stop {
            Stop::At(position) | Stop::BesideLeap(position) => std::slice::from_mut(position),
            Stop::Ambiguous(positions) => positions.as_mut_slice(),
        };
        for position in positions {
            *position = self.stop_at_position(span, *position).await?;
        }
        Ok(stop)
    }
}
