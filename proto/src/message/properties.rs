//! A message's properties: `name \u{1} value \u{2}`, again and again.
//!
//! Java ends the last pair with `\u{2}` as well, some clients do not; both are read. Readers ignore
//! a pair without a name or a value.

/// Between a name and its value.
pub const NAME_VALUE_SEPARATOR: char = '\u{1}';
/// After a pair.
pub const PROPERTY_SEPARATOR: char = '\u{2}';
/// Most bytes of properties a record can hold: their length has 16 bits, one of them the sign.
pub const PROPERTIES_MAX: usize = i16::MAX as usize;

/// Keys to find the message by, separated by blanks.
pub const KEYS: &str = "KEYS";
/// The tag to filter by.
pub const TAGS: &str = "TAGS";
/// Whether the sender waits until the message is stored safely.
pub const WAIT: &str = "WAIT";
/// Delay level, 1 to 18.
pub const DELAY: &str = "DELAY";
/// Topic a retried message came from first.
pub const RETRY_TOPIC: &str = "RETRY_TOPIC";
/// Topic of a message that waits under a system topic.
pub const REAL_TOPIC: &str = "REAL_TOPIC";
/// Queue of a message that waits under a system topic.
pub const REAL_QID: &str = "REAL_QID";
/// `true` on a half message.
pub const TRAN_MSG: &str = "TRAN_MSG";
/// Producer group.
pub const PGROUP: &str = "PGROUP";
/// Lowest offset of the queue, set by clients on receipt.
pub const MIN_OFFSET: &str = "MIN_OFFSET";
/// Highest offset of the queue, set by clients on receipt.
pub const MAX_OFFSET: &str = "MAX_OFFSET";
/// Offset message id before retries.
pub const ORIGIN_MESSAGE_ID: &str = "ORIGIN_MESSAGE_ID";
/// Region of the broker.
pub const MSG_REGION: &str = "MSG_REGION";
/// Whether clients trace the message.
pub const TRACE_ON: &str = "TRACE_ON";
/// The id the client gave the message.
pub const UNIQ_KEY: &str = "UNIQ_KEY";
/// The application's own identity of a message, for topics that deduplicate sends.
pub const DEDUP_KEY: &str = "DEDUP_KEY";
/// The cluster from which a topic link has copied the message. Links skip such messages.
pub const LINK_SOURCE: &str = "LINK_SOURCE";
/// The host that a gRPC producer has named.
pub const BORN_HOST: &str = "__BORNHOST";
/// When a gRPC producer sent the message, in ms.
pub const BORN_TIMESTAMP: &str = "BORN_TIMESTAMP";
/// Seconds before a transaction is first checked.
pub const CHECK_IMMUNITY_TIME_IN_SECONDS: &str = "CHECK_IMMUNITY_TIME_IN_SECONDS";
/// Id of the transaction.
pub const TRANSACTION_ID: &str = "__transactionId__";
/// How often the transaction was checked.
pub const TRANSACTION_CHECK_TIMES: &str = "TRANSACTION_CHECK_TIMES";
/// Client id that waits for a reply message.
pub const REPLY_TO_CLIENT: &str = "REPLY_TO_CLIENT";
/// When the broker pushed a reply message, in ms.
pub const PUSH_REPLY_TIME: &str = "PUSH_REPLY_TIME";
/// Name of the cluster that stored the message.
pub const CLUSTER: &str = "CLUSTER";
/// Receipt handle of a message taken by POP.
pub const POP_CK: &str = "POP_CK";
/// The message group: an orderly consumer group pops its messages in order.
pub const SHARDING_KEY: &str = "__SHARDINGKEY";
/// In a topic of type PRIORITY, the queue that the message goes to. Higher is popped first.
pub const PRIORITY: &str = "_SYS_MSG_PRIORITY_";
/// The topic that a dead letter came from.
pub const DLQ_ORIGIN_TOPIC: &str = "DLQ_ORIGIN_TOPIC";
/// The ID that a dead letter had there.
pub const DLQ_ORIGIN_MESSAGE_ID: &str = "DLQ_ORIGIN_MESSAGE_ID";
/// Deliver after so many seconds.
pub const TIMER_DELAY_SEC: &str = "TIMER_DELAY_SEC";
/// Deliver at this time, in ms.
pub const TIMER_DELIVER_MS: &str = "TIMER_DELIVER_MS";
/// Deliver after so many ms.
pub const TIMER_DELAY_MS: &str = "TIMER_DELAY_MS";
/// How often a timer message was put off.
pub const TIMER_ROLL_TIMES: &str = "TIMER_ROLL_TIMES";
/// Delivery time of a timer message, in ms.
pub const TIMER_OUT_MS: &str = "TIMER_OUT_MS";
/// When a timer message began to wait, in ms.
pub const TIMER_ENQUEUE_MS: &str = "TIMER_ENQUEUE_MS";
/// When a timer message was stored in its queue, in ms.
pub const TIMER_DEQUEUE_MS: &str = "TIMER_DEQUEUE_MS";
/// Names a timer message to cancel.
pub const TIMER_DEL_UNIQKEY: &str = "TIMER_DEL_UNIQKEY";

/// All pairs, in order. A name may occur several times; its last value counts.
pub fn parse<'a>(properties: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    // Pairs are short, so a loop over bytes is several times faster than a search for a `char`.
    let cut = |text: &'a str, separator: char| {
        let at = text.bytes().position(|byte| byte == separator as u8)?;
        Some((&text[..at], &text[at + 1..]))
    };
    let mut rest = Some(properties);
    let pairs = std::iter::from_fn(move || {
        let text = rest?;
        let split = cut(text, PROPERTY_SEPARATOR);
        rest = split.map(|(_, rest)| rest);
        Some(split.map_or(text, |(pair, _)| pair))
    });
    let pairs = pairs.filter_map(move |pair| cut(pair, NAME_VALUE_SEPARATOR));
    pairs.filter(|(name, value)| !name.is_empty() && !value.is_empty())
}

/// The value of a property.
pub fn get<'a>(properties: &'a str, name: &str) -> Option<&'a str> {
    // Most names are absent, and a substring search is much faster than splitting.
    if !properties.contains(name) {
        return None;
    }
    // From the end, so that the last of repeated names is found first.
    properties.rsplit(PROPERTY_SEPARATOR).find_map(|pair| {
        let value = pair
            .strip_prefix(name)?
            .strip_prefix(NAME_VALUE_SEPARATOR)?;
        (!value.is_empty() && !name.is_empty()).then_some(value)
    })
}

/// Writes pairs as a properties string. Pairs without name or value are left out, and so are
/// separator characters inside of names and values: they cannot be carried.
pub fn encode<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let mut builder = PropertiesBuilder::from_encoded("");
    for (name, value) in pairs {
        builder.push(name, value);
    }
    builder.finish()
}

/// A properties string under change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PropertiesBuilder {
    text: String,
}

impl PropertiesBuilder {
    /// No properties yet.
    pub fn new() -> Self {
        PropertiesBuilder::default()
    }

    /// Starts from an encoded string, with room for some bytes more.
    pub fn from_encoded(properties: &str) -> Self {
        let mut text = String::with_capacity(properties.len() + 160);
        text.push_str(properties);
        if !text.is_empty() && !text.ends_with(PROPERTY_SEPARATOR) {
            text.push(PROPERTY_SEPARATOR);
        }
        PropertiesBuilder { text }
    }

    /// The value of a property.
    pub fn get(&self, name: &str) -> Option<&str> {
        get(&self.text, name)
    }

    /// Sets a property, replacing its former value. An empty value removes it. Separator
    /// characters inside of name and value are left out: they cannot be carried.
    pub fn set(&mut self, name: &str, value: &str) -> &mut Self {
        self.remove(name);
        self.push(name, value);
        self
    }

    /// Removes a property; `true` if it was there.
    pub fn remove(&mut self, name: &str) -> bool {
        if self.get(name).is_none() {
            return false;
        }
        let mut kept = String::with_capacity(self.text.capacity());
        for pair in self.text.split_inclusive(PROPERTY_SEPARATOR) {
            let value = pair.strip_prefix(name);
            if !value.is_some_and(|value| value.starts_with(NAME_VALUE_SEPARATOR)) {
                kept.push_str(pair);
            }
        }
        self.text = kept;
        true
    }

    /// The string so far.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The encoded string.
    pub fn finish(self) -> String {
        self.text
    }

    /// Appends a pair without looking for an earlier one of its name.
    fn push(&mut self, name: &str, value: &str) {
        let carried = |text: &str| text.chars().any(|c| !is_separator(c));
        if carried(name) && carried(value) {
            self.push_text(name, NAME_VALUE_SEPARATOR);
            self.push_text(value, PROPERTY_SEPARATOR);
        }
    }

    fn push_text(&mut self, text: &str, separator: char) {
        if text.bytes().any(|byte| is_separator(byte.into())) {
            self.text.extend(text.split(is_separator));
        } else {
            self.text.push_str(text);
        }
        self.text.push(separator);
    }
}

fn is_separator(c: char) -> bool {
    c == NAME_VALUE_SEPARATOR || c == PROPERTY_SEPARATOR
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn last_separator_may_be_missing() {
        for text in [
            "KEYS\u{1}k\u{2}TAGS\u{1}a\u{2}",
            "KEYS\u{1}k\u{2}TAGS\u{1}a",
        ] {
            assert_eq!(
                parse(text).collect::<Vec<_>>(),
                [("KEYS", "k"), ("TAGS", "a")]
            );
            assert_eq!(get(text, TAGS), Some("a"));
            assert_eq!(get(text, KEYS), Some("k"));
            assert_eq!(get(text, "KEY"), None);
            assert_eq!(get(text, "AGS"), None);
            let mut builder = PropertiesBuilder::from_encoded(text);
            builder.set("CLUSTER", "c");
            assert_eq!(
                builder.finish(),
                "KEYS\u{1}k\u{2}TAGS\u{1}a\u{2}CLUSTER\u{1}c\u{2}"
            );
        }
    }

    #[test]
    fn pairs_without_name_or_value_do_not_exist() {
        let text = "\u{1}v\u{2}n\u{1}\u{2}n\u{2}\u{2}a\u{1}b\u{1}c\u{2}";
        assert_eq!(parse(text).collect::<Vec<_>>(), [("a", "b\u{1}c")]);
        assert_eq!(get(text, "n"), None);
        assert_eq!(get(text, ""), None);
    }

    #[test]
    fn a_value_cannot_smuggle_in_a_property() {
        let text = encode([("REGION", "r\u{2}TAGS\u{1}x")]);
        assert_eq!(parse(&text).collect::<Vec<_>>(), [("REGION", "rTAGSx")]);
    }

    #[test]
    fn set_replaces_and_empty_removes() {
        let mut builder = PropertiesBuilder::from_encoded("A\u{1}1\u{2}B\u{1}2\u{2}A\u{1}3\u{2}");
        assert_eq!(builder.get("A"), Some("3"));
        builder.set("A", "4").set("B", "");
        assert_eq!(builder.as_str(), "A\u{1}4\u{2}");
        assert!(builder.remove("A"));
        assert!(!builder.remove("A"));
        assert_eq!(builder.finish(), "");
    }

    proptest! {
        #[test]
        fn pairs_round_trip(pairs in prop::collection::vec(("[^\u{1}\u{2}]{1,12}", "[^\u{1}\u{2}]{1,12}"), 0..12)) {
            let text = encode(pairs.iter().map(|(n, v)| (n.as_str(), v.as_str())));
            let read: Vec<_> = parse(&text).map(|(n, v)| (n.to_owned(), v.to_owned())).collect();
            prop_assert_eq!(&read, &pairs);
            let last: HashMap<_, _> = pairs.into_iter().collect();
            for (name, value) in &last {
                prop_assert_eq!(get(&text, name), Some(value.as_str()));
            }
        }

        #[test]
        fn get_agrees_with_parse_on_any_text(text in "[ab\u{1}\u{2}é]{0,40}", name in "[abé]{0,3}") {
            let parsed = parse(&text).filter(|(n, _)| *n == name).last().map(|(_, v)| v);
            prop_assert_eq!(get(&text, &name), parsed);
            let mut builder = PropertiesBuilder::from_encoded(&text);
            builder.remove(&name);
            prop_assert_eq!(builder.get(&name), None);
            let others = |t: &str| parse(t).filter(|(n, _)| *n != name).map(|(n, v)| format!("{n}={v}")).collect::<Vec<_>>();
            prop_assert_eq!(others(builder.as_str()), others(&text));
        }
    }
}
