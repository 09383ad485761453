//! The formats of retention by topic and of deletions: attributes and requests.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::body::TopicConfig;
use crate::units::{Unit, has_suffix};

/// The topic attribute with the retention time; see [`parse`].
pub const RESERVE_TIME: &str = "reserve.time";
/// The topic attribute without which [`RESERVE_TIME`] is inert. Earlier versions stored that value
/// and ignored it, and they rejected this key. So no upgrade, restore or export makes an old value
/// delete messages.
pub const ENFORCED: &str = "reserve.enforced";
/// Field of `RAFT_PURGE_TOPIC`: only messages that were stored before this time, in ms.
pub const BEFORE_FIELD: &str = "beforeTimestamp";
/// Field of its response: how many messages were removed.
pub const PURGED_FIELD: &str = "purged";

/// Reads hours, or a number with the unit `s`, `m`, `h` or `d`. `Ok(None)` is RocketMQ's -1, the
/// retention of the log.
///
/// # Errors
/// What is allowed.
pub fn parse(text: &str) -> Result<Option<Duration>, &'static str> {
    const ALLOWED: &str = "a whole number of hours above 0, a time such as 90s, 10m or 2d, or -1 \
                           for fileReservedTime";
    let text = text.trim();
    if text == "-1" {
        return Ok(None);
    }
    // The text is stored as it is, so it must be one that earlier versions read too.
    let number = text
        .trim_end_matches(char::is_alphabetic)
        .trim_end()
        .parse::<u32>();
    let seconds = match number {
        Ok(1..) if has_suffix(text) => Unit::Seconds.parse(text).ok_or(ALLOWED)?.unsigned_abs(),
        Ok(hours @ 1..) => u64::from(hours) * 3600,
        _ => return Err(ALLOWED),
    };
    Ok(Some(Duration::from_secs(seconds)))
}

/// After how long a topic's messages expire; `None` if they stay as long as the log has them.
pub fn of(topic: &TopicConfig) -> Option<Duration> {
    topic.attributes.get(ENFORCED)?;
    parse(topic.attributes.get(RESERVE_TIME)?).ok()?
}

/// Whether a topic has a retention time that is not enforced.
pub fn is_inert(topic: &TopicConfig) -> bool {
    let time = topic.attributes.get(RESERVE_TIME);
    time.is_some_and(|it| parse(it) != Ok(None)) && of(topic).is_none()
}

/// Body of `DELETE_TOPIC_IN_BROKER_LIST`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DeletedTopics {
    /// Their names.
    pub topic_list: Vec<String>,
}

/// Body of `DELETE_SUBSCRIPTION_GROUP_LIST`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DeletedGroups {
    /// Their names.
    pub group_name_list: Vec<String>,
    /// Whether their offsets are deleted too.
    pub clean_offset: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_read_exactly_or_rejected() {
        let seconds =
            ["2", " 90s", "10 m", "1H", "2d"].map(|it| parse(it).unwrap().unwrap().as_secs());
        assert_eq!(seconds, [7200, 90, 600, 3600, 172_800]);
        assert_eq!(parse("-1"), Ok(None));
        for bad in [
            "",
            "0",
            "-2",
            "1.5",
            "1M",
            "10ms",
            "1h30m",
            "1e3",
            "3天",
            "99999999999",
        ] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }
}
