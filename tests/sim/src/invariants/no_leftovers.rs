//! Once the faults and the delays are over, every object has a row, every row has a purpose, and
//! nothing holds back the trims.

use std::collections::{BTreeMap, BTreeSet};

use raftmq_archive::{Memory, rows};
use raftmq_proto::archive::{self, ChunkRow, PackId, QueueKey, Row, Settings};
use raftmq_proto::table;
use raftmq_store::State;

use crate::archive::{PREFIX, QUEUES, TOPICS};
use crate::history::Check;
use crate::violation;

/// What the leader has to reach.
pub struct Goal {
    /// Messages before this position are archived.
    pub position: u64,
    /// The log is trimmed to that position.
    pub is_trimmed: bool,
    /// The short retention and the deletion delay have passed by then.
    pub is_timely: bool,
}

pub fn check(state: &State, bucket: &Memory, goal: &Goal) -> Check {
    match find(state, bucket, goal) {
        Ok(()) => Ok(()),
        Err(what) => violation!("no_leftovers", "{what}"),
    }
}

fn find(state: &State, bucket: &Memory, goal: &Goal) -> Result<(), Box<dyn std::error::Error>> {
    let require = |holds: bool, what: String| if holds { Ok(()) } else { Err(what) };
    let (barrier, start) = (state.archive_barrier()?, state.log_start());
    require(
        barrier.is_none_or(|at| at >= goal.position)
            && (!goal.is_trimmed || start >= goal.position),
        format!(
            "the log begins at {start}, the barrier at {barrier:?}, and not at {}",
            goal.position
        ),
    )?;

    let keys = TOPICS
        .iter()
        .flat_map(|it| (0..QUEUES as i32).map(|id| (it.0, id)));
    let keys: BTreeSet<_> = keys
        .filter_map(|(topic, id)| state.archive_key(topic, id))
        .collect();
    let rows = [archive::QUEUES, archive::FLOORS].map(|it| state.archive_rows(it));
    for key in rows
        .concat()
        .iter()
        .filter_map(|it| QueueKey::of_key(&it.0))
    {
        require(
            keys.contains(&key),
            format!("{key:?} of a deleted topic has a row"),
        )?;
    }
    let mut live = BTreeMap::<PackId, u32>::new();
    for (key, row) in state.rows(table::ARCHIVE_CHUNKS, &[], usize::MAX)? {
        let ((key, end), row) = (
            QueueKey::of_chunk_key(&key).ok_or("a key")?,
            ChunkRow::decode(&*row)?,
        );
        let is_old = goal.is_timely && state.archive_key(TOPICS[1].0, key.queue_id) == Some(key);
        let is_live = keys.contains(&key) && end > state.archive_floor(key) && !is_old;
        require(is_live, format!("{row:?} of {key:?} has not expired"))?;
        *live.entry(row.pack).or_default() += 1;
    }

    let mut packs = BTreeMap::new();
    rows::packs(state, 0, |id, pack| packs.insert(id, pack).is_none())?;
    for (id, pack) in &packs {
        let chunks = live.remove(id).unwrap_or(0);
        let is_right = pack.live == chunks && (chunks > 0 || !goal.is_timely);
        require(is_right, format!("{id:?} has {chunks} chunks: {pack:?}"))?;
    }
    require(live.is_empty(), format!("{live:?} have no row"))?;
    let (totals, bytes) = (
        rows::totals(state)?,
        packs.values().map(|it| u64::from(it.bytes)),
    );
    require(
        (totals.packs, totals.bytes) == (packs.len() as u64, bytes.sum()),
        format!("{totals:?} is not the sum of {packs:?}"),
    )?;

    let Settings { prefix, marker, .. } = rows::settings(state)?.unwrap_or_default();
    let term = state.applied().map_or(0, |it| it.term);
    let (generation, may_move) = (term >> 32, raftmq_raft::era_of(term) > 0);
    require(
        may_move || prefix == PREFIX,
        format!("the group has moved to {prefix} without a takeover or a loss"),
    )?;
    for name in bucket.0.lock().keys() {
        let own = name.strip_prefix(&format!("{prefix}/"));
        let is_known = match own.and_then(|it| it.split('/').next()) {
            // Another site's prefix stays, and a pin only if that site has made it.
            None => may_move && !name.ends_with(&format!("/{prefix}")),
            // The packs of another generation are kept for a salvage.
            Some("pack") => PackId::of_object(name)
                .is_some_and(|id| packs.contains_key(&id) || id.term >> 32 != generation),
            Some("group") => *name == marker || may_move,
            Some("generation" | "backup" | "claim") => true,
            _ => false,
        };
        require(is_known, format!("{name} has no row"))?;
    }
    Ok(())
}
