//! The formats of quotas: subjects, rates, and the requests that change and list them.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::message::name;
use crate::units::Unit;

/// Field of `RAFT_UPDATE_QUOTA`: the [`Subject`].
pub const SUBJECT_FIELD: &str = "subject";
/// Its other fields, in the order of [`Rates::all`]. An absent one keeps its rate.
pub const RATE_FIELDS: [&str; 4] = [
    "sendMessages",
    "sendBytes",
    "receiveMessages",
    "receiveBytes",
];
/// The value that removes a rate.
pub const UNLIMITED: &str = "none";
/// Field of its response: `true` if the quota has changed.
pub const CHANGED_FIELD: &str = "changed";
/// The user whose quota applies to each user that has none.
pub const EACH_USER: &str = "*";
/// The highest rate.
pub const RATE_MAX: u64 = 1 << 40;
const USER_BYTES_MAX: usize = 255;

/// Whom a quota limits. Its text is the key of its row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject<'a> {
    /// `User:NAME`
    User(&'a str),
    /// `Topic:NAME`
    Topic(&'a str),
    /// `Group:NAME`
    Group(&'a str),
    /// `Group:NAME@TOPIC`
    Subscription(&'a str, &'a str),
}

impl<'a> Subject<'a> {
    /// Reads a subject.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn parse(text: &'a str) -> Result<Subject<'a>, String> {
        let topic = |it| {
            name::check_topic(it)
                .map(|()| it)
                .map_err(|why| why.to_string())
        };
        let group = |it| {
            name::check_group(it)
                .map(|()| it)
                .map_err(|why| why.to_string())
        };
        let (kind, name) = text.split_once(':').unwrap_or_default();
        let name = name.trim();
        match (&*kind.trim().to_ascii_lowercase(), name.split_once('@')) {
            ("user", _) if (1..=USER_BYTES_MAX).contains(&name.len()) => Ok(Subject::User(name)),
            ("topic", _) => topic(name).map(Subject::Topic),
            ("group", None) => group(name).map(Subject::Group),
            ("group", Some((one, on))) => Ok(Subject::Subscription(group(one)?, topic(on)?)),
            _ => Err(format!(
                "subject '{text:.80}' is not allowed: User:NAME, User:*, Topic:NAME, Group:NAME or \
                 Group:NAME@TOPIC"
            )),
        }
    }
}

impl fmt::Display for Subject<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subject::User(name) => write!(f, "User:{name}"),
            Subject::Topic(name) => write!(f, "Topic:{name}"),
            Subject::Group(name) => write!(f, "Group:{name}"),
            Subject::Subscription(group, topic) => write!(f, "Group:{group}@{topic}"),
        }
    }
}

/// Limits per second and broker group; `None` for no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Rates {
    /// Messages sent.
    pub send_messages: Option<u64>,
    /// Bytes of their bodies and properties.
    pub send_bytes: Option<u64>,
    /// Messages received.
    pub receive_messages: Option<u64>,
    /// Bytes of their records.
    pub receive_bytes: Option<u64>,
}

impl Rates {
    /// In the order of [`RATE_FIELDS`].
    pub fn all(self) -> [Option<u64>; 4] {
        [
            self.send_messages,
            self.send_bytes,
            self.receive_messages,
            self.receive_bytes,
        ]
    }

    /// These rates, with the [`RATE_FIELDS`] that `field` has a value for.
    ///
    /// # Errors
    /// Which value is not allowed, and what is.
    pub fn changed<'a>(self, field: impl Fn(&str) -> Option<&'a str>) -> Result<Rates, String> {
        let mut all = self.all();
        for (rate, name) in all.iter_mut().zip(RATE_FIELDS) {
            if let Some(text) = field(name) {
                *rate = parse_rate(name, text.trim())?;
            }
        }
        let [send_messages, send_bytes, receive_messages, receive_bytes] = all;
        Ok(Rates {
            send_messages,
            send_bytes,
            receive_messages,
            receive_bytes,
        })
    }
}

fn parse_rate(field: &str, text: &str) -> Result<Option<u64>, String> {
    if text.eq_ignore_ascii_case(UNLIMITED) {
        return Ok(None);
    }
    let unit = if field.ends_with("Bytes") {
        Unit::Bytes
    } else {
        Unit::Count
    };
    match unit.parse(text).map(u64::try_from) {
        Some(Ok(rate @ ..=RATE_MAX)) => Ok(Some(rate)),
        _ => Err(format!(
            "{field} = '{text:.32}' is not allowed: {}, per second, from 0 to {RATE_MAX}; or \
             {UNLIMITED}",
            unit.allowed()
        )),
    }
}

/// An item of the response to `RAFT_LIST_QUOTAS`. The counts are those of the responding member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct QuotaStatus {
    /// Its [`Subject`].
    pub subject: String,
    /// The broker group.
    pub broker_name: String,
    /// Its limits.
    pub rates: Rates,
    /// Sends that it has delayed.
    pub delayed_sends: u64,
    /// Sends that it has rejected.
    pub rejected_sends: u64,
    /// Times that it has delayed a pull or pop.
    pub delayed_receives: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subjects_and_rates_are_read_exactly_or_rejected() {
        let subject = |text| Subject::parse(text).map(|it| it.to_string());
        assert_eq!(subject("user: a@b").unwrap(), "User:a@b");
        assert_eq!(subject("GROUP:g@T").unwrap(), "Group:g@T");
        for bad in [
            "orders",
            "User:",
            "Topic:a*",
            "Group:g@",
            "Group:g@T@U",
            "Cluster:c",
        ] {
            assert!(subject(bad).is_err(), "{bad}");
        }
        assert_eq!(parse_rate("sendBytes", "2 MiB"), Ok(Some(2 << 20)));
        assert_eq!(parse_rate("sendBytes", "None"), Ok(None));
        assert!(parse_rate("sendMessages", "2MiB").is_err());
        for bad in ["", "-1", "1.5", "1,000", "10Mb", "1e3", "99999999999GiB"] {
            assert!(parse_rate("sendBytes", bad).is_err(), "{bad}");
        }
    }
}
