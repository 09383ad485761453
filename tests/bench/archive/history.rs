//! A group with a long history, compared with groups that have only a log.

use std::fmt::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use raftmq_client::{
    ConsumeFrom, ConsumeStatus, Instance, InstanceOptions, MessageExt, PushConsumer,
    PushConsumerOptions, Security, Subscription,
};
use raftmq_tests::archive::{log_range, noise, status, to_leader, wait_trimmed};
use raftmq_tests::calls;
use raftmq_tests::cluster::Cluster;
use raftmq_tests::disk::wipe;
use raftmq_tests::figures::{Series, ms, say};
use raftmq_tests::s3::S3;
use raftmq_tests::wait::pause;
use raftmq_tests::wire::Connection;
use tokio::sync::mpsc;

use super::{BODY_BYTES, MIB, SIDES, Setup, median, order, processes};
use crate::cost::Cost;
use crate::failover;
use crate::rocket::{A_MOMENT, PATIENCE, QUEUES, RocketClient, TOPIC};
use crate::samples::record;

/// Has one message for 999 of the dense topic.
const SPARSE: &str = "Sparse";
/// Takes the sends whose latency is measured.
const LIVE: &str = "Live";
const TOPICS: [&str; 3] = [TOPIC, SPARSE, LIVE];
const SOURCES: [&str; 2] = ["local backlog", "archive"];
/// Nine of them are 999 messages.
const BATCH: u64 = 111;
const CONSUMERS: u64 = 100;
/// Between the pulls of one of them, each of 32 messages.
const PULL_EVERY: Duration = Duration::from_millis(100);
const SEND_EVERY: Duration = Duration::from_millis(2);

/// What has been sent to a group.
#[derive(Default, Clone, Copy)]
struct Filled {
    batches: u64,
    sparse: u64,
}

impl Filled {
    /// Sends until the log ends at a position. Bodies are random, and each has a key.
    fn until(&mut self, cluster: &mut Cluster, position: u64) -> Result<()> {
        let broker = &mut to_leader(cluster)?;
        let item = |nth: u64| {
            (
                calls::keys_property(&nth.to_string()),
                noise(nth, BODY_BYTES),
            )
        };
        let queue = |nth: u64| i32::try_from(nth % u64::from(QUEUES.cast_unsigned()));
        let mut end = 0;
        while end < position {
            let first = self.batches * BATCH;
            let (key, body) = item(u64::MAX - self.sparse);
            broker.write(&calls::send_request(
                SPARSE,
                queue(self.sparse)?,
                &key,
                &body,
            ))?;
            for nth in 0..9 {
                let items = (first + nth * BATCH..).take(BATCH.try_into()?).map(item);
                broker.write(&calls::batch_request(
                    TOPIC,
                    queue(self.batches + nth)?,
                    items,
                ))?;
            }
            for _ in 0..10 {
                let sent = calls::sent(broker.read(PATIENCE)?)?;
                end = end.max(sent.ids[0].physical_offset.cast_unsigned());
            }
            (self.batches, self.sparse) = (self.batches + 9, self.sparse + 1);
        }
        Ok(())
    }

    fn dense(self) -> u64 {
        self.batches * BATCH
    }
}

/// Fills and trims so many segments, then fills most of another. Returns what was trimmed, roughly.
fn with_trimmed(setup: &Setup<'_>, cluster: &mut Cluster, segments: u64) -> Result<Filled> {
    let (segment, mut filled) = (setup.segment_bytes(), Filled::default());
    // Step by step, so that the log stays short even if the bucket is slower than the sends.
    for nth in 1..=segments {
        filled.until(cluster, nth * segment)?;
        wait_trimmed(&mut to_leader(cluster)?, nth.saturating_sub(4) * segment)?;
    }
    let trimmed = filled;
    wait_trimmed(&mut to_leader(cluster)?, segments * segment)?;
    filled.until(cluster, (segments + 1) * segment - 2 * MIB)?;
    Ok(trimmed)
}

pub(super) fn tables(setup: &Setup<'_>) -> Result<String> {
    let (s3, _entered) = (setup.bucket()?, setup.runtime.enter());
    let segments = (setup.seconds * setup.seconds).clamp(2, 100);
    let mut archived = setup.group(Some(&s3), true, &TOPICS)?;
    let history = with_trimmed(setup, &mut archived, segments)?;
    say(format!("  {segments} segments are archived"));

    let mut text = String::new();
    if !setup.is_brief {
        let mut plain = setup.group(None, true, &TOPICS)?;
        // The same traffic, because the state database keeps trimmed units until it compacts them.
        with_trimmed(setup, &mut plain, segments)?;
        text += &members(setup, [&mut plain, &mut archived], segments)?;
        plain.passed()?;
    }

    let (mut local, mut backlog) = (setup.group(None, false, &TOPICS)?, Filled::default());
    backlog.until(&mut local, segments.min(20) * setup.segment_bytes())?;
    let filled = [backlog, history];
    let count = backlog.dense();
    text += &replay(setup, &s3, [&mut local, &mut archived], count, "SeaweedFS")?;
    if !setup.is_brief {
        s3.proxy.set_remembering(true);
        let warm_up = drain(&archived, TOPIC, "warmup".to_owned(), count);
        setup.runtime.block_on(warm_up)?;
        text += &replay(setup, &s3, [&mut local, &mut archived], count, "memory")?;
        s3.proxy.set_remembering(false);
        text += &sparse(setup, &s3, &mut archived, history.sparse)?;
        text += &crowd(setup, &s3, [&mut local, &mut archived], filled)?;
    }
    local.passed().and_then(|()| archived.passed())?;
    Ok(text)
}

/// The state's size, failover and seeding.
fn members(setup: &Setup<'_>, sides: [&mut Cluster; 2], segments: u64) -> Result<String> {
    let start =
        |side: usize| RocketClient::start(&sides[side].nameserver_addresses(), &Security::new());
    let clients = [start(0)?, start(1)?];
    // The state is persisted every few seconds.
    pause(setup.time().min(2 * A_MOMENT));
    let mut sizes = Vec::new();
    for side in [0, 1] {
        let (start, end) = log_range(&mut to_leader(sides[side])?)?;
        let leader = sides[side].wait_leader()?;
        sizes.push((
            end - start,
            size(&sides[side].members[leader].store.join("state"))?,
        ));
    }
    let (mut failovers, mut seeds) = ([Vec::new(), Vec::new()], [Vec::new(), Vec::new()]);
    for side in (0..setup.seconds).flat_map(order) {
        let failover = failover::measure(sides[side], &clients[side].producer);
        failovers[side].push(setup.runtime.block_on(failover)?);
    }
    for side in (0..setup.rounds).flat_map(order) {
        seeds[side].push(seed(sides[side])?);
    }
    for client in clients {
        setup.runtime.block_on(client.end());
    }
    let mut text = String::from(
        "\n| archived segments | local log, MiB | state, KiB | of the log | failover | seeding |\n\
         |---|---|---|---|---|---|\n",
    );
    for (side, (log, state)) in sizes.into_iter().enumerate() {
        writeln!(
            text,
            "| {} | {:.1} | {} | {:.1} % | {} | {} |",
            [0, segments][side],
            log as f64 / MIB as f64,
            state >> 10,
            100.0 * state as f64 / log as f64,
            ms(median(failovers[side].iter().copied())?),
            ms(median(seeds[side].iter().copied())?)
        )?;
    }
    Ok(text)
}

fn size(directory: &Path) -> Result<u64> {
    let files = std::fs::read_dir(directory)?.flatten();
    // A compaction may delete a file meanwhile.
    Ok(files
        .filter_map(|it| it.metadata().ok())
        .map(|it| it.len())
        .sum())
}

/// From the start of a wiped follower until it votes.
fn seed(cluster: &mut Cluster) -> Result<Duration> {
    cluster
        .wait_serving()
        .and_then(|()| cluster.wait_all_vote())?;
    let wiped = (cluster.wait_leader()? + 1) % 3;
    cluster.kill(wiped)?;
    wipe(&cluster.members[wiped].store)?;
    let started = Instant::now();
    cluster.start_member(wiped)?;
    cluster.wait_said(wiped, "has caught up and votes again")?;
    Ok(started.elapsed())
}

/// Empties the archive's caches. The page cache stays.
fn restart(cluster: &mut Cluster) -> Result<()> {
    cluster.kill_all();
    cluster.start_all()?;
    cluster.wait_serving()
}

/// One consumer of the dense topic. Both sides have at least `count` messages.
fn replay(
    setup: &Setup<'_>,
    s3: &S3,
    sides: [&mut Cluster; 2],
    count: u64,
    server: &str,
) -> Result<String> {
    let mut turns = [Vec::new(), Vec::new()];
    for (turn, side) in (0..setup.rounds).flat_map(order).enumerate() {
        restart(sides[side])?;
        let group = format!("replay{server}{turn}");
        let name = format!("replay-{}/{}/rate", server.to_lowercase(), SIDES[side]);
        let (brokers, server) = (processes(sides[side]), [s3.process.pid()]);
        let before = [Cost::now(&brokers, None)?, Cost::now(&server, None)?];
        let drain = drain(sides[side], TOPIC, group, count);
        let rate = count as f64 / setup.runtime.block_on(drain)?.as_secs_f64();
        let brokers = Cost::now(&brokers, None)?.since(&before[0]);
        let server = Cost::now(&server, None)?.since(&before[1]);
        record(&name, rate)?;
        turns[side].push((rate, [brokers.servers, server.servers, brokers.client]));
    }
    let mut text = format!(
        "\n| one consumer, {count} random bodies of 1 KiB, {server} +{:?} | messages/s | ratio | \
         brokers' CPU per message | S3 server's | client's and proxy's | rounds |\n\
         |---|---|---|---|---|---|---|\n",
        setup.delay
    );
    let (base, count) = (
        median(turns[0].iter().map(|it| it.0))?,
        u32::try_from(count)?,
    );
    for (name, turns) in SOURCES.iter().zip(&turns) {
        let cost = |nth: usize| median(turns.iter().map(|it| it.1[nth] / count));
        let rates: Vec<f64> = turns.iter().map(|it| it.0).collect();
        let rate = median(rates.iter().copied())?;
        writeln!(
            text,
            "| {name} | {rate:.0} | {:.2} | {:.1?} | {:.1?} | {:.1?} | {rates:.0?} |",
            rate / base,
            cost(0)?,
            cost(1)?,
            cost(2)?
        )?;
    }
    Ok(text)
}

/// One consumer of the sparse topic, whose first `count` messages are archived.
fn sparse(setup: &Setup<'_>, s3: &S3, cluster: &mut Cluster, count: u64) -> Result<String> {
    restart(cluster)?;
    let before = s3.proxy.counts();
    let drain = drain(cluster, SPARSE, "sparse".to_owned(), count);
    let (time, after) = (setup.runtime.block_on(drain)?, s3.proxy.counts());
    let (own, downloaded) = (
        count * BODY_BYTES as u64,
        after.downloaded - before.downloaded,
    );
    Ok(format!(
        "\n| topic with 0.1 % of the traffic: messages | bytes of bodies | downloaded | ratio | \
         requests | time |\n|---|---|---|---|---|---|\n\
         | {count} | {own} | {downloaded} | {:.2} | {} | {} |\n",
        downloaded as f64 / own as f64,
        after.requests - before.requests,
        ms(time)
    ))
}

/// The time from a new consumer's first message until it has so many.
async fn drain(cluster: &Cluster, topic: &str, group: String, count: u64) -> Result<Duration> {
    let mut options = PushConsumerOptions::new(group);
    options.subscriptions = vec![Subscription::tags(topic, "*")];
    (options.from, options.consume_batch) = (ConsumeFrom::FirstOffset, 32);
    let (tell, mut counts) = mpsc::unbounded_channel();
    let listener = move |messages: Vec<MessageExt>| {
        // At the end the receiver is gone.
        tell.send(messages.len() as u64).ok();
        std::future::ready(ConsumeStatus::Success)
    };
    let nameservers = InstanceOptions::new(cluster.nameserver_addresses());
    let instance = Instance::start_secure(&nameservers, &Security::new())?;
    let consumer = PushConsumer::within(instance, options, listener).await?;
    let (mut seen, mut started) = (0, None);
    while seen < count {
        let more = tokio::time::timeout(PATIENCE, counts.recv()).await;
        seen += more
            .ok()
            .flatten()
            .with_context(|| format!("{seen} of {count} arrived"))?;
        started.get_or_insert_with(Instant::now);
    }
    let time = started.context("nothing to consume")?.elapsed();
    consumer.shutdown().await;
    Ok(time)
}

/// Sends while many consumers read, each at another place.
fn crowd(
    setup: &Setup<'_>,
    s3: &S3,
    sides: [&mut Cluster; 2],
    filled: [Filled; 2],
) -> Result<String> {
    let mut text = format!(
        "\n| {CONSUMERS} consumers, each up to 320 messages/s | messages/s | p99 of sends before | \
         meanwhile | leader's memory growth, MiB | highest cache, MiB | \
         downloaded per body byte |\n\
         |---|---|---|---|---|---|---|\n"
    );
    for (side, name) in SOURCES.into_iter().enumerate() {
        restart(sides[side])?;
        let (leader, time) = (sides[side].wait_leader()?, setup.time());
        let cluster = &*sides[side];
        let address = &cluster.members[leader].address();
        let usual = p99_of_sends(address, time)?;
        let (before, downloaded) = (cluster.private_bytes(leader)?, s3.proxy.counts().downloaded);
        let (mut memory, mut cache, broker) = (0, 0, &mut Connection::open(address)?);
        let (p99, messages) = std::thread::scope(|scope| {
            let consumer = |nth| scope.spawn(move || consume(address, nth, filled[side], time));
            let consumers: Vec<_> = (0..CONSUMERS).map(consumer).collect();
            let sender = scope.spawn(|| p99_of_sends(address, time));
            while !sender.is_finished() {
                memory = memory.max(cluster.private_bytes(leader)?.saturating_sub(before));
                cache = cache.max(status(broker)?["cacheBytes"].as_u64().unwrap_or(0));
                pause(PULL_EVERY);
            }
            let panicked = |_panic| anyhow!("a client panicked");
            let counts = consumers.into_iter().map(|it| it.join().map_err(panicked)?);
            let messages = counts.sum::<Result<usize>>()?;
            anyhow::Ok((sender.join().map_err(panicked)??, messages))
        })?;
        ensure!(messages > 0, "the consumers got nothing");
        writeln!(
            text,
            "| {name} | {:.0} | {usual:.1?} | {p99:.1?} | {} | {} | {:.2} |",
            messages as f64 / time.as_secs_f64(),
            memory / MIB,
            cache / MIB,
            (s3.proxy.counts().downloaded - downloaded) as f64 / (messages * BODY_BYTES) as f64
        )?;
    }
    Ok(text)
}

fn p99_of_sends(address: &str, time: Duration) -> Result<Duration> {
    let (broker, started) = (&mut Connection::open(address)?, Instant::now());
    let (request, mut times) = (
        calls::send_request(LIVE, 0, "", &[7; BODY_BYTES]),
        Series::default(),
    );
    while started.elapsed() < time {
        let sent = Instant::now();
        calls::send(broker, &request)?;
        times.add(sent.elapsed());
        pause(SEND_EVERY);
    }
    times.percentile(99).context("nothing was sent")
}

/// Returns the number of messages. Consumers start evenly spread over the first half of the topic.
fn consume(address: &str, nth: u64, filled: Filled, time: Duration) -> Result<usize> {
    let queues = u64::from(QUEUES.cast_unsigned());
    let mut offset = (filled.dense() / queues * nth / CONSUMERS / 2).cast_signed();
    let (queue, group) = (i32::try_from(nth % queues)?, format!("crowd{nth}"));
    let (broker, started, mut count) = (&mut Connection::open(address)?, Instant::now(), 0);
    let mut due = PULL_EVERY * u32::try_from(nth)? / u32::try_from(CONSUMERS)?;
    while due < time && started.elapsed() < time {
        pause(due.saturating_sub(started.elapsed()));
        let pulled = calls::pull(broker, &group, TOPIC, queue, offset, Duration::ZERO)?;
        count += usize::try_from(pulled.next - offset)?;
        (offset, due) = (pulled.next, due + PULL_EVERY);
    }
    Ok(count)
}
