//! The holders inside the broker: the archive and the backup, pending messages, and the lite index.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use raftmq_proto::body::TopicConfig;
use raftmq_proto::{lite, table};

use super::Holders;
use crate::queues;

/// For how long a full disk waits for a lite index that does not advance.
const STALLED_FOR: Duration = Duration::from_secs(10);

/// The first position of the log that each holder needs, if it needs any.
pub(crate) struct Barriers {
    /// Also for the continuous backup.
    pub(crate) archive: Option<u64>,
    pub(crate) pending: Option<u64>,
    pub(crate) lite_index: Option<u64>,
}

impl Holders {
    /// They follow from the replicated state, so they also hold on a follower. Reads the disk.
    pub(crate) fn barriers(&self) -> raftmq_store::Result<Barriers> {
        let state = self.cx.state();
        let mut unindexed = Vec::new();
        for config in state.topics() {
            let (topic, Some(indexed)) = (&config.topic_name, self.indexed(&config)?) else {
                continue;
            };
            for id in 0..=state.last_queue_id(topic).unwrap_or(-1) {
                let first = indexed.get(&id).copied().unwrap_or(0);
                let first = first.max(state.queue_bounds(topic, id).min);
                let units = queues::units(state, topic, id, first, 1)?;
                unindexed.extend(units.first().map(|it| it.physical_offset));
            }
        }
        Ok(Barriers {
            archive: state.archive_barrier()?,
            pending: state.oldest_needed()?,
            lite_index: unindexed.into_iter().min(),
        })
    }

    /// By queue, the first offset that is in no lite topic yet; 0 for a queue that is missing.
    /// `None` unless the topic is a parent. [`raftmq_lite::rows`] describes the rows. Reads the
    /// disk.
    pub(crate) fn indexed(
        &self,
        topic: &TopicConfig,
    ) -> raftmq_store::Result<Option<BTreeMap<i32, u64>>> {
        let state = self.cx.state();
        if !lite::is_parent(topic) || state.feature_level() < table::FEATURE_LEVEL_LITE {
            return Ok(None);
        }
        let key = [topic.topic_name.as_bytes(), &[0]].concat();
        let parent = state.row(table::LITE_IDS, &key)?;
        let Some(id) = parent.as_ref().and_then(|it| it.first_chunk::<8>()) else {
            return Ok(Some(BTreeMap::new()));
        };
        let prefix = [&id[..], b"q"].concat();
        let queues = state.last_queue_id(&topic.topic_name).unwrap_or(-1);
        let queues = usize::try_from(queues).map_or(1, |last| last + 1);
        let mut rows = state.rows(table::LITE_HEADS, &prefix, queues)?;
        rows.retain(|(key, _)| key.starts_with(&prefix));
        let parse = |(key, value): &(Vec<u8>, Vec<u8>)| {
            let queue_id = i32::from_be_bytes(*key.last_chunk()?);
            Some((queue_id, u64::from_be_bytes(*value.first_chunk()?)))
        };
        Ok(Some(rows.iter().filter_map(parse).collect()))
    }
}

/// Limits how long a trim waits for the lite index.
///
/// The index needs room in the log for its own rows, so on a full disk the two could wait for each
/// other forever. The messages that the index then misses are counted for each lite group.
#[derive(Default)]
pub(crate) struct IndexWait {
    /// Where the index has stood on a full disk, and since when.
    stalled: Option<(u64, Instant)>,
}

impl IndexWait {
    /// The index's barrier, unless it has not moved for [`STALLED_FOR`] of a full disk.
    pub(crate) fn barrier(&mut self, at: Option<u64>, is_full: bool, now: Instant) -> Option<u64> {
        self.stalled.take_if(|it| !is_full || Some(it.0) != at);
        if is_full {
            let (_, since) = self.stalled.get_or_insert((at?, now));
            if now.saturating_duration_since(*since) >= STALLED_FOR {
                return None;
            }
        }
        at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stalled_index_on_a_full_disk_is_passed() {
        let (mut wait, mut now) = (IndexWait::default(), Instant::now());
        let mut later = |at, is_full| {
            now += STALLED_FOR;
            wait.barrier(Some(at), is_full, now)
        };
        assert_eq!([later(1, false), later(1, false)], [Some(1); 2]);
        assert_eq!([later(1, true), later(2, true)], [Some(1), Some(2)]);
        assert_eq!([later(2, true), later(2, false)], [None, Some(2)]);
    }
}
