use std::sync::mpsc::{Receiver, Sender, channel};

use super::*;
use crate::disk::{Fault, MemoryDisk, Operation};
use crate::entry::HEADER;
use crate::log::tests::{blank, crash, open, options};
use crate::log::{CommitLog, LogOptions};

const WHOLE_PAGE: usize = PAGE as usize - HEADER;
const PATIENCE: Duration = Duration::from_secs(60);

type Channel<T> = (Sender<T>, Receiver<T>);

struct Fixture {
    disk: MemoryDisk,
    log: CommitLog,
    /// Each entry's index, and whether it was flushed.
    results: Channel<(u64, bool)>,
}

impl Fixture {
    fn new(background: bool) -> Fixture {
        let disk = MemoryDisk::new();
        let options = LogOptions {
            background,
            ..options(4 * PAGE, 0, FlushMode::Sync)
        };
        let log = open(&disk, &options).unwrap();
        Fixture {
            disk,
            log,
            results: channel(),
        }
    }

    fn append(&self, size: usize) {
        let (index, results) = (self.log.next_index(), self.results.0.clone());
        let callback = move |result: io::Result<()>| _ = results.send((index, result.is_ok())).ok();
        self.log
            .append([blank(1, index, size)], Box::new(callback))
            .unwrap();
    }

    fn begin(&self, size: usize) -> Flush {
        self.append(size);
        self.log.begin_flush().unwrap()
    }

    fn results(&self) -> Vec<(u64, bool)> {
        self.results.1.try_iter().collect()
    }

    /// Appends an entry whose flush hangs until the returned sender is dropped.
    fn hang(&self) -> Sender<()> {
        let ((release, released), (begins, begun)) = (channel::<()>(), channel());
        let mut fault = Some(Fault::After(Box::new(move || {
            begins.send(()).unwrap();
            released.recv().unwrap_err();
        })));
        self.disk
            .set_rule(move |operation, _| fault.take_if(|_| operation == Operation::SyncData));
        self.append(WHOLE_PAGE);
        begun.recv_timeout(PATIENCE).unwrap();
        release
    }

    /// The receiver hears of the flush that fails.
    fn fail_once(&self) -> Receiver<()> {
        let (fails, failed) = channel();
        let mut fails = Some(fails);
        self.disk.set_rule(move |operation, _| {
            fails
                .take_if(|_| operation == Operation::SyncData)?
                .send(())
                .ok();
            Some(Fault::Errno(libc::EIO))
        });
        failed
    }
}

#[test]
fn flushes_that_share_a_page_do_not_overlap() {
    let it = Fixture::new(false);
    let first = it.begin(100);
    it.append(100);
    assert!(it.log.begin_flush().is_none());
    it.log.complete_flush(first);
    assert_eq!(it.results(), [(0, true)]);
    assert!(it.log.begin_flush().is_some());
}

#[test]
fn a_flush_that_overtakes_another_is_not_reported_before_it() {
    let it = Fixture::new(true);
    let first = it.hang();
    drop(it.hang());
    assert!(
        it.results
            .1
            .recv_timeout(Duration::from_millis(50))
            .is_err()
    );
    assert!(it.log.flushing_for().unwrap() >= Duration::from_millis(50));
    drop(first);
    it.log.flush().unwrap();
    assert_eq!(
        Vec::from_iter(it.results.1.iter().take(2)),
        [(0, true), (1, true)]
    );
}

#[test]
fn an_error_that_a_later_flush_meets_fails_the_earlier_one_too() {
    let it = Fixture::new(true);
    let (first, failed) = (it.hang(), it.fail_once());
    it.append(WHOLE_PAGE);
    failed.recv_timeout(PATIENCE).unwrap();
    // Once the pages count as clean, dropping them from the cache shows the zeros on the disk.
    let (file, mut magic) = (it.log.shared().active().unwrap().file().unwrap(), [1; 4]);
    while magic != [0; 4] {
        file.drop_cache(0, PAGE);
        file.read_at(&mut magic, 0).unwrap();
    }
    drop(first);
    assert_eq!(
        Vec::from_iter(it.results.1.iter().take(2)),
        [(0, false), (1, false)]
    );
    assert_eq!(it.log.flushed_position(), 0);
}

#[test]
fn a_failed_flush_fails_a_later_one_in_the_next_segment() {
    let it = Fixture::new(false);
    it.fail_once();
    let first = it.begin(WHOLE_PAGE + 3 * PAGE as usize);
    it.log.complete_flush(it.begin(100));
    assert_eq!(it.results(), [(0, false), (1, false)]);
    it.log.complete_flush(first);
    assert_eq!(it.log.flushed_position(), 0);
}

#[test]
fn a_flush_from_before_a_truncation_confirms_nothing_after_it() {
    let it = Fixture::new(false);
    let stale = it.begin(WHOLE_PAGE);
    it.log.truncate_after(None).unwrap();
    assert_eq!(it.results(), [(0, true)]);
    it.append(100);
    it.log.complete_flush(stale);
    assert_eq!((it.results(), it.log.flushed_position()), (vec![], 0));
}

#[test]
fn confirmed_entries_survive_a_crash_with_several_flushes_in_flight() {
    for seed in 0..240 {
        let it = Fixture::new(false);
        let mut flushes = Vec::from_iter((0..6).map(|_| it.begin(WHOLE_PAGE)));
        (0..3).for_each(|_| it.append(WHOLE_PAGE));
        it.log.complete_flush(flushes.remove(seed % 6));
        it.log.complete_flush(flushes.remove(seed % 5));
        let results = it.results();
        let confirmed = results.len() as u64;
        assert_eq!(
            results,
            Vec::from_iter((0..confirmed).map(|index| (index, true)))
        );
        assert_eq!(it.log.flushed_position(), confirmed * PAGE);
        let log = open(&crash(&it.disk, seed as u64), it.log.options()).unwrap();
        assert_eq!(log.read(0, confirmed, None).unwrap().len(), results.len());
        // Torn writes are not taken for corruption.
        assert!(log.holes().iter().all(|hole| !hole.flushed));
    }
}
