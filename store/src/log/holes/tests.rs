//! Damage that is found, kept from readers and repaired.

use std::path::Path;
use std::sync::atomic::AtomicUsize;

use bytes::{Bytes, BytesMut};
use proptest::prelude::*;

use super::super::tests::{DIR, append, by_hand, ignore, message, open, raws};
use super::*;
use crate::disk::{Fault, MemoryDisk, Operation};
use crate::entry::{EntryKind, HEADER, Header, LogId, NewEntry, verify};
use crate::log::ScrubCursor;
use crate::log::segment::file_name;

const SEGMENT: u64 = 4096;

fn copies(log: &CommitLog) -> Vec<Bytes> {
    raws(log)
        .iter()
        .map(|raw| Bytes::copy_from_slice(raw))
        .collect()
}

fn flip(disk: &MemoryDisk, position: u64) {
    let path = Path::new(DIR).join(file_name(position / SEGMENT * SEGMENT));
    let offset = position % SEGMENT;
    let byte = disk.content(&path).unwrap()[offset as usize];
    disk.damage(&path, offset, &[byte ^ 0x10]);
}

/// A log of thirty flushed entries, three to a segment, and a copy of their bytes.
fn filled(disk: &MemoryDisk) -> (CommitLog, Vec<Bytes>) {
    let log = open(disk, &by_hand(SEGMENT)).unwrap();
    for term in 1..11 {
        append(&log, term, &[1000, 900, 1200]).unwrap();
    }
    log.sync().unwrap();
    let model = copies(&log);
    (log, model)
}

fn scrub(log: &CommitLog) -> Vec<Hole> {
    let mut cursor = ScrubCursor::default();
    let mut holes = Vec::new();
    let mut bytes = 0;
    loop {
        let step = log.scrub(&mut cursor, 3000).unwrap();
        holes.extend(step.holes);
        bytes += step.bytes;
        if step.finished {
            assert_eq!(bytes, log.flushed_position() - log.min_position());
            return holes;
        }
        assert!(step.bytes > 0);
    }
}

#[test]
fn scrub_restores_a_blank_end_of_any_length() {
    for left in 1..=9 {
        let disk = MemoryDisk::new();
        let log = open(&disk, &by_hand(SEGMENT)).unwrap();
        append(&log, 1, &[100]).unwrap();
        let overhead = copies(&log)[0].len() - 100;
        let rest = SEGMENT as usize - 100 - 2 * overhead - left;
        append(&log, 1, &[rest, 100]).unwrap();
        log.sync().unwrap();
        let filled_to = verify(&copies(&log)[1]).unwrap().end();
        assert_eq!(filled_to, SEGMENT - left as u64);
        let path = Path::new(DIR).join(file_name(0));
        let intact = disk.content(&path).unwrap();
        for position in filled_to..SEGMENT {
            flip(&disk, position);
            assert_eq!(scrub(&log), []);
            assert!(disk.content(&path).unwrap() == intact, "{position}, {left}");
        }
    }
}

/// A scrub finds a damaged byte anywhere in an entry or a blank end. A repair restores the entry; a
/// blank end is restored at once.
#[test]
fn scrub_finds_every_byte() {
    let disk = MemoryDisk::new();
    let (log, model) = filled(&disk);
    drop(log);
    let log = open(&disk, &by_hand(SEGMENT)).unwrap();
    assert_eq!(scrub(&log), []);
    let heard = Arc::new(AtomicUsize::new(0));
    let h = heard.clone();
    log.on_hole(move |_| {
        h.fetch_add(1, Ordering::Relaxed);
    });
    let second = verify(&model[4]).unwrap();
    let last = verify(&model[5]).unwrap();
    let positions = (second.position..last.end() + 8).step_by(13);
    let mut count = 0;
    let blank = (last.end()..last.end() + 8).chain([last.end() + 100, 2 * SEGMENT - 1]);
    for position in positions.chain(blank) {
        flip(&disk, position);
        let found = scrub(&log);
        if position < last.end() {
            count += 1;
            let index = if position < second.end() { 4 } else { 5 };
            assert_eq!(found.len(), 1, "{position}");
            assert_eq!(
                (found[0].first_index, found[0].next_index),
                (index, index + 1)
            );
            assert_eq!(
                found[0].end,
                found[0].position
                    + model[index as usize].len() as u64
                    + if index == 5 {
                        2 * SEGMENT - last.end()
                    } else {
                        0
                    }
            );
            assert!(found[0].flushed);
            assert_eq!(scrub(&log), [], "it is known");
            assert!(matches!(
                log.read(index, index + 1, None),
                Err(Error::Corrupt { .. })
            ));
            assert_eq!(
                log.repair(&found[0], &model[index as usize..][..1])
                    .unwrap(),
                None
            );
        }
        assert_eq!(log.holes(), []);
        assert_eq!(raws(&log), model);
        assert_eq!(scrub(&log), []);
    }
    assert_eq!(heard.load(Ordering::Relaxed), count);
}

/// A repair begins at each read of a search in turn.
#[test]
#[allow(clippy::disallowed_methods, reason = "a slow read, outside a runtime")]
fn a_search_does_not_bring_a_repaired_hole_back() {
    for nth in 0.. {
        let disk = MemoryDisk::new();
        let (log, model) = filled(&disk);
        flip(&disk, verify(&model[5]).unwrap().end() - 1);
        let segment = log.shared().segment(SEGMENT).unwrap();
        let hole = log.shared().examine(&segment).unwrap().remove(0);
        let (begin, begun) = std::sync::mpsc::channel();
        let mut reads = 0..;
        disk.set_rule(move |operation, _| {
            let begin = begin.clone();
            (operation == Operation::Read && reads.next() == Some(nth)).then(|| {
                Fault::After(Box::new(move || {
                    begin.send(()).unwrap();
                    std::thread::sleep(std::time::Duration::from_millis(50));
                }))
            })
        });
        let other = log.clone();
        let repair = move || {
            begun
                .recv()
                .map(|()| other.repair(&hole, &model[5..6]).unwrap())
        };
        let repair = std::thread::spawn(repair);
        log.shared().examine(&segment).unwrap();
        disk.clear_rule();
        if repair.join().unwrap().is_err() {
            assert!(nth > 1, "the search has only {nth} reads");
            return;
        }
        assert_eq!(log.holes(), [], "read {nth}");
    }
}

#[test]
fn a_search_does_not_bring_a_purged_hole_back() {
    let disk = MemoryDisk::new();
    let (log, model) = filled(&disk);
    flip(&disk, verify(&model[1]).unwrap().end() - 1);
    let shared = log.shared();
    let generation = shared.holes.generation.load(Ordering::Acquire);
    let found = shared.examine(&shared.segment(0).unwrap()).unwrap();
    assert_eq!(found.len(), 1);
    assert!(log.purge(10).unwrap() > 0);
    shared.holes.note(shared, generation, &found).unwrap();
    assert_eq!(log.holes(), []);
}

/// Reading old segments leaves none of their files open.
#[test]
fn readers_close_their_files() {
    let dir = tempfile::tempdir().unwrap();
    let options = crate::LogOptions {
        dir: dir.path().to_path_buf(),
        ..by_hand(SEGMENT)
    };
    let log = CommitLog::open(Arc::new(crate::disk::RealDisk), options).unwrap();
    append(&log, 1, &[1000; 60]).unwrap();
    log.flush().unwrap();
    assert_eq!(log.stats().segments, 20);
    assert_eq!(scrub(&log), []);
    let links = std::fs::read_dir("/proc/self/fd").unwrap();
    let links = links.filter_map(|link| std::fs::read_link(link.ok()?.path()).ok());
    let open: Vec<_> = links.filter(|path| path.starts_with(dir.path())).collect();
    // The files `base` and `checkpoint`, and the segment that is written, once for each flush.
    assert!(open.len() <= 2 + crate::log::syncs::SYNCS_MAX, "{open:?}");
}

/// A repair accepts only the entries of the hole: all of them or the first ones.
#[test]
fn repair_checks_what_it_is_given() {
    let disk = MemoryDisk::new();
    let (log, model) = filled(&disk);
    drop(log);
    // From the middle of the second segment to the middle of the fourth.
    for raw in &model[4..=10] {
        flip(&disk, verify(raw).unwrap().position + 30);
    }
    let log = open(&disk, &by_hand(SEGMENT)).unwrap();
    let hole = match log.holes().as_slice() {
        [hole] => hole.clone(),
        [] => scrub(&log).remove(0),
        more => panic!("{more:?}"),
    };
    assert_eq!((hole.first_index, hole.next_index), (4, 11));
    let mut damaged = model[4].to_vec();
    damaged[100] ^= 1;
    for wrong in [
        vec![Bytes::from(damaged)],
        model[5..11].to_vec(),
        model[3..11].to_vec(),
        model[4..12].to_vec(),
        vec![model[4].clone(), model[6].clone()],
    ] {
        let refused = log.repair(&hole, &wrong);
        assert!(
            matches!(refused, Err(Error::Malformed { .. })),
            "{refused:?}"
        );
        assert_eq!(log.holes(), std::slice::from_ref(&hole));
    }
    // Good entries around the hole are readable all the while.
    for index in (0..4).chain(11..30) {
        assert_eq!(
            log.read(index, index + 1, None).unwrap()[0].raw,
            model[index as usize]
        );
    }
    let left = log.repair(&hole, &model[4..6]).unwrap().unwrap();
    assert_eq!((left.first_index, left.next_index), (6, 11));
    assert!(log.repair(&hole, &model[4..11]).is_err(), "it has changed");
    assert_eq!(raws_of(&log, 0..6), model[..6]);
    let left = log.repair(&left, &model[6..9]).unwrap().unwrap();
    assert_eq!(log.repair(&left, &model[9..11]).unwrap(), None);
    assert_eq!(raws(&log), model);
    drop(log);
    let log = open(&disk, &by_hand(SEGMENT)).unwrap();
    assert_eq!((raws(&log), scrub(&log)), (model, vec![]));
}

fn raws_of(log: &CommitLog, range: std::ops::Range<u64>) -> Vec<Bytes> {
    let entries = log.read(range.start, range.end, None).unwrap();
    entries.into_iter().map(|entry| entry.raw).collect()
}

/// If the last entry is damaged while the log is closed, the checkpoint still knows that it was
/// there.
#[test]
fn last_entry() {
    let disk = MemoryDisk::new();
    let (log, model) = filled(&disk);
    drop(log);
    let last = verify(&model[29]).unwrap();
    flip(&disk, last.position + 70);
    let log = open(&disk, &by_hand(SEGMENT)).unwrap();
    assert_eq!(log.last(), Some(last.id));
    let hole = log.holes().remove(0);
    assert_eq!(
        (hole.first_index, hole.next_index, hole.end),
        (29, 30, last.end())
    );
    // Appends go on behind the hole.
    append(&log, 11, &[10]).unwrap();
    assert!(log.read(29, 31, None).is_err());
    log.read(30, 31, None).unwrap();
    log.repair(&hole, &model[29..]).unwrap();
    log.read(29, 31, None).unwrap();
    log.flush().unwrap();
    assert_eq!(scrub(&log), []);
    // If no member has the entry, the log is truncated before it.
    flip(&disk, last.position + 70);
    let hole = scrub(&log).remove(0);
    log.truncate_hole(&hole).unwrap();
    assert_eq!((log.next_index(), log.holes()), (29, vec![]));
    assert_eq!(raws(&log), model[..29]);
}

/// Entries without a body, back to back, as a client may have them in a message that is stored at this
/// position.
fn look_alikes(mut position: u64, first: u64, count: u64) -> Vec<u8> {
    let mut prev_crc = 7;
    let mut bytes = Vec::new();
    for index in first..first + count {
        let mut header = Header {
            size: HEADER as u32,
            id: LogId::new(1, index),
            position,
            kind: EntryKind::Blank,
            prev_crc,
            crc: 0,
            command_len: 0,
        };
        header.crc = header.compute_crc(&[]);
        prev_crc = header.crc;
        position = header.end();
        bytes.extend(header.encode());
    }
    bytes
}

/// Appends an entry of so many bytes that has `count` look-alikes in it, the first one with the index
/// `first`.
fn append_with(log: &CommitLog, size: usize, at: usize, first: u64, count: u64) {
    let place = log.place(log.end_position(), (HEADER + size) as u64);
    let others = look_alikes(place + (HEADER + at) as u64, first, count);
    let mut body = BytesMut::from(&vec![9; size][..]);
    body[at..at + others.len()].copy_from_slice(&others);
    let entry = NewEntry::Fresh {
        id: LogId::new(1, log.next_index()),
        kind: EntryKind::Membership,
        command_len: size as u32,
        body,
    };
    log.append([entry], ignore()).unwrap();
}

/// Damages bytes of one entry, and expects that exactly this entry is missing then.
fn damage_one(disk: &MemoryDisk, log: CommitLog, index: usize, damaged: std::ops::Range<usize>) {
    let segment = log.options().segment_bytes;
    let model = copies(&log);
    let disk = disk.kill();
    drop(log);
    let position = verify(&model[index]).unwrap().position;
    let path = Path::new(DIR).join(file_name(position / segment * segment));
    let bytes: Vec<u8> = model[index][damaged.clone()]
        .iter()
        .map(|b| b ^ 2)
        .collect();
    disk.damage(&path, position % segment + damaged.start as u64, &bytes);
    let log = open(&disk, &by_hand(segment)).unwrap();
    let holes = scrub_all(&log);
    assert_eq!(holes.len(), usize::from(!damaged.is_empty()));
    for hole in &holes {
        let missing = (hole.first_index, hole.next_index);
        assert_eq!(missing, (index as u64, index as u64 + 1));
        log.repair(hole, &model[index..=index]).unwrap();
    }
    assert_eq!(raws(&log), model);
}

/// Messages that look like entries are not taken for entries, wherever the real entry around them is
/// damaged, its header included.
#[test]
fn messages_that_look_like_entries() {
    let bytes = [0, 5, 12, 30, 41, 46, 200, 700].map(|at| at..at + 1);
    for damaged in bytes.into_iter().chain([0..0, 0..HEADER, 0..400, 40..300]) {
        for first in [2, 3] {
            for behind in [&[10, 300, 300][..], &[10], &[4000; 300]] {
                let disk = MemoryDisk::new();
                let log = open(&disk, &by_hand(1 << 20)).unwrap();
                append(&log, 1, &[300]).unwrap();
                append_with(&log, 2000, 500, first, 6);
                append(&log, 1, behind).unwrap();
                damage_one(&disk, log, 1, damaged.clone());
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    /// The same, with any entries and any damage of one of them.
    #[test]
    fn any_entries_with_look_alikes(
        entries in prop::collection::vec((300..1500usize, 0..5u64, 0..9u64, 0..60usize), 3..20),
        index in any::<prop::sample::Index>(),
        from in any::<prop::sample::Index>(),
        count in prop_oneof![Just(1usize), 1..1500usize],
        segment in prop_oneof![Just(4096u64), Just(1 << 16)],
    ) {
        let disk = MemoryDisk::new();
        let log = open(&disk, &by_hand(segment)).unwrap();
        for (nth, (size, count, first, at)) in (0..).zip(&entries) {
            append_with(&log, *size, *at, (nth + first).saturating_sub(2), *count);
        }
        let index = index.index(entries.len() - 1);
        let size = HEADER + entries[index].0;
        let from = from.index(size);
        damage_one(&disk, log, index, from..size.min(from + count));
    }
}

/// If a power cut took many blocks, the rest of the log is not searched anew for each of them.
#[test]
fn many_holes_take_one_search() {
    const LARGE: u64 = 4 << 20;
    let disk = MemoryDisk::new();
    let log = open(&disk, &by_hand(LARGE)).unwrap();
    append(&log, 1, &[4000; 900]).unwrap();
    let model = copies(&log);
    let disk = disk.kill();
    drop(log);
    for raw in model.iter().skip(5).step_by(9) {
        let position = verify(raw).unwrap().position;
        disk.damage(&Path::new(DIR).join(file_name(0)), position, &[0; HEADER]);
    }
    let reads = Arc::new(AtomicUsize::new(0));
    let count = reads.clone();
    disk.set_rule(move |operation, _| {
        count.fetch_add(usize::from(operation == Operation::Read), Ordering::Relaxed);
        None
    });
    let log = open(&disk, &by_hand(LARGE)).unwrap();
    let missing: Vec<u64> = log.holes().iter().map(|hole| hole.first_index).collect();
    assert_eq!(missing, (5..900).step_by(9).collect::<Vec<_>>());
    let reads = reads.load(Ordering::Relaxed);
    assert!(reads < 1000, "{reads} reads");
}

fn scrub_all(log: &CommitLog) -> Vec<Hole> {
    log.scrub(&mut ScrubCursor::default(), u64::MAX).unwrap();
    log.holes()
}

/// Records of a damaged entry are not served; all others are.
#[test]
fn records_are_verified() {
    let disk = MemoryDisk::new();
    let log = open(&disk, &by_hand(1 << 20)).unwrap();
    let mut offsets = Vec::new();
    for index in 0..600u64 {
        let mut body = BytesMut::new();
        for n in 0..1 + index % 3 {
            offsets.push((
                index,
                log.end_position() + HEADER as u64 + body.len() as u64,
            ));
            body.extend_from_slice(&message(
                "t",
                &vec![n as u8; 400 + (index as usize * 7) % 900],
            ));
        }
        let size = (HEADER + body.len()) as u64;
        if log.end_position() % (1 << 20) + size > 1 << 20 {
            // The entry does not fit into this segment: it goes to the start of the next one.
            let start = log.end_position().next_multiple_of(1 << 20);
            let mut at = start + HEADER as u64;
            for (_, offset) in offsets.iter_mut().filter(|(of, _)| *of == index) {
                *offset = at;
                at += size - HEADER as u64;
            }
            offsets.retain(|(of, offset)| *of != index || *offset == start + HEADER as u64);
        }
        let entry = NewEntry::Fresh {
            id: LogId::new(1, index),
            kind: EntryKind::Data,
            command_len: 0,
            body,
        };
        log.append([entry], ignore()).unwrap();
    }
    log.sync().unwrap();
    let end = log.end_position();
    let model = copies(&log);
    let records: Vec<Bytes> = offsets
        .iter()
        .map(|(_, offset)| Bytes::copy_from_slice(&log.record_at(*offset, None, end).unwrap()))
        .collect();
    drop(log);
    for damaged in [0usize, 1, 77, 300, 597, 599] {
        let log = open(&disk, &by_hand(1 << 20)).unwrap();
        let header = verify(&model[damaged]).unwrap();
        let path = Path::new(DIR).join(file_name(header.position >> 20 << 20));
        let offset = header.position % (1 << 20) + 300;
        let byte = disk.content(&path).unwrap()[offset as usize];
        disk.damage(&path, offset, &[byte ^ 1]);
        for round in 0..2 {
            for ((index, offset), expected) in offsets.iter().zip(&records) {
                match log.record_at(*offset, None, end) {
                    Ok(record) => {
                        assert_ne!(*index, damaged as u64);
                        assert_eq!(record, expected, "{round}");
                    }
                    Err(Error::Corrupt { .. }) => assert_eq!(*index, damaged as u64),
                    Err(error) => panic!("{error}"),
                }
            }
        }
        let holes = log.holes();
        assert_eq!(holes.len(), 1);
        log.repair(&holes[0], &model[damaged..=damaged]).unwrap();
        for ((_, offset), expected) in offsets.iter().zip(&records) {
            assert_eq!(log.record_at(*offset, None, end).unwrap(), expected);
        }
        assert!(matches!(
            log.record_at(5, None, end),
            Err(Error::NoRecord { .. })
        ));
    }
}

/// If the log goes on behind bytes that the device cannot read, they are a hole. If the log may end
/// there, it is not opened.
#[test]
fn unreadable_blocks() {
    let disk = MemoryDisk::new();
    let (log, model) = filled(&disk);
    drop(log);
    let path = Path::new(DIR).join(file_name(2 * SEGMENT));
    let bad = path.clone();
    disk.set_rule(move |operation, path| {
        (operation == Operation::Read && path == bad).then_some(Fault::Errno(libc::EIO))
    });
    // Opening fails already at the size of the file, as `MemoryDisk` counts that as a read.
    assert!(open(&disk, &by_hand(SEGMENT)).is_err());
    disk.clear_rule();
    let log = open(&disk, &by_hand(SEGMENT)).unwrap();
    let bad = path.clone();
    disk.set_rule(move |operation, path| {
        (operation == Operation::Read && path == bad).then_some(Fault::Errno(libc::EIO))
    });
    let holes = scrub(&log);
    disk.clear_rule();
    assert_eq!(holes.len(), 1);
    assert_eq!(
        (&holes[0].path, holes[0].first_index, holes[0].next_index),
        (&path, 6, 9)
    );
    log.repair(&holes[0], &model[6..9]).unwrap();
    assert_eq!(raws(&log), model);
}

/// Entries in a block that the device cannot read are repaired, also if the block has several of
/// them, or they come in pieces. Those in the blocks beside it are still good.
#[test]
fn unreadable_blocks_are_repaired() {
    const BLOCK: u64 = 4096;
    for pieces in [1, 2, 100] {
        let disk = MemoryDisk::new();
        let log = open(&disk, &by_hand(64 << 10)).unwrap();
        append(&log, 1, &[700; 200]).unwrap();
        log.sync().unwrap();
        let model = copies(&log);
        drop(log);
        let log = open(&disk, &by_hand(64 << 10)).unwrap();
        let lost = 5 * BLOCK..6 * BLOCK;
        disk.lose_block(&Path::new(DIR).join(file_name(0)), lost.start);
        let holes = scrub_all(&log);
        assert_eq!(holes.len(), 1);
        let mut hole = holes[0].clone();
        let is_lost = |raw: &&Bytes| {
            let header = verify(raw).unwrap();
            header.position < lost.end && lost.start < header.end()
        };
        let missing: Vec<Bytes> = model.iter().filter(is_lost).cloned().collect();
        assert_eq!(hole.next_index - hole.first_index, missing.len() as u64);
        for some in missing.chunks(missing.len().div_ceil(pieces)) {
            match log.repair(&hole, some).unwrap() {
                Some(left) => hole = left,
                None => assert_eq!(log.holes(), []),
            }
        }
        assert_eq!(raws(&log), model);
        assert_eq!(scrub_all(&log), []);
    }
}

/// A process that was killed left a block that the device cannot read, behind the last checkpoint. The
/// log opens, and the block is repaired.
#[test]
fn an_unreadable_block_does_not_keep_a_log_from_opening() {
    let disk = MemoryDisk::new();
    let log = open(&disk, &by_hand(64 << 10)).unwrap();
    append(&log, 1, &[700; 50]).unwrap();
    log.flush().unwrap();
    let model = copies(&log);
    let disk = disk.kill();
    drop(log);
    disk.lose_block(&Path::new(DIR).join(file_name(0)), 9000);
    let log = open(&disk, &by_hand(64 << 10)).unwrap();
    let hole = log.holes().remove(0);
    let missing = &model[hole.first_index as usize..hole.next_index as usize];
    assert_eq!(log.repair(&hole, missing).unwrap(), None);
    assert_eq!((raws(&log), log.holes()), (model, vec![]));
}

/// Bytes that the device cannot read are an error for other members, too, not a signal that ends
/// this process: when entries are read by index, as a leader sends them to a member that lags, and
/// when the log is read as bytes, as a new member gets it.
#[test]
fn unreadable_blocks_are_errors_for_peers() {
    let disk = MemoryDisk::new();
    let (log, model) = filled(&disk);
    drop(log);
    let log = open(&disk, &by_hand(SEGMENT)).unwrap();
    let bad = Path::new(DIR).join(file_name(2 * SEGMENT));
    disk.set_rule(move |operation, path| {
        (operation == Operation::Read && path == bad).then_some(Fault::Errno(libc::EIO))
    });
    let end = log.end_position();
    let raw = log.raw(2 * SEGMENT, u64::MAX, end);
    assert!(matches!(raw, Err(Error::Corrupt { .. })), "{raw:?}");
    let read = log.read(6, 7, None);
    assert!(matches!(read, Err(Error::Corrupt { .. })), "{read:?}");
    assert_eq!(log.read(0, 6, None).unwrap().len(), 6);
    let behind = log.read(9, model.len() as u64, None).unwrap();
    assert_eq!(behind.len(), model.len() - 9);
}

/// A failed repair poisons the log.
#[test]
fn failed_repair() {
    let disk = MemoryDisk::new();
    let (log, model) = filled(&disk);
    flip(&disk, verify(&model[7]).unwrap().position + 50);
    let hole = scrub(&log).remove(0);
    disk.set_rule(|operation, _| {
        (operation == Operation::SyncData).then_some(Fault::Errno(libc::EIO))
    });
    assert!(matches!(
        log.repair(&hole, &model[7..8]),
        Err(Error::Io { .. })
    ));
    assert!(log.poison().check().is_err());
    disk.clear_rule();
}

/// A scrub, or a reader that goes through the log from its beginning to its end, reads it from the
/// disk about once.
#[test]
fn nothing_is_read_twice() {
    const LARGE: u64 = 1 << 20;
    const PIECE: u64 = 64 * 1024;
    let disk = MemoryDisk::new();
    let log = open(&disk, &by_hand(LARGE)).unwrap();
    let mut offsets = Vec::new();
    for index in 0..900 {
        offsets.push(log.end_position() + HEADER as u64);
        let entry = NewEntry::Fresh {
            id: LogId::new(1, index),
            kind: EntryKind::Data,
            command_len: 0,
            body: message("t", &[7; 900]),
        };
        log.append([entry], ignore()).unwrap();
    }
    log.sync().unwrap();
    drop(log);
    let log = open(&disk, &by_hand(LARGE)).unwrap();
    let end = log.end_position();
    let reads = Arc::new(AtomicUsize::new(0));
    let count = reads.clone();
    disk.set_rule(move |operation, _| {
        count.fetch_add(usize::from(operation == Operation::Read), Ordering::Relaxed);
        None
    });
    let mut cursor = ScrubCursor::default();
    while !log.scrub(&mut cursor, PIECE).unwrap().finished {}
    let pieces = usize::try_from(end / PIECE).unwrap();
    let scrubbed = reads.swap(0, Ordering::Relaxed);
    assert!(scrubbed <= pieces + pieces / 4, "{scrubbed} reads");
    for offset in offsets {
        log.record_at(offset, None, end).unwrap();
    }
    let read = reads.load(Ordering::Relaxed);
    assert!(read <= pieces / 2, "{read} reads");
}
