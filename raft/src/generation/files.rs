//! The files `generation` and `fence` of a store. A group that has had no takeover has neither.

use std::path::Path;
use std::sync::Arc;

use prost::Message;
use raftmq_store::disk::RealDisk;
use raftmq_store::store::{FENCE, GENERATION, VOTE};
use raftmq_store::{Error, LogId, Poison, Result, Store, VoteFile};

use super::rules::{contains, generation_of, is_other_log};
use super::{Lineage, Tail, log_id};
use crate::pb;
use crate::vote_keeper::VoteKeeper;

/// A corrupt file counts as absent: the term still has the generation, and peers repeat the rest.
pub(super) fn load<M: Message + Default>(file: &VoteFile) -> Result<Option<M>> {
    match file.load() {
        Err(error @ Error::Corrupt { .. }) => {
            tracing::error!(%error, "ignoring a corrupt takeover record");
            Ok(None)
        }
        loaded => Ok(loaded?.and_then(|bytes| M::decode(&*bytes).ok())),
    }
}

fn file(root: &Path, name: &str) -> VoteFile {
    VoteFile::new(Arc::new(RealDisk), root.join(name), Poison::default())
}

/// The generation of an open store.
pub(crate) fn lineage(store: &Store, vote: &Arc<VoteKeeper>) -> Result<Lineage> {
    let standing: Option<pb::Standing> = load(&store.generation)?;
    let logged = store.log.last().or_else(|| store.log.purged());
    let voted = vote.vote().map(|vote| vote.leader_id.term);
    let lineage = Lineage::new(store.state.clone(), vote.clone());
    let term = voted.max(logged.map(|id| id.term));
    lineage.load(standing.and_then(|it| it.generation), term);
    Ok(lineage)
}

/// The generation of a store that waits to be seeded, which must not come from another one.
pub(crate) fn lineage_at(root: &Path) -> Lineage {
    let standing = load::<pb::Standing>(&file(root, GENERATION)).ok().flatten();
    let vote = file(root, VOTE).load().ok().flatten();
    let vote = vote.and_then(|bytes| crate::encoding::decode_vote(&bytes)?.vote);
    let lineage = Lineage::default();
    let term = vote.map(|vote| vote.leader_id.term);
    lineage.load(standing.and_then(|it| it.generation), term);
    lineage
}

/// The later generation that has fenced a store.
#[derive(Debug, Clone)]
pub struct Fence {
    later: pb::Generation,
    is_other_log: bool,
}

impl Fence {
    /// Whether the member of this store has learned of a takeover that it has not joined. Unlike
    /// opening the store, this creates nothing.
    ///
    /// # Errors
    /// The files cannot be read.
    pub fn exists(root: &Path) -> Result<bool> {
        Ok(Fence::read(&file(root, FENCE), lineage_at(root).number())?.is_some())
    }

    /// `None` unless it [`exists`](Self::exists).
    ///
    /// # Errors
    /// The files cannot be read.
    pub fn in_store(store: &Store) -> Result<Option<Fence>> {
        let own = lineage(store, &Arc::new(VoteKeeper::open(store.vote.clone())?))?;
        let fence = |later: pb::Generation| {
            let logged = || Some(Tail::read(store, &[]).ok()?.log_id);
            let id = || log_id::applied(&store.state).or_else(logged).unwrap_or(0);
            let last = store.log.last().or_else(|| store.log.purged());
            Fence {
                is_other_log: later.log_id != 0 && is_other_log(&later, id(), last),
                later,
            }
        };
        Ok(Fence::read(&store.fence, own.number())?.map(fence))
    }

    fn read(file: &VoteFile, own: u32) -> Result<Option<pb::Generation>> {
        let later: Option<pb::Generation> = load(file)?;
        Ok(later.filter(|it| it.established && it.number > own))
    }

    /// The number of the later generation.
    pub fn generation(&self) -> u32 {
        self.later.number
    }

    /// Whether the store has nothing in common with the later generation's log, because its site
    /// was installed again.
    pub fn is_other_log(&self) -> bool {
        self.is_other_log
    }

    /// Whether the later generation's log is known to have this entry, or to have replaced it with
    /// one of a later leader. Only its last terms are recorded.
    pub fn has(&self, entry: LogId) -> bool {
        let is_older = |first: &pb::LogId| {
            entry.term < first.term && generation_of(entry.term) == generation_of(first.term)
        };
        let ends = &self.later.ends;
        !self.is_other_log && (contains(ends, Some(entry)) || ends.first().is_some_and(is_older))
    }

    /// Gives up the diverged log of a stopped member: its next start seeds it in the later
    /// generation. Unlike an empty store, it cannot form a new group with other empty ones.
    ///
    /// # Errors
    /// The store cannot be written.
    pub fn rejoin(self, store: &Store) -> Result<()> {
        let membership = store.state.membership();
        let members = membership.and_then(|(_, body)| crate::offline::members(&body).ok());
        let members = members.into_iter().flatten();
        let peers: Vec<_> = members.map(|it| (it.id, it.address)).collect();
        let saved = crate::seed::hints::save(store.root(), &peers);
        saved.map_err(|error| Error::file("write", store.root(), error))?;
        // Before the record: with it alone, the diverged log would run in the new generation.
        store.want_seed("its log has diverged from the log of the takeover")?;
        let standing = pb::Standing {
            generation: Some(self.later),
            ..load(&store.generation)?.unwrap_or_default()
        };
        store.generation.save(&standing.encode_to_vec())?;
        VoteKeeper::open(store.vote.clone())?.discard()
    }
}
