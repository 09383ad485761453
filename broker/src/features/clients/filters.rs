//! What each consumer subscribes to, in a form that can be compared and shown.

use std::collections::BTreeSet;
use std::sync::Arc;

use raftmq_proto::body::SubscriptionData;
use raftmq_proto::filter::TagFilter;
use raftmq_proto::message::name;

/// Beyond these sizes, a filter and the remaining topics are each replaced by their checksum.
const FILTER_BYTES_MAX: usize = 200;
const TEXT_BYTES_MAX: usize = 1024;
/// Distinct texts that a consumer group keeps. Two already prove that its members differ.
const VARIANTS_MAX: usize = 4;

/// The distinct subscriptions in a consumer group. Members that agree share one text.
#[derive(Debug, Default)]
pub(super) struct Variants(Vec<Arc<str>>);

impl Variants {
    /// The text for a heartbeat, unless it has no subscription or there are too many variants.
    pub(super) fn share(&mut self, subscriptions: &[SubscriptionData]) -> Option<Arc<str>> {
        let text = Some(describe(subscriptions)).filter(|it| !it.is_empty())?;
        self.0.retain(|it| Arc::strong_count(it) > 1);
        if self.0.len() < VARIANTS_MAX && self.0.iter().all(|it| **it != text) {
            self.0.push(text.as_str().into());
        }
        self.0.iter().find(|it| ***it == text).cloned()
    }
}

/// A sorted line `TOPIC (FILTER)` for each topic. Clients add the retry topic by themselves.
fn describe(subscriptions: &[SubscriptionData]) -> String {
    let line = |it: &SubscriptionData| {
        let filter = match TagFilter::parse(&it.sub_string)
            .ok()
            .filter(|_| it.is_tag_type())
        {
            Some(TagFilter::All) => "*".to_owned(),
            Some(TagFilter::Tags { tags, .. }) => Vec::from_iter(tags).join(" || "),
            None => Vec::from_iter(it.sub_string.split_whitespace()).join(" "),
        };
        match filter.len() > FILTER_BYTES_MAX {
            true => format!("{} ({filter:.40}… {})", it.topic, checksum(&filter)),
            false => format!("{} ({filter})", it.topic),
        }
    };
    let own = subscriptions
        .iter()
        .filter(|it| !name::is_retry_topic(&it.topic));
    let (mut text, mut rest) = (String::new(), String::new());
    for line in own.map(line).collect::<BTreeSet<_>>() {
        let fits = rest.is_empty() && text.len() + line.len() < TEXT_BYTES_MAX;
        let part = if fits { &mut text } else { &mut rest };
        part.extend([&line.replace('\n', " "), "\n"]);
    }
    match rest.is_empty() {
        true => text,
        false => format!("{text}further topics ({})", checksum(&rest)),
    }
}

fn checksum(text: &str) -> String {
    format!("checksum {:08x}", crc32fast::hash(text.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(pairs: &[(&str, &str)]) -> Vec<SubscriptionData> {
        let data = |(n, it): (i64, &(&str, &str))| SubscriptionData::of_tags(it.0, it.1, n);
        (1..).zip(pairs).map(|it| data(it).unwrap()).collect()
    }

    #[test]
    fn spelling_order_and_the_retry_topic_do_not_count() {
        let one = describe(&of(&[("T", "A||B"), ("U", ""), ("%RETRY%g", "*")]));
        assert_eq!(one, describe(&of(&[("U", "*"), ("T", " B || A ")])));
        assert_eq!(one, "T (A || B)\nU (*)\n");
    }

    #[test]
    fn a_difference_beyond_the_limits_still_shows() {
        let names = Vec::from_iter((100..900).map(|n| format!("topic{n}")));
        let mut many = Vec::from_iter(names.iter().map(|it| (&**it, "*")));
        let before = describe(&of(&many));
        many[799].1 = "A";
        assert!(before != describe(&of(&many)) && before.len() < TEXT_BYTES_MAX + 40);
        let long = |end| describe(&of(&[("T", &format!("{}{end}", "A".repeat(9000)))]));
        assert!(long(1) != long(2) && long(1).len() < 100);
    }

    #[test]
    fn variants_that_no_member_has_make_room() {
        let mut variants = Variants::default();
        let mut share = |n: usize| variants.share(&of(&[("T", &n.to_string())]));
        let mut kept = Vec::from_iter((0..VARIANTS_MAX).map(&mut share));
        assert!(kept.iter().all(Option::is_some) && share(9).is_none() && share(0).is_some());
        kept.pop();
        assert!(share(9).is_some());
    }
}
