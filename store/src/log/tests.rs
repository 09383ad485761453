//! Tests of each guarantee of the log, and of what a failing disk does to it. `tests/property`
//! compares the log with a model.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::mpsc;

use bytes::{Bytes, BytesMut};
use proptest::prelude::*;
use raftmq_proto::message::record::{self, NewRecord};

use super::*;
use crate::budget::WriteClass;
use crate::disk::{Fault, MemoryDisk, Operation, RealDisk};
use crate::entry::{EntryKind, NewEntry, verify};

pub(super) const DIR: &str = "/log";
const NEVER: Duration = Duration::from_secs(100_000);

pub(super) fn options(segment_bytes: u64, prepare_ahead: u64, flush: FlushMode) -> LogOptions {
    LogOptions {
        dir: PathBuf::from(DIR),
        segment_bytes,
        flush,
        prepare_ahead,
        background: true,
        padded: false,
    }
}

pub(super) fn by_hand(segment_bytes: u64) -> LogOptions {
    options(segment_bytes, 0, FlushMode::Async { interval: NEVER })
}

pub(super) fn open(disk: &MemoryDisk, options: &LogOptions) -> Result<CommitLog> {
    CommitLog::open(Arc::new(disk.clone()), options.clone())
}

pub(super) fn blank(term: u64, index: u64, size: usize) -> NewEntry {
    let body = BytesMut::from(&vec![term as u8 ^ index as u8; size][..]);
    let id = LogId::new(term, index);
    NewEntry::Fresh {
        id,
        kind: EntryKind::Membership,
        command_len: size as u32,
        body,
    }
}

pub(super) fn ignore() -> FlushCallback {
    Box::new(drop)
}

pub(super) fn append(log: &CommitLog, term: u64, sizes: &[usize]) -> Result<()> {
    let first = log.next_index();
    let entries = sizes
        .iter()
        .zip(first..)
        .map(|(size, index)| blank(term, index, *size));
    log.append(entries.collect::<Vec<_>>(), ignore())
}

pub(super) fn raws(log: &CommitLog) -> Vec<Bytes> {
    let entries = log.read(0, log.next_index(), None).unwrap();
    entries.into_iter().map(|entry| entry.raw).collect()
}

pub(super) fn message(topic: &str, body: &[u8]) -> BytesMut {
    let host = "127.0.0.1:10911".parse().unwrap();
    let new = NewRecord::new(host, topic, body);
    let mut out = BytesMut::new();
    new.encode(&mut out).unwrap();
    out
}

/// A small deterministic source of choices for crashes.
struct Choices(u64);

impl Choices {
    fn next(&mut self, choices: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % choices
    }
}

pub(super) fn crash(disk: &MemoryDisk, seed: u64) -> MemoryDisk {
    let mut choices = Choices(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1);
    disk.crash(move |n: u64| choices.next(n))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    /// A damaged byte is never served, wherever it is in a segment. The damage is found when the
    /// log is opened or read, and can be repaired. Only if it is in the last entry, and that was
    /// never flushed, the log ends before that entry instead.
    #[test]
    fn damage_is_found_or_cut(sizes in prop::collection::vec(0usize..1500, 1..30), more in prop::collection::vec(0usize..1500, 0..6), at in any::<u32>(), bit in 0u8..8) {
        let disk = MemoryDisk::new();
        let options = by_hand(4096);
        let log = open(&disk, &options).unwrap();
        append(&log, 1, &sizes).unwrap();
        log.sync().unwrap();
        let flushed = log.end_position();
        append(&log, 1, &more).unwrap();
        let end = log.end_position();
        let model = raws(&log);
        let disk = disk.kill();
        drop(log);

        let position = u64::from(at) % end;
        let path = Path::new(DIR).join(segment::file_name(position / 4096 * 4096));
        let byte = disk.content(&path).unwrap()[(position % 4096) as usize];
        disk.damage(&path, position % 4096, &[byte ^ (1 << bit)]);
        let log = open(&disk, &options).unwrap();
        let last = verify(&model[model.len() - 1]).unwrap().position;
        if position >= flushed && position >= last {
            // Nothing shows that the last entry was ever flushed, so the log ends before it.
            prop_assert_eq!(log.next_index(), model.len() as u64 - 1);
            prop_assert_eq!(&raws(&log), &model[..model.len() - 1]);
            return Ok(());
        }
        prop_assert_eq!(log.next_index(), model.len() as u64);
        for (index, expected) in model.iter().enumerate() {
            match log.read(index as u64, index as u64 + 1, None) {
                Ok(entries) => prop_assert_eq!(&entries[0].raw, expected),
                Err(Error::Corrupt { .. }) => {
                    let header = verify(expected).unwrap();
                    let is_blank = header.position.is_multiple_of(4096);
                    prop_assert!((header.position..header.end()).contains(&position) || is_blank);
                }
                Err(error) => prop_assert!(false, "{error}"),
            }
        }
        for hole in log.holes() {
            let missing = &model[hole.first_index as usize..hole.next_index as usize];
            prop_assert_eq!(log.repair(&hole, missing).unwrap(), None);
        }
        prop_assert_eq!(raws(&log), model);
        prop_assert_eq!(log.holes(), []);
    }

    /// A follower that is sent a leader's entries has the same bytes in the same places.
    #[test]
    fn followers_are_byte_identical(batches in prop::collection::vec(prop::collection::vec(0usize..1500, 1..8), 1..10)) {
        let (leader_disk, follower_disk) = (MemoryDisk::new(), MemoryDisk::new());
        let leader = open(&leader_disk, &by_hand(4096)).unwrap();
        let follower = open(&follower_disk, &options(4096, 6000, FlushMode::Sync)).unwrap();
        for sizes in batches {
            append(&leader, 1, &sizes).unwrap();
        }
        let mut at = 0;
        while at < leader.next_index() {
            let sent = leader.read(at, leader.next_index(), Some(3000)).unwrap();
            at += sent.len() as u64;
            let stored: Vec<_> = sent.into_iter().map(|e| NewEntry::Stored { raw: Bytes::copy_from_slice(&e.raw) }).collect();
            follower.append(stored, ignore()).unwrap();
        }
        prop_assert_eq!(raws(&leader), raws(&follower));
        for start in (0..leader.end_position()).step_by(4096) {
            let path = Path::new(DIR).join(segment::file_name(start));
            prop_assert_eq!(leader_disk.content(&path), follower_disk.content(&path));
        }
    }
}

/// After a power cut every acknowledged append is in the log, and nothing that was not appended.
#[test]
fn acknowledged_appends_survive_a_power_cut() {
    for seed in 0..150u64 {
        let disk = MemoryDisk::new();
        let log = open(&disk, &options(8192, 16_384, FlushMode::Sync)).unwrap();
        let acknowledged = Arc::new(AtomicUsize::new(0));
        let mut choices = Choices(seed);
        let mut written = 0;
        for _ in 0..30 {
            let sizes: Vec<usize> = (0..=choices.next(4))
                .map(|_| choices.next(1500) as usize)
                .collect();
            written += sizes.len();
            let (count, total) = (acknowledged.clone(), written);
            let first = log.next_index();
            let entries: Vec<_> = sizes
                .iter()
                .zip(first..)
                .map(|(s, i)| blank(1, i, *s))
                .collect();
            let done = move |result: io::Result<()>| {
                if result.is_ok() {
                    count.fetch_max(total, Ordering::SeqCst);
                }
            };
            log.append(entries, Box::new(done)).unwrap();
        }
        let model: Vec<Bytes> = raws(&log)
            .iter()
            .map(|raw| Bytes::copy_from_slice(raw))
            .collect();
        let survive = acknowledged.load(Ordering::SeqCst);
        let disk = crash(&disk, seed);
        let log = open(&disk, &by_hand(8192)).unwrap();
        if let Some(hole) = log.holes().first() {
            log.truncate_hole(hole).unwrap();
        }
        let found = raws(&log);
        assert!(
            found.len() >= survive,
            "seed {seed}: {} of {survive}",
            found.len()
        );
        assert_eq!(found, model[..found.len()]);
    }
}

/// A power cut loses the first of two entries and keeps the second. When no member has the first, and
/// it is sent again later, the second must not come back with it.
#[test]
fn what_a_power_cut_left_over_does_not_come_back() {
    let disk = MemoryDisk::new();
    let log = open(&disk, &by_hand(1 << 20)).unwrap();
    append(&log, 1, &[2000, 2000]).unwrap();
    let first = Bytes::copy_from_slice(&raws(&log)[0]);
    let mut sectors = 0;
    let disk = disk.crash(move |choices: u64| match choices {
        // Of the four ways to lose writes: any subset of the sectors is kept. Here it is all but
        // the first.
        4 => 3,
        2 => {
            sectors += 1;
            u64::from(sectors > 1)
        }
        _ => choices - 1,
    });
    drop(log);
    let log = open(&disk, &by_hand(1 << 20)).unwrap();
    let hole = log.holes().remove(0);
    assert_eq!(
        (hole.first_index, hole.next_index, hole.flushed),
        (0, 1, false)
    );
    log.truncate_hole(&hole).unwrap();
    assert_eq!(log.last(), None);
    log.append([NewEntry::Stored { raw: first }], ignore())
        .unwrap();
    log.flush().unwrap();
    let disk = disk.kill();
    drop(log);
    let log = open(&disk, &by_hand(1 << 20)).unwrap();
    assert_eq!(log.last(), Some(LogId::new(1, 0)));
}

/// Records carry their physical offset and are found by it, but only if they end before the limit.
#[test]
fn records_are_stamped_and_found() {
    let log = CommitLog::memory();
    let mut body = BytesMut::from(&b"command"[..]);
    let first = message("T", b"one");
    body.extend_from_slice(&first);
    body.extend_from_slice(&message("T", b"two"));
    let id = LogId::new(1, 0);
    log.append(
        [NewEntry::Fresh {
            id,
            kind: EntryKind::Data,
            command_len: 7,
            body,
        }],
        ignore(),
    )
    .unwrap();
    let entry = &log.read(0, 1, None).unwrap()[0];
    assert_eq!(entry.command(), b"command");
    let offset = entry.records_position();
    let records = entry.records();
    let stored: Vec<_> = record::records(&records).map(|r| r.unwrap()).collect();
    assert_eq!(stored[0].physical_offset(), offset);
    assert_eq!(stored[1].physical_offset(), offset + first.len() as u64);

    let end = log.end_position();
    let found = log
        .record_at(offset, Some((first.len() as u32, 0)), end)
        .unwrap();
    assert_eq!(found, stored[0].as_bytes());
    assert_eq!(found.as_ptr(), stored[0].as_bytes().as_ptr(), "not a copy");
    assert_eq!(
        log.record_at(stored[1].physical_offset(), None, end)
            .unwrap(),
        stored[1].as_bytes()
    );
    for (offset, size, limit) in [
        (offset, Some((1, 0)), end),
        (offset, None, offset + 10),
        (offset, None, offset),
        (offset + 1, None, end),
        (0, None, end),
        (u64::MAX, None, u64::MAX),
        (end, None, u64::MAX),
    ] {
        assert!(matches!(
            log.record_at(offset, size, limit),
            Err(Error::NoRecord { .. })
        ));
    }
}

/// What does not continue the log, or is no entry, is refused and leaves no trace.
#[test]
fn wrong_entries_are_refused() {
    let log = open(&MemoryDisk::new(), &by_hand(4096)).unwrap();
    append(&log, 3, &[10, 10]).unwrap();
    let end = log.end_position();
    let refuse = |entry: NewEntry| log.append([entry], ignore()).unwrap_err();
    assert!(matches!(refuse(blank(3, 3, 1)), Error::Diverged { .. }));
    assert!(matches!(refuse(blank(3, 1, 1)), Error::Diverged { .. }));
    assert!(matches!(refuse(blank(2, 2, 1)), Error::Diverged { .. }));
    assert!(matches!(
        refuse(blank(3, 2, 4096)),
        Error::EntryTooLarge { max: 4096, .. }
    ));
    // One bad entry refuses the whole append.
    let two = [blank(3, 2, 1), blank(3, 9, 1)];
    assert!(matches!(
        log.append(two, ignore()),
        Err(Error::Diverged { .. })
    ));
    let id = LogId::new(3, 2);
    let body = BytesMut::from(&message("T", b"x")[..50]);
    let torn = NewEntry::Fresh {
        id,
        kind: EntryKind::Data,
        command_len: 0,
        body,
    };
    assert!(matches!(refuse(torn), Error::Malformed { .. }));
    let other = open(&MemoryDisk::new(), &by_hand(4096)).unwrap();
    append(&other, 2, &[10, 10, 10]).unwrap();
    let raw = other.read(2, 3, None).unwrap()[0].raw.clone();
    assert!(matches!(
        refuse(NewEntry::Stored { raw: raw.clone() }),
        Error::Diverged { .. }
    ));
    assert!(matches!(
        refuse(NewEntry::Stored {
            raw: raw.slice(1..)
        }),
        Error::Malformed { .. }
    ));
    assert_eq!(log.end_position(), end);
    append(&log, 3, &[10]).unwrap();
    assert!(matches!(
        log.read(0, 4, None),
        Err(Error::OutOfRange {
            index: 3,
            first: 0,
            next: 3
        })
    ));
    assert!(log.read(5, 5, None).unwrap().is_empty());
}

/// A committed entry cannot be truncated.
#[test]
fn committed_entries_stay() {
    let log = open(&MemoryDisk::new(), &by_hand(4096)).unwrap();
    append(&log, 1, &[10; 5]).unwrap();
    log.set_committed(2);
    assert!(matches!(
        log.truncate_after(Some(1)),
        Err(Error::TruncateCommitted { committed: 2, .. })
    ));
    assert!(matches!(
        log.truncate_after(None),
        Err(Error::TruncateCommitted { .. })
    ));
    log.truncate_after(Some(2)).unwrap();
    assert_eq!(log.last(), Some(LogId::new(1, 2)));
    assert!(matches!(
        log.truncate_after(Some(7)),
        Err(Error::OutOfRange { .. })
    ));
}

/// Appends that wait while a slow flush runs share the next one.
#[test]
fn waiting_appends_share_a_flush() {
    let disk = MemoryDisk::new();
    let log = open(&disk, &options(1 << 20, 0, FlushMode::Sync)).unwrap();
    let (release, gate) = mpsc::channel::<()>();
    let (entered, under_way) = mpsc::channel::<()>();
    let mut gate = Some(gate);
    disk.set_rule(move |operation, path| {
        let is_log = path.file_name().is_some_and(|name| name.len() == 20);
        if operation != Operation::SyncData || !is_log {
            return None;
        }
        let (gate, entered) = (gate.take()?, entered.clone());
        Some(Fault::After(Box::new(move || {
            entered.send(()).unwrap();
            gate.recv().unwrap();
        })))
    });
    let (done, results) = mpsc::channel();
    for n in 0..100 {
        let done = done.clone();
        let entry = blank(1, n, 100);
        log.append(
            [entry],
            Box::new(move |r| done.send((n, r.is_ok())).unwrap()),
        )
        .unwrap();
        if n == 0 {
            under_way.recv().unwrap();
        }
    }
    assert!(results.try_recv().is_err(), "nothing is durable yet");
    assert_eq!(log.flushed_position(), 0);
    release.send(()).unwrap();
    let answered: Vec<_> = results.iter().take(100).collect();
    assert_eq!(answered, (0..100).map(|n| (n, true)).collect::<Vec<_>>());
    assert_eq!(log.flush_durations().count(), 2);
}

/// A failed flush fails all appends that wait, poisons the log with its reason, and nothing is tried again.
#[test]
fn failed_flush_poisons() {
    let disk = MemoryDisk::new();
    let log = open(&disk, &options(1 << 20, 0, FlushMode::Sync)).unwrap();
    let (told, reason) = mpsc::channel();
    log.poison()
        .on_poison(move |why| told.send(why.to_owned()).unwrap());
    let tried = Arc::new(AtomicUsize::new(0));
    let count = tried.clone();
    disk.set_rule(move |operation, _| {
        (operation == Operation::SyncData).then(|| {
            count.fetch_add(1, Ordering::SeqCst);
            Fault::Errno(libc::EIO)
        })
    });
    let (done, result) = mpsc::channel();
    log.append([blank(1, 0, 10)], Box::new(move |r| done.send(r).unwrap()))
        .unwrap();
    let error = result.recv().unwrap().unwrap_err().to_string();
    assert!(error.contains("00000000000000000000"), "{error}");
    assert!(reason.recv().unwrap().contains("Input/output error"));
    disk.clear_rule();
    assert!(matches!(append(&log, 1, &[1]), Err(Error::Poisoned(_))));
    assert!(matches!(log.truncate_after(None), Err(Error::Poisoned(_))));
    assert!(matches!(log.flush(), Err(Error::Poisoned(_))));
    assert_eq!(raws(&log).len(), 1, "reading goes on");
    drop(log);
    assert_eq!(tried.load(Ordering::SeqCst), 1);
}

/// A failed write poisons; what was acknowledged before is there after a restart.
#[test]
fn failed_write_poisons() {
    for errno in [libc::EIO, libc::ENOSPC] {
        let disk = MemoryDisk::new();
        let log = open(&disk, &by_hand(1 << 20)).unwrap();
        append(&log, 1, &[100, 100]).unwrap();
        log.flush().unwrap();
        disk.set_rule(move |operation, _| {
            matches!(operation, Operation::Write { size, .. } if size > 64)
                .then_some(Fault::Errno(errno))
        });
        let error = append(&log, 1, &[100]).unwrap_err();
        assert_eq!(error.is_no_space(), errno == libc::ENOSPC);
        assert!(matches!(append(&log, 1, &[1]), Err(Error::Poisoned(_))));
        assert_eq!(log.next_index(), 2);
        disk.clear_rule();
        let disk = disk.kill();
        drop(log);
        let log = open(&disk, &by_hand(1 << 20)).unwrap();
        assert_eq!(log.next_index(), 2);
        append(&log, 1, &[100]).unwrap();
    }
}

/// When the flush of a truncation fails, its zeros are in the page cache only. The next start
/// writes them again, so that a later power cut does not bring the truncated entries back.
#[test]
fn a_truncation_that_was_not_flushed_is_done_again() {
    let disk = MemoryDisk::new();
    let log = open(&disk, &by_hand(1 << 20)).unwrap();
    append(&log, 1, &[10_000, 10_000, 10_000]).unwrap();
    log.flush().unwrap();
    let segment = segment::file_name(0);
    disk.set_rule(move |operation, path| {
        (operation == Operation::SyncData && path.ends_with(&segment))
            .then_some(Fault::Errno(libc::EIO))
    });
    log.truncate_after(Some(0)).unwrap_err();
    disk.clear_rule();
    let disk = disk.kill();
    drop(log);
    let log = open(&disk, &by_hand(1 << 20)).unwrap();
    assert_eq!(log.next_index(), 1, "it was seen as cut off");
    drop(log);
    let disk = disk.crash(|_| 0);
    let log = open(&disk, &by_hand(1 << 20)).unwrap();
    assert_eq!(log.next_index(), 1, "and stays so");
}

/// If the process is killed at any moment of a truncation, the log ends earlier or later, and has no
/// hole.
#[test]
fn a_killed_truncation_leaves_no_hole() {
    for stop_at in 0.. {
        let disk = MemoryDisk::new();
        let options = by_hand(16 << 10);
        let log = open(&disk, &options).unwrap();
        append(&log, 1, &[1000; 40]).unwrap();
        log.flush().unwrap();
        let model: Vec<Bytes> = raws(&log)
            .iter()
            .map(|raw| Bytes::copy_from_slice(raw))
            .collect();
        let count = AtomicUsize::new(0);
        disk.set_rule(move |_, _| {
            (count.fetch_add(1, Ordering::Relaxed) == stop_at).then_some(Fault::Stop)
        });
        let finished = log.truncate_after(Some(3)).is_ok();
        let disk = disk.kill();
        drop(log);
        let log = open(&disk, &options).unwrap();
        assert_eq!(log.holes(), [], "stopped at operation {stop_at}");
        let found = raws(&log);
        assert!(found.len() >= 4);
        assert_eq!(found, model[..found.len()]);
        if finished {
            assert_eq!(found.len(), 4);
            assert!(stop_at > 8, "{stop_at}");
            break;
        }
    }
}

/// When the disk has no room to prepare the log further, `stats` says so, and appends into the
/// prepared part still work.
#[test]
fn no_room_ahead_is_no_failure() {
    let disk = MemoryDisk::new();
    let full = Arc::new(AtomicBool::new(false));
    let now_full = full.clone();
    let told = Arc::new(AtomicBool::new(false));
    let refused = told.clone();
    disk.set_rule(move |operation, path| match operation {
        // Written in place, which takes no room.
        _ if path.ends_with(checkpoint::NAME) => None,
        Operation::Write { size, .. } if size > 2000 && now_full.load(Ordering::SeqCst) => {
            refused.store(true, Ordering::SeqCst);
            Some(Fault::Errno(libc::ENOSPC))
        }
        _ => None,
    });
    let log = open(&disk, &options(1 << 20, 256 << 10, FlushMode::Sync)).unwrap();
    wait_until(|| log.stats().prepared_bytes >= 256 << 10);
    full.store(true, Ordering::SeqCst);
    for _ in 0..100 {
        append(&log, 1, &[1000]).unwrap();
    }
    wait_until(|| log.stats().no_space);
    assert!(told.load(Ordering::SeqCst));
    assert!(log.has_room(10_000) && !log.has_room(1 << 20));
    append(&log, 1, &[1000]).unwrap();
    assert!(log.poison().check().is_ok());
}

/// On a full disk, the room that the next segment has counts once the end of the active one is near.
#[test]
fn room_in_the_next_segment_counts() {
    const SIZE: u64 = 8 << 20;
    let disk = MemoryDisk::new();
    disk.set_rule(|operation, path| match operation {
        Operation::Write { offset, size } if path.ends_with(segment::file_name(SIZE)) => {
            (offset + size > 2 << 20).then_some(Fault::Errno(libc::ENOSPC))
        }
        _ => None,
    });
    let log = open(&disk, &options(SIZE, 4 << 20, FlushMode::Sync)).unwrap();
    for _ in 0..79 {
        append(&log, 1, &[100 << 10]).unwrap();
    }
    wait_until(|| log.stats().no_space && log.end_position() + log.stats().prepared_bytes == SIZE);
    assert!(log.stats().prepared_bytes < 1 << 20);
    wait_until(|| log.has_room(1 << 20));
    assert!(!log.has_room(3 << 20));
}

/// A file system that is nearly full counts as full, so that votes and the state still find room.
#[test]
fn some_room_is_left_to_others() {
    let disk = MemoryDisk::new();
    disk.set_space(crate::disk::DiskSpace {
        total: 1 << 30,
        available: 60 << 20,
    });
    let log = open(&disk, &options(1 << 20, 256 << 10, FlushMode::Sync)).unwrap();
    wait_until(|| log.stats().no_space);
    assert!(log.admit(WriteClass::Send, 0, 1).is_err());
    assert!(log.has_room(52 << 20) && !log.has_room(53 << 20));
    assert!(log.space().unwrap().used_ratio() > 0.9);
    disk.set_space(crate::disk::DiskSpace {
        total: 1 << 30,
        available: 1 << 29,
    });
    append(&log, 1, &[10]).unwrap();
    wait_until(|| log.admit(WriteClass::Send, 0, 100 << 10).is_ok());
}

/// Messages are refused while `set_full` says that the disk is full, or while it is. Operations may
/// still use what is prepared.
#[test]
fn a_full_disk_says_so_by_name() {
    let disk = MemoryDisk::new();
    let log = open(&disk, &options(1 << 20, 256 << 10, FlushMode::Sync)).unwrap();
    wait_until(|| log.stats().prepared_bytes >= 256 << 10);
    assert!(log.full().is_none() && log.admit(WriteClass::Send, 0, 1).is_ok());
    log.set_full(Some("91 % used, limit 90 %".into()));
    assert_eq!(&*log.full().unwrap(), "91 % used, limit 90 %");
    assert_eq!(
        log.admit(WriteClass::Send, 0, 1).unwrap_err(),
        log.full().unwrap()
    );
    assert!(log.has_room(1 << 30));
    log.set_full(None);
    assert!(log.full().is_none() && log.admit(WriteClass::Send, 0, 1).is_ok());
    disk.set_space(crate::disk::DiskSpace {
        total: 1 << 30,
        available: 60 << 20,
    });
    append(&log, 1, &[1000; 100]).unwrap();
    wait_until(|| log.full().is_some());
    let why = log.admit(WriteClass::Send, 0, 1 << 20).unwrap_err();
    for part in [DIR, "of 1073741824 bytes", "67108864 are reserved"] {
        assert!(why.contains(part), "{part} in {why}");
    }
    assert!(log.admit(WriteClass::Reclaim, 0, 10).is_ok());
}

fn wait_until(mut what: impl FnMut() -> bool) {
    let deadline = std::time::Instant::now() + Duration::from_secs(20);
    while !what() {
        assert!(std::time::Instant::now() < deadline, "not in time");
        std::thread::yield_now();
    }
}

/// Without its checkpoint a log is scanned from the beginning, and damage in it is a hole.
#[test]
fn checkpoint_may_be_missing() {
    let disk = MemoryDisk::new();
    let log = open(&disk, &by_hand(4096)).unwrap();
    append(&log, 1, &[1000; 20]).unwrap();
    let model: Vec<Bytes> = raws(&log)
        .iter()
        .map(|raw| Bytes::copy_from_slice(raw))
        .collect();
    drop(log);
    let checkpoint = Path::new(DIR).join("checkpoint");
    disk.damage(&checkpoint, 0, &[0; 5000]);
    let log = open(&disk, &by_hand(4096)).unwrap();
    assert_eq!(raws(&log), model);
    drop(log);
    disk.damage(&checkpoint, 0, &[0; 5000]);
    disk.damage(&Path::new(DIR).join(segment::file_name(4096)), 1100, &[9]);
    let log = open(&disk, &by_hand(4096)).unwrap();
    let holes = log.holes();
    assert_eq!(
        (holes.len(), holes[0].first_index, holes[0].next_index),
        (1, 4, 5)
    );
    assert!(holes[0].path.ends_with("00000000000000004096"));
    assert_eq!(log.next_index(), model.len() as u64);
}

/// Missing and short files are holes; a changed segment size is refused by name.
#[test]
fn damaged_folders() {
    let build = || {
        let disk = MemoryDisk::new();
        let log = open(&disk, &by_hand(4096)).unwrap();
        append(&log, 1, &[1000; 20]).unwrap();
        let model: Vec<Bytes> = raws(&log)
            .iter()
            .map(|raw| Bytes::copy_from_slice(raw))
            .collect();
        drop(log);
        (disk, model)
    };
    let refused =
        |disk: &MemoryDisk, options: &LogOptions| open(disk, options).unwrap_err().to_string();
    for start in (0..7).map(|nth| nth * 4096) {
        for size in [None, Some(0), Some(100), Some(1500)] {
            let (disk, model) = build();
            let path = Path::new(DIR).join(segment::file_name(start));
            match size {
                None => disk.remove(&path).unwrap(),
                Some(size) => {
                    let file = disk.open(&path, crate::disk::Open::Existing).unwrap();
                    file.set_size(size).unwrap();
                }
            }
            let log = open(&disk, &by_hand(4096)).unwrap();
            let holes = log.holes();
            assert_eq!(holes.len(), 1, "{start} {size:?}");
            assert!(holes[0].flushed);
            assert_eq!(holes[0].path, path);
            assert_eq!(log.next_index(), 20);
            for hole in holes {
                let missing = &model[hole.first_index as usize..hole.next_index as usize];
                assert!(missing.len() <= 3);
                log.repair(&hole, missing).unwrap();
            }
            assert_eq!(raws(&log), model);
            drop(log);
            let log = open(&disk, &by_hand(4096)).unwrap();
            assert_eq!((raws(&log), log.holes()), (model, vec![]));
        }
    }
    let (disk, _) = build();
    disk.remove(&Path::new(DIR).join("base")).unwrap();
    disk.remove(&Path::new(DIR).join(segment::file_name(0)))
        .unwrap();
    let error = refused(&disk, &by_hand(4096));
    assert!(
        error.contains("00000000000000000000") && error.contains("missing"),
        "{error}"
    );
    let (disk, _) = build();
    let error = refused(&disk, &by_hand(8192));
    assert!(error.contains("mappedFileSizeCommitLog"), "{error}");
    assert!(refused(&disk, &by_hand(100)).contains("mappedFileSizeCommitLog = 100"));
}

/// Entries of many sealed segments are found after a restart, when no anchors are in memory yet.
#[test]
fn old_entries_are_found_by_anchors() {
    let disk = MemoryDisk::new();
    let options = by_hand(1 << 20);
    let log = open(&disk, &options).unwrap();
    for batch in 0..100u64 {
        let sizes: Vec<usize> = (0..100)
            .map(|n| 100 + (batch as usize * 37 + n * 11) % 900)
            .collect();
        append(&log, 1, &sizes).unwrap();
    }
    let model: Vec<Bytes> = raws(&log)
        .iter()
        .map(|raw| Bytes::copy_from_slice(raw))
        .collect();
    for log in [log.clone(), {
        drop(log);
        open(&disk, &options).unwrap()
    }] {
        for index in (0..model.len()).rev().step_by(97).chain([0, 1, 4000, 4001]) {
            let entries = log.read(index as u64, index as u64 + 1, None).unwrap();
            assert_eq!(entries[0].raw, model[index]);
        }
    }
}

/// After a restart, a look-up of an old entry reads through the segment that is written. Appends do
/// not wait for it, and the first entry is found without it.
#[test]
fn appends_do_not_wait_for_a_look_up() {
    let disk = MemoryDisk::new();
    let options = by_hand(1 << 20);
    let log = open(&disk, &options).unwrap();
    append(&log, 1, &[100; 6000]).unwrap();
    drop(log);
    let log = open(&disk, &options).unwrap();
    let (entered, under_way) = mpsc::channel();
    let (release, gate) = mpsc::channel::<()>();
    let (told, opened) = mpsc::channel();
    let mut first = Some((entered, gate, told));
    disk.set_rule(move |operation, _| {
        let (entered, gate, told) = first.take_if(|_| operation == Operation::Read)?;
        Some(Fault::After(Box::new(move || {
            entered.send(()).unwrap();
            told.send(gate.recv_timeout(Duration::from_secs(10)))
                .unwrap();
        })))
    });
    let reader = log.clone();
    let reader = std::thread::spawn(move || reader.read(3000, 3001, None));
    under_way.recv().unwrap();
    append(&log, 1, &[100]).unwrap();
    drop(release);
    let opened = opened.recv().unwrap();
    assert_eq!(opened, Err(mpsc::RecvTimeoutError::Disconnected));
    assert_eq!(reader.join().unwrap().unwrap()[0].id.index, 3000);

    drop(log);
    let log = open(&disk, &options).unwrap();
    let reads = Arc::new(AtomicUsize::new(0));
    let count = reads.clone();
    disk.set_rule(move |operation, _| {
        count.fetch_add(usize::from(operation == Operation::Read), Ordering::SeqCst);
        None
    });
    assert!(log.genesis().is_some());
    let reads = reads.load(Ordering::SeqCst);
    assert!(reads < 4, "{reads} reads");
}

/// Readers on real files see whole entries while the log grows and is truncated behind them,
/// whether the helper thread writes zeros ahead or only takes room.
#[test]
fn readers_see_whole_entries() {
    for flush in [FlushMode::Sync, FlushMode::Async { interval: NEVER }] {
        whole_entries(flush);
    }
}

fn whole_entries(flush: FlushMode) {
    let dir = tempfile::tempdir().unwrap();
    let options = LogOptions {
        segment_bytes: 256 << 10,
        flush,
        prepare_ahead: 1 << 20,
        ..LogOptions::new(dir.path())
    };
    let log = CommitLog::open(Arc::new(RealDisk), options.clone()).unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let readers: Vec<_> = (0..2)
        .map(|_| {
            let (log, stop) = (log.clone(), stop.clone());
            std::thread::spawn(move || {
                let mut seen = 0u64;
                while !stop.load(Ordering::SeqCst) {
                    // The last entries may be truncated at any time, so readers stay 10 entries
                    // behind.
                    let next = log.next_index().saturating_sub(10);
                    if next < 20 {
                        continue;
                    }
                    let from = seen % (next - 10);
                    match log.read(from, next - 10, Some(20_000)) {
                        Ok(entries) => {
                            for entry in &entries {
                                verify(&entry.raw).unwrap();
                            }
                            seen += entries.len() as u64;
                        }
                        Err(Error::OutOfRange { .. }) => {}
                        Err(error) => panic!("{error}"),
                    }
                }
                seen
            })
        })
        .collect();
    for round in 0..300u64 {
        append(&log, round + 1, &[700, 20, 1300, 0, 90]).unwrap();
        if round % 10 == 9 {
            let last = log.next_index() - 1;
            log.truncate_after(Some(last - 3)).unwrap();
        }
    }
    log.flush().unwrap();
    stop.store(true, Ordering::SeqCst);
    for reader in readers {
        assert!(reader.join().unwrap() > 0);
    }
    let model: Vec<Bytes> = raws(&log);
    drop(log);
    let log = CommitLog::open(Arc::new(RealDisk), options).unwrap();
    assert_eq!(raws(&log), model);
}

/// An entry with a damaged size does not keep the entries behind it from being read.
#[test]
fn a_damaged_size_is_gone_around() {
    let disk = MemoryDisk::new();
    let log = open(&disk, &by_hand(4096)).unwrap();
    append(&log, 1, &[500, 0, 400, 300]).unwrap();
    let model = raws(&log);
    let position = verify(&model[1]).unwrap().position;
    drop(log);
    let log = open(&disk, &by_hand(4096)).unwrap();
    disk.damage(
        &Path::new(DIR).join(segment::file_name(0)),
        position + 6,
        &[1],
    );
    for index in [2, 3, 0, 2] {
        assert_eq!(
            log.read(index, index + 1, None).unwrap()[0].raw,
            model[index as usize]
        );
    }
    assert!(matches!(log.read(0, 3, None), Err(Error::Corrupt { .. })));
}
