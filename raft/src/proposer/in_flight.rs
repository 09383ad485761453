//! An entry in flight, and how its submissions learn the outcome.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use raftmq_store::Durations;
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::Feedback;
use super::admission::Admission;
use super::batch::UnderWay;
use super::submission::ProposeError;
use crate::sim;
use crate::types::{ClientWriteError, ClientWriteResult, EntryApplied};

/// Sends that one task of the shared runtime responds to, which takes it about 0.2 ms.
const SENDS_PER_TASK: usize = 64;

/// An entry whose outcome is not known. Dropped with the Raft core if that ends first.
pub(super) struct EntryUnderWay {
    pub(super) submissions: Option<Vec<UnderWay>>,
    pub(super) stale: Arc<AtomicBool>,
    pub(super) place: Option<OwnedSemaphorePermit>,
    pub(super) begun: Instant,
    pub(super) sends: usize,
    pub(super) admission: Arc<Admission>,
    pub(super) feedback: Arc<Feedback>,
    pub(super) durations: Arc<Durations>,
    /// The runtime to respond on, while the group is busy.
    pub(super) shared: Option<Handle>,
}

impl EntryUnderWay {
    /// Called by apply, or by the Raft core for an entry that is not applied.
    pub(super) fn complete(mut self, result: ClientWriteResult) {
        let submissions = self.submissions.take().unwrap_or_default();
        let error = match result {
            Ok(response) => {
                let duration = self.begun.elapsed();
                self.durations.add(duration);
                let mut senders = self.feedback.senders.lock();
                senders.committed(self.begun + duration, duration, self.sends);
                let is_busy = senders.are_many(self.sends + self.admission.taken().0);
                self.feedback.load.set_busy(is_busy);
                drop(senders);
                if !response.data.refused.is_empty() {
                    self.stale.store(true, Ordering::Release);
                }
                drop(self.place.take());
                if let Some(shared) = &self.shared {
                    return respond_on(shared, submissions, response.data);
                }
                for submission in submissions {
                    submission.applied(&response.data);
                }
                return;
            }
            // Refused before it was appended.
            Err(ClientWriteError::ForwardToLeader(to)) => ProposeError::NotLeader {
                leader: to.leader_id,
            },
            // The entry was appended here and then replaced by a new leader's. A member that still
            // has it may become leader later and commit it.
            Err(
                ClientWriteError::LogEntryDiscarded(_)
                | ClientWriteError::ChangeMembershipError(_)
                | ClientWriteError::PreconditionFailed(_),
            ) => ProposeError::Unknown,
        };
        self.stale.store(true, Ordering::Release);
        drop(self.place.take());
        for submission in submissions {
            submission.failed(error.clone());
        }
    }
}

impl Drop for EntryUnderWay {
    fn drop(&mut self) {
        if self.submissions.is_some() {
            self.stale.store(true, Ordering::Release);
        }
        drop(self.place.take());
        self.feedback.changed.notify_one();
    }
}

/// Responds to the sends of an applied entry on `shared`, where their connections are. Other
/// submissions learn their outcome at once, because services depend on the order.
///
/// Invariant: every submission is completed exactly once. If `shared` shuts down, it drops the
/// tasks, and their submissions end with an unknown outcome.
fn respond_on(shared: &Handle, mut submissions: Vec<UnderWay>, entry: EntryApplied) {
    for other in submissions.extract_if(.., |it| !it.is_send) {
        other.applied(&entry);
    }
    let (entry, mut rest) = (Arc::new(entry), submissions.into_iter());
    while rest.len() > 0 {
        let sends = Vec::from_iter(rest.by_ref().take(sim::threshold(SENDS_PER_TASK, 2)));
        let entry = Arc::clone(&entry);
        sim::count("shared-responses");
        shared.spawn(async move { sends.into_iter().for_each(|send| send.applied(&entry)) });
    }
}
