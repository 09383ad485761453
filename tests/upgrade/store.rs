//! A store that an earlier version wrote opens in the current one with everything in it.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_tests::binaries::Binaries;
use raftmq_tests::calls::{self, response};
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::record::Record;
use raftmq_tests::wait::wait_ok;
use raftmq_tests::wire::{Connection, Request};
use serde_json::Value;

use crate::earlier;

const WITHIN: Duration = Duration::from_secs(30);
const STEP: Duration = Duration::from_millis(50);
/// How long a pull waits for a message that should be there.
const HOLD: Duration = Duration::from_secs(5);

/// Where the members of the store's group listen for each other, as their log has it.
const RAFT_PORTS: [u16; 3] = [28_041, 28_042, 28_043];

const ORDERS: &str = "Orders";
/// Messages in each queue of [`ORDERS`].
const ORDERS_EACH: i64 = 1_000;
const BENCH: &str = "Bench";
const ORDERS_GROUP: &str = "orders_group";
/// Where [`ORDERS_GROUP`] is in the queues of [`ORDERS`].
const SAVED: [i64; 3] = [672, 791, 576];
/// All messages of the store, those of the deleted topic included.
const RECORDS: u64 = 8_100;
/// Number of topics, with those that the broker creates by itself. If a later version creates more, this number has to grow.
const TOPICS: usize = 17;
/// Number of consumer groups, counted like [`TOPICS`].
const GROUPS: usize = 9;

/// `GET_ALL_SUBSCRIPTIONGROUP_CONFIG`.
const ALL_GROUPS: i32 = 201;

/// The three members' stores of format 1 are opened, read through each member, written to, and opened once more. Then the
/// store's consumer group goes on where it was.
#[test]
fn a_store_of_format_1_opens_whole() -> Result<()> {
    let archive = earlier::store(1);
    let (mut cluster, _) = prepare(&archive, RAFT_PORTS, RECORDS, Options::default())?;
    cluster.launch()?;
    require_registers(&mut cluster)?;
    require_messages(&cluster, ORDERS_EACH)?;
    send_to_all(&cluster)?;
    require_messages(&cluster, ORDERS_EACH + 1)?;

    for member in 0..cluster.members.len() {
        cluster.terminate(member, WITHIN)?;
    }
    verify(&cluster)?;
    cluster.start_all()?;
    cluster.wait_serving()?;
    require_registers(&mut cluster)?;
    require_messages(&cluster, ORDERS_EACH + 1)?;
    consume_rest(&cluster)?;
    cluster.require_running()?;
    cluster.passed()
}

/// Prepares a group with the stores of an archive, each of which must hold so many records.
/// Also returns the reports of `storetool verify`.
pub(crate) fn prepare(
    archive: &Path,
    ports: [u16; 3],
    records: u64,
    options: Options,
) -> Result<(Cluster, Vec<Value>)> {
    // The members connect to each other at the addresses in their log. The test holds these ports until the members start,
    // so that neither another program nor another process of this test gets them.
    let held = wait_ok("the ports of the store's members", WITHIN, STEP, || {
        let mut held = Vec::new();
        for port in ports {
            let place = ("127.0.0.1", port);
            held.push(TcpListener::bind(place).with_context(|| format!("hold port {port}"))?);
        }
        Ok(held)
    })?;
    let options = Options {
        segment_bytes: 4 << 20,
        ..options
    };
    let options = options
        .with("maxMessageSize", "65536")
        .with("fileReservedTime", "876000")
        .with("slaveReadEnable", "true");
    let mut cluster = Cluster::prepare(options)?;
    for (member, port) in cluster.members.iter_mut().zip(ports) {
        member.raft_port = port;
    }
    cluster.write_confs()?;
    earlier::put_store(archive, &cluster)?;
    let reports = verify(&cluster)?;
    for report in &reports {
        ensure!(report["records"] == records, "storetool finds {report}");
    }
    drop(held);
    Ok((cluster, reports))
}

/// Has `storetool` check each member's store, in which it must find nothing wrong; returns its
/// reports.
pub(crate) fn verify(cluster: &Cluster) -> Result<Vec<Value>> {
    let storetool = Binaries::locate()?.program("storetool")?;
    let mut reports = Vec::new();
    for member in &cluster.members {
        let mut command = Command::new(&storetool);
        command.arg("verify").arg(&member.store).arg("--json");
        let output = command.output().context("run storetool")?;
        let said = String::from_utf8_lossy(&output.stdout);
        let complaint = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{said} {complaint}");
        reports.push(serde_json::from_str(&said).context("the JSON of storetool")?);
    }
    Ok(reports)
}

/// Requires so many topics and consumer groups; returns a connection to the leader.
pub(crate) fn require_counts(
    cluster: &mut Cluster,
    topic_count: usize,
    group_count: usize,
) -> Result<Connection> {
    let topics = cluster.admin(&["topicList"])?;
    ensure!(topics.lines().count() == topic_count, "topics: {topics}");
    let leader = cluster.wait_leader()?;
    let mut connection = Connection::open(&cluster.members[leader].address())?;
    let reply = calls::call(&mut connection, &Request::new(ALL_GROUPS))?;
    let groups: Value = serde_json::from_slice(&reply.body).context("the groups")?;
    let count = groups["subscriptionGroupTable"]
        .as_object()
        .map(|all| all.len());
    ensure!(count == Some(group_count), "groups: {groups}");
    Ok(connection)
}

/// Topics, groups and offsets are as they were.
fn require_registers(cluster: &mut Cluster) -> Result<()> {
    let mut connection = require_counts(cluster, TOPICS, GROUPS)?;
    ensure!(!calls::has_topic(&mut connection, "Gone")?, "Gone is back");
    let audit = calls::topic_settings_request("Audit_2024");
    let audit = calls::settings(&mut connection, &audit, response::TOPIC_NOT_EXIST)?;
    let audit = audit.context("Audit_2024 is gone")?;
    ensure!(audit["perm"] == 4 && audit["readQueueNums"] == 1, "{audit}");
    ensure!(calls::max_offset(&mut connection, "Audit_2024", 0)? == 0);
    // Clients know from the route that they must not send.
    let route = cluster.admin(&["topicRoute", "-t", "Audit_2024"])?;
    ensure!(route.contains("\"perm\":4"), "{route}");
    for (queue, offset) in (0..).zip(SAVED) {
        let saved = calls::query_offset(&mut connection, ORDERS_GROUP, ORDERS, queue)?;
        ensure!(
            saved == Some(offset),
            "queue {queue}: {saved:?}, not {offset}"
        );
    }
    Ok(())
}

/// Every message is there, whichever member is asked.
fn require_messages(cluster: &Cluster, orders_each: i64) -> Result<()> {
    for member in &cluster.members {
        let address = member.address();
        for queue in 0..3 {
            let intact =
                |record: &Record<'_>| record.body == order(queue, record.queue_offset).as_bytes();
            require_queue(&address, ORDERS, queue, orders_each, &intact)?;
        }
        for queue in 0..4 {
            require_queue(&address, BENCH, queue, 1_250, &|record| {
                record.body == bench_body()
            })?;
        }
    }
    Ok(())
}

/// The text of a message of [`ORDERS`]: they were sent to its three queues in turn.
fn order(queue: i32, offset: i64) -> String {
    format!("Hello RocketMQ {}", offset * 3 + i64::from(queue))
}

/// What `benchmark producer` sends: letters in steps of seven.
fn bench_body() -> Vec<u8> {
    (0..600_u32)
        .map(|at| b'a' + u8::try_from(at * 7 % 26).expect("below 26"))
        .collect()
}

/// A queue holds messages from offset 0 on, so many, each as it was sent.
pub(crate) fn require_queue(
    address: &str,
    topic: &str,
    queue: i32,
    count: i64,
    intact: &dyn Fn(&Record<'_>) -> bool,
) -> Result<()> {
    let mut connection = Connection::open(address)?;
    let min = calls::min_offset(&mut connection, topic, queue)?;
    let max = calls::max_offset(&mut connection, topic, queue)?;
    ensure!(
        (min, max) == (0, count),
        "{topic} queue {queue} at {address} has offsets {min} to {max}, not 0 to {count}"
    );
    let mut at = 0;
    while at < count {
        let pulled = calls::pull(&mut connection, ORDERS_GROUP, topic, queue, at, HOLD)?;
        let records = pulled.records()?;
        ensure!(
            !records.is_empty(),
            "{topic} queue {queue} ends at {at} at {address}: code {}",
            pulled.code
        );
        for record in records {
            let right = record.queue_offset == at && intact(&record);
            ensure!(
                right && record.body_intact,
                "{topic} queue {queue} has at {at} at {address}: {record:?}"
            );
            at += 1;
        }
    }
    Ok(())
}

/// Sends the next message of each queue of [`ORDERS`], each through another member.
fn send_to_all(cluster: &Cluster) -> Result<()> {
    for (queue, member) in (0..).zip(&cluster.members) {
        let mut connection = Connection::open(&member.address())?;
        let body = order(queue, ORDERS_EACH);
        let send = calls::send_request(ORDERS, queue, "", body.as_bytes());
        let sent = calls::send(&mut connection, &send)?;
        ensure!(sent.offset == ORDERS_EACH, "queue {queue}: {sent:?}");
    }
    Ok(())
}

/// A consumer that joins the store's group is given what the group has not had, and nothing before.
fn consume_rest(cluster: &Cluster) -> Result<()> {
    let rest: i64 = SAVED.iter().map(|saved| ORDERS_EACH + 1 - saved).sum();
    let count = rest.to_string();
    let quickstart = Binaries::locate()?.program("quickstart")?;
    let words = ["consumer", "-t", ORDERS, "-g", ORDERS_GROUP, "-c", &count];
    let said = cluster.tool(&quickstart, &words)?;
    let number = |text: &str, name: &str| -> Option<usize> {
        let (_, value) = text.split_once(name)?;
        value.split(',').next()?.parse().ok()
    };
    // A message may be given to a consumer more than once.
    let mut had = BTreeSet::new();
    for message in said.split("MessageExt [").skip(1) {
        let queue = number(message, "queueId=").context("no queue")?;
        let offset = number(message, "queueOffset=").context("no offset")?;
        let saved = usize::try_from(SAVED[queue])?;
        ensure!(offset >= saved, "queue {queue}: consumed from {offset} on");
        had.insert((queue, offset));
    }
    let had = had.len();
    ensure!(
        i64::try_from(had)? == rest,
        "consumed {had} messages, {rest} were left"
    );
    Ok(())
}
