//! A line in the log for each request that changes something: the sender's address, the request, and its outcome.

use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::time::Instant;

use raftmq_proto::body::UserInfo;
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::properties_file;

use crate::LogLimit;

/// Header fields of a request that are logged.
const FIELDS_SHOWN_MAX: usize = 16;
/// Characters of a request's body that are logged: most configuration changes fit.
const BODY_SHOWN_MAX: usize = 500;
/// Characters that are logged of the name and of the value of a header field.
const FIELD_SHOWN_MAX: usize = 255;

/// Parts of the names of settings and header fields whose values are secret, in lower case.
const SECRET_WORDS: [&str; 7] = [
    "password",
    "secret",
    "signature",
    "securitytoken",
    "credentials",
    "initauthentication",
    "archiveaccesskey",
];

/// Whether `text` is or contains the name of a secret, in any letter case.
pub fn mentions_secret(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    SECRET_WORDS.iter().any(|word| text.contains(word))
}

/// Logs a request of `client` that changes something, and its response, without secrets. `user` is
/// who has been authenticated. `resources` names what it changes, if the server knows.
pub fn audit(
    client: SocketAddr,
    user: Option<&str>,
    request: &RemotingCommand,
    resources: Option<&str>,
    answer: &RemotingCommand,
) {
    // Separate limits, so that a flood of rejected requests cannot hide a change that was made.
    static SUCCEEDED: LogLimit = LogLimit::new(10_000);
    static FAILED: LogLimit = LogLimit::new(100);
    let limit = match answer.code {
        response::SUCCESS => &SUCCEEDED,
        _ => &FAILED,
    };
    if let Some(suppressed) = limit.admit(Instant::now()) {
        let shorten = |text: &String| text.chars().take(BODY_SHOWN_MAX).collect::<String>();
        tracing::info!(
            %client,
            user = user.map(|name| name.chars().take(FIELD_SHOWN_MAX).collect::<String>()),
            request = request::name(request.code),
            what = what(request),
            answer = answer.code,
            resources = resources.map(|text| text.chars().take(BODY_SHOWN_MAX).collect::<String>()),
            remark = answer.remark.as_ref().map(shorten),
            suppressed = NonZeroU64::new(suppressed),
            "audit"
        );
    }
}

/// The fields of a request and the beginning of its body. The log escapes line ends and control characters.
fn what(request: &RemotingCommand) -> String {
    let mut text = String::new();
    for (name, value) in request.ext_fields.iter().take(FIELDS_SHOWN_MAX) {
        push(&mut text, name, FIELD_SHOWN_MAX);
        text.push('=');
        let value = if mentions_secret(name) { "***" } else { value };
        push(&mut text, value, FIELD_SHOWN_MAX);
        text.push(' ');
    }
    push(&mut text, body(request).trim_end(), BODY_SHOWN_MAX);
    text
}

/// Bodies that can hold secrets are parsed, so that no escape or encoding hides one from the mask.
fn body(request: &RemotingCommand) -> String {
    let body = request.body.to_bytes();
    // A character takes up to four bytes.
    let front = &body[..body.len().min(4 * BODY_SHOWN_MAX)];
    match request.code {
        request::AUTH_CREATE_USER | request::AUTH_UPDATE_USER => {
            let shown = |mut user: UserInfo| {
                user.password = user.password.map(|_| "***".to_owned());
                String::from_utf8_lossy(&user.to_json()).into_owned()
            };
            UserInfo::from_json(front).map_or_else(|_| "***".to_owned(), shown)
        }
        request::UPDATE_AND_CREATE_ACL_CONFIG if !front.is_empty() => "***".to_owned(),
        request::UPDATE_BROKER_CONFIG | request::UPDATE_NAMESRV_CONFIG => {
            let entries = properties_file::parse(front).entries.into_iter();
            let line = |entry: properties_file::Entry| {
                // A URL may have a password before its host, or a token in its query.
                let is_secret = mentions_secret(&entry.key)
                    || mentions_secret(&entry.value)
                    || (entry.value.contains("://") && entry.value.contains(['@', '?']));
                let value = if is_secret { "***" } else { &entry.value };
                format!("{}={value}\n", entry.key)
            };
            entries.map(line).collect()
        }
        _ => String::from_utf8_lossy(front).into_owned(),
    }
}

fn push(text: &mut String, part: &str, max: usize) {
    text.extend(part.chars().take(max));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_told_in_short() {
        let request = RemotingCommand::request(request::UPDATE_BROKER_CONFIG).with_field("a", "1");
        let long = format!("traceOn=true\n{}", "x".repeat(10_000));
        let text = what(&request.clone().with_body(long.into_bytes()));
        assert!(text.starts_with("a=1 traceOn=true\nxxx"), "{text}");
        assert!(text.len() < BODY_SHOWN_MAX + 20);
        // A conf ends with a line end.
        let short = request.with_body(b"traceOn=true\n".to_vec());
        assert_eq!(what(&short), "a=1 traceOn=true");
    }

    #[test]
    fn secrets_are_masked() {
        let with =
            |code, body: &str| RemotingCommand::request(code).with_body(body.as_bytes().to_vec());
        let account = with(50, "").with_field("accessKey", "shown");
        let settings = "initAuthenticationUser={\"username\":\"a\",\\\n\"p\":\"hunter2\"}\n\
            tls.server.keyPassword hunter2\ntypo={\"secretKey\":\"hunter2\"}\nshown=1";
        for request in [
            account.with_field("secretKey", "hunter2"),
            with(3001, r#"{"username":"shown","p\u0061ssword":"hunter2"}"#),
            with(3002, r#"{"password":"hunter2"#).with_field("username", "shown"),
            with(25, settings),
            with(318, settings),
        ] {
            let request = request.with_field("Signature", "hunter2");
            let text = what(&request.with_field("SecurityToken", "hunter2"));
            assert!(
                text.contains("shown") && !text.contains("hunter2"),
                "{text}"
            );
        }
    }
}
