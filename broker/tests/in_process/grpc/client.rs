//! Calls as SDKs make them, for topic `T` and consumer group `g` unless changed.

use futures::stream;
use raftmq_grpc::v2::messaging_service_client::MessagingServiceClient;
use raftmq_grpc::v2::receive_message_response::Content;
use raftmq_grpc::v2::telemetry_command::Command;
use raftmq_grpc::v2::{self, *};
use raftmq_proto::signature::Credentials;
use tokio::sync::mpsc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Streaming};

use crate::support::within;

#[derive(Clone)]
pub(super) struct Client {
    channel: Channel,
    id: String,
    credentials: Option<Credentials>,
}

pub(super) fn endpoint(port: u16) -> Endpoint {
    Endpoint::from_shared(format!("http://127.0.0.1:{port}")).unwrap()
}

pub(super) fn resource(name: &str) -> Option<Resource> {
    Some(Resource {
        name: name.to_owned(),
        ..Resource::default()
    })
}

pub(super) fn millis(ms: i64) -> Option<v2::Duration> {
    Some(v2::Duration {
        seconds: ms / 1000,
        nanos: (ms % 1000) as i32 * 1_000_000,
    })
}

pub(super) fn code(status: &Option<Status>) -> Code {
    status.as_ref().unwrap().code()
}

pub(super) fn system(message: &Message) -> &SystemProperties {
    message.system_properties.as_ref().unwrap()
}

/// A message whose ID is its body.
pub(super) fn message(body: &str, change: impl FnOnce(&mut SystemProperties)) -> Message {
    let mut system = SystemProperties {
        message_id: body.to_owned(),
        ..SystemProperties::default()
    };
    change(&mut system);
    Message {
        topic: resource("T"),
        system_properties: Some(system),
        body: body.to_owned().into(),
        ..Message::default()
    }
}

pub(super) fn plain(body: &str) -> Message {
    message(body, |_| {})
}

/// A simple consumer's receive that names broker group `a`.
pub(super) fn poll(ms: i64) -> ReceiveMessageRequest {
    ReceiveMessageRequest {
        group: resource("g"),
        message_queue: Some(MessageQueue {
            topic: resource("T"),
            broker: Some(Broker {
                name: "a".to_owned(),
                ..Broker::default()
            }),
            ..MessageQueue::default()
        }),
        batch_size: 32,
        invisible_duration: millis(600_000),
        long_polling_timeout: millis(ms),
        ..ReceiveMessageRequest::default()
    }
}

pub(super) fn mapped_endpoints() -> Option<Endpoints> {
    Some(Endpoints {
        scheme: AddressScheme::DomainName.into(),
        addresses: vec![Address {
            host: "balancer.invalid".to_owned(),
            port: 30_081,
        }],
    })
}

impl Client {
    pub(super) fn over(channel: Channel, id: &str) -> Client {
        let id = id.to_owned();
        let credentials = None;
        Client {
            channel,
            id,
            credentials,
        }
    }

    pub(super) fn signing(mut self, credentials: Credentials) -> Client {
        self.credentials = Some(credentials);
        self
    }

    pub(super) async fn connect(port: u16, id: &str) -> Client {
        Client::over(endpoint(port).connect().await.unwrap(), id)
    }

    pub(super) fn api(&self) -> MessagingServiceClient<Channel> {
        MessagingServiceClient::new(self.channel.clone()).max_decoding_message_size(usize::MAX)
    }

    pub(super) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let id = self.id.parse().unwrap();
        request.metadata_mut().insert("x-mq-client-id", id);
        if let Some(credentials) = &self.credentials {
            let (user, time) = (&credentials.access_key, "20260101T000000Z");
            let signature = credentials.sign_time(time);
            let signed = format!("MQv2-HMAC-SHA1 Credential={user}, Signature={signature}");
            let metadata = request.metadata_mut();
            metadata.insert("authorization", signed.parse().unwrap());
            metadata.insert("x-mq-date-time", time.parse().unwrap());
        }
        request
    }

    pub(super) async fn heartbeat(&self) -> Result<Code, tonic::Status> {
        let request = self.request(HeartbeatRequest::default());
        Ok(code(&self.api().heartbeat(request).await?.get_ref().status))
    }

    pub(super) async fn route(&self, topic: &str) -> QueryRouteResponse {
        let request = self.request(QueryRouteRequest {
            topic: resource(topic),
            endpoints: mapped_endpoints(),
        });
        self.api().query_route(request).await.unwrap().into_inner()
    }

    pub(super) async fn try_send(&self, messages: Vec<Message>) -> SendMessageResponse {
        let request = self.request(SendMessageRequest { messages });
        self.api().send_message(request).await.unwrap().into_inner()
    }

    pub(super) async fn send(&self, message: Message) -> SendResultEntry {
        let mut response = self.try_send(vec![message]).await;
        assert_eq!(code(&response.status), Code::Ok, "{response:?}");
        response.entries.remove(0)
    }

    pub(super) async fn try_receive(
        &self,
        request: Request<ReceiveMessageRequest>,
    ) -> (Code, Vec<Message>) {
        let response = self.api().receive_message(request).await;
        let (mut stream, mut contents) = (response.unwrap().into_inner(), Vec::new());
        while let Some(response) = stream.message().await.unwrap() {
            contents.extend(response.content);
        }
        let [
            Content::Status(status),
            messages @ ..,
            Content::DeliveryTimestamp(_),
        ] = &*contents
        else {
            panic!("{contents:?}");
        };
        let messages = messages.iter().map(|content| match content {
            Content::Message(message) => message.clone(),
            other => panic!("{other:?}"),
        });
        (status.code(), messages.collect())
    }

    pub(super) async fn receive(&self, request: ReceiveMessageRequest) -> Vec<Message> {
        let (code, messages) = self.try_receive(self.request(request)).await;
        match messages.is_empty() {
            true => assert_eq!(code, Code::MessageNotFound),
            false => assert_eq!(code, Code::Ok),
        }
        messages
    }

    pub(super) async fn receive_all(&self, count: usize) -> Vec<Message> {
        let mut all = Vec::new();
        while all.len() < count {
            all.extend(within("a message", self.receive(poll(60_000))).await);
        }
        assert_eq!(all.len(), count);
        all
    }

    pub(super) async fn ack_as(&self, group: &str, handles: &[&str]) -> AckMessageResponse {
        let entries = handles.iter().map(|handle| AckMessageEntry {
            receipt_handle: (*handle).to_owned(),
            ..AckMessageEntry::default()
        });
        let request = self.request(AckMessageRequest {
            group: resource(group),
            topic: resource("T"),
            entries: entries.collect(),
        });
        self.api().ack_message(request).await.unwrap().into_inner()
    }

    pub(super) async fn ack(&self, message: &Message) -> Code {
        let handles = [system(message).receipt_handle()];
        code(&self.ack_as("g", &handles).await.status)
    }

    pub(super) async fn change(&self, message: &Message, ms: i64) -> (Code, String) {
        let request = self.request(ChangeInvisibleDurationRequest {
            group: resource("g"),
            topic: resource("T"),
            receipt_handle: system(message).receipt_handle().to_owned(),
            invisible_duration: millis(ms),
            ..ChangeInvisibleDurationRequest::default()
        });
        let response = self.api().change_invisible_duration(request).await;
        let response = response.unwrap().into_inner();
        (code(&response.status), response.receipt_handle)
    }

    pub(super) async fn end(&self, id: &str, resolution: TransactionResolution) -> Code {
        let request = self.request(EndTransactionRequest {
            topic: resource("T"),
            transaction_id: id.to_owned(),
            resolution: resolution.into(),
            ..EndTransactionRequest::default()
        });
        let response = self.api().end_transaction(request).await;
        code(&response.unwrap().get_ref().status)
    }

    pub(super) async fn recall(&self, handle: &str) -> RecallMessageResponse {
        let request = self.request(RecallMessageRequest {
            topic: resource("T"),
            recall_handle: handle.to_owned(),
        });
        let response = self.api().recall_message(request).await;
        response.unwrap().into_inner()
    }

    /// Opens a stream and sends the settings.
    pub(super) async fn telemetry(&self, settings: Settings) -> Telemetry {
        let (sender, mut commands) = mpsc::unbounded_channel();
        let request = self.request(stream::poll_fn(move |context| commands.poll_recv(context)));
        let incoming = self.api().telemetry(request).await.unwrap().into_inner();
        let telemetry = Telemetry { sender, incoming };
        telemetry.send(Command::Settings(settings));
        telemetry
    }
}

pub(super) struct Telemetry {
    sender: mpsc::UnboundedSender<TelemetryCommand>,
    incoming: Streaming<TelemetryCommand>,
}

impl Telemetry {
    pub(super) fn send(&self, command: Command) {
        let command = TelemetryCommand {
            status: Some(Status {
                code: Code::Ok.into(),
                message: String::new(),
            }),
            command: Some(command),
        };
        self.sender.send(command).unwrap();
    }

    pub(super) async fn next(&mut self) -> Result<Command, tonic::Status> {
        let command = within("a command", self.incoming.message()).await?;
        Ok(command.unwrap().command.unwrap())
    }

    pub(super) async fn settings(&mut self) -> Settings {
        match self.next().await.unwrap() {
            Command::Settings(settings) => settings,
            other => panic!("{other:?}"),
        }
    }
}

pub(super) fn producer_settings() -> Settings {
    Settings {
        pub_sub: Some(settings::PubSub::Publishing(Publishing::default())),
        ..Settings::default()
    }
}

pub(super) fn consumer_settings() -> Settings {
    Settings {
        client_type: Some(ClientType::PushConsumer.into()),
        pub_sub: Some(settings::PubSub::Subscription(Subscription {
            group: resource("g"),
            subscriptions: vec![SubscriptionEntry {
                topic: resource("T"),
                expression: None,
            }],
            ..Subscription::default()
        })),
        ..Settings::default()
    }
}
