//! `raftmq drill`: sends numbered messages while an operator causes faults, and reads them back. It
//! uses only requests that RocketMQ serves too.

mod ledger;
mod page;
mod report;
mod traffic;

use std::cell::RefCell;
use std::ffi::OsString;
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use raftmq_client::{
    Error, Instance, InstanceOptions, Producer, ProducerOptions, PullConsumer, Subscription,
};
use raftmq_proto::units::Unit;

use crate::command::one_line;
use crate::explain::explain;
use crate::options::{self, COMMON, Given, Opt};
use ledger::{Bodies, Ledger};
use report::{Report, Verdict};

/// The ledger and the report take up to 100 bytes for each.
const MESSAGES_MAX: usize = 5_000_000;

/// The options of `raftmq drill`.
pub const OPTIONS: [Opt; 11] = [
    COMMON[0],
    COMMON[1],
    option! { "t" "topic" Optional "An existing topic, Default: Drill" },
    option! { "g" "group" Optional "Consumer group, Default: TOOLS_CONSUMER" },
    option! { "w" "threadCount" Optional "Concurrent senders, Default: 8" },
    option! { "r" "rate" Optional "Messages per second of all, Default: 200" },
    option! { "s" "messageSize" Optional "Bytes of a body, Default: 1024" },
    option! { "d" "duration" Optional "Seconds to send, Default: 300" },
    option! { "p" "patience" Optional "Seconds to wait for missing messages, Default: 60" },
    option! { "" "json" Optional "Also write the result to this file as JSON" },
    option! { "" "html" Optional "Also write the result to this file as a page" },
];

struct Plan {
    topic: String,
    senders: usize,
    /// Between two sends of one sender.
    interval: Duration,
    size: usize,
    duration: Duration,
    wait: Duration,
}

impl Plan {
    fn new(given: &Given) -> Result<Plan> {
        let (rate, seconds) = (
            given.count("r", 200, 100_000)?,
            given.count_of("d", Unit::Seconds, 300, 86_400)?,
        );
        ensure!(
            rate * seconds <= MESSAGES_MAX,
            "-r {rate} for -d {seconds} exceeds the limit of {MESSAGES_MAX} messages"
        );
        let (senders, size) = (
            given.count("w", 8, 1024)?.min(rate),
            given.amount("s", Unit::Bytes, 1024)?,
        );
        ensure!(
            (32..=1 << 20).contains(&size),
            "option -s {size} is out of range: 32 to 1048576"
        );
        Ok(Plan {
            topic: given.value("t").unwrap_or("Drill").to_owned(),
            senders,
            interval: Duration::from_secs(senders as u64) / rate as u32,
            size,
            duration: Duration::from_secs(seconds as u64),
            wait: Duration::from_secs(given.count_of("p", Unit::Seconds, 60, 86_400)? as u64),
        })
    }
}

/// Runs `raftmq drill` with the arguments after those words.
pub fn main(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let run = || {
        let given = options::parse(&OPTIONS, &super::strings(arguments));
        let given = given.map_err(|refused| anyhow!("{refused}; -h lists the options"))?;
        if given.has("h") {
            write!(io::stdout(), "{}", options::help("raftmq drill", &OPTIONS))?;
            return Ok(Verdict::Passed);
        }
        crate::trace_to_stderr();
        crate::runtime()?.block_on(Box::pin(drill(&given)))
    };
    let verdict = run().inspect_err(|error| eprintln!("raftmq drill: {}", one_line(error)));
    ExitCode::from(verdict.unwrap_or(Verdict::Inconclusive) as u8)
}

async fn drill(given: &Given) -> Result<Verdict> {
    let plan = Plan::new(given)?;
    let name_servers = crate::name_servers(given.value("n"), "127.0.0.1:9876");
    let security = crate::security::from_environment()?;
    let instance = Instance::start_secure(&InstanceOptions::new(&name_servers), &security)?;
    let options = ProducerOptions {
        compress_over: usize::MAX,
        ..ProducerOptions::new("drill")
    };
    let producer = Producer::within(instance.clone(), options)?;
    let consumer = PullConsumer::within(instance, given.value("g").unwrap_or("TOOLS_CONSUMER"))?;
    let ledger = open_ledger(&plan, &consumer).await;
    let ledger =
        RefCell::new(ledger.map_err(|it| anyhow!(explain(&it, &name_servers, &security)))?);
    // A wrong path must show before the plugs are pulled, and no earlier evidence is overwritten.
    let create = |key| {
        let file = |path| File::create_new(path).with_context(|| format!("create {path}"));
        given.value(key).map(file).transpose()
    };
    let files = [create("json")?, create("html")?];

    let started_at = format!("{:.0}", jiff::Timestamp::now());
    eprintln!(
        "sending for {} s; cause faults now, and press Ctrl-C to end earlier",
        plan.duration.as_secs()
    );
    traffic::send(&plan, &producer, &ledger).await;
    traffic::read_back(&plan, &consumer, &ledger).await;

    let interval_ms = plan.interval.as_millis() as u32;
    let report = Report::new(&ledger.into_inner(), plan.topic, started_at, interval_ms);
    let mut written = write!(io::stdout(), "{report}");
    let texts = [serde_json::to_string_pretty(&report)?, page::page(&report)];
    for (file, text) in files.into_iter().zip(texts) {
        written = file
            .map_or(Ok(()), |mut file| file.write_all(text.as_bytes()))
            .and(written);
    }
    written.context("write the result")?;
    Ok(report.verdict)
}

/// Notes where each queue ends, and makes sure that it can be read.
async fn open_ledger(plan: &Plan, consumer: &PullConsumer) -> Result<Ledger> {
    let (run, topic) = (
        format!("{:016x}", RandomState::new().hash_one(())),
        &plan.topic,
    );
    let mut ledger = Ledger::new(
        Bodies {
            run,
            size: plan.size,
        },
        plan.senders,
    );
    let queues = match consumer.queues(topic).await {
        Err(Error::NoRoute { .. }) => {
            bail!("topic {topic} has no route; run mqadmin updateTopic -c CLUSTER -t {topic}")
        }
        queues => queues?,
    };
    ensure!(!queues.is_empty(), "topic {topic} has no readable queue");
    for queue in queues {
        let end = consumer.max_offset(&queue).await?;
        consumer
            .pull(&queue, &Subscription::tags(topic, "*"), end, 1)
            .await?;
        ledger.watch(queue, end);
    }
    Ok(ledger)
}
