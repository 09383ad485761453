//! The client's part of [`shared`](crate::shared), for the sides that speak RocketMQ's protocol.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use raftmq_client::{
    ConsumeFrom, ConsumeStatus, Instance, InstanceOptions, Message, MessageExt, Producer,
    PushConsumer, PushConsumerOptions, Subscription,
};
use raftmq_tests::calls;
use raftmq_tests::figures::say;
use raftmq_tests::page_cache::{Files, commit_log};
use raftmq_tests::wait::pause;
use raftmq_tests::wire::Connection;
use tokio::sync::Mutex;
use tokio::task::{JoinSet, spawn_blocking};

use crate::replay::Replayer;
use crate::rocket::{A_MOMENT, TOPIC, create, leader};
use crate::shared::STRIDE;
use crate::work::{Outcome, SHARED_RATE, SHARED_TOPICS, micros};

const SENDERS: usize = 256;

pub(crate) struct SharedTopics {
    nameservers: String,
    producer: Producer,
    topics: Arc<[String]>,
    replayer: Mutex<Option<Replayer>>,
}

impl SharedTopics {
    pub(crate) fn new(nameservers: &str, producer: &Producer) -> SharedTopics {
        let topics = (0..SHARED_TOPICS).map(|nth| format!("Shared{nth}"));
        SharedTopics {
            nameservers: nameservers.to_owned(),
            producer: producer.clone(),
            topics: topics.collect(),
            replayer: Mutex::default(),
        }
    }

    /// Creates the topics, sends `each` messages to them in turn, and returns the log so far.
    pub(crate) async fn store(&self, each: usize, servers: &[u32]) -> Result<Files> {
        let (nameservers, topics) = (self.nameservers.clone(), self.topics.clone());
        spawn_blocking(move || create(&nameservers, &topics)).await??;
        let (turn, mut senders) = (Arc::new(AtomicUsize::new(0)), JoinSet::new());
        for _ in 0..SENDERS {
            let (producer, topics) = (self.producer.clone(), self.topics.clone());
            let turn = turn.clone();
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
        let broker = &mut Connection::open(&leader(&self.nameservers)?)?;
        let last = calls::send(broker, &calls::send_request(TOPIC, 0, "", b"end"))?;
        let end = u64::try_from(last.ids.first().context("no message ID")?.physical_offset)?;
        self.live_consumer().await?.0.shutdown().await;
        let mut files = Files::new();
        for server in servers {
            files.append(&mut commit_log(*server, end)?);
        }
        Ok(files)
    }

    pub(crate) async fn replay(&self, topic: usize) -> Result<Outcome> {
        let mut kept = self.replayer.lock().await;
        let (last, nameservers) = (kept.take(), self.nameservers.clone());
        let topic = self.topics[topic].clone();
        let replayed = spawn_blocking(move || {
            // Between two rounds, the server may close the connection, or another may lead.
            let mut replayer = match last.filter(|it| it.used.elapsed() < A_MOMENT) {
                Some(replayer) => replayer,
                None => Replayer::connect(&leader(&nameservers)?)?,
            };
            anyhow::Ok((replayer.replay([&topic].into_iter())?, replayer))
        });
        let (outcome, replayer) = replayed.await??;
        *kept = Some(replayer);
        Ok(outcome)
    }

    pub(crate) async fn sends(&self, replays: bool, time: Duration) -> Result<Outcome> {
        let (consumer, received) = self.live_consumer().await?;
        let stop = Arc::new(AtomicBool::new(false));
        let (nameservers, topics) = (self.nameservers.clone(), self.topics.clone());
        let stopped = stop.clone();
        let replay_all = move || {
            let topics = topics.iter().cycle().step_by(STRIDE);
            Replayer::connect(&leader(&nameservers)?)?
                .replay(topics.take_while(|_| !stopped.load(Relaxed)))
        };
        let replaying = replays.then(|| spawn_blocking(replay_all));
        let outcome = self.send_steadily(time).await;
        stop.store(true, Relaxed);
        if let Some(replaying) = replaying {
            let Outcome { messages, time, .. } = replaying.await??;
            let rate = messages as f64 / time.as_secs_f64();
            say(format!("  the replay below reads {rate:.0} a second"));
        }
        consumer.shutdown().await;
        ensure!(received.load(Relaxed) > 0, "the consumer got nothing");
        outcome
    }

    /// A consumer at the end of all topics, and how many messages it has received from there on.
    /// Its group has to read the backlogs once: servers start a new group at the first message.
    async fn live_consumer(&self) -> Result<(PushConsumer, Arc<AtomicUsize>)> {
        let received = Arc::<AtomicUsize>::default();
        let consumer = self.consumer(received.clone()).await?;
        tokio::time::sleep(A_MOMENT).await;
        while received.swap(0, Relaxed) > 0 {
            tokio::time::sleep(A_MOMENT).await;
        }
        Ok((consumer, received))
    }

    async fn consumer(&self, received: Arc<AtomicUsize>) -> Result<PushConsumer> {
        let mut options = PushConsumerOptions::new("live");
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
            cost: None,
        })
    }
}

fn message(topics: &[String], nth: usize) -> Message {
    Message::new(&topics[nth % topics.len()], vec![7; 1024])
}
