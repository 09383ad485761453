//! Keeps the pending bytes, their quota and the reserve file up to date, on every member.
//!
//! Apply adds each new pending record to the budget. It cannot subtract one without reading the
//! database, so the rows are recounted in the background, and the figure is an upper bound.

use std::sync::Arc;
use std::time::Duration;

use raftmq_proto::table;
use raftmq_remoting::log_limited;
use tokio::time::Instant;

use super::{Retention, TICK, blocking};
use crate::base::time::next_tick;

/// Pause between two counts as a multiple of a count's duration, which grows with the rows.
const IDLE_PER_COUNT: u32 = 100;
/// The same while an outdated count could reject writes.
const IDLE_PER_URGENT_COUNT: u32 = 4;

impl Retention {
    /// Runs until it is dropped.
    pub(crate) async fn run_accounting(self: Arc<Self>) {
        let log = &self.cx.group.store().log;
        let (mut changes, mut counted_at, mut cost) = (None, Instant::now(), Duration::ZERO);
        let mut was_full = false;
        loop {
            let budget = log.budget();
            let is_urgent = budget.pending_bytes > budget.pending_max / 4 * 3
                || log.full().is_some()
                || log.quorum_full();
            let idle = if is_urgent {
                IDLE_PER_URGENT_COUNT
            } else {
                IDLE_PER_COUNT
            };
            if changes != Some(budget.pending_changes) && counted_at.elapsed() >= cost * idle {
                let began = Instant::now();
                match self.count().await {
                    Ok(bytes) => {
                        // Keeps what was added during the count, which may have missed it.
                        log.update_budget(|now| {
                            now.pending_bytes = bytes + (now.pending_bytes - budget.pending_bytes);
                            now.is_counting = false;
                        });
                        changes = Some(budget.pending_changes);
                    }
                    Err(error) => log_limited!(warn, %error, "cannot count pending messages"),
                }
                (counted_at, cost) = (Instant::now(), began.elapsed());
            }
            self.update_quota().await;
            let full = log.budget().pending_full();
            match (&full, was_full) {
                (Some(why), false) => log_limited!(warn, "rejecting new pending messages: {why}"),
                (None, true) => log_limited!(info, "accepting new pending messages again"),
                _ => {}
            }
            was_full = full.is_some();
            next_tick(TICK).await;
        }
    }

    /// Counts in chunks, so that a long count does not keep the store open after a shutdown.
    async fn count(&self) -> raftmq_store::Result<u64> {
        let mut total = 0;
        // In this order, because a commit can turn a transaction into a timer.
        for table in [table::TRANSACTIONS, table::TIMERS] {
            let mut next = Some(Vec::new());
            while let Some(from) = next {
                let bytes;
                (bytes, next) = blocking(&self.cx.group, move |store| {
                    store.state.count_pending(table, &from)
                })
                .await?;
                total += bytes;
            }
        }
        Ok(total)
    }

    async fn update_quota(&self) {
        let warning = self.cx.config.retention.get().options.warning;
        let reserved = blocking(&self.cx.group, move |store| store.maintain_reserve(warning));
        if let Err(error) = reserved.await {
            tracing::debug!(%error, "cannot update the disk reserve file");
        }
        let log = &self.cx.group.store().log;
        let start = log.min_position();
        log.update_budget(|budget| budget.pending_max = budget.pending_quota(start, warning));
    }
}
