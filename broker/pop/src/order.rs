//! The open messages of one queue by key, for orderly pops.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::BATCH_MAX;

#[derive(Debug, Default)]
pub(crate) struct Order {
    chains: BTreeMap<u32, Chain>,
    /// One entry for each chain: when its key is free, its first offset, and its key.
    free: BTreeSet<(i64, u64, u32)>,
}

#[derive(Debug, Default)]
struct Chain {
    /// Ascending.
    offsets: VecDeque<u64>,
    free_at: i64,
}

impl Order {
    /// Notes that a message was opened, changed or closed. `deadline` knows the open ones.
    pub(crate) fn update(&mut self, key: u32, offset: u64, deadline: impl Fn(u64) -> Option<i64>) {
        let chain = self.chains.entry(key).or_default();
        if let Some(first) = chain.offsets.front() {
            self.free.remove(&(chain.free_at, *first, key));
        }
        match (chain.offsets.binary_search(&offset), deadline(offset)) {
            (Ok(at), None) => drop(chain.offsets.remove(at)),
            (Err(at), Some(_)) => chain.offsets.insert(at, offset),
            _ => {}
        }
        let Some(&first) = chain.offsets.front() else {
            self.chains.remove(&key);
            return;
        };
        // A pop takes messages from the front of a free chain, so only these can be with a
        // consumer.
        let front = chain.offsets.iter().take(BATCH_MAX);
        chain.free_at = front.filter_map(|it| deadline(*it)).max().unwrap_or(0);
        self.free.insert((chain.free_at, first, key));
    }

    /// The first open messages of a key: all that can be with a consumer.
    pub(crate) fn front(&self, key: u32) -> impl Iterator<Item = u64> {
        let chain = self.chains.get(&key).into_iter();
        chain.flat_map(|it| it.offsets.iter().copied().take(BATCH_MAX))
    }

    /// The messages of each key that no consumer has.
    pub(crate) fn free(&self, now: i64) -> impl Iterator<Item = &VecDeque<u64>> {
        let free = self.free.iter().take_while(move |(at, ..)| *at <= now);
        free.filter_map(|(.., key)| Some(&self.chains.get(key)?.offsets))
    }

    /// When the next busy key is free.
    pub(crate) fn next_free(&self, now: i64) -> Option<i64> {
        let mut later = self.free.range((now + 1, 0, 0)..);
        later.next().map(|(at, ..)| *at)
    }
}
