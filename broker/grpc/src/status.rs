//! The API's status codes, and how the broker's rejections map to them.

use raftmq_proto::code::response;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::reason::Reason;

use crate::v2::{Code, Status};

pub(crate) type Result<T> = std::result::Result<T, Status>;

impl Code {
    pub(crate) fn because(self, message: impl Into<String>) -> Status {
        Status {
            code: self.into(),
            message: message.into(),
        }
    }
}

pub(crate) fn ok() -> Status {
    Code::Ok.because("OK")
}

pub(crate) fn exhausted(what: &str) -> Status {
    raftmq_remoting::log_limited!(warn, "gRPC limit reached: too many {what}");
    Code::TooManyRequests.because(format!("this server has too many {what}; retry later"))
}

/// A response that cannot be decoded.
pub(crate) fn malformed(error: impl std::fmt::Display) -> Status {
    Code::InternalServerError.because(format!("malformed response from a broker: {error}"))
}

/// A client's string, short enough for an error message.
pub(crate) fn quoted(text: &str) -> String {
    format!("{:?}", text.chars().take(128).collect::<String>())
}

/// Whether a broker group or a nameserver failed, so that another one or a retry may succeed.
pub(crate) fn is_transient(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::InternalServerError | Code::ProxyTimeout
    )
}

/// The response if it reports success.
pub(crate) fn check(response: RemotingCommand) -> Result<RemotingCommand> {
    match response.code {
        response::SUCCESS => Ok(response),
        _ => Err(of_rejection(response)),
    }
}

pub(crate) fn of_rejection(response: RemotingCommand) -> Status {
    let code = match Reason::of(&response) {
        Reason::Busy => Code::TooManyRequests,
        Reason::Forbidden => Code::Forbidden,
        Reason::Unauthorized => Code::Unauthorized,
        Reason::Unsupported => Code::NotImplemented,
        Reason::InvalidArgument => Code::BadRequest,
        Reason::TopicName => Code::IllegalTopic,
        Reason::TopicNotFound => Code::TopicNotFound,
        Reason::GroupNotFound => Code::ConsumerGroupNotFound,
        Reason::BodyEmpty => Code::MessageBodyEmpty,
        Reason::BodyTooLarge => Code::MessageBodyTooLarge,
        Reason::PropertiesTooLarge => Code::MessagePropertiesTooLarge,
        Reason::DeliveryTime => Code::IllegalDeliveryTime,
        Reason::Filter => Code::IllegalFilterExpression,
        Reason::InvisibleTime => Code::IllegalInvisibleTime,
        Reason::ReceiptHandle => Code::InvalidReceiptHandle,
        Reason::TransactionId => Code::InvalidTransactionId,
        Reason::LiteTopicName => Code::IllegalLiteTopic,
        Reason::LiteTopicQuota => Code::LiteTopicQuotaExceeded,
        Reason::LiteSubscriptionQuota => Code::LiteSubscriptionQuotaExceeded,
        // Includes a missing leader: every SDK retries this code, but not TOO_MANY_REQUESTS.
        _ => Code::InternalServerError,
    };
    let unexplained = || format!("the broker responded with code {}", response.code);
    code.because(response.remark.unwrap_or_else(unexplained))
}
