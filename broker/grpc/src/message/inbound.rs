//! Validates a message from a producer, and encodes its properties as the broker stores them.

use std::fmt::{Display, Write as _};
use std::net::SocketAddr;

use bytes::Bytes;
use raftmq_proto::lite;
use raftmq_proto::message::compression::CompressionError;
use raftmq_proto::message::properties::{self as p, NAME_VALUE_SEPARATOR, PROPERTY_SEPARATOR};
use raftmq_proto::message::sys_flag::COMPRESSED;

use super::{BORN_HOST, BORN_TIMESTAMP, RECONSUME_TIME, TRACE_CONTEXT, body, is_system_property};
use crate::status::{Result, quoted};
use crate::time::{duration_ms, now_ms, timestamp_ms};
use crate::v2::{Code, Encoding, Message, MessageType, SystemProperties};

const USER_PROPERTIES_MAX: usize = 128;
/// For user properties, tag and keys together.
const USER_BYTES_MAX: usize = 16 * 1024;
const MESSAGE_GROUP_MAX: usize = 63;
const MESSAGE_ID_MAX: usize = 255;
const RECOVERY_SECONDS_MAX: i64 = 3600;

/// A valid message.
#[derive(Debug)]
pub(crate) struct Inbound {
    pub(crate) id: String,
    /// Uncompressed.
    pub(crate) body: Bytes,
    is_inflated: bool,
    pub(crate) properties: String,
    pub(crate) message_type: MessageType,
    /// Its message group or lite topic, whose messages stay in order.
    pub(crate) order_key: Option<String>,
    pub(crate) born_ms: i64,
}

struct Properties(String);

impl Properties {
    fn push(&mut self, name: &str, value: impl Display) {
        write!(
            self.0,
            "{name}{NAME_VALUE_SEPARATOR}{value}{PROPERTY_SEPARATOR}"
        )
        .expect("writing to a string cannot fail");
    }

    /// Skips an empty value. Control characters could forge other properties.
    fn push_text(&mut self, name: &str, value: &str, what: &str, code: Code) -> Result<()> {
        if value.chars().any(char::is_control) {
            let text = format!("{what} {} contains a control character", quoted(value));
            return Err(code.because(text));
        }
        if !value.is_empty() && !name.is_empty() {
            self.push(name, value);
        }
        Ok(())
    }

    /// As [`push_text`](Self::push_text), and rejects a value that is only whitespace.
    fn push_name(&mut self, name: &str, value: &str, what: &str, code: Code) -> Result<()> {
        check_not_blank(value, what, code)?;
        self.push_text(name, value, what, code)
    }
}

impl Inbound {
    pub(crate) fn new(
        message: Message,
        topic: &str,
        peer: SocketAddr,
        body_max: usize,
    ) -> Result<Self> {
        let mut system = message.system_properties.unwrap_or_default();
        let is_inflated = system.body_encoding() == Encoding::Gzip;
        let body = plain_body(message.body, is_inflated, body_max)?;
        let mut properties = Properties(String::with_capacity(256));
        let user = message.user_properties;
        let user_bytes = user.iter().map(|(name, value)| name.len() + value.len());
        let key_bytes = system.keys.iter().map(String::len);
        let bytes = user_bytes.chain(key_bytes).sum::<usize>() + system.tag().len();
        if user.len() > USER_PROPERTIES_MAX || bytes > USER_BYTES_MAX {
            let phrase = match user.len() > USER_PROPERTIES_MAX {
                true => "too many user properties",
                false => "the total size of user property is too large",
            };
            return Err(Code::MessagePropertiesTooLarge.because(format!(
                "{phrase}: the message has {} user properties, and {bytes} bytes with tag and \
                 keys; the limits are {USER_PROPERTIES_MAX} and {USER_BYTES_MAX}",
                user.len()
            )));
        }
        for (name, value) in &user {
            let code = Code::IllegalMessagePropertyKey;
            if is_system_property(name) || name.chars().any(char::is_control) {
                return Err(code.because(format!(
                    "property name {} is reserved, or contains a control character",
                    quoted(name)
                )));
            }
            properties.push_text(name, value, "property value", code)?;
        }
        if system.born_host.is_empty() {
            system.born_host = peer.to_string();
        }
        push_names(&mut properties, &system)?;
        let born_ms = system.born_timestamp.map_or_else(now_ms, timestamp_ms);
        properties.push(BORN_TIMESTAMP, born_ms);
        properties.push(RECONSUME_TIME, system.delivery_attempt());
        // Transaction checks go to the producers of the topic.
        properties.push(p::PGROUP, topic);
        let mut message_type = push_type(&mut properties, &system)?;
        let mut order_key = system.message_group.filter(|it| !it.is_empty());
        if let Some(name) = system.lite_topic.filter(|it| !it.is_empty()) {
            push_lite_topic(&mut properties, &name, message_type)?;
            (message_type, order_key) = (MessageType::Lite, Some(name));
        }
        if properties.0.len() > p::PROPERTIES_MAX {
            return Err(Code::MessagePropertiesTooLarge.because(format!(
                "all properties together have {} bytes; the limit is {}",
                properties.0.len(),
                p::PROPERTIES_MAX
            )));
        }
        Ok(Self {
            order_key,
            id: system.message_id,
            body,
            is_inflated,
            properties: properties.0,
            message_type,
            born_ms,
        })
    }

    /// Its memory, without a body that is a slice of the request.
    pub(crate) fn bytes(&self) -> usize {
        let key = self.order_key.as_ref().map_or(0, String::capacity);
        let body = if self.is_inflated { self.body.len() } else { 0 };
        size_of::<Self>() + self.id.capacity() + self.properties.capacity() + key + body
    }
}

fn plain_body(mut body: Bytes, is_compressed: bool, max: usize) -> Result<Bytes> {
    if is_compressed && !body.is_empty() {
        let plain = body::inflate(COMPRESSED, &body, max).map_err(|error| match error {
            CompressionError::TooLong { .. } => Code::MessageBodyTooLarge.because(format!(
                "the decompressed body exceeds maxMessageSize = {max}"
            )),
            error => Code::MessageCorrupted.because(error.to_string()),
        })?;
        // Without spare capacity, which no quota would count.
        body = plain.into_boxed_slice().into();
    }
    match body.len() {
        0 => Err(Code::MessageBodyEmpty.because("the message body is empty")),
        length if length > max => Err(Code::MessageBodyTooLarge.because(format!(
            "the message body has {length} bytes; the limit is maxMessageSize = {max}"
        ))),
        _ => Ok(body),
    }
}

fn check_not_blank(value: &str, what: &str, code: Code) -> Result<()> {
    match !value.is_empty() && value.trim().is_empty() {
        true => Err(code.because(format!("{what} {} is only whitespace", quoted(value)))),
        false => Ok(()),
    }
}

fn push_names(properties: &mut Properties, system: &SystemProperties) -> Result<()> {
    let tag = system.tag();
    if tag.contains('|') {
        return Err(Code::IllegalMessageTag.because(format!("tag {} contains '|'", quoted(tag))));
    }
    properties.push_name(p::TAGS, tag, "tag", Code::IllegalMessageTag)?;
    for key in &system.keys {
        check_not_blank(key, "key", Code::IllegalMessageKey)?;
    }
    let keys = system.keys.join(" ");
    properties.push_text(p::KEYS, &keys, "key", Code::IllegalMessageKey)?;
    let id = &system.message_id;
    if id.is_empty() || id.len() > MESSAGE_ID_MAX {
        return Err(Code::IllegalMessageId.because(format!(
            "the message ID has {} bytes; 1 to {MESSAGE_ID_MAX} are allowed",
            id.len()
        )));
    }
    properties.push_name(p::UNIQ_KEY, id, "message ID", Code::IllegalMessageId)?;
    let (group, code) = (system.message_group(), Code::IllegalMessageGroup);
    if group.len() > MESSAGE_GROUP_MAX {
        return Err(code.because(format!(
            "the message group has {} bytes; the limit is {MESSAGE_GROUP_MAX}",
            group.len()
        )));
    }
    properties.push_name(p::SHARDING_KEY, group, "message group", code)?;
    let trace = system.trace_context();
    properties.push_text(TRACE_CONTEXT, trace, "trace context", Code::BadRequest)?;
    properties.push_text(BORN_HOST, &system.born_host, "born host", Code::BadRequest)
}

/// The texts begin with RocketMQ's, which applications match.
pub(crate) fn check_lite_topic(name: &str) -> Result<()> {
    lite::check_name(name).map_err(|why| {
        let phrase = if name.trim().is_empty() {
            "cannot be the char sequence of whitespace".to_owned()
        } else if name.len() > lite::NAME_MAX {
            format!("exceed the max size {}", lite::NAME_MAX)
        } else {
            "can only contain alphanumeric characters, hyphens(-), and underscores(_)".to_owned()
        };
        Code::IllegalLiteTopic.because(format!("lite topic {phrase}: {why}"))
    })
}

/// `implied` is the type that the message's other fields imply.
fn push_lite_topic(properties: &mut Properties, name: &str, implied: MessageType) -> Result<()> {
    check_lite_topic(name)?;
    if implied != MessageType::Normal {
        return Err(Code::MessagePropertyConflictWithType.because(format!(
            "the message has lite topic {name}, but is {}; a lite topic excludes a message group, \
             a delivery time, a priority and a transaction",
            implied.as_str_name()
        )));
    }
    properties.push(lite::NAME_PROPERTY, name);
    Ok(())
}

/// Adds what a transaction, a delay or a priority needs. Returns the type that the fields imply.
fn push_type(properties: &mut Properties, system: &SystemProperties) -> Result<MessageType> {
    if let Some(at) = system.delivery_timestamp {
        properties.push(p::TIMER_DELIVER_MS, timestamp_ms(at));
    }
    if let Some(priority) = system.priority {
        if priority < 0 {
            return Err(Code::BadRequest.because(format!("priority {priority} is negative")));
        }
        properties.push(p::PRIORITY, priority);
    }
    if system.message_type() == MessageType::Transaction {
        properties.push(p::TRAN_MSG, true);
        if let Some(recovery) = system.orphaned_transaction_recovery_duration {
            let seconds = duration_ms(recovery) / 1000;
            if !(0..=RECOVERY_SECONDS_MAX).contains(&seconds) {
                return Err(Code::BadRequest.because(format!(
                    "the transaction recovery duration is {seconds} s; 0 to \
                     {RECOVERY_SECONDS_MAX} s are allowed"
                )));
            }
            properties.push(p::CHECK_IMMUNITY_TIME_IN_SECONDS, seconds);
        }
        return Ok(MessageType::Transaction);
    }
    Ok(if system.delivery_timestamp.is_some() {
        MessageType::Delay
    } else if !system.message_group().is_empty() {
        MessageType::Fifo
    } else if system.priority.is_some() {
        MessageType::Priority
    } else {
        MessageType::Normal
    })
}
