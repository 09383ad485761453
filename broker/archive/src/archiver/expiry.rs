//! Decides which rows go: chunks that are too old or purged, and everything of deleted topics.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use raftmq_proto::archive::{self, PackId, PackRow, QueueKey, Settings};
use raftmq_proto::command::Write;
use raftmq_proto::table;
use raftmq_store::State;

use crate::host::millis;
use crate::{Result, rows};

/// Chunks in one step. Each may also rewrite a pack's row.
const CHUNKS_MAX: usize = 512;
/// Bytes of pack rows after which a step ends.
const PACK_BYTES_MAX: usize = 128 * 1024;

/// One step of an expiry.
#[derive(Default)]
pub(super) struct Expired {
    pub(super) writes: Vec<Write>,
    /// The queue at which the next step continues.
    pub(super) next: Option<QueueKey>,
}

/// Looks at the queues from `from` on. Without `settings`, all topics have been detached.
pub(super) fn expire(
    state: &State,
    settings: Option<&Settings>,
    now_ms: i64,
    from: Option<QueueKey>,
) -> Result<Expired> {
    let topics = rows::topics(state)?;
    let (mut step, mut packs) = (Expired::default(), BTreeMap::<PackId, PackRow>::new());
    let mut pack_bytes = 0;
    for (key, mut queue) in rows::queues(state)? {
        if Some(key) < from {
            continue;
        }
        let name = topics.get(&key.topic);
        // A topic that is deleted right now is void in the next round.
        let topic = name.and_then(|name| state.topic(name));
        let retention = settings.zip(topic).map(|(it, topic)| it.retention(&topic));
        let before_ms = retention.map_or(i64::MIN, |it| now_ms.saturating_sub(millis(it)));
        let floor = match name {
            Some(_) => state.archive_floor(key),
            None => u64::MAX,
        };
        let first = queue.from;
        // Usually the first chunk stays, and nothing else is read.
        let mut page = 1;
        'queue: while queue.from < queue.to {
            let chunks = state.chunks(key, queue.from, page)?;
            if chunks.is_empty() {
                queue.from = queue.to;
            }
            for chunk in chunks {
                queue.from = chunk.first;
                if chunk.end() > floor && chunk.last_ms >= before_ms {
                    break 'queue;
                }
                if step.writes.len() >= CHUNKS_MAX || pack_bytes >= PACK_BYTES_MAX {
                    step.next = Some(key);
                    break 'queue;
                }
                queue.from = chunk.end();
                let chunk_key = key.chunk_key(chunk.end());
                step.writes
                    .push(Write::delete(table::ARCHIVE_CHUNKS, chunk_key));
                let pack = match packs.entry(chunk.pack) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(new) => {
                        let row = rows::pack(state, chunk.pack)?.unwrap_or_default();
                        pack_bytes += archive::Row::encoded_len(&row);
                        new.insert(row)
                    }
                };
                debug_assert!(pack.live > 0, "a pack counts its chunks");
                pack.live = pack.live.saturating_sub(1);
            }
            page = 64;
        }
        if name.is_none() && queue.from == queue.to {
            step.writes
                .push(Write::delete(table::ARCHIVE, key.row_key()));
        } else if queue.from != first {
            step.writes.push(rows::put(key.row_key(), &queue));
        }
        if step.writes.len() >= CHUNKS_MAX {
            step.next = Some(key);
        }
        if step.next.is_some() {
            break;
        }
    }
    for (id, pack) in packs {
        if pack.live == 0 {
            let key = rows::dead_key(now_ms, id);
            step.writes.push(Write::put(table::ARCHIVE_DEAD, key, []));
        }
        step.writes.push(rows::put_pack(id, &pack));
    }
    Ok(step)
}

/// Deletes at most `max` rows of deleted topics, and IDs that were assigned after a deletion.
pub(super) fn leftovers(state: &State, max: usize) -> Result<Vec<Write>> {
    let topics = rows::topics(state)?;
    let rows = [archive::FLOORS, archive::RETENTIONS].map(|it| state.archive_rows(it));
    let is_void =
        |key: &Vec<u8>| QueueKey::of_key(key).is_none_or(|it| !topics.contains_key(&it.topic));
    let void = (rows.concat().into_iter().map(|(key, _)| key)).filter(is_void);
    let names = topics.values().filter(|name| state.topic(name).is_none());
    let keys = void.chain(names.map(|name| archive::topic_key(name)));
    let deletions = keys.map(|key| Write::delete(table::ARCHIVE, key));
    Ok(deletions.take(max).collect())
}
