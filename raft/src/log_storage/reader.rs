//! The reading side of openraft's log storage: entries for followers and for the apply task.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds, RangeInclusive};
use std::sync::Arc;

use futures::stream;
use openraft::OptionalSend;
use openraft::entry::RaftEntry;
use openraft::storage::RaftLogReader;
use raftmq_store::{CommitLog, Error, State, StoredEntry};

use crate::types::{Entry, LogId, Payload, Types, Vote, log_id};
use crate::vote_keeper::VoteKeeper;

/// Most bytes of entries read at once for a follower or for the apply task. One request to a
/// follower holds this much (one larger entry excepted), so it also bounds what is on the wire.
pub(crate) const READ_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Most [unread](Payload::Unread) entries returned at once. openraft bisects a follower's log down
/// to a range of 16 entries, and then sends that range.
const UNREAD_MAX: u64 = 16;

/// Reads the log; there is one for the apply task and one for each follower.
pub(crate) struct LogReader {
    pub(super) log: CommitLog,
    pub(super) state: Arc<State>,
    pub(super) vote: Arc<VoteKeeper>,
    /// The entry that the follower is taken to lack: the one after the last read, or the first of
    /// the last unread entries, which openraft requests again only if the follower rejected them.
    pub(super) needed: Option<u64>,
}

impl LogReader {
    /// The ids of the first applied entries of `start..end`, from the state in memory.
    ///
    /// A new leader bisects each follower's log from the middle, and openraft attaches entries to
    /// every probe. Finding an old entry can take a scan of its whole segment, so the failover
    /// would take seconds with a long log.
    fn unread(&self, start: u64, end: u64) -> Vec<Entry> {
        // Invariant: the ids are exact, as a follower truncates its log at a wrong one. The state
        // drops the terms of trimmed entries, so the order of these reads matters.
        let Some(applied) = self.state.applied() else {
            return Vec::new();
        };
        let term_ends = self.state.term_ends();
        let first_kept = self.log.first_index_from(self.state.log_start());
        if first_kept.is_none_or(|first| start < first) {
            return Vec::new();
        }
        let entry = |index| {
            let ended = term_ends.get(term_ends.partition_point(|last| last.index < index));
            let term = ended.unwrap_or(&applied).term;
            Entry::new(LogId::new_term_index(term, index), Payload::Unread)
        };
        let end = end.min(start + UNREAD_MAX).min(applied.index + 1);
        (start..end).map(entry).collect()
    }

    /// The entry up to which openraft treats the log as purged.
    ///
    /// Invariant: its start needs no applied entry from a hole. Between a trim and its purge, only
    /// the log has the IDs of the trimmed entries, so a hole among them hides them all.
    pub(super) fn purged(&self) -> Option<LogId> {
        let follows_hole = |first: &u64| self.log.holes().iter().any(|it| it.first_index < *first);
        let first_kept = self.log.first_index_from(self.state.log_start());
        let Some(first) = first_kept.filter(follows_hole) else {
            return self.log.purged().map(log_id);
        };
        // The hole may extend to the last applied entry.
        let known = self.unread(first, first + 1).pop().map(|it| it.log_id());
        known.or_else(|| self.state.applied().map(log_id))
    }
}

/// Clips a range to what the log holds.
pub(super) fn clip(log: &CommitLog, range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(i) => *i,
        Bound::Excluded(i) => i.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(i) => i.saturating_add(1),
        Bound::Excluded(i) => *i,
        Bound::Unbounded => u64::MAX,
    };
    (start.max(log.first_index()), end.min(log.next_index()))
}

/// The entries `start..end`; with `bytes_max` the first ones up to that size, at least one.
pub(super) fn read(
    log: &CommitLog,
    start: u64,
    end: u64,
    bytes_max: Option<u64>,
) -> io::Result<Vec<Entry>> {
    if start >= end {
        return Ok(Vec::new());
    }
    let stored = log.read(start, end, bytes_max).map_err(io::Error::other)?;
    stored.into_iter().map(entry).collect()
}

/// Brings old entries into the page cache on another thread, as a read from the disk would hold up
/// heartbeats. The caller reads them again, and so gets any error.
async fn prefetch(log: &CommitLog, start: u64, end: u64) {
    if start < end && !log.is_recent(start) {
        let log = log.clone();
        let read = move || drop(log.read(start, end, Some(READ_BYTES_MAX)));
        drop(crate::blocking::spawn_blocking(read).await);
    }
}

/// [`read`] for the apply task, which stops the member on an error. A segment that is truncated
/// under load takes the newest entries with it, so their repair gets a few seconds.
async fn read_patiently(log: &CommitLog, start: u64, end: u64) -> io::Result<Vec<Entry>> {
    let mut tries = 0..100;
    loop {
        match read(log, start, end, Some(READ_BYTES_MAX)) {
            Err(_) if log.was_shortened() && tries.next().is_some() => {
                tokio::time::sleep(std::time::Duration::from_millis(50)).await;
            }
            outcome => return outcome,
        }
    }
}

fn entry(stored: StoredEntry) -> io::Result<Entry> {
    Entry::stored(stored).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Appends the last id of each term of a range to `found`, given both ends of the range, by
/// bisection.
fn term_ends(
    first: LogId,
    last: LogId,
    found: &mut Vec<LogId>,
    id_at: &impl Fn(u64) -> io::Result<LogId>,
) -> io::Result<()> {
    let mut from = first;
    while from.leader_id != last.leader_id {
        // The last entry of `from`'s term lies in `low..high`.
        let (mut low, mut high) = (from, last);
        while low.index + 1 < high.index {
            let middle = id_at(low.index + (high.index - low.index) / 2)?;
            if middle.leader_id == from.leader_id {
                low = middle;
            } else {
                high = middle;
            }
        }
        found.push(low);
        from = high;
    }
    found.push(last);
    Ok(())
}

impl RaftLogReader<Types> for LogReader {
    /// The last entry of each term. For applied entries the state has them. Finding them in the log
    /// would cost a read of whole segments, but a member's start must not take longer because its
    /// log is long.
    async fn get_key_log_ids(&mut self, range: RangeInclusive<LogId>) -> io::Result<Vec<LogId>> {
        let (mut first, last) = range.into_inner();
        let mut found = Vec::new();
        let id_at = |index| self.log.log_id(index).map(log_id).map_err(io::Error::other);
        if let Some(applied) = self.state.applied().map(log_id)
            && (first.index..=last.index).contains(&applied.index)
        {
            let mut ends: Vec<_> = self.state.term_ends().into_iter().map(log_id).collect();
            ends.retain(|end| end.index >= first.index);
            // Between a trim and its purge, the log starts with terms that the state has dropped.
            // Without them this member would name wrong ids, at which followers truncate. At any
            // other time both ends have the same term, and nothing is read.
            let known = ends.first().copied().unwrap_or(applied);
            term_ends(first, known, &mut found, &id_at)?;
            found.pop();
            found.extend(ends);
            first = applied;
        }
        term_ends(first, last, &mut found, &id_at)?;
        Ok(found)
    }

    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = clip(&self.log, &range);
        // openraft's start needs only the ID of the first entry, whose loss may have been given up.
        let id = || Some(self.unread(start, end)).filter(|it| end == start + 1 && !it.is_empty());
        read(&self.log, start, end, None).or_else(|error| id().ok_or(error))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        if self.needed != Some(start) && !self.log.is_recent(start) {
            let unread = self.unread(start, end);
            if !unread.is_empty() {
                self.needed = Some(start);
                return Ok(unread);
            }
        }
        let vote = self.vote.vote();
        prefetch(&self.log, start, end).await;
        // Deposed meanwhile: these entries may be truncated, or be another leader's by now.
        if self.vote.vote() != vote {
            return Ok(Vec::new());
        }
        let stored = match self.log.read(start, end, Some(READ_BYTES_MAX)) {
            Ok(stored) => stored,
            // While a follower is away, the log may be purged beyond the entries that its
            // replication task is about to read. An error would stop this member. With nothing to
            // send, the task asks the follower how far its log is, and finds that it has to be
            // seeded.
            Err(_) if start < self.log.first_index() => return Ok(Vec::new()),
            // `upkeep` repairs the damage. With nothing to send, the task waits 10 ms and reads again.
            Err(Error::Corrupt { .. }) => return Ok(Vec::new()),
            Err(error) => return Err(io::Error::other(error)),
        };
        self.needed = Some(start + stored.len() as u64);
        stored.into_iter().map(entry).collect()
    }

    /// Reads piece by piece, so that no read blocks the event loop for long. openraft collects the
    /// range before it applies it, but the entries are only slices of the memory map. The gigabytes
    /// of a rebuilt state do not come through here: a start replays them in chunks.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl futures::Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (next, end) = clip(&self.log, &range);
        let state = (self.log.clone(), next, end, Vec::new().into_iter());
        stream::unfold(state, |(log, mut next, mut end, mut piece)| async move {
            loop {
                if let Some(entry) = piece.next() {
                    return Some((Ok(entry), (log, next, end, piece)));
                }
                prefetch(&log, next, end).await;
                match read_patiently(&log, next, end).await {
                    Ok(entries) if entries.is_empty() => return None,
                    Ok(entries) => {
                        next += entries.len() as u64;
                        piece = entries.into_iter();
                    }
                    Err(error) => {
                        end = next;
                        return Some((Err(error), (log, next, end, piece)));
                    }
                }
            }
        })
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.vote.vote())
    }
}
