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
            "Memory used by deduplication keys.",
            usage.bytes,
        ),
        (
            "raftmq_dedup_memory_limit_bytes",
            "dedupMemoryMax.",
            dedup.memory_max(),
        ),
        (
            "raftmq_dedup_trimmed_topics",
            "Topics whose dedup.window extends beyond the start of the commit log.",
            usage.trimmed.len() as u64,
        ),
    ] {
        page.gauge(name, help, &[], value);
    }
    for (name, help, count) in [
        (
            "raftmq_dedup_duplicates_total",
            "Duplicate messages that were not stored again.",
            &counts.duplicates,
        ),
        (
            "raftmq_dedup_conflicts_total",
            "Duplicates with the same DEDUP_KEY as their first copy, but a different body.",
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
