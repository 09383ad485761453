//! The lag of a distant standby region under a steady load.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::link::Links;
use raftmq_tests::wait::pause;
use raftmq_tests::wire::Connection;
use raftmq_tests::{calls, standby};

use crate::rocket::TOPIC;
use crate::side::SEGMENT_BYTES;
use crate::work::BATCH;

const SENDERS: i32 = 8;
/// Messages per second, of all senders.
const RATE: f64 = 20_000.0;
const LOOK_EVERY: Duration = Duration::from_millis(200);

pub(crate) fn table(round_trip: Duration, time: Duration) -> Result<String> {
    let options = Options {
        segment_bytes: SEGMENT_BYTES,
        ..Options::default()
    };
    let (mut cluster, proxies) = (
        Cluster::start(options.with("regionId", "east"))?,
        Links::new()?,
    );
    cluster.create_topic(TOPIC, SENDERS)?;
    standby::add(&mut cluster, &proxies, round_trip)?;
    let leader = cluster.wait_leader()?;
    let (address, started) = (&cluster.members[leader].address(), Instant::now());
    let (mut lags, mut messages) = (Vec::new(), 0);
    std::thread::scope(|scope| {
        let sender = |queue| scope.spawn(move || send(address, queue, time));
        let senders: Vec<_> = (0..SENDERS).map(sender).collect();
        while started.elapsed() < time {
            pause(LOOK_EVERY);
            lags.push(standby::lag(&cluster)?);
        }
        for sender in senders {
            messages += sender
                .join()
                .map_err(|_panic| anyhow!("a sender panicked"))??;
        }
        anyhow::Ok(())
    })?;
    let rate = messages as f64 / started.elapsed().as_secs_f64();
    lags.sort_unstable();
    cluster.passed()?;
    Ok(format!(
        "\n| standby of three, 1 KiB: round trip | messages/s | median lag | highest lag |\n\
         |---|---|---|---|\n| {round_trip:?} | {rate:.0} | {:?} | {:?} |\n",
        lags[lags.len() / 2],
        lags[lags.len() - 1]
    ))
}

fn send(address: &str, queue: i32, time: Duration) -> Result<usize> {
    let request = calls::batch_request(TOPIC, queue, std::iter::repeat_n(("", [7; 1024]), BATCH));
    let (broker, started, mut sent) = (&mut Connection::open(address)?, Instant::now(), 0);
    while started.elapsed() < time {
        calls::send(broker, &request)?;
        sent += BATCH;
        let due = Duration::from_secs_f64(sent as f64 * f64::from(SENDERS) / RATE);
        pause(due.saturating_sub(started.elapsed()));
    }
    Ok(sent)
}
