//! The work on whatever speaks RocketMQ's protocol, with our client.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use raftmq_client::{
    ConsumeFrom, ConsumeStatus, Instance, InstanceOptions, Message, MessageExt, Producer,
    ProducerOptions, PushConsumer, PushConsumerOptions, Security, Subscription,
};
use raftmq_tests::calls;
use raftmq_tests::wait::{pause, wait_ok};
use raftmq_tests::wire::Connection;
use tokio::sync::mpsc;

use crate::rocket_shared::SharedTopics;
use crate::work::{BACKLOG, BATCH, Outcome, STEADY_RATE, Work, micros, repeat};

pub(crate) const TOPIC: &str = "Bench";
const DRAINED: &str = "Backlog";
const STEADY: &str = "Steady";
pub(crate) const TOPICS: [&str; 3] = [TOPIC, DRAINED, STEADY];
pub(crate) const QUEUES: i32 = 8;
/// How long to wait for the next message before the run fails.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);
/// A member reads what it wrote in the last second without verifying it. After this time it
/// verifies everything that it reads.
pub(crate) const A_MOMENT: Duration = Duration::from_secs(3);

/// Without a message for this long, new consumers have reached the end of their queues.
const QUIET: Duration = Duration::from_millis(500);

/// A producer, and consumers as the work asks for them.
pub(crate) struct RocketClient {
    nameservers: String,
    pub(crate) producer: Producer,
    /// The producers of [`Work::Send`], each with a connection of its own.
    senders: Vec<Producer>,
    /// How many consumers there were: each reads from the beginning.
    groups: usize,
    /// Topics of [`Work::Topics`].
    topics: Arc<[String]>,
    pub(crate) shared: SharedTopics,
}

fn start_producer(nameservers: &str, security: &Security) -> Result<Producer> {
    let options = ProducerOptions {
        send_timeout: PATIENCE,
        ..ProducerOptions::new("bench")
    };
    let instance = Instance::start_secure(&InstanceOptions::new(nameservers), security)?;
    Ok(Producer::within(instance, options)?)
}

impl RocketClient {
    pub(crate) fn start(nameservers: &str, security: &Security) -> Result<RocketClient> {
        let producer = start_producer(nameservers, security)?;
        Ok(RocketClient {
            nameservers: nameservers.to_owned(),
            shared: SharedTopics::new(nameservers, &producer),
            senders: vec![producer.clone()],
            producer,
            groups: 0,
            topics: Arc::default(),
        })
    }

    pub(crate) fn add_sender(&mut self) -> Result<()> {
        let sender = start_producer(&self.nameservers, self.producer.instance().security())?;
        self.senders.push(sender);
        Ok(())
    }

    pub(crate) async fn prepare(&mut self, work: Work) -> Result<()> {
        match work {
            Work::Drain => {
                let turn = Arc::new(AtomicUsize::new(0));
                let producer = self.producer.clone();
                let per_caller = BACKLOG / BATCH / 16;
                let mut sends = tokio::task::JoinSet::new();
                for _ in 0..16 {
                    let (producer, turn) = (producer.clone(), turn.clone());
                    sends.spawn(async move {
                        for _ in 0..per_caller {
                            turn.fetch_add(1, Ordering::Relaxed);
                            producer.send_batch(batch(DRAINED)).await?;
                        }
                        anyhow::Ok(())
                    });
                }
                for sent in sends.join_all().await {
                    sent?;
                }
                tokio::time::sleep(A_MOMENT).await;
            }
            Work::Topics { count } if self.topics.len() < count => {
                self.topics = (0..count).map(|nth| format!("Bench{nth}")).collect();
                let (nameserver, topics) = (self.nameservers.clone(), self.topics.clone());
                tokio::task::spawn_blocking(move || create(&nameserver, &topics)).await??;
            }
            _ => {}
        }
        Ok(())
    }

    pub(crate) async fn run(&mut self, work: Work, time: Duration) -> Result<Outcome> {
        let producer = self.producer.clone();
        match work {
            Work::Send { callers, bytes } => {
                let senders: Arc<[Producer]> = self.senders.as_slice().into();
                let send = move |caller: usize| {
                    let producer = senders[caller % senders.len()].clone();
                    async move {
                        producer.send(Message::new(TOPIC, vec![7; bytes])).await?;
                        Ok(())
                    }
                };
                repeat(callers, time, 1, send).await
            }
            Work::Batch => {
                let send = move |_| {
                    let producer = producer.clone();
                    async move {
                        producer.send_batch(batch(TOPIC)).await?;
                        Ok(())
                    }
                };
                repeat(16, time, BATCH as u64, send).await
            }
            Work::Topics { count } => {
                let (topics, turn) = (self.topics.clone(), Arc::new(AtomicUsize::new(0)));
                let send = move |_| {
                    let nth = turn.fetch_add(1, Ordering::Relaxed);
                    let (producer, topics) = (producer.clone(), topics.clone());
                    async move {
                        let topic = topics.get(nth % count).context("no topic")?;
                        producer.send(Message::new(topic, vec![7; 1024])).await?;
                        Ok(())
                    }
                };
                repeat(64, time, 1, send).await
            }
            Work::Steady => steady(producer, time).await,
            Work::Drain => self.drain().await,
            Work::Pop(acks) => {
                self.groups += 1;
                let group = format!("bench{}", self.groups);
                crate::pop::receive(&self.nameservers, group, DRAINED, acks).await
            }
            Work::Latency { rate, groups } => self.latency(rate, groups, time).await,
            Work::Sparse { .. } | Work::Shared { .. } => bail!("{work:?} needs backlogs"),
        }
    }

    async fn consumer<T: Send + 'static>(
        &mut self,
        topic: &str,
        from: ConsumeFrom,
        take: fn(&[MessageExt]) -> T,
        tell: mpsc::UnboundedSender<T>,
    ) -> Result<PushConsumer> {
        self.groups += 1;
        let mut options = PushConsumerOptions::new(format!("bench{}", self.groups));
        options.subscriptions = vec![Subscription::tags(topic, "*")];
        options.from = from;
        options.consume_batch = 32;
        let listener = move |messages: Vec<MessageExt>| {
            // At the end the receiver is gone.
            drop(tell.send(take(&messages)));
            std::future::ready(ConsumeStatus::Success)
        };
        let security = self.producer.instance().security();
        let instance = Instance::start_secure(&InstanceOptions::new(&self.nameservers), security)?;
        Ok(PushConsumer::within(instance, options, listener).await?)
    }

    async fn drain(&mut self) -> Result<Outcome> {
        let (from, count) = (ConsumeFrom::FirstOffset, <[MessageExt]>::len);
        let (tell, mut counts) = mpsc::unbounded_channel();
        let consumer = self.consumer(DRAINED, from, count, tell).await?;
        let (mut seen, mut started) = (0, None);
        while seen < BACKLOG / BATCH / 16 * 16 * BATCH {
            let count = tokio::time::timeout(PATIENCE, counts.recv()).await;
            let count = count.with_context(|| format!("{seen} messages came"))?;
            // The time counts from the first message on: assigning the queues to the consumer is
            // not part of the measurement.
            started.get_or_insert_with(Instant::now);
            seen += count.context("the consumer ended")?;
        }
        let time = started.map(|started| started.elapsed()).unwrap_or_default();
        consumer.shutdown().await;
        Ok(Outcome {
            messages: seen as u64,
            time,
            ..Outcome::default()
        })
    }

    async fn latency(&mut self, rate: u64, groups: u64, time: Duration) -> Result<Outcome> {
        let arrived = |messages: &[MessageExt]| {
            let now = Instant::now();
            let bodies = messages.iter().map(|message| message.body.clone());
            (now, bodies.collect::<Vec<_>>())
        };
        let (tell, mut arrivals) = mpsc::unbounded_channel();
        let mut consumers = Vec::new();
        for _ in 0..groups {
            let consumer = self.consumer(STEADY, ConsumeFrom::LastOffset, arrived, tell.clone());
            consumers.push(consumer.await?);
        }
        // After these sends and the pause each queue has a held pull.
        for _ in 0..QUEUES * 4 {
            self.producer.send(Message::new(STEADY, vec![0; 8])).await?;
        }
        tokio::time::sleep(A_MOMENT).await;
        // RocketMQ starts a new group at the first message while that is in memory.
        while tokio::time::timeout(QUIET, arrivals.recv()).await.is_ok() {}
        let producer = self.producer.clone();
        let started = Instant::now();
        let count = rate * time.as_secs();
        let due = move |nth: u64| started + Duration::from_micros(nth * 1_000_000 / rate);
        // Tokio's timers would start each send up to a millisecond late.
        let sending = tokio::task::spawn_blocking(move || {
            let mut sends = tokio::task::JoinSet::new();
            for nth in 0..count {
                pause(due(nth).saturating_duration_since(Instant::now()));
                let producer = producer.clone();
                sends.spawn(async move {
                    let mut body = vec![7; 1024];
                    body.splice(..8, nth.to_be_bytes());
                    producer.send(Message::new(STEADY, body)).await
                });
            }
            sends
        });
        let mut latencies = Vec::new();
        while (latencies.len() as u64) < count * groups {
            let arrival = tokio::time::timeout(PATIENCE, arrivals.recv()).await;
            let arrival = arrival.with_context(|| format!("{} came", latencies.len()))?;
            let (at, bodies) = arrival.context("the consumer ended")?;
            for body in bodies {
                let nth = body.first_chunk().map(|nth| u64::from_be_bytes(*nth));
                let due = due(nth.context("a body is too short")?);
                latencies.push(micros(at.saturating_duration_since(due)));
            }
        }
        for sent in sending.await?.join_all().await {
            sent?;
        }
        let time = started.elapsed();
        for consumer in consumers {
            consumer.shutdown().await;
        }
        Ok(Outcome {
            messages: count * groups,
            time,
            latencies,
            cost: None,
        })
    }

    pub(crate) async fn end(self) {
        self.producer.shutdown().await;
    }
}

async fn steady(producer: Producer, time: Duration) -> Result<Outcome> {
    let (started, count) = (Instant::now(), STEADY_RATE * u32::try_from(time.as_secs())?);
    let send = move |nth| {
        let due = started + Duration::from_secs(1) / STEADY_RATE * nth;
        pause(due.saturating_duration_since(Instant::now()));
        let (producer, sent) = (producer.clone(), Instant::now());
        async move {
            producer.send(Message::new(TOPIC, vec![7; 1024])).await?;
            Ok(micros(sent.elapsed()))
        }
    };
    let sends = move || tokio::task::JoinSet::from_iter((0..count).map(send));
    let latencies = tokio::task::spawn_blocking(sends).await?.join_all().await;
    Ok(Outcome {
        messages: count.into(),
        time: started.elapsed(),
        latencies: latencies.into_iter().collect::<Result<_>>()?,
        cost: None,
    })
}

fn batch(topic: &str) -> Vec<Message> {
    let message = || Message::new(topic, vec![7; 1024]);
    std::iter::repeat_with(message).take(BATCH).collect()
}

/// The address of the leader that a nameserver names.
pub(crate) fn leader(nameserver: &str) -> Result<String> {
    let members = calls::route_addresses(&mut Connection::open(nameserver)?, TOPIC)?;
    let leader = raftmq_tests::cluster::leader_of(&members).context("the group has no leader")?;
    Ok(leader.to_owned())
}

/// Creates topics at the leader, and waits for their routes.
pub(crate) fn create(nameserver: &str, topics: &[String]) -> Result<()> {
    let mut connection = Connection::open(&leader(nameserver)?)?;
    for topic in topics {
        calls::create_topic(&mut connection, topic, QUEUES)?;
    }
    ensure!(!topics.is_empty(), "no topics");
    for topic in topics {
        let route = || {
            let mut connection = Connection::open(nameserver)?;
            calls::route_addresses(&mut connection, topic).map(|_| ())
        };
        wait_ok(
            "a topic's route",
            PATIENCE,
            Duration::from_millis(20),
            route,
        )?;
    }
    Ok(())
}
