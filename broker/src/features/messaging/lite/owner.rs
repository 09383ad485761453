//! The task that owns a parent's rows on the leader.
//!
//! It responds only once [`Leadership::settle`] has succeeded.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use raftmq_raft::{Decision, Unsettled};
use raftmq_remoting::log_limited;
use tokio::sync::mpsc;
use tokio::time::{sleep, sleep_until};

use super::job::Job;
use super::round::{Desk, Round};
use super::{Lites, Mailbox, RETRY_PAUSE, Status};
use crate::base::request::Refusal;
use crate::base::runtime::spawn_blocking;
use crate::features::cluster::leader::Leadership;
use crate::features::messaging::receive::failure;

/// Jobs that have left the mailbox and wait for a step.
const TAKEN_MAX: usize = 4096;
/// Without a waiting consumer, new messages are gathered for this long, and share a step.
const GATHER: Duration = Duration::from_millis(20);

pub(super) struct Owner {
    pub(super) lites: Arc<Lites>,
    pub(super) leadership: Leadership,
    pub(super) topic: Arc<str>,
    pub(super) mailbox: Arc<Mailbox>,
    pub(super) inbox: mpsc::Receiver<Job>,
}

impl Owner {
    pub(super) async fn run(mut self) {
        let lites = Arc::clone(&self.lites);
        let mut desk = Box::new(Desk::new(Arc::clone(&lites), Arc::clone(&self.topic)));
        let mut deletions = lites.offsets.cursor_deletions();
        // Reservations of names, which end when the log is indexed up to this position.
        let (mut reserved, mut reserved_until) = (Vec::new(), 0);
        loop {
            while desk.waiting() < TAKEN_MAX
                && let Ok(job) = self.inbox.try_recv()
            {
                desk.add(job);
            }
            let no_deletion = lites.offsets.keep_cursors().await;
            if let Err(refusal) = lites.parent(&self.topic) {
                desk.fail(&refusal);
                if lites.retire(&self.topic) {
                    // Jobs that are still in the mailbox start over.
                    return;
                }
            }
            if reserved.is_empty() {
                reserved = self.mailbox.unindexed.take(desk.now().wall_ms);
                reserved_until = lites.cx.state().applied_position();
            }
            let may_be_deleted = deletions.borrow_and_update().has_changed();
            // Rows and records may have to be read from the disk.
            let decided = spawn_blocking(move || (desk.decide(may_be_deleted), desk));
            let Ok((round, back)) = decided.await else {
                // A panic. The parent's requests fail, and the next one starts another owner.
                return self.abandon();
            };
            desk = back;
            lites.shared.round_ended.notify_one();
            let outcome = self.conclude(&mut desk, round).await;
            drop(no_deletion);
            let next = match outcome {
                Ok(()) => desk.next_round(),
                // Memory is ahead of the rows, so they are read again.
                Err(refusal) => {
                    if !refusal.ask_leader {
                        let topic = &*self.topic;
                        log_limited!(
                            warn,
                            topic,
                            refusal.remark,
                            "cannot serve the lite topics of a parent topic"
                        );
                    }
                    desk.fail(&refusal);
                    self.mailbox.status.lock().fault = Some(refusal.remark);
                    sleep(RETRY_PAUSE).await;
                    continue;
                }
            };
            if (desk.parent.as_ref()).is_some_and(|it| it.indexed() >= reserved_until) {
                reserved.clear();
            }
            self.wait(&mut desk, next).await;
        }
    }

    async fn wait(&mut self, desk: &mut Desk, next: Instant) {
        if next <= Instant::now() {
            return;
        }
        let (wake, gathers) = (&self.mailbox.wake, !desk.polls.is_waiting());
        let woken = async {
            wake.notified().await;
            if gathers {
                sleep(GATHER).await;
            }
        };
        tokio::select! {
            biased;
            Some(job) = self.inbox.recv(), if desk.waiting() < TAKEN_MAX => desk.add(job),
            () = woken => {}
            () = sleep_until(next.into()) => {}
        }
    }

    /// Applies a round's rows, and responds.
    async fn conclude(&self, desk: &mut Desk, mut round: Round) -> Result<(), Refusal> {
        match self.settle(&mut round).await {
            Ok(true) => {}
            Ok(false) => {
                round.reject(&Refusal::deposed());
                return Ok(());
            }
            Err(refusal) => {
                round.reject(&refusal);
                return Err(refusal);
            }
        }
        self.publish(desk.status());
        round.respond(desk);
        self.store_dead_letters(desk).await
    }

    /// False if this leader is not confirmed. Memory then still equals the rows.
    async fn settle(&self, round: &mut Round) -> Result<bool, Refusal> {
        let skipped = std::mem::take(&mut round.skipped);
        self.lites.shared.skips.report(&self.topic, skipped).await?;
        let decision = Decision {
            writes: round.writes.take().transpose()?.unwrap_or_default(),
            step_bytes_max: usize::MAX,
            needs_confirmation: round.needs_confirmation(),
        };
        match self.leadership.settle(decision).await {
            Ok(()) => Ok(true),
            Err(Unsettled::Unconfirmed) => Ok(false),
            Err(Unsettled::Failed(error)) => Err(failure(&error)),
        }
    }

    /// Replaces the parent's status, and its share of the totals.
    fn publish(&self, new: Status) {
        let (shared, after) = (&self.lites.shared, new.counts);
        let before = std::mem::replace(&mut *self.mailbox.status.lock(), new).counts;
        let topics = after.lite_topics.wrapping_sub(before.lite_topics);
        shared.lite_topics.fetch_add(topics, Relaxed);
        let subscriptions = after.subscriptions.wrapping_sub(before.subscriptions);
        shared.subscriptions.fetch_add(subscriptions, Relaxed);
    }

    fn abandon(&self) {
        if let Some(owners) = &mut *self.lites.shared.owners.write() {
            (owners.mailboxes).retain(|_, it| !Arc::ptr_eq(it, &self.mailbox));
        }
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.publish(Status::default());
    }
}
