//! RocketMQ's status texts, which applications match.
//!
//! A rejection begins with RocketMQ's phrase for its cause, and continues with the value and what
//! is allowed. The differential test fails if a cause no longer gets its phrase.

use crate::v2::{Code, Status};

/// RocketMQ's phrase for a status. A part of RaftMQ's text tells the causes of one code apart.
fn phrase(status: &Status) -> Option<&'static str> {
    let has = |part: &str| status.message.contains(part);
    Some(match status.code() {
        Code::ClientIdRequired if has("has 0 bytes") => "client id cannot be empty",
        Code::IllegalFilterExpression if has("names no tag") => "subString split error",
        Code::IllegalDeliveryTime if has("further away") => {
            "the max delay time of message is too large"
        }
        Code::IllegalMessageGroup if has("is only whitespace") => {
            "message group cannot be the char sequence of whitespace"
        }
        Code::IllegalMessageGroup if has("a control character") => {
            "message group cannot contain control character"
        }
        Code::IllegalMessageGroup if has("the limit is") => "message group exceed the max size",
        Code::IllegalMessageId if has("has 0 bytes") => "message id cannot be empty",
        Code::IllegalMessageId if has("is only whitespace") => "message id cannot be empty",
        Code::IllegalMessageKey if has("is only whitespace") => {
            "key cannot be the char sequence of whitespace"
        }
        Code::IllegalMessageKey if has("a control character") => {
            "key cannot contain control character"
        }
        Code::IllegalMessageTag if has("is only whitespace") => {
            "tag cannot be the char sequence of whitespace"
        }
        Code::IllegalMessageTag if has("a control character") => {
            "tag cannot contain control character"
        }
        Code::IllegalMessageTag if has("contains '|'") => "tag cannot contain '|'",
        Code::IllegalMessagePropertyKey if has("property value") => {
            "the value of property cannot contain control character"
        }
        // A quoted name has an escape only for an unusual character.
        Code::IllegalMessagePropertyKey if has("\\") => {
            "the key of property cannot contain control character"
        }
        Code::IllegalMessagePropertyKey if has("is reserved") => "property is used by system",
        Code::InvalidReceiptHandle if has("has expired") => "receipt handle is expired",
        Code::InvalidReceiptHandle if has("is outdated") => "receipt handle is expired",
        Code::InvalidTransactionId if has("ID \"\"") => "transaction id cannot be empty",
        Code::InvalidTransactionId => "cannot found transaction data",
        Code::MessageBodyEmpty => "message body cannot be empty",
        Code::MessageBodyTooLarge => "message body cannot exceed the max",
        Code::MessageCorrupted if has("different topics") => "topic in message is not same",
        Code::MessagePropertyConflictWithType => "TopicMessageType validate failed",
        Code::TopicNotFound => "No topic route info in name server for the topic",
        Code::BadRequest if has("recovery duration") => {
            "the max transaction recovery time of message is too large"
        }
        Code::BadRequest if has("is negative") => "The priority must be greater than or equal to 0",
        Code::BadRequest if has("is of another topic") => "recall failed, topic not match",
        Code::BadRequest if has("time has come") => "recall failed, timestamp invalid",
        Code::BadRequest if has("recall handle \"") => "recall handle is invalid",
        Code::BadRequest if has("has 0 entries") => "ack message result is empty",
        _ => return None,
    })
}

impl Status {
    /// The status as a client gets it.
    pub(crate) fn phrased(mut self) -> Status {
        if let Some(phrase) = phrase(&self)
            && !self.message.starts_with(phrase)
        {
            self.message = format!("{phrase}: {}", self.message);
        }
        self
    }
}
