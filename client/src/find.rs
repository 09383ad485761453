//! Admin calls that find single messages (RocketMQ: `MQAdminImpl`), or clean up brokers.

use std::time::Duration;

use raftmq_proto::body::MessageQueue;
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{QueryMessageRequestHeader, ViewMessageRequestHeader};

use crate::admin::{Admin, serving_address};
use crate::error::{Error, Result};
use crate::message::{MessageExt, decode_records};
use crate::pull::{Pull, PullResult};
use crate::subscription::Subscription;

/// Time for one call, as in RocketMQ.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Consumer group with which RocketMQ's tools pull.
const TOOLS_GROUP: &str = "TOOLS_CONSUMER";
/// Marks a query for a unique key. Brokers then use a limit of their own instead of `max`.
const UNIQUE_KEY_QUERY: &str = "_UNIQUE_KEY_QUERY";

/// A search for messages by key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyQuery {
    /// Topic of the messages.
    pub topic: String,
    /// The key, as one of the message's keys or as its unique key.
    pub key: String,
    /// Whether the key is a unique key.
    pub is_unique: bool,
    /// Most messages that each broker returns. If more are found, the oldest are left out.
    pub max: i32,
    /// Stored at this time or later, in milliseconds since 1970.
    pub begin_ms: i64,
    /// Stored at this time or earlier.
    pub end_ms: i64,
    /// Only brokers of this cluster.
    pub cluster: Option<String>,
}

impl KeyQuery {
    fn matches(&self, message: &MessageExt) -> bool {
        if self.is_unique {
            return message.msg_id == self.key;
        }
        // Brokers look up a hash of the key, so messages with other keys may be found too.
        let keys = message.keys().unwrap_or_default();
        message.topic == self.topic && keys.split(' ').any(|key| key == self.key)
    }
}

impl Admin {
    /// The message at a physical offset of the broker with this address.
    ///
    /// # Errors
    /// [`Error::Refused`] when there is none.
    pub async fn message_at(&self, address: &str, topic: &str, offset: u64) -> Result<MessageExt> {
        let header = ViewMessageRequestHeader {
            topic: Some(topic.to_owned()),
            offset: i64::try_from(offset).unwrap_or(i64::MAX),
        };
        let request = RemotingCommand::request(request::VIEW_MESSAGE_BY_ID).with_header(&header);
        let body = self.reply(address, request).await?.body.into_bytes();
        let messages = decode_records("", &body)?;
        let first = messages.into_iter().next();
        first.ok_or_else(|| Error::unreadable(address, "the response has no message"))
    }

    /// The messages with a key, of all broker groups that have the topic.
    ///
    /// # Errors
    /// [`Error::Refused`] with code 208 when no broker that answers has one.
    pub async fn messages_by_key(&self, query: &KeyQuery) -> Result<Vec<MessageExt>> {
        let route = self.topic_route(&query.topic).await?;
        let header = QueryMessageRequestHeader {
            topic: query.topic.clone(),
            key: query.key.clone(),
            max_num: query.max,
            begin_timestamp: query.begin_ms,
            end_timestamp: query.end_ms,
        };
        let (mut found, mut requests) = (Vec::new(), Vec::new());
        for broker in &route.broker_datas {
            let is_wanted = query.cluster.iter().all(|it| *it == broker.cluster);
            let Some(address) = serving_address(broker).filter(|_| is_wanted) else {
                continue;
            };
            let mut request = RemotingCommand::request(request::QUERY_MESSAGE).with_header(&header);
            if query.is_unique {
                request = request.with_field(UNIQUE_KEY_QUERY, "true");
            }
            requests.push(async move {
                (
                    broker,
                    address,
                    self.invoke(address, request, TIMEOUT * 3).await,
                )
            });
        }
        for (broker, address, outcome) in futures::future::join_all(requests).await {
            // As in RocketMQ, a broker that fails is left out and is no error.
            match outcome {
                Ok(reply) => {
                    let body = reply.body.into_bytes();
                    found.extend(decode_records(&broker.broker_name, &body)?);
                }
                Err(error) if error.is_access_denied() => return Err(error),
                Err(Error::Refused { code, .. }) => {
                    tracing::debug!(address, code, "the broker returned no message for the key")
                }
                Err(error) => tracing::warn!(address, %error, "query by key failed on a broker"),
            }
        }
        found.retain(|message| query.matches(message));
        if found.is_empty() {
            let remark = "query message by key finished, but no message.";
            return Err(Error::refused("", response::NO_MESSAGE, remark));
        }
        Ok(found)
    }

    /// The message at a queue offset.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn message_in_queue(&self, queue: &MessageQueue, offset: i64) -> Result<PullResult> {
        let pull = Pull {
            group: TOOLS_GROUP,
            queue,
            offset,
            max_messages: 1,
            subscription: &Subscription::tags(queue.topic.as_str(), "*"),
            hold: None,
            broker_id: 0,
            allowed: TIMEOUT * 2,
        };
        self.instance().inner.pull(&pull).await
    }

    /// Has the broker with this address delete what its consume queues have below the beginning of
    /// the log.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn clean_expired_queues(&self, address: &str) -> Result<()> {
        let request = RemotingCommand::request(request::CLEAN_EXPIRED_CONSUMEQUEUE);
        self.tell(address, request).await
    }

    /// Has the broker with this address delete the queues of topics that do not exist.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn clean_unused_topics(&self, address: &str) -> Result<()> {
        let request = RemotingCommand::request(request::CLEAN_UNUSED_TOPIC);
        self.tell(address, request).await
    }

    /// Has the broker with this address delete expired files of its commit log, whatever the hour.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn delete_expired_log(&self, address: &str) -> Result<()> {
        let request = RemotingCommand::request(request::DELETE_EXPIRED_COMMITLOG);
        self.tell(address, request).await
    }
}
