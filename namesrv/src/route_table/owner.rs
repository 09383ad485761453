//! Hands a broker name from RocketMQ's brokers to RaftMQ's, or back, without a gap in its routes.

use super::{Live, Registration, RouteTable};

/// Only RaftMQ's brokers number their registrations.
fn is_rival(live: &Live, new: &Registration) -> bool {
    live.broker_name == new.broker_name && live.version.is_some() != new.version.is_some()
}

impl RouteTable {
    /// Whether brokers of the other product are registered under the same name.
    pub(crate) fn has_rivals(&self, new: &Registration) -> bool {
        self.live.values().any(|live| is_rival(live, new))
    }

    /// Removes those brokers and their terms, but keeps their topics for `register`. A large table
    /// arrives in pages, and a client must not see its queues disappear in between.
    pub(crate) fn replace_rivals<T>(
        &mut self,
        new: Registration,
        register: impl FnOnce(&mut RouteTable, Registration) -> T,
    ) -> T {
        let name = new.broker_name.clone();
        self.live.retain(|_, live| live.broker_name != name);
        if let Some(group) = self.groups.get_mut(&name) {
            group.data.broker_addrs.clear();
            group.highest_leader_term = None;
        }
        let outcome = register(self, new);
        self.remove_empty_groups([name].into());
        outcome
    }
}
