//! What a failed S3 request means.
//!
//! The body of an error response may repeat the access key and the signed headers. So only its
//! status and its code are ever shown.

use std::error::Error as _;
use std::time::Duration;

use super::Auth;
use crate::Error;

/// How `object_store` introduces a response. Its error types are private.
const STATUS: &str = "Server returned non-2xx status code: ";
const ERROR_BODY: &str = "Server returned error response: ";
const CAUSE_MAX: usize = 200;

#[derive(Debug)]
pub(super) enum Failure {
    Response { status: u16, code: String },
    Other(String),
}

impl From<object_store::Error> for Failure {
    fn from(error: object_store::Error) -> Failure {
        let text = error.to_string();
        let response = |status, body: &str| {
            let code = body.split_once("<Code>").map_or("", |(_, rest)| rest);
            let code = code.chars().take_while(char::is_ascii_alphanumeric);
            let code = code.take(CAUSE_MAX).collect();
            Failure::Response { status, code }
        };
        if let Some((_, rest)) = text.split_once(STATUS) {
            let status = rest.get(..3).and_then(|it| it.parse().ok());
            return response(status.unwrap_or(500), rest);
        }
        if let Some((_, body)) = text.split_once(ERROR_BODY) {
            return response(500, body);
        }
        if text.contains("redirect without LOCATION") {
            return response(301, "");
        }
        let root = std::iter::successors(error.source(), |it| (*it).source()).last();
        let cause = root.map_or(text, ToString::to_string);
        Failure::Other(cause.chars().take(CAUSE_MAX).collect())
    }
}

impl Failure {
    pub(super) fn timeout(limit: Duration) -> Failure {
        Failure::Other(format!("no response within {} s", limit.as_secs()))
    }

    /// Whether the same request may succeed a moment later.
    pub(super) fn is_transient(&self) -> bool {
        match self {
            Failure::Response { status, code } => {
                matches!(status, 408 | 429 | 500..) || code == "RequestTimeout"
            }
            Failure::Other(_) => true,
        }
    }

    /// Whether an upload may have been rejected for its lack of a checksum.
    pub(super) fn wants_checksum(&self) -> bool {
        matches!(self, Failure::Response { status: 400, code } if ["InvalidRequest", "MissingContentMD5"].contains(&&**code))
    }

    /// For a request to the source of the credentials, which says nothing about the bucket.
    pub(super) fn of_credentials(self, object: &str, auth: Auth) -> Error {
        let source = match auth {
            Auth::Keys => "the configured keys",
            Auth::Instance => "the metadata service (archiveAuth=instance)",
            Auth::WebIdentity => "the token service (archiveAuth=webIdentity)",
            Auth::Container => "the container's agent (archiveAuth=container)",
        };
        let why = match self {
            Failure::Response { status, code } => format!("HTTP {status} {code}"),
            Failure::Other(cause) => cause,
        };
        Error::Bucket {
            object: object.to_owned(),
            cause: format!("no credentials from {source}: {}", why.trim_end()),
        }
    }

    /// `server` is the endpoint's URL.
    pub(super) fn about(self, object: &str, server: &str) -> Error {
        let cause = match self {
            Failure::Other(cause) if cause.contains("UnknownIssuer") => {
                format!("the certificate of {server} is not trusted; set archiveTrustCertPath")
            }
            Failure::Other(cause) if cause.contains("CaUsedAsEndEntity") => format!(
                "the certificate of {server} is marked as a CA; give the server one with \
                 basicConstraints=CA:FALSE, and name it or its issuer in archiveTrustCertPath"
            ),
            Failure::Other(cause) if cause.contains("InvalidContentType") => {
                format!("{server} does not use TLS; begin archiveEndpoint with http://")
            }
            Failure::Other(cause) => format!("{server}: {cause}"),
            Failure::Response { status, code } => {
                let meaning = match (status, code.as_str()) {
                    (404, "NoSuchKey") => return Error::Missing(object.to_owned()),
                    (416, _) => {
                        return Error::corrupt(object, "it ends before the requested range");
                    }
                    (_, "NoSuchBucket") => "the bucket of archiveUrl does not exist",
                    (_, "RequestTimeTooSkewed") => "this machine's clock is wrong",
                    (_, "SecondLevelDomainForbidden") => "set archiveAddressing=virtual",
                    (_, "PublicEndpointForbidden") => {
                        "set archiveEndpoint to the region's internal endpoint, or to the bucket's \
                         own domain with archiveAddressing=domain"
                    }
                    (301 | 307, _) | (_, "AuthorizationHeaderMalformed") => {
                        "the bucket is in another region; check archiveRegion"
                    }
                    (_, "AccessDenied") => {
                        "the credentials lack a permission for the bucket or its KMS key"
                    }
                    (401 | 403, _) | (_, "ExpiredToken" | "InvalidToken") => {
                        "the credentials were rejected"
                    }
                    (400 | 404 | 405, "") => "not an S3 response; check archiveEndpoint",
                    _ => "the server rejected the request",
                };
                let response = format!("{status} {code}");
                format!("{meaning} (HTTP {} from {server})", response.trim_end())
            }
        };
        let object = object.to_owned();
        Error::Bucket { object, cause }
    }
}
