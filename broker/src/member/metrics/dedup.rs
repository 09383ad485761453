//! The metrics of send deduplication.

use std::sync::atomic::Ordering::Relaxed;

use raftmq_server::Page;
use raftmq_store::State;

use crate::features::messaging::dedup::Dedup;

pub(super) fn write_dedup(page: &mut Page, dedup: &Dedup, state: &State) {
    let (usage, counts) = (state.dedup_usage(), &dedup.counts);
    for (name, help, value) in [
        (
            "raftmq_dedup_keys",
            "Messages within their topic's dedup.window.",
            usage.keys,
        ),
        (
            "raftmq_dedup_memory_bytes",
            "Memory of their keys.",
            usage.bytes,
        ),
        (
            "raftmq_dedup_memory_limit_bytes",
            "dedupMemoryMax.",
            dedup.memory_max(),
        ),
        (
            "raftmq_dedup_trimmed_topics",
            "Topics whose dedup.window reaches back beyond the beginning of the log.",
            usage.trimmed.len() as u64,
        ),
    ] {
        page.gauge(name, help, &[], value);
    }
    for (name, help, count) in [
        (
            "raftmq_dedup_duplicates_total",
            "Messages that were not stored again.",
            &counts.duplicates,
        ),
        (
            "raftmq_dedup_conflicts_total",
            "Duplicates that had the DEDUP_KEY of their first copy, and another body.",
            &counts.conflicts,
        ),
        (
            "raftmq_dedup_trimmed_total",
            "Duplicates that were stored, because retention had deleted their first copy.",
            &counts.trimmed,
        ),
        (
            "raftmq_dedup_rejected_total",
            "Sends and commits that were rejected at dedupMemoryMax.",
            &counts.rejected,
        ),
    ] {
        page.counter(name, help, &[], count.load(Relaxed));
    }
}
