//! For how long each queue of a consumer group has not moved, and which client has it.

use std::sync::Arc;
use std::time::Instant;

/// The timers of one consumer group.
#[derive(Default)]
pub(super) struct Watch {
    /// Sorted by topic and queue.
    queues: Vec<Behind>,
    /// Since when its subscriptions differ, and since when it shares a client ID.
    pub(super) conflicts: [Option<Instant>; 2],
}

/// A queue in which messages waited when it was last sampled.
#[derive(Clone)]
pub(super) struct Behind {
    pub(super) topic: Arc<str>,
    pub(super) id: i32,
    pub(super) offset: u64,
    pub(super) waiting: u64,
    pub(super) since: Instant,
    /// The checksum of a client ID, which may be long, and when that client last had the queue.
    pub(super) holder: Option<(u32, Instant)>,
}

impl Watch {
    fn find(&mut self, queue: (&str, i32)) -> Option<&mut Behind> {
        let nth = self
            .queues
            .binary_search_by_key(&queue, |it| (&it.topic, it.id));
        self.queues.get_mut(nth.ok()?)
    }

    /// Notes the client that has a queue, if `holds` is true for the group's offset in it.
    pub(super) fn note_holder(
        &mut self,
        queue: (&str, i32),
        client: &str,
        holds: impl Fn(u64) -> bool,
    ) {
        if let Some(queue) = self.find(queue).filter(|it| holds(it.offset)) {
            let (client, now) = (crc32fast::hash(client.as_bytes()), Instant::now());
            // A rebalance restarts the timer.
            let former = queue.holder.replace((client, now));
            if former.is_some_and(|it| it.0 != client) {
                queue.since = now;
            }
        }
    }

    /// Replaces the sample. A queue keeps its timer for as long as its offset stays.
    pub(super) fn update(&mut self, sample: &mut [Behind]) {
        for new in sample.iter_mut() {
            if let Some(old) = self.find((&new.topic, new.id)) {
                new.holder = old.holder;
                if old.offset == new.offset {
                    new.since = old.since;
                }
            }
        }
        self.queues = sample.to_vec();
    }
}
