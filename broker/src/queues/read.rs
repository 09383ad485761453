//! Reads of units and records. What is in memory is read at once.
//!
//! Invariant: no event loop waits for the disk. A read that has to wait first hands its thread's
//! other tasks to another thread, so it delays only its own task. A task that serves many requests,
//! such as a connection's, reads within [`now`] and leaves what is [`NotReady`] to
//! [`Readers`](super::Readers).

use bytes::Bytes;
use raftmq_proto::message::record::RecordRef;
use raftmq_store::pending::PendingRow;
use raftmq_store::{Boundary, CommitLog, Records, Result, State, StoredEntry, Unit, cached};
use tokio::runtime::{Handle, RuntimeFlavor};

/// Records that are fetched together with one that is not in memory.
const PREFETCHED_MAX: usize = 256;

/// A read needs the disk.
#[derive(Debug)]
pub(crate) struct NotReady;

/// Runs `read` without ever waiting for the disk. It must have no effects, as it may be repeated.
pub(crate) fn now<T>(read: impl FnOnce() -> T) -> std::result::Result<T, NotReady> {
    cached::only(read).ok_or(NotReady)
}

fn waiting<T>(read: impl Fn() -> T) -> T {
    if cached::is_required() {
        return read();
    }
    cached::only(&read).unwrap_or_else(|| off_the_event_loop(read))
}

#[expect(
    clippy::disallowed_methods,
    reason = "the pure cores call back for records, so their callers cannot await"
)]
pub(super) fn off_the_event_loop<T>(read: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(read),
        _ => read(),
    }
}

/// See [`State::units`].
pub(crate) fn units(
    state: &State,
    topic: &str,
    queue_id: i32,
    from: u64,
    max: usize,
) -> Result<Vec<Unit>> {
    waiting(|| state.units(topic, queue_id, from, max))
}

/// The record of a unit; `None` if it was trimmed. `next` are the units whose records the caller
/// reads afterwards: if the disk is needed, it fetches them all at once.
pub(crate) fn record<'a>(
    state: &State,
    unit: &'a Unit,
    next: impl Iterator<Item = &'a Unit> + Clone,
) -> Result<Option<Bytes>> {
    let record = waiting(|| {
        if !cached::is_required() {
            state.prefetch(std::iter::once(unit).chain(next.clone().take(PREFETCHED_MAX)));
        }
        state.record(unit)
    });
    match record {
        Err(_) if unit.physical_offset < state.log_start() => Ok(None),
        record => record.map(Some),
    }
}

/// The records of ascending units; `None` if one was trimmed.
pub(crate) fn records(state: &State, units: &[Unit]) -> Result<Option<Records>> {
    let mut records = Records::default();
    while let rest @ [unit, next @ ..] = &units[records.each.len()..] {
        let run = state.cached_records(rest);
        if !run.each.is_empty() {
            records.has_copies |= run.has_copies;
            records.each.extend(run.each);
        } else if let Some(record) = record(state, unit, next.iter())? {
            records.each.push(record);
        } else {
            return Ok(None);
        }
    }
    Ok(Some(records))
}

/// See [`State::record_at`].
pub(crate) fn record_at(state: &State, physical_offset: u64) -> Result<Bytes> {
    waiting(|| state.record_at(physical_offset))
}

/// See [`State::copy_of_record`].
pub(crate) fn copy_of_record(state: &State, physical_offset: u64) -> Result<Bytes> {
    waiting(|| state.copy_of_record(physical_offset))
}

/// See [`State::copy_of_unit`].
pub(crate) fn copy_of_unit(state: &State, unit: &Unit) -> Result<Bytes> {
    waiting(|| state.copy_of_unit(unit))
}

/// See [`PendingRow::record`].
pub(crate) fn pending_record(state: &State, row: &PendingRow) -> Result<Bytes> {
    waiting(|| row.record(state))
}

/// The message at a physical offset, if the unit of its queue points there. Otherwise a client
/// could write bytes into a message's body that look like a record at that place.
pub(super) fn message_at(state: &State, physical_offset: u64) -> Option<Bytes> {
    let bytes = copy_of_record(state, physical_offset).ok()?;
    let record = RecordRef::parse(&bytes).ok()?;
    let (topic, queue_id) = (record.topic(), record.queue_id());
    let units = units(state, topic, queue_id, record.queue_offset(), 1);
    let is_there = units.ok()?.first()?.physical_offset == physical_offset;
    is_there.then_some(bytes)
}

/// As [`record_at`], unless its topic's retention or a purge has removed the record.
pub(super) fn unexpired_record_at(state: &State, physical_offset: u64) -> Option<Bytes> {
    let bytes = record_at(state, physical_offset).ok()?;
    let record = RecordRef::parse(&bytes).ok()?;
    let bounds = waiting(|| state.queue_bounds(record.topic(), record.queue_id()));
    (record.queue_offset() >= bounds.min).then_some(bytes)
}

/// When the message at a queue offset was stored; `None` if there is none or it is unreadable.
pub(crate) fn store_time_at(state: &State, topic: &str, queue_id: i32, offset: u64) -> Option<i64> {
    let in_log = waiting(|| state.store_time_at(topic, queue_id, offset)).ok()?;
    in_log.or_else(|| super::history::store_time_at(state, topic, queue_id, offset))
}

/// See [`State::offset_by_time`]. It ignores the archive.
pub(crate) fn offset_by_time(
    state: &State,
    topic: &str,
    queue_id: i32,
    time_ms: i64,
    boundary: Boundary,
) -> Result<u64> {
    waiting(|| state.offset_by_time(topic, queue_id, time_ms, boundary))
}

/// The store time of the log's first message.
pub(crate) fn earliest_store_time(log: &CommitLog) -> Option<i64> {
    off_the_event_loop(|| {
        let first = log.first_index();
        // The first entries of a log are blank or change topics; the first message follows closely.
        let end = log.next_index().min(first + 256);
        let entries = log.read(first, end, Some(1024 * 1024)).ok()?;
        let mut records = entries.iter().map(StoredEntry::records);
        let records = records.find(|records| !records.is_empty())?;
        Some(RecordRef::parse(&records).ok()?.store_timestamp())
    })
}
