//! Lite topics of the parent `T`, with the consumer group `g`.

mod access;
mod bad_input;
mod cluster;
mod deleted;
mod deliveries;
mod limits;
mod remoting;
mod subscriptions;

use raftmq_grpc::v2::LiteSubscriptionAction::PartialAdd;
use raftmq_grpc::v2::*;
use raftmq_proto::body::{LiteClientInfo, SubscriptionGroupConfig};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::table::FEATURE_LEVEL_LITE;

use super::client::{Client, code, consumer_settings, message, poll, resource, system};
use super::nodes::{Node, until};
use crate::calls::command;

const EXCLUSIVE: (&str, &str) = ("+lite.sub.model", "Exclusive");

/// A message whose ID is its body.
fn lite(name: &str, body: &str) -> Message {
    message(body, |it| it.lite_topic = Some(name.to_owned()))
}

/// Each message as `NAME OFFSET`, sorted by name only.
fn places(messages: &[Message]) -> Vec<String> {
    let mut all = Vec::from_iter(messages.iter().map(system));
    all.sort_by_key(|it| it.lite_topic());
    let place = |it: &&SystemProperties| format!("{} {}", it.lite_topic(), it.queue_offset());
    all.iter().map(place).collect()
}

fn attempts(messages: &[Message]) -> Vec<i32> {
    Vec::from_iter(messages.iter().map(|it| system(it).delivery_attempt()))
}

fn lite_settings() -> Settings {
    Settings {
        client_type: Some(ClientType::LitePushConsumer.into()),
        ..consumer_settings()
    }
}

fn lite_group(name: &str, attributes: &[(&str, &str)]) -> SubscriptionGroupConfig {
    let all = [("+lite.bind.topic", "T")].iter().chain(attributes);
    SubscriptionGroupConfig {
        attributes: all.map(|it| (it.0.to_owned(), it.1.to_owned())).collect(),
        ..SubscriptionGroupConfig::new(name)
    }
}

fn put_group(config: &SubscriptionGroupConfig) -> RemotingCommand {
    command(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[]).with_body(config.to_json())
}

pub(super) fn change(
    action: LiteSubscriptionAction,
    names: &[&str],
) -> SyncLiteSubscriptionRequest {
    SyncLiteSubscriptionRequest {
        action: action.into(),
        topic: resource("T"),
        group: resource("g"),
        lite_topic_set: names.iter().map(ToString::to_string).collect(),
        ..SyncLiteSubscriptionRequest::default()
    }
}

async fn parent(more: &str, attributes: &[(&str, &str)]) -> Node {
    let node = Node::single(more).await;
    node.create_parent(attributes).await;
    node
}

impl Node {
    async fn until_lite(&self) {
        let level = || self.broker.group().store().state.feature_level();
        until("lite topics", async || level() >= FEATURE_LEVEL_LITE).await;
    }

    async fn succeeds(&self, request: RemotingCommand) -> RemotingCommand {
        let response = self.remoting(request).await;
        assert_eq!(response.code, 0, "{:?}", response.remark);
        response
    }

    /// Creates `T`, and `g` with further attributes.
    async fn create_parent(&self, attributes: &[(&str, &str)]) {
        self.until_lite().await;
        self.create_topic("T", "+message.type=LITE").await;
        self.succeeds(put_group(&lite_group("g", attributes))).await;
    }

    async fn subscriber(&self, id: &str, names: &[&str]) -> Client {
        let client = self.client(id).await;
        assert_eq!(client.sync(change(PartialAdd, names)).await, Code::Ok);
        client
    }

    async fn subscriptions(&self, id: &str) -> i64 {
        let fields = [("parentTopic", "T"), ("group", "g"), ("clientId", id)];
        let info = self.succeeds(command(request::GET_LITE_CLIENT_INFO, &fields));
        let info = LiteClientInfo::from_json(&info.await.body.into_bytes());
        info.unwrap().lite_topic_count.max(0)
    }

    /// Waits until all messages are in their lite topics, so that one receive gets them.
    async fn indexed(&self) {
        let info = command(request::GET_PARENT_TOPIC_INFO, &[("topic", "T")]);
        self.succeeds(info).await;
    }

    /// Sends a message to each name, and waits until they can be received.
    async fn fill(&self, names: &[&str]) {
        let producer = self.client("producer").await;
        for name in names {
            producer.send(lite(name, "m")).await;
        }
        self.indexed().await;
    }
}

impl Client {
    pub(super) async fn sync(&self, request: SyncLiteSubscriptionRequest) -> Code {
        let mut api = self.api();
        let response = api.sync_lite_subscription(self.request(request)).await;
        code(&response.unwrap().get_ref().status)
    }

    /// Receives and acknowledges exactly so many messages.
    async fn consume(&self, count: usize) -> Vec<Message> {
        let mut all = Vec::new();
        until("the messages", async || {
            for message in self.receive(poll(1000)).await {
                assert_eq!(self.ack(&message).await, Code::Ok);
                all.push(message);
            }
            all.len() >= count
        })
        .await;
        assert_eq!(all.len(), count, "{:?}", places(&all));
        all
    }

    async fn terminate(&self) {
        let group = resource("g");
        let request = self.request(NotifyClientTerminationRequest { group });
        let response = self.api().notify_client_termination(request).await;
        assert_eq!(code(&response.unwrap().get_ref().status), Code::Ok);
    }
}
