//! Puts the records of a segment's chunks, which are sorted by queue, back into log order.
//!
//! Every queue may have a chunk that spans the segment, so a merge would hold all of it. Instead,
//! one window of positions is held at a time, and a chunk is fetched once per window it touches.

use raftmq_archive::pack::Chunk;
use raftmq_proto::message::record::RecordRef;

/// The positions whose records are in memory together.
pub(super) const WINDOW: u64 = 64 << 20;

/// Visits the records from the position `from` on. `fetch` is also told the position below which
/// all have been visited.
pub(super) fn in_log_order<C>(
    chunks: &[C],
    from: u64,
    window: u64,
    mut fetch: impl FnMut(&C, u64) -> anyhow::Result<Chunk>,
    mut visit: impl FnMut(RecordRef<'_>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    // No chunk has an unvisited record below its entry.
    let mut nexts = vec![Some(from); chunks.len()];
    while let Some(start) = nexts.iter().flatten().min().copied() {
        let (end, mut bytes, mut places) = (start.saturating_add(window), Vec::new(), Vec::new());
        for (chunk, next) in chunks.iter().zip(&mut nexts) {
            if next.take_if(|next| *next < end).is_none() {
                continue;
            }
            for record in fetch(chunk, start)?.records() {
                let at = record.physical_offset();
                if at >= end {
                    *next = Some(at);
                    break;
                }
                if at >= start {
                    places.push((at, bytes.len()));
                    bytes.extend_from_slice(record.as_bytes());
                }
            }
        }
        places.sort_unstable();
        for (_, place) in places {
            visit(RecordRef::parse(&bytes[place..])?)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use raftmq_proto::archive::ChunkRow;
    use raftmq_proto::message::record::{self, NewRecord};

    use super::*;

    fn chunk(positions: &[u64]) -> Chunk {
        let mut records = Vec::new();
        for (offset, at) in (0..).zip(positions) {
            let mut bytes = BytesMut::new();
            let record = NewRecord::new(([127, 0, 0, 1], 1).into(), "t", b"x");
            record.encode(&mut bytes).unwrap();
            record::stamp_queue_offset(&mut bytes, offset);
            record::stamp_physical_offset(&mut bytes, *at);
            records.extend(bytes);
        }
        let row = ChunkRow {
            count: positions.len() as u32,
            ..ChunkRow::default()
        };
        Chunk::decode(&raftmq_archive::pack::block(&records), 0, &row).unwrap()
    }

    #[test]
    fn every_window_gives_the_same_order() {
        let chunks: [&[u64]; 3] = [&[100, 400, 900], &[0, 200, 300], &[500, 5000]];
        for window in [1, 100, 250, 10_000] {
            let mut seen = Vec::new();
            let visit = |record: RecordRef<'_>| {
                seen.push(record.physical_offset());
                Ok(())
            };
            in_log_order(&chunks, 100, window, |it, _| Ok(chunk(it)), visit).unwrap();
            assert_eq!(seen, [100, 200, 300, 400, 500, 900, 5000], "{window}");
        }
    }
}
