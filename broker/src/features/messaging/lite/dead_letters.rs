//! Moves open messages to their group's dead-letter topic.
//!
//! Invariant: a dead letter and the cursor without its message are one step, so the message is in
//! exactly one place. The step is apart from the round's, as a full disk rejects only this one.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use raftmq_lite::{Place, Txn};
use raftmq_proto::message::name;
use raftmq_raft::{ProposeError, Step};
use raftmq_remoting::log_limited;

use super::job::{Reply, Settled};
use super::owner::Owner;
use super::round::Desk;
use crate::base::request::Refusal;
use crate::features::messaging::pop::{dead_letter, ensure_dead_letter_topic, failure};

/// A step takes no further message after this many, or this many bytes.
const STEP_MESSAGES_MAX: usize = 64;
const STEP_BYTES_MAX: usize = 128 * 1024;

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
        if let Err(Refusal { remark, .. }) = &outcome {
            let group = &*self.group;
            log_limited!(
                warn,
                group,
                remark,
                "cannot store a dead letter; the message stays unacknowledged"
            );
        }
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
        let (lites, topic) = (&self.lites, Arc::<str>::from(name::dlq_topic(&group)));
        let created = ensure_dead_letter_topic(&lites.subscriptions, &topic).await;
        let (step, taken) = desk.dead_letter_step(&group, &topic, &created)?;
        if taken.is_empty() {
            return Ok(());
        }
        let outcome = match self.leadership.apply(step).await {
            Err(error @ (ProposeError::Unknown | ProposeError::Closed)) => {
                return Err(failure(&error));
            }
            outcome => outcome.map(drop).map_err(|error| failure(&error)),
        };
        let settled = Vec::from_iter(taken.into_iter().map(|it| it.settle(outcome.clone())));
        if outcome.is_ok() {
            let count = u32::try_from(settled.len()).unwrap_or(0);
            lites.stats.put(&topic, count);
            if let Some(counters) = lites.stats.rocketmq() {
                counters.dead_lettered(&group, &self.topic, count);
            }
            lites.shared.dead_letters.fetch_add(count.into(), Relaxed);
            desk.buried = settled;
        }
        Ok(())
    }
}

impl Desk {
    fn dead_letter_step(
        &mut self,
        group: &str,
        topic: &Arc<str>,
        created: &Result<(), Refusal>,
    ) -> Result<(Step, Vec<Dead>), Refusal> {
        let store = self.lites.store(&self.topic);
        let (mut txn, mut step) = (Txn::new(&store, self.now()), Step::default());
        let (mut taken, mut bytes) = (Vec::<Dead>::new(), 0);
        while let Some(parent) = &mut self.parent
            && let Some(next) = self.dead.front().filter(|it| *it.group == *group)
            && taken.len() < STEP_MESSAGES_MAX
            && taken.iter().all(|it| it.name != next.name)
        {
            let place = parent.place(&mut txn, &next.name, next.offset)?;
            let record = place.and_then(|it| store.queues().copy(it.queue, it.offset));
            let host = self.lites.addresses.leader();
            let copy =
                (created.clone()).and_then(|()| dead_letter(record, &self.topic, topic, host));
            let size = copy.as_ref().map_or(0, |it| it.records.len());
            if bytes > 0 && bytes + size > STEP_BYTES_MAX {
                break;
            }
            let Some(dead) = self.dead.pop_front() else {
                break;
            };
            match copy {
                Ok(copy) if parent.write_without(&mut txn, group, &dead.name, dead.offset)? => {
                    bytes += size;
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
