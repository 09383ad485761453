//! Flips a bit in a file of a store, or truncates the file.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use super::random::Random;
use crate::segments;

/// A truncation at the tail removes up to so many entries.
const TAIL_ENTRIES: usize = 8;
/// The workload's topics begin with this, and the harness can pull them.
const TOPIC_PREFIX: &str = "Chaos";

/// The part of a store that is corrupted. Together they cover every file that it reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// The last entries of the log.
    Tail,
    /// An entry in any segment.
    Segment,
    /// A file of the state database.
    State,
    /// Any other file, such as the vote or the checkpoint.
    Other,
}

/// What happens to the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Harm {
    /// One bit flips.
    Flip,
    /// It loses its end.
    Truncate,
}

/// A corruption that is yet to be applied to a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Corruption {
    /// Where.
    pub place: Place,
    /// How.
    pub harm: Harm,
    /// Chooses the file and the byte.
    pub seed: u64,
}

/// A message as consumers address it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    /// Topic.
    pub topic: String,
    /// Queue.
    pub queue: i32,
    /// Queue offset.
    pub offset: i64,
}

/// A corruption that was applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    /// The file.
    pub path: PathBuf,
    /// The flipped byte, or the new length.
    pub at: usize,
    /// A message in the corrupt entry, and its position.
    pub message: Option<(Address, i64)>,
    /// In a segment: where its entries ended, and its length.
    segment: Option<(usize, usize)>,
}

impl Corruption {
    /// Applies it; `None` if the store has no such file. In the store of a running member it hits
    /// an entry with a message, as no startup scan will find it.
    pub fn apply(self, store: &Path, is_running: bool) -> Result<Option<Damage>> {
        let mut random = Random::new(self.seed);
        let mut files = files_below(store);
        files.retain(|path| self.place.includes(store, path));
        files.sort_unstable_by(|one, other| other.cmp(one));
        if self.place != Place::Tail && !files.is_empty() {
            let first = random.below(files.len());
            files.rotate_left(first);
        }
        for path in files {
            // A running member may have deleted the file meanwhile.
            let Ok(file) = File::options().read(true).write(true).open(&path) else {
                continue;
            };
            let bytes = fs::read(&path).unwrap_or_default();
            let damage = match self.place {
                Place::Tail | Place::Segment => self.in_log(path, &bytes, is_running, &mut random),
                Place::State | Place::Other => in_file(path, &bytes, &mut random),
            };
            let Some(damage) = damage else { continue };
            let at = damage.at as u64;
            let done = match self.harm {
                Harm::Flip => file.write_all_at(&[bytes[damage.at] ^ (1 << random.below(8))], at),
                Harm::Truncate => file.set_len(at),
            };
            done.with_context(|| format!("corrupt {}", damage.path.display()))?;
            return Ok(Some(damage));
        }
        Ok(None)
    }

    fn in_log(
        self,
        path: PathBuf,
        bytes: &[u8],
        is_running: bool,
        random: &mut Random,
    ) -> Option<Damage> {
        let mut entries = segments::intact_entries(bytes);
        let end = entries.last()?.end;
        if is_running || self.place == Place::Segment {
            entries.retain(|entry| message_in(&bytes[entry.clone()]).is_some());
        }
        let choices = match (self.place, self.harm) {
            (Place::Tail, Harm::Flip) => 1,
            (Place::Tail, Harm::Truncate) => TAIL_ENTRIES,
            _ => entries.len(),
        };
        let choices = entries.rchunks(choices.max(1)).next()?;
        let entry = choices[random.below(choices.len())].clone();
        // Headers are short, but recovery depends on them most.
        let within = random.pick(&[segments::HEADER, entry.len()]);
        Some(Damage {
            path,
            at: entry.start + random.below(within),
            message: message_in(&bytes[entry]),
            segment: Some((end, bytes.len())),
        })
    }
}

/// Avoids zeros if it can: they are mostly padding.
fn in_file(path: PathBuf, bytes: &[u8], random: &mut Random) -> Option<Damage> {
    if bytes.is_empty() {
        return None;
    }
    let used = || (0..bytes.len()).filter(|at| bytes[*at] != 0);
    let at = used().nth(random.below(used().count().max(1)));
    Some(Damage {
        path,
        at: at.unwrap_or(0),
        message: None,
        segment: None,
    })
}

fn message_in(entry: &[u8]) -> Option<(Address, i64)> {
    let records = segments::records(entry).ok()?;
    let record = records
        .iter()
        .find(|record| record.topic.starts_with(TOPIC_PREFIX))?;
    let address = Address {
        topic: record.topic.to_owned(),
        queue: record.queue,
        offset: record.queue_offset,
    };
    Some((address, record.physical_offset))
}

impl Place {
    fn includes(self, store: &Path, path: &Path) -> bool {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_segment = name.len() == 20 && path.starts_with(store.join("commitlog"));
        // Nothing reads a state database that was set aside.
        let is_top = path.parent() == Some(store) || path.starts_with(store.join("commitlog"));
        match self {
            Place::Tail | Place::Segment => is_segment,
            Place::State => path.starts_with(store.join("state")),
            Place::Other => is_top && !is_segment,
        }
    }
}

fn files_below(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries
            .flatten()
            .flat_map(|entry| files_below(&entry.path()))
            .collect(),
        Err(_) => vec![path.to_owned()],
    }
}

impl Damage {
    /// An error while a corrupt segment has been neither repaired nor trimmed.
    pub fn require_repaired(&self) -> Result<()> {
        let Some((end, length)) = self.segment else {
            return Ok(());
        };
        let bytes = match fs::read(&self.path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            bytes => bytes.context("read a segment")?,
        };
        let (name, found) = (self.path.display(), bytes.len());
        ensure!(found == length, "{name} has {found} of {length} bytes");
        let entries = segments::intact_entries(&bytes);
        let intact = entries.last().map_or(0, |entry| entry.end);
        // Uncommitted entries may have been replaced by a filler, which names the bytes left.
        let left = u32::try_from(length - intact)?.to_be_bytes();
        let filler = bytes.get(intact + 4..intact + 8);
        ensure!(
            intact >= end || filler.is_none_or(|size| size == left),
            "{name} is intact up to byte {intact} of {end}"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const SEGMENT: &str = "commitlog/00000000000000000000";
    const OTHERS: [&str; 3] = ["commitlog/checkpoint", "state/CURRENT", "vote"];

    /// A store whose log has ten entries of 100 bytes, and a preallocated second segment.
    fn store() -> (tempfile::TempDir, Vec<u8>) {
        let mut entry = [0; 100];
        entry[7] = 100;
        let crc = crc32c::crc32c(&entry[..96]);
        entry[40..44].copy_from_slice(&crc.to_be_bytes());
        let mut segment = entry.repeat(10);
        segment.resize(4096, 0);

        let store = tempfile::tempdir().unwrap();
        let write = |name: &str, bytes: &[u8]| {
            let path = store.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, bytes).unwrap();
        };
        write(SEGMENT, &segment);
        write("commitlog/00000000000000004096", &[0; 4096]);
        write("lock", b"");
        for name in OTHERS {
            write(name, b"\0\0x\0");
        }
        (store, segment)
    }

    #[test]
    fn a_corrupt_tail_is_reported_until_it_is_repaired() {
        for (harm, from) in [(Harm::Flip, 900), (Harm::Truncate, 200)] {
            for seed in 0..20 {
                let ((store, segment), place) = (store(), Place::Tail);
                let damage = Corruption { place, harm, seed }.apply(store.path(), false);
                let damage = damage.unwrap().unwrap();
                assert!((from..1_000).contains(&damage.at), "{damage:?}");
                assert!(damage.require_repaired().is_err(), "{damage:?}");
                fs::write(store.path().join(SEGMENT), segment).unwrap();
                damage.require_repaired().unwrap();
            }
        }
    }

    #[test]
    fn every_other_file_is_hit_where_it_has_data() {
        let mut hit = BTreeSet::new();
        for seed in 0..20 {
            for place in [Place::State, Place::Other] {
                let ((store, _), harm) = (store(), Harm::Flip);
                let damage = Corruption { place, harm, seed }.apply(store.path(), false);
                let path = damage.unwrap().unwrap().path;
                assert_eq!((fs::read(&path).unwrap()[2] ^ b'x').count_ones(), 1);
                hit.insert(path.strip_prefix(store.path()).unwrap().to_owned());
            }
        }
        assert_eq!(hit, OTHERS.map(PathBuf::from).into());
    }
}
