//! The store that is exported, and whether it has every acknowledged message.
//!
//! The voter with the highest last entry has all committed entries, as in an election. It may not
//! know that its last ones are committed, so the export applies them all, as a new leader would.
//! Invariant: that happens in a copy of the state, so the member can still rejoin its group.

use std::path::Path;

use anyhow::{Context as _, ensure};
use raftmq_broker::config::Config;
use raftmq_broker::options::store_options;
use raftmq_raft::Fence;
use raftmq_raft::offline::{self, Ballot};
use raftmq_store::{LastStop, LogId, State, StateOptions, Store};

/// Bytes of entries that are applied at a time.
const BATCH_BYTES: u64 = 4 << 20;

/// Parses a member and its last entry, such as `n1=3-1200`.
pub(super) fn parse_peer(text: &str) -> Result<(u64, LogId), &'static str> {
    let parse = || {
        let (member, entry) = text.split_once('=')?;
        let (term, index) = entry.trim().split_once('-')?;
        let entry = LogId::new(term.parse().ok()?, index.parse().ok()?);
        Some((member.trim().strip_prefix('n')?.parse().ok()?, entry))
    };
    parse().ok_or("expected a member and its lastEntry from storetool marks, such as n1=3-1200")
}

pub(super) struct Member {
    store: Store,
    id: u64,
}

impl Member {
    /// Opens the store, unless it contains `target`.
    pub(super) fn open(conf: &Config, target: &Path) -> anyhow::Result<Member> {
        let mut options = store_options(&conf.group, &conf.node);
        options.state.background = false;
        // Opening would create an empty store.
        ensure!(
            options.root.join("identity").is_file(),
            "storePathRootDir = '{}' is not the store of a member",
            options.root.display()
        );
        let real = target.canonicalize();
        let real = real.with_context(|| format!("cannot write to {}", target.display()))?;
        for dir in options.commit_log_dir.iter().chain([&options.root]) {
            ensure!(
                !dir.canonicalize().is_ok_and(|dir| real.starts_with(dir)),
                "--to is inside the member's store {}: choose another directory",
                dir.display()
            );
        }
        Ok(Member {
            id: options.self_id,
            store: Store::open(options)?,
        })
    }

    /// The state after the last entry, with its database in the new directory `dir`.
    pub(super) fn final_state(&self, dir: &Path) -> anyhow::Result<State> {
        let Store { log, state, .. } = &self.store;
        if state.applied().is_some() {
            state.checkpoint(dir)?;
        }
        self.store.close()?;
        let options = StateOptions {
            background: false,
            key_index: false,
            ..StateOptions::default()
        };
        let state = State::open(dir, log.clone(), options)?;
        loop {
            let next = state.applied().map_or(0, |last| last.index + 1);
            if next >= log.next_index() {
                return Ok(state);
            }
            state.apply(&log.read(next, log.next_index(), Some(BATCH_BYTES))?)?;
        }
    }

    /// The reasons why acknowledged messages may be missing, given the others' last entries.
    pub(super) fn doubts(
        &self,
        state: &State,
        peers: &[(u64, LogId)],
    ) -> anyhow::Result<Vec<String>> {
        let (_, membership) = state.membership().context("the store has no entries")?;
        let members = offline::members(&membership).map_err(anyhow::Error::msg)?;
        let last = state.applied().unwrap_or_default();
        let mut doubts = Vec::new();
        let is_known = |id| id == self.id || peers.iter().any(|peer| peer.0 == id);
        for id in members.iter().filter(|it| it.voter).map(|it| it.id) {
            if !is_known(id) {
                doubts.push(format!(
                    "n{id} was not compared: stop it, and pass the lastEntry of storetool marks \
                     as --peer n{id}=TERM-INDEX"
                ));
            }
        }
        for (id, theirs) in peers.iter().filter(|peer| peer.1 > last) {
            doubts.push(format!(
                "it ends at entry {last}, and n{id} at {theirs}: export the store of n{id}"
            ));
        }
        let store = &self.store;
        let ballot = store.vote.load()?.and_then(|it| Ballot::decode(&it));
        if store.lost_tail()
            || store.last_stop() == (LastStop::Machine { was_async: true })
            || ballot.is_some_and(|it| it.recovering)
        {
            doubts.push("it may have lost entries: let it catch up with its group".to_owned());
        }
        if Fence::exists(store.root())? {
            doubts.push("another region has taken over: export a member of that one".to_owned());
        }
        Ok(doubts)
    }
}
