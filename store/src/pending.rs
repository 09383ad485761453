//! Rows of pending records: delayed messages and the half messages of open transactions.
//!
//! | row | key | value |
//! |---|---|---|
//! | as stored | prefix, position | 4 bytes of its table, record size (`u32`) |
//! | relocated | prefix, original position, position | the same; transactions: original queue offset, store time |
//!
//! The prefix is the due time of a timer, and empty for a transaction. A relocated key extends the
//! original one, so rows keep their order and the original position still finds them, however
//! often they have moved. Rows written by earlier versions or by an import have no record size.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use raftmq_proto::command::Write;
use raftmq_proto::message::record::{self, RecordRef};
use raftmq_proto::table;

use crate::budget::PENDING_OVERHEAD;
use crate::entry::{u32_at, u64_at};
use crate::{Result, State};

const SIZE_AT: usize = 4;
const QUEUE_OFFSET_AT: usize = 8;
const STORE_TIME_AT: usize = 16;
/// Rows read at a time by a scan.
const CHUNK: usize = 1024;

/// The row of a pending record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingRow {
    /// [`table::TIMERS`], [`table::TRANSACTIONS`] or [`table::GIVEN_UP`].
    pub table: u16,
    /// The row's key.
    pub key: Vec<u8>,
    /// The row's value.
    pub value: Vec<u8>,
}

/// Adds the record's size to a new row, so that pending bytes are counted without reading the log.
pub fn with_size(mut row: Write, record_bytes: usize) -> Write {
    if let Some(value) = &mut row.value {
        value.resize(SIZE_AT, 0);
        value.extend(
            u32::try_from(record_bytes)
                .unwrap_or(u32::MAX)
                .to_be_bytes(),
        );
    }
    row
}

impl PendingRow {
    /// Where the record is now.
    pub fn position(&self) -> u64 {
        table::record_of(&self.key).unwrap_or_default()
    }

    /// Where the record was first stored: the position that clients know.
    pub fn origin(&self) -> u64 {
        table::record_of(self.original_key()).unwrap_or_default()
    }

    fn original_key(&self) -> &[u8] {
        let len = if self.table == table::TIMERS { 16 } else { 8 };
        self.key.get(..len).unwrap_or(&self.key)
    }

    /// The record. A relocated half message has its original position, queue offset and store time.
    ///
    /// # Errors
    /// As [`State::record_at`].
    pub fn record(&self, state: &State) -> Result<Bytes> {
        let stored = state.copy_of_record(self.position())?;
        let original = u64_at(&self.value, QUEUE_OFFSET_AT).zip(u64_at(&self.value, STORE_TIME_AT));
        let Some((queue_offset, store_time)) = original else {
            return Ok(stored);
        };
        let mut bytes = BytesMut::from(stored);
        record::stamp_physical_offset(&mut bytes, self.origin());
        record::stamp_queue_offset(&mut bytes, queue_offset);
        record::stamp_store_timestamp(&mut bytes, store_time.cast_signed());
        Ok(bytes.freeze())
    }

    /// The write that deletes this row.
    pub fn delete(&self) -> Write {
        Write::delete(self.table, &*self.key)
    }

    /// The write that updates the table's own four bytes of the value.
    pub fn update(&self, own: [u8; SIZE_AT]) -> Write {
        let rest = self.value.get(SIZE_AT..).unwrap_or_default();
        Write::put(self.table, &*self.key, [&own, rest].concat())
    }

    /// The writes that point this row to a copy, which is record `nth` of the same step.
    /// `original` is what [`record`](Self::record) returned.
    pub fn relocate(&self, original: &RecordRef<'_>, nth: u32) -> [Write; 2] {
        let mut value = self.value.clone();
        value.resize(SIZE_AT, 0);
        value.extend(original.total_size().to_be_bytes());
        if self.table == table::TRANSACTIONS {
            value.extend(original.queue_offset().to_be_bytes());
            value.extend(original.store_timestamp().to_be_bytes());
        }
        let put = Write::put_for(nth, self.table, self.original_key(), value);
        [self.delete(), put]
    }

    /// Bytes charged for the record. An unreadable one of unknown size costs only its rows.
    fn charge(&self, state: &State) -> u64 {
        let read = || u32_at(&state.record_at(self.position()).ok()?, 0);
        PENDING_OVERHEAD + u64::from(u32_at(&self.value, SIZE_AT).or_else(read).unwrap_or(0))
    }
}

impl State {
    /// The row of the open transaction whose half message was first stored at `origin`.
    ///
    /// # Errors
    /// As [`row`](Self::row).
    pub fn open_transaction(&self, origin: u64) -> Result<Option<PendingRow>> {
        self.transaction_in(table::TRANSACTIONS, origin)
    }

    /// As [`open_transaction`](Self::open_transaction), for a transaction that was given up.
    ///
    /// # Errors
    /// As [`row`](Self::row).
    pub fn given_up_transaction(&self, origin: u64) -> Result<Option<PendingRow>> {
        self.transaction_in(table::GIVEN_UP, origin)
    }

    fn transaction_in(&self, table: u16, origin: u64) -> Result<Option<PendingRow>> {
        let key = table::record_key(&[], origin);
        if let Some(value) = self.row(table, &key)? {
            return Ok(Some(PendingRow { table, key, value }));
        }
        let next = self.rows(table, &key, 1)?.pop();
        let next = next.map(|(key, value)| PendingRow { table, key, value });
        Ok(next.filter(|row| row.origin() == origin))
    }

    /// Up to `max` rows whose records are now within `positions`, in log order.
    ///
    /// # Errors
    /// As [`row`](Self::row).
    pub fn pending_rows(
        &self,
        positions: Range<u64>,
        max: usize,
    ) -> Result<impl Iterator<Item = Result<PendingRow>>> {
        let index = self.rows(table::NEEDED, &positions.start.to_be_bytes(), max)?;
        let decode = move |(index, _): crate::Row| {
            let (table, prefix) = index.get(8..)?.split_first_chunk()?;
            let position = u64_at(&index, 0).filter(|at| positions.contains(at))?;
            Some((
                u16::from_be_bytes(*table),
                table::record_key(prefix, position),
            ))
        };
        Ok(index
            .into_iter()
            .map_while(decode)
            .filter_map(|(table, key)| {
                let value = self.row(table, &key).transpose()?;
                Some(value.map(|value| PendingRow { table, key, value }))
            }))
    }

    /// Bytes charged for the pending records within `positions`.
    ///
    /// # Errors
    /// As [`row`](Self::row).
    pub fn pending_bytes_in(&self, mut positions: Range<u64>) -> Result<u64> {
        let mut bytes = 0;
        loop {
            let rows = self.pending_rows(positions.clone(), CHUNK)?;
            let rows = rows.collect::<Result<Vec<_>>>()?;
            let Some(last) = rows.last() else {
                return Ok(bytes);
            };
            positions.start = last.position() + 1;
            bytes += rows.iter().map(|row| row.charge(self)).sum::<u64>();
        }
    }

    /// Bytes charged for the next rows of a table from the key `from` on, and the key to continue
    /// from if there may be more.
    ///
    /// # Errors
    /// As [`row`](Self::row).
    pub fn count_pending(&self, table: u16, from: &[u8]) -> Result<(u64, Option<Vec<u8>>)> {
        let rows = self.rows(table, from, CHUNK)?;
        let next = rows.get(CHUNK - 1).map(|(key, _)| [key, &[0][..]].concat());
        let charge = |(key, value)| PendingRow { table, key, value }.charge(self);
        Ok((rows.into_iter().map(charge).sum(), next))
    }
}

#[cfg(test)]
mod tests {
    use raftmq_proto::message::record::NewRecord;

    use super::*;

    /// Timers that are due in the same millisecond are delivered in key order.
    #[test]
    fn relocated_timers_keep_their_order_and_origin() {
        let mut bytes = BytesMut::new();
        let host = "127.0.0.1:1".parse().unwrap();
        NewRecord::new(host, "T", b"body")
            .encode(&mut bytes)
            .unwrap();
        let record = RecordRef::parse(&bytes).unwrap();
        let [before, mut row, after] = [100, 200, 300].map(|position| PendingRow {
            table: table::TIMERS,
            key: table::record_key(&7u64.to_be_bytes(), position),
            value: b"hash".to_vec(),
        });
        for position in [1000, 2000, 3000] {
            let [_, put] = row.relocate(&record, 0);
            (row.key, row.value) = (table::record_key(&put.key, position), put.value.unwrap());
            assert!(before.key < row.key && row.key < after.key);
            assert_eq!((row.origin(), row.position()), (200, position));
            assert_eq!((row.key.len(), row.value.len()), (24, 8));
            assert!(row.value.starts_with(b"hash"));
        }
    }
}
