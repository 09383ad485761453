//! The keys of the sends in flight, which the index does not have yet.

use std::collections::{HashMap, HashSet};

use foldhash::fast::RandomState;
use smallvec::SmallVec;

use crate::check::{Check, Verdict};

/// Fingerprints whose steps have no outcome yet, each with the waiters `W` for that outcome. Topics
/// share them: one key in two topics at once only makes the second send wait.
#[derive(Debug)]
pub struct Claims<W> {
    claimed: HashSet<u64, RandomState>,
    /// Apart from `claimed`, which two threads write for each send and which should be small.
    waiters: HashMap<u64, Vec<W>, RandomState>,
}

/// The keys that one send has claimed.
#[derive(Debug, Default)]
#[must_use = "duplicates wait until it is released"]
pub struct Claim(SmallVec<[u64; 2]>);

/// What the driver does next for a send.
#[derive(Debug)]
pub enum Next<'a, W> {
    /// Another send with the same fingerprint is in flight, and may yet fail. Add a waiter here,
    /// and try again when it is released.
    Wait(Check, &'a mut Vec<W>),
    /// Read the record at each position, pass it to [`Check::compare`] with its item, and try
    /// again.
    Compare(Check, Vec<(usize, u64)>),
    /// The new keys do not fit. Nothing is claimed.
    Full,
    /// Propose what is new.
    Store(Verdict),
}

impl<W> Default for Claims<W> {
    fn default() -> Self {
        Claims {
            claimed: HashSet::default(),
            waiters: HashMap::default(),
        }
    }
}

impl<W> Claims<W> {
    /// `positions` looks a fingerprint up in the applied index, which has room for `room` more
    /// keys. All keys of a send are claimed at once, so batches cannot deadlock.
    pub fn next(
        &mut self,
        check: Check,
        room: u64,
        positions: impl Fn(&str, u64) -> Vec<u64>,
    ) -> Next<'_, W> {
        let (topic, mut unknown) = (check.topic(), Vec::new());
        let mut keys = SmallVec::<[u64; 2]>::new();
        for (item, fingerprint, compared) in check.open() {
            let found = positions(&topic, fingerprint).into_iter();
            let found = found.filter(|position| !compared.contains(position));
            unknown.extend(found.map(|position| (item, position)));
            keys.push(fingerprint);
        }
        if !unknown.is_empty() {
            return Next::Compare(check, unknown);
        }
        if let Some(key) = keys.iter().find(|key| self.claimed.contains(*key)) {
            return Next::Wait(check, self.waiters.entry(*key).or_default());
        }
        if !keys.is_empty() && (self.claimed.len() + keys.len()) as u64 > room {
            return Next::Full;
        }
        self.claimed.extend(&keys);
        Next::Store(check.verdict(Claim(keys)))
    }

    /// Frees the keys, and returns their waiters. If the step was applied, the index has the keys
    /// by now.
    pub fn release(&mut self, claim: Claim) -> Vec<W> {
        let mut waiters = Vec::new();
        for key in &claim.0 {
            self.claimed.remove(key);
            waiters.extend(self.waiters.remove(key).unwrap_or_default());
        }
        waiters
    }
}
