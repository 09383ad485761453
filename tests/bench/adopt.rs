//! How fast a shadow copies a backlog, compared with how fast its source accepts sends.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::figures::say;

use crate::rocket::RocketClient;
use crate::samples::record;
use crate::side::{Kind, SEGMENT_BYTES, Side};
use crate::work::Work;

const WORK: Work = Work::Topics { count: 200 };
/// Turns without a gain of 5 % after which the source counts as warm.
const STEADY_TURNS: u32 = 3;

/// In each round the source gets more sends, and a new group copies all that it has.
pub(crate) fn table(time: Duration, warm_up: Duration, rounds: u64) -> Result<String> {
    let (runtime, source) = (
        tokio::runtime::Runtime::new()?,
        Side::start(Kind::RocketMqCluster, None)?,
    );
    let mut client =
        runtime.block_on(async { RocketClient::start(&source.address, &source.security) })?;
    runtime.block_on(client.prepare(WORK))?;
    let (began, mut best, mut steady, mut sent, mut rates) =
        (Instant::now(), 0.0, 0, 0, Vec::new());
    while (rates.len() as u64) < rounds {
        let outcome = runtime.block_on(client.run(WORK, time))?;
        let rate = outcome.messages as f64 / outcome.time.as_secs_f64();
        say(format!("  the source accepts {rate:.0} msg/s"));
        record("adopt/source/rate", rate)?;
        steady = if rate > best * 1.05 { 0 } else { steady + 1 };
        (best, sent) = (rate.max(best), sent + outcome.messages);
        if steady >= STEADY_TURNS || began.elapsed() >= warm_up {
            let rate = copy(&source.address, sent)?;
            record("adopt/shadow/rate", rate)?;
            rates.push(rate as u64);
        }
    }
    runtime.block_on(client.end());
    source.end()?;
    rates.sort_unstable();
    let median = rates[rates.len() / 2];
    Ok(format!(
        "\n| 200 topics, 1 KiB: the source's best sends/s | copies/s | ratio | rounds |\n\
         |---|---|---|---|\n| {best:.0} | {median} | {:.1} | {rates:?} |\n",
        median as f64 / best
    ))
}

/// Messages per second, for the whole command. That includes the group's first election.
fn copy(nameserver: &str, sent: u64) -> Result<f64> {
    let options = Options {
        segment_bytes: SEGMENT_BYTES,
        ..Options::stock()
    };
    let mut shadow = Cluster::prepare(options.with("adoptBroker", "true"))?;
    shadow.start_nameserver(0)?;
    shadow.start_all()?;
    let (from, to) = (
        crate::rocket::leader(nameserver)?,
        shadow.addresses().join(";"),
    );
    let (line, began) = (
        format!("adoptBroker -g RaftNode00 -f {from} -b {to} --to shadow --json"),
        Instant::now(),
    );
    let output = shadow.admin(&Vec::from_iter(line.split(' ')))?;
    let time = began.elapsed();
    let status: serde_json::Value = serde_json::from_str(&output)?;
    let copied = status["copied"].as_u64().context("no count of copies")?;
    ensure!(copied >= sent, "{copied} of {sent} messages were copied");
    say(format!(
        "  the shadow copied {copied} messages in {time:.2?}"
    ));
    shadow.passed()?;
    Ok(copied as f64 / time.as_secs_f64())
}
