//! Rows of the replicated tables ([`raftmq_proto::table`]).
//!
//! A change is in memory from the moment it is applied until the database has it. So memory holds some seconds of changes,
//! however many rows there are.
//!
//! ```text
//!   apply ─▶ changed ── cut ──▶ written ── in the database ──▶ forgotten
//! ```

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use parking_lot::Mutex;
use raftmq_proto::table;
use rocksdb::{Direction, IteratorMode, ReadOptions};

use crate::error::Result;

use super::{Inner, State, rows};

/// A key and its value.
pub type Row = (Vec<u8>, Vec<u8>);

/// Changes by database key.
pub(super) type Changes = BTreeMap<Box<[u8]>, Change>;

/// The last change of a row.
pub(super) struct Change {
    /// The row's new value; `None` if the row was deleted.
    pub(super) value: Option<Box<[u8]>>,
    /// The database has no such row, so nothing has to be written if the row is deleted.
    is_new: bool,
}

/// See the module's description.
#[derive(Default)]
pub(super) struct Rows {
    changed: Changes,
    written: Arc<Changes>,
    /// Grows whenever changes move to the next stage. A reader that combines memory and database
    /// starts again if this number has changed meanwhile.
    generation: u64,
    /// By table, a database key below which the table has no row. Rows are often deleted from the
    /// front: without this key, a reader would step over all deleted ones in the database.
    fronts: Mutex<HashMap<u16, Box<[u8]>>>,
}

impl Rows {
    /// Number of changes in memory.
    pub(super) fn len(&self) -> usize {
        self.changed.len() + self.written.len()
    }

    /// Puts a row. `is_new`: no row ever had this key.
    pub(super) fn put(&mut self, table: u16, key: &[u8], value: &[u8], is_new: bool) {
        if let Some(needed) = needed(table, key) {
            self.set(table::NEEDED, &needed, Some(&[]), is_new);
        }
        self.set(table, key, Some(value), is_new);
    }

    /// Deletes a row, if it is there.
    pub(super) fn delete(&mut self, table: u16, key: &[u8]) {
        if let Some(needed) = needed(table, key) {
            self.set(table::NEEDED, &needed, None, false);
        }
        self.set(table, key, None, false);
    }

    fn set(&mut self, table: u16, key: &[u8], value: Option<&[u8]>, is_new: bool) {
        let key = rows::row(table, key).into_boxed_slice();
        let known = self.changed.get(&key).map(|change| change.is_new);
        if value.is_none() && known == Some(true) {
            self.changed.remove(&key);
            return;
        }
        if value.is_some()
            && let Some(front) = self.fronts.get_mut().get_mut(&table)
            && key < *front
        {
            front.clone_from(&key);
        }
        let change = Change {
            value: value.map(Box::from),
            is_new: known.unwrap_or(is_new),
        };
        self.changed.insert(key, change);
    }

    /// Takes the changes since the last cut. The database must have the changes of that cut by now.
    pub(super) fn cut(&mut self) -> Arc<Changes> {
        self.generation += 1;
        self.written = Arc::new(std::mem::take(&mut self.changed));
        self.written.clone()
    }

    /// Removes the changes of the last cut from memory. The database must have them.
    pub(super) fn forget_written(&mut self) {
        self.generation += 1;
        self.written = Arc::default();
    }

    fn get(&self, key: &[u8]) -> Option<&Change> {
        self.changed.get(key).or_else(|| self.written.get(key))
    }

    /// Merges the changes between two database keys with `stored`, the rows that the database has
    /// there, and adds rows to `out` until there are `max`.
    fn merge(&self, from: &[u8], end: &[u8], stored: Vec<Row>, max: usize, out: &mut Vec<Row>) {
        let range = (Bound::Included(from), Bound::Excluded(end));
        let mut changed = self.changed.range::<[u8], _>(range).peekable();
        let mut written = self.written.range::<[u8], _>(range).peekable();
        let mut stored = stored.into_iter().peekable();
        while out.len() < max {
            let keys = [
                changed.peek().map(|(key, _)| &***key),
                written.peek().map(|(key, _)| &***key),
                stored.peek().map(|(key, _)| &**key),
            ];
            let Some(key) = keys.into_iter().flatten().min().map(<[u8]>::to_vec) else {
                return;
            };
            let newest = changed.next_if(|(at, _)| ***at == *key);
            let newer = written.next_if(|(at, _)| ***at == *key);
            let old = stored.next_if(|(at, _)| *at == key);
            let value = match newest.or(newer) {
                Some((_, change)) => change.value.as_deref().map(<[u8]>::to_vec),
                None => old.map(|(_, value)| value),
            };
            out.extend(value.map(|value| (key, value)));
        }
    }
}

/// The key in [`table::NEEDED`] that keeps the log from giving up the record that a row names: the
/// record's physical offset, the table's number, and the rest of the row's key. `None` for a table
/// whose rows name no records.
fn needed(table: u16, key: &[u8]) -> Option<Vec<u8>> {
    let (prefix, record) = key.split_last_chunk::<8>()?;
    let names_record = table >= table::RECORDS_FROM;
    names_record.then(|| [record, &table.to_be_bytes()[..], prefix].concat())
}

impl State {
    /// The value of a row.
    ///
    /// # Errors
    /// [`Error::Database`](crate::Error::Database), [`Error::StateDamaged`](crate::Error::StateDamaged).
    pub fn row(&self, table: u16, key: &[u8]) -> Result<Option<Vec<u8>>> {
        let key = rows::row(table, key);
        if let Some(change) = self.tables().rows.get(&key) {
            return Ok(change.value.as_deref().map(<[u8]>::to_vec));
        }
        let inner = &self.inner;
        inner.db.get(&key).map_err(|error| inner.database(error))
    }

    /// At most `max` rows of a table in the order of their keys, from `from` on.
    ///
    /// # Errors
    /// As [`row`](Self::row).
    pub fn rows(&self, table: u16, from: &[u8], max: usize) -> Result<Vec<Row>> {
        let (first, end) = (rows::row(table, from), rows::after_table(table));
        let front = self.tables().rows.fronts.lock().get(&table).cloned();
        let front = front.filter(|front| **front > *first);
        let at_front = from.is_empty() || front.is_some();
        let first = front.map_or(first, |front| front.into_vec());
        let mut rows = self
            .inner
            .rows_between(first, &end, max, at_front.then_some(table))?;
        for (key, _) in &mut rows {
            key.drain(..rows::ROW_PREFIX);
        }
        Ok(rows)
    }

    /// The rows of a table in the order of their keys, from `from` on, until the first error.
    /// They are read in pages, so the result is no snapshot.
    pub fn scan(&self, table: u16, from: &[u8]) -> impl Iterator<Item = Result<Row>> + use<'_> {
        let mut next = Some((from.to_vec(), SCAN_PAGE_MIN));
        let pages = std::iter::from_fn(move || {
            let (from, max) = next.take()?;
            let page = match self.rows(table, &from, max) {
                Ok(page) => page,
                Err(error) => return Some(vec![Err(error)]),
            };
            let after = page.get(max - 1).map(|(key, _)| [key, &[0][..]].concat());
            next = after.map(|after| (after, SCAN_PAGE_MAX.min(4 * max)));
            Some(page.into_iter().map(Ok).collect())
        });
        pages.flatten()
    }

    /// Physical offset of the first record that a row names; the log must not begin after it.
    ///
    /// # Errors
    /// As [`row`](Self::row).
    pub fn oldest_needed(&self) -> Result<Option<u64>> {
        let first = self.rows(table::NEEDED, &[], 1)?;
        let record = |(key, _): &Row| Some(u64::from_be_bytes(*key.first_chunk()?));
        Ok(first.first().and_then(record))
    }

    /// What the log may contain, see [`table::FEATURE_LEVEL_NEWEST`].
    pub fn feature_level(&self) -> u32 {
        self.tables().feature_level
    }

    /// See [`table::TIMER_TIME`]; 0 without that row.
    pub fn timer_time_ms(&self) -> i64 {
        self.tables().timer_time_ms
    }
}

/// Most rows read from the database at once, when many of them are found to be deleted.
const STORED_MAX: usize = 4096;
/// Most scans end after a few rows, so their pages grow from the first size to the second.
const SCAN_PAGE_MIN: usize = 4;
const SCAN_PAGE_MAX: usize = 1024;

impl Inner {
    /// At most `max` rows between two database keys. `table` is given when this table has no row
    /// below `from`; the table's entry in `fronts` is then updated.
    pub(super) fn rows_between(
        &self,
        from: Vec<u8>,
        end: &[u8],
        max: usize,
        mut table: Option<u16>,
    ) -> Result<Vec<Row>> {
        let mut out = Vec::new();
        let mut at = from;
        let mut want = max;
        while out.len() < max && *at < *end {
            let generation = self.tables.read().rows.generation;
            let stored = self.stored_rows(&at, end, want)?;
            // If the database returned as many rows as were wanted, there may be more behind the
            // last one.
            let next = match stored.last() {
                Some((last, _)) if stored.len() == want => [last, &[0][..]].concat(),
                _ => end.to_vec(),
            };
            let tables = self.tables.read();
            if tables.rows.generation != generation {
                // Changes may have moved from memory to the database after the latter was read:
                // they would be missing in both.
                continue;
            }
            tables.rows.merge(&at, &next, stored, max, &mut out);
            // Nothing is applied while the tables are locked. So the first row found is the table's
            // first one, unless a row was put before `at` in the meantime: then the front is below
            // `at`, and stays there.
            if let Some(table) = table {
                let first = out.first().map_or(&next, |(key, _)| key);
                let mut fronts = tables.rows.fronts.lock();
                if fronts.get(&table).is_none_or(|front| **front >= *at) {
                    fronts.insert(table, first.clone().into_boxed_slice());
                }
            }
            if !out.is_empty() {
                table = None;
            }
            at = next;
            // Memory may know that the rows read were deleted, and thousands may follow: the next
            // read is larger.
            want = want.max(want.saturating_mul(4).min(STORED_MAX));
        }
        Ok(out)
    }

    fn stored_rows(&self, from: &[u8], end: &[u8], max: usize) -> Result<Vec<Row>> {
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(end);
        let from = IteratorMode::From(from, Direction::Forward);
        let mut rows = Vec::new();
        for row in self.db.iterator_opt(from, options).take(max) {
            let (key, value) = row.map_err(|error| self.database(error))?;
            rows.push((key.into_vec(), value.into_vec()));
        }
        Ok(rows)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use raftmq_proto::command::{Command, Op, Step, Write};

    use super::super::tests::{append, by_hand, message};
    use super::*;
    use crate::entry::EntryKind;
    use crate::log::CommitLog;

    fn apply(state: &State, log: &CommitLog, step: Step, records: &[u8]) -> bool {
        let command = Command {
            time_ms: 1,
            ops: vec![Op::Step(step)],
        };
        let entry = append(log, EntryKind::Data, &command.encode(), records);
        let applied = state.apply(&[entry]).unwrap().remove(0);
        assert_eq!(applied.refused.is_empty(), applied.refused_ops.is_empty());
        applied.refused_ops.is_empty()
    }

    #[test]
    fn a_scan_yields_each_row_once_wherever_its_pages_end() {
        let log = CommitLog::memory();
        let dir = tempfile::tempdir().unwrap();
        let state = State::open(dir.path(), log.clone(), by_hand()).unwrap();
        // Each key is the closest successor of the one before it.
        let keys = Vec::from_iter((8..40).map(|length| vec![0; length]));
        let writes = Vec::from_iter(keys.iter().map(|it| Write::put(200, it.clone(), "v")));
        assert!(apply(&state, &log, Step { records: 0, writes }, &[]));
        for (nth, from) in keys.iter().enumerate() {
            let found = Vec::from_iter(state.scan(200, from).map(|row| row.unwrap().0));
            assert_eq!(found, keys[nth..]);
        }
    }

    /// A message and its row come together or not at all, and the row keeps the message's part of the log.
    #[test]
    fn a_step_is_applied_as_a_whole() {
        let log = CommitLog::memory();
        let dir = tempfile::tempdir().unwrap();
        let state = State::open(dir.path(), log.clone(), by_hand()).unwrap();
        let later = |offset: u64| {
            let step = Step {
                records: 2,
                writes: vec![Write::put_for(1, table::TIMERS, *b"due", *b"v")],
            };
            let mut records = message("A", 0, 0, "", 0, 1);
            records.extend_from_slice(&message("B", 0, 0, "", offset, 1));
            (step, records)
        };
        let (step, records) = later(5);
        assert!(!apply(&state, &log, step, &records));
        assert!(state.rows(table::TIMERS, &[], 9).unwrap().is_empty());
        assert_eq!(
            (state.next_offset("A", 0), state.next_offset("B", 0)),
            (0, 0)
        );
        let (step, records) = later(0);
        assert!(apply(&state, &log, step, &records));
        assert_eq!(
            (state.next_offset("A", 0), state.next_offset("B", 0)),
            (1, 1)
        );
        let of_b = state.units("B", 0, 0, 1).unwrap()[0].physical_offset;
        let key = table::record_key(b"due", of_b);
        assert_eq!(
            state.rows(table::TIMERS, &[], 9).unwrap(),
            [(key.clone(), b"v".to_vec())]
        );
        assert_eq!(state.oldest_needed().unwrap(), Some(of_b));
        let delete = Step {
            records: 0,
            writes: vec![Write::delete(table::TIMERS, key)],
        };
        assert!(apply(&state, &log, delete, &[]));
        assert_eq!(state.oldest_needed().unwrap(), None);
        // A row that is put and deleted between two cuts leaves nothing to write.
        assert!(state.tables().rows.changed.is_empty());
    }

    /// A row that comes before all others is found, also while another thread reads the former front.
    #[test]
    fn a_new_front_is_seen() {
        let log = CommitLog::memory();
        let dir = tempfile::tempdir().unwrap();
        let state = State::open(dir.path(), log.clone(), by_hand()).unwrap();
        let is_over = std::sync::atomic::AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_over.load(std::sync::atomic::Ordering::Relaxed) {
                    state.rows(table::TIMERS, &[], 1).unwrap();
                }
            });
            for nth in (0..20_000u64).rev() {
                let key = table::record_key(&nth.to_be_bytes(), nth);
                let writes = vec![Write::put(table::TIMERS, &*key, *b"v")];
                let mut ops = vec![Op::Step(Step { records: 0, writes })];
                if nth % 3 == 0 {
                    // Makes the other thread move the front behind the deleted row.
                    let writes = vec![Write::delete(table::TIMERS, &*key)];
                    ops.push(Op::Step(Step { records: 0, writes }));
                }
                let command = Command { time_ms: 1, ops };
                let entry = append(&log, EntryKind::Data, &command.encode(), &[]);
                state.apply(&[entry]).unwrap();
                let first = state.rows(table::TIMERS, &[], 1).unwrap().remove(0).0;
                let expected = nth + u64::from(nth % 3 == 0);
                assert_eq!(table::record_of(&first), Some(expected));
            }
            is_over.store(true, std::sync::atomic::Ordering::Relaxed);
        });
    }

    /// A row that is put among deleted ones is found, also if a reader is just stepping over these.
    #[test]
    fn a_row_among_deleted_ones_is_seen() {
        let log = CommitLog::memory();
        let dir = tempfile::tempdir().unwrap();
        let state = State::open(dir.path(), log.clone(), by_hand()).unwrap();
        let change = |writes: Vec<Write>| {
            assert!(apply(&state, &log, Step { records: 0, writes }, &[]));
        };
        let key = |nth: u64| table::record_key(&nth.to_be_bytes(), nth);
        let put = |nth| Write::put(table::TIMERS, key(nth), *b"v");
        let delete = |nth| Write::delete(table::TIMERS, key(nth));
        let even = || (0..4000).step_by(2);
        change(even().map(put).collect());
        state.persist().unwrap();
        change(even().map(delete).collect());
        for _ in 0..200 {
            // Lets the reader begin with the first deleted row again.
            change(vec![put(0), delete(0)]);
            std::thread::scope(|scope| {
                scope.spawn(|| change(vec![put(1)]));
                state.rows(table::TIMERS, &[], 1).unwrap();
            });
            assert_eq!(state.rows(table::TIMERS, &[], 1).unwrap().len(), 1);
            change(vec![delete(1)]);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(96))]

        /// The rows read are those of a map, whenever the state is persisted or opened again, and
        /// whatever was read before.
        #[test]
        fn rows_are_those_of_a_map(
            changes in prop::collection::vec((0..3u16, any::<u8>(), any::<bool>(), 0..8u8), 1..120),
        ) {
            let log = CommitLog::memory();
            let dir = tempfile::tempdir().unwrap();
            let mut state = State::open(dir.path(), log.clone(), by_hand()).unwrap();
            let mut model: BTreeMap<(u16, Vec<u8>), Vec<u8>> = BTreeMap::new();
            for (nth, (table, key, is_put, then)) in changes.into_iter().enumerate() {
                let (table, key) = (200 + table, table::record_key(&[key % 16], 1));
                let write = if is_put {
                    model.insert((table, key.clone()), vec![nth as u8]);
                    Write::put(table, key, [nth as u8])
                } else {
                    model.remove(&(table, key.clone()));
                    Write::delete(table, key)
                };
                let step = Step { records: 0, writes: vec![write] };
                prop_assert!(apply(&state, &log, step, &[]));
                match then {
                    0 => state.persist().unwrap(),
                    1 => {
                        state.close().unwrap();
                        drop(state);
                        state = State::open(dir.path(), log.clone(), by_hand()).unwrap();
                    }
                    _ => {}
                }
                for max in [1, 3, 99] {
                    let found = state.rows(table, &[], max).unwrap();
                    let wanted: Vec<Row> = model
                        .iter()
                        .filter(|((t, _), _)| *t == table)
                        .map(|((_, key), value)| (key.clone(), value.clone()))
                        .take(max)
                        .collect();
                    prop_assert_eq!(found, wanted);
                }
            }
            // The rows are also found while a cut is being written.
            drop(state.inner.tables.write().rows.cut());
            let found = (200..203).flat_map(|table| state.rows(table, &[], 99).unwrap());
            prop_assert_eq!(found.count(), model.len());
        }
    }
}
