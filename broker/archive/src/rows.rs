//! Typed reads and writes of the rows that [`raftmq_proto::archive`] describes.

use std::collections::BTreeMap;

use raftmq_proto::archive::{self, PackId, PackRow, QueueKey, QueueRow, Row, Settings, Totals};
use raftmq_proto::command::Write;
use raftmq_proto::table;
use raftmq_store::State;

use crate::{Error, Result};

fn malformed() -> Error {
    Error::Store("an archive metadata row is malformed".to_owned())
}

fn decode<T: Row + Default>(value: &[u8]) -> Result<T> {
    T::decode(value).ok().ok_or_else(malformed)
}

/// `None` if the group has no archive.
pub fn settings(state: &State) -> Result<Option<Settings>> {
    Ok(state.archive_row(archive::SETTINGS)?)
}

/// See [`Totals`].
pub fn totals(state: &State) -> Result<Totals> {
    Ok(state.archive_row(archive::TOTALS)?.unwrap_or_default())
}

/// Puts a row of the table `ARCHIVE`.
pub fn put(key: impl Into<Vec<u8>>, row: &impl Row) -> Write {
    Write::put(table::ARCHIVE, key, row.encode_to_vec())
}

pub(crate) fn put_pack(id: PackId, row: &PackRow) -> Write {
    Write::put(table::ARCHIVE_PACKS, id.key(), row.encode_to_vec())
}

/// The names of topics by their IDs.
pub(crate) fn topics(state: &State) -> Result<BTreeMap<u64, String>> {
    let rows = state.archive_rows(archive::TOPICS).into_iter();
    let topic = |(key, value): (Vec<u8>, Vec<u8>)| {
        let name = str::from_utf8(key.strip_prefix(archive::TOPICS)?).ok()?;
        Some((u64::from_be_bytes(value.try_into().ok()?), name.to_owned()))
    };
    rows.map(|row| topic(row).ok_or_else(malformed)).collect()
}

pub(crate) fn queues(state: &State) -> Result<Vec<(QueueKey, QueueRow)>> {
    let rows = state.archive_rows(archive::QUEUES).into_iter();
    rows.map(|(key, value)| {
        Ok((
            QueueKey::of_key(&key).ok_or_else(malformed)?,
            decode(&value)?,
        ))
    })
    .collect()
}

/// A pack's row.
pub fn pack(state: &State, id: PackId) -> Result<Option<PackRow>> {
    let row = state.row(table::ARCHIVE_PACKS, &id.key())?;
    row.map(|row| decode(&row)).transpose()
}

/// Calls `visit` with each pack from the first whose segment ends at `from` or later, until it
/// returns false.
pub fn packs(
    state: &State,
    from: u64,
    mut visit: impl FnMut(PackId, PackRow) -> bool,
) -> Result<()> {
    for row in state.scan(table::ARCHIVE_PACKS, &from.to_be_bytes()) {
        let (key, value) = row?;
        if !visit(PackId::of_key(&key).ok_or_else(malformed)?, decode(&value)?) {
            break;
        }
    }
    Ok(())
}

pub(crate) fn dead_key(since_ms: i64, id: PackId) -> Vec<u8> {
    [&since_ms.max(0).to_be_bytes()[..], &id.key()].concat()
}

/// The packs that have been without a live chunk for the longest time, and since when.
pub(crate) fn dead(state: &State, max: usize) -> Result<Vec<(i64, PackId)>> {
    let read = |key: &[u8]| {
        let (time, id) = key.split_first_chunk()?;
        Some((i64::from_be_bytes(*time), PackId::of_key(id)?))
    };
    let rows = state.rows(table::ARCHIVE_DEAD, &[], max)?;
    rows.iter()
        .map(|(key, _)| read(key).ok_or_else(malformed))
        .collect()
}
