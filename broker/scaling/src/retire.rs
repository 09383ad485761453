//! When a broker group may retire.
//!
//! Invariant: it becomes [`Stage::Retired`] only if nothing remains after it was sealed, and from
//! the seal on it acknowledges no message.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use raftmq_proto::body::perm;
use raftmq_proto::lite;
use raftmq_proto::message::name;
use serde::{Deserialize, Serialize};

use crate::inventory::Inventory;
use crate::{Topic, matches, split_list};

/// Most [`Remainder`]s in one response.
pub const ITEMS_MAX: usize = 1000;

/// How far a retirement has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Stage {
    /// Routes are read-only. Retries, and sends by outdated routes, are still stored.
    Draining,
    /// Nothing is accepted, while the leader verifies that nothing remains.
    Sealed,
    /// No member registers. The stores may be deleted.
    Retired,
}

/// The stored state of a retirement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Retirement {
    /// See [`Stage`].
    pub stage: Stage,
    /// When the routes became read-only.
    pub since_ms: i64,
}

/// What a broker group cannot know by itself.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Scope {
    /// What the operator gives up; see [`parse_abandoned`].
    pub abandoned: Vec<String>,
    /// By topic, its consumer groups in the other broker groups.
    pub consumers: BTreeMap<String, BTreeSet<String>>,
    /// Likewise, its [`Topic::inferred`].
    pub inferred: BTreeMap<String, BTreeSet<String>>,
}

/// The kinds of what a retirement would lose.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Kind {
    /// Delayed messages and retries.
    Timers,
    /// Open transactions.
    Transactions,
    /// Transactions that are no longer checked, and that their producer may still commit.
    GivenUp,
    /// Topic links, whose progress is stored here.
    Links,
    /// Messages that a consumer group has not consumed or not acknowledged.
    Lag,
    /// Messages of a topic with a broadcasting group, whose offsets no broker knows.
    Broadcast,
    /// All messages, for a consumer group that is offline and has no offsets: it may keep its own.
    Unverified,
    /// Messages of a topic without a consumer group.
    Unread,
    /// Likewise, of a dead-letter topic.
    DeadLetters,
}

/// The kinds that can be given up as a whole.
const KIND_NAMES: [(&str, Kind); 4] = [
    ("deadLetters", Kind::DeadLetters),
    ("givenUp", Kind::GivenUp),
    ("timers", Kind::Timers),
    ("transactions", Kind::Transactions),
];

/// Something that a retirement would lose.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Remainder {
    /// What it is.
    pub kind: Kind,
    /// How many.
    pub count: u64,
    /// Empty for pending messages and links.
    pub topic: String,
    /// The consumer group, or empty.
    pub group: String,
    /// When the last timer is due.
    pub due_ms: Option<i64>,
}

impl Remainder {
    /// Without a topic or a group.
    pub fn new(kind: Kind, count: u64) -> Remainder {
        Remainder {
            kind,
            count,
            topic: String::new(),
            group: String::new(),
            due_ms: None,
        }
    }

    /// What it is, without the remedy that [`Display`](fmt::Display) adds.
    pub fn summary(&self) -> String {
        let text = self.to_string();
        text.split_once(": ").map_or(&*text, |it| it.0).to_owned()
    }
}

impl fmt::Display for Remainder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Remainder {
            count,
            topic,
            group,
            ..
        } = self;
        match self.kind {
            Kind::Timers => write!(f, "{count} delayed message(s) or retries"),
            Kind::Transactions => write!(f, "{count} open transaction(s)"),
            Kind::GivenUp => write!(
                f,
                "{count} given-up transaction(s): end them, or --abandon givenUp"
            ),
            Kind::Links => write!(f, "{count} topic link(s): delete them here with deleteLink"),
            Kind::Lag => write!(
                f,
                "{count} message(s) of {topic} for consumer group {group}"
            ),
            Kind::Broadcast => write!(
                f,
                "{count} message(s) of {topic}, unverified for the broadcasting group {group}: \
                 check consumerStatus, then --abandon Group:{group}"
            ),
            Kind::Unverified => write!(
                f,
                "{count} message(s), unverified for the consumer group {group}, which is offline \
                 and has no offsets: start it, delete it, or --abandon Group:{group}"
            ),
            Kind::Unread => write!(
                f,
                "{count} message(s) of {topic}, which has no consumer group: consume them, or \
                 --abandon Topic:{topic}"
            ),
            Kind::DeadLetters => write!(
                f,
                "{count} dead letter(s) in {topic}: export or resend them, then --abandon \
                 deadLetters"
            ),
        }
    }
}

/// Reads a list of `Group:NAME`, `Topic:NAME` and kinds.
///
/// # Errors
/// The item that is none of these, and what is allowed.
pub fn parse_abandoned(text: &str) -> Result<Vec<String>, String> {
    let kinds = KIND_NAMES.map(|it| it.0);
    let canonical = |item: &str| match item.split_once(':') {
        Some((_, "")) => None,
        Some((kind, name)) => {
            let kind = ["Group", "Topic"]
                .into_iter()
                .find(|it| it.eq_ignore_ascii_case(kind))?;
            Some(format!("{kind}:{name}"))
        }
        None => Some((*kinds.iter().find(|it| it.eq_ignore_ascii_case(item))?).to_owned()),
    };
    let unknown = |item| {
        format!(
            "'{item}' is not allowed: Group:NAME, Topic:NAME, {}",
            kinds.join(", ")
        )
    };
    split_list(text)
        .map(|item| canonical(item).ok_or_else(|| unknown(item)))
        .collect()
}

impl Scope {
    fn abandons(&self, prefix: &str, name: &str) -> bool {
        let mut patterns = self
            .abandoned
            .iter()
            .filter_map(|it| it.strip_prefix(prefix));
        !name.is_empty() && patterns.any(|pattern| matches(pattern, name))
    }

    /// Whether the operator gives up what a consumer group has not consumed.
    pub fn abandons_group(&self, group: &str) -> bool {
        self.abandons("Group:", group)
    }

    /// Replaces the consumer groups with those of the other broker groups.
    pub fn set_consumers(&mut self, others: &[Inventory]) {
        (self.consumers, self.inferred) = Default::default();
        for (name, topic) in others.iter().flat_map(Inventory::topics) {
            for (all, more) in [
                (&mut self.consumers, &topic.consumers),
                (&mut self.inferred, &topic.inferred),
            ] {
                if !more.is_empty() {
                    all.entry(name.to_owned()).or_default().extend(more.clone());
                }
            }
        }
    }

    /// The consumer groups of a topic in the other broker groups.
    pub fn consumers_of(&self, topic: &str) -> impl Iterator<Item = &String> {
        let sets = [self.consumers.get(topic), self.inferred.get(topic)];
        sets.into_iter().flatten().flatten()
    }

    /// Whether the retirement waits for this. Dead letters are not given up with their consumer
    /// group: it is an operator who needs them.
    pub fn waits_for(&self, it: &Remainder) -> bool {
        let is_named = |(name, kind): &(&str, Kind)| {
            *kind == it.kind && self.abandoned.iter().any(|given| given == name)
        };
        it.count > 0
            && !KIND_NAMES.iter().any(is_named)
            && !self.abandons("Topic:", &it.topic)
            && (it.kind == Kind::DeadLetters || !self.abandons_group(&it.group))
    }
}

/// The messages of these queues from a consumer group's offsets on. No offset means all.
pub fn backlog(queues: &[Range<u64>], offset: impl Fn(i32) -> Option<u64>) -> u64 {
    let left = |(id, queue): (i32, &Range<u64>)| {
        queue
            .end
            .saturating_sub(offset(id).unwrap_or(0).max(queue.start))
    };
    (0..)
        .zip(queues)
        .filter(|it| !it.1.is_empty())
        .map(left)
        .sum()
}

/// What remains of one topic, including items with a count of 0.
pub fn of_topic(
    topic: &str,
    queues: &[Range<u64>],
    (consumers, broadcasting): (&BTreeSet<String>, &BTreeSet<String>),
    offset: impl Fn(&str, i32) -> Option<u64>,
) -> Vec<Remainder> {
    let item = |kind, group: &str, count| Remainder {
        topic: topic.to_owned(),
        group: group.to_owned(),
        ..Remainder::new(kind, count)
    };
    let stored = backlog(queues, |_| None);
    let lag = |group: &String| item(Kind::Lag, group, backlog(queues, |id| offset(group, id)));
    let mut items = Vec::from_iter(consumers.iter().map(lag));
    items.extend(
        broadcasting
            .iter()
            .map(|group| item(Kind::Broadcast, group, stored)),
    );
    if items.is_empty() {
        let kind = if name::is_dlq_topic(topic) {
            Kind::DeadLetters
        } else {
            Kind::Unread
        };
        items.push(item(
            kind,
            name::group_of(topic).unwrap_or_default(),
            stored,
        ));
    }
    items
}

/// What has to change before the broker group `name` becomes read-only.
pub fn obstacles(name: &str, own: &Inventory, others: &[Inventory], scope: &Scope) -> Vec<String> {
    let is_writable =
        |it: &Topic| it.config.write_queue_nums > 0 && perm::is_writable(it.config.perm);
    let mut found = Vec::new();
    for (topic, here) in own.topics().filter(|it| !scope.abandons("Topic:", it.0)) {
        let everywhere = || others.iter().filter_map(|it| it.topic(topic)).chain([here]);
        let mut staying = others
            .iter()
            .filter(|it| it.is_writable)
            .filter_map(|it| it.topic(topic));
        if everywhere().any(|it| it.resize.is_some()) {
            found.push(format!("topic {topic} is being resized: see scalingStatus"));
        } else if is_writable(here) && lite::is_parent(&here.config) {
            found.push(format!(
                "topic {topic} has lite topics, which would move and lose their order: let their \
                 consumers catch up, then move them with updateTopicPerm -t {topic} -p 4 in {name}"
            ));
        } else if is_writable(here) && everywhere().any(|it| it.is_ordered) {
            found.push(format!(
                "topic {topic} is ordered: move it first with resizeTopic -t {topic} --without {name}"
            ));
        } else if is_writable(here) && !staying.any(is_writable) {
            found.push(format!(
                "topic {topic} is writable in no other broker group: create it there with \
                 updateTopic, or --abandon Topic:{topic}"
            ));
        }
    }
    found
}
