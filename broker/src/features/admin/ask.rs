//! Requests of admin tools that the broker passes on to consumers (223, 307, 309). RocketMQ: `AdminBrokerProcessor.callConsumer`,
//! `Broker2Client`.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use raftmq_proto::body::{ConsumerConnection, GetConsumerStatusBody};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    ConsumeMessageDirectlyResultRequestHeader, GetConsumerRunningInfoRequestHeader,
    GetConsumerStatusRequestHeader,
};
use raftmq_proto::message::id::parse_offset_message_id;
use raftmq_remoting::{ClientError, Session};

use super::Admin;
use crate::base::request::{Outcome, Refusal, header, json_response};
use crate::features::clients::registry::Client;
use crate::features::cluster::peers::{self, Peers};

/// How long a consumer may take to answer.
const ASK_TIMEOUT: Duration = Duration::from_secs(10);
/// How long each consumer of a group may take to report its offsets. Tools wait 5 s for the broker's answer.
const STATUS_TIMEOUT: Duration = Duration::from_millis(4500);
const NOT_ONLINE: &str = "not online";
/// V3_1_8_SNAPSHOT: older clients answer neither `GET_CONSUMER_RUNNING_INFO` (307) nor `CONSUME_MESSAGE_DIRECTLY` (309).
const VERSION_WITH_RUNNING_INFO: i32 = 62;
/// V3_0_7_SNAPSHOT: older clients do not report their offsets.
const VERSION_WITH_STATUS: i32 = 28;

impl Admin {
    /// Answers `GET_CONSUMER_RUNNING_INFO` (307): the consumer gets the tool's fields and body unchanged, and the tool the
    /// consumer's answer.
    pub(crate) async fn ask_consumer(&self, request: &RemotingCommand) -> Outcome {
        let header: GetConsumerRunningInfoRequestHeader = header(request)?;
        let mut question = RemotingCommand::request(request.code);
        question.ext_fields = request.ext_fields.clone();
        question.body = request.body.clone();
        self.ask(&header.consumer_group, &header.client_id, question, request)
            .await
    }

    /// Answers `CONSUME_MESSAGE_DIRECTLY` (309): has one consumer handle one message now, whatever offsets its group has saved.
    pub(crate) async fn consume_directly(&self, request: &RemotingCommand) -> Outcome {
        let header: ConsumeMessageDirectlyResultRequestHeader = header(request)?;
        let id = header.msg_id.unwrap_or_default();
        let (_, offset) = parse_offset_message_id(&id).map_err(|error| {
            let text = format!("msgId = '{id}' is not an offset message ID: {error}");
            Refusal::error(text)
        })?;
        let state = self.cx.state();
        let record = self.cx.history.view(offset).ok_or_else(|| {
            Refusal::error(format!("can not find message by the offset, {offset}"))
        })?;
        let mut question = RemotingCommand::request(request.code);
        question.ext_fields = request.ext_fields.clone();
        let fields = &mut question.ext_fields;
        fields.insert("brokerName", &self.cx.names.broker);
        if let Some(topic) = header.topic.and_then(|topic| state.topic(&topic)) {
            fields.insert_display("topicSysFlag", topic.topic_sys_flag);
        }
        if let Some(group) = state.group(&header.consumer_group) {
            fields.insert_display("groupSysFlag", group.group_sys_flag);
        }
        let client_id = header.client_id.unwrap_or_default();
        let question = question.with_body(self.stored_here(record));
        self.ask(&header.consumer_group, &client_id, question, request)
            .await
    }

    /// Sends `question` to a consumer, and returns its answer as the answer to `request`.
    async fn ask(
        &self,
        group: &str,
        client_id: &str,
        question: RemotingCommand,
        request: &RemotingCommand,
    ) -> Outcome {
        let who = format!("<{group}> <{client_id}>");
        let clients = self.consumers(group, Some(client_id));
        let Some(client) = clients.into_values().next() else {
            let response = self.ask_through_others(group, client_id, request).await;
            return response
                .ok_or_else(|| Refusal::error(format!("The Consumer {who} {NOT_ONLINE}")));
        };
        if client.version < VERSION_WITH_RUNNING_INFO {
            return Err(Refusal::error(format!(
                "The Consumer <{client_id}> Version <{}> too low to finish, please upgrade it to \
                 V3_1_8_SNAPSHOT",
                client.version
            )));
        }
        match client.connection.request(question, ASK_TIMEOUT).await {
            Ok(mut answer) => {
                // The consumer may use another encoding than the tool. The tool's opaque is set when the answer is sent.
                answer.serialize = request.serialize;
                Ok(answer)
            }
            Err(ClientError::Timeout { .. }) => {
                let seconds = ASK_TIMEOUT.as_secs();
                let text = format!("consumer {who} Timeout: no response within {seconds} s");
                Err(Refusal::new(response::CONSUME_MSG_TIMEOUT, text))
            }
            Err(error) => Err(Refusal::error(format!(
                "invoke consumer {who} Exception: {error}"
            ))),
        }
    }

    /// Relays a tool's request to the member that has the consumer: a gRPC client connects to only
    /// one. `None` if no member has it.
    async fn ask_through_others(
        &self,
        group: &str,
        client_id: &str,
        request: &RemotingCommand,
    ) -> Option<RemotingCommand> {
        if peers::is_relayed(request) {
            return None;
        }
        let has_client = |known: &&ConsumerConnection| {
            let mut clients = known.connection_set.iter();
            clients.any(|it| it.client_id == client_id)
        };
        let lists = Peers(&self.cx.group).consumers(group).await;
        let members = lists.iter().filter(has_client).count();
        // Each member that has the consumer would make it consume the message.
        if members == 0 || members > 1 && request.code == request::CONSUME_MESSAGE_DIRECTLY {
            return None;
        }
        let is_from_consumer = |response: &RemotingCommand| {
            let remark = response.remark.as_deref().unwrap_or_default();
            !remark.ends_with(NOT_ONLINE)
        };
        let peers = Peers(&self.cx.group);
        let relayed = peers.relay_to_consumer(request, ASK_TIMEOUT, is_from_consumer);
        relayed.await
    }

    /// Answers `INVOKE_BROKER_TO_GET_CONSUMER_STATUS` (223): the offsets that each consumer of a group has reached, which may be
    /// ahead of those it has saved.
    pub(crate) async fn consumer_status(&self, request: &RemotingCommand) -> Outcome {
        let header: GetConsumerStatusRequestHeader = header(request)?;
        let wanted = header.client_addr.as_deref();
        let wanted = wanted.filter(|client| !client.trim().is_empty());
        let group = &header.group;
        let clients = self.consumers(group, None);
        if clients.is_empty() {
            return Err(Refusal::error(format!(
                "No Any Consumer online in the consumer group: [{group}]"
            )));
        }
        if let Some(old) = clients.values().find(|c| c.version < VERSION_WITH_STATUS) {
            return Err(Refusal::error(format!(
                "the client does not support this feature. version={}",
                old.version
            )));
        }
        let question = RemotingCommand::request(request::GET_CONSUMER_STATUS_FROM_CLIENT)
            .with_header(&GetConsumerStatusRequestHeader {
                client_addr: None,
                ..header.clone()
            });
        let asked = clients
            .into_iter()
            .filter(|(id, _)| wanted.is_none_or(|wanted| wanted == id));
        let answers = join_all(asked.map(|(id, client)| {
            let question = question.clone();
            async move { (id, status_of(&client, question).await) }
        }));
        let answers = answers.await;
        let consumer_table = answers.into_iter().filter_map(|(id, status)| {
            let said = status.inspect_err(|why| tracing::info!(client_id = id, why, "no status"));
            Some((id, said.ok()?.message_queue_table))
        });
        json_response(&GetConsumerStatusBody {
            consumer_table: consumer_table.collect(),
            ..GetConsumerStatusBody::default()
        })
    }

    /// A group's consumers by client id: all, or only `wanted`. Of a client's connections, the one with the newest heartbeat
    /// counts.
    fn consumers(&self, group: &str, wanted: Option<&str>) -> BTreeMap<String, Client<Session>> {
        let registry = self.clients.registry();
        let mut newest = BTreeMap::<String, Client<Session>>::new();
        let members = registry.consumer_group(group).into_iter();
        let members = members.flat_map(|group| group.members());
        for client in members.filter(|client| wanted.is_none_or(|id| id == client.client_id)) {
            let known = newest.get(&client.client_id);
            if known.is_none_or(|known| known.seen <= client.seen) {
                newest.insert(client.client_id.clone(), client.clone());
            }
        }
        newest
    }
}

async fn status_of(
    client: &Client<Session>,
    question: RemotingCommand,
) -> Result<GetConsumerStatusBody, String> {
    let answer = client.connection.request(question, STATUS_TIMEOUT).await;
    let answer = answer.map_err(|error| error.to_string())?;
    if answer.code != response::SUCCESS {
        return Err(answer.remark.unwrap_or_default());
    }
    GetConsumerStatusBody::from_json(&answer.body.to_bytes()).map_err(|error| error.to_string())
}
