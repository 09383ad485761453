//! Sizes and durations as operators type them, in config files, options and attributes.

/// What a setting counts. A number without a suffix is in this unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// Anything that has no suffix.
    Count,
    /// A size.
    Bytes,
    /// A size in whole MiB.
    Mebibytes,
    /// A duration.
    Millis,
    /// A duration in whole seconds.
    Seconds,
    /// A duration in whole minutes.
    Minutes,
    /// A duration in whole hours.
    Hours,
}

/// All are powers of 1024, as in RocketMQ and the JVM. `Mb` could mean bits.
fn bytes(suffix: &str) -> Option<i64> {
    if suffix == "B" {
        return Some(1);
    }
    let (prefix, rest) = suffix.split_at_checked(1)?;
    let power = "KMGT".find(&prefix.to_ascii_uppercase())?;
    let is_bits = rest.ends_with('b') && suffix.starts_with(char::is_uppercase);
    let is_known = ["", "b", "i", "ib"].contains(&&*rest.to_ascii_lowercase());
    (is_known && !is_bits).then_some(1024 << (10 * power))
}

/// `M` could mean months.
fn seconds(suffix: &str) -> Option<i64> {
    match suffix {
        "s" | "S" => Some(1),
        "m" => Some(60),
        "h" | "H" => Some(3600),
        "d" | "D" => Some(86_400),
        _ => None,
    }
}

impl Unit {
    /// The number of these units. Nothing is rounded: `90m` is no number of hours.
    pub fn parse(self, text: &str) -> Option<i64> {
        let text = text.trim();
        let (number, suffix) = text.split_at(text.trim_end_matches(char::is_alphabetic).len());
        let number: i64 = number.trim_end().parse().ok()?;
        let (factor, divisor) = match (self, suffix) {
            (_, "") | (Unit::Millis, "ms") => return Some(number),
            (Unit::Count, _) => return None,
            (Unit::Bytes, _) => (bytes(suffix)?, 1),
            (Unit::Mebibytes, _) => (bytes(suffix)?, 1 << 20),
            (Unit::Millis, _) => (seconds(suffix)? * 1000, 1),
            (Unit::Seconds, _) => (seconds(suffix)?, 1),
            (Unit::Minutes, _) => (seconds(suffix)?, 60),
            (Unit::Hours, _) => (seconds(suffix)?, 3600),
        };
        let product = number
            .checked_mul(factor)
            .filter(|it| *it >= 0 && it % divisor == 0)?;
        Some(product / divisor)
    }

    /// What [`parse`](Self::parse) accepts, for an error message.
    pub fn allowed(self) -> &'static str {
        match self {
            Unit::Count => "a whole number",
            Unit::Bytes => "a whole number of bytes, such as 4096, 64KiB or 10MB",
            Unit::Mebibytes => "a whole number of MiB, such as 100 or 1GiB",
            Unit::Millis => "a whole number of milliseconds, such as 500, 30s, 2m, 1h or 1d",
            Unit::Seconds => "a whole number of seconds, such as 30, 2m, 1h or 1d",
            Unit::Minutes => "a whole number of minutes, such as 30, 1h or 1d",
            Unit::Hours => "a whole number of hours, such as 72 or 30d",
        }
    }
}

/// Whether a number has a suffix.
pub fn has_suffix(text: &str) -> bool {
    text.trim_end().ends_with(char::is_alphabetic)
}

#[cfg(test)]
mod tests {
    use super::Unit::*;

    #[test]
    fn a_value_is_read_exactly_or_rejected() {
        for (unit, texts, expected) in [
            (
                Bytes,
                "10MB|10Mi|10MiB|10M|10m| 10 mb |10240k|10485760B",
                Some(10 << 20),
            ),
            (
                Bytes,
                "|MB|1.5G|10Mb|1,000|1e3|-1K|2d|10兆|9999999999T",
                None,
            ),
            (Mebibytes, "1024|1G", Some(1024)),
            (Millis, "2m|120 s|120000ms|120000", Some(120_000)),
            (Hours, "30d|720|720H|43200m", Some(720)),
            (Hours, "90m|1M|1h30m|1w|3600000ms|10MB", None),
            (Minutes, "-1", Some(-1)),
            (Count, "1k|1s", None),
        ] {
            for text in texts.split('|') {
                assert_eq!(unit.parse(text), expected, "{text}");
            }
        }
    }
}
