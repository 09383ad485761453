//! Expiry, purges and deleted topics.

use std::time::Duration;

use anyhow::{Result, ensure};
use raftmq_tests::archive::retain;
use raftmq_tests::calls::{self, response};
use raftmq_tests::record;
use raftmq_tests::wait::{pause, wait_ok};
use raftmq_tests::wire::{Connection, Request};

use super::ledger::{GROUP, Ledger};
use super::{admin, evict, finish, objects, options, start, wait_packs};
use crate::traffic::{STEP, WITHIN};

const QUERY_MESSAGE: i32 = 12;
const VIEW_MESSAGE_BY_ID: i32 = 33;

/// Three topics expire independently, and nothing stays in the bucket.
pub(super) fn by_topic() -> Result<()> {
    let (s3, cluster, mut broker) = start(options(3).with("tieredStoreFileReservedTime", "10"))?;
    let broker = &mut broker;
    let mut short = Ledger::create(broker, "Short", Some("1"))?;
    let mut default = Ledger::create(broker, "Default", None)?;
    let mut long = Ledger::create(broker, "Long", Some("30d"))?;
    for _ in 0..2 {
        for ledger in [&mut short, &mut default, &mut long] {
            ledger.send(broker, 100)?;
            // The next messages get a later store time.
            pause(Duration::from_millis(3));
            ledger.send(broker, 100)?;
        }
        evict(broker)?;
    }
    for ledger in [&short, &default, &long] {
        ledger.require_from(broker, 0)?;
    }
    // Each segment has one pack for `Short`, one for `Long`, and at least one for all other topics.
    let packs = objects(&s3, broker, "pack")?.len();
    ensure!(packs >= 6, "{packs} packs");

    retain(broker, short.topic, 1, "1s")?;
    wait_packs(&s3, broker, packs - 2)?;
    require_removed(broker, &short, short.end())?;
    default.require_from(broker, 0)?;
    admin(
        &cluster,
        "updateBrokerConfig -k tieredStoreFileReservedTime -v 1s",
    )?;
    wait_packs(&s3, broker, 2)?;
    require_removed(broker, &default, default.end())?;
    long.require_from(broker, 0)?;

    // In the middle of a chunk, whose first message is in the cache.
    ensure!(lookups(broker, &long, 299)? == [true; 2]);
    let time = long.time(broker, 300)?;
    admin(&cluster, &format!("purgeTopic -t Long -e {time}"))?;
    require_removed(broker, &long, 300)?;
    ensure!(lookups(broker, &long, 300)? == [true; 2]);
    wait_packs(&s3, broker, 1)?;

    admin(&cluster, "deleteTopic -t Long")?;
    let mut again = Ledger::create(broker, "Long", Some("30d"))?;
    ensure!(lookups(broker, &long, 399)? == [false; 2]);
    again.send(broker, 350)?;
    evict(broker)?;
    again.require_from(broker, 0)?;
    ensure!(lookups(broker, &long, 399)? == [false; 2]);
    wait_packs(&s3, broker, 1)?;
    admin(&cluster, "purgeTopic -t Long")?;
    require_removed(broker, &again, again.end())?;
    wait_packs(&s3, broker, 0)?;
    finish(cluster)
}

/// Requires that exactly the messages below `min` are gone, for pulls and lookups.
fn require_removed(broker: &mut Connection, ledger: &Ledger, min: i64) -> Result<()> {
    ledger.require_from(broker, min)?;
    let pulled = calls::pull(broker, GROUP, ledger.topic, 0, min - 1, Duration::ZERO)?;
    let moved = (pulled.code, pulled.next);
    ensure!(moved == (response::PULL_OFFSET_MOVED, min), "{moved:?}");
    let found = lookups(broker, ledger, min - 1)?;
    ensure!(found == [false; 2], "by key and by ID: {found:?}");
    Ok(())
}

/// Whether a message is found by its key, and by its ID.
fn lookups(broker: &mut Connection, ledger: &Ledger, offset: i64) -> Result<[bool; 2]> {
    let by_key = Request::new(QUERY_MESSAGE)
        .field("topic", ledger.topic)
        .field("key", offset)
        .field("maxNum", 32)
        .field("beginTimestamp", 0)
        .field("endTimestamp", i64::MAX);
    let by_id = Request::new(VIEW_MESSAGE_BY_ID)
        .field("topic", ledger.topic)
        .field("offset", ledger.positions[usize::try_from(offset)?]);
    let mut finds = |request| {
        let reply = wait_ok("a lookup", WITHIN, STEP, || {
            let reply = broker.call(request, WITHIN)?;
            ensure!(!reply.remark.contains("try again"), "{}", reply.remark);
            Ok(reply)
        })?;
        if reply.code == response::SUCCESS {
            ledger.require(offset, &record::parse(&reply.body)?)?;
        }
        anyhow::Ok(reply.code == response::SUCCESS)
    };
    Ok([finds(&by_key)?, finds(&by_id)?])
}
