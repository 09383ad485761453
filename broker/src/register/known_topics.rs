//! Which version of the topics each nameserver knows, and whether any of them accepts this log.

use std::sync::Arc;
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
}

impl KnownTopics {
    pub(crate) fn new(nameservers: usize) -> KnownTopics {
        KnownTopics {
            topics: watch::Sender::new(vec![None; nameservers]),
            conflict: ArcSwapOption::empty(),
        }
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

    /// Why no consumer would find a message that is stored in this log.
    pub(crate) fn conflict(&self) -> Option<Arc<String>> {
        self.conflict.load_full()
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
