//! What resets and deletions do to the rows of POP.
//!
//! Invariant: the entry that resets an offset or deletes a topic also deletes the queue's cursor,
//! which voids its open messages. No step of POP is in flight meanwhile, and each looks for deleted
//! cursors first. So no leader can pop on from before the change.

use std::sync::Arc;

use raftmq_pop::rows::{self, Row};
use raftmq_proto::command::{Op, Step, Write};
use raftmq_store::State;
use tokio::sync::{RwLockReadGuard, watch};

use super::Offsets;
use super::pending_offsets::OffsetKey;
use crate::base::request::Refusal;

/// The wanted rows of a table whose keys have a prefix.
pub(crate) fn rows_with_prefix(
    state: &State,
    table: u16,
    prefix: &[u8],
    is_wanted: impl Fn(&[u8]) -> bool,
) -> Result<Vec<Row>, Refusal> {
    let mut found = Vec::new();
    for row in state.scan(table, prefix) {
        let row = row?;
        if !row.0.starts_with(prefix) {
            break;
        }
        found.extend(is_wanted(&row.0).then_some(row));
    }
    Ok(found)
}

impl Offsets {
    /// Keeps resets and deletions out while a step of POP is decided and applied.
    pub(crate) async fn keep_cursors(&self) -> RwLockReadGuard<'_, ()> {
        self.cursors.read().await
    }

    /// Changes before [`keep_cursors`](Self::keep_cursors) returns, if cursors may be gone.
    pub(crate) fn cursor_deletions(&self) -> watch::Receiver<()> {
        self.cursor_deletions.subscribe()
    }

    /// Ends an open reset: its cursor was deleted, so pops continue at the new offset.
    pub(crate) fn follow_reset(self: &Arc<Self>, group: &Arc<str>, topic: &Arc<str>, queue: i32) {
        let key = OffsetKey::new(group, topic, queue);
        if let Some(offset) = self.resets.get(&key) {
            self.note_next(group, topic, queue, offset);
            self.pulled_during_reset(key, offset, None);
        }
    }

    /// Deletes the rows under `prefix` for which `is_hit` holds. It gets their group, their
    /// subscribed topic, and the topic and queue that store their messages.
    pub(super) fn delete_pop_rows(
        &self,
        table: u16,
        prefix: &[u8],
        is_hit: impl Fn(&str, &str, (String, i32)) -> bool,
    ) -> Result<Option<Op>, Refusal> {
        let is_wanted = |key: &[u8]| {
            let parsed = rows::parse(key);
            parsed.is_some_and(|(group, topic, id)| {
                is_hit(group, topic, rows::source(group, topic, id))
            })
        };
        let rows = rows_with_prefix(self.cx.state(), table, prefix, is_wanted)?;
        let delete = |(key, _): Row| Write::delete(table, key);
        let writes: Vec<_> = rows.into_iter().map(delete).collect();
        Ok((!writes.is_empty()).then_some(Op::Step(Step { records: 0, writes })))
    }
}
