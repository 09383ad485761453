//! The names and contents of a continuous backup's objects. Pure.
//!
//! | name below `LOG_ID/backup/TERM-INDEX/` | content |
//! |---|---|
//! | `log/START-END-TIME-WINDOW-TERM` | whole entries, exactly as the commit log has them |
//! | `state/TERM-NUMBER-PART` | a part of the concatenated files of a checkpoint |
//! | `manifest/TERM-NUMBER-PARTS-START-END-READY-TIME` | [`Manifest`] as JSON |
//!
//! Numbers are decimal. Every object is `RMQBACK1` and one [`block`]. Stored backups depend on all
//! of this.

use bytes::Bytes;
use raftmq_proto::archive::BackupRow;
use raftmq_store::StoredEntry;
use raftmq_store::entry::{HEADER, Header};
use serde::{Deserialize, Serialize};

use crate::pack::{Defect, block, unblock};

const MAGIC: &[u8; 8] = b"RMQBACK1";
/// The file of a checkpoint that is not the database's: the names of the live packs, one per line.
pub const PACKS: &str = "PACKS";

/// A backup from the time it was turned on, within one generation. Its log never diverges.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Series {
    /// See [`BackupRow::series_term`].
    pub term: u64,
    /// See [`BackupRow::series_index`].
    pub index: u64,
}

impl Series {
    pub(super) fn of(row: &BackupRow) -> Series {
        Series {
            term: row.series_term,
            index: row.series_index,
        }
    }

    /// The upper half of a term, which a takeover raises.
    pub fn generation(self) -> u64 {
        self.term >> 32
    }
}

/// A range of the commit log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogObject {
    /// Its directory.
    pub series: Series,
    /// The end of the previous entry, or the start of a segment.
    pub start: u64,
    /// The end of its last entry. An object without entries stands for a segment's blank end.
    pub end: u64,
    /// The time of the last entry that has one, or 0.
    pub time_ms: i64,
    /// The window at its upload. Packs of times before that window may be gone.
    pub window_seconds: u64,
    /// The term of the leader that uploaded it.
    pub term: u64,
}

impl LogObject {
    /// The earliest time that this object leaves restorable.
    pub(super) fn floor_ms(&self) -> i64 {
        let window = i64::try_from(self.window_seconds).unwrap_or(i64::MAX);
        self.time_ms.saturating_sub(window.saturating_mul(1000))
    }
}

/// Names a checkpoint. It is never reused, and a higher one has a later state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct CheckpointId {
    /// Its directory.
    pub series: Series,
    /// The term of the leader that took it.
    pub term: u64,
    /// Counts that leader's attempts.
    pub number: u64,
}

/// What the name of a manifest says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Checkpoint {
    /// Its name.
    pub id: CheckpointId,
    /// The number of its parts.
    pub parts: u64,
    /// Where the log of its state begins.
    pub start: u64,
    /// The end of its last applied entry.
    pub end: u64,
    /// The leader's applied position once the parts were uploaded.
    pub ready: u64,
    /// Group time right after it was taken.
    pub time_ms: i64,
}

/// Any object of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Object {
    /// Entries.
    Log(LogObject),
    /// A part of a checkpoint, counted from 0.
    Part(CheckpointId, u64),
    /// The last object of a checkpoint.
    Manifest(Checkpoint),
}

impl Object {
    pub(super) fn series(&self) -> Series {
        match self {
            Object::Log(log) => log.series,
            Object::Part(id, _) | Object::Manifest(Checkpoint { id, .. }) => id.series,
        }
    }

    /// Its name for the group with the log ID `prefix`.
    pub fn name(&self, prefix: &str) -> String {
        let name = match self {
            Object::Log(it) => format!(
                "log/{:020}-{}-{}-{}-{}",
                it.start, it.end, it.time_ms, it.window_seconds, it.term
            ),
            Object::Part(id, part) => format!("state/{}-{}-{part}", id.term, id.number),
            Object::Manifest(it) => format!(
                "manifest/{}-{}-{}-{}-{}-{}-{}",
                it.id.term, it.id.number, it.parts, it.start, it.end, it.ready, it.time_ms
            ),
        };
        let Series { term, index } = self.series();
        format!("{prefix}/backup/{term}-{index}/{name}")
    }

    /// `None` for a name that [`name`](Self::name) never returns: such an object is left alone.
    pub fn of_name(prefix: &str, name: &str) -> Option<Object> {
        let numbers = |text: &str| -> Option<Vec<u64>> {
            text.split('-').map(|it| it.parse().ok()).collect()
        };
        let mut path = name.rsplit('/');
        let (fields, kind) = (numbers(path.next()?)?, path.next()?);
        let [term, index] = numbers(path.next()?)?.try_into().ok()?;
        let series = Series { term, index };
        let id = |term, number| CheckpointId {
            series,
            term,
            number,
        };
        let object = match (kind, &fields[..]) {
            ("log", &[start, end, time, window_seconds, term]) if start < end => {
                Object::Log(LogObject {
                    series,
                    start,
                    end,
                    time_ms: time.try_into().ok()?,
                    window_seconds,
                    term,
                })
            }
            ("state", &[term, number, part]) => Object::Part(id(term, number), part),
            ("manifest", &[term, number, parts @ 1..=u64::MAX, start, end, ready, time]) => {
                Object::Manifest(Checkpoint {
                    id: id(term, number),
                    parts,
                    start,
                    end,
                    ready,
                    time_ms: time.try_into().ok()?,
                })
            }
            _ => return None,
        };
        (object.name(prefix) == name).then_some(object)
    }
}

/// What a restore needs to know of a checkpoint, beyond its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    /// `mappedFileSizeCommitLog`.
    pub segment_bytes: u64,
    /// Term and index of the entry before [`Checkpoint::start`], if the log was trimmed.
    pub trimmed: Option<(u64, u64)>,
    /// Term and index of the last applied entry.
    pub last: (u64, u64),
    /// Names and sizes, in the order of their bytes in the parts.
    pub files: Vec<(String, u64)>,
    /// The CRC32C of all those bytes.
    pub crc32c: u32,
}

pub(super) fn encode(content: &[u8]) -> Vec<Bytes> {
    vec![Bytes::from_static(MAGIC), block(content)]
}

pub(super) fn decode(object: &Bytes) -> Result<Bytes, Defect> {
    let block = object.strip_prefix(MAGIC);
    let block = block.ok_or("it does not begin with RMQBACK1, the format of this version")?;
    unblock(&object.slice_ref(block))
}

/// Splits bytes of the log into entries. Their CRCs are not checked.
pub(super) fn entries(mut raw: Bytes) -> Result<Vec<StoredEntry>, Defect> {
    let mut entries = Vec::new();
    while !raw.is_empty() {
        let header = Header::decode(&raw)?;
        let size = (header.size as usize).max(HEADER);
        if size > raw.len() || header.position.checked_add(size as u64).is_none() {
            return Err(format!("entry {} is truncated", header.id));
        }
        entries.push(StoredEntry {
            id: header.id,
            kind: header.kind,
            position: header.position,
            command_len: header.command_len,
            raw: raw.split_to(size),
        });
    }
    Ok(entries)
}

/// When an entry was proposed. Memberships and a leader's first entry have no time.
pub fn time_of(entry: &StoredEntry) -> Option<i64> {
    entry.time_ms().filter(|time_ms| *time_ms > 0)
}
