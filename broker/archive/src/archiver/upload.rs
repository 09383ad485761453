//! Turns the oldest segment that the archive lacks into packs, and each pack into its rows.

use std::collections::VecDeque;
use std::ops::Range;

use raftmq_proto::archive::{self, PackId, QueueKey, QueueRow, Row, Settings};
use raftmq_proto::command::Write;
use raftmq_proto::table;
use raftmq_store::state::Unarchived;
use raftmq_store::{CommitLog, State, cached};

use crate::pack::{Builder, CHUNK_BYTES, Pack};
use crate::{Error, Result, rows};

/// Units that are read at once.
const UNITS: usize = 256;

/// The end of the segment of a position, if nothing is appended to it any more and all is applied.
pub(crate) fn sealed_end(log: &CommitLog, state: &State, position: u64) -> Result<Option<u64>> {
    let applied = state.applied_position();
    let mut starts = log.segments()?.into_iter().map(|it| it.position);
    Ok(starts
        .find(|start| *start > position)
        .filter(|end| *end < applied))
}

struct Cursor {
    head: Unarchived,
    key: QueueKey,
    /// Topics share a pack if their retention differs by less than a factor of two, because a pack
    /// is deleted only with its last chunk.
    class: u32,
}

/// The queues that have unarchived messages in one segment.
pub(super) struct Pass {
    pub(super) end: u64,
    cursors: VecDeque<Cursor>,
    /// Queues that the log cannot serve, such as one that waits for a repair, and why.
    pub(super) unreadable: Vec<(QueueKey, Error)>,
}

impl Pass {
    /// The next pass, or `None` if all sealed segments are archived. Topics need their IDs first.
    pub(super) fn plan(
        log: &CommitLog,
        state: &State,
        settings: &Settings,
        skipped: &[QueueKey],
    ) -> Result<Option<Pass>> {
        // The IDs are read first. If a topic is then deleted and created again, the new topic's
        // offsets go under the old ID, whose rows are void.
        let ids = rows::topics(state)?.into_iter();
        let ids: std::collections::BTreeMap<_, _> = ids.map(|(id, name)| (name, id)).collect();
        let cursor = |head: Unarchived| {
            let key = QueueKey {
                topic: *ids.get(&head.topic.topic_name)?,
                queue_id: head.queue_id,
            };
            let class = settings.retention(&head.topic).as_secs().max(1).ilog2();
            (!skipped.contains(&key)).then_some(Cursor { head, key, class })
        };
        let mut cursors: Vec<_> = state.unarchived()?.into_iter().filter_map(cursor).collect();
        let Some(oldest) = cursors.iter().map(|it| it.head.position).min() else {
            return Ok(None);
        };
        let Some(end) = sealed_end(log, state, oldest)? else {
            return Ok(None);
        };
        cursors.retain(|it| it.head.position < end);
        cursors.sort_by_key(|it| (it.class, it.key));
        Ok(Some(Pass {
            end,
            cursors: cursors.into(),
            unreadable: Vec::new(),
        }))
    }

    /// Reads the next pack from the log.
    pub(super) fn next(&mut self, state: &State, prefix: &str, id: PackId) -> Option<Pack> {
        let mut builder = Builder::new(id);
        let (mut class, mut records) = (0, Vec::with_capacity(CHUNK_BYTES));
        while let Some(cursor) = self.cursors.front_mut() {
            if builder.is_full() || (!builder.is_empty() && cursor.class != class) {
                break;
            }
            class = cursor.class;
            let Cursor { head, key, .. } = cursor;
            let queue = (head.topic.topic_name.as_str(), head.queue_id);
            let read = read_chunk(state, queue, head.offset..u64::MAX, self.end, &mut records);
            let added = read.and_then(|count| {
                if count > 0 {
                    let topic = &head.topic.topic_name;
                    let added = builder.add(topic, *key, head.offset, &records);
                    added.map_err(Error::Store)?;
                }
                Ok(count)
            });
            match added {
                Ok(count @ 1..) => {
                    head.offset += count;
                    continue;
                }
                Ok(0) => {}
                Err(error) => {
                    let (topic, queue) = (&head.topic.topic_name, head.queue_id);
                    let text = format!("queue {queue} of {topic} cannot be archived: {error}");
                    self.unreadable.push((*key, Error::Store(text)));
                }
            }
            self.cursors.pop_front();
        }
        (!builder.is_empty()).then(|| builder.finish(prefix))
    }
}

/// Copies the first records of some offsets that are below the position `end`, and returns their
/// number.
pub(super) fn read_chunk(
    state: &State,
    (topic, queue_id): (&str, i32),
    offsets: Range<u64>,
    end: u64,
    out: &mut Vec<u8>,
) -> Result<u64> {
    out.clear();
    let mut count = 0;
    loop {
        let from = offsets.start + count;
        let mut units = state.units(topic, queue_id, from, UNITS)?;
        units.truncate(offsets.end.saturating_sub(from).min(UNITS as u64) as usize);
        let mut bytes = out.len();
        let fitting = units.iter().take_while(|unit| {
            let is_first = bytes == 0;
            bytes += unit.size as usize;
            unit.physical_offset < end && (is_first || bytes <= CHUNK_BYTES)
        });
        units.truncate(fitting.count());
        let mut rest = &units[..];
        while let [first, ..] = rest {
            let mut records = state.cached_records(rest).each;
            if records.is_empty() {
                let in_memory = cached::only(|| state.record(first));
                records.push(in_memory.unwrap_or_else(|| {
                    state.prefetch(rest.iter());
                    state.record(first)
                })?);
            }
            for (unit, record) in rest.iter().zip(&records) {
                let start = out.len();
                out.extend_from_slice(record);
                // The record may be a slice of the map, which can change after it was verified.
                if unit.checksum != 0 && crc32c::crc32c(&out[start..]) != unit.checksum {
                    let at = unit.physical_offset;
                    return Err(Error::Store(format!(
                        "the record at position {at} changed after its checksum was verified"
                    )));
                }
            }
            rest = &rest[records.len()..];
        }
        count += units.len() as u64;
        if units.len() < UNITS {
            return Ok(count);
        }
    }
}

/// The step that makes an uploaded pack readable, and lets the log lose its messages.
pub(super) fn commit(state: &State, pack: &Pack) -> Result<Vec<Write>> {
    let mut writes = Vec::new();
    for chunks in pack.chunks.chunk_by(|a, b| a.key() == b.key()) {
        let (key, first) = (chunks[0].key(), chunks[0].chunk.first);
        let mut queue: QueueRow = state.archive_row(&key.row_key())?.unwrap_or_default();
        // Invariant: the chunks of a queue never overlap.
        if first < queue.to {
            let text = format!("pack {:?} repeats offset {first} of {key:?}", pack.id);
            return Err(Error::Rejected(text));
        }
        if queue.from == queue.to {
            queue.from = first;
        }
        for it in chunks {
            queue.to = it.chunk.end();
            let (key, row) = (key.chunk_key(queue.to), it.chunk.encode_to_vec());
            writes.push(Write::put(table::ARCHIVE_CHUNKS, key, row));
        }
        writes.push(rows::put(key.row_key(), &queue));
    }
    let mut totals = rows::totals(state)?;
    totals.packs += 1;
    totals.bytes += u64::from(pack.row.bytes);
    writes.push(rows::put_pack(pack.id, &pack.row));
    writes.push(rows::put(archive::TOTALS, &totals));
    Ok(writes)
}

/// At most `max` rows: IDs for archived topics that have none, and the retentions by which
/// [`State::archives`] knows them. An ID is a position within the step that assigns it or before,
/// and after all earlier such steps, so none is used twice.
pub(super) fn register(state: &State, settings: &Settings, max: usize) -> Vec<Write> {
    let put = |key, value: u64| Write::put(table::ARCHIVE, key, value.to_be_bytes());
    let mut writes = Vec::new();
    for topic in state.topics() {
        if writes.len() >= max {
            break;
        }
        let name = &topic.topic_name;
        let seconds = settings.retention(&topic).as_secs();
        let wanted = state.archives(settings, &topic).then_some(seconds);
        if wanted == state.archive_retention(name) {
            continue;
        }
        writes.push(match (state.archive_key(name, 0), wanted) {
            (Some(key), Some(seconds)) => put(key.retention_key(), seconds),
            (Some(key), None) => Write::delete(table::ARCHIVE, key.retention_key()),
            (None, _) => {
                let id = state.applied_position() + writes.len() as u64;
                put(archive::topic_key(name), id)
            }
        });
    }
    writes
}

/// Gives up the unarchived messages below the position `end`, for at most `max` queues. Also
/// returns their number.
pub(super) fn give_up(state: &State, end: u64, max: usize) -> Result<(Vec<Write>, u64)> {
    let (mut writes, mut count) = (Vec::new(), 0);
    let heads = state.unarchived()?.into_iter();
    for head in heads.filter(|it| it.position < end).take(max) {
        let topic = &head.topic.topic_name;
        let Some(key) = state.archive_key(topic, head.queue_id) else {
            continue;
        };
        let (mut low, mut high) = (head.offset, state.next_offset(topic, head.queue_id));
        while low < high {
            let middle = low + (high - low) / 2;
            let units = state.units(topic, head.queue_id, middle, 1)?;
            match units.first().is_none_or(|it| it.physical_offset < end) {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        let mut queue: QueueRow = state.archive_row(&key.row_key())?.unwrap_or_default();
        if queue.from == queue.to {
            queue.from = low;
        }
        queue.to = low;
        count += low - head.offset;
        writes.push(rows::put(key.row_key(), &queue));
    }
    if !writes.is_empty() {
        let mut totals = rows::totals(state)?;
        totals.dropped += count;
        writes.push(rows::put(archive::TOTALS, &totals));
    }
    Ok((writes, count))
}
