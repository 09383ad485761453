//! Which parts of objects are in memory or on their way. Pure.
//!
//! Invariant: the slots weigh at most the capacity, unless there is only one. A fetch has its slot
//! from before its request until it ends.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// Bounds the number of slots, and covers their own memory.
pub(super) const WEIGHT_MIN: usize = 16 * 1024;
/// A prefetch displaces only what has been unused for this many ms, or was read to its end.
const STALE_MS: i64 = 10_000;
/// Such slots stay only while less than this fraction of the capacity is used.
const SPARE_SHARE: usize = 4;

struct Slot<V> {
    value: V,
    weight: usize,
    /// When it was last used; `None` while it is being fetched.
    used_ms: Option<i64>,
}

pub(super) struct Cache<K, V> {
    capacity: usize,
    weight: usize,
    slots: BTreeMap<K, Slot<V>>,
    /// The slots that may be evicted, in that order.
    by_use: BTreeSet<(i64, K)>,
}

impl<K: Ord + Copy, V> Cache<K, V> {
    pub(super) fn new(capacity: usize) -> Self {
        Cache {
            capacity,
            weight: 0,
            slots: BTreeMap::new(),
            by_use: BTreeSet::new(),
        }
    }

    pub(super) fn weight(&self) -> usize {
        self.weight
    }

    pub(super) fn get(&mut self, key: K) -> Option<&mut V> {
        self.slots.get_mut(&key).map(|slot| &mut slot.value)
    }

    /// The first slot after a key.
    pub(super) fn after(&mut self, key: K) -> Option<(K, &mut V)> {
        let mut later = self
            .slots
            .range_mut((Bound::Excluded(key), Bound::Unbounded));
        later.next().map(|(key, slot)| (*key, &mut slot.value))
    }

    /// Whether little of the capacity is used, once finished and stale slots have made way.
    pub(super) fn has_spare(&mut self, now_ms: i64) -> bool {
        // A replay would otherwise fill the cache with chunks that nobody reads again.
        while self.weight > self.capacity / SPARE_SHARE {
            match self.by_use.first().copied() {
                Some((used_ms, key)) if used_ms <= now_ms - STALE_MS => self.remove(key),
                _ => return false,
            }
        }
        true
    }

    /// Evicts slots until `weight` more fits; false if it does not.
    pub(super) fn make_room(&mut self, weight: usize, is_prefetch: bool, now_ms: i64) -> bool {
        self.has_spare(now_ms);
        while self.weight + weight.max(WEIGHT_MIN) > self.capacity {
            match self.by_use.first().copied() {
                Some((used_ms, key)) if !is_prefetch || used_ms <= now_ms - STALE_MS => {
                    self.remove(key);
                }
                _ => return self.slots.is_empty() && !is_prefetch,
            }
        }
        true
    }

    /// Adds the slot of a fetch, for which there must be room.
    pub(super) fn begin(&mut self, key: K, value: V, weight: usize) {
        self.remove(key);
        let weight = weight.max(WEIGHT_MIN);
        self.weight += weight;
        debug_assert!(self.weight <= self.capacity || self.slots.is_empty());
        let used_ms = None;
        let slot = Slot {
            value,
            weight,
            used_ms,
        };
        self.slots.insert(key, slot);
    }

    /// Ends a fetch. Its result weighs no more than the fetch did.
    pub(super) fn end(&mut self, key: K, weight: usize, now_ms: i64) {
        if let Some(slot) = self.slots.get_mut(&key).filter(|it| it.used_ms.is_none()) {
            let weight = weight.clamp(WEIGHT_MIN, slot.weight);
            self.weight -= slot.weight - weight;
            (slot.weight, slot.used_ms) = (weight, Some(now_ms));
            self.by_use.insert((now_ms, key));
        }
    }

    /// Notes a use. A slot that `is_done` goes before all that are in use.
    pub(super) fn touch(&mut self, key: K, is_done: bool, now_ms: i64) {
        let now_ms = now_ms - STALE_MS * i64::from(is_done);
        if let Some(used_ms) = self.slots.get_mut(&key).and_then(|it| it.used_ms.as_mut())
            && *used_ms != now_ms
        {
            self.by_use.remove(&(*used_ms, key));
            *used_ms = now_ms;
            self.by_use.insert((now_ms, key));
        }
    }

    pub(super) fn remove(&mut self, key: K) {
        if let Some(slot) = self.slots.remove(&key) {
            self.weight -= slot.weight;
            if let Some(used_ms) = slot.used_ms {
                self.by_use.remove(&(used_ms, key));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled() -> Cache<u8, ()> {
        let mut cache = Cache::new(3 * WEIGHT_MIN);
        for key in 0..3 {
            assert!(cache.make_room(1, false, 0));
            cache.begin(key, (), 1);
        }
        cache
    }

    #[test]
    fn fetches_in_flight_are_never_evicted() {
        let mut cache = filled();
        assert!(!cache.make_room(1, false, i64::MAX));
        cache.end(1, 1, 5);
        assert!(cache.make_room(1, false, 5));
        assert!(cache.get(0).is_some() && cache.get(1).is_none());
    }

    #[test]
    fn a_prefetch_displaces_only_finished_or_stale_slots() {
        let mut cache = filled();
        (0..3).for_each(|key| cache.end(key, 1, 0));
        assert!(!cache.make_room(1, true, 1));
        cache.touch(2, true, 1);
        assert!(cache.make_room(1, true, 1));
        assert!(cache.get(2).is_none());
        assert!(!cache.make_room(2 * WEIGHT_MIN, true, STALE_MS - 1));
        assert!(cache.make_room(2 * WEIGHT_MIN, true, STALE_MS));
    }

    #[test]
    fn a_replay_does_not_fill_the_cache_with_finished_slots() {
        let mut cache = Cache::new(40 * WEIGHT_MIN);
        for key in 0..100 {
            assert!(cache.make_room(1, false, key));
            cache.begin(key, (), 1);
            cache.end(key, 1, key);
            cache.touch(key, true, key);
        }
        assert_eq!(cache.weight(), 11 * WEIGHT_MIN);
    }

    #[test]
    fn an_oversized_fetch_runs_alone() {
        let mut cache = filled();
        assert!(!cache.make_room(9 * WEIGHT_MIN, false, 0));
        (0..3).for_each(|key| cache.end(key, 1, 0));
        assert!(cache.make_room(9 * WEIGHT_MIN, false, 0));
        assert_eq!(cache.weight(), 0);
    }
}
