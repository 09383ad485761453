//! Tells a torn write from corruption, beyond the [flush mark](super::flush_mark).
//!
//! A disk writes a sector completely or not at all, and only zeros follow the log. So an entry
//! whose write was interrupted has a sector of zeros. Flushes are confirmed in order, so neither
//! that entry nor a later one was acknowledged with `SYNC_FLUSH`.
//!
//! The test errs only if an acknowledged entry beyond the mark is corrupt and also has a sector of
//! zeros, whether its own or from the damage.

use std::sync::Arc;

use raftmq_proto::command::Command;
use raftmq_proto::message::record;

use crate::entry::{HEADER, Header};
use crate::error::Result;

use super::holes::Hole;
use super::reader::Reader;
use super::segment::{At, Segment};

/// The smallest unit that any disk writes atomically.
const SECTOR: usize = 512;

/// Whether the bytes at `position`, where the log does not continue, are a torn write.
pub(super) fn is_torn(segment: &Arc<Segment>, position: u64) -> Result<bool> {
    let mut reader = Reader::new(segment.clone())?;
    let header = reader.header(position).ok();
    // Without a header, nothing tells how far the entry reaches.
    let size = header.map_or(HEADER, |header| header.size as usize);
    let bytes = reader.bytes(position, size + SECTOR)?;
    let entry = bytes.get(..size).unwrap_or(&bytes);
    // The reader takes a block that it cannot read for zeros.
    if reader.unreadable.is_some() || header.is_some_and(|header| is_complete(header, entry)) {
        return Ok(false);
    }
    let padding = header.map_or(0..0, |header| {
        let end = HEADER + header.command_len as usize;
        let command = entry.get(HEADER..end).unwrap_or_default();
        end - Command::zero_padding(command)..end
    });
    // The first sector also holds the end of the entry before.
    let skipped = (position - segment.start) as usize % SECTOR;
    let mut from = 0;
    while from < entry.len() {
        let to = (from + SECTOR - (skipped + from) % SECTOR).min(bytes.len());
        let is_padding = padding.contains(&from) && to.min(size) <= padding.end;
        if !is_padding && bytes[from..to].iter().all(|byte| *byte == 0) {
            return Ok(true);
        }
        from = to;
    }
    Ok(false)
}

/// Whether all of an entry was written. A corrupt size can reach into the zeros after the log, so
/// the size is taken from the records.
fn is_complete(header: Header, entry: &[u8]) -> bool {
    let command_end = HEADER + header.command_len as usize;
    let records = record::records(entry.get(command_end..).unwrap_or_default());
    let records = records.map_while(|record| Some(record.ok()?.as_bytes().len()));
    let size = command_end + records.sum::<usize>();
    let body = entry.get(HEADER..size).unwrap_or_default();
    let size = size as u32;
    Header { size, ..header }.compute_crc(body) == header.crc
}

/// Whether a segment was closed by its end marker at `position`, with nothing else after it.
pub(super) fn is_closed_at(segment: &Arc<Segment>, position: u64) -> Result<bool> {
    let mut reader = Reader::new(segment.clone())?;
    let has_marker = position + 8 <= segment.end() && matches!(reader.at(position)?, At::End);
    Ok(has_marker && reader.is_zero(position + 8)?)
}

/// The flush mark of a log that ends at `end`. It stays before a torn hole, so that the next start
/// judges that hole in the same way.
pub(super) fn mark_of(holes: &[Hole], end: u64) -> u64 {
    let first = holes.iter().find(|hole| hole.torn);
    first.map_or(end, |hole| hole.position)
}

#[cfg(test)]
mod tests;
