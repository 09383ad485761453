//! The attributes of a consumer group, and the settings that decide in which order it pops.

use std::collections::BTreeMap;

use raftmq_proto::body::{SubscriptionGroupConfig, TopicConfig};
use raftmq_proto::lite;
use raftmq_proto::message::name::check_topic;

use super::names::is_of_type;
use super::request::Refusal;

/// The attribute with the percentage of pops that follow priorities.
const PRIORITY_FACTOR: &str = "priority.factor";
const LITE_ATTRIBUTES: [&str; 7] = [
    lite::BIND_TOPIC,
    lite::MODEL,
    lite::RESET_ON_TAKEOVER,
    lite::RESET_ON_UNSUBSCRIBE,
    lite::CLIENT_QUOTA,
    lite::WILDCARD,
    lite::EVENT_COUNT,
];
/// SDKs send all their names in one request.
const CLIENT_QUOTA_MAX: i64 = 100_000;
/// Bit of `groupSysFlag`, which RocketMQ does not use: the group is orderly only because it was
/// auto-created for a FIFO topic. Earlier versions ignore it, and order all its topics.
const FIFO_TOPICS_ONLY: i32 = 1 << 30;

/// A consumer group that is created on demand.
pub(crate) fn auto_created(group: &str, pops_fifo: bool) -> SubscriptionGroupConfig {
    SubscriptionGroupConfig {
        consume_message_orderly: pops_fifo,
        group_sys_flag: if pops_fifo { FIFO_TOPICS_ONLY } else { 0 },
        ..SubscriptionGroupConfig::new(group)
    }
}

/// Whether a group's gRPC consumers get a topic in order.
pub(crate) fn is_ordered(group: &SubscriptionGroupConfig, topic: &TopicConfig) -> bool {
    is_set_orderly(group) || group.consume_message_orderly && is_of_type(topic, "FIFO")
}

/// Whether an operator has made a group orderly.
pub(crate) fn is_set_orderly(group: &SubscriptionGroupConfig) -> bool {
    group.consume_message_orderly && group.group_sys_flag & FIFO_TOPICS_ONLY == 0
}

/// The percentage of a group's pops that follow priorities.
pub(crate) fn priority_factor(group: &SubscriptionGroupConfig) -> u64 {
    let text = group.attributes.get(PRIORITY_FACTOR);
    text.and_then(|text| percentage(text)).unwrap_or(100)
}

fn percentage(text: &str) -> Option<u64> {
    text.trim().parse().ok().filter(|it| *it <= 100)
}

/// The value of a known attribute as it is stored.
fn checked(name: &str, value: &str) -> Result<String, Refusal> {
    let text = value.trim();
    let one_of = |allowed: [&str; 2]| {
        let found = allowed.iter().find(|it| it.eq_ignore_ascii_case(text));
        found.map(|it| (*it).to_owned()).ok_or_else(|| {
            let [first, second] = allowed;
            Refusal::error(format!(
                "attribute {name} = '{value}' is not allowed: use {first} or {second}"
            ))
        })
    };
    let within = |min: i64, max: i64| {
        let number = text.parse().ok().filter(|it| (min..=max).contains(it));
        number.map(|it: i64| it.to_string()).ok_or_else(|| {
            Refusal::error(format!(
                "value is not in range({min}, {max}): {name} = '{value}' must be an integer"
            ))
        })
    };
    match name {
        PRIORITY_FACTOR => within(0, 100),
        lite::CLIENT_QUOTA => within(1, CLIENT_QUOTA_MAX),
        lite::EVENT_COUNT => within(10, i32::MAX.into()),
        lite::MODEL => one_of(["Shared", "Exclusive"]),
        lite::BIND_TOPIC => match check_topic(text) {
            Ok(()) => Ok(text.to_owned()),
            Err(why) => Err(Refusal::error(format!("attribute {name}: {why}"))),
        },
        // RocketMQ looks only at whether it is present, which is not what `false` means.
        lite::WILDCARD if text.eq_ignore_ascii_case("false") => Err(Refusal::error(format!(
            "attribute {name} = '{value}' is not allowed: any value turns it on; remove it with \
             -{name}"
        ))),
        lite::WILDCARD => Ok(text.to_owned()),
        _ => one_of(["true", "false"]),
    }
}

/// What an update makes of a group. Its attributes are changes: `+key` sets one, `-key` removes it.
pub(crate) fn updated(
    known: Option<&SubscriptionGroupConfig>,
    wanted: &SubscriptionGroupConfig,
) -> Result<SubscriptionGroupConfig, Refusal> {
    let mut attributes = known.map_or_else(BTreeMap::new, |it| it.attributes.clone());
    for (change, value) in &wanted.attributes {
        let name = change.trim().trim_start_matches(['+', '-']);
        // Earlier versions kept any attribute. Tools send the settings that they have read.
        if attributes.get(change) == Some(value) {
            continue;
        }
        let is_known = name == PRIORITY_FACTOR || LITE_ATTRIBUTES.contains(&name);
        if change.trim().starts_with('-') && (attributes.remove(name).is_some() || is_known) {
            continue;
        }
        if !is_known {
            return Err(Refusal::error(format!("unsupported key: {name}")));
        }
        attributes.insert(name.to_owned(), checked(name, value.trim())?);
    }
    let mut config = wanted.clone();
    config.attributes = attributes;
    if !config.consume_message_orderly {
        config.group_sys_flag &= !FIFO_TOPICS_ONLY;
    }
    Ok(config)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_priority_factor_is_set_kept_checked_and_removed() {
        let update = |known: &SubscriptionGroupConfig, changes: &[(&str, &str)]| {
            let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
            let mut wanted = SubscriptionGroupConfig::new("g");
            wanted.attributes = changes.iter().map(owned).collect();
            updated(Some(known), &wanted).ok()
        };
        let set = update(&auto_created("g", false), &[("+priority.factor", " 30")]).unwrap();
        let factor = |changes| update(&set, changes).map(|it| priority_factor(&it));
        assert_eq!(factor(&[]), Some(30));
        assert_eq!(factor(&[("priority.factor", "0")]), Some(0));
        assert_eq!(factor(&[("-priority.factor", "")]), Some(100));
        assert_eq!(factor(&[("+priority.factor", "101")]), None);
        assert_eq!(factor(&[("-color", "")]), None);
    }

    #[test]
    fn an_operator_who_turns_order_on_orders_all_topics() {
        let (auto, normal) = (auto_created("g", true), TopicConfig::new("T", 1, 6));
        let edit = |known: &SubscriptionGroupConfig, consume_message_orderly| {
            let wanted = SubscriptionGroupConfig {
                consume_message_orderly,
                ..known.clone()
            };
            updated(Some(known), &wanted).unwrap()
        };
        assert!(!is_ordered(&edit(&auto, true), &normal));
        assert!(is_ordered(&edit(&edit(&auto, false), true), &normal));
    }
}
