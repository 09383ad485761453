//! Term fencing that outlives a group's members.
//!
//! A deposed leader may resume after all other members have left the table. The fence applies only
//! to the same log, as a new one starts at term 1, and it expires, as a group that is restored from
//! a backup has the same log ID and a lower term.

use std::collections::BTreeMap;

use raftmq_proto::body::MASTER_ID;

use super::{HEARTBEAT_TIMEOUT_MS, Registration, Stale};

/// By broker name and log ID: the last leader's term, and when the entry expires.
#[derive(Debug, Default)]
pub(super) struct Fences(BTreeMap<(String, u64), (i64, u64)>);

impl Fences {
    /// Records a leader's term, or returns why it is stale. Keeps at most `max` entries.
    pub(super) fn advance(&mut self, new: &Registration, max: usize, now_ms: u64) -> Option<Stale> {
        let log_id = new.log_id.filter(|_| new.broker_id == MASTER_ID)?;
        let key = (new.broker_name.clone(), log_id);
        let term = new.topics.data_version.state_version;
        match self.0.get(&key) {
            Some(&(held, _)) if term < held => return Some(Stale::LowerTerm { term, held }),
            None if self.0.len() >= max => return None,
            _ => {}
        }
        let until_ms = now_ms.saturating_add(HEARTBEAT_TIMEOUT_MS);
        self.0.insert(key, (term, until_ms));
        None
    }

    pub(super) fn expire(&mut self, now_ms: u64) {
        self.0.retain(|_, (_, until_ms)| now_ms < *until_ms);
    }
}
