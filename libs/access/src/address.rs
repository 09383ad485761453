//! The address patterns of ACL 1.0 white lists.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;

use ipnet::IpNet;

use crate::{Error, shown};

/// Most address ranges in one list. Each request is compared with all of them.
const RANGES_MAX: usize = 1024;

type Range = RangeInclusive<IpAddr>;

/// Addresses that skip the checks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct WhiteList {
    /// As written.
    pub(crate) patterns: Vec<String>,
    ranges: Vec<Range>,
}

impl WhiteList {
    pub(crate) fn parse<'a>(patterns: impl IntoIterator<Item = &'a str>) -> Result<Self, Error> {
        let mut list = WhiteList::default();
        patterns.into_iter().try_for_each(|it| list.add(it))?;
        Ok(list)
    }

    /// Adds a pattern. A blank one matches nobody.
    pub(crate) fn add(&mut self, pattern: &str) -> Result<(), Error> {
        let pattern = pattern.trim();
        if pattern.is_empty() {
            return Ok(());
        }
        let Some(ranges) = ranges(pattern) else {
            let (pattern, advice) = (shown(pattern), advice(pattern));
            return Err(Error(format!(
                "{pattern} is not a valid address pattern: {advice}"
            )));
        };
        if self.ranges.len() + ranges.len() > RANGES_MAX {
            let text = format!("a white list may have at most {RANGES_MAX} addresses or ranges");
            return Err(Error(text));
        }
        self.ranges.extend(ranges);
        self.patterns.push(pattern.to_owned());
        Ok(())
    }

    pub(crate) fn extend(&mut self, other: &WhiteList) {
        self.patterns.extend_from_slice(&other.patterns);
        self.ranges.extend_from_slice(&other.ranges);
    }

    pub(crate) fn contains(&self, ip: IpAddr) -> bool {
        let ip = ip.to_canonical();
        self.ranges.iter().any(|range| range.contains(&ip))
    }
}

/// Splits a list at the commas that are not within braces.
pub(crate) fn split(list: &str) -> impl Iterator<Item = &str> {
    let mut in_braces = false;
    list.split(move |c| {
        in_braces = c == '{' || (in_braces && c != '}');
        c == ',' && !in_braces
    })
}

fn ranges(pattern: &str) -> Option<Vec<Range>> {
    let single = |text: &str| {
        let ip = text.trim().parse::<IpAddr>().ok()?.to_canonical();
        Some(ip..=ip)
    };
    if matches!(pattern, "*" | "*.*.*.*" | "*:*:*:*:*:*:*:*") {
        // Every IPv4 address sorts before every IPv6 address.
        let last = Ipv6Addr::from_bits(u128::MAX);
        Some(vec![IpAddr::from(Ipv4Addr::UNSPECIFIED)..=last.into()])
    } else if let Some(open) = pattern.strip_suffix('}') {
        let (head, lasts) = open.split_once('{')?;
        let join = |last: &str| single(&format!("{head}{}", last.trim()));
        let is_whole_part = head.ends_with(['.', ':']);
        is_whole_part.then(|| lasts.split(',').map(join).collect())?
    } else if !pattern.contains(['*', '-']) {
        pattern.split(',').map(single).collect()
    } else if pattern.contains(':') {
        Some(vec![v6_range(pattern)?])
    } else {
        Some(vec![v4_range(pattern)?])
    }
}

/// As in RocketMQ, the parts after the first star or range are not compared.
fn v4_range(pattern: &str) -> Option<Range> {
    let parts: [&str; 4] = pattern.split('.').collect::<Vec<_>>().try_into().ok()?;
    let open = parts.iter().position(|part| part.contains(['*', '-']))?;
    let (mut first, mut last) = ([0; 4], [u8::MAX; 4]);
    for (at, part) in parts.into_iter().enumerate() {
        let (low, high) = bounds(part, "255");
        let (low, high): (u8, u8) = (low.parse().ok()?, high.parse().ok()?);
        if low > high {
            return None;
        }
        if at <= open {
            (first[at], last[at]) = (low, high);
        }
    }
    (open > 0).then(|| IpAddr::from(first)..=IpAddr::from(last))
}

/// The last part is a star or a range. A range may also precede a final star.
fn v6_range(pattern: &str) -> Option<Range> {
    let (head, tail) = pattern.rsplit_once(':')?;
    let (low, high) = bounds(tail, "ffff");
    let (first, last) = match head.rsplit_once(':') {
        Some((front, part)) if tail == "*" && part.contains('-') => {
            let (from, to) = bounds(part, "ffff");
            (format!("{front}:{from}"), format!("{front}:{to}"))
        }
        _ => (head.to_owned(), head.to_owned()),
    };
    let first: Ipv6Addr = format!("{first}:{low}").parse().ok()?;
    let last: Ipv6Addr = format!("{last}:{high}").parse().ok()?;
    // An empty bound would form `::`, and with it a far wider range.
    let has_bounds = !pattern.contains(":-") && !pattern.contains("-:") && !high.is_empty();
    (has_bounds && first <= last).then(|| IpAddr::from(first)..=IpAddr::from(last))
}

fn bounds<'a>(part: &'a str, max: &'a str) -> (&'a str, &'a str) {
    match part.trim() {
        "*" => ("0", max),
        part => part.split_once('-').unwrap_or((part, part)),
    }
}

/// How to write what the author probably meant. It is never applied: that could widen a list.
fn advice(pattern: &str) -> String {
    if let Ok(IpNet::V4(net)) = pattern.parse()
        && net.prefix_len() >= 8
    {
        let octets = net.network().octets().into_iter();
        let part = |pair| match pair {
            (0, u8::MAX) => "*".to_owned(),
            (low, high) if low == high => format!("{low}"),
            (low, high) => format!("{low}-{high}"),
        };
        let parts: Vec<String> = octets.zip(net.broadcast().octets()).map(part).collect();
        return format!("ACL 1.0 has no CIDR; write {}", parts.join("."));
    }
    let padded = [".*", ".*.*"].map(|stars| format!("{pattern}{stars}"));
    match padded.into_iter().find(|it| v4_range(it).is_some()) {
        Some(padded) if pattern.ends_with('*') => format!("write all four parts: {padded}"),
        _ if pattern.contains(';') => "use one list item per pattern, or commas between whole \
                                       addresses"
            .to_owned(),
        _ => "write 10.1.2.3, 10.1.*.*, 10.1.2-9.*, 10.1.2.{3,4} or 10.1.2.3,10.1.2.4; host \
              names are not resolved"
            .to_owned(),
    }
}
