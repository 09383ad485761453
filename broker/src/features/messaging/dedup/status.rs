//! What operators see of deduplication.

use std::sync::atomic::AtomicU64;

use super::Dedup;

/// From this percentage of `dedupMemoryMax` on, `doctor` reports the index.
const NEARLY_FULL_PERCENT: u64 = 80;
/// Topics that a warning names.
const NAMES_MAX: usize = 5;

/// Messages since this member started.
#[derive(Default)]
pub(crate) struct Counts {
    pub(crate) duplicates: AtomicU64,
    /// Duplicates by `DEDUP_KEY` with another body than the first copy.
    pub(crate) conflicts: AtomicU64,
    /// Probable duplicates that were stored, because retention had deleted the first copy.
    pub(crate) trimmed: AtomicU64,
    /// Requests that were rejected for lack of memory.
    pub(crate) rejected: AtomicU64,
}

impl Dedup {
    /// `dedupMemoryMax`.
    pub(crate) fn memory_max(&self) -> u64 {
        self.cx.config.send.get().dedup_bytes_max as u64
    }

    /// Entries of the runtime information that describe a problem. A follower reports none: while
    /// the log stands still, its index keeps expired keys.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = (&'static str, String)> {
        let usage = match self.cx.group.serves() {
            true => self.cx.state().dedup_usage(),
            false => Default::default(),
        };
        let (limit, mut names) = (self.memory_max(), usage.trimmed);
        let percent = usage.bytes * 100 / limit;
        let full = (percent >= NEARLY_FULL_PERCENT).then(|| {
            format!("the keys within dedup.window use {percent} % of dedupMemoryMax = {limit}")
        });
        let count = names.len();
        names.truncate(NAMES_MAX);
        let trimmed = (count > 0).then(|| {
            format!(
                "retention has deleted messages within the dedup.window of {count} topic(s), so \
                 their duplicates are stored: {}",
                names.join(", ")
            )
        });
        let all = [("dedupFull", full), ("dedupTrimmed", trimmed)];
        all.into_iter().filter_map(|(key, text)| Some((key, text?)))
    }
}
