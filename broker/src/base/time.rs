//! The wall clock, and the ticks of periodic tasks.

use std::time::Duration;

use jiff::Timestamp;
use jiff::tz::TimeZone;
pub(crate) use raftmq_raft::{next_tick, now_ms};

/// A duration in whole milliseconds, saturating.
pub(crate) fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// Hour of the day in the machine's time zone, 0 to 23. An unknown zone counts as UTC.
pub(crate) fn local_hour(now_ms: i64) -> u8 {
    let moment = Timestamp::from_millisecond(now_ms).unwrap_or_default();
    TimeZone::system().to_datetime(moment).hour().unsigned_abs()
}

/// A warning if `TZ` names a zone that is not installed, as is usual in slim images.
pub(crate) fn unknown_zone() -> Option<String> {
    let zone = std::env::var("TZ").ok()?;
    TimeZone::try_system().err()?;
    Some(format!(
        "TZ = '{zone}' is not a known time zone, so all hours are UTC, including deleteWhen: \
         install tzdata, or give the offset, as in TZ=CST-8"
    ))
}
