//! What reads cost, and what they do without their objects.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use raftmq_tests::archive::{status, wait_status};
use raftmq_tests::calls;
use raftmq_tests::figures::say;
use raftmq_tests::pop::{Subscription, popped};
use raftmq_tests::suite::sized;
use raftmq_tests::wait::{pause, wait_ok};
use raftmq_tests::wire::Connection;

use super::ledger::{BODY_BYTES, Ledger};
use super::{admin, evict, finish, objects, options, start};
use crate::traffic::{MIB, STEP, WITHIN, wait_doctor};

const CONSUMERS: i64 = 100;
/// The stack and the allocator's cache of an unoptimized thread that has read rows.
const THREAD_BYTES: u64 = 384 * 1024;
const HOUR: Duration = Duration::from_secs(3600);

/// A topic with 0.1 % of the traffic downloads less than twice its bytes. Then 100 consumers read a
/// history of several times the cache, each at another place.
pub(super) fn downloads() -> Result<()> {
    let history_mib = sized(24, 240);
    let capacity = history_mib / 3 * MIB;
    let options = options(1).with("archiveCacheBytes", &capacity.to_string());
    let (s3, cluster, mut broker) = start(options)?;
    let broker = &mut broker;
    let mut dense = Ledger::create(broker, "Dense", Some("1"))?;
    let mut sparse = Ledger::create(broker, "Sparse", Some("1"))?;
    for _ in 0..history_mib {
        sparse.send(broker, 1)?;
        dense.send(broker, 999)?;
    }
    evict(broker)?;
    let confirmations = s3.proxy.counts().downloaded;
    sparse.require_from(broker, 0)?;
    let own = (sparse.positions.len() * BODY_BYTES) as u64;
    let downloaded = s3.proxy.counts().downloaded - confirmations;
    ensure!(
        (own..2 * own).contains(&downloaded),
        "{downloaded} bytes for {own}"
    );

    s3.proxy.set_delay(Duration::from_millis(30));
    let (address, share) = (cluster.members[0].address(), dense.end() / CONSUMERS);
    let (before, mut cache, mut memory) = (cluster.private_bytes(0)?, 0, 0);
    let process = cluster.members[0].process.as_ref().context("not started")?;
    let tasks = || std::fs::read_dir(format!("/proc/{}/task", process.pid()));
    let (idle_threads, mut threads) = (tasks()?.count(), 0);
    std::thread::scope(|scope| {
        let read = |nth| {
            dense.read(
                &mut Connection::open(&address)?,
                nth * share..(nth + 1) * share,
            )
        };
        let spawn = |nth| scope.spawn(move || read(nth));
        let consumers: Vec<_> = (0..CONSUMERS).map(spawn).collect();
        while consumers.iter().any(|it| !it.is_finished()) {
            cache = cache.max(status(broker)?["cacheBytes"].as_u64().context("no cache")?);
            memory = memory.max(cluster.private_bytes(0)?.saturating_sub(before));
            threads = threads.max(tasks()?.count().saturating_sub(idle_threads));
            pause(STEP);
        }
        let mut outcomes = consumers.into_iter().map(|it| it.join());
        outcomes.try_for_each(|it| it.map_err(|_panic| anyhow!("a consumer panicked"))?)
    })?;
    let downloaded = s3.proxy.counts().downloaded;
    say(format!(
        "{downloaded} bytes downloaded; memory grew by {memory}, with {threads} more threads"
    ));
    ensure!(
        (1..=capacity).contains(&cache),
        "the cache had {cache} bytes"
    );
    // A pull looks up its chunk on a blocking thread, and a busier machine starts more of those.
    // The allocator keeps the memory of evicted chunks, and the bucket's connections take some.
    let limit = 2 * capacity + 24 * MIB + threads as u64 * THREAD_BYTES;
    ensure!(memory < limit, "memory grew by {memory} bytes");
    finish(cluster)
}

/// A missing and a corrupt object stop consumers with their names, until an operator restores the
/// object, resets the offset or purges the messages.
pub(super) fn bad_objects() -> Result<()> {
    let (s3, cluster, mut broker) = start(options(1))?;
    let broker = &mut broker;
    let (mut ledger, mut times) = (Ledger::create(broker, "Orders", Some("1"))?, Vec::new());
    for first in [0, 10, 20, 30] {
        ledger.send(broker, 10)?;
        times.push(ledger.time(broker, first)?);
        evict(broker)?;
    }
    let packs = objects(&s3, broker, "pack")?;
    let [missing, corrupt, truncated, _] = &packs[..] else {
        bail!("the packs are {packs:?}");
    };
    let (saved, mut flipped) = (s3.get(missing)?, s3.get(corrupt)?);
    flipped[5 * BODY_BYTES] ^= 1;
    s3.delete(missing)?;
    s3.put(corrupt, &flipped)?;
    s3.put(truncated, &s3.get(truncated)?[..BODY_BYTES])?;
    for (offset, object, what) in [
        (0, missing, "missing"),
        (10, corrupt, "corrupt"),
        (20, truncated, "corrupt"),
    ] {
        let error = require_stopped(broker, &ledger, offset)?;
        ensure!(error.contains(&format!("{object} is {what}")), "{error}");
    }
    wait_doctor(&cluster, missing)?;
    ledger.read(broker, 30..40)?;
    let popper = Subscription {
        group: "Poppers",
        topic: ledger.topic,
    };
    let pop = |broker: &mut Connection| {
        let request = popper.pop(HOUR, Duration::from_millis(200));
        let messages = popped(broker.call(&request, WITHIN)?)?;
        anyhow::Ok(
            messages
                .iter()
                .map(|it| it.handle.offset)
                .collect::<Vec<_>>(),
        )
    };
    let receives = |broker: &mut Connection, first: i64| {
        let offsets = wait_ok("a pop", WITHIN, STEP, || {
            Some(pop(broker)?)
                .filter(|it| !it.is_empty())
                .context("it is empty")
        })?;
        ensure!(offsets.iter().copied().eq(first..first + 10), "{offsets:?}");
        Ok(())
    };
    let is_stopped = |broker: &mut Connection| {
        let outcome = pop(broker);
        ensure!(outcome.as_ref().map_or(true, Vec::is_empty), "{outcome:?}");
        Ok(())
    };
    calls::call(broker, &calls::group_request(popper.group, 16))?;
    is_stopped(broker)?;

    s3.put(missing, &saved)?;
    ledger.read(broker, 0..10)?;
    receives(broker, 0)?;
    is_stopped(broker)?;
    let time = times[3].to_string();
    cluster.admin(&[
        "resetOffsetByTime",
        "-g",
        popper.group,
        "-t",
        "Orders",
        "-s",
        &time,
    ])?;
    receives(broker, 30)?;

    admin(&cluster, &format!("purgeTopic -t Orders -e {time}"))?;
    ledger.require_from(broker, 30)?;
    let is_clear = |it: &serde_json::Value| it["badObjects"] == serde_json::json!([]);
    wait_status(broker, "no bad object", is_clear)?;
    finish(cluster)
}

/// Pulls until the rejection, and returns its text. No pull may return a message or move on.
pub(super) fn require_stopped(broker: &mut Connection, ledger: &Ledger, at: i64) -> Result<String> {
    wait_ok("a rejected pull", WITHIN, STEP, || {
        match ledger.pull(broker, at) {
            Ok(Ok(next)) if next == at => bail!("the pull was empty"),
            Ok(Ok(next)) => Ok(Err(anyhow!("the offsets {at}..{next} were read"))),
            Ok(Err(rejection)) => Ok(rejection.downcast::<calls::Refusal>().map(|it| it.remark)),
            Err(anomaly) => Ok(Err(anomaly)),
        }
    })?
}
