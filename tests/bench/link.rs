//! The throughput of a topic link between two distant clusters.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use raftmq_tests::calls;
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::figures::say;
use raftmq_tests::link::Links;
use raftmq_tests::wait::wait_ok;
use raftmq_tests::wire::Connection;

use crate::rocket::{PATIENCE, TOPIC};
use crate::samples::record;
use crate::side::SEGMENT_BYTES;
use crate::work::BATCH;

const QUEUES: i32 = 4;
/// Batches in each queue, for each second of a round.
const BATCHES: u64 = 200;
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// In each round, a new link copies the same backlog. Its time includes the link's start.
pub(crate) fn table(round_trip: Duration, seconds: u64, rounds: u64) -> Result<String> {
    let options = Options {
        segment_bytes: SEGMENT_BYTES,
        ..Options::stock()
    };
    let (mut from, mut to) = (Cluster::start(options.clone())?, Cluster::start(options)?);
    let messages = fill(&mut from, BATCHES * seconds)?;
    let (leader, proxies) = (from.wait_leader()?, Links::new()?);
    let leader = from.members[leader].address();
    let port = proxies.distant(leader.parse()?, round_trip)?.to_string();
    from.admin(&[
        "updateBrokerConfig",
        "-b",
        &leader,
        "-k",
        "listenPort",
        "-v",
        &port,
    ])?;
    wait_ok("the proxy in the route", PATIENCE, LOOK_EVERY, || {
        let routed = crate::rocket::leader(&from.nameserver_addresses())?;
        ensure!(routed.ends_with(&format!(":{port}")), "it has {routed}");
        Ok(())
    })?;
    let mut rates = Vec::new();
    for round in 0..rounds {
        let time = copy(&from, &to, &format!("Copy{round}"), messages)?;
        let rate = messages as f64 / time.as_secs_f64();
        record("copy/link/rate", rate)?;
        rates.push(rate as u64);
        say(format!(
            "  the link copied {messages} messages in {time:.2?}"
        ));
    }
    rates.sort_unstable();
    from.passed().and_then(|()| to.passed())?;
    Ok(format!(
        "\n| link with {QUEUES} queues, 1 KiB: round trip | messages/s | rounds |\n|---|---|---|\n\
         | {round_trip:?} | {} | {rates:?} |\n",
        rates[rates.len() / 2]
    ))
}

fn fill(from: &mut Cluster, batches: u64) -> Result<i64> {
    from.create_topic(TOPIC, QUEUES)?;
    let leader = from.wait_leader()?;
    let broker = &mut Connection::open(&from.members[leader].address())?;
    for queue in (0..batches).flat_map(|_| 0..QUEUES) {
        let items = std::iter::repeat_n(("", [7; 1024]), BATCH);
        calls::send(broker, &calls::batch_request(TOPIC, queue, items))?;
    }
    stored(broker, TOPIC)
}

fn stored(broker: &mut Connection, topic: &str) -> Result<i64> {
    (0..QUEUES)
        .map(|queue| calls::max_offset(broker, topic, queue))
        .sum()
}

fn copy(from: &Cluster, to: &Cluster, name: &str, messages: i64) -> Result<Duration> {
    let (source, rule) = (from.nameserver_addresses(), format!("{TOPIC}={name}"));
    to.admin(&[
        "updateLink",
        "-c",
        "RaftCluster",
        "-l",
        name,
        "-f",
        &source,
        "-t",
        &rule,
    ])?;
    let (started, broker) = (
        Instant::now(),
        &mut Connection::open(&to.members[0].address())?,
    );
    wait_ok("all copies", 4 * PATIENCE, LOOK_EVERY, || {
        let count = stored(broker, name)?;
        ensure!(count == messages, "{count} of {messages} are stored");
        Ok(started.elapsed())
    })
}
