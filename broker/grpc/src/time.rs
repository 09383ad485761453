//! Protobuf's times, and milliseconds.

use std::time::{SystemTime, UNIX_EPOCH};

use crate::v2::{Duration, Timestamp};

pub(crate) fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    millis(since.unwrap_or_default())
}

pub(crate) fn millis(duration: std::time::Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

fn join(seconds: i64, nanos: i32) -> i64 {
    let ms = i64::from(nanos / 1_000_000);
    seconds.saturating_mul(1000).saturating_add(ms)
}

pub(crate) fn duration_ms(duration: Duration) -> i64 {
    join(duration.seconds, duration.nanos)
}

pub(crate) fn timestamp_ms(timestamp: Timestamp) -> i64 {
    join(timestamp.seconds, timestamp.nanos)
}

pub(crate) fn timestamp(ms: i64) -> Timestamp {
    Timestamp {
        seconds: ms.div_euclid(1000),
        nanos: ms.rem_euclid(1000) as i32 * 1_000_000,
    }
}

pub(crate) fn duration(ms: i64) -> Duration {
    let Timestamp { seconds, nanos } = timestamp(ms.max(0));
    Duration { seconds, nanos }
}
