//! Tells whether a broadcasting consumer has restarted without an offset for a queue.
//!
//! Such a consumer looks up an offset before its first pull, and one with a stored offset does not.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;

use crate::features::messaging::offsets::Consumer;

/// About 10 MiB. Beyond this, everything is forgotten, as it is in a failover.
const ENTRIES_MAX: usize = 200_000;

/// Where the offset of a pull comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// The consumer's previous pull, or its offset file.
    Own,
    /// A lookup since the consumer has started or reconnected.
    LookedUp,
    /// The consumer may have looked it up at an earlier leader.
    Unknown,
}

/// The last lookups and pulls of each queue in this leadership. Keys are hashes, and times are
/// counted in lookups.
#[derive(Default)]
pub(super) struct Lookups {
    now: u64,
    /// By connection, and also by host until that connection pulls. A client with the VIP channel
    /// looks up its offsets on another connection.
    lookups: HashMap<u64, u64>,
    /// By consumer: the time, and the hash of its address and signature.
    pulls: HashMap<u64, (u64, u64)>,
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn lookup_keys(address: SocketAddr, topic: &str, queue_id: i32) -> [u64; 2] {
    [Some(address.port()), None].map(|port| hash((address.ip(), port, topic, queue_id)))
}

fn pull_key(consumer: Consumer<'_>) -> u64 {
    hash((
        consumer.id,
        consumer.group,
        consumer.topic,
        consumer.queue_id,
    ))
}

impl Lookups {
    fn make_room(&mut self) {
        if self.lookups.len() + self.pulls.len() >= ENTRIES_MAX {
            *self = Lookups::default();
        }
    }

    pub(super) fn note_lookup(&mut self, address: SocketAddr, topic: &str, queue_id: i32) {
        self.make_room();
        self.now += 1;
        let keys = lookup_keys(address, topic, queue_id);
        self.lookups.extend(keys.map(|key| (key, self.now)));
    }

    /// The `signature` of a consumer's heartbeat changes if it restarts on the same connection.
    pub(super) fn origin(&self, consumer: Consumer<'_>, signature: i64) -> Origin {
        let keys = lookup_keys(consumer.address, consumer.topic, consumer.queue_id);
        let looked_up = keys.iter().filter_map(|key| self.lookups.get(key)).max();
        match self.pulls.get(&pull_key(consumer)) {
            // A running application may look up offsets to report its lag.
            Some((_, run)) if *run == hash((consumer.address, signature)) => Origin::Own,
            last if looked_up > last.map(|(at, _)| at) => Origin::LookedUp,
            Some(_) => Origin::Own,
            None => Origin::Unknown,
        }
    }

    pub(super) fn note_pull(&mut self, consumer: Consumer<'_>, signature: i64) {
        self.make_room();
        let [connection, host] = lookup_keys(consumer.address, consumer.topic, consumer.queue_id);
        if self.lookups.get(&connection) == self.lookups.get(&host) {
            self.lookups.remove(&host);
        }
        let run = hash((consumer.address, signature));
        self.pulls.insert(pull_key(consumer), (self.now, run));
    }
}

#[cfg(test)]
mod tests {
    use super::Origin::{LookedUp, Own, Unknown};
    use super::*;

    fn address(port: u16) -> SocketAddr {
        ([10, 0, 0, 1], port).into()
    }

    fn pull(lookups: &mut Lookups, id: &str, port: u16, signature: i64) -> Origin {
        let consumer = Consumer {
            group: "g",
            topic: "t",
            queue_id: 0,
            address: address(port),
            id: Some(id),
        };
        let origin = lookups.origin(consumer, signature);
        lookups.note_pull(consumer, signature);
        origin
    }

    #[test]
    fn only_a_lookup_before_the_first_pull_of_a_run_counts() {
        let lookups = &mut Lookups::default();
        for (what, lookup, id, port, signature, origin) in [
            ("a failover", None, "a", 1, 1, Unknown),
            ("a report of the lag", Some(1), "a", 1, 1, Own),
            ("a restart on the connection", Some(1), "a", 1, 2, LookedUp),
            ("a rebalance", None, "a", 1, 3, Own),
            ("a restart without offsets", Some(2), "a", 2, 4, LookedUp),
            ("a new consumer on the host", Some(3), "b", 3, 5, LookedUp),
            ("a restart with offsets", None, "a", 4, 6, Own),
            ("the VIP channel", Some(5), "a", 6, 7, LookedUp),
            ("a reconnection", None, "a", 7, 7, Own),
        ] {
            if let Some(port) = lookup {
                lookups.note_lookup(address(port), "t", 0);
            }
            assert_eq!(pull(lookups, id, port, signature), origin, "{what}");
        }
    }

    #[test]
    fn a_forgotten_lookup_is_not_taken_for_a_stored_offset() {
        let lookups = &mut Lookups::default();
        pull(lookups, "a", 1, 1);
        for queue_id in (0..).take(ENTRIES_MAX) {
            lookups.note_lookup(address(2), "t", queue_id);
        }
        assert_eq!(pull(lookups, "a", 2, 2), Unknown);
    }
}
