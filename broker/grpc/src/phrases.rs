//! RocketMQ's status texts, which applications match.
//!
//! A rejection begins with RocketMQ's phrase for its cause, and continues with the value and what
//! is allowed. The differential test fails if a cause no longer gets its phrase.

use crate::v2::{Code, Status};

/// For each code: a part of RaftMQ's text that tells the causes apart, and RocketMQ's phrase.
fn phrases(code: Code) -> &'static [(&'static str, &'static str)] {
    match code {
        Code::ClientIdRequired => &[("has 0 bytes", "client id cannot be empty")],
        Code::IllegalFilterExpression => &[("names no tag", "subString split error")],
        Code::IllegalDeliveryTime => {
            &[("further away", "the max delay time of message is too large")]
        }
        Code::IllegalMessageGroup => &[
            (
                "is only whitespace",
                "message group cannot be the char sequence of whitespace",
            ),
            (
                "a control character",
                "message group cannot contain control character",
            ),
            ("the limit is", "message group exceed the max size"),
        ],
        Code::IllegalMessageId => &[
            ("has 0 bytes", "message id cannot be empty"),
            ("is only whitespace", "message id cannot be empty"),
        ],
        Code::IllegalMessageKey => &[
            (
                "is only whitespace",
                "key cannot be the char sequence of whitespace",
            ),
            (
                "a control character",
                "key cannot contain control character",
            ),
        ],
        Code::IllegalMessageTag => &[
            (
                "is only whitespace",
                "tag cannot be the char sequence of whitespace",
            ),
            (
                "a control character",
                "tag cannot contain control character",
            ),
            ("contains '|'", "tag cannot contain '|'"),
        ],
        Code::IllegalMessagePropertyKey => &[
            (
                "property value",
                "the value of property cannot contain control character",
            ),
            // A quoted name has an escape only for an unusual character.
            ("\\", "the key of property cannot contain control character"),
            ("is reserved", "property is used by system"),
        ],
        Code::InvalidReceiptHandle => &[
            ("has expired", "receipt handle is expired"),
            ("is outdated", "receipt handle is expired"),
        ],
        Code::InvalidTransactionId => &[
            ("ID \"\"", "transaction id cannot be empty"),
            ("", "cannot found transaction data"),
        ],
        Code::MessageBodyEmpty => &[("", "message body cannot be empty")],
        Code::MessageBodyTooLarge => &[("", "message body cannot exceed the max")],
        Code::MessageCorrupted => &[("different topics", "topic in message is not same")],
        Code::MessagePropertyConflictWithType => &[("", "TopicMessageType validate failed")],
        Code::TopicNotFound => &[("", "No topic route info in name server for the topic")],
        Code::BadRequest => &[
            (
                "recovery duration",
                "the max transaction recovery time of message is too large",
            ),
            (
                "is negative",
                "The priority must be greater than or equal to 0",
            ),
            ("is of another topic", "recall failed, topic not match"),
            ("time has come", "recall failed, timestamp invalid"),
            ("recall handle \"", "recall handle is invalid"),
            ("has 0 entries", "ack message result is empty"),
        ],
        _ => &[],
    }
}

impl Status {
    /// The status as a client gets it.
    pub(crate) fn phrased(mut self) -> Status {
        let mut known = phrases(self.code()).iter();
        if let Some((_, phrase)) = known.find(|(part, _)| self.message.contains(part))
            && !self.message.starts_with(phrase)
        {
            self.message = format!("{phrase}: {}", self.message);
        }
        self
    }
}
