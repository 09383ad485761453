//! openraft's state machine over the store's state.
//!
//! Applying touches memory only, in pieces small enough that the thread it runs on is free again
//! within a millisecond or so. Large pieces are [handed over](crate::hand_over).

use std::io;
use std::sync::Arc;

use futures::{Stream, StreamExt};
use openraft::OptionalSend;
use openraft::storage::{ApplyResponder, RaftSnapshotBuilder, RaftStateMachine};
use raftmq_store::{EntryKind, State, StoredEntry};
use tokio::sync::watch;

use crate::blocking::{blocking, spawn_blocking};
use crate::encoding::decode_membership;
use crate::hand_over::Load;
use crate::types::{
    EntryApplied, EntryResponder, LogId, Payload, Snapshot, SnapshotMeta, StoredMembership, Types,
    log_id,
};

/// Entries applied before other tasks get their turn.
const PIECE_ENTRIES_MAX: usize = 64;
/// Bytes of entries applied before other tasks get their turn.
const PIECE_BYTES_MAX: usize = 1024 * 1024;

/// Owned by openraft's apply task.
pub(crate) struct StateMachine {
    state: Arc<State>,
    /// Term of the last applied entry. A leader serves once this is its own term. The receivers
    /// also learn from it that the apply task has ended.
    applied_term: watch::Sender<u64>,
    load: Load,
}

impl StateMachine {
    pub(crate) fn new(state: Arc<State>, applied_term: watch::Sender<u64>, load: Load) -> Self {
        if let Some(applied) = state.applied() {
            applied_term.send_replace(applied.term);
        }
        StateMachine {
            state,
            applied_term,
            load,
        }
    }

    /// Invariant: the applied term and the membership change only on the event loop, whose other
    /// tasks read them together with other parts of the state.
    async fn apply_piece(&self, piece: Piece) -> io::Result<()> {
        let term = *self.applied_term.borrow();
        let is_plain = |it: &StoredEntry| it.id.term == term && it.kind == EntryKind::Data;
        if self.load.hands_over(piece.bytes) && piece.entries.iter().all(is_plain) {
            let state = Arc::clone(&self.state);
            let applied = spawn_blocking(move || piece.apply(&state, |_| ()));
            return applied.await.map_err(io::Error::other)?;
        }
        // `CoreWatch`, which publishes the role, must see the new term no later than the proposer
        // sees its entry applied.
        piece.apply(&self.state, |applied| {
            if applied != term {
                self.applied_term.send_replace(applied);
            }
        })?;
        tokio::task::yield_now().await;
        Ok(())
    }
}

/// Entries that are applied together.
#[derive(Default)]
struct Piece {
    entries: Vec<StoredEntry>,
    responders: Vec<Option<ApplyResponder<Types>>>,
    bytes: usize,
}

impl Piece {
    /// Calls `before_responses` with the term of the last entry.
    fn apply(self, state: &State, before_responses: impl FnOnce(u64)) -> io::Result<()> {
        let Some(last) = self.entries.last() else {
            return Ok(());
        };
        let applied = state.apply(&self.entries).map_err(io::Error::other)?;
        before_responses(last.id.term);
        for ((entry, applied), responder) in self.entries.iter().zip(applied).zip(self.responders) {
            if let Some(responder) = responder {
                responder.send(EntryApplied {
                    position: entry.position,
                    refused: applied.refused,
                    refused_ops: applied.refused_ops,
                });
            }
        }
        Ok(())
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = ();
    type SnapshotBuilder = SnapshotName;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let applied = self.state.applied().map(log_id);
        let membership = match self.state.membership() {
            None => StoredMembership::default(),
            Some((id, body)) => StoredMembership::new(
                Some(log_id(id)),
                decode_membership(&body)
                    .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?,
            ),
        };
        Ok((applied, membership))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder>> + Unpin + OptionalSend,
    {
        let mut piece = Piece::default();
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            let Payload::Stored(payload) = entry.payload else {
                return Err(io::Error::other(
                    "an entry to apply was not read from the log",
                ));
            };
            piece.bytes += payload.entry.raw.len();
            piece.entries.push(payload.entry);
            piece.responders.push(responder);
            if piece.bytes >= PIECE_BYTES_MAX || piece.entries.len() >= PIECE_ENTRIES_MAX {
                self.apply_piece(std::mem::take(&mut piece)).await?;
            }
        }
        self.apply_piece(piece).await
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<SnapshotName> {
        Some(SnapshotName(self.state.clone()))
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotName {
        SnapshotName(self.state.clone())
    }

    /// Never called: no member sends a snapshot, see [`crate::seed`].
    async fn install_snapshot(&mut self, meta: &SnapshotMeta, _snapshot: ()) -> io::Result<()> {
        Err(io::Error::new(
            io::ErrorKind::Unsupported,
            format!("unexpected snapshot {meta:?}: members are seeded before they start"),
        ))
    }

    /// openraft asks for this at a start, and on a leader when a member needs entries that were
    /// removed from the log. Without a snapshot the leader would stop then.
    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        if let Some(named) = name_snapshot(&self.state)? {
            return Ok(Some(named));
        }
        // The membership is newer than the durable state, which has to be brought up to date first.
        // If there is no durable state yet, there is no snapshot.
        if self.state.persisted().is_none() {
            return Ok(None);
        }
        SnapshotName(self.state.clone())
            .build_snapshot()
            .await
            .map(Some)
    }
}

/// "Builds" a snapshot. The state database is a snapshot at any time, so this only brings it up to
/// date and names its last entry.
pub(crate) struct SnapshotName(Arc<State>);

impl RaftSnapshotBuilder<Types> for SnapshotName {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let state = self.0.clone();
        let persisted = blocking(move || match state.persist() {
            // With a full disk, the state that is durable already will do.
            Err(error) if error.is_no_space() => Ok(()),
            outcome => outcome,
        });
        persisted.await?;
        match name_snapshot(&self.0)? {
            Some(named) => Ok(named),
            // Only with a full disk: the membership is newer than the durable state. That does no
            // harm, as the snapshot is never sent: the follower is only told to be seeded.
            None => snapshot_at(self.0.persisted().zip(self.0.membership()))?
                .ok_or_else(|| io::Error::other("no entry has been applied yet")),
        }
    }
}

/// The snapshot that the database holds; `None` if it is empty or the membership is newer.
fn name_snapshot(state: &State) -> io::Result<Option<Snapshot>> {
    // The membership is read first: one that is newer than the durable state would not belong to it.
    let membership = state.membership();
    let persisted = state.persisted();
    let both = persisted.zip(membership);
    snapshot_at(both.filter(|(last, (id, _))| id <= last))
}

fn snapshot_at(
    durable: Option<(raftmq_store::LogId, (raftmq_store::LogId, Vec<u8>))>,
) -> io::Result<Option<Snapshot>> {
    let Some((last, (id, body))) = durable else {
        return Ok(None);
    };
    let membership = decode_membership(&body)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok(Some(Snapshot {
        meta: SnapshotMeta {
            last_log_id: Some(log_id(last)),
            last_membership: StoredMembership::new(Some(log_id(id)), membership),
        },
        snapshot: (),
    }))
}
