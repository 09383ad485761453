//! A topic that deduplicates has each acknowledged key once, and all responses name that copy.

use std::collections::BTreeMap;

use crate::broker::dedup::Named;
use crate::history::{Check, KEYED};
use crate::replay::Replay;
use crate::violation;

/// One try of a send.
pub struct Attempt {
    pub keys: Vec<u64>,
    /// The leader's response, for each key.
    pub named: Option<Vec<Named>>,
}

/// At the end.
pub fn check(attempts: &[Attempt], replay: &Replay) -> Check {
    let mut copies = BTreeMap::new();
    for ((attempt, nth), place) in &replay.queues[KEYED] {
        let key = attempts[*attempt as usize].keys[*nth as usize];
        let copy = (place.offset, place.physical_offset);
        if let Some(first) = copies.insert(key, copy) {
            return violation!("exactly_once", "key {key} is at {first:?} and at {copy:?}");
        }
    }
    for (number, Attempt { keys, named }) in attempts.iter().enumerate() {
        let stored: Option<Vec<Named>> = keys.iter().map(|key| copies.get(key).copied()).collect();
        if named.is_some() && *named != stored {
            return violation!(
                "exactly_once",
                "attempt {number} of keys {keys:?} was told {named:?}, and the log has {stored:?}"
            );
        }
    }
    Ok(())
}
