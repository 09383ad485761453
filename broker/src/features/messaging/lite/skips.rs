//! Hands the numbers of removed messages that lite groups pass to the module `holders`.
//!
//! Invariant: a count is saved before the step that moves its group past those messages. So a
//! failure may repeat a count, and does not lose it.

use std::sync::Arc;

use tokio::sync::{Mutex, mpsc, oneshot};

use crate::base::request::Refusal;

/// Each parent has one report at a time.
const QUEUED_MAX: usize = 1024;

/// What the lite groups of a parent pass in one round.
pub(crate) struct Report {
    pub(crate) topic: Arc<str>,
    pub(crate) by_group: Vec<(Arc<str>, u64)>,
    /// Takes the outcome of saving the counts.
    pub(crate) saved: oneshot::Sender<Result<(), Refusal>>,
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
    /// Succeeds once the counts are saved.
    pub(super) async fn report(
        &self,
        topic: &Arc<str>,
        by_group: Vec<(Arc<str>, u64)>,
    ) -> Result<(), Refusal> {
        if by_group.is_empty() {
            return Ok(());
        }
        let (saved, outcome) = oneshot::channel();
        let report = Report {
            topic: Arc::clone(topic),
            by_group,
            saved,
        };
        let sent = self.sender.send(report).await;
        sent.map_err(|_closed| Refusal::ending())?;
        outcome.await.map_err(|_dropped| Refusal::ending())?
    }

    pub(crate) async fn next(&self) -> Option<Report> {
        self.receiver.lock().await.recv().await
    }
}
