//! What can go wrong for a caller of this crate.

use std::time::Duration;

use raftmq_proto::code::response;

/// Parts of the remarks with which access control rejects a request, in lower case. The code is not
/// enough: `NO_PERMISSION` also reports a limit or a read-only topic, which another broker group
/// may not have, and ACL 1.0 uses `SYSTEM_ERROR`.
const ACCESS_REMARKS: [&str; 11] = [
    "no accesskey is configured",
    "no acl config for",
    "no default permission for",
    "need admin permission",
    "check signature failed",
    "username cannot be null",
    "has no permission to access",
    "authentication failed",
    "authorization failed",
    "access denied",
    "by super user",
];

/// Why a call did not succeed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The request cannot be sent as it is; nothing was sent.
    #[error("{0}")]
    Invalid(String),
    /// No nameserver knows the topic.
    #[error("No route info of this topic: {topic}")]
    NoRoute {
        /// The topic asked for.
        topic: String,
    },
    /// The server refused. The text has the form of RocketMQ's client.
    #[error("CODE: {code}  DESC: {remark}")]
    Refused {
        /// Address of the server.
        address: String,
        /// Response code.
        code: i32,
        /// The server's explanation, may be empty.
        remark: String,
    },
    /// The server could not be reached or the connection was lost. The request may have been carried
    /// out all the same unless the cause is a failed connect.
    #[error("{cause}")]
    Connection {
        /// Address of the server.
        address: String,
        /// What happened to the connection.
        cause: raftmq_remoting::ClientError,
    },
    /// The time allowed is over. The request may have been carried out.
    #[error("the request did not succeed within {} \
        ms{}", allowed.as_millis(), after_last(last.as_deref()))]
    Deadline {
        /// The time that was allowed.
        allowed: Duration,
        /// How the last attempt failed, if any. One that had little time left does not count.
        last: Option<Box<Error>>,
    },
    /// The server's answer cannot be read.
    #[error("malformed response from {address}: {reason}")]
    Unreadable {
        /// Address of the server.
        address: String,
        /// What is wrong with the answer.
        reason: String,
    },
    /// The instance was shut down.
    #[error("the client is shut down")]
    Closed,
}

fn after_last(last: Option<&Error>) -> String {
    last.map(|last| format!("; last failure: {last}"))
        .unwrap_or_default()
}

impl Error {
    pub(crate) fn invalid(why: impl ToString) -> Error {
        Error::Invalid(why.to_string())
    }

    pub(crate) fn no_route(topic: &str) -> Error {
        let topic = topic.to_owned();
        Error::NoRoute { topic }
    }

    pub(crate) fn refused(address: &str, code: i32, remark: impl Into<String>) -> Error {
        Error::Refused {
            address: address.to_owned(),
            code,
            remark: remark.into(),
        }
    }

    pub(crate) fn unreadable(address: &str, reason: impl ToString) -> Error {
        let (address, reason) = (address.to_owned(), reason.to_string());
        Error::Unreadable { address, reason }
    }

    /// The response code, if a server refused. For [`Error::Deadline`] that of the last attempt.
    #[must_use]
    pub fn code(&self) -> Option<i32> {
        match self {
            Error::Refused { code, .. } => Some(*code),
            Error::Deadline {
                last: Some(last), ..
            } => last.code(),
            _ => None,
        }
    }

    /// Whether access control rejected the request: credentials are missing or wrong, or no policy
    /// allows it. The client does not retry such a request.
    #[must_use]
    pub fn is_access_denied(&self) -> bool {
        let Error::Refused {
            code: response::NO_PERMISSION | response::SYSTEM_ERROR,
            remark,
            ..
        } = self
        else {
            return false;
        };
        let remark = remark.to_ascii_lowercase();
        let has = |part: &&str| remark.contains(part);
        ACCESS_REMARKS.iter().any(has)
            || (has(&"user:") && [" is not found", " is disabled"].iter().any(has))
    }
}

/// Result of the calls of this crate.
pub type Result<T> = std::result::Result<T, Error>;
