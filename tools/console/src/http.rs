//! Responses, and failures with their status.

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{AsHeaderName, CONTENT_TYPE, HeaderValue};
use hyper::{HeaderMap, StatusCode};
use raftmq_admin::command::one_line;
use raftmq_admin::command::rollout::Incomplete;
use raftmq_client::Error;
use raftmq_proto::code::response;
use serde_json::{Value, json};

pub(crate) type Response = hyper::Response<Full<Bytes>>;
pub(crate) type Result<T> = std::result::Result<T, Failure>;

/// Parts of the remarks that reject the credentials themselves, not a permission.
const UNAUTHENTICATED: [&str; 3] = [
    "Check signature failed",
    "username cannot be null",
    "No accessKey is configured",
];

#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) status: StatusCode,
    pub(crate) text: String,
}

impl Failure {
    pub(crate) fn new(status: StatusCode, text: impl Into<String>) -> Failure {
        let text = text.into();
        Failure { status, text }
    }

    pub(crate) fn invalid(text: impl Into<String>) -> Failure {
        Failure::new(StatusCode::BAD_REQUEST, text)
    }

    pub(crate) fn not_found(text: impl Into<String>) -> Failure {
        Failure::new(StatusCode::NOT_FOUND, text)
    }

    /// The cluster has failed, or could not be reached.
    pub(crate) fn upstream(text: impl ToString) -> Failure {
        Failure::new(StatusCode::BAD_GATEWAY, text.to_string())
    }

    pub(crate) fn is_denied(&self) -> bool {
        [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&self.status)
    }

    pub(crate) fn into_response(self) -> Response {
        let mut response = json_response(&json!({"error": self.text}));
        *response.status_mut() = self.status;
        response
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let text = match &error {
            Error::Refused { remark, .. } if !remark.is_empty() => remark.clone(),
            other => other.to_string(),
        };
        let status = match (&error, error.code()) {
            _ if error.is_access_denied() => {
                match UNAUTHENTICATED.iter().any(|part| text.contains(part)) {
                    true => StatusCode::UNAUTHORIZED,
                    false => StatusCode::FORBIDDEN,
                }
            }
            (Error::Invalid(_), _)
            | (_, Some(response::INVALID_PARAMETER | response::MESSAGE_ILLEGAL)) => {
                StatusCode::BAD_REQUEST
            }
            (Error::NoRoute { .. }, _)
            | (
                _,
                Some(
                    response::TOPIC_NOT_EXIST
                    | response::SUBSCRIPTION_GROUP_NOT_EXIST
                    | response::CONSUMER_NOT_ONLINE
                    | response::QUERY_NOT_FOUND,
                ),
            ) => StatusCode::NOT_FOUND,
            _ => StatusCode::BAD_GATEWAY,
        };
        Failure { status, text }
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Failure {
        if let Some(incomplete) = error.downcast_ref::<Incomplete>() {
            let status = match incomplete.cause.clone().map(|it| Failure::from(it).status) {
                _ if incomplete.is_denied_by_name_server => StatusCode::FORBIDDEN,
                status => status.unwrap_or(StatusCode::BAD_GATEWAY),
            };
            return Failure::new(status, one_line(&error));
        }
        match error.downcast_ref::<Error>() {
            Some(cause) => cause.clone().into(),
            None => Failure::upstream(one_line(&error)),
        }
    }
}

pub(crate) fn response(content_type: &'static str, body: impl Into<Bytes>) -> Response {
    let mut response = Response::new(Full::new(body.into()));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

pub(crate) fn json_response(value: &Value) -> Response {
    response("application/json", value.to_string())
}

/// A header that is not text counts as empty, which no check accepts.
pub(crate) fn header(headers: &HeaderMap, name: impl AsHeaderName) -> Option<&str> {
    Some(headers.get(name)?.to_str().unwrap_or_default())
}
