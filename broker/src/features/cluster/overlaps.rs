//! Narrows the [fork](super::forks) at the cut of an adoption to the offsets that are in doubt.
//!
//! Until it is sealed, the source still appends to its queues and serves consumers with an outdated
//! route. A queue's *overlap* is the range of offsets that it has gained there in that time. They
//! name other messages here. An offset outside the overlap means the same on both sides, or can only
//! come from this one.

use std::collections::BTreeSet;

use raftmq_proto::command::Op;
use raftmq_store::State;

use crate::base::tables::Table;

/// Key: `topic@queue`. Value: the end of its overlap, as a big-endian `u64`. The key `topic@` has
/// the fork's position instead, and marks a topic whose offsets are all in doubt.
const OVERLAPS: Table<u64> = Table {
    namespace: "raftmq.overlaps",
    encode: |it| it.to_be_bytes().to_vec(),
    decode: |it| Some(u64::from_be_bytes(*it.first_chunk()?)),
};
/// The key of the fork's position.
const FORK: &str = "fork";
/// The key that exists once all overlaps are stored. Until then, none has an end.
const MEASURED: &str = "measured";

/// The operations that narrow the fork at this position, except in topics that were not copied.
pub(crate) fn narrow(fork: u64, abandoned: &BTreeSet<String>) -> Vec<Op> {
    let rows = abandoned
        .iter()
        .map(|it| OVERLAPS.put(&format!("{it}@"), &fork));
    rows.chain([OVERLAPS.put(FORK, &fork)]).collect()
}

pub(crate) fn is_narrow(state: &State, fork: u64, topic: &str) -> bool {
    OVERLAPS.get(state, FORK) == Some(fork)
        && OVERLAPS.get(state, &format!("{topic}@")) != Some(fork)
}

/// The operations that store the ends of all overlaps. They may be split into entries, in order.
pub(crate) fn measure<'a>(ends: impl Iterator<Item = (&'a str, i32, u64)>) -> Vec<Op> {
    let rows = ends.map(|(topic, id, end)| OVERLAPS.put(&format!("{topic}@{id}"), &end));
    rows.chain([OVERLAPS.put(MEASURED, &1)]).collect()
}

pub(crate) fn are_measured(state: &State) -> bool {
    OVERLAPS.get(state, MEASURED).is_some()
}

/// Whether a fork concerns a consumer at this offset. Below an overlap it does, so that a consumer
/// is known by the time that it enters the overlap.
pub(crate) fn concerns(state: &State, fork: u64, (topic, id): (&str, i32), offset: i64) -> bool {
    !is_narrow(state, fork, topic)
        || !are_measured(state)
        || OVERLAPS
            .get(state, &format!("{topic}@{id}"))
            .is_some_and(|end| offset <= end.cast_signed())
}
