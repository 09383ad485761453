//! The continuous backup has only committed bytes, and each checkpoint has its parts and all of the
//! log since its start.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftmq_archive::backup::{LogObject, Object};
use raftmq_archive::pack::unblock;

use crate::archive::ledger::Ledger;
use crate::history::Check;
use crate::violation;

/// To be called with each object that has arrived, or at the latest at the end.
pub fn uploaded(ledger: &Ledger, name: &str, content: &Bytes) -> Check {
    let prefix = name.split('/').next().unwrap_or_default();
    let Some(Object::Log(LogObject { start, end, .. })) = Object::of_name(prefix, name) else {
        return Ok(());
    };
    let entries = ledger.entries.range(start..end);
    let committed: Vec<u8> = entries.flat_map(|(_, raw)| raw).copied().collect();
    let block = content.strip_prefix(b"RMQBACK1").unwrap_or_default();
    match unblock(&content.slice_ref(block)) {
        Ok(found) if found == committed => Ok(()),
        _ => violation!("complete_backup", "{name} is not the committed log"),
    }
}

/// Once the faults are over: the backup of this generation reaches a position.
pub fn check(
    bucket: &BTreeMap<String, Bytes>,
    prefix: &str,
    generation: u64,
    position: u64,
) -> Check {
    let objects = bucket.keys().filter_map(|it| Object::of_name(prefix, it));
    let objects: Vec<_> = objects.collect();
    let mut checkpoints = 0;
    for object in &objects {
        let Object::Manifest(checkpoint) = object else {
            continue;
        };
        let (id, mut reached) = (checkpoint.id, checkpoint.start);
        if id.series.generation() != generation {
            continue;
        }
        // The names sort by the start.
        for object in &objects {
            match object {
                Object::Log(log) if log.series == id.series && log.start <= reached => {
                    reached = reached.max(log.end);
                }
                _ => {}
            }
        }
        let has_parts = (0..checkpoint.parts).all(|nth| objects.contains(&Object::Part(id, nth)));
        if !has_parts || reached < position.max(checkpoint.end) {
            return violation!(
                "complete_backup",
                "{checkpoint:?} has its parts: {has_parts}; its log ends at {reached}, not {position}"
            );
        }
        checkpoints += 1;
    }
    match checkpoints {
        0 => violation!("complete_backup", "there is no checkpoint"),
        _ => Ok(()),
    }
}
