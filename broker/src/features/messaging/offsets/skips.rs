//! Records which messages a consumer group has passed without receiving them: those before its
//! start, and those that a reset has jumped over. Only the diagnosis of a message reads this.
//!
//! The rows follow their cause in an entry of their own, so a failover may lose the last of them.

use raftmq_proto::command::Write;
use raftmq_proto::table::SKIPS;
use serde::{Deserialize, Serialize};

use super::Offsets;
use super::pending_offsets::OffsetKey;
use super::reset::row_key;
use crate::base::runtime::spawn_blocking;

/// Ranges that are kept for each queue and consumer group.
const RANGES_MAX: usize = 5;
/// Moves that wait to be stored, and those of them that share an entry.
const WAITING_MAX: usize = 200_000;
const PER_ENTRY: usize = 512;
/// Offset commits wait for this many entries at most.
const ENTRIES_AT_ONCE: usize = 8;

/// A move of a consumer group to the offset `to`. It has skipped nothing unless `from` is lower.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Skip {
    from: i64,
    to: i64,
    pub(crate) at_ms: i64,
    pub(crate) is_start: bool,
}

/// The ranges after another move. The group receives everything from its new offset on.
fn add(mut ranges: Vec<Skip>, new: Skip) -> Vec<Skip> {
    ranges.retain(|_| !new.is_start);
    ranges.iter_mut().for_each(|it| it.to = it.to.min(new.to));
    ranges.push(new);
    ranges.retain(|it| it.from < it.to);
    ranges.split_off(ranges.len().saturating_sub(RANGES_MAX))
}

impl Offsets {
    /// Notes that a group continues at `to` instead of `from`, which is `None` for a new group.
    pub(crate) fn note_skip(&self, key: OffsetKey, from: Option<i64>, to: i64) {
        let skip = Skip {
            from: from.unwrap_or(0),
            to,
            at_ms: self.cx.now_ms(),
            is_start: from.is_none(),
        };
        let mut waiting = self.skips.lock();
        if waiting.len() < WAITING_MAX {
            waiting.push_back((key, skip));
        }
    }

    /// The move that has skipped a message. One from before the message was stored belongs to an
    /// earlier topic of that name. Reads the disk.
    pub(crate) fn skip_of(&self, key: &OffsetKey, offset: i64, stored_ms: i64) -> Option<Skip> {
        let mut ranges = ranges(self.cx.state(), &row_key(key)).into_iter();
        ranges.rfind(|it| (it.from..it.to).contains(&offset) && stored_ms <= it.at_ms)
    }

    /// Stores some of the waiting moves, and drops them if that fails. The caller holds
    /// `committing`, so that no topic or group is deleted meanwhile.
    pub(super) async fn save_skips(&self) {
        let waiting = self.skips.lock().len();
        for _ in 0..waiting.div_ceil(PER_ENTRY).min(ENTRIES_AT_ONCE) {
            self.save_next_skips().await;
        }
    }

    async fn save_next_skips(&self) {
        let moves =
            Vec::from_iter(std::iter::from_fn(|| self.skips.lock().pop_front()).take(PER_ENTRY));
        let (state, term) = (self.cx.state().clone(), self.cx.role().term);
        let changes = spawn_blocking(move || {
            let mut rows = std::collections::BTreeMap::new();
            for (key, skip) in moves {
                if state.topic(&key.topic).is_some() && state.group(&key.group).is_some() {
                    let row = rows.entry(row_key(&key));
                    let row = row.or_insert_with_key(|key| ranges(&state, key));
                    *row = add(std::mem::take(row), skip);
                }
            }
            rows.retain(|key, row| *row != ranges(&state, key));
            rows
        });
        let write = |(key, row): (_, Vec<Skip>)| match row.is_empty() {
            true => Write::delete(SKIPS, key),
            false => Write::put(SKIPS, key, serde_json::json!(row).to_string()),
        };
        if let Some(op) = self.write_rows(changes.await.into_iter().flatten().map(write)) {
            drop(self.propose(term, vec![op]).await);
        }
    }
}

fn ranges(state: &raftmq_store::State, key: &[u8]) -> Vec<Skip> {
    let row = state.row(SKIPS, key).ok().flatten().unwrap_or_default();
    serde_json::from_slice(&row).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(moves: &[(i64, i64)]) -> Vec<(i64, i64)> {
        let skip = |&(from, to): &(i64, i64)| Skip {
            from,
            to,
            at_ms: 0,
            is_start: from == 0,
        };
        let ranges = moves.iter().map(skip).fold(Vec::new(), add);
        ranges.iter().map(|it| (it.from, it.to)).collect()
    }

    #[test]
    fn a_move_back_or_a_new_start_takes_back_what_was_skipped() {
        assert_eq!(after(&[(0, 10), (20, 30), (40, 25)]), [(0, 10), (20, 25)]);
        assert_eq!(after(&[(0, 10), (20, 30), (40, 0)]), []);
        assert_eq!(after(&[(20, 30), (0, 50)]), [(0, 50)]);
    }

    #[test]
    fn only_the_newest_ranges_are_kept() {
        let moves = Vec::from_iter((1..9).map(|n| (10 * n, 10 * n + 5)));
        assert_eq!(after(&moves), moves[8 - RANGES_MAX..]);
    }
}
