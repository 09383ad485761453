//! One client process of a fleet. It sends what the Java clients send, as often as they do.
//!
//! Popped messages stay invisible for the whole run instead of being acknowledged.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use futures::future::join_all;
use raftmq_grpc::v2::messaging_service_client::MessagingServiceClient;
use raftmq_grpc::v2::receive_message_response::Content;
use raftmq_grpc::v2::{Broker, Code, MessageQueue, ReceiveMessageRequest, Resource};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::{LanguageCode, RemotingCommand};
use raftmq_remoting::{Client, ClientOptions};
use raftmq_tests::cluster::GROUP;
use serde_json::json;
use tokio::time::sleep;
use tonic::transport::Channel;

/// The processes of a service share a topic and a consumer group.
pub(super) const SERVICE_SIZE: usize = 10;
/// A message's body is this, and then the microseconds from the start of the run to its send.
pub(super) const MARK: &[u8] = b"sent at ";
pub(super) const LATE: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_secs(15);
const INVISIBLE: Duration = Duration::from_secs(3600);
const TIMEOUT: Duration = Duration::from_secs(30);
const JAVA_5_3_3: i32 = 479;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Push,
    Orderly,
    Broadcasting,
    Pop,
    Grpc,
}

impl Kind {
    pub(super) fn of(service: usize) -> Kind {
        match service % 10 {
            1 => Kind::Orderly,
            3 => Kind::Broadcasting,
            5 | 7 => Kind::Pop,
            9 => Kind::Grpc,
            _ => Kind::Push,
        }
    }

    pub(super) fn queues(self, polls: usize) -> usize {
        match self {
            Kind::Push | Kind::Orderly => SERVICE_SIZE * polls,
            Kind::Broadcasting => polls,
            Kind::Pop | Kind::Grpc => 8,
        }
    }
}

/// What all processes share.
pub(super) struct Fleet {
    /// The remoting address and the gRPC URL of each member.
    pub(super) members: Vec<(String, String)>,
    /// The members among which connections are spread: the leader, or all that run.
    pub(super) targets: std::sync::RwLock<Vec<usize>>,
    pub(super) polls: usize,
    pub(super) began: Instant,
    pub(super) delivered: AtomicU64,
    pub(super) late: AtomicU64,
    pub(super) slowest_us: AtomicU64,
    pub(super) failures: AtomicUsize,
}

impl Fleet {
    pub(super) fn target(&self, process: usize) -> &(String, String) {
        let targets = self.targets.read().unwrap_or_else(|it| it.into_inner());
        &self.members[targets[process % targets.len()]]
    }

    /// Counts the messages in these bytes.
    fn note(&self, bytes: &[u8]) {
        let stamps = bytes.windows(MARK.len() + 8);
        for stamp in stamps.filter_map(|it| it.strip_prefix(MARK)?.try_into().ok()) {
            let sent = Duration::from_micros(u64::from_be_bytes(stamp));
            let age = self.began.elapsed().saturating_sub(sent);
            self.delivered.fetch_add(1, Relaxed);
            self.late.fetch_add(u64::from(age > LATE), Relaxed);
            self.slowest_us.fetch_max(age.as_micros() as u64, Relaxed);
        }
    }
}

pub(crate) fn command(code: i32, fields: &[(&str, &dyn ToString)]) -> RemotingCommand {
    let mut command = RemotingCommand::request(code);
    (command.language, command.version) = (LanguageCode::JAVA, JAVA_5_3_3);
    for (name, value) in fields {
        command.ext_fields.insert(name, value.to_string());
    }
    command
}

pub(super) fn name(service: usize) -> String {
    format!("service-{service}")
}

struct Process {
    fleet: Arc<Fleet>,
    number: usize,
    kind: Kind,
    /// Of its topic and of its consumer group.
    name: String,
    client: Client,
    /// Its queues, each with the offset of the next pull.
    queues: Vec<(usize, AtomicI64)>,
    channels: tokio::sync::Mutex<Option<(String, Channel)>>,
}

/// Runs until it is dropped.
pub(super) async fn run(fleet: Arc<Fleet>, number: usize) {
    let (service, polls) = (number / SERVICE_SIZE, fleet.polls);
    let kind = Kind::of(service);
    let first = number % SERVICE_SIZE * polls % kind.queues(polls);
    let process = Process {
        fleet,
        number,
        kind,
        name: name(service),
        client: Client::new(ClientOptions::default()),
        queues: (first..first + polls).map(|id| (id, 0.into())).collect(),
        channels: tokio::sync::Mutex::default(),
    };
    let polls = join_all(process.queues.iter().map(|it| process.poll(it.0, &it.1)));
    if kind == Kind::Grpc {
        polls.await;
    } else {
        process.send_heartbeats().await;
        tokio::join!(polls, process.keep_up());
    }
}

impl Process {
    async fn invoke(&self, request: RemotingCommand) -> Result<RemotingCommand> {
        let (address, _) = self.fleet.target(self.number);
        Ok(self.client.invoke(address, request, TIMEOUT).await?)
    }

    async fn poll(&self, queue: usize, offset: &AtomicI64) {
        loop {
            let outcome = match self.kind {
                Kind::Pop => self.pop().await,
                Kind::Grpc => self.receive().await,
                _ => self.pull(queue, offset).await,
            };
            if outcome.is_err() {
                self.fleet.failures.fetch_add(1, Relaxed);
                sleep(Duration::from_secs(1)).await;
            }
        }
    }

    async fn pull(&self, queue: usize, offset: &AtomicI64) -> Result<()> {
        let from = offset.load(Relaxed);
        // The flags for "may be held" and, unless it broadcasts, "commits its offset".
        let flags = 2 + i32::from(self.kind != Kind::Broadcasting);
        let pull = command(
            request::PULL_MESSAGE,
            &[
                ("consumerGroup", &self.name),
                ("topic", &self.name),
                ("queueId", &queue),
                ("queueOffset", &from),
                ("commitOffset", &from),
                ("maxMsgNums", &32),
                ("sysFlag", &flags),
                ("suspendTimeoutMillis", &POLL.as_millis()),
                ("subVersion", &1),
            ],
        );
        let response = self.invoke(pull).await?;
        let next = response.ext_fields.get("nextBeginOffset");
        offset.store(next.context("a rejected pull")?.parse()?, Relaxed);
        self.fleet.note(&response.body.to_bytes());
        Ok(())
    }

    async fn pop(&self) -> Result<()> {
        let now = std::time::SystemTime::UNIX_EPOCH.elapsed()?;
        let pop = command(
            request::POP_MESSAGE,
            &[
                ("consumerGroup", &self.name),
                ("topic", &self.name),
                ("queueId", &-1),
                ("maxMsgNums", &32),
                ("invisibleTime", &INVISIBLE.as_millis()),
                ("pollTime", &POLL.as_millis()),
                ("bornTime", &now.as_millis()),
                ("initMode", &0),
            ],
        );
        let response = self.invoke(pop).await?;
        match response.code {
            response::SUCCESS => self.fleet.note(&response.body.to_bytes()),
            response::POLLING_TIMEOUT | response::PULL_NOT_FOUND => {}
            code => bail!("a pop got code {code}"),
        }
        Ok(())
    }

    async fn channel(&self) -> Result<Channel> {
        let (_, url) = self.fleet.target(self.number);
        let mut known = self.channels.lock().await;
        if known.as_ref().is_none_or(|(of, _)| of != url) {
            *known = Some((
                url.clone(),
                Channel::from_shared(url.clone())?.connect_lazy(),
            ));
        }
        Ok(known.as_ref().context("no channel")?.1.clone())
    }

    async fn receive(&self) -> Result<()> {
        let resource = Resource {
            name: self.name.clone(),
            ..Resource::default()
        };
        let broker = Broker {
            name: GROUP.to_owned(),
            ..Broker::default()
        };
        let mut request = tonic::Request::new(ReceiveMessageRequest {
            group: Some(resource.clone()),
            message_queue: Some(MessageQueue {
                topic: Some(resource),
                broker: Some(broker),
                ..MessageQueue::default()
            }),
            batch_size: 32,
            invisible_duration: Some(INVISIBLE.try_into()?),
            long_polling_timeout: Some(POLL.try_into()?),
            ..ReceiveMessageRequest::default()
        });
        request.set_timeout(TIMEOUT);
        let id = self.id().parse()?;
        request.metadata_mut().insert("x-mq-client-id", id);
        let mut api = MessagingServiceClient::new(self.channel().await?);
        let mut frames = api.receive_message(request).await?.into_inner();
        while let Some(frame) = frames.message().await? {
            match frame.content {
                Some(Content::Message(message)) => self.fleet.note(&message.body),
                Some(Content::Status(status)) => {
                    let is_usual = matches!(status.code(), Code::Ok | Code::MessageNotFound);
                    ensure!(is_usual, "a receive failed: {status:?}");
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn id(&self) -> String {
        format!("10.42.0.1@{}", self.number)
    }

    async fn send_heartbeats(&self) {
        let consumer = json!({
            "groupName": self.name,
            "consumeType": "CONSUME_PASSIVELY",
            "messageModel": if self.kind == Kind::Broadcasting { "BROADCASTING" } else { "CLUSTERING" },
            "consumeFromWhere": "CONSUME_FROM_LAST_OFFSET",
            "subscriptionDataSet": [{"topic": self.name, "subString": "*", "subVersion": 1}],
        });
        let body = json!({"clientID": self.id(), "consumerDataSet": [consumer]}).to_string();
        let heartbeat = command(request::HEART_BEAT, &[]).with_body(body.into_bytes());
        for (address, _) in &self.fleet.members {
            // A killed member refuses.
            drop(
                self.client
                    .invoke(address, heartbeat.clone(), TIMEOUT)
                    .await,
            );
        }
    }

    /// Commits offsets every 5 s, rebalances every 20 s, and sends heartbeats every 30 s. The next
    /// round repeats a request that has failed.
    async fn keep_up(&self) {
        let commits = matches!(self.kind, Kind::Push | Kind::Orderly);
        for round in self.number.. {
            sleep(Duration::from_secs(5)).await;
            for (queue, offset) in self.queues.iter().filter(|_| commits) {
                let commit = command(
                    request::UPDATE_CONSUMER_OFFSET,
                    &[
                        ("consumerGroup", &self.name),
                        ("topic", &self.name),
                        ("queueId", queue),
                        ("commitOffset", &offset.load(Relaxed)),
                    ],
                );
                let (address, _) = self.fleet.target(self.number);
                drop(self.client.invoke_oneway(address, commit, TIMEOUT).await);
            }
            if round % 4 == 0 && commits {
                self.rebalance().await;
            }
            if round % 6 == 0 {
                self.send_heartbeats().await;
            }
        }
    }

    async fn rebalance(&self) {
        let code = request::GET_CONSUMER_LIST_BY_GROUP;
        let list = command(code, &[("consumerGroup", &self.name)]);
        drop(self.invoke(list).await);
        if self.kind == Kind::Orderly {
            let queue = |id| json!({"topic": self.name, "brokerName": GROUP, "queueId": id});
            let queues = Vec::from_iter(self.queues.iter().map(|it| queue(it.0)));
            let body = json!({"consumerGroup": self.name, "clientId": self.id(), "mqSet": queues});
            let lock = command(request::LOCK_BATCH_MQ, &[]);
            drop(
                self.invoke(lock.with_body(body.to_string().into_bytes()))
                    .await,
            );
        }
    }
}
