//! Builds the records of a message or a batch from the request of a send: properties, limits, batches.
//!
//! Pure. Offsets and the store time are not known yet: the proposer and the commit log write them into the records.

use std::net::SocketAddr;

use bytes::BytesMut;
use raftmq_link::without_mark;
use raftmq_proto::command::Write;
use raftmq_proto::header::SendMessageRequestHeader;
use raftmq_proto::message::batch::decode_batch;
use raftmq_proto::message::record::NewRecord;
use raftmq_proto::message::{name, properties, sys_flag};
use raftmq_proto::reason::Reason;

use crate::base::request::Refusal;
use crate::config::SendSettings;
use crate::config::later::DelayConfig;
use crate::config::running::Live;
use crate::features::messaging::timers::due::{self, Due};
use crate::features::messaging::transactions;

/// The properties that this broker adds to every message, and the limits of a message.
#[derive(Debug, Clone)]
pub(crate) struct Stamp {
    /// `brokerClusterName`, stored as the property CLUSTER.
    pub(crate) cluster: String,
    /// `regionId` and `traceOn`, stored as MSG_REGION and TRACE_ON, and the limits of a message.
    pub(crate) send: Live<SendSettings>,
    /// How long a message may be delayed.
    pub(crate) delays: DelayConfig,
}

/// Where the message goes and where it came from.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Envelope<'a> {
    pub(crate) topic: &'a str,
    pub(crate) queue_id: i32,
    pub(crate) multi_tags: bool,
    /// The message goes to a dead-letter topic, so a delay in its properties does not count.
    pub(crate) dead: bool,
    pub(crate) born_host: SocketAddr,
    /// The address consumers are told as the store host.
    pub(crate) store_host: SocketAddr,
}

/// Records ready to be proposed.
#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) records: BytesMut,
    pub(crate) count: u32,
    /// The unique key of the message, or of the batch as a whole.
    pub(crate) unique_key: Option<String>,
    /// What the message waits for under a system topic before it comes to its queue.
    pub(crate) waits: Option<Waits>,
}

/// What a message may wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Waits {
    /// The time at which it is due.
    Time(Due),
    /// The end of its transaction.
    Transaction,
}

impl Waits {
    /// Topic and queue in which the message waits.
    pub(crate) fn place(self) -> (&'static str, i32) {
        match self {
            Waits::Time(due) => due.place(),
            Waits::Transaction => (name::TRANS_HALF_TOPIC, 0),
        }
    }

    /// The row that goes with the waiting message. The message has to be the only one of its step.
    pub(crate) fn row(self, unique_key: &str) -> Write {
        match self {
            Waits::Time(due) => due.row(0, unique_key),
            Waits::Transaction => transactions::row(0),
        }
    }
}

/// Builds the record of a single message; `unique_key` makes a key for one that has none.
pub(crate) fn single(
    stamp: &Stamp,
    envelope: Envelope<'_>,
    header: &SendMessageRequestHeader,
    body: &[u8],
    now_ms: i64,
    unique_key: impl FnOnce() -> String,
) -> Result<Message, Refusal> {
    check_body(stamp, body)?;
    let given = header.properties.as_deref().unwrap_or_default();
    refuse_multi_dispatch(stamp, envelope, given)?;
    let waits = if envelope.dead {
        None
    } else {
        waits(stamp, envelope.topic, header, now_ms)?
    };
    // A retry or dead letter is still the message that a link has copied.
    let given = match envelope.dead || name::is_retry_topic(envelope.topic) {
        true => given.into(),
        false => without_mark(given),
    };
    let (text, unique_key) = stored_properties(stamp, envelope, header, &given, waits, unique_key);
    let (topic, queue_id) = match waits {
        Some(waits) => waits.place(),
        None => (envelope.topic, envelope.queue_id),
    };
    let envelope = Envelope {
        topic,
        queue_id,
        ..envelope
    };
    let mut records = BytesMut::new();
    append(envelope, header, header.flag, body, &text, &mut records)?;
    Ok(Message {
        records,
        count: 1,
        unique_key: Some(unique_key),
        waits,
    })
}

/// What a message that was sent to a topic has to wait for.
fn waits(
    stamp: &Stamp,
    topic: &str,
    header: &SendMessageRequestHeader,
    now_ms: i64,
) -> Result<Option<Waits>, Refusal> {
    let given = header.properties.as_deref().unwrap_or_default();
    // The delay of a half message counts from its commit, but a delay that is out of bounds is refused now.
    let due = Due::of(given, &stamp.delays, now_ms)?;
    // A consumer that sends a message to its retry topic keeps the message's properties. So in a retry
    // topic, TRAN_MSG does not begin a transaction.
    if !is_half(header, given) || name::is_retry_topic(topic) || is_forwarded(header, given) {
        return Ok(due.map(Waits::Time));
    }
    if stamp.send.get().reject_transactions {
        return Err(transactions_rejected());
    }
    // The name is stored as a property. With a separator it could add another REAL_TOPIC.
    if header
        .producer_group
        .contains(properties::PROPERTY_SEPARATOR)
    {
        let text = "the producer group's name contains the character U+0002";
        return Err(Refusal::illegal(text));
    }
    Ok(Some(Waits::Transaction))
}

/// Whether a message is the first half of a transaction.
pub(super) fn is_half(header: &SendMessageRequestHeader, given: &str) -> bool {
    let named = properties::get(given, properties::TRAN_MSG);
    let kind = sys_flag::transaction_type(header.sys_flag);
    named.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
        || kind == sys_flag::TRANSACTION_PREPARED_TYPE
}

/// Whether the message is another group's committed transaction, which a consumer sends on. Its
/// sender could not commit it, so as a half message it might never be delivered.
fn is_forwarded(header: &SendMessageRequestHeader, given: &str) -> bool {
    properties::get(given, properties::TRANSACTION_ID).is_some()
        && properties::get(given, properties::PGROUP)
            .is_some_and(|group| group != header.producer_group)
}

fn transactions_rejected() -> Refusal {
    Refusal::forbidden("sending transaction message is forbidden: rejectTransactionMessage = true")
}

/// Builds the records of a batch, in its order. Items keep their properties as they are.
pub(crate) fn batch(
    stamp: &Stamp,
    envelope: Envelope<'_>,
    header: &SendMessageRequestHeader,
    body: &[u8],
    now_ms: i64,
) -> Result<Message, Refusal> {
    if envelope.topic.len() > name::TOPIC_MAX {
        return Err(Refusal::illegal(format!(
            "message topic length too long {}",
            envelope.topic.len()
        )));
    }
    if name::is_retry_topic(envelope.topic) {
        return Err(Refusal::illegal(format!(
            "batch request does not support retry group {}",
            envelope.topic
        )));
    }
    check_body(stamp, body)?;
    let of_batch = header.properties.as_deref().unwrap_or_default();
    refuse_waiting(header, of_batch, now_ms)?;
    let mut records = BytesMut::with_capacity(body.len() * 2);
    let mut count = 0;
    for item in decode_batch(body) {
        let item = item.map_err(Refusal::illegal)?;
        refuse_multi_dispatch(stamp, envelope, &item.properties)?;
        // A message that was received from a transaction still has TRAN_MSG.
        if properties::get(&item.properties, properties::TRANSACTION_ID).is_some() {
            due::refuse_any(&item.properties, "a batch", now_ms)?;
        } else {
            refuse_waiting(header, &item.properties, now_ms)?;
        }
        append(
            envelope,
            header,
            item.flag,
            item.body,
            &without_mark(&item.properties),
            &mut records,
        )?;
        count += 1;
    }
    Ok(Message {
        records,
        count,
        unique_key: properties::get(of_batch, properties::UNIQ_KEY).map(str::to_owned),
        waits: None,
    })
}

/// Refuses delays and transactions in a batch: all its messages are stored in their queue at once, or none of them.
fn refuse_waiting(
    header: &SendMessageRequestHeader,
    given: &str,
    now_ms: i64,
) -> Result<(), Refusal> {
    if is_half(header, given) {
        let text = "a batch cannot be part of a transaction, but property TRAN_MSG is set";
        return Err(Refusal::illegal(text));
    }
    due::refuse_any(given, "a batch", now_ms)
}

/// With `enableLmq`, RocketMQ also delivers a message to the light message queues that it names.
/// Without it, and for retries, the property means nothing there either.
fn refuse_multi_dispatch(
    stamp: &Stamp,
    envelope: Envelope<'_>,
    given: &str,
) -> Result<(), Refusal> {
    let is_requested = stamp.send.get().expects_lmq
        && properties::get(given, "INNER_MULTI_DISPATCH").is_some_and(|it| !it.trim().is_empty());
    if is_requested && !envelope.dead && !name::is_retry_topic(envelope.topic) {
        return Err(Refusal::illegal(
            "light message queues (enableLmq) are not supported: the message would not reach the \
             queues in its property INNER_MULTI_DISPATCH",
        ));
    }
    Ok(())
}

fn check_body(stamp: &Stamp, body: &[u8]) -> Result<(), Refusal> {
    if body.is_empty() {
        return Err(Refusal::illegal("the message body is empty").because(Reason::BodyEmpty));
    }
    if body.len() > stamp.send.get().body_max {
        return Err(Refusal::illegal(format!(
            "the message body has {} bytes, the limit is maxMessageSize = {}",
            body.len(),
            stamp.send.get().body_max
        ))
        .because(Reason::BodyTooLarge));
    }
    Ok(())
}

/// The properties as stored, and the message's unique key.
fn stored_properties(
    stamp: &Stamp,
    envelope: Envelope<'_>,
    header: &SendMessageRequestHeader,
    given: &str,
    waits: Option<Waits>,
    unique_key: impl FnOnce() -> String,
) -> (String, String) {
    let settings = stamp.send.get();
    let trace_on = if settings.trace_on { "true" } else { "false" };
    let real_queue = waits.map(|_| envelope.queue_id.to_string());
    let due = match waits {
        _ if envelope.dead => Some((properties::DELAY, "-1".to_owned())),
        Some(Waits::Time(Due { at_ms, level: 0 })) => {
            Some((properties::TIMER_OUT_MS, at_ms.to_string()))
        }
        Some(Waits::Time(due)) => Some((properties::DELAY, due.level.to_string())),
        Some(Waits::Transaction) | None => None,
    };
    let set = [
        Some((properties::MSG_REGION, settings.region.as_str())),
        Some((properties::TRACE_ON, trace_on)),
        Some((properties::CLUSTER, stamp.cluster.as_str())),
        // For a message that waits: the topic and the queue in which it is delivered later.
        waits.map(|_| (properties::REAL_TOPIC, envelope.topic)),
        real_queue.as_deref().map(|id| (properties::REAL_QID, id)),
        due.as_ref().map(|(name, value)| (*name, value.as_str())),
    ];
    let mut text = String::with_capacity(given.len() + 160);
    let (mut key, mut has_group) = (None, false);
    for (name, value) in properties::parse(given) {
        // POP_CK may only come from the broker.
        if name == properties::POP_CK || set.iter().flatten().any(|(set, _)| *set == name) {
            continue;
        }
        if name == properties::UNIQ_KEY {
            key = Some(value.to_owned());
        }
        has_group |= name == properties::PGROUP;
        push(&mut text, name, value);
    }
    for (name, value) in set.into_iter().flatten() {
        push(&mut text, name, value);
    }
    let key = key.unwrap_or_else(|| {
        let key = unique_key();
        push(&mut text, properties::UNIQ_KEY, &key);
        key
    });
    if waits == Some(Waits::Transaction) {
        push(&mut text, properties::TRANSACTION_ID, &key);
        if !has_group {
            // A producer that ends the transaction has to be of this group.
            push(&mut text, properties::PGROUP, &header.producer_group);
        }
    }
    (text, key)
}

fn push(text: &mut String, name: &str, value: &str) {
    if value.is_empty() {
        return;
    }
    text.push_str(name);
    text.push(properties::NAME_VALUE_SEPARATOR);
    text.push_str(value);
    text.push(properties::PROPERTY_SEPARATOR);
}

fn append(
    envelope: Envelope<'_>,
    header: &SendMessageRequestHeader,
    flag: i32,
    body: &[u8],
    text: &str,
    records: &mut BytesMut,
) -> Result<(), Refusal> {
    if text.len() > properties::PROPERTIES_MAX {
        return Err(Refusal::illegal(format!(
            "the message properties have {} bytes including those that the broker adds, the limit \
             is {}",
            text.len(),
            properties::PROPERTIES_MAX
        ))
        .because(Reason::PropertiesTooLarge));
    }
    let multi_tags = if envelope.multi_tags {
        sys_flag::MULTI_TAGS
    } else {
        0
    };
    let record = NewRecord {
        queue_id: envelope.queue_id,
        flag,
        // The transaction type is cleared: the broker recognizes a half message by its row, and only the
        // broker may mark a message as committed.
        sys_flag: sys_flag::with_transaction_type(header.sys_flag, sys_flag::TRANSACTION_NOT_TYPE)
            | multi_tags,
        born_timestamp: header.born_timestamp,
        born_host: envelope.born_host,
        store_host: envelope.store_host,
        reconsume_times: header.reconsume_times.unwrap_or(0),
        prepared_transaction_offset: 0,
        body,
        topic: envelope.topic,
        properties: text,
    };
    record.encode(records).map_err(Refusal::illegal)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use raftmq_proto::code::response;
    use raftmq_proto::message::batch::{BatchItem, encode_batch};
    use raftmq_proto::message::record::{RecordRef, records};

    use super::*;

    fn stamp() -> Stamp {
        stamp_of("maxMessageSize=16")
    }

    fn stamp_of(conf: &str) -> Stamp {
        Stamp {
            cluster: "C".to_owned(),
            send: crate::config::of_text(&format!("regionId=R\n{conf}\n"))
                .node
                .send,
            delays: DelayConfig {
                levels: vec![Duration::from_secs(1); 18],
                timers: true,
                timer_max: Duration::from_secs(60),
                recall: false,
            },
        }
    }

    const ENVELOPE: Envelope<'_> = Envelope {
        topic: "T",
        queue_id: 2,
        multi_tags: false,
        dead: false,
        born_host: SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 5),
        store_host: SocketAddr::new(
            std::net::IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1)),
            10911,
        ),
    };

    fn header(properties: &str) -> SendMessageRequestHeader {
        SendMessageRequestHeader {
            properties: Some(properties.to_owned()),
            flag: 9,
            ..Default::default()
        }
    }

    fn send(properties: &str, body: &[u8]) -> Result<Message, Refusal> {
        single(&stamp(), ENVELOPE, &header(properties), body, 1000, || {
            "NEW".to_owned()
        })
    }

    #[test]
    fn a_record_keeps_what_was_sent_and_gets_what_the_broker_adds() {
        let message = send(
            "TAGS\u{1}a\u{2}WAIT\u{1}true\u{2}POP_CK\u{1}x\u{2}CLUSTER\u{1}old\u{2}",
            b"hi",
        )
        .unwrap();
        let record = RecordRef::parse(&message.records).unwrap();
        assert_eq!(
            (
                record.topic(),
                record.queue_id(),
                record.flag(),
                record.body()
            ),
            ("T", 2, 9, &b"hi"[..])
        );
        let stored: Vec<_> = properties::parse(record.properties()).collect();
        let wanted = [
            ("TAGS", "a"),
            ("WAIT", "true"),
            ("MSG_REGION", "R"),
            ("TRACE_ON", "true"),
            ("CLUSTER", "C"),
            ("UNIQ_KEY", "NEW"),
        ];
        assert_eq!(stored, wanted);
        assert_eq!(message.unique_key.as_deref(), Some("NEW"));

        let message = send("UNIQ_KEY\u{1}OWN\u{2}", b"hi").unwrap();
        assert_eq!(message.unique_key.as_deref(), Some("OWN"));
        assert!(!std::str::from_utf8(&message.records).is_ok_and(|text| text.contains("NEW")));
    }

    #[test]
    fn bodies_up_to_the_limit_pass_and_nothing_larger() {
        assert!(send("", &[1; 16]).is_ok());
        for (body, part) in [(vec![1; 17], "maxMessageSize = 16"), (Vec::new(), "empty")] {
            let refusal = send("", &body).unwrap_err();
            assert_eq!(refusal.code, response::MESSAGE_ILLEGAL);
            assert!(refusal.remark.contains(part), "{}", refusal.remark);
        }
        let refusal = send(&format!("K\u{1}{}\u{2}", "x".repeat(32_760)), b"x").unwrap_err();
        assert!(refusal.remark.contains("32767"), "{}", refusal.remark);
    }

    #[test]
    fn a_dispatch_to_light_message_queues_is_rejected_if_the_config_promises_it() {
        let lmq = "INNER_MULTI_DISPATCH\u{1}%LMQ%a,%LMQ%b\u{2}";
        let send = |conf, topic, given| {
            let envelope = Envelope { topic, ..ENVELOPE };
            single(
                &stamp_of(conf),
                envelope,
                &header(given),
                b"x",
                0,
                String::new,
            )
        };
        for conf in ["enableLmq=true", "enableMultiDispatch=true"] {
            let refusal = send(conf, "T", lmq).unwrap_err();
            assert_eq!(refusal.code, response::MESSAGE_ILLEGAL);
            assert!(refusal.remark.contains("INNER_MULTI_DISPATCH"));
            assert!(send(conf, "T", "").is_ok() && send(conf, "%RETRY%g", lmq).is_ok());
        }
        assert!(send("", "T", lmq).is_ok());
    }

    /// Where a message is stored, and its properties.
    fn stored(message: &Message) -> (String, i32, Vec<(String, String)>) {
        let record = RecordRef::parse(&message.records).unwrap();
        let pairs = properties::parse(record.properties());
        let pairs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
        (
            record.topic().to_owned(),
            record.queue_id(),
            pairs.collect(),
        )
    }

    #[test]
    fn a_message_that_waits_knows_its_queue() {
        let has = |message: &Message, name: &str, value: &str| {
            let (.., pairs) = stored(message);
            pairs
                .iter()
                .filter(|(n, _)| n == name)
                .all(|(_, v)| v == value)
                && pairs.iter().any(|(n, _)| n == name)
        };
        for (set, topic, queue) in [
            ("DELAY\u{1}3", name::SCHEDULE_TOPIC, 2),
            ("TIMER_DELAY_SEC\u{1}9", name::TIMER_TOPIC, 0),
            ("TRAN_MSG\u{1}true", name::TRANS_HALF_TOPIC, 0),
        ] {
            let message = send(&format!("{set}\u{2}REAL_TOPIC\u{1}forged\u{2}"), b"x").unwrap();
            let (found, found_queue, _) = stored(&message);
            assert_eq!((&*found, found_queue), (topic, queue), "{set}");
            assert!(has(&message, "REAL_TOPIC", "T") && has(&message, "REAL_QID", "2"));
            assert_eq!(message.waits.unwrap().place(), (topic, queue));
        }
        for now in [
            "",
            "DELAY\u{1}0",
            "TIMER_DELIVER_MS\u{1}999",
            "TRAN_MSG\u{1}false",
        ] {
            let message = send(now, b"x").unwrap();
            assert_eq!((&*stored(&message).0, message.waits), ("T", None), "{now}");
        }
        let refusal = send("TIMER_DELAY_SEC\u{1}61", b"x").unwrap_err();
        assert_eq!(refusal.code, response::MESSAGE_ILLEGAL);
    }

    #[test]
    fn a_half_message_is_known_by_its_property_or_its_flag() {
        let prepared = SendMessageRequestHeader {
            sys_flag: sys_flag::TRANSACTION_PREPARED_TYPE,
            producer_group: "g".to_owned(),
            ..header("UNIQ_KEY\u{1}K")
        };
        let build =
            |stamp: &Stamp, envelope| single(stamp, envelope, &prepared, b"x", 1000, String::new);
        let half = build(&stamp(), ENVELOPE).unwrap();
        let record = RecordRef::parse(&half.records).unwrap();
        assert_eq!(half.waits, Some(Waits::Transaction));
        assert_eq!(sys_flag::transaction_type(record.sys_flag()), 0);
        assert_eq!(record.property(properties::TRANSACTION_ID), Some("K"));
        assert_eq!(record.property(properties::PGROUP), Some("g"));

        let forbidden = stamp_of("rejectTransactionMessage=true");
        let refusal = build(&forbidden, ENVELOPE).unwrap_err();
        assert_eq!(refusal.code, response::NO_PERMISSION);
        // A message that a consumer sends back is no half message, whatever its properties say.
        let topic = "%RETRY%g";
        let back = build(&forbidden, Envelope { topic, ..ENVELOPE }).unwrap();
        assert_eq!(back.waits, None);
    }

    #[test]
    fn a_dead_message_waits_for_nothing() {
        let dead = Envelope {
            dead: true,
            ..ENVELOPE
        };
        let header = header("DELAY\u{1}3\u{2}TRAN_MSG\u{1}true");
        let message = single(&stamp(), dead, &header, b"x", 1000, || "K".to_owned()).unwrap();
        let record = RecordRef::parse(&message.records).unwrap();
        assert_eq!((record.topic(), message.waits), ("T", None));
        assert_eq!(record.property(properties::DELAY), Some("-1"));
    }

    #[test]
    fn a_batch_becomes_one_record_per_item_in_order() {
        let item = |body: &'static [u8], properties: &'static str| BatchItem {
            flag: 1,
            body,
            properties: properties.into(),
        };
        let items = [
            item(b"a", "UNIQ_KEY\u{1}1\u{2}"),
            item(b"b", "UNIQ_KEY\u{1}2\u{2}"),
        ];
        let body = encode_batch(&items).unwrap();
        let large = stamp_of("maxMessageSize=1000");
        let message = batch(&large, ENVELOPE, &header("WAIT\u{1}true"), &body, 1000).unwrap();
        let bodies: Vec<_> = records(&message.records)
            .map(|record| record.unwrap().body().to_vec())
            .collect();
        assert_eq!(
            (message.count, bodies),
            (2, vec![b"a".to_vec(), b"b".to_vec()])
        );

        for (topic, sent) in [
            ("T", &body[..body.len() - 1]),
            ("T", &[][..]),
            ("%RETRY%g", &body[..]),
        ] {
            let envelope = Envelope { topic, ..ENVELOPE };
            let refusal = batch(&large, envelope, &header(""), sent, 1000).unwrap_err();
            assert_eq!(refusal.code, response::MESSAGE_ILLEGAL);
        }
        let delayed = encode_batch(&[item(b"a", "DELAY\u{1}1\u{2}")]).unwrap();
        assert!(batch(&large, ENVELOPE, &header(""), &delayed, 1000).is_err());
    }
}
