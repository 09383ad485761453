//! Consumers that are hidden from their group's client list, so that they release their queues.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Appended to the ID of a hidden client. The client no longer finds itself in the list. The
/// placeholder sorts where the ID did, so the other clients keep exactly their queues.
const PLACEHOLDER: &str = " (stalled)";

/// The hidden clients of one consumer group.
pub(crate) struct Mask {
    pub(crate) ids: BTreeSet<String>,
    /// Notified whenever the mask is applied to a list.
    pub(crate) applied: Notify,
}

impl Mask {
    pub(super) fn apply(&self, list: &mut [String]) {
        for id in list.iter_mut().filter(|id| self.ids.contains(*id)) {
            id.push_str(PLACEHOLDER);
        }
        self.applied.notify_one();
    }
}

/// Masks by consumer group.
pub(crate) type Hidden = Mutex<HashMap<String, Arc<Mask>>>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_clients_keep_their_positions() {
        let ids = ["h@1", "h@1#2", "h@1-x", "h@10", "h@2"].map(str::to_owned);
        for (position, hidden) in ids.iter().enumerate() {
            let mask = Mask {
                ids: [hidden.clone()].into(),
                applied: Notify::new(),
            };
            let mut list = ids.to_vec();
            mask.apply(&mut list);
            list.sort();
            let moved: Vec<_> = (0..ids.len()).filter(|at| list[*at] != ids[*at]).collect();
            assert_eq!(moved, [position]);
        }
    }
}
