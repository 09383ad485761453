//! Where a topic's queues are, and which of them a message goes to.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use raftmq_proto::absent;
use raftmq_proto::body::{QueueData, SubscriptionGroupConfig, TopicConfig, perm};
use raftmq_proto::message::consistent_hash;
use raftmq_scaling::layout::Layout;
use tokio::time::Instant;

use crate::status::Result;
use crate::v2::{Code, MessageType};

/// How long plain sends avoid a broker group that failed.
const AVOID_FOR: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(crate) struct Route {
    /// Sorted by broker name. Includes broker groups that are down.
    pub(crate) shares: Vec<Share>,
    /// The topic's `message.type`, if an operator has set one other than MIXED.
    pub(crate) message_type: Option<MessageType>,
    /// Whether the topic has a `dedup.window`. Also true while no broker group has said.
    pub(crate) deduplicates: bool,
    /// Set once the topic was resized. It then decides the queues of message groups.
    pub(crate) layout: Option<Layout>,
    /// False if no nameserver has responded yet, so that broker groups may be missing.
    pub(super) is_complete: bool,
    /// Broker groups for which a restarted nameserver waits. They may have further queues.
    pub(super) unknown: Vec<String>,
    pub(super) built: Instant,
    /// The topic does not exist. Its first send would create it in these broker groups.
    pub(crate) is_provisional: bool,
    /// Consumer groups that no local member has. They expire with the route.
    pub(super) remote_groups: Mutex<HashMap<String, Arc<SubscriptionGroupConfig>>>,
    turn: AtomicUsize,
}

/// The queues of a topic in one broker group.
#[derive(Debug, Clone)]
pub(crate) struct Share {
    pub(crate) broker: Arc<str>,
    /// 0 without the permission.
    pub(crate) readable: usize,
    pub(crate) writable: usize,
    /// Since when neither the nameservers list the broker group nor a member responds.
    pub(crate) down_since: Option<Instant>,
    /// A nameserver has reported the broker group as absent.
    pub(super) is_absent: bool,
    /// The broker group is absent, and its topic has no setting that an auto-created one lacks.
    pub(crate) is_replaceable: bool,
    /// When a nameserver or a member last confirmed it.
    pub(super) confirmed: std::time::Instant,
    failed: Arc<Mutex<Option<Instant>>>,
}

impl Share {
    fn new(broker: &str, permission: i32, read: i32, write: i32) -> Self {
        let count = |allowed, queues| usize::try_from(if allowed { queues } else { 0 });
        Self {
            broker: broker.into(),
            readable: count(perm::is_readable(permission), read).unwrap_or(0),
            writable: count(perm::is_writable(permission), write).unwrap_or(0),
            down_since: None,
            is_absent: false,
            is_replaceable: false,
            confirmed: std::time::Instant::now(),
            failed: Arc::default(),
        }
    }

    pub(super) fn listed(data: &QueueData) -> Self {
        let (read, write) = (data.read_queue_nums, data.write_queue_nums);
        Self::new(&data.broker_name, data.perm, read, write)
    }

    pub(super) fn absent(data: &QueueData, is_replaceable: bool) -> Self {
        Self {
            down_since: Some(Instant::now()),
            is_absent: true,
            is_replaceable,
            ..Self::listed(data)
        }
    }

    pub(super) fn configured(broker: &str, topic: &TopicConfig) -> Self {
        let (read, write) = (topic.read_queue_nums, topic.write_queue_nums);
        Self::new(broker, topic.perm, read, write)
    }

    pub(crate) fn mark_failed(&self) {
        *self.failed.lock() = Some(Instant::now());
    }

    pub(crate) fn is_up(&self) -> bool {
        let failed = *self.failed.lock();
        self.down_since.is_none() && failed.is_none_or(|at| at.elapsed() > AVOID_FOR)
    }
}

impl Route {
    pub(super) fn new(
        mut shares: Vec<Share>,
        message_type: Option<MessageType>,
        is_complete: bool,
        previous: Option<&Route>,
    ) -> Self {
        shares.sort_by(|a, b| a.broker.cmp(&b.broker));
        for share in &mut shares {
            if let Some(old) = previous.and_then(|route| route.share(&share.broker)) {
                share.failed = Arc::clone(&old.failed);
            }
        }
        Self {
            shares,
            message_type,
            deduplicates: false,
            layout: None,
            is_complete,
            unknown: Vec::new(),
            built: Instant::now(),
            is_provisional: false,
            remote_groups: Mutex::default(),
            turn: AtomicUsize::new(previous.map_or(0, |route| route.turn.load(Relaxed))),
        }
    }

    /// One queue for each broker group is enough: the front chooses the queues of sends and
    /// receives.
    pub(super) fn provisional(brokers: &[String]) -> Self {
        let share = |broker: &String| Share::new(broker, perm::READ | perm::WRITE, 1, 1);
        Self {
            is_provisional: true,
            ..Self::new(brokers.iter().map(share).collect(), None, true, None)
        }
    }

    /// Whether no other broker group can have queues of the topic.
    pub(crate) fn has_all_groups(&self) -> bool {
        self.is_complete && self.unknown.is_empty()
    }

    pub(crate) fn share(&self, broker: &str) -> Option<&Share> {
        self.shares.iter().find(|share| *share.broker == *broker)
    }

    /// The broker group and queue for a message. All messages with one `key` get the same.
    pub(crate) fn select(&self, key: Option<&str>) -> Result<(&Share, i32)> {
        let selected = match key {
            Some(_) if !self.has_all_groups() => {
                let text = match self.unknown.first().map(|it| absent::explain(it)) {
                    Some(why) => format!("the queue of this message is unknown, because {why}"),
                    None => {
                        "no nameserver responds, so the queue of this message is unknown".into()
                    }
                };
                return Err(Code::InternalServerError.because(text));
            }
            // A broker group that is down stays in the list: its keys fail and are not reordered.
            Some(key) => self.queue(|_| true, |queues| consistent_hash(key, queues)),
            None => {
                let turn = self.turn.fetch_add(1, Relaxed);
                let next = |queues| turn % queues;
                let among_up = self.queue(Share::is_up, next);
                among_up.or_else(|| self.queue(|_| true, next))
            }
        };
        selected.ok_or_else(|| Code::Forbidden.because("the topic has no writable queue"))
    }

    /// The queue of a message group under a layout; `None` if the route lacks its broker group.
    pub(crate) fn select_in(&self, layout: &Layout, key: &str) -> Option<(&Share, i32)> {
        let (broker, queue_id) = layout.queue(|queues| consistent_hash(key, queues))?;
        Some((self.share(broker)?, queue_id))
    }

    /// The writable queue that `choose` picks among those of the eligible broker groups.
    fn queue(
        &self,
        is_eligible: impl Fn(&Share) -> bool,
        choose: impl Fn(usize) -> usize,
    ) -> Option<(&Share, i32)> {
        let shares = || self.shares.iter().filter(|share| is_eligible(share));
        let queues: usize = shares().map(|share| share.writable).sum();
        let mut nth = choose(Some(queues).filter(|queues| *queues > 0)?);
        for share in shares() {
            if nth < share.writable {
                return Some((share, i32::try_from(nth).ok()?));
            }
            nth -= share.writable;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(brokers: &[&str]) -> Route {
        let shares = brokers.iter().map(|name| Share::new(name, 6, 2, 2));
        Route::new(shares.collect(), None, true, None)
    }

    fn select(route: &Route, key: Option<&str>) -> String {
        let (share, queue) = route.select(key).unwrap();
        format!("{}{queue}", share.broker)
    }

    /// The expected buckets were computed with Guava 32.
    #[test]
    fn the_hash_is_rocketmqs() {
        for (key, expected) in [
            ("a", [18, 346]),
            ("order-1", [3, 489]),
            ("order-2", [22, 184]),
            ("polygenelubricants", [2, 185]),
            ("订单", [7, 50]),
        ] {
            assert_eq!(
                [24, 1000].map(|n| consistent_hash(key, n)),
                expected,
                "{key}"
            );
        }
    }

    #[test]
    fn plain_sends_rotate_over_the_groups_that_are_up() {
        let route = route(&["c", "a", "b"]);
        route.shares[1].mark_failed();
        let queues = [(); 4].map(|()| select(&route, None));
        assert_eq!(queues, ["a0", "a1", "c0", "c1"]);
        route.shares.iter().for_each(Share::mark_failed);
        assert_eq!(select(&route, None), "c0");
    }

    #[test]
    fn message_groups_stay_on_a_group_that_is_down() {
        let route = route(&["a", "b"]);
        let all = || Vec::from_iter((0..40).map(|n| select(&route, Some(&n.to_string()))));
        let before = all();
        assert!(before.contains(&"b1".to_owned()));
        route.shares[1].mark_failed();
        assert_eq!(all(), before);
    }

    #[test]
    fn a_group_whose_topics_are_unknown_stops_only_keyed_sends() {
        let mut route = route(&["a"]);
        route.unknown.push("b".to_owned());
        let rejection = route.select(Some("key")).unwrap_err().message;
        assert!(rejection.contains("broker group b"), "{rejection}");
        assert_eq!(select(&route, None), "a0");
    }
}
