//! Stores that are written entry by entry, for states that faults reach only rarely.

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;

use prost::Message;
use raftmq_raft::offline::Ballot;
use raftmq_store::entry::Header;
use raftmq_store::{EntryKind, LogId, NewEntry, Store};

use super::{Cluster, open_store};

/// An entry, with its term.
#[derive(Clone, Copy)]
pub enum Entry {
    Blank(u64),
    /// One set of voters, or the two of a joint consensus. All other peers are learners.
    Voters(u64, &'static [&'static [u64]]),
}

/// `Membership` of `raft.proto`, whose generated type is private.
#[derive(Message)]
struct Membership {
    #[prost(message, repeated, tag = "1")]
    voters: Vec<VoterSet>,
    #[prost(message, repeated, tag = "2")]
    nodes: Vec<Node>,
}

#[derive(Message)]
struct VoterSet {
    #[prost(uint64, repeated, tag = "1")]
    ids: Vec<u64>,
}

#[derive(Message)]
struct Node {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(string, tag = "2")]
    address: String,
    #[prost(string, tag = "3")]
    region: String,
}

impl Cluster {
    /// Opens the store of a member that is not running.
    pub async fn open(&self, id: u64) -> Store {
        open_store(&self.options(id), self.folder(id)).await
    }

    /// Appends and flushes entries, and saves a vote of the last one's term.
    pub async fn append(&self, id: u64, entries: &[Entry]) {
        let store = self.open(id).await;
        for entry in entries {
            let (term, kind, body) = match *entry {
                Entry::Blank(term) => (term, EntryKind::Blank, Vec::new()),
                Entry::Voters(term, sets) => (term, EntryKind::Membership, self.membership(sets)),
            };
            let entry = NewEntry::Fresh {
                id: LogId::new(term, store.log.next_index()),
                kind,
                command_len: body.len() as u32,
                body: body.as_slice().into(),
            };
            store.log.append([entry], Box::new(drop)).unwrap();
        }
        store.log.sync().unwrap();
        save_vote(&store, store.log.last().unwrap().term);
    }

    /// Records that a member may have lost entries.
    pub async fn mark_recovering(&self, id: u64) {
        let store = self.open(id).await;
        let ballot = Ballot {
            vote: Some((store.log.last().unwrap().term, 0, false)),
            recovering: true,
        };
        store.vote.save(&ballot.encode()).unwrap();
    }

    /// Overwrites the first bytes of entries in the first segment.
    pub async fn corrupt(&self, id: u64, indexes: std::ops::Range<u64>) {
        let store = self.open(id).await;
        let segment = self.folder(id).join(format!("commitlog/{:020}", 0));
        let file = OpenOptions::new().write(true).open(segment).unwrap();
        for entry in store.log.read(indexes.start, indexes.end, None).unwrap() {
            let position = Header::decode(&entry.raw).unwrap().position;
            file.write_all_at(&[0xff; 8], position).unwrap();
        }
    }

    fn membership(&self, sets: &[&[u64]]) -> Vec<u8> {
        let voters = sets.iter().map(|ids| VoterSet { ids: ids.to_vec() });
        let nodes = self.peers.iter().map(|peer| Node {
            id: peer.id,
            address: peer.address(),
            region: self.options(peer.id).region,
        });
        let membership = Membership {
            voters: voters.collect(),
            nodes: nodes.collect(),
        };
        membership.encode_to_vec()
    }
}

/// Saves a vote for member 0.
pub fn save_vote(store: &Store, term: u64) {
    let ballot = Ballot {
        vote: Some((term, 0, false)),
        recovering: false,
    };
    store.vote.save(&ballot.encode()).unwrap();
}
