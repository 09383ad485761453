//! Counts the messages that are stored and delivered: totals, averages of the last seconds and minutes, and sums of the last minute, hour
//! and day by topic and consumer group. RocketMQ: `BrokerStatsManager`, `StoreStatsService`.
//!
//! Stored messages are counted when they are applied. All members apply the same, so a new leader has the same figures as the one before.
//! Delivered messages are counted by the member that answers the consumer, and the members exchange these counts ([`share`]).

pub(crate) mod rocketmq;
pub(crate) mod share;
pub(crate) mod spans;

use std::collections::{HashMap, VecDeque};
use std::hash::Hash;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard, RwLock};
use raftmq_proto::message::name;
use raftmq_remoting::LogLimit;
use raftmq_store::DurationCounts;
use raftmq_store::state::Arrival;

use crate::base::counters::{Requests, Timed};
use crate::base::latencies::Latencies;
use crate::base::time::now_ms;
use crate::config::rocketmq_metrics::RocketMqMetrics;
use rocketmq::RocketMqCounters;
use serde::{Deserialize, Serialize};
use share::PeerCounters;
use spans::{Count, History, Span};

/// Averages cover at most this many samples, one a second.
const SAMPLES_MAX: usize = 601;
/// Most topics, and most pairs of group and topic, that have a counter of their own. Others count in the totals only.
const NAMES_MAX: usize = 20_000;
/// The durations of sends cover the last minute, give or take this period.
const SENDS_PERIOD: Duration = Duration::from_secs(10);
const SENDS_SAMPLES: usize = 6;
/// Periods of the three averages in the broker's runtime information.
const WINDOWS: [Duration; 3] = [
    Duration::from_secs(10),
    Duration::from_secs(60),
    Duration::from_secs(600),
];

/// A consumer group and a topic that it consumes.
pub(crate) type GroupTopic = (Arc<str>, Arc<str>);

/// All counters of a member.
#[derive(Debug, Default)]
pub(crate) struct Stats {
    pub(crate) requests: Arc<Requests>,
    rocketmq: OnceLock<RocketMqCounters>,
    /// Messages that this member, as the leader, has stored in their own queues.
    put: AtomicU64,
    put_failed: AtomicU64,
    /// Pulls that found messages, and those that found none.
    found: AtomicU64,
    missed: AtomicU64,
    /// Messages that all members of the group have stored for consumers.
    stored: Arc<Counter>,
    /// Messages that this member handed to consumers.
    got: Arc<Counter>,
    topics: Counters<Arc<str>>,
    groups: Counters<GroupTopic>,
    /// Messages that consumers gave back.
    backs: Counters<GroupTopic>,
    heard: Mutex<PeerCounters>,
    samples: Mutex<VecDeque<(Instant, Totals)>>,
    /// Durations of sends as they were at the last samples, oldest first, [`SENDS_PERIOD`] apart.
    sends: Mutex<VecDeque<(Instant, DurationCounts)>>,
}

/// The name of a counter that members exchange.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Key {
    /// Messages stored for consumers.
    Stored,
    /// Messages stored in a topic, also in one where they only wait.
    Topic(String),
    /// Messages handed to consumers.
    Got,
    /// Messages handed to a group from a topic.
    Group(String, String),
    /// Messages that a group gave back, and the topic that it had them from.
    Back(String, String),
}

impl Key {
    /// Whether the counter counts messages as they are applied, so that it is the same on all members.
    fn is_stored(&self) -> bool {
        matches!(self, Key::Stored | Key::Topic(_))
    }
}

/// Counts messages, their bytes and calls. Counting costs three relaxed additions; the history is
/// brought up to date once a second and by readers.
#[derive(Debug, Default)]
struct Counter {
    messages: AtomicU64,
    bytes: AtomicU64,
    calls: AtomicU64,
    history: Mutex<Noted>,
}

#[derive(Debug, Default)]
struct Noted {
    /// The counter's value when the history was last brought up to date.
    upto: Count,
    history: History,
}

/// Counters by name.
#[derive(Debug)]
struct Counters<K>(RwLock<HashMap<K, Arc<Counter>>>);

/// Totals since the start of the process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    /// Messages that this member, as the leader, has stored in their own queues.
    pub(crate) put: u64,
    /// Refused sends, without those that their clients may repeat at once (`SERVICE_NOT_AVAILABLE`).
    pub(crate) put_failed: u64,
    /// Pulls that found messages.
    pub(crate) found: u64,
    /// Pulls that found no message.
    pub(crate) missed: u64,
    /// Messages that the group has stored for consumers, whichever member led. Delayed messages and half
    /// messages count once they are in their own queue.
    pub(crate) stored: u64,
    /// Bytes of the records counted in `stored`.
    pub(crate) stored_bytes: u64,
    /// Messages handed to consumers.
    pub(crate) transferred: u64,
    /// Bytes of the records counted in `transferred`.
    pub(crate) transferred_bytes: u64,
}

/// Messages counted by all members yesterday and today, in whole hours. A day begins at midnight by this machine's clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Days {
    pub(crate) yesterday: u64,
    pub(crate) today: u64,
}

impl Counter {
    fn add(&self, count: Count) {
        self.messages.fetch_add(count.messages, Relaxed);
        self.bytes.fetch_add(count.bytes, Relaxed);
        self.calls.fetch_add(count.calls, Relaxed);
    }

    fn total(&self) -> Count {
        Count {
            messages: self.messages.load(Relaxed),
            bytes: self.bytes.load(Relaxed),
            calls: self.calls.load(Relaxed),
        }
    }

    /// Brings the history up to date, and returns it.
    fn noted(&self, now_ms: i64) -> MutexGuard<'_, Noted> {
        let mut noted = self.history.lock();
        let total = self.total();
        let new = Count {
            messages: total.messages - noted.upto.messages,
            bytes: total.bytes - noted.upto.bytes,
            calls: total.calls - noted.upto.calls,
        };
        if new != Count::default() {
            noted.upto = total;
            noted.history.add(now_ms, new);
        }
        noted
    }
}

impl<K> Default for Counters<K> {
    fn default() -> Self {
        Counters(RwLock::default())
    }
}

impl<K: Eq + Hash + Clone> Counters<K> {
    fn add(&self, name: &K, count: Count) {
        if let Some(counter) = self.0.read().get(name) {
            return counter.add(count);
        }
        let mut counters = self.0.write();
        if counters.len() < NAMES_MAX || counters.contains_key(name) {
            counters.entry(name.clone()).or_default().add(count);
            return;
        }
        drop(counters);
        static WARNING: LogLimit = LogLimit::new(1);
        if WARNING.admit(Instant::now()).is_some() {
            tracing::warn!(
                "limit reached for statistics: {NAMES_MAX} names; further topics and groups are \
                 counted in the totals only"
            );
        }
    }

    fn all(&self) -> Vec<(K, Arc<Counter>)> {
        let counters = self.0.read();
        let all = counters.iter();
        all.map(|(name, counter)| (name.clone(), Arc::clone(counter)))
            .collect()
    }

    /// The counter of a name, made if there is room.
    fn get_or_new(&self, name: K) -> Option<Arc<Counter>> {
        let mut counters = self.0.write();
        if counters.len() >= NAMES_MAX && !counters.contains_key(&name) {
            return None;
        }
        Some(Arc::clone(counters.entry(name).or_default()))
    }

    fn get(&self, name: &K) -> Option<Arc<Counter>> {
        self.0.read().get(name).cloned()
    }

    fn totals(&self) -> Vec<(K, [u64; 2])> {
        let totals = self.all().into_iter().map(|(name, counter)| {
            let total = counter.total();
            (name, [total.messages, total.bytes])
        });
        totals.collect()
    }

    /// Brings all histories up to date.
    fn note(&self, now_ms: i64) {
        for (_, counter) in self.all() {
            drop(counter.noted(now_ms));
        }
    }
}

impl Stats {
    /// Starts counting for the `rocketmq_*` metrics.
    pub(crate) fn enable_rocketmq(&self, config: &RocketMqMetrics) {
        let latencies = &self.requests.latencies;
        latencies.get_or_init(|| Latencies::new(config.limit));
        self.rocketmq
            .get_or_init(|| RocketMqCounters::new(config.clone()));
    }

    /// The counters of the `rocketmq_*` metrics, if these are configured.
    pub(crate) fn rocketmq(&self) -> Option<&RocketMqCounters> {
        self.rocketmq.get()
    }

    /// Counts messages that this member, as the leader, has stored. Those that wait under a system topic do not count yet.
    pub(crate) fn put(&self, topic: &str, count: u32) {
        if !name::PENDING_TOPICS.contains(&topic) {
            self.put.fetch_add(count.into(), Relaxed);
        }
    }

    /// Counts a refused send.
    pub(crate) fn put_failed(&self) {
        self.put_failed.fetch_add(1, Relaxed);
    }

    /// Counts messages that were applied. Runs on the apply task, and takes some 10 ns for each queue that got messages.
    pub(crate) fn stored(&self, arrivals: &[Arrival]) {
        for arrival in arrivals {
            let count = Count {
                messages: arrival.queue_offset_end - arrival.first,
                bytes: arrival.bytes,
                calls: arrival.queue_offset_end - arrival.first,
            };
            self.topics.add(&arrival.topic, count);
            if !name::PENDING_TOPICS.contains(&&*arrival.topic) {
                self.stored.add(count);
            }
        }
    }

    /// Counts a pull that found messages.
    pub(crate) fn found(&self, group: &Arc<str>, topic: &Arc<str>, records: &[Bytes]) {
        let names = (Arc::clone(group), Arc::clone(topic));
        self.delivered(&names, records);
        if let Some(counters) = self.rocketmq() {
            counters.pulled(&names, records);
        }
    }

    /// Counts a pop that found messages.
    pub(crate) fn popped(&self, group: &Arc<str>, topic: &Arc<str>, records: &[Bytes]) {
        let names = (Arc::clone(group), Arc::clone(topic));
        self.delivered(&names, records);
        if let Some(counters) = self.rocketmq() {
            counters.popped(&names, records);
        }
    }

    fn delivered(&self, names: &GroupTopic, records: &[Bytes]) {
        let count = Count {
            messages: records.len() as u64,
            bytes: records.iter().map(|record| record.len() as u64).sum(),
            calls: 1,
        };
        self.found.fetch_add(1, Relaxed);
        self.got.add(count);
        self.groups.add(names, count);
    }

    /// Counts a pull that found nothing.
    pub(crate) fn missed(&self) {
        self.missed.fetch_add(1, Relaxed);
    }

    /// Counts a message that a consumer gave back.
    pub(crate) fn given_back(&self, group: &str, topic: &str, bytes: usize) {
        let count = Count {
            messages: 1,
            bytes: bytes as u64,
            calls: 1,
        };
        self.backs.add(&(group.into(), topic.into()), count);
    }

    /// The totals so far.
    pub(crate) fn totals(&self) -> Totals {
        let (stored, got) = (self.stored.total(), self.got.total());
        Totals {
            put: self.put.load(Relaxed),
            put_failed: self.put_failed.load(Relaxed),
            found: self.found.load(Relaxed),
            missed: self.missed.load(Relaxed),
            stored: stored.messages,
            stored_bytes: stored.bytes,
            transferred: got.messages,
            transferred_bytes: got.bytes,
        }
    }

    /// Messages and bytes stored in each topic.
    pub(crate) fn topic_totals(&self) -> Vec<(Arc<str>, [u64; 2])> {
        self.topics.totals()
    }

    /// Messages and bytes handed to each consumer group from each topic.
    pub(crate) fn group_totals(&self) -> Vec<(GroupTopic, [u64; 2])> {
        self.groups.totals()
    }

    /// Takes a sample; to be called once a second.
    pub(crate) fn sample(&self, now: Instant, now_ms: i64) {
        {
            let mut samples = self.samples.lock();
            if samples.len() >= SAMPLES_MAX {
                samples.pop_front();
            }
            samples.push_back((now, self.totals()));
        }
        {
            let mut sends = self.sends.lock();
            let last = sends.back().map(|(at, _)| *at);
            if last.is_none_or(|last| now.saturating_duration_since(last) >= SENDS_PERIOD) {
                if sends.len() >= SENDS_SAMPLES {
                    sends.pop_front();
                }
                sends.push_back((now, self.requests.durations(Timed::SendStored)));
            }
        }
        drop((self.stored.noted(now_ms), self.got.noted(now_ms)));
        self.topics.note(now_ms);
        self.groups.note(now_ms);
        self.backs.note(now_ms);
    }

    /// All counters that members exchange.
    fn counters(&self) -> Vec<(Key, Arc<Counter>)> {
        let mut all = vec![
            (Key::Stored, Arc::clone(&self.stored)),
            (Key::Got, Arc::clone(&self.got)),
        ];
        for (topic, counter) in self.topics.all() {
            all.push((Key::Topic(topic.to_string()), counter));
        }
        for ((group, topic), counter) in self.groups.all() {
            all.push((Key::Group(group.to_string(), topic.to_string()), counter));
        }
        for ((group, topic), counter) in self.backs.all() {
            all.push((Key::Back(group.to_string(), topic.to_string()), counter));
        }
        all
    }

    /// The counter of a key, made if there is room.
    fn counter(&self, key: &Key) -> Option<Arc<Counter>> {
        match key {
            Key::Stored => Some(Arc::clone(&self.stored)),
            Key::Got => Some(Arc::clone(&self.got)),
            Key::Topic(topic) => self.topics.get_or_new(topic.as_str().into()),
            Key::Group(group, topic) => self.groups.get_or_new(group_topic(group, topic)),
            Key::Back(group, topic) => self.backs.get_or_new(group_topic(group, topic)),
        }
    }

    /// What all members of the group counted together.
    fn sum_of(&self, key: &Key, now_ms: i64, of: impl Fn(&History) -> Count) -> Count {
        let own = match key {
            Key::Stored => Some(Arc::clone(&self.stored)),
            Key::Got => Some(Arc::clone(&self.got)),
            Key::Topic(topic) => self.topics.get(&topic.as_str().into()),
            Key::Group(group, topic) => self.groups.get(&group_topic(group, topic)),
            Key::Back(group, topic) => self.backs.get(&group_topic(group, topic)),
        };
        let mut sum = own.map_or_else(Count::default, |own| of(&own.noted(now_ms).history));
        sum += self.heard.lock().sum(key, of);
        sum
    }

    /// What all members of the group counted in the last minute, hour or day.
    pub(crate) fn sum(&self, key: &Key, span: Span, now_ms: i64) -> Count {
        self.sum_of(key, now_ms, |history| history.within(span, now_ms))
    }

    /// Messages of the whole group yesterday and today; `hour`: the hour of the day.
    pub(crate) fn days(&self, key: &Key, now_ms: i64, hour: u8) -> Days {
        let today = i64::from(hour) + 1;
        let between = |from, to| {
            let sum = self.sum_of(key, now_ms, |history| history.hours_ago(now_ms, from, to));
            sum.messages
        };
        Days {
            yesterday: between(today + 24, today),
            today: between(today, 0),
        }
    }

    /// Averages per second over 10 s, 1 min and 10 min, as far as samples reach.
    pub(crate) fn averages(&self, now: Instant, of: impl Fn(&Totals) -> u64) -> [f64; 3] {
        let samples = self.samples.lock();
        // Under the lock, so that no sample is newer than the totals.
        let totals = self.totals();
        WINDOWS.map(|window| {
            let start = samples
                .iter()
                .find(|(at, _)| now.saturating_duration_since(*at) <= window);
            start.map_or(0.0, |(at, then)| {
                rate(of(&totals) - of(then), now.saturating_duration_since(*at))
            })
        })
    }

    /// Durations of the successful sends of the last minute.
    pub(crate) fn recent_sends(&self) -> DurationCounts {
        let sends = self.sends.lock();
        // Under the lock, so that no sample is newer than the counts.
        let counts = self.requests.durations(Timed::SendStored);
        let before = sends.front().map(|(_, counts)| *counts);
        counts.since(&before.unwrap_or_default())
    }

    /// Messages stored per second in a topic over the last minute.
    pub(crate) fn topic_put_tps(&self, topic: &str) -> f64 {
        self.per_second(&Key::Topic(topic.to_owned()))
    }

    /// Messages per second that a group took from a topic over the last minute.
    pub(crate) fn group_get_tps(&self, group: &str, topic: &str) -> f64 {
        self.per_second(&Key::Group(group.to_owned(), topic.to_owned()))
    }

    fn per_second(&self, key: &Key) -> f64 {
        let now_ms = now_ms();
        let sum = self.sum(key, Span::Minute, now_ms);
        sum.messages as f64 / Span::Minute.seconds(now_ms)
    }

    /// Removes the counters of topics that do not exist, and those of consumer groups that got nothing for two days: names of groups
    /// that are gone would leave no room for new ones.
    pub(crate) fn keep_topics(&self, exists: impl Fn(&str) -> bool) {
        self.topics.0.write().retain(|topic, _| exists(topic));
        let now_ms = now_ms();
        for counters in [&self.groups, &self.backs] {
            counters.0.write().retain(|(_, topic), counter| {
                exists(topic) && !counter.noted(now_ms).history.is_over(now_ms)
            });
        }
    }
}

fn group_topic(group: &str, topic: &str) -> GroupTopic {
    (group.into(), topic.into())
}

fn rate(count: u64, over: Duration) -> f64 {
    if over.is_zero() {
        0.0
    } else {
        count as f64 / over.as_secs_f64()
    }
}

#[cfg(test)]
mod tests {
    use raftmq_proto::code::{request, response};

    use super::*;

    fn arrival(topic: &str, first: u64, end: u64) -> Arrival {
        Arrival {
            topic: topic.into(),
            queue_id: 0,
            first,
            queue_offset_end: end,
            tags_codes: Vec::new(),
            bytes: 100 * (end - first),
        }
    }

    #[test]
    fn averages_cover_their_windows() {
        let stats = Stats::default();
        let start = Instant::now();
        let second = |n| start + Duration::from_secs(n);
        stats.sample(start, 0);
        for n in 1..=100 {
            stats.stored(&[arrival("T", 10 * n, 10 * n + 10)]);
            stats.sample(second(n), 0);
        }
        let [ten, minute, all] = stats.averages(second(100), |totals| totals.stored);
        assert!(
            (ten - 10.0).abs() < 0.01 && (minute - 10.0).abs() < 0.01,
            "{ten} {minute}"
        );
        assert!((all - 10.0).abs() < 0.2, "{all}");
        assert_eq!(stats.averages(second(1000), |totals| totals.stored)[0], 0.0);
        assert_eq!(stats.totals().stored_bytes, 100_000);
    }

    /// A reader that waits for a sample counts what came until then: with older totals the difference would be below zero.
    #[test]
    fn no_sample_is_newer_than_what_is_compared_with_it() {
        let stats = Stats::default();
        let now = Instant::now();
        let later = now + Duration::from_secs(1);
        let send = || {
            let took = Some(Duration::from_millis(1));
            let code = request::SEND_MESSAGE_V2;
            stats.requests.answered(code, response::SUCCESS, took);
        };
        let begun = std::sync::Barrier::new(3);
        std::thread::scope(|scope| {
            let (mut samples, mut sends) = (stats.samples.lock(), stats.sends.lock());
            let averages = scope.spawn(|| {
                begun.wait();
                stats.averages(later, |totals| totals.stored)
            });
            let recent = scope.spawn(|| {
                begun.wait();
                stats.recent_sends().count()
            });
            // Both readers come as far as the locks. Should one of them be late, this test only proves less.
            begun.wait();
            for _ in 0..10_000 {
                std::thread::yield_now();
            }
            stats.stored(&[arrival("T", 0, 10)]);
            send();
            samples.push_back((now, stats.totals()));
            sends.push_back((now, stats.requests.durations(Timed::SendStored)));
            drop((samples, sends));
            assert_eq!(averages.join().unwrap(), [0.0; 3]);
            assert_eq!(recent.join().unwrap(), 0);
        });
    }

    /// A message counts once, where consumers find it.
    #[test]
    fn what_only_waits_is_no_message_yet() {
        let stats = Stats::default();
        stats.stored(&[arrival(name::SCHEDULE_TOPIC, 0, 3)]);
        stats.put(name::SCHEDULE_TOPIC, 3);
        assert_eq!(stats.totals(), Totals::default());
        assert!(stats.topic_put_tps(name::SCHEDULE_TOPIC) > 0.0);
        stats.stored(&[arrival("T", 0, 3)]);
        assert_eq!(stats.totals().stored, 3);
        stats.keep_topics(|_| false);
        assert_eq!(stats.topic_put_tps("T"), 0.0);
    }

    #[test]
    fn a_group_that_got_nothing_for_two_days_makes_room() {
        let stats = Stats::default();
        let record = [Bytes::from_static(b"record")];
        stats.found(&"gone".into(), &"T".into(), &record);
        stats.sample(Instant::now(), now_ms() - 50 * 3_600_000);
        stats.found(&"new".into(), &"T".into(), &record);
        stats.keep_topics(|_| true);
        let left: Vec<_> = stats
            .groups
            .all()
            .into_iter()
            .map(|(name, _)| name)
            .collect();
        assert_eq!(left, [group_topic("new", "T")]);
    }

    #[test]
    fn today_begins_at_midnight() {
        let stats = Stats::default();
        let hour_ms = 3_600_000;
        for hour in 0..60 {
            stats.stored(&[arrival("T", hour, hour + 1)]);
            stats.sample(Instant::now(), i64::try_from(hour).unwrap() * hour_ms);
        }
        let days = stats.days(&Key::Stored, 59 * hour_ms + 1, 11);
        assert_eq!(
            days,
            Days {
                yesterday: 24,
                today: 12
            }
        );
    }
}
