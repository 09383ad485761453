//! Hands the numbers of removed messages that lite groups pass to the module `holders`.
//!
//! Invariant: a count is proposed before the step that moves its group past those messages. So a
//! failover may repeat a count, and does not lose it.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::timeout;

/// Each parent has one report at a time.
const QUEUED_MAX: usize = 1024;
/// Deliveries do not wait longer for a count.
const SAVED_WITHIN: Duration = Duration::from_secs(3);

/// What the lite groups of a parent pass in one round.
pub(crate) struct Report {
    pub(crate) topic: Arc<str>,
    pub(crate) by_group: Vec<(Arc<str>, u64)>,
    /// To be dropped once the counts are saved.
    pub(crate) saving: oneshot::Sender<()>,
}

pub(crate) struct Skips {
    sender: mpsc::Sender<Report>,
    receiver: Mutex<mpsc::Receiver<Report>>,
}

impl Default for Skips {
    fn default() -> Skips {
        let (sender, receiver) = mpsc::channel(QUEUED_MAX);
        let receiver = Mutex::new(receiver);
        Skips { sender, receiver }
    }
}

impl Skips {
    /// Returns once the counts are saved, or that has failed.
    pub(super) async fn report(&self, topic: &Arc<str>, by_group: Vec<(Arc<str>, u64)>) {
        if by_group.is_empty() {
            return;
        }
        let ((saving, saved), topic) = (oneshot::channel(), Arc::clone(topic));
        let report = Report {
            topic,
            by_group,
            saving,
        };
        if self.sender.send(report).await.is_ok() {
            drop(timeout(SAVED_WITHIN, saved).await);
        }
    }

    pub(crate) async fn next(&self) -> Option<Report> {
        self.receiver.lock().await.recv().await
    }
}
