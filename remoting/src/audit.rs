//! A line in the log for each request that changes something: the sender's address, the request, and its outcome.

use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::time::Instant;

use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;

use crate::LogLimit;

/// Header fields of a request that are logged.
const FIELDS_SHOWN_MAX: usize = 16;
/// Characters of a request's body that are logged: most configuration changes fit.
const BODY_SHOWN_MAX: usize = 500;
/// Characters that are logged of the name and of the value of a header field.
const FIELD_SHOWN_MAX: usize = 255;

/// Logs a request of `client` that changes something, and its response. `resources` names what it
/// changes, if the server knows.
pub fn audit(
    client: SocketAddr,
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
        push(&mut text, value, FIELD_SHOWN_MAX);
        text.push(' ');
    }
    let body = request.body.to_bytes();
    // A character takes up to four bytes.
    let front = &body[..body.len().min(4 * BODY_SHOWN_MAX)];
    push(
        &mut text,
        String::from_utf8_lossy(front).trim_end(),
        BODY_SHOWN_MAX,
    );
    text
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
}
