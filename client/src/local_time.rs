//! Local civil time. RocketMQ's tools print times in the machine's zone and its unique keys count
//! from the local start of the month.

use jiff::civil::date;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

/// A moment in the machine's time zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalTime {
    /// Full year, e.g. 2026.
    pub year: i32,
    /// 1 to 12.
    pub month: u32,
    /// 1 to 31.
    pub day: u32,
    /// 0 to 23.
    pub hour: u32,
    /// 0 to 59.
    pub minute: u32,
    /// 0 to 60 (leap second).
    pub second: u32,
    /// 0 to 999.
    pub millisecond: u32,
}

impl LocalTime {
    /// The local time of `epoch_ms` milliseconds since 1970-01-01 UTC, limited to the years -9999
    /// to 9999.
    #[must_use]
    pub fn from_epoch_ms(epoch_ms: i64) -> LocalTime {
        let moment = Timestamp::from_millisecond(epoch_ms).unwrap_or(Timestamp::MAX);
        let offset = TimeZone::system().to_offset(moment);
        let local_ms = epoch_ms.saturating_add(i64::from(offset.seconds()) * 1000);
        let epoch = date(1970, 1, 1).at(0, 0, 0, 0);
        let time = epoch.saturating_add(SignedDuration::from_millis(local_ms));
        LocalTime {
            year: time.year().into(),
            month: time.month().unsigned_abs().into(),
            day: time.day().unsigned_abs().into(),
            hour: time.hour().unsigned_abs().into(),
            minute: time.minute().unsigned_abs().into(),
            second: time.second().unsigned_abs().into(),
            millisecond: time.millisecond().unsigned_abs().into(),
        }
    }

    /// `yyyy-MM-dd HH:mm:ss`.
    #[must_use]
    pub fn to_seconds_text(self) -> String {
        format!(
            "{:04}-{:02}-{:02} {:02}:{:02}:{:02}",
            self.year, self.month, self.day, self.hour, self.minute, self.second
        )
    }

    /// `yyyy-MM-dd HH:mm:ss,SSS`.
    #[must_use]
    pub fn to_millis_text(self) -> String {
        format!("{},{:03}", self.to_seconds_text(), self.millisecond)
    }

    /// Milliseconds since the local start of this moment's month (an hour off in a month in which
    /// the clocks change, which no reader of it can notice).
    #[must_use]
    pub fn ms_of_month(self) -> i64 {
        let hours = i64::from(self.day - 1) * 24 + i64::from(self.hour);
        let seconds = (hours * 60 + i64::from(self.minute)) * 60 + i64::from(self.second);
        seconds * 1000 + i64::from(self.millisecond)
    }
}

/// Milliseconds since 1970-01-01 UTC, now.
#[must_use]
pub fn now_ms() -> i64 {
    std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .map_or(0, |since| since.as_millis() as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_have_the_tools_forms() {
        let time = LocalTime {
            year: 2026,
            month: 3,
            day: 4,
            hour: 5,
            minute: 6,
            second: 7,
            millisecond: 8,
        };
        assert_eq!(time.to_seconds_text(), "2026-03-04 05:06:07");
        assert_eq!(time.to_millis_text(), "2026-03-04 05:06:07,008");
        assert_eq!(time.ms_of_month(), ((3 * 24 + 5) * 60 + 6) * 60_000 + 7_008);
    }

    #[test]
    fn milliseconds_survive_also_before_the_epoch() {
        assert_eq!(LocalTime::from_epoch_ms(1_234).millisecond, 234);
        assert_eq!(LocalTime::from_epoch_ms(-1).millisecond, 999);
    }

    #[test]
    fn absurd_times_are_limited() {
        assert_eq!(LocalTime::from_epoch_ms(i64::MAX).year, 9999);
        assert_eq!(LocalTime::from_epoch_ms(i64::MIN).year, -9999);
    }
}
