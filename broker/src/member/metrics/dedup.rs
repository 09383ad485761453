//! The metrics of send deduplication.

use std::sync::atomic::Ordering::Relaxed;

use raftmq_server::Page;
use raftmq_store::State;

use crate::features::messaging::dedup::Dedup;

pub(super) fn write_dedup(page: &mut Page, dedup: &Dedup, state: &State) {
    let (usage, counts) = (state.dedup_usage(), &dedup.counts);
    metrics! { page, &[];
        gauge "raftmq_dedup_keys" = usage.keys, "Messages within their topic's dedup.window.";
        gauge "raftmq_dedup_memory_bytes" = usage.bytes, "Memory used by deduplication keys.";
        gauge "raftmq_dedup_memory_limit_bytes" = dedup.memory_max(), "dedupMemoryMax.";
        gauge "raftmq_dedup_trimmed_topics" = usage.trimmed.len(),
            "Topics whose dedup.window extends beyond the start of the commit log.";
        counter "raftmq_dedup_duplicates_total" = counts.duplicates.load(Relaxed),
            "Duplicate messages that were not stored again.";
        counter "raftmq_dedup_conflicts_total" = counts.conflicts.load(Relaxed),
            "Duplicates with the same DEDUP_KEY as their first copy, but a different body.";
        counter "raftmq_dedup_trimmed_total" = counts.trimmed.load(Relaxed),
            "Duplicates that were stored, because retention had deleted their first copy.";
        counter "raftmq_dedup_rejected_total" = counts.rejected.load(Relaxed),
            "Sends and commits that were rejected at dedupMemoryMax.";
    }
}
