//! How late delayed messages come, and how many transactions a cluster ends.
//!
//! ```text
//! later pace --rate 1000 --seconds 20    a steady stream of messages that wait for 2 to 5 s
//! later burst --count 100000             as many messages that are due within one second, while other sends go on
//! later transactions --nameserver HOST:PORT    on a cluster that runs, ours or RocketMQ's
//! ```

mod transactions;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use clap::{Arg, Command, value_parser};
use raftmq_client::{
    ConsumeFrom, ConsumeStatus, Message, MessageExt, Producer, ProducerOptions, PushConsumer,
    PushConsumerOptions, Subscription,
};
use raftmq_tests::calls;
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::figures::Series;
use raftmq_tests::serial::turn;
use raftmq_tests::wait::wait_for;
use raftmq_tests::wire::Connection;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;

const TOPIC: &str = "Later";
const QUEUES: i32 = 8;
/// The property in which a message carries the time it is due.
const DUE: &str = "due";
/// Sends under way at once.
const CALLERS: usize = 512;
/// How long to wait for the next message before the run fails.
const PATIENCE: Duration = Duration::from_secs(60);

fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    i64::try_from(since.unwrap_or_default().as_millis()).unwrap_or(i64::MAX)
}

/// A delayed message, and when it was stored in its own queue and received.
struct Arrival {
    due_ms: i64,
    stored_ms: i64,
    received_ms: i64,
}

/// Consumes delayed messages as they come.
async fn consumer(nameservers: &str) -> Result<(PushConsumer, mpsc::UnboundedReceiver<Arrival>)> {
    let (tell, arrivals) = mpsc::unbounded_channel();
    let mut options = PushConsumerOptions::new("later");
    options.subscriptions = vec![Subscription::tags(TOPIC, "*")];
    options.from = ConsumeFrom::FirstOffset;
    options.consume_batch = 32;
    let listener = move |messages: Vec<MessageExt>| {
        for message in messages {
            let due = message.properties.get(DUE).and_then(|due| due.parse().ok());
            let arrival = Arrival {
                due_ms: due.unwrap_or_default(),
                stored_ms: message.store_timestamp,
                received_ms: now_ms(),
            };
            // At the end the receiver is gone.
            drop(tell.send(arrival));
        }
        std::future::ready(ConsumeStatus::Success)
    };
    let consumer = PushConsumer::start(nameservers, options, listener).await?;
    Ok((consumer, arrivals))
}

fn delayed(due_ms: i64) -> Message {
    let due = due_ms.to_string();
    Message::new(TOPIC, vec![7; 100])
        .with_property("TIMER_DELIVER_MS", &*due)
        .with_property(DUE, due)
}

/// Receives `count` messages, requires that none came early, and returns how late they were stored and received.
async fn lateness(
    arrivals: &mut mpsc::UnboundedReceiver<Arrival>,
    count: u64,
) -> Result<(Series, Series)> {
    let (mut stored, mut received) = (Series::default(), Series::default());
    let late = |at: i64, due: i64| Duration::from_millis(at.saturating_sub(due).unsigned_abs());
    for nth in 0..count {
        let arrival = timeout(PATIENCE, arrivals.recv()).await;
        let arrival = arrival.with_context(|| format!("{nth} of {count} came"))?;
        let arrival = arrival.context("the consumer ended")?;
        let due = arrival.due_ms;
        ensure!(
            arrival.stored_ms >= due,
            "a message came {} ms early",
            due - arrival.stored_ms
        );
        stored.add(late(arrival.stored_ms, due));
        received.add(late(arrival.received_ms, due));
    }
    Ok((stored, received))
}

async fn pace(cluster: &Cluster, rate: u64, seconds: u64) -> Result<()> {
    let nameservers = cluster.nameserver_addresses();
    let producer = Producer::start(&nameservers, ProducerOptions::new("pace"))?;
    let (consumer, mut arrivals) = consumer(&nameservers).await?;
    let count = rate * seconds;
    let sending = tokio::spawn(async move {
        let mut ticks = tokio::time::interval(Duration::from_secs(1) / u32::try_from(rate)?);
        let mut sends = tokio::task::JoinSet::new();
        for nth in 0..count {
            ticks.tick().await;
            let producer = producer.clone();
            let due_ms = now_ms() + 2000 + i64::try_from(nth * 7 % 3000)?;
            sends.spawn(async move { producer.send(delayed(due_ms)).await });
        }
        for sent in sends.join_all().await {
            sent?;
        }
        anyhow::Ok(())
    });
    let (stored, received) = lateness(&mut arrivals, count).await?;
    sending.await??;
    println!("{count} messages at {rate} a second, after the time they were due:");
    println!("  stored in their queue: {stored}");
    println!("  received by a consumer: {received}");
    consumer.shutdown().await;
    Ok(())
}

async fn burst(cluster: &Cluster, count: u64) -> Result<()> {
    let nameservers = cluster.nameserver_addresses();
    let producer = Producer::start(&nameservers, ProducerOptions::new("burst"))?;
    // Far enough in the future that all messages are stored before the first is due.
    let due_ms = now_ms() + 20_000 + i64::try_from(count / 4)?;
    let callers = Arc::new(Semaphore::new(CALLERS));
    let mut sends = tokio::task::JoinSet::new();
    for nth in 0..count {
        let place = Arc::clone(&callers).acquire_owned().await?;
        let producer = producer.clone();
        let due_ms = due_ms + i64::try_from(nth % 1000)?;
        sends.spawn(async move {
            let sent = producer.send(delayed(due_ms)).await;
            drop(place);
            sent
        });
    }
    for sent in sends.join_all().await {
        sent?;
    }
    let left = due_ms - now_ms();
    ensure!(left > 0, "sending took {} ms too long", -left);
    println!("{count} messages wait, {left} ms before the first is due");

    let (sent, stop) = (
        Arc::new(AtomicU64::new(0)),
        Arc::new(AtomicBool::new(false)),
    );
    let others: Vec<_> = (0..16)
        .map(|_| {
            let (producer, sent, stop) = (producer.clone(), sent.clone(), stop.clone());
            tokio::spawn(async move {
                while !stop.load(Ordering::Relaxed) {
                    producer.send(Message::new("Beside", vec![7; 1024])).await?;
                    sent.fetch_add(1, Ordering::Relaxed);
                }
                anyhow::Ok(())
            })
        })
        .collect();
    tokio::time::sleep(Duration::from_millis(left.unsigned_abs())).await;
    let before = (Instant::now(), sent.load(Ordering::Relaxed));
    let leader = cluster.addresses().swap_remove(0);
    tokio::task::spawn_blocking(move || wait_delivered(&leader, count)).await??;
    let beside = sent.load(Ordering::Relaxed) - before.1;
    let rate = beside as f64 / before.0.elapsed().as_secs_f64();
    stop.store(true, Ordering::Relaxed);
    for other in others {
        other.await??;
    }
    // The consumer starts only now: its pulls would cost the brokers as much as the delivery that is measured.
    let (consumer, mut arrivals) = consumer(&nameservers).await?;
    let (stored, _) = lateness(&mut arrivals, count).await?;
    println!("all due within one second; stored in their queues after they were due: {stored}");
    println!("{rate:.0} other messages of 1 KiB were sent each second meanwhile");
    consumer.shutdown().await;
    Ok(())
}

/// Waits until so many messages are in their queues.
fn wait_delivered(member: &str, count: u64) -> Result<()> {
    let mut connection = Connection::open(member)?;
    wait_for(
        "all to be delivered",
        PATIENCE,
        Duration::from_millis(50),
        || {
            let queues = 0..QUEUES;
            let ends = queues.map(|queue| calls::max_offset(&mut connection, TOPIC, queue));
            let delivered = ends.sum::<Result<i64>>().ok()?;
            (u64::try_from(delivered) == Ok(count)).then_some(())
        },
    )
}

fn main() -> Result<()> {
    let number = |name: &'static str, default: &'static str, help: &'static str| {
        let arg = Arg::new(name).long(name).value_parser(value_parser!(u64));
        arg.default_value(default).help(help)
    };
    let matches = Command::new("later")
        .about("How late delayed messages come, and how many transactions a cluster ends")
        .subcommand_required(true)
        .subcommand(
            Command::new("pace")
                .about("A steady stream of messages that wait for 2 to 5 s")
                .arg(number("rate", "1000", "Messages a second"))
                .arg(number("seconds", "20", "For how long")),
        )
        .subcommand(
            Command::new("burst")
                .about("Messages that are due within one second, while other sends go on")
                .arg(number("count", "100000", "How many")),
        )
        .subcommand(
            Command::new("transactions")
                .about("Transactions a second, on a cluster that runs, ours or RocketMQ's")
                .arg(
                    Arg::new("nameserver")
                        .long("nameserver")
                        .required(true)
                        .help("HOST:PORT"),
                )
                .arg(number(
                    "producers",
                    "64",
                    "Connections, each with one transaction at a time",
                ))
                .arg(number(
                    "seconds",
                    "20",
                    "For how long, after as long to warm up",
                )),
        )
        .get_matches();
    if let Some(("transactions", given)) = matches.subcommand() {
        let number = |name| given.get_one::<u64>(name).copied().unwrap_or(1);
        let nameserver = given
            .get_one::<String>("nameserver")
            .context("no nameserver")?;
        let producers = usize::try_from(number("producers"))?;
        return transactions::run(nameserver, producers, number("seconds"));
    }
    let _turn = turn()?;
    let mut cluster = Cluster::start(Options::stock())?;
    cluster.create_topic(TOPIC, QUEUES)?;
    cluster.create_topic("Beside", 8)?;
    let runtime = tokio::runtime::Runtime::new()?;
    runtime.block_on(async {
        match matches.subcommand() {
            Some(("pace", given)) => {
                let given = |name| given.get_one::<u64>(name).copied().unwrap_or(1);
                pace(&cluster, given("rate").max(1), given("seconds")).await
            }
            Some((_, given)) => {
                burst(
                    &cluster,
                    given.get_one::<u64>("count").copied().unwrap_or(1),
                )
                .await
            }
            None => Ok(()),
        }
    })?;
    cluster.passed()
}
