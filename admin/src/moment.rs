//! Moments as operators type them.

use std::ops::Range;

use raftmq_client::local_time::{LocalTime, now_ms};

/// A moment after the year 9999, the last one that the text form can express.
const END_MS: i64 = 253_402_300_800_000;
/// Numbers that are no milliseconds: a year, a date without separators, or seconds since 1970. As
/// milliseconds they would be before 2001 or in the 27th century.
const MISTAKEN: [Range<i64>; 2] = [
    1970..1_000_000_000_000,
    20_000_000_000_000..21_000_000_000_000,
];

/// Reads `now`, milliseconds since 1970, or `yyyy-MM-dd#HH:mm:ss:SSS` by this machine's clock; in the latter a blank may stand for
/// the `#`, and what is missing at the end is zero.
#[must_use]
pub fn parse(text: &str, now_ms: i64) -> Option<i64> {
    if text == "now" {
        return Some(now_ms);
    }
    if let Ok(ms) = text.parse() {
        return Some(ms).filter(|ms| !MISTAKEN.iter().any(|range| range.contains(ms)));
    }
    let wanted = civil(text)?;
    // The local time grows with the moment, so the moment at which a clock shows `wanted` is found
    // by halving. Of a time that the clock shows twice in autumn, this finds one of the two
    // moments.
    let (mut before, mut after) = (0, END_MS);
    while after - before > 1 {
        let middle = before + (after - before) / 2;
        if shown(middle) < wanted {
            before = middle;
        } else {
            after = middle;
        }
    }
    // A day that its month does not have, or an hour that is left out in spring, is never shown.
    (shown(after) == wanted).then_some(after)
}

/// The moment that was given for an option.
///
/// # Errors
/// When the text is not a time; the error names the option and the allowed forms.
pub fn of_option(key: &str, text: &str) -> anyhow::Result<i64> {
    match parse(text, now_ms()) {
        Some(ms) => Ok(ms),
        None => anyhow::bail!(
            "option -{key} {text} is not a time: give now, milliseconds since 1970 (0, or 13 \
             digits) or yyyy-MM-dd#HH:mm:ss:SSS, e.g. 2026-01-31#08:00:00:000"
        ),
    }
}

type Civil = [u32; 7];

fn shown(epoch_ms: i64) -> Civil {
    let time = LocalTime::from_epoch_ms(epoch_ms);
    [
        u32::try_from(time.year).unwrap_or_default(),
        time.month,
        time.day,
        time.hour,
        time.minute,
        time.second,
        time.millisecond,
    ]
}

fn civil(text: &str) -> Option<Civil> {
    let (date, clock) = text.split_once(['#', ' ']).unwrap_or((text, ""));
    let clock = clock.split([':', '.', ',']).filter(|part| !part.is_empty());
    let parts: Vec<&str> = date.split('-').chain(clock).collect();
    if date.split('-').count() != 3 || parts.len() > 7 {
        return None;
    }
    let (mut civil, count) = (Civil::default(), parts.len());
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
    Some(civil)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_clock_shows_leads_back_to_the_moment() {
        for ms in [951_782_400_123, 1_709_164_800_000, 1_767_225_599_999] {
            let [year, month, day, hour, minute, second, milli] = shown(ms);
            let text =
                format!("{year}-{month:02}-{day:02}#{hour:02}:{minute:02}:{second:02}:{milli:03}");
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
