//! When a message is to be delivered, and where it waits until then. Pure. RocketMQ: `HookUtils.handleScheduleMessage`.

use raftmq_proto::command::Write;
use raftmq_proto::message::{name, properties};
use raftmq_proto::reason::Reason;
use raftmq_proto::table;

use crate::base::request::Refusal;
use crate::base::time::millis;
use crate::config::later::DelayConfig;

/// The delivery time in ms that ons-client and RocketMQ's OpenMessaging client send.
const START_DELIVER_TIME: &str = "__STARTDELIVERTIME";

/// The properties that ask for a delivery time. If a message has several, the first in this order counts.
pub const TIMES: [&str; 4] = [
    properties::TIMER_DELAY_SEC,
    properties::TIMER_DELAY_MS,
    properties::TIMER_DELIVER_MS,
    START_DELIVER_TIME,
];

/// When a delayed message is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Due {
    /// When the message is delivered, in ms since 1970.
    pub at_ms: i64,
    /// The message's delay level, from 1 on; 0 if the message names a time.
    pub level: i32,
}

impl Due {
    /// What a message's properties ask for; `None` if it is to be delivered at once.
    pub(crate) fn of(
        properties: &str,
        config: &DelayConfig,
        now_ms: i64,
    ) -> Result<Option<Due>, Refusal> {
        if let Some(text) = properties::get(properties, properties::DELAY) {
            let level = text.trim().parse::<i32>().map_err(|_not_a_number| {
                Refusal::illegal(format!(
                    "property DELAY = '{text}' is not a delay level: 1 to {}",
                    config.levels.len()
                ))
            })?;
            if level > 0 {
                return Ok(Some(Due::at_level(level, config, now_ms)));
            }
        }
        let time = TIMES.into_iter().find_map(|name| {
            let value = properties::get(properties, name)?;
            Some((name, value))
        });
        let Some((name, text)) = time.filter(|_| !has_fired(properties)) else {
            return Ok(None);
        };
        if !config.timers {
            let text = format!("property {name} is set, but timerWheelEnable is false");
            return Err(Refusal::error(text));
        }
        let number = text.trim().parse::<i64>().map_err(|_not_a_number| {
            Refusal::illegal(format!("property {name} = '{text}' is not an integer"))
        })?;
        let at_ms = match name {
            properties::TIMER_DELAY_SEC => now_ms.saturating_add(number.saturating_mul(1000)),
            properties::TIMER_DELAY_MS => now_ms.saturating_add(number),
            _ => number,
        };
        if properties::get(properties, properties::TIMER_DEL_UNIQKEY).is_some() {
            // Stored as any other message, it would be delivered, and the one that it is to take back too.
            return Err(Refusal::illegal(format!(
                "property {} is not supported: recall a delayed message with its recall handle",
                properties::TIMER_DEL_UNIQKEY
            )));
        }
        let max = millis(config.timer_max);
        if at_ms.saturating_sub(now_ms) > max {
            return Err(Refusal::illegal(format!(
                "property {name} = '{text}' is further away than timerMaxDelaySec = {}",
                config.timer_max.as_secs()
            ))
            .because(Reason::DeliveryTime));
        }
        // A message whose time has passed is delivered at once.
        Ok((at_ms > now_ms).then_some(Due { at_ms, level: 0 }))
    }

    /// Due after the delay of a level. Levels begin at 1; one above the highest counts as the highest.
    pub fn at_level(level: i32, config: &DelayConfig, now_ms: i64) -> Due {
        let count = config.levels.len();
        let nth = usize::try_from(level.max(1)).unwrap_or(count).min(count);
        let delay = config.levels.get(nth - 1).copied().unwrap_or_default();
        let delay = millis(delay);
        Due {
            at_ms: now_ms.saturating_add(delay),
            level: i32::try_from(nth).unwrap_or(i32::MAX),
        }
    }

    /// System topic and queue in which the message waits.
    pub(crate) fn place(self) -> (&'static str, i32) {
        match self.level {
            0 => (name::TIMER_TOPIC, 0),
            level => (name::SCHEDULE_TOPIC, level - 1),
        }
    }

    /// The row by which the message is found when it is due. `record` is the message's index in its step.
    pub fn row(self, record: u32, unique_key: &str) -> Write {
        let value = key_hash(unique_key).to_be_bytes();
        Write::put_for(record, table::TIMERS, row_prefix(self.at_ms), value)
    }
}

/// Whether the message was received from a timer, and is now sent on.
fn has_fired(properties: &str) -> bool {
    properties::get(properties, properties::TIMER_OUT_MS).is_some()
}

/// The beginning of the keys of all rows that are due at a time.
pub(crate) fn row_prefix(at_ms: i64) -> [u8; 8] {
    at_ms.max(0).to_be_bytes()
}

/// When a row is due.
pub fn due_of(key: &[u8]) -> Option<i64> {
    key.first_chunk().map(|at| i64::from_be_bytes(*at))
}

/// The hash of a unique key. Each row has it as its value, so that a recall finds its message without
/// reading all others that are due at the same time.
pub(crate) fn key_hash(unique_key: &str) -> u32 {
    crc32fast::hash(unique_key.as_bytes())
}

/// Refuses properties that ask for a delay, for a message that cannot be delayed. `what` names the message in the refusal.
pub(crate) fn refuse_any(properties: &str, what: &str, now_ms: i64) -> Result<(), Refusal> {
    let is_set = |name: &&str| {
        let value = properties::get(properties, name);
        let at_once = if [properties::TIMER_DELIVER_MS, START_DELIVER_TIME].contains(name) {
            now_ms
        } else {
            0
        };
        value.is_some_and(|value| {
            value
                .trim()
                .parse::<i64>()
                .map_or(true, |value| value > at_once)
        })
    };
    let times = TIMES.into_iter().filter(|_| !has_fired(properties));
    match [properties::DELAY].into_iter().chain(times).find(is_set) {
        Some(name) => Err(Refusal::illegal(format!(
            "{what} cannot be delayed, but property {name} is set"
        ))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use raftmq_proto::code::response;

    use super::*;

    fn config() -> DelayConfig {
        DelayConfig {
            levels: [1, 5, 10].map(Duration::from_secs).to_vec(),
            timers: true,
            timer_max: Duration::from_secs(100),
            recall: false,
        }
    }

    fn due(text: &str) -> Result<Option<(i64, i32)>, i32> {
        let text = text.replace('=', "\u{1}").replace(';', "\u{2}");
        match Due::of(&text, &config(), 1_000_000) {
            Ok(due) => Ok(due.map(|due| (due.at_ms, due.level))),
            Err(refusal) => Err(refusal.code),
        }
    }

    #[test]
    fn properties_decide_when() {
        let illegal = Err(response::MESSAGE_ILLEGAL);
        for (text, wanted) in [
            ("", Ok(None)),
            ("DELAY=0", Ok(None)),
            ("DELAY=-1", Ok(None)),
            ("DELAY=2", Ok(Some((1_005_000, 2)))),
            ("DELAY=99", Ok(Some((1_010_000, 3)))),
            ("DELAY=2;TIMER_DELAY_SEC=7", Ok(Some((1_005_000, 2)))),
            ("DELAY=x", illegal),
            ("DELAY=9999999999", illegal),
            ("TIMER_DELAY_SEC=7", Ok(Some((1_007_000, 0)))),
            ("TIMER_DELAY_MS=7", Ok(Some((1_000_007, 0)))),
            ("TIMER_DELIVER_MS=1000001", Ok(Some((1_000_001, 0)))),
            ("TIMER_DELIVER_MS=1000000", Ok(None)),
            (
                "TIMER_DELIVER_MS=5;TIMER_DELAY_MS=9",
                Ok(Some((1_000_009, 0))),
            ),
            ("__STARTDELIVERTIME=1000001", Ok(Some((1_000_001, 0)))),
            ("__STARTDELIVERTIME=0", Ok(None)),
            ("__STARTDELIVERTIME=1000001;TIMER_OUT_MS=1000001", Ok(None)),
            ("__STARTDELIVERTIME=1100001", illegal),
            ("TIMER_DELAY_SEC=-3", Ok(None)),
            ("TIMER_DELAY_SEC=7;TIMER_OUT_MS=5", Ok(None)),
            ("DELAY=2;TIMER_OUT_MS=5", Ok(Some((1_005_000, 2)))),
            ("TIMER_DELAY_SEC=100", Ok(Some((1_100_000, 0)))),
            ("TIMER_DELAY_SEC=101", illegal),
            ("TIMER_DELAY_SEC=9223372036854775807", illegal),
            ("TIMER_DELIVER_MS=9223372036854775807", illegal),
            ("TIMER_DELAY_SEC=soon", illegal),
            ("TIMER_DELIVER_MS=1000001;TIMER_DEL_UNIQKEY=T+K", illegal),
        ] {
            assert_eq!(due(text), wanted, "{text}");
        }
    }

    #[test]
    fn a_batch_may_have_a_delivery_time_only_in_the_past() {
        for name in [properties::TIMER_DELIVER_MS, START_DELIVER_TIME] {
            let text = format!("{name}\u{1}1000\u{2}");
            assert!(refuse_any(&text, "a batch", 999).is_err(), "{name}");
            assert!(refuse_any(&text, "a batch", 1000).is_ok(), "{name}");
        }
    }

    /// A transaction that was begun before the limits were lowered can still be committed.
    #[test]
    fn limits_do_not_hold_for_an_accepted_message() {
        let config = DelayConfig {
            timers: false,
            ..config()
        };
        let text = "TIMER_DELAY_SEC\u{1}101\u{2}";
        assert!(Due::of(text, &config, 1_000_000).is_err());
        let due = Due::of(text, &config.without_limits(), 1_000_000).unwrap();
        assert_eq!(due.map(|due| due.at_ms), Some(1_101_000));
    }

    /// Rows are found in the order in which they are due.
    #[test]
    fn rows_sort_by_time() {
        let times = [0, 1, 255, 256, 1 << 40, i64::MAX];
        assert!(
            times
                .windows(2)
                .all(|two| row_prefix(two[0]) < row_prefix(two[1]))
        );
        assert!(times.iter().all(|at| due_of(&row_prefix(*at)) == Some(*at)));
    }
}
