//! The storage over a disk in memory, as openraft calls it.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use futures::StreamExt;
use openraft::async_runtime::Oneshot;
use openraft::storage::RaftLogReader;
use raftmq_store::disk::{Disk, MemoryDisk};
use raftmq_store::{LogOptions, Poison, StateOptions, VoteFile};

use super::*;
use crate::types::{CommittedLeaderId, Membership, Node, Proposal};

fn open(disk: &MemoryDisk) -> LogStorage {
    open_with(disk, FlushMode::Sync, true)
}

fn open_with(disk: &MemoryDisk, flush: FlushMode, background: bool) -> LogStorage {
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    shared.create_dir_all(Path::new("/store")).unwrap();
    let options = LogOptions {
        segment_bytes: 8 << 20,
        flush,
        background,
        ..LogOptions::new("/store/commitlog")
    };
    let log = CommitLog::open(shared.clone(), options).unwrap();
    let vote = VoteFile::new(shared.clone(), "/store/vote", Poison::default());
    let committed = CommittedMark::open(&*shared, "/store/committed").unwrap();
    let vote = Arc::new(VoteKeeper::open(Arc::new(vote)).unwrap());
    let folder = tempfile::tempdir().unwrap();
    let state = State::open(folder.path(), log.clone(), StateOptions::default()).unwrap();
    LogStorage::new(
        log,
        Arc::new(state),
        Arc::new(committed),
        vote,
        Load::default(),
    )
}

fn id(term: u64, index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(term), index)
}

fn command(len: usize) -> Payload {
    let body = BytesMut::zeroed(len);
    Payload::Proposal(Proposal {
        command_len: len as u32,
        body,
    })
}

async fn append(storage: &mut LogStorage, entries: Vec<(LogId, Payload)>) {
    let (done, flushed) = openraft_rt_tokio::TokioOneshot::channel();
    let entries = entries
        .into_iter()
        .map(|(id, payload)| Entry::new(id, payload));
    let flush = IOFlushed::signal(done);
    storage.append(entries, flush).await.unwrap();
    flushed.await.unwrap().unwrap();
}

/// The result is the same as that of a plain search, no matter how many entries the state has
/// applied.
#[tokio::test]
async fn last_entry_of_each_term() {
    for applied in [0, 1, 7, 12, 20] {
        let disk = MemoryDisk::new();
        let mut storage = open(&disk);
        let terms = [1, 1, 1, 2, 3, 3, 3, 3, 5, 5, 9, 9, 9, 9, 9, 9, 9, 9, 9, 10];
        let ids: Vec<_> = (0..)
            .zip(terms)
            .map(|(index, term)| id(term, index))
            .collect();
        append(
            &mut storage,
            ids.iter().map(|id| (*id, Payload::Blank)).collect(),
        )
        .await;
        if applied > 0 {
            let entries = storage.log.read(0, applied, None).unwrap();
            storage.state.apply(&entries).unwrap();
        }
        let mut reader = storage.get_log_reader().await;
        for first in 0..ids.len() {
            for last in first..ids.len() {
                let range = &ids[first..=last];
                let is_last = |nth: &usize| {
                    range
                        .get(nth + 1)
                        .is_none_or(|next| next.leader_id != range[*nth].leader_id)
                };
                let expected: Vec<_> = (0..range.len())
                    .filter(is_last)
                    .map(|nth| range[nth])
                    .collect();
                let found = reader
                    .get_key_log_ids(ids[first]..=ids[last])
                    .await
                    .unwrap();
                assert_eq!(found, expected, "{first}..={last}, {applied} applied");
            }
        }
    }
}

/// Every kind of entry comes back with its id and content, also after another start; the
/// vote and the committed mark too.
#[tokio::test]
async fn everything_comes_back() {
    let disk = MemoryDisk::new();
    let node = Node::new("[::1]:40911");
    let membership = Membership::new(vec![[4].into()], BTreeMap::from([(4, node)])).unwrap();
    let mut storage = open(&disk);
    assert_eq!(storage.get_log_state().await.unwrap().last_log_id, None);
    let first = Payload::Membership(membership.clone());
    append(
        &mut storage,
        vec![(id(0, 0), first), (id(2, 1), Payload::Blank)],
    )
    .await;
    append(&mut storage, vec![(id(2, 2), command(100))]).await;
    storage.save_vote(&Vote::new_committed(2, 4)).await.unwrap();
    storage.vote.set_recovering(true).unwrap();
    storage.save_committed(Some(id(2, 1))).await.unwrap();
    drop(storage);

    let mut storage = open(&disk);
    assert_eq!(
        storage.get_log_state().await.unwrap().last_log_id,
        Some(id(2, 2))
    );
    assert_eq!(storage.read_committed().await.unwrap(), Some(id(2, 1)));
    assert!(storage.vote.recovering());
    let mut reader = storage.get_log_reader().await;
    assert_eq!(
        reader.read_vote().await.unwrap(),
        Some(Vote::new_committed(2, 4))
    );
    let entries = reader.try_get_log_entries(0..10).await.unwrap();
    let ids: Vec<LogId> = entries.iter().map(RaftEntry::log_id).collect();
    assert_eq!(ids, [id(0, 0), id(2, 1), id(2, 2)]);
    assert_eq!(entries[0].get_membership(), Some(membership));
    assert_eq!(entries[1].get_membership(), None);
    // Clearing the flag does not touch the vote.
    storage.vote.set_recovering(false).unwrap();
    assert_eq!(open(&disk).vote.vote(), Some(Vote::new_committed(2, 4)));
}

/// With ASYNC_FLUSH a change of members is flushed at once, on the leader and, as the leader's bytes, on a follower.
#[tokio::test]
async fn changes_of_members_are_flushed() {
    let node = Node::new("[::1]:40911");
    let membership = Membership::new(vec![[4].into()], BTreeMap::from([(4, node)])).unwrap();
    let flush = FlushMode::Async {
        interval: Duration::from_secs(60),
    };
    let open = || open_with(&MemoryDisk::new(), flush, false);
    let (mut leader, mut follower) = (open(), open());
    let change = Payload::Membership(membership);
    append(&mut leader, vec![(id(0, 0), change)]).await;
    let mut reader = leader.get_log_reader().await;
    let sent = reader.try_get_log_entries(0..1).await.unwrap();
    let sent = sent.into_iter().map(|entry| (id(0, 0), entry.payload));
    append(&mut follower, sent.collect()).await;
    for log in [&leader.log, &follower.log] {
        assert_eq!(log.flushed_position(), log.end_position());
    }
    append(&mut follower, vec![(id(0, 1), Payload::Blank)]).await;
    assert!(follower.log.flushed_position() < follower.log.end_position());
}

/// Truncated entries are gone, and a committed mark that names one of them is ignored.
#[tokio::test]
async fn truncation_and_a_mark_that_does_not_fit() {
    let disk = MemoryDisk::new();
    let mut storage = open(&disk);
    let entries = (0..5).map(|index| (id(1, index), Payload::Blank)).collect();
    append(&mut storage, entries).await;
    storage.truncate_after(Some(id(1, 1))).await.unwrap();
    assert_eq!(
        storage.get_log_state().await.unwrap().last_log_id,
        Some(id(1, 1))
    );
    append(&mut storage, vec![(id(3, 2), Payload::Blank)]).await;
    // As if written before a power cut that took the entry it names.
    storage.committed.save(store_log_id(&id(1, 2))).unwrap();
    assert_eq!(storage.read_committed().await.unwrap(), None);
    storage.committed.save(store_log_id(&id(3, 2))).unwrap();
    assert_eq!(storage.read_committed().await.unwrap(), Some(id(3, 2)));
    assert!(
        storage.truncate_after(Some(id(1, 0))).await.is_err(),
        "it is committed"
    );
}

/// Followers get bounded pieces, the apply task everything piece by piece.
#[tokio::test]
async fn reads_are_bounded() {
    let disk = MemoryDisk::new();
    let mut storage = open(&disk);
    let entries = (0..12)
        .map(|index| (id(1, index), command(1 << 20)))
        .collect();
    append(&mut storage, entries).await;
    let mut reader = storage.get_log_reader().await;
    assert_eq!(
        reader.limited_get_log_entries(0, 12).await.unwrap().len(),
        3
    );
    assert_eq!(
        reader.limited_get_log_entries(11, 12).await.unwrap().len(),
        1
    );
    let streamed: Vec<_> = reader.entries_stream(2..11).await.collect().await;
    let indexes: Vec<u64> = streamed
        .iter()
        .map(|entry| entry.as_ref().unwrap().log_id().index)
        .collect();
    assert_eq!(indexes, (2..11).collect::<Vec<u64>>());
}

/// A restarted member whose log has these terms, and whose state has applied all but one entry.
async fn restarted_with(terms: &[u64]) -> (LogStorage, Vec<LogId>) {
    let disk = MemoryDisk::new();
    let ids: Vec<_> = (0..).zip(terms).map(|(at, term)| id(*term, at)).collect();
    let entries = ids.iter().map(|id| (*id, Payload::Blank)).collect();
    append(&mut open(&disk), entries).await;
    let storage = open(&disk);
    let applied = storage.log.read(0, ids.len() as u64 - 1, None).unwrap();
    storage.state.apply(&applied).unwrap();
    (storage, ids)
}

#[tokio::test]
async fn old_entries_are_read_only_once_the_follower_rejected_their_ids() {
    let terms = [&[1, 1, 1, 2, 3, 3, 5][..], &[9; 20], &[10, 10, 11]].concat();
    let (mut storage, ids) = restarted_with(&terms).await;
    let end = ids.len();
    for start in 0..end - 1 {
        let mut reader = storage.get_log_reader().await;
        let mut get = async |start: usize, end: usize| {
            let entries = reader.limited_get_log_entries(start as u64, end as u64);
            let entries = entries.await.unwrap();
            let read = entries.iter().filter(|entry| entry.raw().is_some()).count();
            let found: Vec<_> = entries.iter().map(RaftEntry::log_id).collect();
            (found, read)
        };
        let unread = ids[start..(start + 16).min(end - 1)].to_vec();
        assert_eq!(get(start, end).await, (unread, 0));
        assert_eq!(get(start, start + 1).await, (vec![ids[start]], 1));
        let rest = ids[start + 1..].to_vec();
        assert_eq!(get(start + 1, end).await, (rest, end - start - 1));
    }
}

/// Between a trim and its purge, the state has no terms for the entries that the log starts with.
#[tokio::test]
async fn trimmed_entries_keep_their_terms() {
    let mut terms = vec![1, 1];
    // Into the second segment.
    terms.resize(180_000, 2);
    let (mut storage, ids) = restarted_with(&terms).await;
    storage.state.adopt_trim(storage.log.end_position());
    assert_eq!(storage.state.term_ends(), []);
    let mut reader = storage.get_log_reader().await;
    let entries = reader.limited_get_log_entries(0, 5).await.unwrap();
    let found: Vec<_> = entries.iter().map(RaftEntry::log_id).collect();
    assert_eq!(found, ids[..5]);
    let last = ids[ids.len() - 1];
    let term_ends = reader.get_key_log_ids(ids[0]..=last).await.unwrap();
    assert_eq!(term_ends, [ids[1], last]);
}
