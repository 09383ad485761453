//! Reading the whole state database with its checksums, to find damage before it is needed.
//!
//! The files are opened a second time, beside the database in use, so that nothing comes from
//! RocksDB's cache. At the beginning, the kernel's page cache of them is dropped.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::Path;

use rocksdb::{IteratorMode, ReadOptions};

use crate::error::{Error, Result};

use super::keys::{self, is_key_row};
use super::{State, block, open, rows};

/// Attempts to read a piece while the database in use removes some of the files.
const ATTEMPTS: usize = 5;

/// Bytes of a piece, after which the caller is told.
const PIECE: u64 = if cfg!(test) { 2000 } else { 4 * 1024 * 1024 };

/// Where a scrub continues.
#[derive(Default)]
struct Cursor {
    /// Number of the column family.
    family: usize,
    /// Key of the next row; empty at the start of a column family.
    key: Vec<u8>,
}

impl State {
    /// Reads every row from the files, with checksums. After each piece `read` is called with the
    /// bytes of that piece: it may wait, to limit the rate, and ends the scrub by returning false.
    ///
    /// # Errors
    /// [`Error::StateDamaged`] once anything is damaged, see [`damage`](Self::damage): the
    /// database has to be built again. [`Error::Database`] when it cannot be read.
    pub fn scrub(&self, read: &mut dyn FnMut(u64) -> bool) -> Result<()> {
        forget_cached(&self.inner.path);
        let mut cursor = Cursor::default();
        loop {
            let (bytes, is_over) = self.scrub_piece(&mut cursor)?;
            if !read(bytes) || is_over {
                return Ok(());
            }
        }
    }

    /// Reads a piece from the cursor on, and moves the cursor behind it. Returns the bytes of the
    /// piece, and whether it was the last one.
    fn scrub_piece(&self, cursor: &mut Cursor) -> Result<(u64, bool)> {
        let inner = &*self.inner;
        let mut attempt = 1;
        loop {
            match read_piece(&inner.path, cursor) {
                // The database in use may have removed a file since the list of files was read, or
                // is writing that list.
                Err(_) if attempt < ATTEMPTS => attempt += 1,
                Err(Error::StateDamaged { what, .. }) => return Err(inner.damaged(what)),
                read => return read,
            }
        }
    }
}

/// An attempt of [`State::scrub_piece`]. It opens the database a second time, for reading only.
fn read_piece(path: &Path, cursor: &mut Cursor) -> Result<(u64, bool)> {
    let (db, _) = open::open_read_only(path)?;
    let mut bytes = 0;
    let families = [rocksdb::DEFAULT_COLUMN_FAMILY_NAME, keys::FAMILY];
    while let Some(name) = families.get(cursor.family) {
        let family = db
            .cf_handle(name)
            .ok_or_else(|| open::damaged(path, format!("column family {name} is missing")))?;
        let mut options = ReadOptions::default();
        options.set_verify_checksums(true);
        options.fill_cache(false);
        let from = IteratorMode::From(&cursor.key, rocksdb::Direction::Forward);
        for row in db.iterator_cf_opt(family, options, from) {
            let (key, value) = row.map_err(|error| open::failure(path, error))?;
            if bytes >= PIECE {
                cursor.key = key.into_vec();
                return Ok((bytes, false));
            }
            let is_readable = match cursor.family {
                0 => is_readable(&key, &value),
                _ => is_key_row(&key, &value),
            };
            if !is_readable {
                let key = String::from_utf8_lossy(&key);
                let what = format!("row {} is not readable", key.escape_debug());
                return Err(open::damaged(path, what));
            }
            bytes += (key.len() + value.len()) as u64;
        }
        cursor.family += 1;
        cursor.key.clear();
    }
    Ok((bytes, true))
}

fn is_readable(key: &[u8], value: &[u8]) -> bool {
    use rows::Key;
    match rows::decode(key) {
        None => false,
        Some(Key::Meta) => rows::Meta::decode(value).is_some(),
        Some(Key::Queue(..)) => rows::decode_queue(value).is_some(),
        Some(Key::Offsets(..)) => rows::decode_offsets(value).is_some(),
        Some(Key::Dedup(..)) => super::dedup::is_block(value),
        Some(Key::Block) => block::units(0, value).is_some(),
        Some(Key::Topic | Key::Group | Key::Kv(..) | Key::Row(_)) => true,
    }
}

/// Drops the files from the kernel's page cache. Best effort.
fn forget_cached(dir: &Path) {
    let files = std::fs::read_dir(dir).into_iter().flatten().flatten();
    for file in files.filter_map(|file| File::open(file.path()).ok()) {
        // SAFETY: the descriptor is open, and the call takes nothing else.
        unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, 0, libc::POSIX_FADV_DONTNEED) };
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{append, by_hand, message};
    use super::*;
    use crate::entry::EntryKind;
    use crate::log::CommitLog;

    fn scrub(state: &State) -> Result<u64> {
        let mut all = 0;
        state.scrub(&mut |bytes| {
            all += bytes;
            true
        })?;
        Ok(all)
    }

    /// Every row is read once, in pieces; a byte that changes on disk is found although it is cached.
    #[test]
    fn damage_is_found() {
        let log = CommitLog::memory();
        let dir = tempfile::tempdir().unwrap();
        let state = State::open(dir.path(), log.clone(), by_hand()).unwrap();
        for offset in 0..3000 {
            let record = message("A", 0, 0, "", offset, 1);
            let entry = append(&log, EntryKind::Data, &[], &record);
            state.apply(&[entry]).unwrap();
            // This makes three SST files, the first with one message. RocksDB would compact four or
            // more.
            if offset % 1500 == 0 {
                state.persist().unwrap();
            }
        }
        state.persist().unwrap();
        let units = 3000 * 20;
        let rest = 1000 + 24 * (3000 / 7); // with the end of each term
        assert!((units..units + rest).contains(&scrub(&state).unwrap()));
        assert_eq!(state.units("A", 0, 0, 3000).unwrap().len(), 3000); // all of it is cached

        let files = std::fs::read_dir(dir.path()).unwrap();
        let paths = files.map(|file| file.unwrap().path());
        let tables = paths.filter(|path| path.extension().is_some_and(|e| e == "sst"));
        let path = tables.max_by_key(|path| path.metadata().unwrap().len());
        let path = path.unwrap();
        let whole = std::fs::read(&path).unwrap();
        let mut bytes = whole.clone();
        bytes[whole.len() / 3] ^= 1;
        std::fs::write(&path, bytes).unwrap();
        assert_eq!(state.damage(), None);
        let error = scrub(&state).unwrap_err();
        assert!(matches!(error, Error::StateDamaged { .. }), "{error}");
        assert!(state.damage().is_some());
    }

    /// Files that a compaction removes while they are read are no damage.
    #[test]
    fn a_compaction_is_no_damage() {
        let dir = tempfile::tempdir().unwrap();
        let state = State::open(dir.path(), CommitLog::memory(), by_hand()).unwrap();
        let db = &state.inner.db;
        db.set_options(&[("disable_auto_compactions", "true")])
            .unwrap();
        let mut without_log = rocksdb::WriteOptions::default();
        without_log.disable_wal(true);
        for _ in 0..5 {
            // RocksDB opens the first sixteen files with the database, the others when they are read.
            for nth in 0..60 {
                let row = rows::kv("n", &nth.to_string());
                db.put_opt(row, b"v", &without_log).unwrap();
                db.flush().unwrap();
            }
            let is_over = std::sync::atomic::AtomicBool::new(false);
            std::thread::scope(|scope| {
                scope.spawn(|| {
                    while !is_over.load(std::sync::atomic::Ordering::Relaxed) {
                        scrub(&state).unwrap();
                    }
                });
                db.compact_range::<&[u8], &[u8]>(None, None);
                is_over.store(true, std::sync::atomic::Ordering::Relaxed);
            });
        }
        assert_eq!(state.damage(), None);
    }
}
