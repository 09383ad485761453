//! A long run: keyed messages fill a backlog in many topics, and one quiet producer notes how long
//! its sends take meanwhile.

use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use raftmq_client::{Message, Producer};
use raftmq_tests::figures::say;
use tokio::task::JoinSet;

use crate::rocket::{RocketClient, TOPIC};
use crate::samples::record;
use crate::side::Side;
use crate::work::Work;

const TOPICS: usize = 200;
const BATCH: u64 = 100;
const FILLERS: usize = 16;
const QUIET_INTERVAL: Duration = Duration::from_millis(20);
/// The table has a row for each such part of the backlog.
const PARTS: u64 = 8;

pub(crate) async fn table(side: &Side, messages: u64) -> Result<String> {
    let start = || RocketClient::start(&side.address, &side.security);
    let (mut filler, quiet) = (start()?, start()?);
    filler.prepare(Work::Topics { count: TOPICS }).await?;
    let send = || quiet.producer.send(Message::new(TOPIC, vec![7; 128]));
    send().await?;
    let name = side.kind.name();
    let mut text = format!(
        "\n| backlog of {name} | messages/s | quiet producer: p50 / p99 / slowest, ms |\n|---|---|---|\n"
    );
    let (next, mut all, begun) = (Arc::new(AtomicU64::new(0)), Vec::new(), Instant::now());
    for part in 1..=PARTS {
        let (goal, started, first) = (messages * part / PARTS, Instant::now(), all.len());
        let fill = |_| fill(filler.producer.clone(), next.clone(), goal);
        let mut fillers = JoinSet::from_iter((0..FILLERS).map(fill));
        while !fillers.is_empty() {
            let sent = Instant::now();
            send().await.context("the quiet producer")?;
            all.push(sent.elapsed());
            tokio::time::sleep_until((sent + QUIET_INTERVAL).into()).await;
            while let Some(ended) = fillers.try_join_next() {
                ended??;
            }
        }
        let cells = cells(messages / PARTS, started, percentiles(&mut all[first..]));
        say(format!("  {name:10} up to {goal} | {cells}"));
        writeln!(text, "| up to {goal} | {cells} |")?;
    }
    let total = percentiles(&mut all);
    record(&format!("backlog/{name}/p99"), total[1])?;
    record(&format!("backlog/{name}/slowest"), total[2])?;
    writeln!(text, "| all | {} |", cells(messages, begun, total))?;
    tokio::join!(filler.end(), quiet.end());
    Ok(text)
}

async fn fill(producer: Producer, next: Arc<AtomicU64>, goal: u64) -> Result<()> {
    while let Ok(first) =
        next.fetch_update(Relaxed, Relaxed, |it| (it < goal).then_some(it + BATCH))
    {
        let topic = format!("Bench{}", first / BATCH % TOPICS as u64);
        let message =
            |number| Message::new(&topic, vec![7; 128]).with_keys(format!("k{number} o{number}"));
        producer
            .send_batch((first..first + BATCH).map(message).collect())
            .await?;
    }
    Ok(())
}

fn percentiles(times: &mut [Duration]) -> [f64; 3] {
    times.sort_unstable();
    [50, 99, 100].map(|percent| times[(times.len() - 1) * percent / 100].as_secs_f64() * 1000.0)
}

fn cells(messages: u64, since: Instant, [p50, p99, slowest]: [f64; 3]) -> String {
    let rate = messages as f64 / since.elapsed().as_secs_f64();
    format!("{rate:.0} | {p50:.1} / {p99:.1} / {slowest:.0}")
}
