//! A store of format 5 opens intact, with its POP state, timers, transaction, users and policy.
//!
//! These contents age, so the members' clocks start at the time at which the store was stopped.

use std::io::Write as _;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_tests::binaries::Binaries;
use raftmq_tests::calls::{self, response};
use raftmq_tests::chaos::clocks::{self, DAY_MS, YEAR_MS};
use raftmq_tests::clock::wall_ms;
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::later::{self, Half};
use raftmq_tests::pending::wait_check;
use raftmq_tests::pop::{self, Subscription};
use raftmq_tests::wait::wait_ok;
use raftmq_tests::wire::{Connection, Request};
use serde_json::{Value, json};

use crate::earlier;
use crate::format_2::{require_orders_and_bulk, wait_bodies};
use crate::store::{prepare, require_counts, require_queue, verify};

const WITHIN: Duration = Duration::from_secs(30);
const STEP: Duration = Duration::from_millis(50);
const MINUTE_MS: i64 = 60_000;

const STOPPED_AT_MS: i64 = 1_798_332_158_000;
const RAFT_PORTS: [u16; 3] = [22_041, 22_042, 22_043];
const RECORDS: u64 = 407;
const TOPICS: usize = 20;
const GROUPS: usize = 10;
const OPEN: Half = Half {
    queue_offset: 0,
    physical_offset: 4_924_247,
};
const WORKERS: Subscription<'_> = Subscription {
    group: "workers",
    topic: "Jobs",
};
/// The receipt handle of `job 5`.
const HANDLE: &str = "5 1798332155082 600000 0 0 RaftNode00 0 5";
const ACK_MESSAGE: i32 = 200_051;

#[test]
fn a_store_of_format_5_opens_intact() -> Result<()> {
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
    let (mut cluster, reports) = prepare(&earlier::store(5), RAFT_PORTS, RECORDS, options)?;
    require_rows(&reports)?;
    let stopped = STOPPED_AT_MS - wall_ms();
    for member in 0..cluster.members.len() {
        cluster.library()?.set_clock(member, stopped)?;
    }
    cluster.launch()?;
    require_metadata(&mut cluster)?;
    require_messages(&cluster)?;

    // Once more from what the current version has persisted.
    stop_all(&mut cluster)?;
    require_rows(&verify(&cluster)?)?;
    cluster.start_all()?;
    cluster.wait_serving()?;
    require_metadata(&mut cluster)?;

    commit_transaction(&cluster)?;
    finish_jobs(&mut cluster)?;
    advance(&cluster, YEAR_MS - DAY_MS)?;
    wait_bodies(&cluster, "Far", &[])?;
    advance(&cluster, YEAR_MS)?;
    wait_bodies(&cluster, "Far", &["far 0", "far 1", "far 2"])?;
    require_kept(&cluster)?;

    enforce_access_control(&mut cluster)?;
    cluster.require_running()?;
    cluster.passed()
}

fn stop_all(cluster: &mut Cluster) -> Result<()> {
    (0..cluster.members.len()).try_for_each(|member| cluster.terminate(member, WITHIN))
}

fn advance(cluster: &Cluster, since_stop_ms: i64) -> Result<()> {
    clocks::set_all(cluster, STOPPED_AT_MS + since_stop_ms - wall_ms())
}

fn require_rows(reports: &[Value]) -> Result<()> {
    for report in reports {
        let tables = ["timers", "transactions", "popOpen", "users", "policies"];
        let rows = tables.map(|table| report["rows"][table].as_u64());
        ensure!(rows == [3, 1, 1, 2, 1].map(Some), "{report}");
    }
    Ok(())
}

fn require_metadata(cluster: &mut Cluster) -> Result<()> {
    let leader = &mut require_counts(cluster, TOPICS, GROUPS)?;
    for (queue, offset) in (0..).zip([25, 50, 75]) {
        let found = calls::query_offset(leader, "orders_group", "Orders", queue)?;
        ensure!(found == Some(offset), "queue {queue}: {found:?}");
    }
    for (topic, attributes) in [
        ("Steps", json!({"message.type": "FIFO"})),
        ("Kept", json!({"reserve.time": "1"})),
    ] {
        let request = calls::topic_settings_request(topic);
        let found = calls::settings(leader, &request, response::TOPIC_NOT_EXIST)?;
        let found = found.with_context(|| format!("{topic} is gone"))?;
        ensure!(found["attributes"] == attributes, "{found}");
    }
    Ok(())
}

fn require_messages(cluster: &Cluster) -> Result<()> {
    require_orders_and_bulk(cluster, 100)?;
    for address in cluster.addresses() {
        require_queue(&address, "Steps", 0, 3, &|record| {
            record.body == format!("step {}", record.queue_offset).as_bytes()
                && record.property("__SHARDINGKEY") == Some("k")
        })?;
        require_queue(&address, "Jobs", 0, 10, &|record| {
            record.body == format!("job {}", record.queue_offset).as_bytes()
        })?;
    }
    require_kept(cluster)?;
    wait_bodies(cluster, "Far", &[])?;
    wait_bodies(cluster, "Tx", &[])
}

/// The release ignored `reserve.time`, so the attribute must not expire what it has stored.
fn require_kept(cluster: &Cluster) -> Result<()> {
    cluster.addresses().iter().try_for_each(|address| {
        require_queue(address, "Kept", 0, 10, &|record| {
            record.body == format!("kept {}", record.queue_offset).as_bytes()
        })
    })
}

fn commit_transaction(cluster: &Cluster) -> Result<()> {
    let address = cluster.members[0].address();
    let checked = wait_check(&address, "tx_producer", &"C".repeat(32))?;
    ensure!(checked == OPEN, "the check names {checked:?}");
    let commit = later::end_request("tx_producer", OPEN, later::COMMIT);
    calls::call(&mut Connection::open(&address)?, &commit)?;
    wait_bodies(cluster, "Tx", &["open"])
}

/// Jobs 0, 2 and 4 are acknowledged, and 1, 3 and 5 are invisible for ten minutes.
fn finish_jobs(cluster: &mut Cluster) -> Result<()> {
    let connection = &mut Connection::open(&cluster.members[0].address())?;
    let ack = Request::new(ACK_MESSAGE)
        .field("consumerGroup", WORKERS.group)
        .field("topic", WORKERS.topic)
        .field("queueId", 0)
        .field("offset", 5)
        .field("extraInfo", HANDLE);
    require_pop(connection, &[(6, 0), (7, 0), (8, 0), (9, 0)])?;
    calls::call(connection, &ack).context("acknowledge with the stored handle")?;
    advance(cluster, 10 * MINUTE_MS)?;
    // A leader measures invisible times on its monotonic clock, so the jump takes effect in a new
    // term. Only this leader is known to have seen the jump by now.
    let leader = cluster.wait_leader()?;
    for next in [(leader + 1) % cluster.members.len(), leader] {
        wait_ok("a transfer", WITHIN, STEP, || cluster.transfer_leader(next))?;
    }
    require_pop(connection, &[(1, 1), (3, 1)])
}

/// The next pop returns exactly these jobs, each with its number of earlier deliveries.
fn require_pop(connection: &mut Connection, expected: &[(i64, i32)]) -> Result<()> {
    let request = WORKERS.pop(Duration::from_secs(3600), Duration::ZERO);
    let popped = wait_ok("jobs", WITHIN, STEP, || {
        let popped = pop::popped(connection.call(&request, calls::PATIENCE)?)?;
        ensure!(!popped.is_empty(), "none is visible");
        Ok(popped)
    })?;
    let jobs = popped.iter().map(|it| (it.handle.offset, it.attempt));
    let mut jobs: Vec<_> = jobs.collect();
    jobs.sort_unstable();
    ensure!(jobs == expected, "{popped:?}");
    Ok(())
}

/// Restarts the members with access control: passwords, user types and the policy apply.
fn enforce_access_control(cluster: &mut Cluster) -> Result<()> {
    stop_all(cluster)?;
    for member in &cluster.members {
        let mut config = std::fs::File::options().append(true).open(&member.conf)?;
        writeln!(config, "authorizationEnabled=true")?;
    }
    cluster.start_all()?;
    let admin = |user: &str, password_of: &str, line: &str| {
        let output = Command::new(&Binaries::locate()?.admin)
            .args(line.split(' '))
            .env("NAMESRV_ADDR", cluster.nameserver_addresses())
            .env("RAFTMQ_ACCESS_KEY", user)
            .env("RAFTMQ_SECRET_KEY", format!("made-up-{password_of}"))
            .output()?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{errors}");
        Ok(())
    };
    let (order, list) = ("sendMessage -t Orders -p x", "listUser -c RaftCluster");
    for (user, line) in [("shop", order), ("operator", list)] {
        wait_ok(line, WITHIN, STEP, || admin(user, user, line))?;
    }
    for (password_of, line) in [
        ("operator", order),
        ("shop", "sendMessage -t Jobs -p x"),
        ("shop", list),
    ] {
        let rejection = admin("shop", password_of, line).err();
        let rejection = rejection.with_context(|| format!("shop may {line}"))?;
        ensure!(rejection.to_string().contains("CODE: 16"), rejection);
    }
    Ok(())
}
