//! What administrators ask about messages, connections and the servers' settings.

use std::collections::BTreeMap;
use std::time::Duration;

use raftmq_proto::body::{
    BrokerStatsData, ConsumeMessageDirectlyResult, ConsumerConnection, ProducerConnection,
    ProducerTableInfo, QueryConsumeQueueResponseBody, SubscriptionGroupWrapper,
    TopicConfigSerializeWrapper, TopicList,
};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    AddWritePermOfBrokerRequestHeader, AddWritePermOfBrokerResponseHeader,
    ConsumeMessageDirectlyResultRequestHeader, DeleteKVConfigRequestHeader,
    GetConsumerConnectionListRequestHeader, GetProducerConnectionListRequestHeader, Header,
    PutKVConfigRequestHeader, QueryConsumeQueueRequestHeader, ViewBrokerStatsDataRequestHeader,
    WipeWritePermOfBrokerRequestHeader, WipeWritePermOfBrokerResponseHeader,
};
use raftmq_proto::properties_file;

use super::{Admin, TIMEOUT, serving_addresses};
use crate::error::{Error, Result};
use crate::message::MessageExt;
use crate::nameservers::read_header;

/// Timeout of calls that take long: a consumer consumes a message, or the answer is a long table.
const LONG_TIMEOUT: Duration = Duration::from_secs(15);

impl Admin {
    /// The reply of the server with this address, if it reports success.
    pub(crate) async fn reply(
        &self,
        address: &str,
        request: RemotingCommand,
    ) -> Result<RemotingCommand> {
        self.invoke(address, request, TIMEOUT).await
    }

    async fn reply_header<H: Header>(&self, address: &str, request: RemotingCommand) -> Result<H> {
        let reply = self.reply(address, request).await?;
        read_header(address, &reply)
    }

    /// The clients of a producer group that are connected to a broker group with this topic.
    ///
    /// # Errors
    /// [`Error::Refused`] when no client of the group is connected; see [`Error`].
    pub async fn producer_connection(
        &self,
        group: &str,
        topic: &str,
    ) -> Result<ProducerConnection> {
        let route = self.topic_route(topic).await?;
        let mut all = ProducerConnection::default();
        let remark = "Not found the producer group connection";
        let mut refusal = Error::refused("", response::SYSTEM_ERROR, remark);
        for address in serving_addresses(&route) {
            let header = GetProducerConnectionListRequestHeader {
                producer_group: group.to_owned(),
            };
            let request = RemotingCommand::request(request::GET_PRODUCER_CONNECTION_LIST)
                .with_header(&header);
            match self.ask::<ProducerConnection>(&address, request).await {
                Ok(found) => all.connection_set.extend(found.connection_set),
                // The producer may send to another broker group only.
                Err(error @ Error::Refused { .. }) if !error.is_access_denied() => refusal = error,
                Err(error) => return Err(error),
            }
        }
        let connections = &mut all.connection_set;
        connections.sort_by(|a, b| a.client_id.cmp(&b.client_id));
        connections.dedup_by(|a, b| a.client_id == b.client_id);
        if connections.is_empty() {
            return Err(refusal);
        }
        Ok(all)
    }

    /// The members of a consumer group that are connected to the broker with this address.
    ///
    /// # Errors
    /// [`Error::Refused`] with code 206 when no member is connected; see [`Error`].
    pub async fn consumer_connection_at(
        &self,
        address: &str,
        group: &str,
    ) -> Result<ConsumerConnection> {
        let header = GetConsumerConnectionListRequestHeader {
            consumer_group: group.to_owned(),
        };
        let request =
            RemotingCommand::request(request::GET_CONSUMER_CONNECTION_LIST).with_header(&header);
        self.ask(address, request).await
    }

    /// All producers that are connected to the broker with this address.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn all_producers(&self, address: &str) -> Result<ProducerTableInfo> {
        let request = RemotingCommand::request(request::GET_ALL_PRODUCER_INFO);
        self.ask(address, request).await
    }

    /// Sets a value of the key-value configuration at every nameserver.
    ///
    /// # Errors
    /// The first failure, after all were asked.
    pub async fn put_kv_config(&self, namespace: &str, key: &str, value: &str) -> Result<()> {
        let header = PutKVConfigRequestHeader {
            namespace: namespace.to_owned(),
            key: key.to_owned(),
            value: value.to_owned(),
        };
        let request = RemotingCommand::request(request::PUT_KV_CONFIG).with_header(&header);
        let servers = self.instance.name_servers();
        servers.tell_all(request, TIMEOUT).await
    }

    /// Removes a value of the key-value configuration at every nameserver, if it is there.
    ///
    /// # Errors
    /// The first failure, after all were asked.
    pub async fn delete_kv_config(&self, namespace: &str, key: &str) -> Result<()> {
        let header = DeleteKVConfigRequestHeader {
            namespace: namespace.to_owned(),
            key: key.to_owned(),
        };
        let request = RemotingCommand::request(request::DELETE_KV_CONFIG).with_header(&header);
        let servers = self.instance.name_servers();
        servers.tell_all(request, TIMEOUT).await
    }

    /// Has the nameserver with this address take away the write permission of all queues of a broker group, or give it back. Returns the
    /// number of topics with such queues.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn set_broker_writable(
        &self,
        name_server: &str,
        broker_name: &str,
        is_writable: bool,
    ) -> Result<i32> {
        let broker_name = broker_name.to_owned();
        if is_writable {
            let header = AddWritePermOfBrokerRequestHeader { broker_name };
            let request =
                RemotingCommand::request(request::ADD_WRITE_PERM_OF_BROKER).with_header(&header);
            let reply: AddWritePermOfBrokerResponseHeader =
                self.reply_header(name_server, request).await?;
            return Ok(reply.add_topic_count);
        }
        let header = WipeWritePermOfBrokerRequestHeader { broker_name };
        let request =
            RemotingCommand::request(request::WIPE_WRITE_PERM_OF_BROKER).with_header(&header);
        let reply: WipeWritePermOfBrokerResponseHeader =
            self.reply_header(name_server, request).await?;
        Ok(reply.wipe_topic_count)
    }

    /// The settings of the nameserver with this address.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn name_server_settings(
        &self,
        name_server: &str,
    ) -> Result<BTreeMap<String, String>> {
        self.settings(name_server, request::GET_NAMESRV_CONFIG)
            .await
    }

    /// The settings of the broker with this address.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn broker_settings(&self, address: &str) -> Result<BTreeMap<String, String>> {
        self.settings(address, request::GET_BROKER_CONFIG).await
    }

    async fn settings(&self, address: &str, code: i32) -> Result<BTreeMap<String, String>> {
        let reply = self.reply(address, RemotingCommand::request(code)).await?;
        let entries = properties_file::parse(&reply.body.into_bytes()).entries;
        Ok(entries
            .into_iter()
            .map(|entry| (entry.key, entry.value))
            .collect())
    }

    /// Changes a setting of the broker with this address, at once and in its conf file.
    ///
    /// # Errors
    /// [`Error::Refused`] when the setting cannot be changed or the value is not valid; see [`Error`].
    pub async fn update_broker_setting(&self, address: &str, key: &str, value: &str) -> Result<()> {
        let request = RemotingCommand::request(request::UPDATE_BROKER_CONFIG)
            .with_body(properties_file::format(key, value).into_bytes());
        self.tell(address, request).await
    }

    /// Changes a setting of the nameserver with this address.
    ///
    /// # Errors
    /// [`Error::Refused`] when the setting cannot be changed or the value is not valid; see [`Error`].
    pub async fn update_name_server_setting(
        &self,
        name_server: &str,
        key: &str,
        value: &str,
    ) -> Result<()> {
        let request = RemotingCommand::request(request::UPDATE_NAMESRV_CONFIG)
            .with_body(properties_file::format(key, value).into_bytes());
        self.tell(name_server, request).await
    }

    /// Units of a consume queue at the broker with this address.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn consume_queue_units(
        &self,
        address: &str,
        query: &QueryConsumeQueueRequestHeader,
    ) -> Result<QueryConsumeQueueResponseBody> {
        let request = RemotingCommand::request(request::QUERY_CONSUME_QUEUE).with_header(query);
        self.ask(address, request).await
    }

    /// Has one member of a consumer group consume a message now. The broker with this address has the message and passes it to the client.
    /// The group's offsets do not change.
    ///
    /// # Errors
    /// [`Error::Refused`] when the client is not connected or does not answer; see [`Error`].
    pub async fn consume_directly(
        &self,
        address: &str,
        group: &str,
        client_id: &str,
        message: &MessageExt,
    ) -> Result<ConsumeMessageDirectlyResult> {
        let header = ConsumeMessageDirectlyResultRequestHeader {
            consumer_group: group.to_owned(),
            client_id: Some(client_id.to_owned()),
            msg_id: Some(message.offset_msg_id.clone()),
            topic: Some(message.topic.clone()),
            ..ConsumeMessageDirectlyResultRequestHeader::default()
        };
        let request =
            RemotingCommand::request(request::CONSUME_MESSAGE_DIRECTLY).with_header(&header);
        self.ask_within(address, request, LONG_TIMEOUT).await
    }

    /// All topics of the broker with this address.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn topic_table(&self, address: &str) -> Result<TopicConfigSerializeWrapper> {
        let request = RemotingCommand::request(request::GET_ALL_TOPIC_CONFIG);
        self.ask_within(address, request, LONG_TIMEOUT).await
    }

    /// The system topics of the broker with this address.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn system_topics(&self, address: &str) -> Result<TopicList> {
        let request = RemotingCommand::request(request::GET_SYSTEM_TOPIC_LIST_FROM_BROKER);
        self.ask(address, request).await
    }

    /// All consumer groups of the broker with this address.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn group_table(&self, address: &str) -> Result<SubscriptionGroupWrapper> {
        let request = RemotingCommand::request(request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG);
        self.ask_within(address, request, LONG_TIMEOUT).await
    }

    /// A figure that the broker with this address counts, such as `TOPIC_PUT_NUMS` of a topic.
    ///
    /// # Errors
    /// [`Error::Refused`] when nothing was counted; see [`Error`].
    pub async fn counted(&self, address: &str, name: &str, key: &str) -> Result<BrokerStatsData> {
        let header = ViewBrokerStatsDataRequestHeader {
            stats_name: name.to_owned(),
            stats_key: key.to_owned(),
        };
        let request =
            RemotingCommand::request(request::VIEW_BROKER_STATS_DATA).with_header(&header);
        self.ask(address, request).await
    }
}
