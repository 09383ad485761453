//! Which version of the topics each nameserver knows, and whether any of them accepts this log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use tokio::sync::watch;
use tokio::time::timeout;

/// How long a change of a topic waits for the nameservers to know it, as RocketMQ does for its `updateTopic`.
const KNOWN_WITHIN: Duration = Duration::from_secs(1);

/// The version of the topics that each nameserver knows: a change of a topic is answered once they have it.
#[derive(Debug)]
pub(crate) struct KnownTopics {
    /// For each nameserver that answers, the counter of the topics' data version.
    topics: watch::Sender<BTreeMap<String, i64>>,
    /// Set when the broker name belongs to another log and no nameserver lists this one. Only a
    /// successful registration clears it.
    conflict: ArcSwapOption<String>,
    /// Whether a nameserver has reported that the broker name belongs to no other log.
    name_confirmed: AtomicBool,
}

impl KnownTopics {
    /// `nameservers` counts the configured ones, whether or not their names resolve.
    pub(crate) fn new(nameservers: usize) -> KnownTopics {
        KnownTopics {
            topics: watch::Sender::new(BTreeMap::new()),
            conflict: ArcSwapOption::empty(),
            name_confirmed: AtomicBool::new(nameservers == 0),
        }
    }

    /// Allows a new log to store its first message.
    pub(crate) fn confirm_name(&self) {
        self.name_confirmed.store(true, Relaxed);
    }

    /// Returns once any nameserver lists this member.
    pub(crate) async fn wait_until_listed(&self) {
        drop(self.topics.subscribe().wait_for(|it| !it.is_empty()).await);
    }

    /// Waits until a nameserver lists this member, or rejects its name. Returns the rejection.
    pub(crate) async fn first_conflict(&self) -> Option<String> {
        let mut known = self.topics.subscribe();
        drop(
            known
                .wait_for(|it| !it.is_empty() || self.conflict.load().is_some())
                .await,
        );
        self.conflict.load().as_deref().cloned()
    }

    /// Notes what a nameserver knows.
    pub(super) fn note(&self, nameserver: &str, topics: i64) {
        self.topics.send_modify(|known| {
            known.insert(nameserver.to_owned(), topics);
            self.conflict.store(None);
        });
    }

    /// Notes that this member is not registered at a nameserver.
    pub(super) fn forget(&self, nameserver: &str) {
        self.topics
            .send_if_modified(|known| known.remove(nameserver).is_some());
    }

    /// The nameservers at which this member is registered.
    pub(crate) fn nameservers(&self) -> Vec<String> {
        self.topics.borrow().keys().cloned().collect()
    }

    /// Notes that a nameserver binds the broker name to another log.
    pub(super) fn note_conflict(&self, why: &str) {
        // The lock keeps a concurrent `note` out until the conflict is stored.
        self.topics.send_modify(|known| {
            if known.is_empty() {
                self.conflict.store(Some(Arc::new(why.to_owned())));
            }
        });
    }

    /// Why consumers might never find a message that is stored in this log.
    ///
    /// Invariant: a log stores its first message only after its name is confirmed. Wiped members
    /// with an outdated config can form a second group, which producers reach by cached routes. A
    /// log that has messages was confirmed earlier, so it serves without any nameserver.
    pub(crate) fn unreachable(&self, has_messages: impl FnOnce() -> bool) -> Option<String> {
        if let Some(conflict) = &*self.conflict.load() {
            return Some(conflict.to_string());
        }
        let unconfirmed = !self.name_confirmed.load(Relaxed) && !has_messages();
        unconfirmed.then(|| {
            "this broker's store is empty, and no nameserver has confirmed yet that its brokerName \
             belongs to no other store; start a nameserver listed in namesrvAddr"
                .to_owned()
        })
    }

    /// Returns once every nameserver that answers knows this state of the topics, or after a second.
    pub(crate) async fn wait_until_known(&self, counter: i64) {
        let mut known = self.topics.subscribe();
        let all = known.wait_for(|known| known.values().all(|known| *known >= counter));
        if timeout(KNOWN_WITHIN, all).await.is_err() {
            tracing::warn!("a nameserver has not acknowledged the topic changes yet");
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    /// Nameservers that answer are waited for, others are not.
    #[tokio::test]
    async fn waits_for_nameservers_that_answer() {
        let registered = KnownTopics::new(2);
        assert!(registered.wait_until_known(5).now_or_never().is_some());
        registered.note("a:1", 4);
        let mut waiting = std::pin::pin!(registered.wait_until_known(5));
        assert!(waiting.as_mut().now_or_never().is_none());
        registered.note("a:1", 5);
        assert!(waiting.now_or_never().is_some());
    }
}
