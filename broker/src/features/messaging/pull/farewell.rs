//! The answer to a held pull when the broker closes the client's connection: it has the client pull from the next leader at once.

use raftmq_proto::body::MASTER_ID;
use raftmq_proto::code::response;
use raftmq_proto::frame::{LanguageCode, RemotingCommand};
use raftmq_proto::header::{Header, PullMessageRequestHeader, PullMessageResponseHeader};

/// Versions of the Java client that pull again 20 ms after `FLOW_CONTROL`: V4_9_5 to V4_9_9, and V5_1_0 and later.
const TOLD_BY_FLOW_CONTROL: [std::ops::Range<i32>; 2] = [403..412, 433..i32::MAX];

/// For clients that take `FLOW_CONTROL` for an error and then wait 3 s: an answer without messages, after which they pull again from the
/// same offset. `None` for all other clients, and for requests that are no pulls.
pub(crate) fn farewell(request: &RemotingCommand) -> Option<RemotingCommand> {
    let is_told = request.language == LanguageCode::JAVA
        && TOLD_BY_FLOW_CONTROL
            .iter()
            .any(|versions| versions.contains(&request.version));
    if is_told {
        return None;
    }
    let pull = PullMessageRequestHeader::decode(&request.ext_fields).ok()?;
    let remark = "this connection is closing; retry the pull";
    Some(pull_again(pull.queue_offset, remark))
}

/// A response without messages, after which a client pulls from `offset` at once.
pub(crate) fn pull_again(offset: i64, remark: &str) -> RemotingCommand {
    let header = PullMessageResponseHeader {
        suggest_which_broker_id: MASTER_ID,
        next_begin_offset: offset,
        min_offset: 0,
        max_offset: offset,
        ..PullMessageResponseHeader::default()
    };
    RemotingCommand::response(response::PULL_RETRY_IMMEDIATELY, Some(remark.to_owned()))
        .with_header(&header)
}

#[cfg(test)]
mod tests {
    use raftmq_proto::code::request;

    use super::*;

    #[test]
    fn only_clients_that_would_wait_are_answered_as_if_there_was_nothing() {
        let pull = PullMessageRequestHeader {
            queue_offset: 7,
            ..PullMessageRequestHeader::default()
        };
        for (language, version, is_answered) in [
            (LanguageCode::JAVA, 401, true),
            (LanguageCode::JAVA, 403, false),
            (LanguageCode::JAVA, 409, false),
            (LanguageCode::JAVA, 413, true),
            (LanguageCode::JAVA, 433, false),
            (LanguageCode::JAVA, 501, false),
            (LanguageCode::GO, 317, true),
            (LanguageCode::CPP, 317, true),
        ] {
            let request = RemotingCommand {
                language,
                version,
                ..RemotingCommand::request(request::PULL_MESSAGE).with_header(&pull)
            };
            let answer = farewell(&request);
            let next = answer.and_then(|answer| {
                let next = answer.ext_fields.get("nextBeginOffset")?;
                Some(next.to_owned())
            });
            assert_eq!(
                next.as_deref() == Some("7"),
                is_answered,
                "{language:?} {version}"
            );
        }
        assert!(farewell(&RemotingCommand::request(request::HEART_BEAT)).is_none());
    }
}
