//! The workloads of a broker that many topics share, for the sides that speak RocketMQ's protocol.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use raftmq_client::{
    ConsumeFrom, ConsumeStatus, Instance, InstanceOptions, Message, MessageExt, Producer,
    PushConsumer, PushConsumerOptions, Subscription,
};
use raftmq_tests::wait::pause;
use tokio::task::{JoinSet, spawn_blocking};

use crate::replay::Replay;
use crate::rocket::{A_MOMENT, create, leader};
use crate::work::{Outcome, SHARED_RATE, SHARED_TOPICS, micros};

const SENDERS: usize = 256;
/// Messages of each topic's backlog, for each second of a round, and at most.
const BACKLOG_PER_SECOND: usize = 100;
const BACKLOG_MAX: usize = 1000;

/// Topics that each have a backlog.
pub(crate) struct SharedBroker {
    nameservers: String,
    producer: Producer,
    servers: Vec<u32>,
    topics: Arc<[String]>,
}

impl SharedBroker {
    /// Creates the topics, and sends to them in turn.
    pub(crate) async fn fill(
        nameservers: &str,
        producer: &Producer,
        servers: &[u32],
        round: Duration,
    ) -> Result<SharedBroker> {
        let topics = (0..SHARED_TOPICS).map(|nth| format!("Shared{nth}"));
        let topics: Arc<[String]> = topics.collect();
        let (address, created) = (nameservers.to_owned(), topics.clone());
        spawn_blocking(move || create(&address, &created)).await??;
        let each = BACKLOG_MAX.min(BACKLOG_PER_SECOND * usize::try_from(round.as_secs())?);
        let (turn, mut senders) = (Arc::new(AtomicUsize::new(0)), JoinSet::new());
        for _ in 0..SENDERS {
            let (producer, topics, turn) = (producer.clone(), topics.clone(), turn.clone());
            senders.spawn(async move {
                while let nth = turn.fetch_add(1, Relaxed)
                    && nth < each * SHARED_TOPICS
                {
                    producer.send(message(&topics, nth)).await?;
                }
                anyhow::Ok(())
            });
        }
        let sent = senders.join_all().await;
        sent.into_iter().collect::<Result<()>>()?;
        tokio::time::sleep(A_MOMENT).await;
        Ok(SharedBroker {
            nameservers: nameservers.to_owned(),
            producer: producer.clone(),
            servers: servers.to_vec(),
            topics,
        })
    }

    fn start_replay(
        &self,
        is_cold: bool,
        time: Duration,
        stop: Arc<AtomicBool>,
    ) -> tokio::task::JoinHandle<Result<Outcome>> {
        let (nameservers, topics) = (self.nameservers.clone(), self.topics.to_vec());
        let evicted = self.servers.iter().copied().filter(|_| is_cold).collect();
        spawn_blocking(move || {
            let replay = Replay {
                leader: leader(&nameservers)?,
                topics,
                evicted,
            };
            replay.run(time, &stop)
        })
    }

    /// Replays one topic's backlog after the other.
    pub(crate) async fn backlog(&self, is_cold: bool, time: Duration) -> Result<Outcome> {
        self.start_replay(is_cold, time, Arc::default()).await?
    }

    /// The latencies of sends at a steady rate to all topics, which each have a live consumer.
    pub(crate) async fn sends(
        &self,
        group: &str,
        replays: bool,
        time: Duration,
    ) -> Result<Outcome> {
        let received = Arc::new(AtomicUsize::new(0));
        let consumer = self.consumer(group, received.clone()).await?;
        tokio::time::sleep(A_MOMENT).await;
        let stop = Arc::new(AtomicBool::new(false));
        let replay = replays.then(|| self.start_replay(true, Duration::MAX, stop.clone()));
        let outcome = self.send_steadily(time).await;
        stop.store(true, Relaxed);
        if let Some(replay) = replay {
            replay.await??;
        }
        consumer.shutdown().await;
        ensure!(received.load(Relaxed) > 0, "the consumer got nothing");
        outcome
    }

    async fn consumer(&self, group: &str, received: Arc<AtomicUsize>) -> Result<PushConsumer> {
        let mut options = PushConsumerOptions::new(group);
        let subscribe = |topic: &String| Subscription::tags(topic, "*");
        options.subscriptions = self.topics.iter().map(subscribe).collect();
        options.from = ConsumeFrom::LastOffset;
        let listener = move |messages: Vec<MessageExt>| {
            received.fetch_add(messages.len(), Relaxed);
            std::future::ready(ConsumeStatus::Success)
        };
        let security = self.producer.instance().security();
        let instance = Instance::start_secure(&InstanceOptions::new(&self.nameservers), security)?;
        Ok(PushConsumer::within(instance, options, listener).await?)
    }

    /// A latency counts from the time at which its send was due.
    async fn send_steadily(&self, time: Duration) -> Result<Outcome> {
        let (producer, topics) = (self.producer.clone(), self.topics.clone());
        let (started, count) = (Instant::now(), SHARED_RATE * time.as_secs());
        // Tokio's timers would start each send up to a millisecond late.
        let sends = spawn_blocking(move || {
            let mut sends = JoinSet::new();
            for (nth, number) in (0..count).zip(0..) {
                let due = started + Duration::from_micros(nth * 1_000_000 / SHARED_RATE);
                pause(due.saturating_duration_since(Instant::now()));
                let (producer, message) = (producer.clone(), message(&topics, number));
                sends.spawn(async move {
                    producer.send(message).await?;
                    anyhow::Ok(micros(due.elapsed()))
                });
            }
            sends
        });
        let latencies = sends.await?.join_all().await;
        Ok(Outcome {
            messages: count,
            time: started.elapsed(),
            latencies: latencies.into_iter().collect::<Result<_>>()?,
        })
    }
}

fn message(topics: &[String], nth: usize) -> Message {
    Message::new(&topics[nth % topics.len()], vec![7; 1024])
}
