//! Reading one record by its own checksum, without the entries around it.
//!
//! Invariant: the checksum only ever confirms a record. If it does not match or the read fails,
//! the entries' CRCs decide, and [`holes`](super::holes) finds the bounds of any corruption.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::cached;
use crate::disk::DiskFile;
use crate::error::Result;

use super::segment::Segment;
use super::{CommitLog, Shared};

/// Bytes of a record that are read at once.
const PIECE: u32 = 64 * 1024;
/// Records with at most this between them are verified with one system call, which costs about as
/// much as copying the gap.
const RUN_GAP_MAX: u64 = 4 * 1024;
/// Most bytes of scattered records that are returned as copies. Unlike slices of the map, they take
/// memory for as long as a slow consumer has not read them.
const COPIED_MAX: u64 = 64 * 1024;
/// Records with less than this between them are fetched in one request to the device.
const GAP_MAX: u64 = 32 * 1024;
/// Bytes fetched after records that are that close, as their reader needs most of the log.
const READAHEAD: u64 = 2 * 1024 * 1024;
/// Records that have to be close for that. A producer's batch alone is not enough.
const DENSE_FROM: usize = 8;
/// Linux shortens longer advice to the device's readahead window.
const ADVICE_MAX: u64 = 128 * 1024;

/// Verified records, in the order of the log.
#[derive(Debug, Default)]
pub struct Records {
    /// The bytes of each.
    pub each: Vec<Bytes>,
    /// Whether some are on the heap, and not slices of the mapped log.
    pub has_copies: bool,
}

/// The checksum of a record's bytes. 0 stands for none, which only costs a slower read.
pub(crate) fn checksum(record: &[u8]) -> u32 {
    crc32c::crc32c(record)
}

impl CommitLog {
    /// The first of these ascending records, as many as are in one segment, in the page cache and
    /// intact. Each is a range of the log with its checksum. A record that is not returned has to
    /// be read with [`record_at`](Self::record_at), which knows what to do about it.
    pub(crate) fn cached_records(
        &self,
        records: impl Iterator<Item = (Range<u64>, u32)> + Clone,
        limit: u64,
    ) -> Option<Records> {
        let start = records.clone().next()?.0.start;
        let segment = self.shared().segment(start)?;
        // Trusted records need no read at all.
        let limit = limit.min(segment.end()).min(self.shared().trusted_from());
        let is_checkable = |(record, checksum): &(Range<u64>, u32)| {
            *checksum != 0 && record.end <= limit && record.end - record.start <= PIECE.into()
        };
        let in_segment = |(record, checksum): (Range<u64>, u32)| {
            let start = record.start.checked_sub(segment.start)?;
            Some((start..record.end - segment.start, checksum))
        };
        let records: Vec<_> = records
            .take_while(is_checkable)
            .map_while(in_segment)
            .collect();
        records.first()?;
        self.shared().require_file(&segment).ok()?;
        let file = segment.file_for_records().ok()?;
        let bytes: u64 = records.iter().map(|(it, _)| it.end - it.start).sum();
        let close = records
            .windows(2)
            .filter(|two| run_length(two) == 2)
            .count();
        let has_copies = 2 * close < records.len() && bytes <= COPIED_MAX;
        let each = match has_copies {
            true => copies(&*file, &records, bytes as usize, &segment),
            false => slices(&*file, &records, &segment),
        };
        Some(Records { each, has_copies })
    }

    /// Has the device read these ascending ranges of the log concurrently, without waiting for it.
    pub(crate) fn prefetch(&self, records: impl Iterator<Item = Range<u64>>) {
        for range in plan(records) {
            let Some(segment) = self.shared().segment(range.start) else {
                continue;
            };
            let Ok(file) = segment.file_for_records() else {
                continue;
            };
            let end = range.end.min(segment.end()).min(self.shared().end());
            for from in (range.start..end).step_by(ADVICE_MAX as usize) {
                file.prefetch(from - segment.start, ADVICE_MAX.min(end - from));
            }
        }
    }
}

impl Shared {
    /// Fails unless the record at a position is intact and can be read through the map. The
    /// `pread` comes first, because through the map a bad block would be a signal.
    pub(super) fn readable_record(
        &self,
        segment: &Arc<Segment>,
        position: u64,
        known: Option<(u32, u32)>,
    ) -> Result<()> {
        self.require_file(segment)?;
        if position >= self.trusted_from() {
            return Ok(());
        }
        let known = known.filter(|(_, checksum)| *checksum != 0);
        let is_intact = match known {
            Some((size, checksum)) => read_checksum(segment, position, size) == Some(checksum),
            None => segment.is_verified(position),
        };
        if is_intact {
            return Ok(());
        }
        if cached::is_required() {
            return Err(cached::miss());
        }
        if known.is_some() {
            // The corruption may be newer than the last verification of its window.
            segment.forget_all_verified();
        }
        self.check(segment, position)
    }
}

/// The intact prefix of scattered records, in the buffer in which they were verified. Through the
/// segment's map, each of them would cost a page fault.
fn copies(
    file: &dyn DiskFile,
    records: &[(Range<u64>, u32)],
    bytes: usize,
    segment: &Segment,
) -> Vec<Bytes> {
    let size = |record: &Range<u64>| (record.end - record.start) as usize;
    let ranges: Vec<_> = records.iter().map(|(record, _)| record.clone()).collect();
    let mut buffer = Vec::with_capacity(bytes);
    file.gather_cached(&ranges, segment.size, &mut buffer);
    let mut rest = &buffer[..];
    let intact = records.iter().take_while(|(record, expected)| {
        rest.split_off(..size(record)).map(checksum) == Some(*expected)
    });
    let intact = &records[..intact.count()];
    // The memory budget counts only the records.
    buffer.truncate(intact.iter().map(|(record, _)| size(record)).sum());
    let mut buffer = Bytes::from(buffer.into_boxed_slice());
    intact
        .iter()
        .map(|(record, _)| buffer.split_to(size(record)))
        .collect()
}

/// The intact prefix of these records, as slices of the map.
fn slices(file: &dyn DiskFile, records: &[(Range<u64>, u32)], segment: &Segment) -> Vec<Bytes> {
    let (mut intact, mut buffer) = (Vec::with_capacity(records.len()), Vec::new());
    while let rest @ [(first, _), ..] = &records[intact.len()..] {
        let run = &rest[..run_length(rest)];
        let size = (run[run.len() - 1].0.end - first.start) as usize;
        buffer.resize(buffer.len().max(size), 0);
        if file.read_cached(&mut buffer[..size], first.start).is_err() {
            break;
        }
        for (record, expected) in run {
            let (at, size) = (
                (record.start - first.start) as usize,
                record.end - record.start,
            );
            match segment.slice(record.start, size) {
                Some(slice) if checksum(&buffer[at..][..size as usize]) == *expected => {
                    intact.push(slice);
                }
                _ => return intact,
            }
        }
    }
    intact
}

/// How many of these records are read with one system call; at least the first.
fn run_length(records: &[(Range<u64>, u32)]) -> usize {
    let joins = |pair: &&[(Range<u64>, u32)]| {
        let (before, record) = (&pair[0].0, &pair[1].0);
        (before.end..=before.end + RUN_GAP_MAX).contains(&record.start)
            && record.end <= records[0].0.start + u64::from(PIECE)
    };
    1 + records.windows(2).take_while(joins).count()
}

/// The checksum of what the file has at a record's place; `None` if it cannot be read.
fn read_checksum(segment: &Segment, position: u64, size: u32) -> Option<u32> {
    let file = segment.file_for_records().ok()?;
    let mut buffer = vec![0; size.min(PIECE) as usize];
    let mut checksum = 0;
    for done in (0..size).step_by(PIECE as usize) {
        let piece = &mut buffer[..(size - done).min(PIECE) as usize];
        let offset = position - segment.start + u64::from(done);
        match cached::is_required() {
            true => file.read_cached(piece, offset).ok()?,
            false => file.read_at(piece, offset).ok()?,
        }
        checksum = crc32c::crc32c_append(checksum, piece);
    }
    Some(checksum)
}

/// The ranges to fetch for ascending records. Only a reader whose records are all close gets
/// readahead: for any other, it would fetch other topics' messages.
fn plan(records: impl Iterator<Item = Range<u64>>) -> Vec<Range<u64>> {
    let (mut ranges, mut count) = (Vec::<Range<u64>>::new(), 0);
    for record in records {
        count += 1;
        match ranges.last_mut() {
            Some(last) if record.start < last.end + GAP_MAX => last.end = last.end.max(record.end),
            _ => ranges.push(record),
        }
    }
    if let [dense] = &mut ranges[..]
        && count >= DENSE_FROM
    {
        dense.end += READAHEAD;
    }
    ranges
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::tests::{DIR, by_hand, ignore, message, open};
    use super::*;
    use crate::disk::MemoryDisk;
    use crate::entry::{EntryKind, HEADER, LogId, NewEntry};
    use crate::error::Error;
    use crate::log::segment::file_name;

    /// A reopened log, and position, size and checksum of the record in its second entry.
    fn filled(disk: &MemoryDisk, body_bytes: usize) -> (CommitLog, u64, (u32, u32)) {
        let options = by_hand(1 << 20);
        let log = open(disk, &options).unwrap();
        for index in 0..3 {
            let entry = NewEntry::Fresh {
                id: LogId::new(1, index),
                kind: EntryKind::Data,
                command_len: 0,
                body: message("t", &vec![7; body_bytes]),
            };
            log.append([entry], ignore()).unwrap();
        }
        let entry = log.read(1, 2, None).unwrap().remove(0);
        let record = entry.records_slice();
        let known = (u32::try_from(record.len()).unwrap(), checksum(record));
        let position = entry.position + HEADER as u64;
        drop((entry, log));
        (open(disk, &options).unwrap(), position, known)
    }

    #[test]
    fn no_corrupt_byte_of_a_record_is_served() {
        let path = Path::new(DIR).join(file_name(0));
        let (_, _, (size, _)) = filled(&MemoryDisk::new(), 20);
        for at in 0..u64::from(size) {
            let disk = MemoryDisk::new();
            let (log, position, known) = filled(&disk, 20);
            let read = |known| log.record_at(position, known, u64::MAX);
            // This marks the record's window as verified, which must not count afterwards.
            let intact = read(None).unwrap()[at as usize];
            disk.damage(&path, position + at, &[intact ^ 1]);
            assert!(cached::only(|| read(Some(known))).is_none(), "{at}");
            assert!(matches!(read(Some(known)), Err(Error::Corrupt { .. })));
            assert_eq!(log.holes().len(), 1, "its repair is requested");
        }
    }

    #[test]
    fn a_copy_stays_intact_when_its_file_turns_into_zeros() {
        let disk = MemoryDisk::new();
        let (log, position, (size, sum)) = filled(&disk, 20);
        let read = || log.record_at(position, None, u64::MAX);
        let (slice, copy) = (read().unwrap(), log.copied(position, read).unwrap());
        let zeros = vec![0; size as usize];
        disk.damage(&Path::new(DIR).join(file_name(0)), position, &zeros);
        assert_eq!(slice, zeros);
        assert_eq!(checksum(&copy), sum);
    }

    #[test]
    fn a_bad_block_is_an_error() {
        let disk = MemoryDisk::new();
        let (log, position, known) = filled(&disk, 200_000);
        let read = || log.record_at(position, Some(known), u64::MAX);
        assert!(cached::only(read).unwrap().is_ok());
        disk.lose_block(&Path::new(DIR).join(file_name(0)), position + 150_000);
        assert!(matches!(read(), Err(Error::Corrupt { .. })));
    }

    #[test]
    fn the_entry_decides_without_a_matching_checksum() {
        for checksum in [0, 1] {
            let (log, position, (size, _)) = filled(&MemoryDisk::new(), 20);
            log.shared().forget_verified(log.end_position());
            let read = || log.record_at(position, Some((size, checksum)), u64::MAX);
            assert!(cached::only(read).is_none());
            assert_eq!(read().unwrap().len(), size as usize);
            assert_eq!(log.holes(), []);
        }
    }

    #[test]
    fn cached_records_end_before_a_corrupt_or_uncommitted_one() {
        // In one system call, and in one each.
        for body_bytes in [20, 40_000] {
            require_intact_prefix(body_bytes);
        }
    }

    fn require_intact_prefix(body_bytes: usize) {
        let disk = MemoryDisk::new();
        let (log, position, _) = filled(&disk, body_bytes);
        let entries = log.read(0, 3, None).unwrap();
        let intact: Vec<_> = entries.iter().map(|entry| entry.records()).collect();
        let records = entries.iter().map(|entry| {
            let (start, record) = (entry.position + HEADER as u64, entry.records_slice());
            (start..start + record.len() as u64, checksum(record))
        });
        let records: Vec<_> = records.collect();
        let run = |limit| {
            log.cached_records(records.iter().cloned(), limit)
                .unwrap()
                .each
        };
        assert_eq!(run(u64::MAX), intact);
        assert_eq!(run(records[2].0.end - 1), intact[..2]);
        let flipped = [intact[1][30] ^ 1];
        disk.damage(&Path::new(DIR).join(file_name(0)), position + 30, &flipped);
        assert_eq!(run(u64::MAX), intact[..1]);
    }

    #[test]
    fn scattered_records_are_copied_up_to_a_corrupt_one() {
        let disk = MemoryDisk::new();
        let (log, ..) = filled(&disk, 10_000);
        let entries = log.read(0, 3, None).unwrap();
        let intact = [0, 2].map(|nth| entries[nth].records_slice().to_vec());
        let records = [0, 1].map(|nth| {
            let start = entries[2 * nth].position + HEADER as u64;
            (
                start..start + intact[nth].len() as u64,
                checksum(&intact[nth]),
            )
        });
        let read = || {
            log.cached_records(records.iter().cloned(), u64::MAX)
                .unwrap()
        };
        let before = read();
        let path = Path::new(DIR).join(file_name(0));
        disk.damage(&path, records[1].0.start + 30, &[intact[1][30] ^ 1]);
        assert!(before.has_copies);
        assert_eq!(before.each, intact);
        assert_eq!(read().each, intact[..1]);
    }

    fn records(count: u64, every: u64) -> impl Iterator<Item = Range<u64>> + Clone {
        (0..count).map(move |nth| nth * every..nth * every + 1000)
    }

    #[test]
    fn only_a_dense_reader_gets_readahead() {
        let sparse = records(32, 200_000);
        assert_eq!(plan(sparse.clone()), sparse.collect::<Vec<_>>());
        let only = |records| Vec::from([records]);
        assert_eq!(plan(records(32, 4000)), only(0..125_000 + READAHEAD));
        assert_eq!(plan(records(3, 1000)), only(0..3000));
    }
}
