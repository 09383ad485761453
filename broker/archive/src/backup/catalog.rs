//! What a listing says: the restorable times, what is missing, and what can be deleted. Pure.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

use super::format::{Checkpoint, CheckpointId, LogObject, Object, Series};
use super::times::JITTER_MS;

/// Log objects in flight. One stream to a bucket is slower than a busy group.
pub(super) const UPLOADS: usize = 4;

/// The objects of one group's backup.
#[derive(Debug, Default)]
pub struct Catalog {
    /// Within a series, starts and ends both ascend.
    log: Vec<LogObject>,
    /// Those that another object contains: a retry or a new leader has uploaded them again.
    contained: Vec<LogObject>,
    parts: BTreeSet<(CheckpointId, u64)>,
    /// Ascending.
    manifests: Vec<Checkpoint>,
}

/// A log without a gap, and the times to which it can be restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Span<'a> {
    /// The earliest time.
    pub from_ms: i64,
    /// The latest time.
    pub to_ms: i64,
    /// Complete checkpoints within the log, ascending. Not empty.
    pub checkpoints: Vec<Checkpoint>,
    /// Neighbors may overlap. Not empty.
    pub log: &'a [LogObject],
}

impl Span<'_> {
    /// The position after its last entry.
    pub fn end(&self) -> u64 {
        self.log.last().map_or(0, |it| it.end)
    }

    /// The checkpoint from which a restore up to the position `stop` starts.
    ///
    /// All members of a new group must choose the same one, although the original may still upload.
    /// A checkpoint that appears later was not ready before `stop`, which is uploaded already.
    pub fn checkpoint_for(&self, stop: u64) -> Checkpoint {
        let ready = self.checkpoints.iter().rfind(|it| it.ready < stop);
        *ready.unwrap_or(&self.checkpoints[0])
    }
}

impl Catalog {
    /// `objects` may have any order.
    pub fn new(objects: impl IntoIterator<Item = Object>) -> Catalog {
        let (mut catalog, mut log) = (Catalog::default(), Vec::new());
        for object in objects {
            match object {
                Object::Log(it) => log.push(it),
                Object::Part(id, nth) => drop(catalog.parts.insert((id, nth))),
                Object::Manifest(it) => catalog.manifests.push(it),
            }
        }
        catalog.manifests.sort_by_key(|it| it.id);
        // A total order, so that of two equal ranges all leaders keep the same.
        log.sort_by_key(|it| {
            (
                it.series,
                it.start,
                Reverse((it.end, it.term, it.window_seconds)),
            )
        });
        for it in log {
            let before = catalog.log.last();
            match before.is_some_and(|last| last.series == it.series && last.end >= it.end) {
                true => catalog.contained.push(it),
                false => catalog.log.push(it),
            }
        }
        catalog
    }

    /// All of them.
    pub fn objects(&self) -> impl Iterator<Item = Object> {
        let manifests = self.manifests.iter().copied().map(Object::Manifest);
        let parts = self.parts.iter().map(|(id, nth)| Object::Part(*id, *nth));
        let log = self.log.iter().chain(&self.contained).copied();
        manifests.chain(parts).chain(log.map(Object::Log))
    }

    /// The log object that reaches furthest.
    pub(super) fn last(&self) -> Option<LogObject> {
        self.log.last().copied()
    }

    /// The name of the log object that reaches furthest. It changes with every upload of entries.
    pub fn last_name(&self, prefix: &str) -> Option<String> {
        self.last().map(|it| Object::Log(it).name(prefix))
    }

    fn runs(&self) -> impl Iterator<Item = &[LogObject]> {
        self.log
            .chunk_by(|a, b| a.series == b.series && b.start <= a.end)
    }

    fn complete(&self, series: Series) -> impl Iterator<Item = Checkpoint> {
        let is_complete = move |it: &Checkpoint| {
            let parts = self.parts.range((it.id, 0)..(it.id, it.parts));
            it.id.series == series && parts.count() as u64 == it.parts
        };
        self.manifests.iter().copied().filter(is_complete)
    }

    fn checkpoints_in(&self, run: &[LogObject]) -> Vec<Checkpoint> {
        let (first, last) = (run[0], run[run.len() - 1]);
        let is_within = |it: &Checkpoint| first.start <= it.start && it.end <= last.end;
        self.complete(first.series).filter(is_within).collect()
    }

    /// The earliest time whose packs the group has kept.
    pub(super) fn floor_ms(&self) -> i64 {
        let limit_ms = self.latest_ms(&self.log).saturating_add(JITTER_MS);
        let plausible = self.log.iter().filter(|it| it.time_ms <= limit_ms);
        plausible.map(LogObject::floor_ms).max().unwrap_or(0)
    }

    /// The time at the end of some log objects. A later time before it is from a wrong clock.
    fn latest_ms(&self, log: &[LogObject]) -> i64 {
        let Some(last) = log.iter().rfind(|it| it.time_ms > 0).or_else(|| log.last()) else {
            return 0;
        };
        // An idle group takes its last checkpoint after its last entry.
        let ends = last.end..=log.last().map_or(0, |it| it.end);
        let later = self.complete(last.series);
        let later = later.filter(|it| ends.contains(&it.end));
        later.map(|it| it.time_ms).fold(last.time_ms, i64::max)
    }

    /// Oldest first. After a takeover their times may overlap, and the later one is the history
    /// that has continued.
    pub fn spans<'a>(&'a self) -> Vec<Span<'a>> {
        let span = |log: &'a [LogObject]| {
            let checkpoints = self.checkpoints_in(log);
            let (first, latest_ms) = (*checkpoints.first()?, self.latest_ms(log));
            let later = log.iter().filter(|it| it.end > first.end);
            let times = [first.time_ms]
                .into_iter()
                .chain(later.map(|it| it.time_ms));
            let plausible = 1..=latest_ms.saturating_add(JITTER_MS);
            let mut times = times.filter(|it| plausible.contains(it));
            let from_ms = times.next().unwrap_or(latest_ms);
            Some(Span {
                from_ms,
                to_ms: times.fold(latest_ms.max(from_ms), i64::max),
                checkpoints,
                log,
            })
        };
        let (mut spans, floor_ms) = (
            self.runs().filter_map(span).collect::<Vec<_>>(),
            self.floor_ms(),
        );
        // However old it is, the last state is better than none.
        let last = spans.pop();
        spans.retain(|it| it.to_ms >= floor_ms);
        spans.extend(last);
        for span in &mut spans {
            span.from_ms = span.from_ms.max(floor_ms).min(span.to_ms);
        }
        spans
    }

    /// The first range within `wanted` that no object has.
    pub(super) fn hole(&self, series: Series, wanted: Range<u64>) -> Option<Range<u64>> {
        let Range { mut start, end } = wanted;
        for it in self.log.iter().filter(|it| it.series == series) {
            if it.start > start {
                return Some(start..it.start.min(end)).filter(|it| !it.is_empty());
            }
            start = start.max(it.end);
        }
        Some(start..end).filter(|it| !it.is_empty())
    }

    /// The objects that the checkpoints need and lack, by their names or ranges.
    pub fn missing(&self, prefix: &str) -> BTreeSet<String> {
        let mut missing = BTreeSet::new();
        for it in &self.manifests {
            let Series { term, index } = it.id.series;
            let part = (0..it.parts).find(|nth| !self.parts.contains(&(it.id, *nth)));
            missing.extend(part.map(|nth| Object::Part(it.id, nth).name(prefix)));
            // The last uploads may have overtaken one that is still in flight.
            let log = self.log.iter().filter(|log| log.series == it.id.series);
            let end = log.rev().nth(UPLOADS - 1).map_or(0, |log| log.end);
            missing.extend(self.hole(it.id.series, it.start..end).map(|hole| {
                let Range { start, end } = hole;
                format!("{prefix}/backup/{term}-{index}/log from position {start} to {end}")
            }));
        }
        missing
    }

    /// The checkpoints from which later uploads can be restored, if they continue at `uploaded`.
    pub(super) fn live(&self, series: Series, uploaded: u64) -> Vec<Checkpoint> {
        let is_live = |it: &Checkpoint| self.hole(series, it.start..uploaded).is_none();
        self.complete(series).filter(is_live).collect()
    }

    /// What no restore to `horizon_ms` or later needs, as seen by the leader whose next checkpoint
    /// is `next`.
    ///
    /// The result holds however late it is deleted, whoever leads by then: each object is
    /// superseded by one that is deleted only when it is superseded in turn. So an incomplete
    /// checkpoint of another term also waits for that, as its manifest may still arrive.
    pub(super) fn garbage(&self, next: CheckpointId, horizon_ms: i64) -> Vec<Object> {
        let usable = self.runs().flat_map(|run| self.checkpoints_in(run));
        let mut usable: Vec<_> = usable.filter(|it| it.id < next).collect();
        usable.sort_by_key(|it| it.id);
        // In the log's order, so that a checkpoint from a clock that was behind supersedes no
        // recent one. One from a clock that was ahead does not hold up the others.
        let latest_ms = usable.last().map_or(0, |it| it.time_ms);
        let limit_ms = self.latest_ms(&self.log).max(latest_ms);
        let plausible = usable.into_iter().filter(|it| it.time_ms <= limit_ms);
        let base = plausible.take_while(|it| it.time_ms <= horizon_ms).last();
        let is_superseded = |id: CheckpointId| base.is_some_and(|base| id < base.id);
        let is_abandoned = |id: CheckpointId| {
            let manifest = self.manifests.binary_search_by_key(&id, |it| it.id);
            id.term == next.term && id.number < next.number && manifest.is_err()
        };
        let is_trimmed = |it: &&LogObject| {
            base.is_some_and(|base| (it.series, it.end) <= (base.id.series, base.start))
        };
        let manifests = self.manifests.iter().filter(|it| is_superseded(it.id));
        let parts = self.parts.iter();
        let parts = parts.filter(|(id, _)| is_superseded(*id) || is_abandoned(*id));
        let contained = self.contained.iter().filter(|it| it.series <= next.series);
        let log = self.log.iter().filter(is_trimmed).chain(contained);
        let checkpoints = manifests.map(|it| Object::Manifest(*it));
        let checkpoints = checkpoints.chain(parts.map(|(id, nth)| Object::Part(*id, *nth)));
        checkpoints.chain(log.map(|it| Object::Log(*it))).collect()
    }
}
