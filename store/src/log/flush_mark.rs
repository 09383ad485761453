//! The flush mark: tells a torn write at the end of the log from a lost entry.
//!
//! Both can look alike in the log, but a torn write was never acknowledged. So every flush records
//! the end of the log here before it is reported. The mark itself is not flushed, which would
//! double the cost of an append. It is therefore *exact* only until the machine stops, and
//! afterwards a lower bound.
//!
//! | at startup | verdict |
//! |---|---|
//! | the log ends before the mark | entries are lost |
//! | the mark is exact | nothing is lost: what follows the log is a torn write |
//! | the log ends in a [torn write](super::torn) | nothing is lost |
//! | other data follows the log, or a segment is short | entries may be lost |
//!
//! Invariant: a verdict of loss is durable before recovery removes its evidence, and stays until
//! [`FlushMark::clear_loss`].
//!
//! The mark is the third block of the file `checkpoint`, which earlier versions do not read.
//!
//! | offset | size | field |
//! |---|---|---|
//! | 0 | 4 | magic |
//! | 4 | 4 | 1 if entries may be lost, else 0 |
//! | 8 | 8 | position after the last flushed entry |
//! | 16 | 4 | CRC32C of the boot ID; 0 if entries were acknowledged before their flush |
//! | 20 | 4 | CRC32C of the 20 bytes before |

use std::path::PathBuf;
use std::sync::Arc;

use crate::disk::DiskFile;
use crate::entry::{u32_at, u64_at};
use crate::error::{Error, Result};
use crate::small_file;

const MAGIC: u32 = 0x524D_5146;
const AT: u64 = 8192;
const SIZE: usize = 24;
const BLOCK: usize = 4096;

/// See the module's description.
pub(crate) struct FlushMark {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    lost: bool,
    /// This start has taken the end of the log for a torn write.
    pub(super) torn: bool,
    end: u64,
    boot: u32,
}

impl FlushMark {
    /// Reads the mark. A missing or corrupt one is a lower bound of 0.
    pub(crate) fn open(file: Arc<dyn DiskFile>, path: PathBuf) -> Result<FlushMark> {
        let mut bytes = [0; SIZE];
        if file.size().map_err(Error::io("read", &path))? >= AT + SIZE as u64 {
            small_file::read_copy(&*file, &path, &mut bytes, AT)?;
        }
        let (lost, end, boot) = decode(&bytes).unwrap_or_default();
        Ok(FlushMark {
            file,
            path,
            lost,
            torn: false,
            end,
            boot,
        })
    }

    /// The position up to which the log was flushed, at least.
    pub(crate) fn end(&self) -> u64 {
        self.end
    }

    /// Whether nothing after [`end`](Self::end) can have been acknowledged.
    pub(crate) fn is_exact(&self, boot_id: &str) -> bool {
        self.boot != 0 && self.boot == crc32c::crc32c(boot_id.as_bytes())
    }

    /// Whether the last process acknowledged entries only after their flush.
    pub(crate) fn flushed_first(&self) -> bool {
        self.boot != 0
    }

    /// Whether entries that were acknowledged may be lost.
    pub(crate) fn lost(&self) -> bool {
        self.lost
    }

    /// Takes the mark over for this process. `boot_id` is `None` if it acknowledges entries before
    /// their flush.
    pub(crate) fn begin(&mut self, end: u64, boot_id: Option<&str>) -> Result<()> {
        self.boot = boot_id.map_or(0, |id| crc32c::crc32c(id.as_bytes()));
        self.set(end)
    }

    /// Records the end of the flushed log, without waiting for the disk.
    pub(crate) fn set(&mut self, end: u64) -> Result<()> {
        self.end = end;
        let mut block = [0; BLOCK];
        block[..4].copy_from_slice(&MAGIC.to_be_bytes());
        block[4..8].copy_from_slice(&u32::from(self.lost).to_be_bytes());
        block[8..16].copy_from_slice(&end.to_be_bytes());
        block[16..20].copy_from_slice(&self.boot.to_be_bytes());
        let crc = crc32c::crc32c(&block[..20]);
        block[20..SIZE].copy_from_slice(&crc.to_be_bytes());
        // A whole block, so that the kernel never has to read it first.
        let written = self.file.write_at(&[&block], AT);
        written.map_err(Error::io("write", &self.path))
    }

    /// Records durably that entries may be lost.
    pub(crate) fn record_loss(&mut self) -> Result<()> {
        self.save_lost(true)
    }

    /// See [`CommitLog::confirm_loss`](super::CommitLog::confirm_loss).
    pub(crate) fn confirm_loss(&mut self) -> Result<bool> {
        if self.torn {
            self.record_loss()?;
        }
        Ok(self.lost)
    }

    /// Withdraws [`record_loss`](Self::record_loss), durably.
    pub(crate) fn clear_loss(&mut self) -> Result<()> {
        match self.lost {
            true => self.save_lost(false),
            false => Ok(()),
        }
    }

    fn save_lost(&mut self, lost: bool) -> Result<()> {
        self.lost = lost;
        self.set(self.end)?;
        let synced = self.file.sync_data();
        synced.map_err(Error::io("flush", &self.path))
    }
}

fn decode(bytes: &[u8; SIZE]) -> Option<(bool, u64, u32)> {
    if u32_at(bytes, 0)? != MAGIC || u32_at(bytes, 20)? != crc32c::crc32c(&bytes[..20]) {
        return None;
    }
    Some((
        u32_at(bytes, 4)? != 0,
        u64_at(bytes, 8)?,
        u32_at(bytes, 16)?,
    ))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use bytes::BytesMut;

    use super::*;
    use crate::disk::{Disk, MemoryDisk, Open};
    use crate::{CommitLog, EntryKind, LogId, LogOptions, NewEntry};

    const SEGMENT: &str = "/log/00000000000000000000";
    const ENTRY: u64 = 1048;

    fn open(disk: &MemoryDisk) -> CommitLog {
        let options = LogOptions {
            segment_bytes: 1 << 20,
            prepare_ahead: 0,
            background: false,
            ..LogOptions::new("/log")
        };
        CommitLog::open(Arc::new(disk.clone()), options).unwrap()
    }

    /// The disk after three flushed entries and a kill, or a power loss that drops the mark.
    fn stopped(power_loss: bool) -> MemoryDisk {
        let disk = MemoryDisk::new();
        let log = open(&disk);
        let entries = (0..3).map(|index| NewEntry::Fresh {
            id: LogId::new(1, index),
            kind: EntryKind::Data,
            command_len: 1000,
            body: BytesMut::from(&[7; 1000][..]),
        });
        log.append(entries, Box::new(drop)).unwrap();
        log.flush().unwrap();
        match power_loss {
            true => disk.crash(|_| 0),
            false => disk.kill(),
        }
    }

    fn write(disk: &MemoryDisk, offset: u64, bytes: &[u8]) {
        disk.damage(Path::new(SEGMENT), offset, bytes);
    }

    #[test]
    fn an_intact_log_has_lost_nothing() {
        for power_loss in [false, true] {
            assert!(!open(&stopped(power_loss)).may_have_lost_entries());
        }
    }

    #[test]
    fn corruption_anywhere_in_the_last_entry_is_a_loss() {
        for power_loss in [false, true] {
            for offset in (0..48).chain([500, ENTRY - 1]) {
                let disk = stopped(power_loss);
                write(&disk, 2 * ENTRY + offset, &[0xA5]);
                let log = open(&disk);
                assert_eq!(log.next_index(), 2);
                assert!(log.may_have_lost_entries(), "{power_loss} {offset}");
            }
        }
    }

    #[test]
    fn a_truncated_segment_is_a_loss() {
        for power_loss in [false, true] {
            for size in [0, ENTRY, 2 * ENTRY, 2 * ENTRY + 9] {
                let disk = stopped(power_loss);
                let file = disk.open(Path::new(SEGMENT), Open::Existing).unwrap();
                file.set_size(size).unwrap();
                assert!(open(&disk).may_have_lost_entries(), "{power_loss} {size}");
            }
        }
    }

    #[test]
    fn a_zeroed_entry_is_a_loss_while_the_mark_is_exact() {
        let disk = stopped(false);
        write(&disk, 2 * ENTRY, &[0; ENTRY as usize]);
        assert!(open(&disk).may_have_lost_entries());
    }

    #[test]
    fn a_torn_write_is_no_loss() {
        for power_loss in [false, true] {
            // The sector with the header was written, or only a later one.
            for offset in [0, 2000] {
                let disk = stopped(power_loss);
                let mut head = disk.content(Path::new(SEGMENT)).unwrap()[..100].to_vec();
                head[24..32].copy_from_slice(&(3 * ENTRY).to_be_bytes());
                write(&disk, 3 * ENTRY + offset, &head);
                let log = open(&disk);
                assert_eq!(log.next_index(), 3);
                assert!(!log.may_have_lost_entries(), "{power_loss} {offset}");
            }
        }
    }

    #[test]
    fn a_truncation_by_raft_is_no_loss() {
        let disk = stopped(false);
        let log = open(&disk);
        log.truncate_after(Some(0)).unwrap();
        assert!(!open(&disk.kill()).may_have_lost_entries());
    }

    #[test]
    fn a_loss_is_remembered_until_it_is_cleared() {
        let mut disk = stopped(false);
        write(&disk, 2 * ENTRY + 500, &[0]);
        for _ in 0..2 {
            let log = open(&disk);
            assert!(log.may_have_lost_entries());
            disk = disk.crash(|_| 0);
        }
        let log = open(&disk);
        log.clear_loss().unwrap();
        assert!(!open(&disk.crash(|_| 0)).may_have_lost_entries());
    }
}
