//! What is delivered later than it was sent: delay levels, timers, transactions.

use std::time::Duration;

use raftmq_proto::units::{Unit, has_suffix};

use super::ConfigError;
use super::values::Values;

/// Maximum number of levels in `messageDelayLevel`; RocketMQ's default has 18.
const LEVELS_MAX: usize = 128;
/// Longest delay of a level, and highest `timerMaxDelaySec`: a year.
const DELAY_MAX: Duration = Duration::from_secs(366 * 24 * 3600);

/// Delayed messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DelayConfig {
    /// `messageDelayLevel`: the delay of each level, from level 1 on. Not empty.
    pub levels: Vec<Duration>,
    /// `timerWheelEnable`: whether a message may name the time of its delivery.
    pub timers: bool,
    /// `timerMaxDelaySec`: how far in the future a message's delivery may be.
    pub timer_max: Duration,
    /// `recallMessageEnable`: whether a message that waits for its time may be taken back.
    pub recall: bool,
}

impl DelayConfig {
    /// The same without limits, for a message whose delay was accepted before: the limits may have changed since.
    pub(crate) fn without_limits(&self) -> DelayConfig {
        DelayConfig {
            timers: true,
            timer_max: Duration::MAX,
            ..self.clone()
        }
    }
}

/// Transactions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionSettings {
    /// `transactionTimeOut`: how long a producer has to end a transaction by itself.
    pub timeout: Duration,
    /// `transactionCheckInterval`: time between two check-backs.
    pub check_interval: Duration,
    /// `transactionCheckMax`: check-backs before a transaction is given up.
    pub check_max: u32,
}

pub(super) fn delays(values: &mut Values) -> Result<DelayConfig, ConfigError> {
    const KEY: &str = "messageDelayLevel";
    let levels: Option<Vec<_>> = values.text(KEY).split_whitespace().map(delay).collect();
    let levels = levels.filter(|levels| (1..=LEVELS_MAX).contains(&levels.len()));
    let allowed =
        "1 to 128 delays with their unit (s, m, h or d), such as 1s 5s 10m 2h; a year at most";
    let longest = i64::try_from(DELAY_MAX.as_secs()).unwrap_or(i64::MAX);
    Ok(DelayConfig {
        levels: levels.ok_or_else(|| values.rejected(KEY, allowed))?,
        timers: values.flag("timerWheelEnable"),
        timer_max: values.seconds("timerMaxDelaySec", 1, longest),
        recall: values.flag("recallMessageEnable"),
    })
}

fn delay(text: &str) -> Option<Duration> {
    let seconds = Unit::Seconds
        .parse(&text.to_ascii_lowercase())
        .filter(|_| has_suffix(text))?;
    let delay = Duration::from_secs(seconds.unsigned_abs());
    (delay <= DELAY_MAX).then_some(delay)
}

pub(super) fn transactions(values: &mut Values) -> TransactionSettings {
    TransactionSettings {
        timeout: values.millis("transactionTimeOut", 0, 24 * 3600 * 1000),
        check_interval: values.millis("transactionCheckInterval", 100, 24 * 3600 * 1000),
        check_max: u32::try_from(values.number("transactionCheckMax", 1, 1_000_000)).unwrap_or(15),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_need_a_unit() {
        let seconds = |text| delay(text).map(|delay| delay.as_secs());
        for (text, delay) in [
            ("1s", 1),
            ("90m", 5400),
            ("2H", 7200),
            ("0s", 0),
            ("3d", 259_200),
        ] {
            assert_eq!(seconds(text), Some(delay), "{text}");
        }
        for text in [
            "",
            "5",
            "s",
            "-1s",
            "1.5s",
            "1ms",
            "99999999999999999999s",
            "367d",
            "5ü",
        ] {
            assert_eq!(seconds(text), None, "{text}");
        }
    }
}
