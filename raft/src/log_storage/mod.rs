//! openraft's log storage over the commit log; reading has a file of its own.
//!
//! All writes come from the Raft core, one at a time: append, truncate, vote. Appends complete
//! later, on the store's flush thread. openraft takes a saved vote or a truncation as proof that
//! everything written before is durable too, so these two wait for the flushes still under way.

mod reader;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::BytesMut;
use openraft::OptionalSend;
use openraft::entry::RaftEntry;
use openraft::storage::RaftLogStorage;
use raftmq_store::{CommitLog, CommittedMark, EntryKind, FlushMode, NewEntry, State};
use smallvec::SmallVec;
use tokio::sync::Notify;

use crate::blocking::blocking;
use crate::encoding::encode_membership;
use crate::hand_over::Load;
use crate::types::{
    Entry, IOFlushed, LogId, LogState, Payload, StoredPayload, Types, Vote, log_id, store_log_id,
};
use crate::vote_keeper::{VoteKeeper, may_replace};
pub(crate) use reader::READ_BYTES_MAX;
use reader::{LogReader, clip, read};

/// The writing side; owned by the Raft core.
pub(crate) struct LogStorage {
    log: CommitLog,
    state: Arc<State>,
    committed: Arc<CommittedMark>,
    vote: Arc<VoteKeeper>,
    unflushed: Arc<Unflushed>,
    load: Load,
}

impl LogStorage {
    pub(crate) fn new(
        log: CommitLog,
        state: Arc<State>,
        committed: Arc<CommittedMark>,
        vote: Arc<VoteKeeper>,
        load: Load,
    ) -> Self {
        LogStorage {
            log,
            state,
            committed,
            vote,
            unflushed: Arc::default(),
            load,
        }
    }
}

/// Counts appends whose flush has not been reported.
#[derive(Default)]
struct Unflushed {
    count: AtomicUsize,
    none: Notify,
}

impl Unflushed {
    fn begin(self: &Arc<Self>) -> UnflushedAppend {
        self.count.fetch_add(1, Ordering::AcqRel);
        UnflushedAppend(self.clone())
    }

    async fn wait_none(&self) {
        loop {
            let notified = self.none.notified();
            if self.count.load(Ordering::Acquire) == 0 {
                return;
            }
            notified.await;
        }
    }
}

/// One append under way. It ends when dropped, also if the store drops its callback without a call.
struct UnflushedAppend(Arc<Unflushed>);

impl Drop for UnflushedAppend {
    fn drop(&mut self) {
        if self.0.count.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.none.notify_waiters();
        }
    }
}

/// The bytes of an entry as the commit log wants them.
fn new_entry(id: LogId, payload: Payload) -> NewEntry {
    let id = store_log_id(&id);
    match payload {
        Payload::Stored(stored) => NewEntry::Stored {
            raw: stored.entry.raw,
        },
        Payload::Proposal(p) => NewEntry::Fresh {
            id,
            kind: EntryKind::Data,
            command_len: p.command_len,
            body: p.body,
        },
        Payload::Blank => NewEntry::Fresh {
            id,
            kind: EntryKind::Blank,
            command_len: 0,
            body: BytesMut::new(),
        },
        Payload::Membership(m) => {
            let body = BytesMut::from(encode_membership(&m).as_slice());
            let command_len = u32::try_from(body.len()).unwrap_or(u32::MAX);
            NewEntry::Fresh {
                id,
                kind: EntryKind::Membership,
                command_len,
                body,
            }
        }
        Payload::Unread => unreachable!("only replication tasks get unread entries"),
    }
}

impl RaftLogStorage<Types> for LogStorage {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> io::Result<LogState> {
        let last_purged_log_id = self.get_log_reader().await.purged();
        let last_log_id = self.log.last().map(log_id).or(last_purged_log_id);
        Ok(LogState {
            last_purged_log_id,
            last_log_id,
        })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        LogReader {
            log: self.log.clone(),
            state: self.state.clone(),
            vote: self.vote.clone(),
            needed: None,
        }
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        if let Some(saved) = self.vote.vote().filter(|saved| !may_replace(saved, vote)) {
            return Err(io::Error::other(format!(
                "invariant violated: vote {vote} must not replace vote {saved}"
            )));
        }
        self.unflushed.wait_none().await;
        let (keeper, vote) = (self.vote.clone(), *vote);
        blocking(move || keeper.set_vote(vote)).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        match committed {
            Some(id) => {
                self.log.set_committed(id.index);
                self.committed
                    .save(store_log_id(&id))
                    .map_err(io::Error::other)
            }
            None => Ok(()),
        }
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        // The mark is not flushed with the log: after a power cut it may name an entry that the log
        // has lost. It only lets this member apply entries before it hears a leader, so it is
        // ignored where it does not fit.
        let Some(mark) = self.committed.load().map_err(io::Error::other)? else {
            return Ok(None);
        };
        // A mark below the applied entry tells nothing new, and the log may have a hole there.
        if self
            .state
            .applied()
            .is_some_and(|applied| applied.index >= mark.index)
        {
            return Ok(None);
        }
        let (start, end) = clip(&self.log, &(mark.index..=mark.index));
        let there = read(&self.log, start, end, None)?;
        if there
            .first()
            .is_none_or(|e| RaftEntry::log_id(e) != log_id(mark))
        {
            return Ok(None);
        }
        self.log.set_committed(mark.index);
        Ok(Some(log_id(mark)))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let under_way = self.unflushed.begin();
        let flushed = Box::new(move |result: io::Result<()>| {
            callback.io_completed(result);
            drop(under_way);
        });
        let mut members_change = false;
        let entries = entries.into_iter().map(|entry| {
            // A leader makes the entry, a follower receives its bytes.
            members_change |= matches!(
                &entry.payload,
                Payload::Membership(_)
                    | Payload::Stored(StoredPayload {
                        membership: Some(_),
                        ..
                    })
            );
            let id = RaftEntry::log_id(&entry);
            new_entry(id, entry.payload)
        });
        let entries: SmallVec<[NewEntry; 1]> = entries.collect();
        let bytes = entries.iter().map(NewEntry::size).sum();
        if self.load.hands_over(bytes) {
            let log = self.log.clone();
            blocking(move || log.append(entries, flushed)).await?;
        } else {
            let appended = self.log.append(entries, flushed);
            appended.map_err(io::Error::other)?;
        }
        if !members_change || self.log.options().flush == FlushMode::Sync {
            return Ok(());
        }
        // A change of members is flushed with ASYNC_FLUSH too, so that a power cut cannot undo it on this member. Until this
        // returns the Raft core handles nothing else, not even the report that the entry was written.
        let log = self.log.clone();
        blocking(move || log.flush()).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.unflushed.wait_none().await;
        let log = self.log.clone();
        blocking(move || log.truncate_after(last.map(|id| id.index))).await
    }

    /// Does nothing: `upkeep` removes the segments once openraft reports them as purged. On a busy
    /// disk that can take longer than an election timeout, and until this returns the Raft core
    /// handles no heartbeat. Entries that stay do no harm: openraft does not ask for them any more.
    async fn purge(&mut self, _upto: LogId) -> io::Result<()> {
        Ok(())
    }
}
