//! Members exchange their counters, so that a new leader, and a member that has restarted, know the sums of the last day.
//!
//! Each member regularly asks the others for the messages that they delivered to consumers, and keeps the answers: these counts
//! outlive the member that made them. A member that has started asks for everything once: the counts of stored messages, which are
//! the same on all members, and its own counts of delivered messages from before the restart, which the others have kept. The sums
//! begin at 0 only if all members stop at the same time.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use raftmq_proto::code::response;
use raftmq_proto::frame::RemotingCommand;
use raftmq_raft::Group;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use super::spans::{Count, History, Span};
use super::{Key, NAMES_MAX, Stats};
use crate::base::time::now_ms;
use crate::features::cluster::peers::Peers;

/// Time between two rounds of questions.
const PERIOD: Duration = Duration::from_secs(10);
/// The same while this member does not have the counts from before its start.
const PERIOD_NEW: Duration = Duration::from_secs(1);
/// A member that has not got the counts from before its start within this time goes on without them.
const LEARN_WITHIN: Duration = Duration::from_secs(30);
/// How long this member may take to apply what another one had applied when it answered.
const APPLY_WITHIN: Duration = Duration::from_secs(10);
const LOOK_AGAIN: Duration = Duration::from_millis(5);
/// Most counters of each kind in an answer, the busiest ones. A counter takes some hundred bytes, and up
/// to 1 KB when everything is asked for.
const NAMES_TOLD: usize = 2000;

/// The counts of one counter by slot, for each span of time: messages, bytes and calls.
type Slots = [Vec<(i64, [u64; 3])>; 3];

/// A member's answer to the question for its counters.
#[derive(Debug, Default, Serialize, Deserialize)]
struct CounterReport {
    member: u64,
    /// The answering member's clock, in ms since 1970.
    at_ms: i64,
    /// Whether the answering member has the counts from before its start.
    is_whole: bool,
    /// Index of the last entry that the answering member had applied.
    applied: u64,
    /// Counters of stored messages, which are the same on all members. Empty unless everything was asked for.
    stored: Vec<(Key, Slots)>,
    /// All other counters, each with the member that counted. These are the answering member's own and, if everything
    /// was asked for, those that it has from the others.
    answered: Vec<(u64, Key, Slots)>,
}

/// The other members' counters, as those members last reported them.
#[derive(Debug, Default)]
pub(super) struct PeerCounters {
    is_whole: bool,
    members: HashMap<u64, HashMap<Key, History>>,
}

impl PeerCounters {
    /// The sum of a counter over all other members. `of` picks the span of time.
    pub(super) fn sum(&self, key: &Key, of: impl Fn(&History) -> Count) -> Count {
        let mut sum = Count::default();
        for known in self.members.values() {
            if let Some(history) = known.get(key) {
                sum += of(history);
            }
        }
        sum
    }

    fn keep(&mut self, now_ms: i64) {
        for known in self.members.values_mut() {
            known.retain(|_, history| !history.is_over(now_ms));
        }
    }
}

fn pack(slots: [Vec<(i64, Count)>; 3]) -> Slots {
    slots.map(|slots| {
        let pack = |(slot, count): (i64, Count)| (slot, [count.messages, count.bytes, count.calls]);
        slots.into_iter().map(pack).collect()
    })
}

fn unpack(slots: Slots) -> [Vec<(i64, Count)>; 3] {
    slots.map(|slots| {
        let unpack = |(slot, [messages, bytes, calls]): (i64, [u64; 3])| {
            let count = Count {
                messages,
                bytes,
                calls,
            };
            (slot, count)
        };
        slots.into_iter().map(unpack).collect()
    })
}

/// The counters with the most messages, [`NAMES_TOLD`] at most.
fn busiest<T>(mut all: Vec<(u64, T)>) -> impl Iterator<Item = T> {
    all.sort_unstable_by_key(|(messages, _)| std::cmp::Reverse(*messages));
    all.truncate(NAMES_TOLD);
    all.into_iter().map(|(_, told)| told)
}

impl Stats {
    /// Answers another member's question for counters. The key of the question is the time up to which that member has all
    /// counts, in ms since 1970; 0 asks for everything.
    pub(crate) fn tell(&self, group: &Group, request: &RemotingCommand) -> RemotingCommand {
        let since = request.ext_fields.get("statsKey");
        let since_ms = since.and_then(|since| since.parse().ok()).unwrap_or(0);
        let applied = group.store().state.applied().map_or(0, |id| id.index);
        let share = self.share(group.self_id(), applied, since_ms, now_ms());
        match serde_json::to_vec(&share) {
            Ok(json) => RemotingCommand::success().with_body(json),
            Err(error) => RemotingCommand::failure(response::SYSTEM_ERROR, error.to_string()),
        }
    }

    fn share(&self, member: u64, applied: u64, since_ms: i64, now_ms: i64) -> CounterReport {
        let everything = since_ms <= 0;
        let (mut stored, mut answered) = (Vec::new(), Vec::new());
        for (key, counter) in self.counters() {
            let noted = counter.noted(now_ms);
            let slots = noted.history.since(since_ms);
            if slots.iter().all(Vec::is_empty) {
                continue;
            }
            let busy = noted.history.within(Span::Day, now_ms).messages;
            match key.is_stored() {
                true if everything => stored.push((busy, (key, pack(slots)))),
                true => {}
                false => answered.push((busy, (member, key, pack(slots)))),
            }
        }
        let heard = self.heard.lock();
        if everything {
            for (member, known) in &heard.members {
                for (key, history) in known {
                    let busy = history.within(Span::Day, now_ms).messages;
                    let slots = pack(history.since(since_ms));
                    answered.push((busy, (*member, key.clone(), slots)));
                }
            }
        }
        CounterReport {
            member,
            at_ms: now_ms,
            is_whole: heard.is_whole,
            applied,
            stored: busiest(stored).collect(),
            answered: busiest(answered).collect(),
        }
    }

    /// Keeps the counters that another member reports of itself. A report without the counts from before that member's
    /// start is ignored: this member knows more already.
    fn hear(&self, share: CounterReport) {
        if !share.is_whole {
            return;
        }
        let mut heard = self.heard.lock();
        let known = heard.members.entry(share.member).or_default();
        for (member, key, slots) in share.answered {
            let has_room = known.len() < NAMES_MAX || known.contains_key(&key);
            if member == share.member && has_room {
                known.entry(key).or_default().replace(&unpack(slots));
            }
        }
    }

    /// Takes over the counts from before this member's start, as another member has them. The other member's counts of stored messages
    /// include those since the start, so they replace this member's.
    fn learn(&self, own: u64, share: CounterReport, now_ms: i64) {
        for (key, slots) in share.stored {
            let Some(counter) = self.counter(&key) else {
                continue;
            };
            let mut noted = counter.noted(now_ms);
            noted.history = History::default();
            noted.history.replace(&unpack(slots));
        }
        let mut heard = self.heard.lock();
        for (member, key, slots) in share.answered {
            let slots = unpack(slots);
            match member == own {
                true => {
                    if let Some(counter) = self.counter(&key) {
                        counter.noted(now_ms).history.merge(&slots);
                    }
                }
                false => {
                    let known = heard.members.entry(member).or_default();
                    known.entry(key).or_default().replace(&slots);
                }
            }
        }
        heard.is_whole = true;
    }

    /// Asks the other members for their counters for as long as this member runs: regularly, and at once when the leader changes.
    pub(crate) async fn run_sharing(self: Arc<Self>, group: Group) {
        let started = Instant::now();
        let mut role = group.role();
        let mut known = BTreeSet::new();
        let mut since_ms = 0;
        loop {
            let is_whole = self.heard.lock().is_whole;
            let from_ms = if is_whole { since_ms } else { 0 };
            let mut shares: Vec<CounterReport> = Peers(&group).counters(from_ms).await;
            // If other members answer than the last time, the next question is for everything: a member that
            // did not answer lately has more to report.
            let answering: BTreeSet<u64> = shares.iter().map(|share| share.member).collect();
            let oldest_ms = shares.iter().map(|share| share.at_ms).min();
            since_ms = match answering == known {
                true => oldest_ms.unwrap_or(0),
                false => 0,
            };
            known = answering;
            if !is_whole {
                shares.sort_unstable_by_key(|share| (share.is_whole, share.applied));
                let all_are_new = shares.len() >= group.others_with_clients().len();
                if let Some(best) = shares.pop().filter(|best| best.is_whole) {
                    if has_applied(&group, best.applied).await {
                        self.learn(group.self_id(), best, now_ms());
                    }
                } else if all_are_new || started.elapsed() > LEARN_WITHIN {
                    self.heard.lock().is_whole = true;
                }
            }
            for share in shares {
                self.hear(share);
            }
            self.heard.lock().keep(now_ms());
            let period = match self.heard.lock().is_whole {
                true => PERIOD,
                false => PERIOD_NEW,
            };
            let leader = role.borrow_and_update().leader;
            let changed = role.wait_for(|role| role.leader.is_some() && role.leader != leader);
            if matches!(timeout(period, changed).await, Ok(Err(_))) {
                return;
            }
        }
    }
}

/// Waits until this member has applied an entry.
async fn has_applied(group: &Group, index: u64) -> bool {
    let state = &group.store().state;
    let applied = async {
        while state.applied().is_none_or(|id| id.index < index) {
            sleep(LOOK_AGAIN).await;
        }
    };
    timeout(APPLY_WITHIN, applied).await.is_ok()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raftmq_store::Arrival;

    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    fn store(members: &[&Stats], count: u64) {
        let arrival = Arrival {
            topic: "T".into(),
            queue_id: 0,
            first: 0,
            queue_offset_end: count,
            tags_codes: Vec::new(),
            bytes: 10 * count,
        };
        for member in members {
            member.stored(std::slice::from_ref(&arrival));
        }
    }

    fn get(member: &Stats, count: usize) {
        let records = vec![Bytes::from_static(b"record"); count];
        member.found(&"G".into(), &"T".into(), &records);
    }

    fn day(member: &Stats, key: &Key, now_ms: i64) -> u64 {
        member.sum(key, Span::Day, now_ms).messages
    }

    /// A member's answer, encoded and decoded as over the wire.
    fn tell(from: &Stats, member: u64, since_ms: i64, now_ms: i64) -> CounterReport {
        let share = from.share(member, 0, since_ms, now_ms);
        serde_json::from_slice(&serde_json::to_vec(&share).unwrap()).unwrap()
    }

    #[test]
    fn the_days_sums_outlive_the_members_that_counted() {
        let members = [Stats::default(), Stats::default()];
        let [first, second] = &members;
        for member in &members {
            member.heard.lock().is_whole = true;
        }
        let (put, got) = (Key::Topic("T".into()), Key::Group("G".into(), "T".into()));
        let mut now = 1_000 * HOUR_MS;
        store(&[first, second], 100);
        get(first, 30);
        get(second, 5);
        second.hear(tell(first, 0, 0, now));
        assert_eq!((day(second, &put, now), day(second, &got, now)), (100, 35));

        // The first member restarts, and answers consumers before it has its earlier counts.
        now += HOUR_MS;
        let again = Stats::default();
        store(&[&again, second], 10);
        get(&again, 4);
        second.hear(tell(&again, 0, 0, now));
        assert_eq!((day(second, &put, now), day(second, &got, now)), (110, 35));
        again.learn(0, tell(second, 1, 0, now), now);
        assert_eq!((day(&again, &put, now), day(&again, &got, now)), (110, 39));
        second.hear(tell(&again, 0, now, now));
        assert_eq!(day(second, &got, now), 39);
        // What was told twice counts once.
        second.hear(tell(&again, 0, 0, now));
        assert_eq!(day(second, &got, now), 39);

        now += 24 * HOUR_MS;
        assert_eq!((day(&again, &put, now), day(&again, &got, now)), (0, 0));
    }
}
