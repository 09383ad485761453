//! Decides how much of a member's own log stays when it is seeded.
//!
//! Each entry carries the CRC of its predecessor, so two logs that have the same entry agree in all
//! earlier ones. The source's entries up to the applied one are committed, so an own entry that
//! differs from one of them never was.

use raftmq_store::entry::Header;
use raftmq_store::{CommitLog, Error, Hole, LogId};
use tonic::Status;

/// ID and CRC of an entry.
type Mark = (LogId, u32);

/// What stays of the own log. Corrupt entries in that part are repaired after the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reuse {
    /// It has the last entry that the copied state has applied.
    All,
    /// It agrees with the source's log up to this index, and is continued from there.
    UpTo(u64),
    /// It is replaced.
    Nothing,
}

impl Reuse {
    /// Whether this removes entries that the source, whose log begins at `first`, has not trimmed.
    pub(super) fn loses_entries(self, log: &CommitLog, first: u64) -> bool {
        match self {
            Reuse::All => false,
            Reuse::UpTo(last) => log.next_index() > last + 1,
            Reuse::Nothing => log.next_index() > first,
        }
    }
}

/// Whether an error of opening the own log is the fault of its files, and not of the moment.
pub(super) fn is_unusable(error: &Error) -> bool {
    const EIO: i32 = 5;
    match error {
        Error::Io { source, .. } => source.raw_os_error() == Some(EIO),
        _ => true,
    }
}

/// Compares the own log with the source's, which begins at the index `first` and has `applied`.
/// `theirs` fetches an entry of the source.
///
/// # Errors
/// That of `theirs`; or the source has trimmed its log meanwhile.
pub(super) async fn decide(
    log: &CommitLog,
    first: u64,
    applied: Mark,
    mut theirs: impl AsyncFnMut(u64) -> Result<Option<Mark>, Status>,
) -> Result<Reuse, Status> {
    let index = applied.0.index;
    // Read before the holes, as it may find one.
    let has_applied = own(log, index) == Some(applied);
    let holes = log.holes();
    let spans = |hole: &Hole, at: u64| hole.first_index <= at && at < hole.next_index;
    // A hole is repaired from its first entry on, which the source has trimmed.
    if holes
        .iter()
        .any(|hole| hole.first_index < first && spans(hole, first))
    {
        return Ok(Reuse::Nothing);
    }
    if has_applied {
        return Ok(Reuse::All);
    }
    if let Some(hole) = holes.iter().find(|hole| spans(hole, index))
        && let Some(after) = own(log, hole.next_index)
        && theirs(hole.next_index).await? == Some(after)
    {
        return Ok(Reuse::All);
    }
    // The next checkpoint would declare a hole before it flushed.
    let unflushed = holes.iter().filter(|hole| !hole.flushed);
    let ends = unflushed.map(|hole| hole.first_index);
    let mut high = ends.fold(index.min(log.next_index()), u64::min);
    let mut low = first.max(log.first_index());
    let mut reuse = Reuse::Nothing;
    // Bisects `low..high`, but begins at the end: usually the member is merely behind.
    let mut probe = high.saturating_sub(1);
    while low < high {
        let trimmed = || Status::not_found("the log was trimmed during the copy");
        if own(log, probe) == Some(theirs(probe).await?.ok_or_else(trimmed)?) {
            reuse = Reuse::UpTo(probe);
            low = probe + 1;
        } else {
            high = probe;
        }
        probe = low.midpoint(high);
    }
    Ok(reuse)
}

/// `None` if the entry is corrupt or not in the log. The last purged entry counts as in it.
fn own(log: &CommitLog, index: u64) -> Option<Mark> {
    let base = log.base();
    if let Some(purged) = base.prev.filter(|purged| purged.index == index) {
        return Some((purged, base.prev_crc));
    }
    let entries = log.read(index, index + 1, None).ok()?;
    let header = Header::decode(&entries.first()?.raw).ok()?;
    Some((header.id, header.crc))
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use raftmq_store::{EntryKind, NewEntry};

    use super::*;

    /// A log whose entries have these terms.
    fn log(terms: &[u64]) -> CommitLog {
        let log = CommitLog::memory();
        let entries = (0..).zip(terms).map(|(index, term)| NewEntry::Fresh {
            id: LogId::new(*term, index),
            kind: EntryKind::Blank,
            command_len: 0,
            body: BytesMut::new(),
        });
        log.append(entries, Box::new(drop)).unwrap();
        log
    }

    #[tokio::test]
    async fn the_common_prefix_stays() {
        // The source has trimmed two entries, and has not applied the last one.
        let source = log(&[1, 1, 1, 1, 3, 3, 3, 3]);
        let (first, applied) = (2, own(&source, 6).unwrap());
        let cases: [(&[u64], Reuse, bool); 8] = [
            (&[], Reuse::Nothing, false),
            (&[1, 1], Reuse::Nothing, false),
            (&[1, 1, 2, 2], Reuse::Nothing, true),
            (&[1, 1, 1], Reuse::UpTo(2), false),
            (&[1, 1, 1, 1, 3, 3], Reuse::UpTo(5), false),
            (&[1, 1, 1, 1, 2], Reuse::UpTo(3), true),
            (&[1, 1, 1, 2, 2, 2, 2, 2, 2], Reuse::UpTo(2), true),
            (&[1, 1, 1, 1, 3, 3, 3, 4], Reuse::All, false),
        ];
        for (terms, expected, loses) in cases {
            let log = log(terms);
            let theirs = async |index| Ok(own(&source, index));
            let reuse = decide(&log, first, applied, theirs).await.unwrap();
            let found = (reuse, reuse.loses_entries(&log, first));
            assert_eq!(found, (expected, loses), "{terms:?}");
        }
    }
}
