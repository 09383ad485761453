//! The work, the same for each side.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use raftmq_client::Producer;
use raftmq_tests::figures::say;
use serde_json::Value;

use crate::cost::Cost;
use crate::echo::EchoClient;
use crate::grpc::GrpcClient;
use crate::kafka::KafkaClient;
use crate::nats::NatsClient;
use crate::rocket::RocketClient;
use crate::samples::record;
use crate::shared::Backlogs;
use crate::side::{Kind, Servers, Side};

/// Messages that wait for a consumer in [`Work::Drain`].
pub(crate) const BACKLOG: usize = 200_000;
/// Messages of one send in [`Work::Batch`].
pub(crate) const BATCH: usize = 32;

/// Sends per second in [`Work::Steady`].
pub(crate) const STEADY_RATE: u32 = 2000;

/// Topics of [`Work::Sparse`] and [`Work::Shared`].
pub(crate) const SHARED_TOPICS: usize = 200;
/// Sends per second in [`Work::Shared`].
pub(crate) const SHARED_RATE: u64 = 1000;

/// A JVM's rate is steady once [`STEADY_STEPS`] steps in a row have not beaten the best by 5 %.
const WARM_UP_STEP: Duration = Duration::from_secs(10);
const STEADY_STEPS: u32 = 4;

/// Concurrent receivers in [`Work::Pop`].
pub(crate) const RECEIVERS: usize = 16;

/// How a receiver acknowledges a batch. The NATS driver takes these numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Acks {
    /// With one round trip for the batch.
    Batch = 0,
    /// With a request for each message, all at once.
    Concurrent = 1,
    /// With a request for each message, each after the response to the previous one.
    Sequential = 2,
}

impl Acks {
    /// Messages of one run. They are fewer than [`BACKLOG`], so that no receive waits.
    pub(crate) fn messages(self) -> usize {
        match self {
            Acks::Batch => 192_000,
            Acks::Concurrent => 64_000,
            Acks::Sequential => 16_000,
        }
    }
}

/// One kind of work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Work {
    /// Sends that wait for their acknowledgement, so many at a time.
    Send { callers: usize, bytes: usize },
    /// Sends of 1 KiB at [`STEADY_RATE`], which do not wait for each other.
    Steady,
    /// Sends of [`BATCH`] messages of 1 KiB, one from each of 16 callers at a time.
    Batch,
    /// Sends of 1 KiB to so many topics in turn, from 64 callers.
    Topics { count: usize },
    /// A new consumer reads [`BACKLOG`] messages of 1 KiB.
    Drain,
    /// A new consumer receives a backlog of 1 KiB messages in batches of [`BATCH`], and
    /// acknowledges them.
    Pop(Acks),
    /// Messages of 1 KiB at a steady rate, from the time each was to be sent until each of so many
    /// consumer groups has it.
    Latency { rate: u64, groups: u64 },
    /// A consumer replays the backlog of one of [`SHARED_TOPICS`] topics.
    Sparse { is_cold: bool },
    /// Sends at [`SHARED_RATE`] to those topics, each with a live consumer, with or without a cold
    /// [`Work::Sparse`] at the same time.
    Shared { replays: bool },
}

impl Work {
    pub(crate) fn all() -> Vec<Work> {
        let mut all = Vec::new();
        for bytes in [128, 1024] {
            for callers in [1, 16, 64, 256] {
                all.push(Work::Send { callers, bytes });
            }
        }
        all.extend([
            // As many as an application has under way that sends without waiting.
            Work::Send {
                callers: 1024,
                bytes: 1024,
            },
            Work::Steady,
            Work::Batch,
            Work::Drain,
            Work::Pop(Acks::Batch),
            Work::Pop(Acks::Concurrent),
            Work::Pop(Acks::Sequential),
            Work::Latency {
                rate: 1000,
                groups: 1,
            },
            Work::Latency {
                rate: 200,
                groups: 100,
            },
            Work::Sparse { is_cold: false },
            Work::Sparse { is_cold: true },
            Work::Shared { replays: false },
            Work::Shared { replays: true },
            Work::Topics { count: 1 },
            Work::Topics { count: 200 },
            Work::Topics { count: 2000 },
        ]);
        all
    }

    pub(crate) fn has_many_topics(self) -> bool {
        matches!(self, Work::Topics { .. }) || self.shares_broker()
    }

    pub(crate) fn shares_broker(self) -> bool {
        matches!(self, Work::Sparse { .. } | Work::Shared { .. })
    }

    /// The name by which `--works` chooses it.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Work::Send { .. } => "send",
            Work::Steady => "steady",
            Work::Batch => "batch",
            Work::Topics { .. } => "topics",
            Work::Drain => "drain",
            Work::Pop(_) => "pop",
            Work::Latency { groups: 1, .. } => "latency",
            Work::Latency { .. } => "fanout",
            Work::Sparse { .. } => "sparse",
            Work::Shared { .. } => "shared",
        }
    }

    /// Its name in [`crate::samples`].
    pub(crate) fn key(&self) -> String {
        let kind = self.kind();
        match self {
            Work::Send {
                callers,
                bytes: 1024,
            } => format!("{kind}-{callers}"),
            Work::Send { callers, bytes } => format!("{kind}-{callers}-of-{bytes}"),
            Work::Topics { count } => format!("{kind}-{count}"),
            Work::Pop(acks) => format!("{kind}-{acks:?}").to_lowercase(),
            Work::Sparse { is_cold: true } => format!("{kind}-cold"),
            Work::Shared { replays: true } => format!("{kind}-replay"),
            _ => kind.to_owned(),
        }
    }

    pub(crate) fn name(&self) -> String {
        match self {
            Work::Send { callers: 1, bytes } => format!("send, 1 caller, {bytes} B"),
            Work::Send { callers, bytes } => format!("send, {callers} callers, {bytes} B"),
            Work::Steady => format!("send at {STEADY_RATE} msg/s, 1 KiB"),
            Work::Batch => format!("send {BATCH} × 1 KiB at once, 16 callers"),
            Work::Topics { count: 1 } => "send to 1 topic, 64 callers, 1 KiB".to_owned(),
            Work::Topics { count } => format!("send to {count} topics, 64 callers, 1 KiB"),
            Work::Drain => "drain a backlog, 1 KiB".to_owned(),
            Work::Pop(Acks::Batch) => "receive 32 × 1 KiB, batch ack".to_owned(),
            Work::Pop(Acks::Concurrent) => "receive 32 × 1 KiB, concurrent acks".to_owned(),
            Work::Pop(Acks::Sequential) => "receive 32 × 1 KiB, sequential acks".to_owned(),
            Work::Latency { rate, groups: 1 } => format!("end to end at {rate} a second, 1 KiB"),
            Work::Latency { rate, groups } => {
                format!("{groups} consumer groups at {rate} a second")
            }
            Work::Sparse { is_cold } => {
                let cache = if *is_cold { "cold" } else { "warm" };
                format!("backlog of 1 of {SHARED_TOPICS} topics, {cache}")
            }
            Work::Shared { replays: false } => "shared broker, sends".to_owned(),
            Work::Shared { replays: true } => "shared broker, sends during a replay".to_owned(),
        }
    }

    /// Bytes of a message's body.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Work::Send { bytes, .. } => *bytes,
            _ => 1024,
        }
    }
}

/// What was done.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) messages: u64,
    pub(crate) time: Duration,
    /// Microseconds of each, in any order; none for a drain.
    pub(crate) latencies: Vec<u32>,
    /// The cost of `time`, if the work paused in between.
    pub(crate) cost: Option<Cost>,
}

impl Outcome {
    /// Parses the line of JSON with which the drivers in Go and Java answer.
    pub(crate) fn told(text: &[u8]) -> Result<Outcome> {
        let told: Value = serde_json::from_slice(text).context("what the driver says")?;
        let micros = told["micros"].as_array().into_iter().flatten();
        Ok(Outcome {
            messages: told["messages"].as_u64().context("no number of messages")?,
            time: Duration::from_secs_f64(told["seconds"].as_f64().context("no time")?),
            latencies: micros
                .filter_map(|micros| u32::try_from(micros.as_u64()?).ok())
                .collect(),
            cost: None,
        })
    }
}

/// A client of one side.
pub(crate) struct Load {
    client: Client,
    servers: Vec<u32>,
    time: Duration,
    is_java: bool,
    is_ours: bool,
    backlogs: Option<Backlogs>,
    /// Whether the side takes part in [`Work::Pop`].
    pops: bool,
    /// Whether it takes part in [`Work::Topics`], whose setup cannot sign.
    creates_topics: bool,
    /// With an fsync for each message, NATS would take minutes to store a backlog.
    drains: bool,
    has_backlog: bool,
}

pub(crate) enum Client {
    Rocket(Box<RocketClient>),
    Grpc(GrpcClient),
    Echo(EchoClient),
    Kafka(KafkaClient),
    Nats(NatsClient),
}

impl Client {
    /// The client, where it is a process of its own that lasts.
    pub(crate) fn process(&self) -> Option<u32> {
        match self {
            Client::Kafka(client) => Some(client.process),
            _ => None,
        }
    }
}

impl Load {
    pub(crate) async fn new(side: &Side, seconds: u64) -> Result<Load> {
        let client = match &side.servers {
            _ if side.kind == Kind::Grpc => Client::Grpc(GrpcClient::connect(&side.address).await?),
            Servers::Ours(_) | Servers::RocketMqCluster(_) => Client::Rocket(Box::new(
                RocketClient::start(&side.address, &side.security)?,
            )),
            Servers::Echo(_) => Client::Echo(EchoClient::connect(&side.address).await?),
            Servers::Kafka(kafka) => Client::Kafka(kafka.client()?),
            Servers::Nats(nats) => Client::Nats(nats.client()),
        };
        Ok(Load {
            client,
            servers: side.processes.clone(),
            time: Duration::from_secs(seconds),
            is_java: matches!(
                side.servers,
                Servers::RocketMqCluster(_) | Servers::Kafka(_)
            ),
            is_ours: matches!(side.servers, Servers::Ours(_)),
            backlogs: None,
            pops: matches!(side.kind, Kind::Ours | Kind::OursAsync | Kind::Nats),
            creates_topics: !side.kind.is_secure(),
            drains: side.kind != Kind::NatsSync,
            has_backlog: false,
        })
    }

    /// Has the callers of [`Work::Send`] share so many connections.
    pub(crate) fn spread_sends(&mut self, connections: u64) -> Result<()> {
        match &mut self.client {
            Client::Rocket(client) => (1..connections).try_for_each(|_| client.add_sender()),
            _ if connections == 1 => Ok(()),
            _ => anyhow::bail!("--connections needs sides that use our client"),
        }
    }

    /// A JVM takes sends until its rate is steady, or for the `longest` time.
    pub(crate) async fn warm_up(&mut self, side: &str, longest: Duration) -> Result<()> {
        let work = Work::Send {
            callers: 64,
            bytes: 1024,
        };
        let time = self.time;
        self.time = time.min(Duration::from_secs(3));
        self.run(work).await?;
        self.time = WARM_UP_STEP.min(longest);
        let (mut best, mut steady, started) = (0.0, 0, Instant::now());
        while self.is_java && steady < STEADY_STEPS && started.elapsed() < longest {
            let outcome = self.run(work).await?;
            let rate = outcome.messages as f64 / outcome.time.as_secs_f64();
            say(format!("  warming up: {rate:.0} a second"));
            record(&format!("warm-up/{side}/rate"), rate)?;
            steady = if rate > best * 1.05 { 0 } else { steady + 1 };
            best = rate.max(best);
        }
        self.time = time;
        if matches!(self.client, Client::Kafka(_)) {
            // Its consumer is compiled as well: the third drain is three times as fast as the first.
            self.prepare(Work::Drain).await?;
            for _ in 0..3 {
                self.run(Work::Drain).await?;
            }
        }
        Ok(())
    }

    /// Does the part of the work that is not measured. False if this side does not know the work.
    pub(crate) async fn prepare(&mut self, mut work: Work) -> Result<bool> {
        if work.has_many_topics() && !self.creates_topics {
            return Ok(false);
        }
        // The other counts show how RaftMQ scales. The Java systems need many minutes to create
        // thousands of topics.
        if matches!(work, Work::Topics { count } if count != SHARED_TOPICS) && !self.is_ours {
            return Ok(false);
        }
        if work == Work::Steady {
            return Ok(self.producer().is_some());
        }
        if work.shares_broker() {
            return self.store_backlogs().await;
        }
        if work == Work::Drain && !self.drains {
            return Ok(false);
        }
        if matches!(work, Work::Pop(_)) {
            if !self.pops {
                return Ok(false);
            }
            work = Work::Drain;
        }
        // Each consumer is new, and reads the same backlog from its start.
        if work == Work::Drain && self.has_backlog {
            return Ok(true);
        }
        let is_known = match &mut self.client {
            Client::Rocket(client) => client.prepare(work).await.map(|()| true),
            Client::Echo(_) | Client::Grpc(_) => Ok(matches!(work, Work::Send { .. })),
            Client::Kafka(client) => client.prepare(work).await.map(|()| true),
            Client::Nats(client) => client.prepare(work).await,
        }?;
        self.has_backlog |= is_known && work == Work::Drain;
        Ok(is_known)
    }

    async fn store_backlogs(&mut self) -> Result<bool> {
        if !self.drains || matches!(self.client, Client::Echo(_) | Client::Grpc(_)) {
            return Ok(false);
        }
        if self.backlogs.is_none() {
            let warm_up = WARM_UP_STEP * 2 * u32::from(self.is_java);
            let stored = Backlogs::store(&self.client, &self.servers, self.time, warm_up);
            self.backlogs = Some(stored.await?);
        }
        Ok(true)
    }

    /// Whether the first run of a workload is discarded: it has JVMs compile their code, and
    /// clients fetch routes.
    pub(crate) fn rehearses(&self, work: Work) -> bool {
        self.is_java || matches!(work, Work::Topics { .. })
    }

    pub(crate) async fn run(&mut self, work: Work) -> Result<Outcome> {
        let (client, time) = (&self.client, self.time);
        match (work, &mut self.backlogs) {
            (Work::Sparse { is_cold }, Some(it)) => return it.sparse(client, is_cold, time).await,
            (Work::Shared { replays }, Some(it)) => return it.sends(client, replays, time).await,
            _ => {}
        }
        match &mut self.client {
            Client::Rocket(client) => client.run(work, self.time).await,
            Client::Grpc(client) => client.run(work, self.time).await,
            Client::Echo(client) => client.run(work, self.time).await,
            Client::Kafka(client) => client.run(work, self.time).await,
            Client::Nats(client) => client.run(work, self.time).await,
        }
    }

    pub(crate) fn process(&self) -> Option<u32> {
        self.client.process()
    }

    pub(crate) fn producer(&self) -> Option<&Producer> {
        match &self.client {
            Client::Rocket(client) => Some(&client.producer),
            _ => None,
        }
    }

    pub(crate) async fn end(self) {
        if let Client::Rocket(client) = self.client {
            client.end().await;
        }
    }
}

/// Has so many callers do something again and again, each of them one after the other, and notes how long each took.
pub(crate) async fn repeat<F, R>(
    callers: usize,
    time: Duration,
    messages_each: u64,
    call: F,
) -> Result<Outcome>
where
    F: Fn(usize) -> R + Clone + Send + 'static,
    R: Future<Output = Result<()>> + Send,
{
    let started = Instant::now();
    let mut tasks = tokio::task::JoinSet::new();
    for nth in 0..callers {
        let call = call.clone();
        tasks.spawn(async move {
            let mut latencies = Vec::new();
            while started.elapsed() < time {
                let sent = Instant::now();
                call(nth).await?;
                latencies.push(micros(sent.elapsed()));
            }
            anyhow::Ok(latencies)
        });
    }
    let mut outcome = Outcome::default();
    for latencies in tasks.join_all().await {
        outcome.latencies.append(&mut latencies?);
    }
    outcome.time = started.elapsed();
    outcome.messages = outcome.latencies.len() as u64 * messages_each;
    Ok(outcome)
}

pub(crate) fn micros(time: Duration) -> u32 {
    u32::try_from(time.as_micros()).unwrap_or(u32::MAX)
}
