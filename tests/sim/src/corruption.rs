//! Corrupts, copies and restores the files of a stopped member.

use std::path::{Path, PathBuf};

use raftmq_store::disk::{Disk, MemoryDisk, Open};

use crate::member::Member;
use crate::random::Random;

/// Bytes before the end of the log that count as its tail.
const TAIL_BYTES: u64 = 600;

/// A copy of a member's store, as a volume snapshot would be.
pub struct Snapshot {
    disk: MemoryDisk,
    state: Vec<(PathBuf, Vec<u8>)>,
}

impl Member {
    /// Flips a bit in the last entries of a log that ended at `end`, or truncates the log there.
    pub fn corrupt_tail(&mut self, end: u64, random: &mut Random) -> String {
        let size = self.settings.segment_bytes;
        let last = end.saturating_sub(1);
        let start = last / size * size;
        let path = self.folder.join(format!("commitlog/{start:020}"));
        let offset = (last - start).saturating_sub(random.below(TAIL_BYTES));
        self.corrupt(&path, offset, random)
    }

    /// Flips a bit in any file of the store, or truncates it.
    pub fn corrupt_any(&mut self, random: &mut Random) -> String {
        let mut paths = Vec::new();
        for dir in [self.folder.clone(), self.folder.join("commitlog")] {
            let names = self.disk.list(&dir).expect("a disk without faults");
            paths.extend(names.iter().map(|name| dir.join(name)));
        }
        let Some(path) = paths.get(random.below(paths.len() as u64 + 1) as usize) else {
            // The other files of RocksDB differ between runs, so a seed would not replay.
            self.suspect = true;
            let current = self.folder.join("state/CURRENT");
            drop(std::fs::write(&current, "MANIF"));
            return format!("{} is truncated", current.display());
        };
        let content = self.disk.content(path).unwrap_or_default();
        // Most of a small file is padding.
        let used: Vec<usize> = (0..content.len()).filter(|at| content[*at] != 0).collect();
        let offset = match used.is_empty() {
            true => 0,
            false => *random.pick(&used) as u64,
        };
        self.corrupt(path, offset, random)
    }

    fn corrupt(&mut self, path: &Path, offset: u64, random: &mut Random) -> String {
        let content = self.disk.content(path).unwrap_or_default();
        let Some(byte) = content.get(offset as usize) else {
            return format!("{} has no byte {offset}", path.display());
        };
        if self.log_ends_in_zeros() {
            return "is spared, as corruption of its last entry would pass for a torn write".into();
        }
        self.suspect = true;
        self.needs_operator |= path.ends_with("identity");
        if random.percent(70) {
            self.disk
                .damage(path, offset, &[byte ^ 1 << random.below(8)]);
            return format!("a bit of {} flips at {offset}", path.display());
        }
        let file = self.disk.open(path, Open::Existing);
        let truncated = file.and_then(|file| file.set_size(offset).and_then(|()| file.sync_data()));
        truncated.expect("a disk without faults");
        format!("{} is truncated at {offset}", path.display())
    }

    /// Whether the last flushed entry has only zeros in its last sector.
    fn log_ends_in_zeros(&self) -> bool {
        let (size, last) = (
            self.settings.segment_bytes,
            self.flushed_end.saturating_sub(1),
        );
        let path = (self.folder).join(format!("commitlog/{:020}", last / size * size));
        let (content, last) = (self.disk.content(&path), (last % size) as usize);
        let piece = content
            .as_ref()
            .and_then(|it| it.get(last / 512 * 512..=last));
        piece.is_some_and(|piece| piece.iter().all(|byte| *byte == 0))
    }

    pub fn snapshot(&mut self) -> Snapshot {
        let disk = self.disk.kill();
        self.disk = self.disk.kill();
        let files = std::fs::read_dir(self.folder.join("state")).expect("the state's directory");
        let state = files.map(|file| {
            let path = file.expect("a file of the state").path();
            let content = std::fs::read(&path).expect("a file of the state");
            (path, content)
        });
        Snapshot {
            disk,
            state: state.collect(),
        }
    }

    pub fn restore(&mut self, snapshot: Snapshot) {
        self.wipe();
        self.restored = true;
        self.disk = snapshot.disk;
        std::fs::create_dir(self.folder.join("state")).expect("a directory for the state");
        for (path, content) in snapshot.state {
            std::fs::write(path, content).expect("a file of the state");
        }
    }
}
