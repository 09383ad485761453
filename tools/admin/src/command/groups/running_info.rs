//! The running info that a consumer reports, as text. Pure. RocketMQ: `ConsumerRunningInfo`.

use std::fmt::Write as _;

use raftmq_proto::body::{ConsumerRunningInfo, ProcessQueueInfo};

use crate::command::message_text::visible;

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
    fn the_text_has_the_subscriptions_and_no_empty_stack() {
        let info = member("a");
        let text = text(&info);
        assert!(text.contains("000 Topic: T  "), "{text}");
        assert!(!text.contains("jstack"), "{text}");
    }
}
