//! The keys of one topic, in the order in which they were stored and will expire.
//!
//! Keys have sequence numbers, and each links to the previous one in its hash bucket. So expiry
//! only advances the first number, and the table grows and shrinks bucket by bucket (linear
//! hashing). A general hash map would stall apply whenever it rehashes millions of keys.

use std::collections::{BTreeSet, VecDeque};

use raftmq_proto::random::random;

use crate::entry::{u32_at, u64_at};

/// Keys of a block, which is the unit of allocation and a row of the database.
const BLOCK: u64 = 256;
/// Fingerprint, position and second.
const ENCODED: usize = 20;
/// Buckets that one expiry gives up, which takes a few milliseconds.
const MERGES_MAX: usize = 16 * 1024;
/// The low bits of a head, which are a Bloom filter of its bucket. Most lookups end there, and so
/// cost one cache miss.
const FILTER_BITS: u32 = 16;
/// The position of a key that was removed before it expired.
const REMOVED: u64 = u64::MAX;

/// Memory for one key: itself and a bucket.
pub const DEDUP_KEY_BYTES: u64 = (size_of::<Key>() + size_of::<u64>()) as u64;

#[derive(Clone, Copy)]
struct Key {
    fingerprint: u64,
    position: u64,
    /// Store time in seconds since 1970. Never lower than that of the key before.
    second: u32,
    /// How many keys earlier the previous one of this bucket is; 0 if there is none.
    previous: u32,
}

/// Random and odd, so that clients cannot aim their keys at one bucket.
struct Multiplier(u64);

impl Default for Multiplier {
    fn default() -> Self {
        Multiplier(random() | 1)
    }
}

fn filter_bit(fingerprint: u64) -> u64 {
    1 << (fingerprint % u64::from(FILTER_BITS))
}

#[derive(Default)]
pub(super) struct Window {
    /// Invariant: the blocks from that of `first` on, all full except for the last.
    blocks: VecDeque<Vec<Key>>,
    /// The numbers of the keys that have not expired are `first..end`.
    first: u64,
    end: u64,
    /// For each bucket, one more than the number of its newest key, above [`FILTER_BITS`].
    heads: Vec<u64>,
    multiplier: Multiplier,
    /// Blocks that have changed or expired since the last cut.
    dirty: BTreeSet<u64>,
}

impl Window {
    pub(super) fn len(&self) -> u64 {
        self.end - self.first
    }

    pub(super) fn bytes(&self) -> u64 {
        let keys = self.len() as usize * size_of::<Key>();
        (keys + size_of_val(&*self.heads)) as u64
    }

    /// Where the oldest key's record is.
    pub(super) fn first_position(&self) -> Option<u64> {
        (self.first < self.end).then(|| self.key(self.first).position)
    }

    /// Adds fingerprints with their positions. Each phase is one short loop over all of them, so
    /// that their cache misses overlap.
    pub(super) fn add(&mut self, keys: impl Iterator<Item = (u64, u64)>, second: u32) {
        let first = self.end;
        keys.for_each(|(fingerprint, position)| self.push(fingerprint, position, second));
        self.dirty.extend(first / BLOCK..self.end.div_ceil(BLOCK));
        self.resize(self.heads.len().max(self.len() as usize));
        (first..self.end).for_each(|number| self.link(number));
    }

    /// The positions with a fingerprint, newest first.
    pub(super) fn positions(&self, fingerprint: u64) -> impl Iterator<Item = u64> {
        let keys = self.bucket_of(fingerprint).map(|number| self.key(number));
        let keys = keys.filter(move |key| key.fingerprint == fingerprint);
        keys.map(|key| key.position).filter(|at| *at != REMOVED)
    }

    pub(super) fn remove(&mut self, fingerprint: u64, position: u64) {
        let is_it = |number: &u64| self.key(*number).position == position;
        let found = self.bucket_of(fingerprint).find(is_it);
        if let Some(number) = found {
            self.key_mut(number).position = REMOVED;
            self.dirty.insert(number / BLOCK);
        }
    }

    /// Drops the keys that were stored before `second`.
    pub(super) fn expire(&mut self, second: u32) {
        let (mut low, mut high) = (self.first, self.end);
        while low < high {
            let middle = low.midpoint(high);
            match self.key(middle).second < second {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        if low == self.end {
            return self.clear();
        }
        let gone = self.first / BLOCK..low / BLOCK;
        self.blocks.drain(..(gone.end - gone.start) as usize);
        self.dirty.extend(gone);
        self.first = low;
        let spare = self.heads.len().saturating_sub(2 * self.len() as usize);
        self.resize(self.heads.len() - spare.min(MERGES_MAX));
        self.heads.shrink_to(2 * self.heads.len());
    }

    pub(super) fn clear(&mut self) {
        let end = self.end.next_multiple_of(BLOCK);
        self.dirty.extend(self.first / BLOCK..end / BLOCK);
        (self.first, self.end) = (end, end);
        (self.blocks, self.heads) = Default::default();
    }

    /// Dates the keys after `second` back to it. After a clock that was ahead they would never
    /// expire, nor would any key that follows them.
    pub(super) fn date_back(&mut self, second: u32) {
        for number in (self.first..self.end).rev() {
            if self.key(number).second <= second {
                return;
            }
            self.key_mut(number).second = second;
            self.dirty.insert(number / BLOCK);
        }
    }

    /// The blocks that have changed since the last call; `None` for one to delete.
    pub(super) fn cut(&mut self) -> impl Iterator<Item = (u64, Option<Vec<u8>>)> {
        let dirty = std::mem::take(&mut self.dirty);
        dirty.into_iter().map(|block| {
            let nth = block.checked_sub(self.first / BLOCK);
            let keys = nth.and_then(|nth| self.blocks.get(nth as usize));
            (block, keys.map(|keys| encode(keys)))
        })
    }

    /// Adds a block from the database; `None` if it is unreadable or does not follow the last one.
    /// Its keys are found only after [`link_loaded`](Self::link_loaded).
    pub(super) fn load(&mut self, block: u64, row: &[u8]) -> Option<()> {
        let first = block
            .checked_mul(BLOCK)
            .filter(|it| *it < u64::MAX >> FILTER_BITS)?;
        if self.blocks.is_empty() {
            (self.first, self.end) = (first, first);
        }
        if first != self.end || !is_block(row) {
            return None;
        }
        for key in row.chunks_exact(ENCODED) {
            self.push(u64_at(key, 0)?, u64_at(key, 8)?, u32_at(key, 16)?);
        }
        Some(())
    }

    /// One pass over a table of the final size is many times faster than growing it.
    pub(super) fn link_loaded(&mut self) {
        self.heads = vec![0; self.len() as usize];
        (self.first..self.end).for_each(|number| self.link(number));
    }

    fn push(&mut self, fingerprint: u64, position: u64, second: u32) {
        let last = self.blocks.back().and_then(|keys| keys.last());
        let key = Key {
            fingerprint,
            position,
            second: last.map_or(second, |last| last.second.max(second)),
            previous: 0,
        };
        match self.blocks.back_mut() {
            Some(keys) if !self.end.is_multiple_of(BLOCK) => keys.push(key),
            _ => self.blocks.push_back(vec![key]),
        }
        self.end += 1;
    }

    /// Splits the buckets whose turn it is, or undoes the last splits.
    fn resize(&mut self, buckets: usize) {
        let (fewer, more) = (buckets.min(self.heads.len()), buckets.max(self.heads.len()));
        let mut numbers = Vec::with_capacity(2 * (more - fewer));
        self.heads.resize(more, 0);
        for bucket in fewer..more {
            for bucket in [bucket, fold(bucket, fewer)] {
                let head = std::mem::take(&mut self.heads[bucket]);
                numbers.extend(self.newest(head));
            }
        }
        self.heads.truncate(buckets);
        // Breadth first, as the steps along one chain would wait for each other.
        let mut nth = 0;
        while let Some(number) = numbers.get(nth) {
            numbers.extend(self.previous(*number));
            nth += 1;
        }
        numbers.sort_unstable();
        numbers.into_iter().for_each(|number| self.link(number));
    }

    /// Makes a key the newest of its bucket.
    fn link(&mut self, number: u64) {
        let fingerprint = self.key(number).fingerprint;
        let bucket = self.bucket(fingerprint);
        let head = self.heads[bucket];
        // Without a branch, the CPU need not wait for the head.
        let is_live = u64::from(head >> FILTER_BITS > self.first);
        let filter = (head % (1 << FILTER_BITS) * is_live) | filter_bit(fingerprint);
        self.heads[bucket] = ((number + 1) << FILTER_BITS) | filter;
        let distance = (number + 1 - (head >> FILTER_BITS)) * is_live;
        self.key_mut(number).previous = u32::try_from(distance).unwrap_or(0);
    }

    fn bucket(&self, fingerprint: u64) -> usize {
        let hash = fingerprint.wrapping_mul(self.multiplier.0) >> 32;
        fold(hash as usize, self.heads.len())
    }

    fn bucket_of(&self, fingerprint: u64) -> impl Iterator<Item = u64> {
        let head = self.heads.get(self.bucket(fingerprint));
        let head = head.filter(|head| *head & filter_bit(fingerprint) != 0);
        self.chain(head.copied().unwrap_or(0))
    }

    /// The numbers of a bucket's keys that have not expired, newest first.
    fn chain(&self, head: u64) -> impl Iterator<Item = u64> {
        std::iter::successors(self.newest(head), |number| self.previous(*number))
    }

    fn previous(&self, number: u64) -> Option<u64> {
        let distance = self.key(number).previous;
        Some(number - u64::from(distance)).filter(|it| distance > 0 && *it >= self.first)
    }

    fn newest(&self, head: u64) -> Option<u64> {
        let number = (head >> FILTER_BITS).checked_sub(1);
        number.filter(|number| *number >= self.first)
    }

    fn place(&self, number: u64) -> (usize, usize) {
        let block = number / BLOCK - self.first / BLOCK;
        (block as usize, (number % BLOCK) as usize)
    }

    fn key(&self, number: u64) -> &Key {
        let (block, nth) = self.place(number);
        &self.blocks[block][nth]
    }

    fn key_mut(&mut self, number: u64) -> &mut Key {
        let (block, nth) = self.place(number);
        &mut self.blocks[block][nth]
    }
}

/// The bucket of a hash in a table of this size.
fn fold(hash: usize, buckets: usize) -> usize {
    let mask = buckets.next_power_of_two() - 1;
    hash & (mask >> u32::from(hash & mask >= buckets))
}

/// Whether a row has the size of a block.
pub(crate) fn is_block(row: &[u8]) -> bool {
    row.len().is_multiple_of(ENCODED) && (1..=BLOCK as usize).contains(&(row.len() / ENCODED))
}

fn encode(keys: &[Key]) -> Vec<u8> {
    let mut row = Vec::with_capacity(keys.len() * ENCODED);
    for key in keys {
        row.extend(key.fingerprint.to_be_bytes());
        row.extend(key.position.to_be_bytes());
        row.extend(key.second.to_be_bytes());
    }
    row
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::iter::once;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    const FINGERPRINTS: u64 = 97;

    fn reload(window: &mut Window, rows: &mut BTreeMap<u64, Vec<u8>>) -> Window {
        for (block, row) in window.cut() {
            drop(match row {
                Some(row) => rows.insert(block, row),
                None => rows.remove(&block),
            });
        }
        let mut loaded = Window::default();
        for (block, row) in rows {
            loaded.load(*block, row).unwrap();
        }
        loaded.link_loaded();
        loaded
    }

    proptest! {
        #[test]
        fn agrees_with_a_list_through_restarts(steps in vec((0..8, 0..400u64), 0..30)) {
            let (mut window, mut rows) = (Window::default(), BTreeMap::new());
            let (mut model, mut position) = (Vec::<(u64, u64, u32)>::new(), 0);
            let mut expired = 0;
            for (second, (what, number)) in (100..).zip(steps) {
                match what {
                    0 => {
                        expired = expired.max(second - number as u32 % 9);
                        window.expire(expired);
                        model.retain(|key| key.2 >= expired);
                    }
                    1 if !model.is_empty() => {
                        let (fingerprint, at, _) = model.remove(number as usize % model.len());
                        window.remove(fingerprint, at);
                    }
                    2 => {
                        window = reload(&mut window, &mut rows);
                        window.expire(expired);
                    }
                    3 => drop(reload(&mut window, &mut rows)),
                    _ => {
                        let key = |nth| ((nth * number) % FINGERPRINTS, position + nth);
                        let keys: Vec<_> = (0..number).map(key).collect();
                        position += number;
                        model.extend(keys.iter().map(|key| (key.0, key.1, second)));
                        for keys in keys.chunks([1, 3, 40, 400][what as usize % 4]) {
                            window.add(keys.iter().copied(), second);
                        }
                    }
                }
                for fingerprint in 0..FINGERPRINTS {
                    let keys = model.iter().rev().filter(|key| key.0 == fingerprint);
                    prop_assert!(window.positions(fingerprint).eq(keys.map(|key| key.1)));
                }
                prop_assert!(window.bytes() <= 2 * DEDUP_KEY_BYTES * window.len());
            }
            window.expire(u32::MAX);
            prop_assert_eq!(reload(&mut window, &mut rows).bytes(), 0);
            prop_assert!(rows.is_empty());
        }

        #[test]
        fn any_row_loads_or_is_rejected(block: u64, row in vec(any::<u8>(), 0..100)) {
            let mut window = Window::default();
            let keys = window.load(block, &row).map_or(0, |()| row.len() / ENCODED);
            prop_assert_eq!(window.len(), keys as u64);
        }
    }

    #[test]
    fn a_large_table_keeps_its_keys_while_it_grows_and_shrinks() {
        let mut window = Window::default();
        (0..100_000).for_each(|nth| window.add(once((nth, nth)), (nth / 1000) as u32));
        for second in [0, 70, 90, 99] {
            window.expire(second);
            for nth in 0..100_000 {
                let expected = (nth / 1000 >= u64::from(second)).then_some(nth);
                assert!(window.positions(nth).eq(expected), "{nth} at {second}");
            }
        }
        (0..10).for_each(|_| window.expire(99));
        assert_eq!((window.len(), window.heads.len()), (1000, 2000));
    }

    #[test]
    fn keys_from_the_future_expire_once_they_are_dated_back() {
        let mut window = Window::default();
        window.add(once((1, 100)), 9_000);
        window.date_back(50);
        window.add(once((2, 200)), 60);
        window.expire(55);
        assert_eq!((window.len(), window.first_position()), (1, Some(200)));
    }
}
