//! The long polls that an owner holds. A round looks only at those whose clients have got work.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use raftmq_lite::{Parent, Txn};

use super::dead_letters::Dead;
use super::job::{Consumer, Poll, Polled};
use super::round::{Desk, Round};
use crate::base::request::Refusal;
use crate::features::messaging::quota::{Admission, DELAY_MAX, Receiver};

/// Between two walks over all polls. A poll ends at most this late.
const WALK_PAUSE: Duration = Duration::from_millis(50);
/// Between two searches for lite topics that are not in memory.
const SEARCH_PAUSE: Duration = Duration::from_millis(10);
/// Exhausted messages that wait for their dead letters. Further ones are reported again.
const EXHAUSTED_MAX: usize = 1024;

pub(super) struct Polls {
    /// Those that no round has looked at.
    fresh: VecDeque<Box<Poll>>,
    /// The others, oldest first. The clients of a wildcard group share the empty ID.
    held: HashMap<Consumer, VecDeque<Box<Poll>>>,
    /// Keys of `held` that may have work.
    woken: HashSet<Consumer>,
    /// The earliest end or turn of a held poll, and when the last walk was.
    due: Option<Instant>,
    walked: Instant,
    /// Groups with a poll that may have work outside of memory, and when it is looked for.
    searching: BTreeSet<Arc<str>>,
    search_at: Instant,
    /// The average record of the last pop under a quota, in bytes.
    record_size: usize,
}

/// What became of a poll.
enum Served {
    Done,
    /// It continues to wait.
    Held(Box<Poll>),
}

fn key_of(poll: &Poll) -> Consumer {
    match poll.is_wildcard {
        true => (poll.consumer.0.clone(), Arc::from("")),
        false => poll.consumer.clone(),
    }
}

impl Polls {
    pub(super) fn new(now: Instant) -> Polls {
        Polls {
            fresh: VecDeque::new(),
            held: HashMap::new(),
            woken: HashSet::new(),
            due: None,
            walked: now,
            searching: BTreeSet::new(),
            search_at: now,
            record_size: 64 * 1024,
        }
    }

    pub(super) fn fresh(&self) -> usize {
        self.fresh.len()
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.held.is_empty()
    }

    pub(super) fn has_client(&self, group: &Arc<str>, client: &Arc<str>) -> bool {
        self.held.contains_key(&(group.clone(), client.clone()))
    }

    pub(super) fn add(&mut self, poll: Box<Poll>) {
        // A repeated poll replaces the first, whose response nobody waits for.
        self.cancel(&poll.consumer, poll.pop.map_or(0, |it| it.attempt_id));
        self.fresh.push_back(poll);
    }

    pub(super) fn cancel(&mut self, consumer: &Consumer, attempt_id: u64) {
        let is_hit = |it: &Poll| {
            it.pop.is_some_and(|pop| pop.attempt_id == attempt_id) && it.consumer == *consumer
        };
        let cancel = |polls: &mut VecDeque<Box<Poll>>| {
            if let Some(poll) = polls
                .iter()
                .position(|it| is_hit(it))
                .and_then(|at| polls.remove(at))
            {
                drop(poll.reply.send(Ok(Polled::default())));
            }
        };
        cancel(&mut self.fresh);
        for key in [consumer.clone(), (consumer.0.clone(), Arc::from(""))] {
            self.held.get_mut(&key).map(cancel);
        }
    }

    pub(super) fn trigger(&mut self, group: &str) {
        let own = self.held.keys().filter(|key| *key.0 == *group);
        self.woken.extend(own.cloned());
    }

    pub(super) fn drain(&mut self) -> impl Iterator<Item = Box<Poll>> {
        self.woken.clear();
        let held = self.held.drain().flat_map(|(_, polls)| polls);
        self.fresh.drain(..).chain(held)
    }

    pub(super) fn next_round(&self) -> Option<Instant> {
        let times = [
            (!self.woken.is_empty()).then(Instant::now),
            self.due.map(|due| due.max(self.walked + WALK_PAUSE)),
            (!self.searching.is_empty()).then_some(self.search_at),
        ];
        times.into_iter().flatten().min()
    }

    fn note_due(&mut self, poll: &Poll) {
        let at = poll
            .turn
            .as_ref()
            .map_or(poll.until, |it| it.at.min(poll.until));
        self.due = Some(self.due.map_or(at, |due| due.min(at)));
    }

    /// Ends the polls whose time is over, and wakes those whose turn has come.
    fn walk(&mut self, now: Instant, round: &mut Round) {
        if self
            .due
            .is_none_or(|due| now < due.max(self.walked + WALK_PAUSE))
        {
            return;
        }
        (self.due, self.walked) = (None, now);
        for (key, mut polls) in std::mem::take(&mut self.held) {
            for _ in 0..polls.len() {
                let Some(poll) = polls.pop_front() else { break };
                let has_turn = poll.turn.as_ref().is_some_and(|it| it.at <= now);
                // The turn of a poll that ends passes to the next one.
                if poll.turn.is_some() && (has_turn || poll.until <= now) {
                    self.woken.insert(key.clone());
                }
                if poll.until <= now && !has_turn {
                    round.polls.push((poll, Polled::default()));
                } else if !poll.reply.is_closed() {
                    self.note_due(&poll);
                    polls.push_back(poll);
                }
            }
            if !polls.is_empty() {
                self.held.insert(key, polls);
            }
        }
    }
}

impl Desk {
    pub(super) fn serve_polls(
        &mut self,
        parent: &mut Parent,
        txn: &mut Txn<'_>,
        round: &mut Round,
    ) -> raftmq_lite::Result<()> {
        let now = Instant::now();
        self.polls.walk(now, round);
        let Polls { held, woken, .. } = &mut self.polls;
        woken.extend(parent.take_woken());
        // The oldest poll first, so that the subscribers of a shared lite topic take turns.
        let waiting = woken
            .drain()
            .filter_map(|it| Some((held.get(&it)?.front()?.arrived, it)));
        let mut waiting = Vec::from_iter(waiting);
        waiting.sort_unstable();
        let is_over = |txn: &Txn<'_>, round: &Round| txn.is_full() && !round.polls.is_empty();
        for (_, key) in waiting {
            let mut polls = self.polls.held.remove(&key).unwrap_or_default();
            while let Some(poll) = polls.pop_front() {
                if is_over(txn, round) {
                    self.polls.woken.insert(key.clone());
                    polls.push_front(poll);
                    break;
                }
                if let Served::Held(poll) = self.serve(parent, txn, poll, round)? {
                    self.polls.note_due(&poll);
                    polls.push_front(poll);
                    break;
                }
            }
            if !polls.is_empty() {
                self.polls.held.insert(key, polls);
            }
        }
        while !is_over(txn, round)
            && let Some(poll) = self.polls.fresh.pop_front()
        {
            if let Err(refusal) = self.open(parent, txn, &poll.consumer.0)? {
                drop(poll.reply.send(Err(refusal)));
            } else if let Served::Held(poll) = self.serve(parent, txn, poll, round)? {
                if poll.until <= now {
                    round.polls.push((poll, Polled::default()));
                } else {
                    self.polls.note_due(&poll);
                    let held = self.polls.held.entry(key_of(&poll));
                    held.or_default().push_back(poll);
                }
            }
        }
        // After the polls, as it may unload what they could have received.
        if now >= self.polls.search_at {
            self.polls.search_at = now + SEARCH_PAUSE;
            for group in std::mem::take(&mut self.polls.searching) {
                if !txn.is_filled(7) {
                    parent.search(txn, &group)?;
                }
                if parent.is_searching(&group) && self.polls.held.keys().any(|it| it.0 == group) {
                    self.polls.searching.insert(group);
                }
            }
        }
        // The search, or a pop that has passed over removed messages, may have found work.
        let Polls { held, woken, .. } = &mut self.polls;
        woken.extend(
            parent
                .take_woken()
                .into_iter()
                .filter(|it| held.contains_key(it)),
        );
        Ok(())
    }

    /// Checked for each delivery, as a permission may be revoked while a poll is held.
    fn may_receive(&self, group: &str) -> Result<(), Refusal> {
        let is_enabled = self.lites.bound(group, &self.topic)?.consume_enable;
        if is_enabled && self.lites.subscriptions.may_read(group, &self.topic) {
            return Ok(());
        }
        let text = format!("group {group} may no longer read topic {}", self.topic);
        Err(Refusal::forbidden(text))
    }

    fn serve(
        &mut self,
        parent: &mut Parent,
        txn: &mut Txn<'_>,
        mut poll: Box<Poll>,
        round: &mut Round,
    ) -> raftmq_lite::Result<Served> {
        let ((group, client), now) = (poll.consumer.clone(), self.now());
        if poll.reply.is_closed() {
            return Ok(Served::Done);
        }
        if let Err(refusal) = self.may_receive(&group) {
            drop(poll.reply.send(Err(refusal)));
            return Ok(Served::Done);
        }
        if parent.is_searching(&group) {
            self.polls.searching.insert(group.clone());
        }
        let has_lost = parent.touch(&group, &client, now);
        let mut polled = Polled {
            is_ready: has_lost || parent.has_ready(&group, &client),
            ..Polled::default()
        };
        if let Some(mut pop) = poll.pop {
            let (quotas, mut turn) = (&self.lites.subscriptions.quotas, None);
            let is_repeated = parent.knows_attempt(&group, &client, pop.attempt_id, now);
            let (earlier, until) = (poll.turn.take(), poll.until.max(poll.arrived + DELAY_MAX));
            // A repeated pop was charged already, and has to get all its messages again.
            if quotas.is_on() && polled.is_ready && !is_repeated {
                let receiver = Receiver {
                    user: poll.user.as_deref(),
                    group: &group,
                    topic: &self.topic,
                    count: pop.count,
                    size: self.polls.record_size,
                    until,
                };
                match quotas.admit_receive(&receiver, earlier) {
                    Admission::Unlimited => {}
                    Admission::Now(due) => pop.count = turn.insert(due).count(),
                    Admission::Later(later) => {
                        (poll.turn, poll.until) = (later, until);
                        return Ok(Served::Held(poll));
                    }
                }
            }
            polled.popped = parent.pop(txn, &group, &client, &pop)?;
            polled.evicted = parent.take_evicted(&group, &client, now);
            let room = EXHAUSTED_MAX.saturating_sub(self.dead.len());
            let exhausted = polled.popped.exhausted.drain(..).take(room);
            self.dead.extend(exhausted.map(|(name, offset)| Dead {
                group: group.clone(),
                name,
                offset,
                reply: None,
            }));
            let messages = &polled.popped.messages;
            polled.is_ready = has_lost || !messages.is_empty();
            if let Some(turn) = turn.filter(|_| !messages.is_empty()) {
                let bytes = messages.iter().map(|it| it.record.len()).sum();
                turn.used(messages.len(), bytes);
                self.polls.record_size = bytes / messages.len();
            }
            if !polled.is_ready && parent.has_ready(&group, &client) {
                self.polls.woken.insert(key_of(&poll));
            }
        }
        if !polled.is_ready {
            return Ok(Served::Held(poll));
        }
        round.polls.push((poll, polled));
        Ok(Served::Done)
    }
}
