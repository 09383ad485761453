//! What a consumer wants of a topic.

use raftmq_proto::body::SubscriptionData;
use raftmq_proto::filter::TagFilter;

use crate::local_time::now_ms;
use crate::message::MessageExt;

/// A topic and the filter on its messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscription {
    /// Topic.
    pub topic: String,
    /// `*` for everything, else tags such as `TagA || TagB`; of type SQL92 an expression.
    pub expression: String,
    /// `TAG` or `SQL92`.
    pub expression_type: String,
    /// When the subscription was made, milliseconds since the epoch. Brokers keep the newest.
    pub version: i64,
    filter: TagFilter,
}

impl Subscription {
    /// Subscribes by tags: `*` or nothing for all messages, else tags separated by `||`.
    #[must_use]
    pub fn tags(topic: impl Into<String>, expression: &str) -> Subscription {
        let filter = TagFilter::parse(expression.trim()).unwrap_or(TagFilter::All);
        let expression = match filter {
            TagFilter::All => "*",
            TagFilter::Tags { .. } => expression,
        };
        Subscription {
            topic: topic.into(),
            expression: expression.to_owned(),
            expression_type: "TAG".to_owned(),
            version: now_ms(),
            filter,
        }
    }

    /// Subscribes by an SQL92 expression over message properties. The broker must have it enabled.
    #[must_use]
    pub fn sql(topic: impl Into<String>, expression: impl Into<String>) -> Subscription {
        Subscription {
            expression: expression.into(),
            expression_type: "SQL92".to_owned(),
            ..Subscription::tags(topic, "*")
        }
    }

    /// Whether the message's tag is subscribed to. A consumer has to check this for pulled
    /// messages, as brokers compare hashes of tags only.
    #[must_use]
    pub fn wants(&self, message: &MessageExt) -> bool {
        self.filter.matches_tag(message.tag().unwrap_or_default())
    }

    pub(crate) fn data(&self) -> SubscriptionData {
        SubscriptionData {
            topic: self.topic.clone(),
            sub_string: self.expression.clone(),
            sub_version: self.version,
            expression_type: self.expression_type.clone(),
            ..SubscriptionData::of_filter(&self.filter)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_taken_apart() {
        let subscription = Subscription::tags("T", " b || a||b || ");
        assert_eq!(subscription.expression, " b || a||b || ");
        let data = subscription.data();
        assert_eq!(data.sub_string, " b || a||b || ");
        assert!(data.tags_set.iter().eq(["a", "b"]), "{data:?}");
        assert_eq!(data.code_set.len(), 2);
    }

    #[test]
    fn star_and_nothing_mean_everything() {
        for expression in ["*", "", "  ", "||"] {
            let subscription = Subscription::tags("T", expression);
            assert_eq!(subscription.expression, "*");
            assert!(subscription.data().tags_set.is_empty(), "{expression:?}");
        }
    }
}
