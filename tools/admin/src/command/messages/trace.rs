//! Message traces: what producers and consumers of RocketMQ's clients store about each message in the trace
//! topic (RocketMQ: `TraceDataEncoder`). Pure.
//!
//! A body holds entries, each ended by the character 2, of fields separated by the character 1:
//!
//! | entry | fields behind its name |
//! |---|---|
//! | `Pub` | time, region, group, topic, message id, tags, keys, store host, body length, ms, type, offset id, success |
//! | `SubBefore` | time, region, group, request id, message id, retries, keys |
//! | `SubAfter` | request id, message id, ms, success, keys, context code, and of newer clients time, group |

use std::time::Duration;

use raftmq_client::{Message, MessageExt, SendResult};
use raftmq_proto::message::{name, properties};
use raftmq_proto::trace::{BROKER_PREFIX, ENTRY_END, FIELD_END, entry};

/// The region of a broker that has none set.
const REGION: &str = "DefaultRegion";
/// RocketMQ's number for the type of a normal message.
const NORMAL_MESSAGE: &str = "0";

/// What the client did with the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// The client sent the message.
    Pub,
    /// The broker delivered it to a gRPC consumer, which may never report back.
    Delivery,
    /// The client consumed the message.
    Sub,
}

/// What a client has stored about a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Trace {
    pub(super) kind: Kind,
    pub(super) group: String,
    /// Address of the client, without its port.
    pub(super) client_host: String,
    /// Milliseconds since 1970; 0 from consumers older than 4.7.
    pub(super) time_ms: i64,
    pub(super) took_ms: i64,
    pub(super) success: bool,
}

/// What a stored trace says about the message with this id. Entries of other messages or other kinds, and unreadable ones, are passed over.
pub(super) fn about(msg_id: &str, stored: &MessageExt) -> Vec<Trace> {
    let body = String::from_utf8_lossy(&stored.body);
    let client_host = stored.born_host.ip().to_string();
    body.split(ENTRY_END)
        .filter_map(|entry| read(msg_id, entry, &client_host))
        .collect()
}

fn read(msg_id: &str, entry: &str, client_host: &str) -> Option<Trace> {
    let fields: Vec<&str> = entry.split(FIELD_END).collect();
    let number = |at: usize| fields.get(at)?.parse::<i64>().ok();
    let truth = |at: usize| fields.get(at).map(|text| text.eq_ignore_ascii_case("true"));
    let (kind, id_at) = match *fields.first()? {
        "Pub" => (Kind::Pub, 5),
        "SubBefore" if fields.get(4)?.starts_with(BROKER_PREFIX) => (Kind::Delivery, 5),
        "SubAfter" => (Kind::Sub, 2),
        _ => return None,
    };
    if *fields.get(id_at)? != msg_id {
        return None;
    }
    let (group, time_ms, took_ms, success) = match kind {
        Kind::Pub => {
            // Old clients leave the offset id out.
            let success = truth(if fields.len() == 13 { 12 } else { 13 })?;
            (*fields.get(3)?, number(1)?, number(10)?, success)
        }
        Kind::Delivery => (*fields.get(3)?, number(1)?, 0, true),
        Kind::Sub => {
            let group = fields.get(8).copied().unwrap_or("null");
            (group, number(7).unwrap_or_default(), number(3)?, truth(4)?)
        }
    };
    Some(Trace {
        kind,
        group: group.to_owned(),
        client_host: client_host.to_owned(),
        time_ms,
        took_ms,
        success,
    })
}

/// A message that was sent.
pub(super) struct Sent<'a> {
    pub(super) message: &'a Message,
    pub(super) result: &'a SendResult,
    pub(super) group: &'a str,
    pub(super) born_ms: i64,
    pub(super) took: Duration,
}

/// The trace of a send, to be stored.
pub(super) fn of_send(sent: &Sent<'_>) -> Message {
    let property = |name| sent.message.properties.get(name).cloned();
    let (tags, keys) = (
        property(properties::TAGS).unwrap_or_default(),
        property(properties::KEYS).unwrap_or_default(),
    );
    let store_host = raftmq_proto::message::id::parse_offset_message_id(&sent.result.offset_msg_id)
        .map(|(address, _)| address.to_string())
        .unwrap_or_default();
    let fields = [
        "Pub",
        &sent.born_ms.to_string(),
        REGION,
        sent.group,
        &sent.message.topic,
        &sent.result.msg_id,
        &tags,
        &keys,
        &store_host,
        &sent.message.body.len().to_string(),
        &sent.took.as_millis().to_string(),
        NORMAL_MESSAGE,
        &sent.result.offset_msg_id,
        "true",
    ];
    let body = entry(&fields);
    let found_by = format!("{} {keys}", sent.result.msg_id);
    Message::new(name::TRACE_TOPIC, body).with_keys(found_by.trim_end())
}

#[cfg(test)]
mod tests {
    use super::super::message_text::tests::message;
    use super::*;
    use raftmq_client::{MessageQueue, SendStatus};

    fn stored(body: impl Into<bytes::Bytes>) -> MessageExt {
        MessageExt {
            body: body.into(),
            ..message("trace")
        }
    }

    #[test]
    fn what_is_written_is_read() {
        let result = SendResult {
            status: SendStatus::SendOk,
            msg_id: "ABC".to_owned(),
            offset_msg_id: "7F00000100002A9F0000000000000010".to_owned(),
            message_queue: MessageQueue::new("T", "b", 0),
            queue_offset: 0,
            recall_handle: None,
            attempts: 1,
        };
        let trace = of_send(&Sent {
            message: &Message::new("T", "body").with_keys("k1 k2"),
            result: &result,
            group: "g",
            born_ms: 5,
            took: Duration::from_millis(7),
        });
        assert_eq!(trace.properties.get("KEYS").unwrap(), "ABC k1 k2");
        let expected = Trace {
            kind: Kind::Pub,
            group: "g".to_owned(),
            client_host: "127.0.0.1".to_owned(),
            time_ms: 5,
            took_ms: 7,
            success: true,
        };
        assert_eq!(about("ABC", &stored(trace.body.clone())), [expected]);
        assert_eq!(about("ABCD", &stored(trace.body)), []);
    }

    /// Entries as the published clients store them.
    #[test]
    fn consumers_of_all_ages_are_understood() {
        let body = "SubBefore\u{1}1\u{1}r\u{1}g\u{1}req\u{1}ABC\u{1}0\u{1}k\u{2}\
                    SubAfter\u{1}req\u{1}ABC\u{1}12\u{1}false\u{1}k\u{1}3\u{1}99\u{1}g\u{2}\
                    SubAfter\u{1}req\u{1}ABC\u{1}13\u{1}true\u{1}k\u{1}0\u{2}";
        let traces = about("ABC", &stored(body));
        let seen: Vec<_> = traces
            .iter()
            .map(|trace| {
                (
                    trace.group.as_str(),
                    trace.time_ms,
                    trace.took_ms,
                    trace.success,
                )
            })
            .collect();
        assert_eq!(seen, [("g", 99, 12, false), ("null", 0, 13, true)]);
    }

    #[test]
    fn damaged_entries_are_passed_over() {
        for body in [
            "",
            "\u{2}",
            "Pub",
            "Pub\u{1}x",
            "SubAfter\u{1}\u{1}ABC\u{1}soon\u{1}true",
        ] {
            assert_eq!(about("ABC", &stored(body)), [], "{body:?}");
        }
    }
}
