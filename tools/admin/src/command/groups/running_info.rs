//! The running info that a consumer reports, as text, and the problems that it shows. Pure. RocketMQ: `ConsumerRunningInfo`.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use raftmq_proto::body::{ConsumerRunningInfo, ProcessQueueInfo};

use crate::command::message_text::visible;

/// A queue is reported if the consumer has made no progress in it for this long, in ms.
const STUCK_MS: i64 = 60_000;

/// The whole running info, in RocketMQ's sections.
pub(super) fn text(info: &ConsumerRunningInfo) -> String {
    let mut text = "#Consumer Properties#\n".to_owned();
    // Writing to a String cannot fail, here and below.
    for (name, value) in &info.properties {
        let _ok = writeln!(text, "{:<40}: {}", visible(name), visible(value));
    }
    text.push_str("\n\n#Consumer Subscription#\n");
    for (index, wanted) in info.subscription_set.iter().enumerate() {
        let _ok = writeln!(
            text,
            "{index:03} Topic: {:<40} ClassFilter: {:<8} SubExpression: {}",
            visible(&wanted.topic),
            wanted.class_filter_mode,
            visible(&wanted.sub_string)
        );
    }
    let mut queues = |title: &str, column: &str, value: &dyn Fn(&ProcessQueueInfo) -> String| {
        let _ok = writeln!(
            text,
            "\n\n#{title}#\n{:<64}  {:<32}  {:<4}  {column:<20}",
            "#Topic", "#Broker Name", "#QID"
        );
        for (queue, state) in &info.mq_table {
            let _ok = writeln!(
                text,
                "{:<64}  {:<32}  {:<4}  {:<20}",
                visible(&queue.topic),
                visible(&queue.broker_name),
                queue.queue_id,
                value(state)
            );
        }
    };
    queues("Consumer Offset", "#Consumer Offset", &|state| {
        state.commit_offset.to_string()
    });
    queues("Consumer MQ Detail", "#ProcessQueueInfo", &|state| {
        format!("{state:?}")
    });
    let _ok = writeln!(
        text,
        "\n\n#Consumer RT&TPS#\n{:<64}  {:>14} {:>14} {:>14} {:>14} {:>18} {:>25}",
        "#Topic",
        "#Pull RT",
        "#Pull TPS",
        "#Consume RT",
        "#ConsumeOK TPS",
        "#ConsumeFailed TPS",
        "#ConsumeFailedMsgsInHour"
    );
    for (topic, speed) in &info.status_table {
        let _ok = writeln!(
            text,
            "{:<32}  {:>14.2} {:>14.2} {:>14.2} {:>14.2} {:>18.2} {:>25}",
            visible(topic),
            speed.pull_rt,
            speed.pull_tps,
            speed.consume_rt,
            speed.consume_ok_tps,
            speed.consume_failed_tps,
            speed.consume_failed_msgs
        );
    }
    if !info.user_consumer_info.is_empty() {
        text.push_str("\n\n#User Consume Info#\n");
        for (name, value) in &info.user_consumer_info {
            let _ok = writeln!(text, "{:<40}: {}", visible(name), visible(value));
        }
    }
    if let Some(stacks) = &info.jstack {
        let _ok = writeln!(text, "\n\n#Consumer jstack#\n{stacks}");
    }
    text
}

/// Whether all members of a group have the same subscriptions. If not, a member gets messages of queues that only another one wants, and
/// these messages are lost.
pub fn is_same_subscription(members: &BTreeMap<String, ConsumerRunningInfo>) -> bool {
    let wanted = |info: &ConsumerRunningInfo| {
        let topics = info.subscription_set.iter();
        let mut topics: Vec<_> = topics
            .map(|wanted| (wanted.topic.clone(), wanted.sub_string.clone()))
            .collect();
        topics.sort();
        topics
    };
    let mut all = members.values().map(wanted);
    let first = all.next();
    all.all(|other| Some(other) == first)
}

/// The queues in which a consumer makes no progress, a line for each.
pub fn stuck(client_id: &str, info: &ConsumerRunningInfo, now_ms: i64) -> Vec<String> {
    let is = |name: &str, value: &str| {
        info.properties
            .get(name)
            .is_some_and(|known| known == value)
    };
    // A pull consumer decides itself when it reads on.
    if !is("PROP_CONSUME_TYPE", "CONSUME_PASSIVELY") {
        return Vec::new();
    }
    let orderly = is("PROP_CONSUMEORDERLY", "true");
    let mut lines = Vec::new();
    for (queue, state) in &info.mq_table {
        let place = format!(
            "{} {} {} {}",
            visible(client_id),
            visible(&queue.topic),
            queue.broker_name,
            queue.queue_id
        );
        let unlocked = now_ms.saturating_sub(state.last_lock_timestamp);
        if orderly && !state.locked && unlocked > STUCK_MS {
            lines.push(format!("{place} can't lock for a while, {unlocked}ms"));
        }
        let idle = now_ms.saturating_sub(state.last_consume_timestamp);
        if state.cached_msg_count > 0 && idle > STUCK_MS {
            lines.push(format!(
                "{place} can't consume for a while, maybe blocked, {idle}ms"
            ));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftmq_client::MessageQueue;
    use raftmq_proto::body::SubscriptionData;

    fn member(expression: &str) -> ConsumerRunningInfo {
        let wanted = SubscriptionData {
            topic: "T".to_owned(),
            sub_string: expression.to_owned(),
            ..SubscriptionData::default()
        };
        let state = ProcessQueueInfo {
            cached_msg_count: 1,
            last_consume_timestamp: 1_000,
            ..ProcessQueueInfo::default()
        };
        ConsumerRunningInfo {
            subscription_set: vec![wanted],
            mq_table: [(MessageQueue::new("T", "b", 0), state)].into(),
            properties: [(
                "PROP_CONSUME_TYPE".to_owned(),
                "CONSUME_PASSIVELY".to_owned(),
            )]
            .into(),
            ..ConsumerRunningInfo::default()
        }
    }

    #[test]
    fn members_that_want_different_things_are_found() {
        let group = |expressions: [&str; 2]| {
            let members = expressions.iter().zip(["1", "2"]);
            let members = members.map(|(expression, id)| (id.to_owned(), member(expression)));
            is_same_subscription(&members.collect())
        };
        assert!(group(["a", "a"]));
        assert!(!group(["a", "b"]));
        assert!(is_same_subscription(&BTreeMap::new()));
    }

    #[test]
    fn a_queue_whose_messages_wait_is_named() {
        let info = member("a");
        assert_eq!(
            stuck("c", &info, 100_000),
            ["c T b 0 can't consume for a while, maybe blocked, 99000ms"]
        );
        assert!(stuck("c", &info, 30_000).is_empty());
        let text = text(&info);
        assert!(text.contains("000 Topic: T  "), "{text}");
        assert!(!text.contains("jstack"), "{text}");
    }
}
