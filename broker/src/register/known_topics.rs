//! Which version of the topics each nameserver knows, and whether any of them accepts this log.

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
    /// For each nameserver the counter of the topics' data version; `None` while the nameserver does not answer.
    topics: watch::Sender<Vec<Option<i64>>>,
    /// Set when the broker name belongs to another log and no nameserver lists this one. Only a
    /// successful registration clears it.
    conflict: ArcSwapOption<String>,
    /// Whether a nameserver has reported that the broker name belongs to no other log.
    name_confirmed: AtomicBool,
}

impl KnownTopics {
    pub(crate) fn new(nameservers: usize) -> KnownTopics {
        KnownTopics {
            topics: watch::Sender::new(vec![None; nameservers]),
            conflict: ArcSwapOption::empty(),
            name_confirmed: AtomicBool::new(nameservers == 0),
        }
    }

    /// Allows a new log to store its first message.
    pub(crate) fn confirm_name(&self) {
        self.name_confirmed.store(true, Relaxed);
    }

    /// Notes what a nameserver knows; `None` while it does not answer.
    pub(super) fn note(&self, nth: usize, topics: Option<i64>) {
        self.topics.send_modify(|known| {
            if let Some(known) = known.get_mut(nth) {
                *known = topics;
            }
            if topics.is_some() {
                self.conflict.store(None);
            }
        });
    }

    /// Notes that a nameserver binds the broker name to another log.
    pub(super) fn note_conflict(&self, why: &str) {
        // The borrow keeps a concurrent `note` out until the conflict is stored.
        let known = self.topics.borrow();
        if known.iter().all(Option::is_none) {
            self.conflict.store(Some(Arc::new(why.to_owned())));
        }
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
             belongs to no other store. Start a nameserver of namesrvAddr"
                .to_owned()
        })
    }

    /// Returns once every nameserver that answers knows this state of the topics, or after a second.
    pub(crate) async fn wait_until_known(&self, counter: i64) {
        let mut known = self.topics.subscribe();
        let all = known.wait_for(|known| known.iter().flatten().all(|known| *known >= counter));
        if timeout(KNOWN_WITHIN, all).await.is_err() {
            tracing::warn!("a nameserver does not know the changed topics yet");
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    /// Nameservers that answer are waited for, others are not.
    #[tokio::test]
    async fn waits_for_nameservers_that_answer() {
        let registered = Arc::new(KnownTopics::new(2));
        registered.wait_until_known(5).await;
        registered.note(0, Some(4));
        let waits = Arc::clone(&registered);
        let waiting = tokio::spawn(async move { waits.wait_until_known(5).await });
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        registered.note(0, Some(5));
        let begun = Instant::now();
        waiting.await.unwrap();
        assert!(begun.elapsed() < KNOWN_WITHIN);
    }
}
