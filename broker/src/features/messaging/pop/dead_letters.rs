//! Moves open messages to their group's dead-letter topic.

use std::collections::BTreeMap;

use raftmq_pop::Subscription;
use raftmq_raft::Step;

use super::owner::Owner;
use crate::base::request::Refusal;
use crate::features::messaging::receive::Reply;
use crate::features::messaging::receive::dead_letters::{DeadLetters, fits, log_failure};

/// Queue and offset.
pub(super) type Place = (i32, u64);

impl Owner {
    /// True if a message was closed. An error means that the rows are unknown.
    pub(super) async fn store_dead_letters(
        &mut self,
        core: &mut Subscription,
        dead: Vec<(Place, Option<Reply<()>>)>,
    ) -> Result<bool, Refusal> {
        let mut waiting = BTreeMap::<_, Vec<_>>::new();
        for (place, reply) in dead {
            waiting.entry(place).or_default().extend(reply);
        }
        let pops = &self.pops;
        let host = pops.cx.addresses.leader();
        let letters = DeadLetters::open(&pops.subscriptions, &self.group, &self.topic, host).await;
        let mut has_closed = false;
        while !waiting.is_empty() {
            let (mut step, mut places, mut replies) = (Step::default(), Vec::new(), Vec::new());
            while let Some(next) = waiting.first_entry() {
                let (queue, offset) = *next.key();
                if !core.is_open(queue, offset) {
                    // Acknowledged in the step before.
                    self.settle(next.remove(), &Ok(()));
                    continue;
                }
                match letters.copy(self.stored().copy(queue, offset)) {
                    Ok(copy) if !fits(&step, &copy) => break,
                    Ok(copy) => {
                        step.messages.push(copy);
                        places.push((queue, offset));
                        replies.extend(next.remove());
                    }
                    Err(refusal) => self.settle(next.remove(), &Err(refusal)),
                }
            }
            if places.is_empty() {
                continue;
            }
            step.writes = core.writes_without(&places, self.now());
            let total = &pops.counts.dead_letters;
            let stored = letters.store(&self.leadership, step, &pops.cx.stats, total);
            let outcome = stored.await?;
            if outcome.is_ok() {
                core.closed(&places);
                has_closed = true;
            }
            self.settle(replies, &outcome);
        }
        Ok(has_closed)
    }

    fn settle(&self, replies: Vec<Reply<()>>, outcome: &Result<(), Refusal>) {
        log_failure(&self.group, outcome);
        for reply in replies {
            drop(reply.send(outcome.clone()));
        }
    }
}
