//! A store of format 2 opens intact, with its timers, retries, transaction, offset reset and lock.
//!
//! These contents age, so the members' clocks start at the time at which the store was stopped.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_tests::calls::{self, request, response};
use raftmq_tests::chaos::clocks::{self, DAY_MS, YEAR_MS};
use raftmq_tests::chaos::liveness::require_trimmed;
use raftmq_tests::clock::wall_ms;
use raftmq_tests::cluster::{Cluster, GROUP, Options};
use raftmq_tests::later::{self, Half};
use raftmq_tests::pending::wait_check;
use raftmq_tests::wait::wait_ok;
use raftmq_tests::wire::{Connection, Request};
use serde_json::{Value, json};

use crate::earlier;
use crate::store::{prepare, require_counts, require_queue, verify};

const WITHIN: Duration = Duration::from_secs(30);
const STEP: Duration = Duration::from_millis(50);
const MINUTE_MS: i64 = 60_000;

const STOPPED_AT_MS: i64 = 1_798_161_961_000;
const RAFT_PORTS: [u16; 3] = [23_041, 23_042, 23_043];
const RECORDS: u64 = 1_007;
const TOPICS: usize = 23;
const GROUPS: usize = 13;
const RETRIES: &str = "%RETRY%retry_group";
/// The open transaction. All timers are in the same segment.
const OPEN: Half = Half {
    queue_offset: 2,
    physical_offset: 5_104_775,
};
const LOCK_BATCH_MQ: i32 = 41;

#[test]
fn a_store_of_format_2_opens_intact() -> Result<()> {
    let archive = earlier::store(2);
    let options = Options {
        faulty: true,
        ..Options::default()
    };
    let options = options
        .prompt_retention()
        .with("shutdownForwardMs", "0")
        .with("transactionTimeOut", "1000")
        .with("transactionCheckInterval", "500")
        .with("transactionCheckMax", "1000");
    let (mut cluster, reports) = prepare(&archive, RAFT_PORTS, RECORDS, options)?;
    require_rows(&reports)?;
    let stopped = STOPPED_AT_MS - wall_ms();
    for member in 0..cluster.members.len() {
        cluster.library()?.set_clock(member, stopped)?;
    }
    cluster.launch()?;
    require_metadata(&mut cluster)?;
    require_messages(&cluster)?;

    // Once more from what the current version has persisted, now with the default retention time.
    for member in 0..cluster.members.len() {
        cluster.terminate(member, WITHIN)?;
    }
    require_rows(&verify(&cluster)?)?;
    // Removing the key alone would keep the longer time.
    cluster.remove_key("fileReservedTime")?;
    cluster.add_key("fileReservedTime", "72")?;
    cluster.start_all()?;
    cluster.wait_serving()?;
    require_metadata(&mut cluster)?;
    require_messages(&cluster)?;

    follow_reset(&mut cluster)?;
    commit_transaction(&cluster)?;
    deliver_timers(&cluster)?;
    cluster.require_running()?;
    cluster.passed()
}

fn require_rows(reports: &[Value]) -> Result<()> {
    for report in reports {
        let rows = ["timers", "transactions", "resets"].map(|table| report["rows"][table].as_u64());
        ensure!(rows == [8, 1, 1].map(Some), "{report}");
    }
    Ok(())
}

fn require_metadata(cluster: &mut Cluster) -> Result<()> {
    let leader = &mut require_counts(cluster, TOPICS, GROUPS)?;
    ensure!(!lock(leader, "rival@1")?, "the lock is lost");
    ensure!(lock(leader, "owner@1")?, "the lock has another owner");
    ensure!(!calls::has_topic(leader, "Gone")?, "Gone is back");
    for (group, queue, offset) in [
        ("orders_group", 0, 100),
        ("orders_group", 1, 200),
        ("orders_group", 2, 300),
        ("reset_group", 0, 40),
    ] {
        let found = calls::query_offset(leader, group, "Orders", queue)?;
        ensure!(found == Some(offset), "{group}, queue {queue}: {found:?}");
    }
    let tuned = Request::new(request::GET_SUBSCRIPTIONGROUP_CONFIG).field("group", "tuned_group");
    let tuned: Value = serde_json::from_slice(&calls::call(leader, &tuned)?.body)?;
    ensure!(
        tuned["retryMaxTimes"] == 5
            && tuned["retryQueueNums"] == 2
            && tuned["consumeBroadcastEnable"] == false,
        "{tuned}"
    );
    Ok(())
}

/// Whether the client gets the lock on queue 1 of `Orders`.
fn lock(connection: &mut Connection, client: &str) -> Result<bool> {
    let body = json!({
        "clientId": client,
        "consumerGroup": "ordered_group",
        "mqSet": [{"topic": "Orders", "brokerName": GROUP, "queueId": 1}],
    });
    let request = Request::new(LOCK_BATCH_MQ).body(body.to_string());
    let body: Value = serde_json::from_slice(&calls::call(connection, &request)?.body)?;
    let granted = body["lockOKMQSet"].as_array().context("no lockOKMQSet")?;
    Ok(!granted.is_empty())
}

/// `Orders` has `count` messages in each queue, and its key index finds the last one.
pub(crate) fn require_orders_and_bulk(cluster: &Cluster, count: i64) -> Result<()> {
    for address in cluster.addresses() {
        for queue in 0..3 {
            require_queue(&address, "Orders", queue, count, &|record| {
                let number = record.queue_offset * 3 + i64::from(queue);
                record.body == format!("order {number}").as_bytes()
                    && record.property("TAGS") == Some("TagA")
                    && record.property("KEYS") == Some(&format!("key{number}"))
            })?;
        }
        require_queue(&address, "Bulk", 0, 80, &|record| {
            u8::try_from(record.queue_offset).is_ok_and(|byte| record.body == vec![byte; 60_000])
        })?;
    }
    let (key, offset) = (format!("key{}", count * 3 - 1), (count - 1).to_string());
    let found = cluster.admin(&["queryMsgByKey", "-t", "Orders", "-k", &key])?;
    ensure!(
        found.split_whitespace().any(|word| word == offset),
        "{key}: {found}"
    );
    Ok(())
}

fn require_messages(cluster: &Cluster) -> Result<()> {
    require_orders_and_bulk(cluster, 300)?;
    wait_bodies(cluster, "Soon", &["delivered"])?;
    wait_bodies(cluster, "Far", &[])?;
    wait_bodies(cluster, "Tx", &["committed"])?;
    wait_bodies(cluster, RETRIES, &["order 0"])?;
    wait_bodies(cluster, "%DLQ%retry_group", &["order 6"])
}

/// Waits until queue 0 of a topic holds exactly these messages on every member.
pub(crate) fn wait_bodies(cluster: &Cluster, topic: &str, bodies: &[&str]) -> Result<()> {
    let count = i64::try_from(bodies.len())?;
    cluster.addresses().iter().try_for_each(|address| {
        wait_ok(&format!("{bodies:?} in {topic}"), WITHIN, STEP, || {
            require_queue(address, topic, 0, count, &|record| {
                let expected = usize::try_from(record.queue_offset)
                    .ok()
                    .and_then(|at| bodies.get(at));
                expected.is_some_and(|body| record.body == body.as_bytes())
            })
        })
    })
}

/// The reset is still open: a consumer at the old offset is redirected.
fn follow_reset(cluster: &mut Cluster) -> Result<()> {
    let leader = cluster.wait_leader()?;
    let leader = &mut Connection::open(&cluster.members[leader].address())?;
    let pulled = calls::pull(leader, "reset_group", "Orders", 0, 250, Duration::ZERO)?;
    let redirect = (pulled.code, pulled.next);
    ensure!(
        redirect == (response::PULL_OFFSET_MOVED, 40),
        "{redirect:?}"
    );
    Ok(())
}

fn commit_transaction(cluster: &Cluster) -> Result<()> {
    let address = cluster.members[0].address();
    let checked = wait_check(&address, "tx_producer", &"C".repeat(32))?;
    ensure!(checked == OPEN, "the check names {checked:?}");
    let commit = later::end_request("tx_producer", OPEN, later::COMMIT);
    calls::call(&mut Connection::open(&address)?, &commit)?;
    wait_bodies(cluster, "Tx", &["committed", "open"])
}

/// Advances the clocks from one due time to the next. The far timers outlive their segment.
fn deliver_timers(cluster: &Cluster) -> Result<()> {
    let advance = |since_stop| clocks::set_all(cluster, STOPPED_AT_MS + since_stop - wall_ms());
    let soon = ["delivered", "level", "soon 0", "soon 1", "soon 2"];
    advance(5 * MINUTE_MS)?;
    wait_bodies(cluster, "Soon", &soon[..2])?;
    wait_bodies(cluster, RETRIES, &["order 0", "order 3"])?;
    advance(6 * MINUTE_MS)?;
    wait_bodies(cluster, "Soon", &soon)?;
    wait_bodies(cluster, "Tx", &["committed", "open"])?;

    // Only a full segment can expire.
    let mut connection = Connection::open(&cluster.members[0].address())?;
    let bulk = calls::send_request("Bulk", 0, "", &vec![0; 60_000]);
    for _ in 0..80 {
        calls::send(&mut connection, &bulk)?;
    }
    advance(YEAR_MS - DAY_MS)?;
    wait_ok("a trim past the far timers", WITHIN, STEP, || {
        require_trimmed(cluster, OPEN.physical_offset.unsigned_abs())
    })?;
    wait_bodies(cluster, "Far", &[])?;
    advance(YEAR_MS)?;
    wait_bodies(cluster, "Far", &["far 0", "far 1", "far 2"])
}
