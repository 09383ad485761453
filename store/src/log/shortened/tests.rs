//! Real files that are truncated or deleted under an open log.

use std::fs::File;
use std::path::PathBuf;

use bytes::Bytes;
use tempfile::TempDir;

use super::super::tests::{append, by_hand, raws};
use super::*;
use crate::disk::RealDisk;
use crate::log::segment::file_name;
use crate::log::{CommitLog, LogOptions, ScrubCursor};

const SEGMENT: u64 = 32 * 1024;
const ACTIVE: u64 = 3;

struct Fixture {
    log: CommitLog,
    model: Vec<Bytes>,
    dir: TempDir,
}

fn open(dir: &TempDir) -> CommitLog {
    let options = LogOptions {
        dir: dir.path().to_owned(),
        ..by_hand(SEGMENT)
    };
    CommitLog::open(Arc::new(RealDisk), options).unwrap()
}

impl Fixture {
    /// Three full segments, and flushed entries beyond the checkpoint in the fourth.
    fn new() -> Fixture {
        let dir = tempfile::tempdir().unwrap();
        let log = open(&dir);
        for _ in 0..22 {
            append(&log, 1, &[5000]).unwrap();
            log.flush().unwrap();
        }
        assert_eq!(log.end_position() / SEGMENT, ACTIVE);
        let copy = |raw: &Bytes| Bytes::copy_from_slice(raw);
        let model = raws(&log).iter().map(copy).collect();
        Fixture { log, model, dir }
    }

    fn path(&self, nth: u64) -> PathBuf {
        self.dir.path().join(file_name(nth * SEGMENT))
    }

    /// Truncates a file, or deletes it for `None`, longer ago than [`UNCHANGED_FOR`].
    fn shorten(&self, nth: u64, size: Option<u64>) {
        let file = File::options().write(true).open(self.path(nth)).unwrap();
        match size {
            Some(size) => file.set_len(size).unwrap(),
            None => std::fs::remove_file(self.path(nth)).unwrap(),
        }
        for segment in self.log.shared().segments.read().iter() {
            segment.watch.next_look.store(0, Ordering::Relaxed);
        }
    }

    fn repair(&self) {
        let holes = self.log.holes();
        assert!(!holes.is_empty());
        for hole in holes {
            let entries = &self.model[hole.first_index as usize..hole.next_index as usize];
            assert_eq!(self.log.repair(&hole, entries).unwrap(), None);
        }
        assert_eq!(raws(&self.log)[..self.model.len()], self.model);
    }
}

fn cases() -> impl Iterator<Item = (u64, Option<u64>)> {
    let sizes = [Some(0), Some(4096), Some(12_345), None];
    [0, 1, ACTIVE]
        .into_iter()
        .flat_map(move |nth| sizes.map(|size| (nth, size)))
}

/// The entries were written a moment ago, so they would be read through the map unverified.
#[test]
fn a_reader_finds_a_hole_instead_of_a_signal() {
    for (nth, size) in cases() {
        let fixture = Fixture::new();
        fixture.shorten(nth, size);
        let read = fixture.log.read(0, 22, None);
        assert!(matches!(read, Err(Error::Corrupt { .. })), "{nth} {size:?}");
        assert!(fixture.log.was_shortened());
        fixture.repair();
        let Fixture { log, model, dir } = fixture;
        drop(log);
        assert_eq!(raws(&open(&dir)), model, "{nth} {size:?}");
    }
}

#[test]
fn the_scrub_finds_the_holes() {
    for (nth, size) in cases() {
        let fixture = Fixture::new();
        fixture.shorten(nth, size);
        fixture.shorten(2, Some(100));
        let step = fixture.log.scrub(&mut ScrubCursor::default(), 1 << 20);
        assert!(!step.unwrap().holes.is_empty(), "{nth} {size:?}");
        fixture.repair();
    }
}

#[test]
fn an_append_finds_the_hole_before_it() {
    for size in [Some(0), Some(12_345), None] {
        let fixture = Fixture::new();
        fixture.shorten(ACTIVE, size);
        append(&fixture.log, 1, &[100]).unwrap();
        fixture.log.flush().unwrap();
        fixture.repair();
    }
}

/// Otherwise the member would vote with a shorter log after a crash.
#[test]
fn the_lost_tail_is_still_known_after_a_crash() {
    for size in [Some(12_345), None] {
        let fixture = Fixture::new();
        fixture.shorten(ACTIVE, size);
        assert!(fixture.log.shared().restore_files().unwrap());
        let crashed = tempfile::tempdir().unwrap();
        for file in std::fs::read_dir(fixture.dir.path()).unwrap() {
            let file = file.unwrap();
            std::fs::copy(file.path(), crashed.path().join(file.file_name())).unwrap();
        }
        let log = open(&crashed);
        assert_eq!(log.last(), fixture.log.last());
        assert_eq!(log.holes().last().unwrap().next_index, 22);
    }
}

#[test]
fn lost_entries_are_never_reported_as_flushed() {
    for size in [Some(12_345), None] {
        let fixture = Fixture::new();
        append(&fixture.log, 1, &[100]).unwrap();
        fixture.shorten(ACTIVE, size);
        assert!(fixture.log.flush().is_err());
        let reason = fixture.log.poison().reason().unwrap();
        assert!(reason.contains("truncated or deleted"), "{reason}");
    }
}

#[test]
fn a_deleted_segment_can_be_purged() {
    let fixture = Fixture::new();
    fixture.shorten(0, None);
    assert_eq!(fixture.log.purge(12).unwrap(), 2 * SEGMENT);
}

#[test]
fn a_truncation_between_a_read_and_its_copy_is_noticed() {
    let fixture = Fixture::new();
    let truncation = std::sync::Once::new();
    let read = || {
        let entry = fixture.log.read(0, 1, None)?.remove(0);
        // The rest of the entry's last page reads as zeros, without a signal.
        truncation.call_once(|| fixture.shorten(0, Some(4500)));
        Ok(entry.records())
    };
    assert!(fixture.log.copied(0, read).is_err());
}
