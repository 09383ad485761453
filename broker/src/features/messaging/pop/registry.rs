//! The mailboxes of the subscriptions that a leader has loaded, by the topics that they read.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};

use raftmq_pop::rows;
use raftmq_proto::message::name;
use tokio::sync::{Notify, mpsc};

use super::job::Job;

/// What an owner shares with requests and metrics.
pub(super) struct Mailbox {
    pub(super) jobs: mpsc::Sender<Job>,
    /// Asks for a round at once.
    pub(super) wake: Notify,
    /// Asks for a refresh; see [`Mailbox::mark_stale`].
    pub(super) is_stale: AtomicBool,
    /// Only held polls are interested in new messages.
    pub(super) has_polls: AtomicBool,
    /// The owner has missed an archived message, and wants a round when a fetch ends.
    pub(super) awaits_archive: AtomicBool,
    /// The log position of the oldest open message. Only a trim beyond it is of interest.
    pub(super) oldest_position: AtomicU64,
    pub(super) open: AtomicU64,
    /// Acknowledged messages above the group's offsets, which its lag must not count.
    pub(super) acked_ahead: AtomicU64,
}

impl Mailbox {
    pub(super) fn new(jobs: mpsc::Sender<Job>) -> Mailbox {
        Mailbox {
            jobs,
            wake: Notify::new(),
            is_stale: AtomicBool::new(true),
            has_polls: AtomicBool::new(false),
            awaits_archive: AtomicBool::new(false),
            oldest_position: AtomicU64::new(u64::MAX),
            open: AtomicU64::new(0),
            acked_ahead: AtomicU64::new(0),
        }
    }

    /// Has the owner look at trims, offsets and retry topics. Repeated calls share one refresh.
    pub(super) fn mark_stale(&self) {
        if !self.is_stale.swap(true, SeqCst) {
            self.wake.notify_one();
        }
    }
}

#[derive(Default)]
pub(super) struct Registry {
    by_topic: HashMap<Arc<str>, HashMap<Arc<str>, Arc<Mailbox>>>,
    /// By the hash of each retry topic, which is smaller than its name, and the mailbox's address.
    /// A collision only causes a needless refresh.
    by_retry_topic: BTreeMap<(u32, usize), Arc<Mailbox>>,
    count: usize,
}

fn retry_keys(group: &str, topic: &str, mailbox: &Arc<Mailbox>) -> [(u32, usize); 3] {
    let address = Arc::as_ptr(mailbox).addr();
    rows::retry_topics(group, topic).map(|it| (crc32fast::hash(it.as_bytes()), address))
}

impl Registry {
    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// Adds a subscription that is not there yet.
    pub(super) fn insert(&mut self, group: &Arc<str>, topic: &Arc<str>, mailbox: &Arc<Mailbox>) {
        for key in retry_keys(group, topic, mailbox) {
            self.by_retry_topic.insert(key, Arc::clone(mailbox));
        }
        let of_topic = self.by_topic.entry(Arc::clone(topic)).or_default();
        of_topic.insert(Arc::clone(group), Arc::clone(mailbox));
        self.count += 1;
    }

    pub(super) fn remove(&mut self, group: &str, topic: &str) {
        let Some(of_topic) = self.by_topic.get_mut(topic) else {
            return;
        };
        if let Some(mailbox) = of_topic.remove(group) {
            self.count -= 1;
            for key in retry_keys(group, topic, &mailbox) {
                self.by_retry_topic.remove(&key);
            }
        }
        if of_topic.is_empty() {
            self.by_topic.remove(topic);
        }
    }

    pub(super) fn get(&self, group: &str, topic: &str) -> Option<&Mailbox> {
        self.by_topic.get(topic)?.get(group).map(Arc::as_ref)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Arc<Mailbox>> {
        self.by_topic.values().flat_map(HashMap::values)
    }

    pub(super) fn of_topic(&self, topic: &str) -> impl Iterator<Item = &Arc<Mailbox>> {
        let of_topic = self.by_topic.get(topic);
        of_topic.into_iter().flat_map(HashMap::values)
    }

    /// The subscriptions that may take retries from a topic.
    pub(super) fn of_retry_topic(&self, topic: &str) -> impl Iterator<Item = &Arc<Mailbox>> {
        let hash = name::is_retry_topic(topic).then(|| crc32fast::hash(topic.as_bytes()));
        let found = hash.map(|hash| self.by_retry_topic.range((hash, 0)..=(hash, usize::MAX)));
        found.into_iter().flatten().map(|(_, mailbox)| mailbox)
    }
}
