use std::path::{Path, PathBuf};

use bytes::BytesMut;
use proptest::prelude::*;

use super::*;
use crate::disk::{Disk, Fault, MemoryDisk, Open, Operation};
use crate::log::tests::{DIR, ignore, message, open, options, raws};
use crate::{CommitLog, EntryKind, FlushMode, LogId, LogOptions, NewEntry};

const SEGMENT: u64 = 16 << 10;

fn open_sync(disk: &MemoryDisk) -> CommitLog {
    let mut options: LogOptions = options(SEGMENT, 0, FlushMode::Sync);
    options.background = false;
    open(disk, &options).unwrap()
}

fn path(start: u64) -> PathBuf {
    Path::new(DIR).join(format!("{start:020}"))
}

/// Appends an entry with one message, and returns the entry's position.
fn append(log: &CommitLog, command: &[u8], body_bytes: usize) -> crate::Result<u64> {
    let mut body = BytesMut::from(command);
    body.extend(message("t", &vec![7; body_bytes]));
    let index = log.next_index();
    let entry = NewEntry::Fresh {
        id: LogId::new(1, index),
        kind: EntryKind::Data,
        command_len: command.len() as u32,
        body,
    };
    log.append([entry], ignore())?;
    Ok(log.read(index, index + 1, None)?[0].position)
}

/// The disk after three flushed entries of about 2 KiB and a power loss that drops the flush mark.
fn after_power_loss(command: &[u8]) -> (MemoryDisk, [u64; 3]) {
    let disk = MemoryDisk::new();
    let log = open_sync(&disk);
    let positions = [(); 3].map(|()| append(&log, command, 2000).unwrap());
    log.flush().unwrap();
    (disk.crash(|_| 0), positions)
}

fn flip(disk: &MemoryDisk, offset: u64, bit: u8) {
    let byte = disk.content(&path(0)).unwrap()[offset as usize];
    disk.damage(&path(0), offset, &[byte ^ 1 << bit]);
}

fn zero_second_sector(disk: &MemoryDisk, position: u64) {
    disk.damage(&path(0), (position + 1).next_multiple_of(512), &[0; 512]);
}

proptest! {
    /// The power fails at any disk operation, also while a segment is created.
    #[test]
    fn a_power_loss_alone_is_no_loss(
        appends in prop::collection::vec((0..3000_usize, prop::bool::weighted(0.3)), 1..30),
        mut operations in 0..120_u32,
        choices in prop::collection::vec(any::<u8>(), 64),
    ) {
        let mut disk = MemoryDisk::new();
        let log = open_sync(&disk);
        disk.set_rule(move |operation, _| {
            operations = operations.saturating_sub(u32::from(operation != Operation::Read));
            (operations == 0 && operation != Operation::Read).then_some(Fault::Stop)
        });
        let mut acknowledged = 0;
        for (size, flushes) in appends {
            if append(&log, &[], size).is_err() || (flushes && log.flush().is_err()) {
                break;
            }
            acknowledged = if flushes { log.next_index() } else { acknowledged };
        }
        let mut choices = choices.into_iter().cycle();
        // The second power loss comes before any hole is repaired.
        for _ in 0..2 {
            disk = disk.crash(|n| choices.next().map_or(0, |it| u64::from(it) % n));
            let log = open_sync(&disk);
            prop_assert!(!log.may_have_lost_entries());
            prop_assert!(log.next_index() >= acknowledged);
            for hole in log.holes() {
                prop_assert!(hole.torn && hole.first_index >= acknowledged, "{hole:?}");
            }
        }
    }
}

/// That includes a larger size, with which the entry reaches into the zeros after the log.
#[test]
fn a_flipped_bit_in_the_header_is_no_torn_write() {
    for (offset, bit) in (0..HEADER as u64).flat_map(|at| (0..8).map(move |bit| (at, bit))) {
        let (disk, positions) = after_power_loss(&[]);
        flip(&disk, positions[2] + offset, bit);
        assert!(open_sync(&disk).may_have_lost_entries(), "{offset} {bit}");
    }
}

#[test]
fn padding_is_no_torn_write_even_if_it_consists_of_zeros() {
    let mut padded = Vec::new();
    Command::pad(&mut padded, 2000);
    let mut with_zeros = padded.clone();
    with_zeros[3..].fill(0);
    for command in [padded, with_zeros] {
        // In the padding, and in the message.
        for offset in [51, 1000, 3000] {
            let (disk, positions) = after_power_loss(&command);
            flip(&disk, positions[2] + offset, 0);
            assert!(open_sync(&disk).may_have_lost_entries(), "{offset}");
        }
        let (disk, positions) = after_power_loss(&command);
        zero_second_sector(&disk, positions[2] + 2500);
        assert!(!open_sync(&disk).may_have_lost_entries());
    }
}

#[test]
fn only_the_first_damaged_entry_counts() {
    let (disk, positions) = after_power_loss(&[]);
    flip(&disk, positions[1] + 300, 0);
    zero_second_sector(&disk, positions[2]);
    assert!(open_sync(&disk).may_have_lost_entries());
}

#[test]
fn zeros_before_the_flush_mark_are_corruption() {
    for nth in [1, 2] {
        let disk = MemoryDisk::new();
        let log = open_sync(&disk);
        let positions = [(); 3].map(|()| append(&log, &[], 2000).unwrap());
        log.flush().unwrap();
        let disk = disk.crash(|_| 1);
        zero_second_sector(&disk, positions[nth]);
        let log = open_sync(&disk);
        let is_corrupt_hole = log.holes().first().is_some_and(|hole| !hole.torn);
        assert_eq!(log.may_have_lost_entries(), nth == 2);
        assert_eq!(is_corrupt_hole, nth == 1);
    }
}

#[test]
fn a_flipped_bit_or_an_unreadable_block_makes_no_torn_hole() {
    let (flipped, positions) = after_power_loss(&[]);
    flip(&flipped, positions[1] + 300, 0);
    let (unreadable, _) = after_power_loss(&[]);
    unreadable.lose_block(&path(0), 0);
    for disk in [flipped, unreadable] {
        let holes = open_sync(&disk).holes();
        assert!(holes.len() == 1 && !holes[0].torn, "{holes:?}");
    }
}

/// The entries may be acknowledged from then on, without another flush.
#[test]
fn the_flush_mark_passes_a_torn_hole_once_it_is_repaired() {
    let (disk, positions) = after_power_loss(&[]);
    let entries = raws(&open_sync(&after_power_loss(&[]).0));
    zero_second_sector(&disk, positions[1]);
    let log = open_sync(&disk);
    let hole = log.holes().remove(0);
    assert!(hole.torn);
    assert_eq!(log.repair(&hole, &entries[1..2]).unwrap(), None);
    let disk = disk.kill();
    zero_second_sector(&disk, positions[2]);
    assert!(open_sync(&disk).may_have_lost_entries());
}

/// The first entry of the second segment may come with or without an end marker in the first.
#[test]
fn an_emptied_segment_with_a_flushed_entry_is_no_interrupted_creation() {
    for room in [0, 100] {
        let disk = MemoryDisk::new();
        let log = open_sync(&disk);
        let overhead = HEADER + message("t", &[]).len();
        for size in [8000, SEGMENT as usize - 8000 - room, 200] {
            append(&log, &[], size - overhead).unwrap();
            log.flush().unwrap();
        }
        let disk = disk.crash(|_| 0);
        let file = disk.open(&path(SEGMENT), Open::Existing).unwrap();
        file.set_size(0).unwrap();
        assert!(open_sync(&disk).may_have_lost_entries(), "{room}");
    }
}

#[test]
fn other_evidence_turns_a_torn_write_into_a_loss() {
    let (disk, positions) = after_power_loss(&[]);
    zero_second_sector(&disk, positions[2]);
    let log = open_sync(&disk);
    assert!(!log.may_have_lost_entries());
    assert!(log.confirm_loss().unwrap());
    assert!(open_sync(&disk.crash(|_| 0)).may_have_lost_entries());
    assert!(!open_sync(&after_power_loss(&[]).0).confirm_loss().unwrap());
}
