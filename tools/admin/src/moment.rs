//! Moments as operators type them.

use std::ops::Range;

use jiff::civil::{DateTime, date};
use jiff::tz::{AmbiguousOffset, TimeZone};
use raftmq_client::local_time::now_ms;

/// Numbers that are no milliseconds: a year, a date without separators, or seconds since 1970. As
/// milliseconds they would be before 2001 or in the 27th century.
const MISTAKEN: [Range<i64>; 2] = [
    1970..1_000_000_000_000,
    20_000_000_000_000..21_000_000_000_000,
];

/// Reads `now`, milliseconds since 1970, or `yyyy-MM-dd#HH:mm:ss:SSS` by this machine's clock. A
/// space or a `T` may stand for the `#`, and what is missing at the end is zero. A time in ISO 8601
/// may also end with `Z` or an offset.
#[must_use]
pub fn parse(text: &str, now_ms: i64) -> Option<i64> {
    if text == "now" {
        return Some(now_ms);
    }
    if let Ok(ms) = text.parse() {
        return Some(ms).filter(|ms| !MISTAKEN.iter().any(|range| range.contains(ms)));
    }
    if let Ok(time) = text.parse::<jiff::Timestamp>() {
        return Some(time.as_millisecond()).filter(|ms| *ms >= 0);
    }
    epoch_ms(civil(text)?, &TimeZone::system())
}

/// A time that occurs twice in autumn means the first one. One that is skipped in spring is none.
fn epoch_ms(time: DateTime, zone: &TimeZone) -> Option<i64> {
    let offset = match zone.to_ambiguous_timestamp(time).offset() {
        AmbiguousOffset::Unambiguous { offset } | AmbiguousOffset::Fold { before: offset, .. } => {
            offset
        }
        AmbiguousOffset::Gap { .. } => return None,
    };
    let local = time.duration_since(date(1970, 1, 1).at(0, 0, 0, 0));
    let ms = i64::try_from(local.as_millis()).ok()? - i64::from(offset.seconds()) * 1000;
    (ms >= 0).then_some(ms)
}

/// The moment that was given for an option.
///
/// # Errors
/// When the text is not a time; the error names the option and the allowed forms.
pub fn of_option(key: &str, text: &str) -> anyhow::Result<i64> {
    match parse(text, now_ms()) {
        Some(ms) => Ok(ms),
        None => anyhow::bail!(
            "option -{key} {text} is not a time: use now, milliseconds since 1970 (0, or 13 \
             digits) or yyyy-MM-dd#HH:mm:ss:SSS, e.g. 2026-01-31#08:00:00:000"
        ),
    }
}

fn civil(text: &str) -> Option<DateTime> {
    let (date, clock) = text.split_once(['#', ' ', 'T', 't']).unwrap_or((text, ""));
    let clock = clock.split([':', '.', ',']).filter(|part| !part.is_empty());
    let parts: Vec<&str> = date.split('-').chain(clock).collect();
    if date.split('-').count() != 3 || parts.len() > 7 {
        return None;
    }
    let (mut civil, count) = ([0_u32; 7], parts.len());
    for (place, part) in civil.iter_mut().zip(parts) {
        // `parse` alone would take a sign.
        *place = part.parse().ok().filter(|_| !part.starts_with('+'))?;
    }
    // After a point or a comma the digits are a fraction, so that 58.2 has 200 ms and not 2.
    if let Some((_, fraction)) = text.rsplit_once(['.', ','])
        && count == civil.len()
        && !fraction.contains(':')
    {
        civil[6] = format!("{fraction:0<3}").get(..3)?.parse().ok()?;
    }
    let [year, month, day, hour, minute, second, milli] = civil;
    let small = |part: u32| i8::try_from(part).ok();
    DateTime::new(
        year.try_into().ok()?,
        small(month)?,
        small(day)?,
        small(hour)?,
        small(minute)?,
        small(second)?,
        i32::try_from(milli).ok()?.checked_mul(1_000_000)?,
    )
    .ok()
}

#[cfg(test)]
mod tests {
    use raftmq_client::local_time::LocalTime;

    use super::*;

    #[test]
    fn daylight_saving_time_skips_and_repeats_an_hour() {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let moment = |text| epoch_ms(civil(text).unwrap(), &zone);
        assert_eq!(moment("2026-03-29#02:30"), None);
        assert_eq!(moment("2026-10-25#02:30"), Some(1_792_888_200_000));
        assert_eq!(moment("9999-12-31#01:00"), Some(253_402_214_400_000));
    }

    #[test]
    fn what_the_clock_shows_leads_back_to_the_moment() {
        for ms in [951_782_400_123, 1_709_164_800_000, 1_767_225_599_999] {
            let text = LocalTime::from_epoch_ms(ms).to_millis_text();
            assert_eq!(parse(&text, 0), Some(ms), "{text}");
        }
        assert_eq!(parse("now", 7), Some(7));
        for ms in [-1, 0, 1, 1_769_846_400_000, i64::MAX] {
            assert_eq!(parse(&ms.to_string(), 7), Some(ms));
        }
        assert_eq!(
            parse("2026-01-31 08:30", 0),
            parse("2026-01-31#08:30:00:000", 0)
        );
        assert!(parse("2026-01-31", 0).is_some());
        assert_eq!(parse("2026-01-31T08:30", 0), parse("2026-01-31 08:30", 0));
        for text in ["2026-01-31T08:00:00Z", "2026-01-31t16:00+08:00"] {
            assert_eq!(parse(text, 0), Some(1_769_846_400_000));
        }
        for (end, ms) in [(".2", 200), (",25", 250), (".123456", 123), (":2", 2)] {
            let moment = parse(&format!("2026-01-31 08:30:58{end}"), 0);
            assert_eq!(moment.map(|it| it % 1000), Some(ms), "{end}");
        }
    }

    #[test]
    fn what_no_clock_shows_is_no_moment() {
        for text in [
            "",
            "yesterday",
            "2026-02-30#00:00:00:000",
            "2026-13-01",
            "2026-01-01#24:00:00:000",
            "2026",
            "20260131",
            "20260131080000",
            "1769846400",
            "2026-01",
            "2026-01-01#+1:00",
            "2026-01-01#1:2:3:4:5",
        ] {
            assert_eq!(parse(text, 0), None, "{text}");
        }
    }
}
