//! Turns messages into send requests: checks, unique key, compression, header. Pure but for the
//! clock.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftmq_proto::code::request;
use raftmq_proto::frame::{ExtFields, RemotingCommand};
use raftmq_proto::header::SendMessageRequestHeader;
use raftmq_proto::message::compression::{self, CompressionType};
use raftmq_proto::message::{batch, name, properties, sys_flag};

use crate::error::{Error, Result};
use crate::local_time::now_ms;
use crate::message::Message;
use crate::producer::ProducerOptions;
use crate::unique_key::UniqueKeys;

/// zlib's level in RocketMQ's producer.
const COMPRESS_LEVEL: u32 = 5;

/// A message or a batch, checked and encoded for a send request.
pub(crate) struct Prepared {
    code: i32,
    pub(crate) topic: String,
    pub(crate) msg_id: String,
    header: SendMessageRequestHeader,
    body: Bytes,
}

impl Prepared {
    /// Selects the queue of the following requests.
    pub(crate) fn set_queue(&mut self, queue_id: i32) {
        self.header.queue_id = queue_id;
    }

    pub(crate) fn request(&self, options: &ProducerOptions) -> RemotingCommand {
        let mut request = RemotingCommand::request(self.code).with_body(self.body.clone());
        let properties = self.header.properties.as_deref().unwrap_or_default();
        request.ext_fields = ExtFields::with_capacity(16, 160 + properties.len());
        self.header.encode_v2(&mut request.ext_fields);
        request.serialize = options.serialize;
        request
    }
}

/// Checks and encodes the messages of one producer.
pub(crate) struct Preparer<'a> {
    pub(crate) options: &'a ProducerOptions,
    pub(crate) unique_keys: &'a UniqueKeys,
    /// Queues of a topic that the message creates.
    pub(crate) default_topic_queues: i32,
}

impl Preparer<'_> {
    fn header(
        &self,
        topic: &str,
        sys_flag: i32,
        flag: i32,
        text: String,
    ) -> SendMessageRequestHeader {
        SendMessageRequestHeader {
            producer_group: self.options.group.clone(),
            topic: topic.to_owned(),
            default_topic: name::AUTO_CREATE_TOPIC.to_owned(),
            default_topic_queue_nums: self.default_topic_queues,
            queue_id: -1,
            sys_flag,
            born_timestamp: now_ms(),
            flag,
            properties: Some(text),
            reconsume_times: Some(0),
            unit_mode: Some(false),
            batch: Some(false),
            max_reconsume_times: None,
        }
    }

    fn check(&self, message: &Message) -> Result<()> {
        name::check_topic(&message.topic).map_err(Error::invalid)?;
        if message.body.is_empty() {
            return Err(Error::invalid("the message body length is zero"));
        }
        if message.body.len() > self.options.message_max {
            return Err(Error::Invalid(format!(
                "the message body size over max value, MAX: {}",
                self.options.message_max
            )));
        }
        Ok(())
    }

    pub(crate) fn message(&self, message: Message) -> Result<Prepared> {
        self.check(&message)?;
        let (msg_id, text) = self.key_and_properties(&message)?;
        let mut flags = 0;
        let mut body = message.body;
        if body.len() > self.options.compress_over {
            let compressed = compression::compress_zlib(&body, COMPRESS_LEVEL);
            body = compressed.into();
            flags |= sys_flag::COMPRESSED | CompressionType::Zlib.sys_flag_bits();
        }
        Ok(Prepared {
            code: request::SEND_MESSAGE_V2,
            msg_id,
            header: self.header(&message.topic, flags, message.flag, text),
            topic: message.topic,
            body,
        })
    }

    pub(crate) fn batch(&self, messages: &[Message]) -> Result<Prepared> {
        let Some(first) = messages.first() else {
            return Err(Error::invalid("a batch needs at least one message"));
        };
        let topic = first.topic.clone();
        if topic.starts_with(name::RETRY_TOPIC_PREFIX) {
            return Err(Error::invalid("a batch cannot be sent to a retry topic"));
        }
        let mut msg_ids = Vec::with_capacity(messages.len());
        let mut items = Vec::with_capacity(messages.len());
        let mut total = 0usize;
        for message in messages {
            self.check(message)?;
            if message.topic != topic {
                return Err(Error::invalid(
                    "all messages of a batch must have the same topic",
                ));
            }
            // A dead letter has the level 0 or -1.
            let level = message.properties.get(properties::DELAY);
            if level.is_some_and(|level| level.parse::<i32>().map_or(true, |level| level > 0)) {
                return Err(Error::invalid("a batch cannot be delayed"));
            }
            total = total.saturating_add(message.body.len());
            let (msg_id, text) = self.key_and_properties(message)?;
            msg_ids.push(msg_id);
            items.push(batch::BatchItem {
                flag: message.flag,
                body: &message.body,
                properties: text.into(),
            });
        }
        if total > self.options.message_max {
            return Err(Error::Invalid(format!(
                "the batch's bodies have {total} bytes, more than the limit {}",
                self.options.message_max
            )));
        }
        let body = batch::encode_batch(&items).map_err(Error::invalid)?;
        let mut header = self.header(&topic, 0, 0, String::new());
        header.batch = Some(true);
        Ok(Prepared {
            code: request::SEND_BATCH_MESSAGE,
            topic,
            msg_id: msg_ids.join(","),
            header,
            body: body.into(),
        })
    }

    /// The message's unique key, created if it has none, and its encoded properties. Retries carry
    /// the same key, so that a consumer can recognize a message that was stored twice.
    fn key_and_properties(&self, message: &Message) -> Result<(String, String)> {
        let given = &message.properties;
        if let Some(key) = given.get(properties::UNIQ_KEY) {
            return Ok((key.clone(), encode_properties(given, &[])?));
        }
        let key = self.unique_keys.next();
        let added = [(properties::UNIQ_KEY, &*key), (properties::WAIT, "true")];
        let count = 2 - usize::from(given.contains_key(properties::WAIT));
        let text = encode_properties(given, &added[..count])?;
        Ok((key, text))
    }
}

fn encode_properties(given: &BTreeMap<String, String>, added: &[(&str, &str)]) -> Result<String> {
    /// A name or value with one of these characters would be read back as something else.
    const SEPARATORS: [char; 2] = [
        properties::NAME_VALUE_SEPARATOR,
        properties::PROPERTY_SEPARATOR,
    ];
    for (name, value) in given {
        if name.is_empty() || name.contains(SEPARATORS) || value.contains(SEPARATORS) {
            return Err(Error::Invalid(format!(
                "property {name:?} has an empty name, or contains the separator U+0001 or U+0002"
            )));
        }
    }
    let text = properties::encode(
        given
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .chain(added.iter().copied()),
    );
    if text.len() > properties::PROPERTIES_MAX {
        return Err(Error::Invalid(format!(
            "the properties have {} bytes, more than the limit {}",
            text.len(),
            properties::PROPERTIES_MAX
        )));
    }
    Ok(text)
}
