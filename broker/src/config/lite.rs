//! Limits and expiry of lite topics.

use std::time::Duration;

use super::values::Values;

/// Lite topics of a broker group, unless `enableLmqQuota` is set.
const TOPICS_MAX: u64 = 2_000_000;
const DAY_MS: i64 = 24 * 3600 * 1000;

/// See the module's description.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiteConfig {
    /// `maxLmqConsumeQueueNum` with `enableLmqQuota`: lite topics of all parents.
    pub topics_max: u64,
    /// `maxLiteSubscriptionCount`: subscriptions of all clients.
    pub subscriptions_max: u64,
    /// `liteActiveMax`: lite topics with unconsumed messages that all groups keep in memory.
    pub active_max: usize,
    /// `liteTtlCheckInterval`: the pause between two passes over a parent's lite topics.
    pub sweep_interval: Duration,
    /// `liteSubscriptionCheckTimeoutMills`: a client that is silent for so long is unsubscribed.
    pub client_timeout: Duration,
}

pub(super) fn read(values: &mut Values) -> LiteConfig {
    const QUOTA: &str = "maxLmqConsumeQueueNum";
    let has_quota = values.flag("enableLmqQuota");
    if !has_quota && values.text(QUOTA) != "20000" {
        values.warnings.push(format!(
            "configuration key {QUOTA} has no effect without enableLmqQuota = true; the limit is \
             {TOPICS_MAX} lite topics"
        ));
    }
    let mut number = |key| values.unsigned(key, 0, i32::MAX.into());
    LiteConfig {
        topics_max: if has_quota { number(QUOTA) } else { TOPICS_MAX },
        subscriptions_max: number("maxLiteSubscriptionCount"),
        active_max: values.count("liteActiveMax", 1, 10_000_000),
        sweep_interval: values.millis("liteTtlCheckInterval", 100, DAY_MS),
        client_timeout: values.millis("liteSubscriptionCheckTimeoutMills", 1000, DAY_MS),
    }
}
