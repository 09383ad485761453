//! Size accounting for the leader's offset tables. Pure: the clock is an argument.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use super::pending_offsets::OffsetKey;
use crate::base::limits::{self, Usage};
use crate::base::request::Refusal;

/// The minimum time between two scans while the table looks full.
const RESCAN_AFTER: Duration = Duration::from_secs(5);

/// The size of the consumer offset table: the last scan plus all offsets admitted since. Deletions
/// are not subtracted; they are noticed by a new scan once the table looks full.
#[derive(Default)]
pub(super) struct OffsetQuota {
    used: Usage,
    /// The term and time of the last scan.
    scanned: Option<(u64, Instant)>,
}

impl OffsetQuota {
    pub(super) fn admit(
        &mut self,
        more: Usage,
        term: u64,
        now: Instant,
        scan: impl FnOnce() -> Usage,
    ) -> Result<(), Refusal> {
        let looks_full = !limits::OFFSETS.fits(self.used + more);
        let is_stale =
            |(scan_term, at)| scan_term != term || looks_full && now >= at + RESCAN_AFTER;
        if self.scanned.is_none_or(is_stale) {
            self.used = scan();
            self.scanned = Some((term, now));
        }
        self.used = limits::OFFSETS.grow(self.used, more)?;
        Ok(())
    }

    /// Counts offsets that cannot be rejected.
    pub(super) fn charge(&mut self, more: Usage) {
        self.used += more;
    }
}

/// A map that knows the size of its keys.
#[derive(derive_more::Deref)]
pub(super) struct MeteredMap<V> {
    #[deref]
    entries: HashMap<OffsetKey, V>,
    used: Usage,
}

impl<V> Default for MeteredMap<V> {
    fn default() -> Self {
        MeteredMap {
            entries: HashMap::new(),
            used: Usage::default(),
        }
    }
}

impl<V> MeteredMap<V> {
    pub(super) fn used(&self) -> Usage {
        self.used
    }

    pub(super) fn get_mut(&mut self, key: &OffsetKey) -> Option<&mut V> {
        self.entries.get_mut(key)
    }

    pub(super) fn insert(&mut self, key: OffsetKey, value: V) {
        let usage = key.usage();
        if self.entries.insert(key, value).is_none() {
            self.used += usage;
        }
    }

    pub(super) fn remove(&mut self, key: &OffsetKey) {
        if self.entries.remove(key).is_some() {
            self.used -= key.usage();
        }
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&OffsetKey, &V) -> bool) {
        for (key, _) in self.entries.extract_if(|key, value| !keep(key, value)) {
            self.used -= key.usage();
        }
    }

    pub(super) fn clear(&mut self) {
        *self = MeteredMap::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_scanned_per_term_and_when_it_looks_full() {
        let (mut quota, now, one) = (OffsetQuota::default(), Instant::now(), Usage::one(8));
        let (max, no_scan) = (limits::OFFSETS.max, || panic!("scanned"));
        let later = now + RESCAN_AFTER;
        quota.admit(one, 1, now, || max - one - one).unwrap();
        quota.admit(one, 1, later, no_scan).unwrap();
        assert!(quota.admit(one, 1, now, no_scan).is_err());
        quota.admit(one, 1, later, Usage::default).unwrap();
        assert!(quota.admit(one, 2, later, || max).is_err());
    }

    #[test]
    fn a_metered_map_counts_each_key_once() {
        let (mut map, key) = (MeteredMap::default(), |id| OffsetKey::new("g", "t", id));
        for id in [0, 1, 1, 2] {
            map.insert(key(id), id);
        }
        map.remove(&key(0));
        map.remove(&key(0));
        map.retain(|_, id| *id == 2);
        assert_eq!(map.used(), Usage::one(2));
    }
}
