//! Send throughput with and without archiving.

use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use raftmq_client::{Message, Security};
use raftmq_tests::archive::{log_range, noise, to_leader, wait_status};
use raftmq_tests::figures::say;

use super::{BODY_BYTES, SIDES, Setup, median, order, processes};
use crate::cost::Cost;
use crate::rocket::{RocketClient, TOPIC};
use crate::samples::record;
use crate::work::repeat;

const CALLERS: usize = 64;
/// A prime, so that no queue repeats a body within the compressor's window.
const BODIES: u64 = 4099;
const NAMES: [&str; 2] = ["without", "archiving"];

struct Turn {
    rate: f64,
    p99: Duration,
    /// CPU time per message, including the catch-up.
    brokers: Duration,
    server: Duration,
    /// From the last send until all sealed segments are archived.
    catch_up: Duration,
    /// Uploaded bytes for each byte of the log.
    stored: f64,
}

pub(super) fn table(setup: &Setup<'_>) -> Result<String> {
    let bodies: Arc<[Vec<u8>]> = (0..BODIES).map(json).collect();
    let mut turns = [Vec::new(), Vec::new()];
    for side in (0..setup.rounds).flat_map(order) {
        let turn = measure(setup, side == 1, &bodies)?;
        say(format!("  sends {}: {:.0} msg/s", NAMES[side], turn.rate));
        record(&format!("send/{}/rate", SIDES[side]), turn.rate)?;
        turns[side].push(turn);
    }
    let mut text = format!(
        "\n| {CALLERS} callers, 1 KiB of JSON with random numbers, bucket +{:?} | messages/s | \
         ratio | p99 | brokers' CPU per message | S3 server's | catch-up | uploaded per log byte \
         | rounds |\n|---|---|---|---|---|---|---|---|---|\n",
        setup.delay
    );
    let base = median(turns[0].iter().map(|it| it.rate))?;
    for (name, turns) in NAMES.iter().zip(&turns) {
        let time = |of: fn(&Turn) -> Duration| median(turns.iter().map(of));
        let rates: Vec<f64> = turns.iter().map(|it| it.rate).collect();
        let rate = median(rates.iter().copied())?;
        writeln!(
            text,
            "| {name} | {rate:.0} | {:.2} | {:.1?} | {:.1?} | {:.1?} | {:.1?} | {:.2} | \
             {rates:.0?} |",
            rate / base,
            time(|it| it.p99)?,
            time(|it| it.brokers)?,
            time(|it| it.server)?,
            time(|it| it.catch_up)?,
            median(turns.iter().map(|it| it.stored))?
        )?;
    }
    Ok(text)
}

/// A body that compresses somewhat, as most do.
fn json(seed: u64) -> Vec<u8> {
    let random = noise(seed, BODY_BYTES);
    let numbers = random
        .as_chunks()
        .0
        .iter()
        .map(|it| u32::from_le_bytes(*it));
    let items = numbers.map(|it| format!(r#"{{"item":{it},"state":"paid"}}"#));
    let items: Vec<String> = items.take(BODY_BYTES / 36).collect();
    format!("{:BODY_BYTES$}", format!("[{}]", items.join(","))).into_bytes()
}

/// Each turn has new servers, so that neither side inherits the other's stores or background work.
fn measure(setup: &Setup<'_>, archives: bool, bodies: &Arc<[Vec<u8>]>) -> Result<Turn> {
    let s3 = archives.then(|| setup.bucket()).transpose()?;
    let mut cluster = setup.group(s3.as_ref(), false, &[TOPIC])?;
    let broker = &mut to_leader(&mut cluster)?;
    let brokers = processes(&cluster);
    let server: Vec<u32> = s3.iter().map(|it| it.process.pid()).collect();
    let costs = || anyhow::Ok([Cost::now(&brokers, None)?, Cost::now(&server, None)?]);

    let _entered = setup.runtime.enter();
    let client = RocketClient::start(&cluster.nameserver_addresses(), &Security::new())?;
    let (producer, bodies) = (client.producer.clone(), Arc::clone(bodies));
    let next = Arc::new(AtomicUsize::new(0));
    let send = move |_| {
        let body = bodies[next.fetch_add(1, Relaxed) % bodies.len()].clone();
        let producer = producer.clone();
        async move { Ok(producer.send(Message::new(TOPIC, body)).await.map(drop)?) }
    };
    let run = |time| {
        setup
            .runtime
            .block_on(repeat(CALLERS, time, 1, send.clone()))
    };
    run(setup.time() / 5)?;
    wait_status(broker, "the uploads", |it| it["backlogBytes"] == 0)?;
    let before = costs()?;
    let mut outcome = run(setup.time())?;
    let ended = Instant::now();
    wait_status(broker, "the uploads", |it| it["backlogBytes"] == 0)?;
    let (catch_up, after) = (ended.elapsed(), costs()?);

    let messages = u32::try_from(outcome.messages)?;
    let cost = |nth: usize| after[nth].since(&before[nth]).servers / messages;
    let sealed = log_range(broker)?.1 / setup.segment_bytes() * setup.segment_bytes();
    let uploaded = s3.as_ref().map_or(0, |it| it.proxy.counts().uploaded);
    outcome.latencies.sort_unstable();
    let p99 = outcome.latencies.get(outcome.latencies.len() * 99 / 100);
    let p99 = Duration::from_micros((*p99.context("nothing was sent")?).into());
    setup.runtime.block_on(client.end());
    cluster.passed()?;
    Ok(Turn {
        rate: f64::from(messages) / outcome.time.as_secs_f64(),
        p99,
        brokers: cost(0),
        server: cost(1),
        catch_up,
        stored: uploaded as f64 / sealed.max(1) as f64,
    })
}
