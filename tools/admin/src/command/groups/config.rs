//! A consumer group's settings as lines. Pure.

use raftmq_proto::body::{SubscriptionGroupConfig, to_json};

use crate::text::java_map;

/// Names and values, in RocketMQ's order.
pub(super) fn fields(config: &SubscriptionGroupConfig) -> Vec<(&'static str, String)> {
    let json = |value: Vec<u8>| String::from_utf8_lossy(&value).into_owned();
    vec![
        ("groupName", config.group_name.clone()),
        ("consumeEnable", config.consume_enable.to_string()),
        (
            "consumeFromMinEnable",
            config.consume_from_min_enable.to_string(),
        ),
        (
            "consumeBroadcastEnable",
            config.consume_broadcast_enable.to_string(),
        ),
        (
            "consumeMessageOrderly",
            config.consume_message_orderly.to_string(),
        ),
        ("retryQueueNums", config.retry_queue_nums.to_string()),
        ("retryMaxTimes", config.retry_max_times.to_string()),
        (
            "groupRetryPolicy",
            json(to_json(&config.group_retry_policy)),
        ),
        ("brokerId", config.broker_id.to_string()),
        (
            "whichBrokerWhenConsumeSlowly",
            config.which_broker_when_consume_slowly.to_string(),
        ),
        (
            "notifyConsumerIdsChangedEnable",
            config.notify_consumer_ids_changed_enable.to_string(),
        ),
        ("groupSysFlag", config.group_sys_flag.to_string()),
        (
            "consumeTimeoutMinute",
            config.consume_timeout_minute.to_string(),
        ),
        ("attributes", json(to_json(&config.attributes))),
    ]
}

/// The settings on one line, as RocketMQ prints them after a change.
pub(super) fn line(config: &SubscriptionGroupConfig) -> String {
    format!("SubscriptionGroupConfig{}", java_map(fields(config)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_every_setting() {
        let line = line(&SubscriptionGroupConfig::new("g"));
        assert!(
            line.starts_with("SubscriptionGroupConfig{groupName=g, consumeEnable=true, "),
            "{line}"
        );
        assert!(line.contains("retryMaxTimes=16, "), "{line}");
    }
}
