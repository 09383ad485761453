//! Moves open messages to their group's dead-letter topic.

use std::sync::Arc;

use raftmq_lite::{Place, Txn};
use raftmq_raft::Step;

use super::job::Settled;
use super::owner::Owner;
use super::round::Desk;
use crate::base::request::Refusal;
use crate::features::messaging::receive::Reply;
use crate::features::messaging::receive::dead_letters::{DeadLetters, fits, log_failure};

/// A message that is to become a dead letter.
pub(super) struct Dead {
    pub(super) group: Arc<str>,
    pub(super) name: Arc<str>,
    pub(super) offset: u64,
    /// The request that asks for it, with the place for its trace.
    pub(super) reply: Option<(Reply<Settled>, Option<Place>)>,
}

impl Dead {
    pub(super) fn settle(mut self, outcome: Result<(), Refusal>) -> Dead {
        log_failure(&self.group, &outcome);
        if let Some((reply, place)) = self.reply.take() {
            drop(reply.send(outcome.map(|()| Settled { pop_time: 0, place })));
        }
        self
    }
}

impl Owner {
    /// Stores the first waiting dead letters of one group. After an error the rows are unknown.
    pub(super) async fn store_dead_letters(&self, desk: &mut Desk) -> Result<(), Refusal> {
        let Some(group) = desk.dead.front().map(|it| it.group.clone()) else {
            return Ok(());
        };
        let lites = &self.lites;
        let host = lites.cx.addresses.leader();
        let letters = DeadLetters::open(&lites.subscriptions, &group, &self.topic, host).await;
        let (step, taken) = desk.dead_letter_step(&letters)?;
        if taken.is_empty() {
            return Ok(());
        }
        let total = &lites.shared.dead_letters;
        let stored = letters.store(&self.leadership, step, &lites.cx.stats, total);
        let outcome = stored.await?;
        let settled = Vec::from_iter(taken.into_iter().map(|it| it.settle(outcome.clone())));
        if outcome.is_ok() {
            desk.buried = settled;
        }
        Ok(())
    }
}

impl Desk {
    fn dead_letter_step(
        &mut self,
        letters: &DeadLetters<'_>,
    ) -> Result<(Step, Vec<Dead>), Refusal> {
        let store = self.lites.store(&self.topic);
        let (mut txn, mut step) = (Txn::new(&store, self.now()), Step::default());
        let mut taken = Vec::<Dead>::new();
        let group = letters.group;
        while let Some(parent) = &mut self.parent
            && let Some(next) = self.dead.front().filter(|it| *it.group == *group)
            && taken.iter().all(|it| it.name != next.name)
        {
            let place = parent.place(&mut txn, &next.name, next.offset)?;
            let record = place.and_then(|it| store.queues().copy(it.queue, it.offset));
            let copy = letters.copy(record);
            if copy.as_ref().is_ok_and(|it| !fits(&step, it)) {
                break;
            }
            let Some(dead) = self.dead.pop_front() else {
                break;
            };
            match copy {
                Ok(copy) if parent.write_without(&mut txn, group, &dead.name, dead.offset)? => {
                    step.messages.push(copy);
                    taken.push(dead);
                }
                // It was acknowledged meanwhile.
                Ok(_) => drop(dead.settle(Ok(()))),
                Err(refusal) => drop(dead.settle(Err(refusal))),
            }
        }
        step.writes = txn.into_writes();
        Ok((step, taken))
    }
}
