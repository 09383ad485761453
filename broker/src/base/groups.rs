//! The settings of a consumer group that decide in which order it pops.

use std::collections::BTreeMap;

use raftmq_proto::body::{SubscriptionGroupConfig, TopicConfig};

use super::names::is_of_type;
use super::request::Refusal;

/// The attribute with the percentage of pops that follow priorities.
const PRIORITY_FACTOR: &str = "priority.factor";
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
    group.consume_message_orderly
        && (group.group_sys_flag & FIFO_TOPICS_ONLY == 0 || is_of_type(topic, "FIFO"))
}

/// The percentage of a group's pops that follow priorities.
pub(crate) fn priority_factor(group: &SubscriptionGroupConfig) -> u64 {
    let text = group.attributes.get(PRIORITY_FACTOR);
    text.and_then(|text| percentage(text)).unwrap_or(100)
}

fn percentage(text: &str) -> Option<u64> {
    text.trim().parse().ok().filter(|it| *it <= 100)
}

/// What an update makes of a group. Its attributes are changes: `+key` sets one, `-key` removes it.
pub(crate) fn updated(
    known: Option<&SubscriptionGroupConfig>,
    wanted: &SubscriptionGroupConfig,
) -> Result<SubscriptionGroupConfig, Refusal> {
    let mut attributes = known.map_or_else(BTreeMap::new, |it| it.attributes.clone());
    for (change, value) in &wanted.attributes {
        let name = change.trim_start_matches(['+', '-']);
        // Earlier versions kept any attribute. Tools send the settings that they have read.
        if attributes.get(change) == Some(value) {
            continue;
        }
        if change.starts_with('-') && (attributes.remove(name).is_some() || name == PRIORITY_FACTOR)
        {
            continue;
        }
        if name != PRIORITY_FACTOR {
            return Err(Refusal::error(format!("unsupported key: {name}")));
        }
        let factor = percentage(value).ok_or_else(|| {
            Refusal::error(format!(
                "value is not in range(0, 100): {name} = '{value}' must be a whole number"
            ))
        })?;
        attributes.insert(name.to_owned(), factor.to_string());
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
