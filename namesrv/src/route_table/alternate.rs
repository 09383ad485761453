//! The addresses that clients in a second network are told.
//!
//! The table identifies brokers by their main addresses only. Responses are translated, so both
//! networks always see the same leader.

use super::RouteTable;

impl RouteTable {
    /// Replaces each address by its broker's alternate. A broker without one keeps its address,
    /// which lets a cluster change one member at a time.
    pub fn use_alternates<'a>(&self, addresses: impl IntoIterator<Item = &'a mut String>) {
        for address in addresses {
            // While a cluster is renamed, a member's cluster may differ from its group's.
            let mut clusters = self.clusters.keys();
            let alternate = clusters.find_map(|it| self.live_at(it, address)?.alternate.as_ref());
            if let Some(alternate) = alternate {
                address.clone_from(alternate);
            }
        }
    }

    /// The number of registered addresses that have an alternate.
    pub fn alternate_count(&self) -> usize {
        self.live
            .values()
            .filter(|it| it.alternate.is_some())
            .count()
    }
}
