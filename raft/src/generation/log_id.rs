//! Tells a log from another one that began with the same members.
//!
//! A site that is installed again from its config files has the same first entry, and counts the
//! same terms and indexes. Only the random [ID of its log](table::LOG_ID) differs. Members exchange
//! a checksum of that ID; 0 means that it is unknown.

use raftmq_proto::command::{Command, Op};
use raftmq_proto::table;
use raftmq_store::{EntryKind, State, StoredEntry};

fn checksum(id: &[u8]) -> u32 {
    crc32c::crc32c(id).max(1)
}

/// The ID in the applied state.
pub(super) fn applied(state: &State) -> Option<u32> {
    let row = state.row(table::GROUP, table::LOG_ID).ok()??;
    Some(checksum(&row))
}

/// The ID that an entry writes. After a crash the state may be older than that entry.
pub(super) fn written_by(entry: &StoredEntry) -> Option<u32> {
    if entry.kind != EntryKind::Data {
        return None;
    }
    let ops = Command::decode(entry.command()).ok()?.ops.into_iter();
    let mut writes = ops.flat_map(|op| match op {
        Op::Step(step) => step.writes,
        _ => Vec::new(),
    });
    let write = writes.find(|it| it.table == u32::from(table::GROUP) && it.key == table::LOG_ID);
    Some(checksum(&write?.value?))
}
