//! Names the offsets that a trim after the fork has removed, and that the archive lacks.

use raftmq_proto::message::record::RecordRef;
use raftmq_store::State;
use serde_json::{Value, json};

use super::archived::{Archive, chunks};
use super::sort::is_internal;

/// Warns of each range that may have messages after the fork, and returns them as JSON.
pub(super) fn report(state: &State, archive: Option<&Archive<'_>>) -> anyhow::Result<Vec<Value>> {
    let mut all = Vec::new();
    for (topic, id) in crate::all_queues(state).filter(|(topic, _)| !is_internal(topic)) {
        let (min, mut next, mut gaps) = (state.queue_bounds(&topic, id).min, 0, Vec::new());
        if let Some((archive, queue)) = archive.zip(state.archived(&topic, id)) {
            for row in chunks(state, queue.key, queue.offsets.start) {
                let row = row?;
                if row.pack.segment > archive.fork && next < row.first.min(min) {
                    gaps.push(next..row.first.min(min));
                }
                next = row.end();
            }
        }
        gaps.extend((next < min).then_some(next..min));
        for gap in gaps {
            let (first, last) = (gap.start, gap.end - 1);
            if archive.is_some_and(|it| precedes_fork(it, &topic, id, last)) {
                continue;
            }
            crate::warn([format!(
                "offsets {first} to {last} of {topic}, queue {id}, are trimmed and not read from \
                 an archive. Any that were stored after the fork must be sent again by their \
                 producers, unless another member of this region still has them"
            )]);
            all.push(json!({"topic": topic, "queueId": id, "first": first, "last": last}));
        }
    }
    Ok(all)
}

/// False if that is unknown.
fn precedes_fork(archive: &Archive<'_>, topic: &str, queue_id: i32, offset: u64) -> bool {
    let Ok(Some(theirs)) = archive.primary.record(topic, queue_id, offset) else {
        return false;
    };
    RecordRef::parse(&theirs).is_ok_and(|it| it.physical_offset() < archive.fork)
}
