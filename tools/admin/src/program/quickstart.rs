//! `quickstart producer|consumer`: sends a thousand messages, receives them, as RocketMQ's example
//! programs do.

use std::collections::HashSet;
use std::ffi::OsString;
use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Context;
use raftmq_client::{
    ConsumeFrom, ConsumeStatus, Instance, InstanceOptions, Message, MessageExt, Producer,
    ProducerOptions, PushConsumer, PushConsumerOptions, Security, Subscription,
};
use raftmq_proto::units::Unit;
use tokio::sync::watch;

use crate::explain::explain;
use crate::options::{COMMON, Given, Need, Opt};

const NAME_SERVERS: &str = "127.0.0.1:9876";
const TOPIC: &str = "TopicTest";
const PRODUCER_GROUP: &str = "please_rename_unique_group_name";
const CONSUMER_GROUP: &str = "please_rename_unique_group_name_4";
/// As in RocketMQ: long enough for any failover.
const SEND_TIMEOUT: Duration = Duration::from_secs(20);

/// Failed sends in a row after which the producer gives up.
const FAILURES_MAX: u32 = 10;

const OPTIONS: [Opt; 5] = [
    COMMON[0],
    COMMON[1],
    Opt::value("t", "topic", Need::Optional, "Topic, default TopicTest"),
    Opt::value("g", "group", Need::Optional, "Producer or consumer group"),
    option! { "c" "count" Optional "Messages to send (default 1000) or to wait for" },
];
const DEADLINE: Opt = option! {
    "d" "deadline" Optional
        "Timeout in seconds, after which the exit code is 1 (default 120 with -c)"
};

/// The options of `quickstart producer` or `quickstart consumer`.
#[must_use]
pub fn options(role: &str) -> Vec<Opt> {
    let deadline = (role == "consumer").then_some(DEADLINE);
    OPTIONS.into_iter().chain(deadline).collect()
}

/// Runs `quickstart` with the arguments of a command line, without the program's name.
pub fn main(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let arguments = super::strings(arguments);
    let role = arguments.first().map_or("", String::as_str);
    match role {
        "--version" => return super::version("quickstart"),
        "producer" | "consumer" => {}
        _ => return super::usage("quickstart producer|consumer", Some(role)),
    }
    let command = format!("quickstart {role}");
    let given = match super::parse(&command, &options(role), &arguments[1..]) {
        Ok(given) => given,
        Err(code) => return code,
    };
    show_client_warnings();
    let name_servers = crate::name_servers(given.value("n"), NAME_SERVERS);
    let mut security = Security::new();
    let outcome = crate::runtime().and_then(|runtime| {
        security = crate::security::from_environment()?;
        runtime.block_on(async {
            let instance = Instance::start_secure(&InstanceOptions::new(&name_servers), &security)?;
            if role == "producer" {
                produce(&given, instance, &name_servers).await
            } else {
                consume(&given, instance).await
            }
        })
    });
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if crate::is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!(
                "quickstart {role} failed: {}",
                explain(&error, &name_servers, &security)
            );
            ExitCode::FAILURE
        }
    }
}

async fn produce(given: &Given, instance: Instance, name_servers: &str) -> anyhow::Result<()> {
    let topic = given.value("t").unwrap_or(TOPIC);
    let count: u64 = given.number("c", 1000)?;
    let group = given.value("g").unwrap_or(PRODUCER_GROUP);
    let producer = Producer::within(instance, ProducerOptions::new(group))?;
    let (mut failures, mut in_a_row) = (0u64, 0);
    for number in 0..count {
        let message = Message::new(topic, format!("Hello RocketMQ {number}")).with_tag("TagA");
        match producer.send_within(message, SEND_TIMEOUT).await {
            Ok(result) => {
                in_a_row = 0;
                writeln!(io::stdout(), "{result}")?;
            }
            Err(error) if error.is_access_denied() => return Err(error.into()),
            Err(error) => {
                failures += 1;
                in_a_row += 1;
                let security = producer.instance().security();
                eprintln!("{}", explain(&error.into(), name_servers, security));
                anyhow::ensure!(in_a_row < FAILURES_MAX, "{in_a_row} sends in a row failed");
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
    }
    producer.shutdown().await;
    anyhow::ensure!(
        failures == 0,
        "{failures} of {count} messages were not acknowledged"
    );
    Ok(())
}

/// A consumer that the brokers reject keeps retrying, and reports the reason only in its log.
fn show_client_warnings() {
    let filter = tracing_subscriber::EnvFilter::try_from_default_env()
        .unwrap_or_else(|_| "raftmq_client=warn".into());
    let subscriber = tracing_subscriber::fmt().with_env_filter(filter);
    // An error means that a subscriber is installed already.
    drop(
        subscriber
            .with_ansi(false)
            .with_writer(io::stderr)
            .try_init(),
    );
}

/// What the listener shares with the waiting main task.
struct Received {
    /// Unique keys of the received messages, if a number of them is waited for: a message may come
    /// twice.
    keys: Mutex<HashSet<String>>,
    count: watch::Sender<u64>,
}

async fn consume(given: &Given, instance: Instance) -> anyhow::Result<()> {
    let topic = given.value("t").unwrap_or(TOPIC);
    let group = given.value("g").unwrap_or(CONSUMER_GROUP).to_owned();
    let wanted: Option<u64> = given.has("c").then(|| given.number("c", 0)).transpose()?;
    let deadline = match (given.has("d"), wanted) {
        (false, None) => None,
        _ => Some(Duration::from_secs(given.amount(
            "d",
            Unit::Seconds,
            120,
        )?)),
    };
    let options = PushConsumerOptions {
        subscriptions: vec![Subscription::tags(topic, "*")],
        from: ConsumeFrom::FirstOffset,
        ..PushConsumerOptions::new(group.clone())
    };
    let received = Arc::new(Received {
        keys: Mutex::new(HashSet::new()),
        count: watch::Sender::new(0),
    });
    let mut count = received.count.subscribe();
    let listener = {
        let received = Arc::clone(&received);
        move |messages: Vec<MessageExt>| {
            receive(&received, &group, &messages, wanted);
            std::future::ready(ConsumeStatus::Success)
        }
    };
    let consumer = PushConsumer::within(instance, options, listener).await?;
    writeln!(io::stdout(), "Consumer Started.")?;
    let enough = async {
        match wanted {
            // `wait_for` fails only when the sender is gone, and the listener keeps it.
            Some(wanted) => drop(count.wait_for(|count| *count >= wanted).await),
            None => std::future::pending().await,
        }
    };
    let too_late = async {
        match deadline {
            Some(deadline) => tokio::time::sleep(deadline).await,
            None => std::future::pending().await,
        }
    };
    let outcome = tokio::select! {
        () = enough => Ok(()),
        interrupted = tokio::signal::ctrl_c() => interrupted.context("waiting for Ctrl-C"),
        () = too_late => Err(anyhow::anyhow!(
            "{} of {} messages within {} s",
            *received.count.borrow(),
            wanted.unwrap_or_default(),
            deadline.unwrap_or_default().as_secs()
        )),
    };
    let instance = consumer.instance().clone();
    consumer.shutdown().await;
    instance.shutdown().await;
    outcome
}

fn receive(received: &Received, group: &str, messages: &[MessageExt], wanted: Option<u64>) {
    let texts: Vec<String> = messages.iter().map(ToString::to_string).collect();
    let thread = messages
        .first()
        .map_or(1, |message| message.queue_id % 20 + 1);
    // A reader of our output that has gone must not stop the consumption.
    drop(writeln!(
        io::stdout(),
        "ConsumeMessageThread_{group}_{thread} Receive New Messages: [{}] ",
        texts.join(", ")
    ));
    let Some(wanted) = wanted else { return };
    let mut keys = received.keys.lock().unwrap_or_else(PoisonError::into_inner);
    for message in messages {
        if (keys.len() as u64) < wanted {
            keys.insert(message.msg_id.clone());
        }
    }
    received.count.send_replace(keys.len() as u64);
}
