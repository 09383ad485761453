//! Counters by label values, with a limit on how many there are.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::RwLock;
use raftmq_server::Distribution;

/// Most buckets of a histogram, including the one without an upper bound.
const BUCKETS_MAX: usize = 10;

/// A value for each key.
///
/// Invariant: at most `limit` keys have their own value. Later keys share the one under `None`,
/// so the sum of all values stays right.
#[derive(Debug)]
pub(crate) struct Series<K, V> {
    limit: usize,
    values: RwLock<HashMap<Option<K>, Arc<V>>>,
}

impl<K: Eq + Hash + Clone, V: Default> Series<K, V> {
    pub(crate) fn new(limit: usize) -> Self {
        let values = RwLock::default();
        Series { limit, values }
    }

    /// Passes the key's value to `update`. Only a new series takes the lock exclusively.
    pub(crate) fn update(&self, key: K, update: impl FnOnce(&V)) {
        let key = Some(key);
        let is_full = |values: &HashMap<Option<K>, Arc<V>>| {
            values.len() - usize::from(values.contains_key(&None)) >= self.limit
        };
        {
            let values = self.values.read();
            let overflow = || values.get(&None).filter(|_| is_full(&values));
            if let Some(value) = values.get(&key).or_else(overflow) {
                return update(value);
            }
        }
        let mut values = self.values.write();
        let has_room = values.contains_key(&key) || !is_full(&values);
        update(values.entry(key.filter(|_| has_room)).or_default());
    }

    /// All series. The caller reads them without holding up updates.
    pub(crate) fn all(&self) -> Vec<(Option<K>, Arc<V>)> {
        let values = self.values.read();
        let all = values.iter();
        all.map(|(key, value)| (key.clone(), Arc::clone(value)))
            .collect()
    }

    /// Removes the series whose keys `keep` rejects. It is called without the lock.
    pub(crate) fn retain(&self, keep: impl Fn(&K) -> bool) {
        for (key, _) in self.all() {
            if key.as_ref().is_some_and(|key| !keep(key)) {
                self.values.write().remove(&key);
            }
        }
    }
}

/// Its owner passes the same ascending upper bounds to both methods.
#[derive(Debug, Default)]
pub(crate) struct Histogram {
    buckets: [AtomicU64; BUCKETS_MAX],
    sum: AtomicU64,
}

impl Histogram {
    pub(crate) fn observe(&self, bounds: &[u32], value: u64) {
        let bucket = bounds.partition_point(|bound| u64::from(*bound) < value);
        self.buckets[bucket.min(BUCKETS_MAX - 1)].fetch_add(1, Relaxed);
        self.sum.fetch_add(value, Relaxed);
    }

    pub(crate) fn distribution(&self, bounds: &[u32]) -> Distribution {
        let mut distribution = Distribution {
            sum: self.sum.load(Relaxed) as f64,
            ..Distribution::default()
        };
        for (nth, bucket) in self.buckets.iter().enumerate() {
            distribution.count += bucket.load(Relaxed);
            if let Some(bound) = bounds.get(nth) {
                let bucket = (f64::from(*bound), distribution.count);
                distribution.buckets.push(bucket);
            }
        }
        distribution
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_beyond_the_limit_share_a_series_until_there_is_room() {
        let series = Series::<&str, AtomicU64>::new(2);
        let add = |keys: &[&'static str]| {
            for key in keys {
                series.update(key, |value| {
                    value.fetch_add(1, Relaxed);
                });
            }
            let all = series.all().into_iter();
            let mut all: Vec<_> = all.map(|(key, value)| (key, value.load(Relaxed))).collect();
            all.sort_unstable();
            all
        };
        let all = add(&["a", "b", "c", "d", "a"]);
        assert_eq!(all, [(None, 2), (Some("a"), 2), (Some("b"), 1)]);
        series.retain(|key| *key != "b");
        let all = add(&["d", "c"]);
        assert_eq!(all, [(None, 3), (Some("a"), 2), (Some("d"), 1)]);
    }

    #[test]
    fn buckets_are_cumulative_and_include_their_bound() {
        let (histogram, bounds) = (Histogram::default(), [1, 10]);
        for value in [0, 1, 2, 10, 11] {
            histogram.observe(&bounds, value);
        }
        let expected = Distribution {
            buckets: vec![(1.0, 2), (10.0, 4)],
            count: 5,
            sum: 24.0,
        };
        assert_eq!(histogram.distribution(&bounds), expected);
    }
}
