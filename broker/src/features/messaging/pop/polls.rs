//! Serves the pops and notifications that an owner holds, oldest first.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use raftmq_pop::rows::RETRY_QUEUES;
use raftmq_pop::{Now, Pop, Subscription};
use raftmq_proto::body::TopicConfig;
use raftmq_proto::code::response;
use raftmq_remoting::log_limited;

use super::job::{Poll, Polled};
use super::owner::{Owner, Round};
use super::priority;
use super::source::Stored;
use crate::base::groups::priority_factor;
use crate::base::names::is_of_type;
use crate::base::request::Refusal;
use crate::features::messaging::quota::{Admission, DELAY_MAX, Receiver};

/// Open messages of one subscription, and of all. Beyond them only retries are delivered.
const OPEN_MAX: usize = 500_000;
pub(super) const OPEN_TOTAL_MAX: usize = 4_000_000;
/// Long polls of one subscription.
const HELD_MAX: usize = 32_768;

impl Owner {
    pub(super) fn serve_polls(&mut self, core: &mut Subscription, round: &mut Round, now: Now) {
        if self.held.is_empty() {
            return;
        }
        let state = self.pops.cx.state();
        let topic = match (state.topic(&self.topic), state.group(&self.group)) {
            (Some(topic), Some(group))
                if group.consume_enable
                    && self.pops.subscriptions.may_read(&self.group, &self.topic) =>
            {
                Ok((topic, priority_factor(&group)))
            }
            (Some(_), Some(_)) => {
                let text = format!(
                    "group {} may no longer read topic {}",
                    self.group, self.topic
                );
                Err(Refusal::forbidden(text))
            }
            (None, _) => Err(Refusal::no_topic(&self.topic)),
            (_, None) => Err(Refusal::no_group(&self.group)),
        };
        let mut polls = std::mem::take(&mut self.held);
        polls.retain(|poll| !poll.reply.is_closed());
        let (mut kept, instant) = (VecDeque::with_capacity(polls.len()), Instant::now());
        // Once a poll of all queues has found nothing, only a repeated one can find more.
        let (mut is_drained, mut has_notified) = (false, false);
        // One poll of a user waits for a turn. The others would reserve the same messages.
        let mut throttled = Vec::new();
        while let Some(mut poll) = polls.pop_front() {
            let is_needless = is_drained || (poll.is_notification && has_notified && !poll.is_new);
            let polled = match &topic {
                Err(refusal) => Err(refusal.clone()),
                Ok(_) if poll.is_cancelled => Ok(Polled::default()),
                Ok(_) if is_needless && !poll.is_new => Ok(Polled::default()),
                Ok(_)
                    if throttled.contains(&poll.user)
                        && poll.turn.is_none()
                        && !core.knows_attempt(poll.pop.attempt_id, now) =>
                {
                    Ok(Polled {
                        is_throttled: true,
                        ..Polled::default()
                    })
                }
                Ok((topic, factor)) => {
                    self.serve(core, topic, *factor, &mut poll, polls.len() + 1, now)
                }
            };
            let mut polled = match polled {
                Ok(polled) => polled,
                Err(refusal) => {
                    drop(poll.reply.send(Err(refusal)));
                    continue;
                }
            };
            if !polled.is_throttled {
                poll.turn = None;
            } else {
                poll.until = poll.until.max(poll.arrived + DELAY_MAX);
            }
            let is_over = poll.until <= instant;
            let exhausted = std::mem::take(&mut polled.popped.exhausted);
            round
                .dead
                .extend(exhausted.into_iter().map(|it| (it, None)));
            if polled.is_ready || is_over || poll.is_cancelled {
                has_notified |= poll.is_notification && polled.is_ready;
                round.pops.push((poll, polled));
            } else if kept.len() >= HELD_MAX {
                let text = format!(
                    "group {} has reached its limit of {HELD_MAX} long polls",
                    self.group
                );
                raftmq_remoting::log_limited!(warn, "{text}; split the consumer group");
                let full = Refusal::new(response::POLLING_FULL, text);
                drop(poll.reply.send(Err(full)));
            } else {
                round.continues |= polled.popped.has_advanced;
                is_drained |= !is_needless && !polled.is_throttled && poll.queue_id < 0;
                if poll.turn.is_some() {
                    throttled.push(poll.user.clone());
                }
                poll.is_new = false;
                kept.push_back(poll);
            }
        }
        self.held = kept;
    }

    fn serve(
        &mut self,
        core: &mut Subscription,
        topic: &TopicConfig,
        priority_factor: u64,
        poll: &mut Poll,
        sharers: usize,
        now: Now,
    ) -> Result<Polled, Refusal> {
        self.start_queues(core, topic, poll)?;
        let settings = self.pops.cx.config.pull.get().priority;
        let retries = priority::retries(settings, priority_factor, self.served);
        let retries = retries.filter(|_| is_of_type(topic, "PRIORITY") && !poll.pop.is_orderly);
        let mut ids = self.queues_of(core, poll);
        let first_queue = self.turn;
        if retries.is_some() {
            priority::rank(settings, &mut ids);
        } else if poll.queue_id < 0 && !ids.is_empty() {
            self.turn = (self.turn + 1) % ids.len();
            ids.rotate_left(self.turn);
        }
        let counts = &self.pops.counts;
        let is_full = core.open() >= OPEN_MAX || counts.open.load(Relaxed) >= OPEN_TOTAL_MAX;
        if is_full {
            counts.throttled.fetch_add(1, Relaxed);
            log_limited!(
                warn,
                group = &*self.group,
                topic = &*self.topic,
                "too many unacknowledged messages, so only retries are popped; the limits are \
                 {OPEN_MAX} per subscription and {OPEN_TOTAL_MAX} per broker group"
            );
        }
        let mut pop = Pop {
            sharers,
            is_full,
            retries: retries.unwrap_or_default(),
            retries_by_queue: settings.retries_by_queue,
            ..poll.pop
        };
        let mut source = Stored {
            filter: Some(&poll.filter),
            has_keys: pop.looks_ahead,
            readable: topic.read_queue_nums,
            ..self.stored()
        };
        let mut polled = Polled::default();
        if poll.is_notification {
            (polled.is_ready, polled.popped.has_advanced) =
                core.probe(&ids, &pop, &mut source, now);
            return Ok(polled);
        }
        let (quotas, mut turn) = (&self.pops.subscriptions.quotas, None);
        // A repeated pop was charged already, and has to get all its messages again.
        if quotas.is_on() && !core.knows_attempt(pop.attempt_id, now) {
            let receiver = Receiver {
                user: poll.user.as_deref(),
                group: &self.group,
                topic: &self.topic,
                count: pop.count,
                size: self.record_size,
                until: poll.until.max(poll.arrived + DELAY_MAX),
            };
            match quotas.admit_receive(&receiver, poll.turn.take()) {
                Admission::Unlimited => {}
                Admission::Now(due) => pop.count = turn.insert(due).count(),
                Admission::Later(later) => {
                    (polled.is_throttled, polled.popped.has_advanced) =
                        core.probe(&ids, &pop, &mut source, now);
                    poll.turn = later;
                    // Otherwise every other queue would be preferred only by pops that wait.
                    self.turn = first_queue;
                    return Ok(polled);
                }
            }
        }
        polled.popped = core.pop(&ids, &pop, &mut source, now);
        polled.is_ready = !polled.popped.messages.is_empty();
        let rest = |id: &i32| Some(source.bounds(*id).1.saturating_sub(core.cursor(*id)?));
        let own = ids
            .iter()
            .filter(|id| polled.is_ready && **id < topic.read_queue_nums);
        polled.rest = own.filter_map(rest).sum();
        self.served += u64::from(polled.is_ready);
        if let Some(turn) = turn.filter(|_| polled.is_ready) {
            let messages = &polled.popped.messages;
            let bytes = messages.iter().map(|it| it.record.len()).sum();
            turn.used(messages.len(), bytes);
            self.record_size = bytes / messages.len();
        }
        Ok(polled)
    }

    fn queues_of(&self, core: &Subscription, poll: &Poll) -> Vec<i32> {
        if poll.queue_id >= 0 {
            return vec![poll.queue_id];
        }
        // Remoting consumers pull the first retry topic themselves.
        let is_pulled = |id: &i32| !poll.is_from_front && id / RETRY_QUEUES == 1;
        let mut ids: Vec<_> = core.queue_ids().filter(|id| !is_pulled(id)).collect();
        ids.retain(|id| {
            *id < RETRY_QUEUES
                || self.stored().with(*id, |it, _| {
                    self.pops.subscriptions.may_read(&self.group, it)
                })
        });
        ids
    }
}
