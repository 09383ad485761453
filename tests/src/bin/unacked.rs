//! The cost of unacknowledged messages: memory per member, and the time until receiving resumes
//! after `kill -9` of the leader.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Arg, Command, value_parser};
use futures::future::try_join_all;
use raftmq_client::{
    Admin, ConsumeFrom, Message, Producer, ProducerOptions, SimpleConsumer, SimpleConsumerOptions,
    Subscription,
};
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::figures::{ms, say};
use raftmq_tests::serial::turn;

const TOPIC: &str = "Unacked";
const QUEUES: i32 = 8;
/// Consumer groups. Each holds at most 500,000 open messages.
const GROUPS: u64 = 4;
/// Concurrent requests of the producer and of each group.
const CALLERS: u64 = 16;
const INVISIBLE: Duration = Duration::from_secs(3600);

fn main() -> Result<()> {
    let number = |name, default, max: u64, help| {
        let arg = Arg::new(name).long(name).value_name("N");
        let parser = value_parser!(u64).range(1..=max);
        arg.value_parser(parser).default_value(default).help(help)
    };
    let matches = Command::new("unacked")
        .about("Memory and failover time of a group with many unacknowledged messages")
        .arg(number(
            "count",
            "1000000",
            1_900_000,
            "Open messages in all",
        ))
        .arg(number("batch", "32", 32, "Messages of one pop"))
        .arg(number("kills", "3", 100, "Kills of the leader"))
        .get_matches();
    let [count, batch, kills] =
        ["count", "batch", "kills"].map(|name| matches.get_one(name).copied().unwrap_or(1u64));
    let _turn = turn()?;
    let mut cluster = Cluster::start(Options {
        segment_bytes: 1 << 30,
        ..Options::stock()
    })?;
    cluster.create_topic(TOPIC, QUEUES)?;
    cluster.wait_topic(TOPIC)?;
    let runtime = tokio::runtime::Runtime::new().context("start a runtime")?;
    runtime.block_on(measure(&mut cluster, count, batch, kills))?;
    cluster.passed()
}

async fn measure(cluster: &mut Cluster, count: u64, batch: u64, kills: u64) -> Result<()> {
    let nameservers = cluster.nameserver_addresses();
    let each = count.div_ceil(GROUPS * CALLERS);
    // The surplus is received after the kills.
    fill(&nameservers, each + kills).await?;
    say(format!("nothing open: {}", memory(cluster)?));
    let mut consumers = Vec::new();
    for group in 0..GROUPS {
        let mut options = SimpleConsumerOptions::new(name(group), Subscription::tags(TOPIC, "*"));
        options.from = ConsumeFrom::FirstOffset;
        consumers.push(SimpleConsumer::start(&nameservers, options).await?);
    }
    let callers = consumers.iter().flat_map(|one| [one; CALLERS as usize]);
    try_join_all(callers.map(|consumer| receive(consumer, each, batch))).await?;
    let admin = Admin::start(&nameservers)?;
    say(format!(
        "{} open: {}",
        open(&admin).await?,
        memory(cluster)?
    ));
    for kill in 1..=kills {
        let leader = cluster.wait_leader()?;
        let killed = cluster.kill(leader)?;
        try_join_all(consumers.iter().map(|consumer| receive(consumer, 1, 1))).await?;
        let resumed = ms(killed.elapsed());
        cluster.start_member(leader)?;
        cluster.wait_serving()?;
        say(format!(
            "kill {kill}: all groups received again after {resumed}; {} open: {}",
            open(&admin).await?,
            memory(cluster)?
        ));
    }
    Ok(())
}

fn name(group: u64) -> String {
    format!("unacked{group}")
}

/// Each caller sends at least `each` messages of 128 bytes.
async fn fill(nameservers: &str, each: u64) -> Result<()> {
    let options = ProducerOptions {
        send_timeout: Duration::from_secs(30),
        ..ProducerOptions::new("unacked")
    };
    let producer = &Producer::start(nameservers, options)?;
    let caller = |_| async move {
        for _ in 0..each.div_ceil(32) {
            let batch = vec![Message::new(TOPIC, vec![7; 128]); 32];
            producer.send_batch(batch).await?;
        }
        anyhow::Ok(())
    };
    try_join_all((0..CALLERS).map(caller)).await?;
    producer.shutdown().await;
    Ok(())
}

async fn receive(consumer: &SimpleConsumer, mut count: u64, batch: u64) -> Result<()> {
    while count > 0 {
        let received = consumer.receive(count.min(batch) as i32, INVISIBLE).await?;
        ensure!(!received.is_empty(), "a receive found nothing");
        let repeated = received.iter().any(|one| one.message.reconsume_times > 0);
        ensure!(!repeated, "an invisible message was delivered again");
        count = count.saturating_sub(received.len() as u64);
    }
    Ok(())
}

/// Open messages of all groups, as the leader counts them.
async fn open(admin: &Admin) -> Result<u64> {
    let mut open = 0;
    for group in 0..GROUPS {
        let lag = admin.pop_lag(None, &name(group), Some(TOPIC)).await?;
        open += lag.values().map(|lag| lag.open).sum::<u64>();
    }
    Ok(open)
}

fn memory(cluster: &mut Cluster) -> Result<String> {
    let leader = cluster.wait_leader()?;
    let of = |member| {
        let role = if member == leader { " (leader)" } else { "" };
        let mib = cluster.private_bytes(member)? >> 20;
        Ok(format!("n{member}{role} {mib} MiB"))
    };
    let members: Result<Vec<String>> = (0..cluster.members.len()).map(of).collect();
    Ok(members?.join(", "))
}
