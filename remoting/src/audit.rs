//! A line in the log for each request that changes something: the sender's address, the request, and its outcome.

use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::time::Instant;

use raftmq_proto::code::request::{self, *};
use raftmq_proto::code::response;
use raftmq_proto::frame::{LanguageCode, RemotingCommand};
use raftmq_proto::header::IS_PROGRESS_FIELD;

use crate::LogLimit;

/// Header fields of a request that are logged.
const FIELDS_SHOWN_MAX: usize = 16;
/// Characters of a request's body that are logged: most configuration changes fit.
const BODY_SHOWN_MAX: usize = 500;
/// Characters that are logged of the name and of the value of a header field.
const FIELD_SHOWN_MAX: usize = 255;

/// Requests by which operators change brokers and nameservers, by hand or with a tool.
const CHANGES: [i32; 27] = [
    UPDATE_AND_CREATE_TOPIC,
    UPDATE_AND_CREATE_TOPIC_LIST,
    UPDATE_BROKER_CONFIG,
    PUT_KV_CONFIG,
    DELETE_KV_CONFIG,
    UPDATE_AND_CREATE_SUBSCRIPTIONGROUP,
    UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST,
    WIPE_WRITE_PERM_OF_BROKER,
    DELETE_SUBSCRIPTIONGROUP,
    DELETE_TOPIC_IN_BROKER,
    DELETE_TOPIC_IN_NAMESRV,
    REGISTER_TOPIC_IN_NAMESRV,
    INVOKE_BROKER_TO_RESET_OFFSET,
    CLEAN_EXPIRED_CONSUMEQUEUE,
    CONSUME_MESSAGE_DIRECTLY,
    CLONE_GROUP_OFFSET,
    CLEAN_UNUSED_TOPIC,
    UPDATE_NAMESRV_CONFIG,
    RESUME_CHECK_HALF_MESSAGE,
    ADD_WRITE_PERM_OF_BROKER,
    DELETE_EXPIRED_COMMITLOG,
    UPDATE_AND_GET_GROUP_FORBIDDEN,
    SET_COMMITLOG_READ_MODE,
    UPDATE_COLD_DATA_FLOW_CTR_CONFIG,
    REMOVE_COLD_DATA_FLOW_CTR_CONFIG,
    RAFT_CHANGE_MEMBERS,
    RAFT_TRANSFER_LEADER,
];

/// Logs a request of `client` and its answer, if it is one that changes something.
pub fn audit(client: SocketAddr, request: &RemotingCommand, answer: &RemotingCommand) {
    // Separate limits, so that a flood of rejected requests cannot hide a change that was made.
    static SUCCEEDED: LogLimit = LogLimit::new(10_000);
    static FAILED: LogLimit = LogLimit::new(100);
    let limit = match answer.code {
        response::SUCCESS => &SUCCEEDED,
        _ => &FAILED,
    };
    if is_change(request)
        && let Some(suppressed) = limit.admit(Instant::now())
    {
        let shorten = |text: &String| text.chars().take(BODY_SHOWN_MAX).collect::<String>();
        tracing::info!(
            %client,
            request = request::name(request.code),
            what = what(request),
            answer = answer.code,
            remark = answer.remark.as_ref().map(shorten),
            suppressed = NonZeroU64::new(suppressed),
            "audit"
        );
    }
}

/// Whether a request is one by which operators change something. Of the requests that save a consumer group's offset, those of tools are:
/// they come from Java, wait for the answer, and are not marked as a consumer's progress.
fn is_change(request: &RemotingCommand) -> bool {
    let sets_offset = request.code == UPDATE_CONSUMER_OFFSET
        && request.language == LanguageCode::JAVA
        && !request.is_oneway()
        && request.ext_fields.get(IS_PROGRESS_FIELD).is_none();
    sets_offset || CHANGES.contains(&request.code)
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
        let request = RemotingCommand::request(UPDATE_BROKER_CONFIG).with_field("a", "1");
        let long = format!("traceOn=true\n{}", "x".repeat(10_000));
        let text = what(&request.clone().with_body(long.into_bytes()));
        assert!(text.starts_with("a=1 traceOn=true\nxxx"), "{text}");
        assert!(text.len() < BODY_SHOWN_MAX + 20);
        // A conf ends with a line end.
        let short = request.with_body(b"traceOn=true\n".to_vec());
        assert_eq!(what(&short), "a=1 traceOn=true");
    }

    #[test]
    fn an_offset_is_a_change_if_a_tool_sets_it() {
        let tool = RemotingCommand::request(UPDATE_CONSUMER_OFFSET);
        assert!(is_change(&tool));
        let mut oneway = tool.clone();
        oneway.mark_oneway();
        let other_client = RemotingCommand {
            language: LanguageCode::GO,
            ..tool.clone()
        };
        for save in [
            oneway,
            other_client,
            tool.with_field(IS_PROGRESS_FIELD, "true"),
        ] {
            assert!(!is_change(&save), "{save:?}");
        }
    }

    #[test]
    fn every_code_has_a_name() {
        assert!(CHANGES.iter().all(|code| request::name(*code).is_some()));
    }
}
