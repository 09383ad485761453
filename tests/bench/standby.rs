//! The lag of a distant standby region under a steady load, and what it costs the leader.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::link::Links;
use raftmq_tests::wait::pause;
use raftmq_tests::wire::Connection;
use raftmq_tests::{calls, standby};

use crate::cost::Cost;
use crate::rocket::TOPIC;
use crate::samples::record;
use crate::side::SEGMENT_BYTES;
use crate::work::BATCH;

const SENDERS: i32 = 8;
/// Messages per second, of all senders.
const RATE: f64 = 20_000.0;
const LOOK_EVERY: Duration = Duration::from_millis(200);

pub(crate) fn table(round_trip: Duration, time: Duration) -> Result<String> {
    let options = Options {
        segment_bytes: SEGMENT_BYTES,
        ..Options::stock()
    };
    let (mut cluster, proxies) = (
        Cluster::start(options.with("regionId", "east"))?,
        Links::new()?,
    );
    cluster.create_topic(TOPIC, SENDERS)?;
    let (_, alone, _) = run(&mut cluster, time, |_| Ok(Duration::ZERO))?;
    standby::add(&mut cluster, &proxies, round_trip)?;
    // A new member reports no lag once it has the log, and may follow it only seconds later.
    pause(time.min(Duration::from_secs(4)));
    let (rate, cost, lags) = run(&mut cluster, time, standby::lag)?;
    cluster.passed()?;
    record("send/standby/rate", rate)?;
    for lag in &lags {
        record("send/standby/lag", lag.as_secs_f64() * 1e3)?;
    }
    Ok(format!(
        "\n| standby of three, 1 KiB: round trip | messages/s | median lag | highest lag | \
         leader's CPU per message | the same without a standby |\n|---|---|---|---|---|---|\n\
         | {round_trip:?} | {rate:.0} | {:?} | {:?} | {cost:.1?} | {alone:.1?} |\n",
        lags[lags.len() / 2],
        lags[lags.len() - 1]
    ))
}

/// Messages per second, the leader's CPU time for each, and the lags in ascending order.
fn run(
    cluster: &mut Cluster,
    time: Duration,
    lag: fn(&Cluster) -> Result<Duration>,
) -> Result<(f64, Duration, Vec<Duration>)> {
    let leader = cluster.wait_leader()?;
    let process = [cluster.members[leader]
        .process
        .as_ref()
        .context("no leader")?
        .pid()];
    let before = Cost::now(&process, None)?;
    let (address, started) = (&cluster.members[leader].address(), Instant::now());
    let (mut lags, mut messages) = (Vec::new(), 0);
    std::thread::scope(|scope| {
        let sender = |queue| scope.spawn(move || send(address, queue, time));
        let senders: Vec<_> = (0..SENDERS).map(sender).collect();
        while started.elapsed() < time {
            pause(LOOK_EVERY);
            lags.push(lag(cluster)?);
        }
        for sender in senders {
            messages += sender
                .join()
                .map_err(|_panic| anyhow!("a sender panicked"))??;
        }
        anyhow::Ok(())
    })?;
    let rate = messages as f64 / started.elapsed().as_secs_f64();
    let cost = Cost::now(&process, None)?.since(&before).servers;
    lags.sort_unstable();
    Ok((rate, cost / u32::try_from(messages.max(1))?, lags))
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
