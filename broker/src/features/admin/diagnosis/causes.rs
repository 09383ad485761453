//! Turns the evidence about one consumer group into findings. Pure.
//!
//! Invariant: a finding that a deployment, a reset or a failover can also cause is only advice until
//! its evidence has lasted for the whole of `consumerProblemAfter`.

use std::collections::BTreeMap;
use std::time::Duration;

use raftmq_proto::diagnosis::Verdict;
use serde::{Deserialize, Serialize};

/// Findings about single queues in one consumer group, and queues that one finding lists.
const QUEUES_NAMED_MAX: usize = 16;

/// One process in a consumer group.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Consumer {
    pub(super) id: String,
    pub(super) address: String,
    pub(super) user: Option<String>,
    /// A line for each topic; empty if they are not known.
    pub(super) filters: String,
}

/// How a consumer group gets the messages of a topic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Mode {
    #[default]
    Push,
    /// The application pulls, and may pause or assign queues on purpose.
    Pull,
    Pop,
}

/// A queue in which messages wait.
#[derive(Debug, Clone, Default)]
pub(super) struct Queue {
    pub(super) topic: String,
    pub(super) id: i32,
    pub(super) mode: Mode,
    pub(super) offset: u64,
    pub(super) waiting: u64,
    /// For how long the group's offset and the queue's consumer have been the same.
    pub(super) unmoved: Duration,
    /// The ID and the physical offset of the message at the offset.
    pub(super) head: Option<(String, u64)>,
    /// Whether that message was delivered; `None` if nobody has pulled from this leader.
    pub(super) is_delivered: Option<bool>,
    /// Whether a consumer has lately asked for messages.
    pub(super) is_read: bool,
    /// Who has lately committed the offset, or has had that message's invisible time renewed.
    pub(super) holder: Option<String>,
    /// With POP: later messages of its key wait for that message.
    pub(super) is_orderly: bool,
    /// The owner of the queue's lock, and a consumer that has lately been denied it.
    pub(super) contention: Option<(String, String)>,
}

/// After how long evidence is advice, and after how long a problem.
#[derive(Debug, Clone, Copy)]
pub(super) struct Patience(pub(super) Duration);

impl Patience {
    pub(super) fn advice(self) -> Duration {
        self.0 / 5
    }
}

/// Two consumers that subscribe differently. Consumers that pop may read different topics.
pub(super) fn differing(consumers: &[Consumer], mode: Mode) -> Option<Verdict> {
    let known = consumers.iter().filter(|it| !it.filters.is_empty());
    let variants = BTreeMap::from_iter(known.map(|it| (&it.filters, it)));
    let topic = |line: &str| line.split(' ').next().map(str::to_owned);
    let only_in = |one: &Consumer, other: &Consumer| {
        let counts = |line: &&str| {
            other.filters.lines().all(|it| it != *line)
                && (mode != Mode::Pop || other.filters.lines().any(|it| topic(it) == topic(line)))
        };
        Vec::from_iter(one.filters.lines().filter(counts)).join(", ")
    };
    let mut pairs = variants
        .values()
        .flat_map(|one| variants.values().map(move |it| (one, it)));
    let (one, other) = pairs.find(|(one, other)| !only_in(one, other).is_empty())?;
    let other_wants = match only_in(other, one) {
        nothing if nothing.is_empty() => other.filters.trim_end().replace('\n', ", "),
        some => some,
    };
    let verdict = Verdict::new("subscriptions_differ", &[("client", &one.id)]);
    let verdict = verdict.with("wants", &only_in(one, other));
    Some(
        verdict
            .with("other", &other.id)
            .with("other_wants", &other_wants),
    )
}

/// The first client ID that several processes use. `consumers` are sorted by their IDs.
pub(super) fn shared_id(consumers: &[Consumer]) -> Option<Verdict> {
    let same = consumers
        .chunk_by(|a, b| a.id == b.id)
        .find(|it| it.len() > 1)?;
    let addresses = Vec::from_iter(same.iter().map(|it| &*it.address)).join(", ");
    let verdict = Verdict::new("client_id_shared", &[("client", &same[0].id)]);
    Some(verdict.with("addresses", &addresses))
}

/// The causes for which queues have not moved. With `is_misassigned`, another finding already
/// explains why consumers disagree about their queues.
pub(super) fn of_queues(
    queues: &[Queue],
    is_misassigned: bool,
    patience: Patience,
) -> Vec<Verdict> {
    let is_stalled = |it: &Queue| it.unmoved >= patience.advice();
    let verdict = |id, queue: &Queue| {
        let mut verdict = Verdict::new(id, &[("topic", &queue.topic), ("queue", &queue.id)]);
        verdict.is_problem = queue.unmoved >= patience.0 && queue.mode != Mode::Pull;
        verdict.with("seconds", &queue.unmoved.as_secs())
    };
    let mut stalled = Vec::from_iter(queues.iter().filter(|it| is_stalled(it)));
    stalled.sort_by_key(|it| std::cmp::Reverse(it.unmoved));
    let (mut found, mut unread) = (Vec::new(), BTreeMap::<&str, Vec<&Queue>>::new());
    for queue in stalled {
        let is_held = match (queue.mode, queue.is_delivered) {
            (Mode::Pop, _) => queue.holder.is_some() || queue.is_orderly && queue.is_read,
            (_, Some(is_delivered)) => is_delivered && (queue.holder.is_some() || queue.is_read),
            // A consumer stops pulling far behind a held message, so a new leader sees no pull.
            (_, None) => queue.holder.is_some() && queue.contention.is_none(),
        };
        // Consumers that pop take turns among the queues of a topic, in any order.
        let is_topic_read = || {
            let mut all = queues.iter().filter(|it| it.topic == queue.topic);
            queue.mode == Mode::Pop && all.any(|it| it.is_read || !is_stalled(it))
        };
        if is_held && found.len() < QUEUES_NAMED_MAX {
            let position = |it: &Queue| it.head.as_ref().map(|head| head.1);
            // A slow consumer's threads are still busy with older messages of its other queues.
            let waits_its_turn = queues.iter().any(|it| {
                let is_shared = it.mode == Mode::Pop || it.holder == queue.holder;
                is_shared && !is_stalled(it) && position(it) < position(queue)
            });
            let mut blocked = verdict("queue_blocked", queue)
                .with("client", &queue.holder.as_deref().unwrap_or("?"))
                .with("message", &queue.head.as_ref().map_or("?", |it| &it.0))
                .with("offset", &queue.offset);
            blocked.is_problem &= !waits_its_turn;
            found.push(blocked);
        } else if is_held || is_misassigned {
            continue;
        } else if let Some((owner, asker)) = &queue.contention {
            let locked = verdict("queue_locked", queue).with("client", owner);
            found.extend((found.len() < QUEUES_NAMED_MAX).then(|| locked.with("other", asker)));
        } else if !queue.is_read && !is_topic_read() {
            unread.entry(&queue.topic).or_default().push(queue);
        }
    }
    found.extend(unread.into_values().map(|queues| {
        let mut ids = Vec::from_iter(queues.iter().take(QUEUES_NAMED_MAX).map(|it| it.id));
        ids.sort_unstable();
        let ids = Vec::from_iter(ids.iter().map(i32::to_string)).join(", ");
        let count: u64 = queues.iter().map(|it| it.waiting).sum();
        verdict("queue_unread", queues[0])
            .with("queue", &ids)
            .with("count", &count)
    }));
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Patience = Patience(Duration::from_secs(600));

    fn consumer(id: &str, filters: &str) -> Consumer {
        Consumer {
            id: id.to_owned(),
            filters: filters.to_owned(),
            ..Consumer::default()
        }
    }

    /// A queue whose first message is with the consumer `c`.
    fn held(seconds: u64) -> Queue {
        Queue {
            topic: "T".to_owned(),
            unmoved: Duration::from_secs(seconds),
            head: Some(("M".to_owned(), 500)),
            is_delivered: Some(true),
            holder: Some("c".to_owned()),
            ..Queue::default()
        }
    }

    fn changed(mut queue: Queue, change: impl FnOnce(&mut Queue)) -> Queue {
        change(&mut queue);
        queue
    }

    /// The identifiers, with `!` after each problem.
    fn judge(queues: &[Queue]) -> String {
        let found = of_queues(queues, false, PATIENCE).into_iter();
        Vec::from_iter(found.map(|it| it.id + if it.is_problem { "!" } else { "" })).join(" ")
    }

    #[test]
    fn a_held_message_is_advice_first_and_a_problem_later() {
        assert_eq!(judge(&[held(119)]), "");
        assert_eq!(judge(&[held(120)]), "queue_blocked");
        assert_eq!(judge(&[held(600)]), "queue_blocked!");
        let found = &of_queues(&[held(600)], true, PATIENCE)[0];
        assert_eq!((found.value("client"), found.value("message")), ("c", "M"));
    }

    #[test]
    fn a_consumer_that_pauses_or_works_on_older_messages_has_no_problem() {
        assert_eq!(
            judge(&[changed(held(900), |it| it.mode = Mode::Pull)]),
            "queue_blocked"
        );
        let moving = |at| changed(held(0), |it| it.head = Some((String::new(), at)));
        assert_eq!(judge(&[held(900), moving(400)]), "queue_blocked");
        assert_eq!(judge(&[held(900), moving(600)]), "queue_blocked!");
    }

    #[test]
    fn each_stalled_queue_has_one_cause() {
        let with = |change: fn(&mut Queue)| judge(&[changed(held(900), change)]);
        assert_eq!(with(|it| it.is_delivered = None), "queue_blocked!");
        assert_eq!(with(|it| it.holder = None), "queue_unread!");
        assert_eq!(with(|it| it.is_delivered = Some(false)), "queue_unread!");
        // The consumer asks and gets nothing, which is not its fault.
        assert_eq!(
            with(|it| (it.is_delivered, it.is_read) = (Some(false), true)),
            ""
        );
        let wanted = changed(held(900), |it| {
            it.contention = Some(("c".into(), "d".into()))
        });
        assert_eq!(judge(std::slice::from_ref(&wanted)), "queue_blocked!");
        let idle = [changed(wanted, |it| it.is_delivered = None)];
        assert_eq!(judge(&idle), "queue_locked!");
        assert_eq!(of_queues(&idle, true, PATIENCE), []);
    }

    #[test]
    fn a_popped_message_that_waits_for_its_retry_blocks_only_in_order() {
        let idle = changed(held(900), |it| (it.mode, it.holder) = (Mode::Pop, None));
        let retrying = changed(idle.clone(), |it| it.is_read = true);
        assert_eq!(judge(&[idle.clone(), retrying.clone()]), "");
        assert_eq!(judge(&[idle.clone(), idle]), "queue_unread!");
        assert_eq!(
            judge(&[changed(retrying, |it| it.is_orderly = true)]),
            "queue_blocked!"
        );
    }

    #[test]
    fn findings_are_bounded() {
        assert_eq!(
            of_queues(&vec![held(900); 99], false, PATIENCE).len(),
            QUEUES_NAMED_MAX
        );
    }

    #[test]
    fn only_the_difference_between_subscriptions_is_named() {
        let all = [
            consumer("a", "T (A)\nU (*)\n"),
            consumer("b", "T (B)\nU (*)\n"),
        ];
        let found = differing(&all, Mode::Pop).unwrap();
        let values = ["client", "wants", "other", "other_wants"].map(|it| found.value(it));
        assert_eq!(values, ["a", "T (A)", "b", "T (B)"]);
        let all = [
            consumer("a", "T (*)\n"),
            consumer("b", "T (*)\nU (*)\n"),
            consumer("c", ""),
        ];
        assert_eq!(differing(&all, Mode::Push).unwrap().value("wants"), "U (*)");
        assert_eq!(differing(&all, Mode::Pop), None);
        assert_eq!(differing(&all[1..], Mode::Push), None);
    }
}
