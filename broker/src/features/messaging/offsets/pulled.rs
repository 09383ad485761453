//! The offsets at which groups last pulled from this leader, and which consumer owns each queue.
//!
//! Consumers divide queues among themselves, so the broker can only infer ownership from pulls.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::pending_offsets::OffsetKey;
use crate::base::limits::{self, Usage};

/// An owner that has not pulled for this long has let go of its queue. Long polls are shorter.
const OWNED_FOR: Duration = Duration::from_secs(30);

/// Topic → queue → position.
type OffsetsByQueue = HashMap<Arc<str>, HashMap<i32, Position>>;

#[derive(Default)]
pub(super) struct Pulled {
    groups: HashMap<Arc<str>, OffsetsByQueue>,
    pub(super) used: Usage,
}

/// Where a group reads a queue. Consumers are hashes of their addresses, which keeps this small.
pub(super) struct Position {
    pub(super) offset: i64,
    owner: u64,
    former_owner: u64,
    owner_pulled: Instant,
    /// When any consumer last pulled.
    pub(super) last_pull: Option<Instant>,
    /// See [`Arrival::floor`](raftmq_positions::Arrival::floor).
    pub(super) floor: i64,
}

impl Position {
    /// Notes a pull. During a rebalance both consumers pull for a while, and the newer one owns.
    pub(super) fn pulled_by(&mut self, client: SocketAddr, offset: i64, now: Instant) {
        let client = hash(client);
        let is_owned = now.saturating_duration_since(self.owner_pulled) < OWNED_FOR;
        self.offset = offset;
        self.last_pull = Some(now);
        if client == self.former_owner && is_owned {
            return;
        }
        if client != self.owner {
            self.former_owner = std::mem::replace(&mut self.owner, client);
        }
        self.owner_pulled = now;
        if offset < self.floor {
            self.floor = 0;
        }
    }

    pub(super) fn is_owner(&self, client: SocketAddr) -> bool {
        self.owner == hash(client)
    }
}

fn hash(client: SocketAddr) -> u64 {
    let mut hasher = DefaultHasher::new();
    client.hash(&mut hasher);
    hasher.finish()
}

impl Pulled {
    pub(super) fn get(&self, group: &str, topic: &str, queue_id: i32) -> Option<&Position> {
        self.groups.get(group)?.get(topic)?.get(&queue_id)
    }

    /// Changes a position. A full table logs a warning instead of failing the pull.
    pub(super) fn update(
        &mut self,
        group: &Arc<str>,
        topic: &Arc<str>,
        queue_id: i32,
        change: impl FnOnce(&mut Position),
    ) {
        let topics = self.groups.get_mut(group);
        if let Some(known) = topics.and_then(|topics| topics.get_mut(topic)?.get_mut(&queue_id)) {
            change(known);
        } else if let Ok(used) = limits::PULL_POSITIONS.grow(self.used, usage(group, topic, 1)) {
            self.used = used;
            let mut position = Position {
                offset: 0,
                owner: 0,
                former_owner: 0,
                owner_pulled: Instant::now(),
                last_pull: None,
                floor: 0,
            };
            change(&mut position);
            let topics = self.groups.entry(Arc::clone(group)).or_default();
            let queues = topics.entry(Arc::clone(topic)).or_default();
            queues.insert(queue_id, position);
        }
    }

    pub(super) fn of_topic(&self, topic: &str) -> impl Iterator<Item = OffsetKey> {
        self.groups.iter().flat_map(move |(group, topics)| {
            let queues = topics.get(topic).into_iter().flat_map(HashMap::keys);
            queues.map(move |queue_id| OffsetKey::new(group, topic, *queue_id))
        })
    }

    pub(super) fn remove_topic(&mut self, topic: &str) {
        self.groups.retain(|group, topics| {
            if let Some(queues) = topics.remove(topic) {
                self.used -= usage(group, topic, queues.len());
            }
            !topics.is_empty()
        });
    }

    pub(super) fn remove_group(&mut self, group: &str) {
        for (topic, queues) in self.groups.remove(group).unwrap_or_default() {
            self.used -= usage(group, &topic, queues.len());
        }
    }
}

fn usage(group: &str, topic: &str, queues: usize) -> Usage {
    Usage::new(queues, queues * (group.len() + topic.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_former_owner_gets_the_queue_back_only_after_the_new_one_has_stopped() {
        let [old, new] = [1, 2].map(|port| SocketAddr::from(([10, 0, 0, 1], port)));
        let start = Instant::now();
        Pulled::default().update(&"g".into(), &"T".into(), 0, |position| {
            position.pulled_by(old, 0, start);
            assert!(position.is_owner(old));
            position.pulled_by(new, 0, start);
            position.pulled_by(old, 5, start + OWNED_FOR / 2);
            assert!(position.is_owner(new));
            position.pulled_by(old, 9, start + OWNED_FOR);
            assert!(position.is_owner(old));
        });
    }

    #[test]
    fn deleted_topics_and_groups_free_their_positions() {
        let mut pulled = Pulled::default();
        for (group, topic, queue_id) in [("g", "T", 0), ("g", "T", 0), ("g", "U", 1), ("h", "T", 0)]
        {
            pulled.update(&group.into(), &topic.into(), queue_id, |_| ());
        }
        assert_eq!(pulled.of_topic("T").count(), 2);
        pulled.remove_topic("T");
        assert_eq!(pulled.used, Usage::one(2));
        pulled.remove_group("g");
        assert_eq!((pulled.used, pulled.groups.len()), (Usage::default(), 0));
    }
}
