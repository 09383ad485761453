//! RocketMQ's metrics count everything once per broker group, whichever member clients use.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::later::{self, Half};
use raftmq_tests::ports::free_port;
use raftmq_tests::wait::wait_ok;
use raftmq_tests::wire::Connection;
use raftmq_tests::{calls, pop};

use crate::metrics::{get, require_described};

const TOPIC: &str = "Orders";
const PATIENCE: Duration = Duration::from_secs(20);
const HOUR: Duration = Duration::from_secs(3600);

/// A metric without `rocketmq_`, labels without quotes, and the sum of the matching series.
type Expected<'a> = (&'a str, &'a str, u32);

struct Scraped {
    cluster: Cluster,
    ports: Vec<u16>,
}

impl Scraped {
    fn start(options: Options) -> Result<Scraped> {
        let options = options
            .with("metricsExporterType", "PROM")
            .with("metricsPromExporterHost", "127.0.0.1");
        let mut cluster = Cluster::prepare(options)?;
        let mut ports = Vec::new();
        for member in &cluster.members {
            let port = free_port()?;
            let mut config = OpenOptions::new().append(true).open(&member.conf)?;
            writeln!(config, "metricsPromExporterPort={port}")?;
            ports.push(port);
        }
        cluster.launch()?;
        Ok(Scraped { cluster, ports })
    }

    fn connect(&self, member: usize) -> Result<Connection> {
        Connection::open(&self.cluster.members[member].address())
    }

    /// The series of all members, with their values.
    fn samples(&self) -> Result<Vec<(String, f64)>> {
        let mut samples = Vec::new();
        for port in &self.ports {
            let (_, text) = get(*port, "/metrics")?;
            for line in text.lines().filter(|line| !line.starts_with('#')) {
                let (series, value) = line.rsplit_once(' ').with_context(|| line.to_owned())?;
                samples.push((series.replace('"', ""), value.parse()?));
            }
        }
        Ok(samples)
    }

    fn wait_sums(&self, expected: &[Expected<'_>]) -> Result<()> {
        wait_ok("the metrics", PATIENCE, Duration::from_millis(100), || {
            let samples = self.samples()?;
            for (name, labels, sum) in expected {
                let found = select(&samples, &format!("rocketmq_{name}"), labels);
                let is_right = !found.is_empty() && found.iter().sum::<f64>() == f64::from(*sum);
                ensure!(is_right, "{name}{{{labels}}} is {found:?}, not {sum}");
            }
            Ok(())
        })
    }
}

fn select(samples: &[(String, f64)], name: &str, labels: &str) -> Vec<f64> {
    let matching = samples.iter().filter(|(series, _)| {
        let parts: Vec<_> = series.split(['{', ',', '}']).collect();
        parts[0] == name && labels.split(',').all(|label| parts.contains(&label))
    });
    matching.map(|(_, value)| *value).collect()
}

/// Produces one of each event, in a topic of its own for POP.
fn work(connection: &mut Connection, pop_topic: &str) -> Result<()> {
    let mut send = |request| calls::send(connection, &request);
    let failing = send(calls::send_request(TOPIC, 0, "", b"fails"))?;
    send(calls::batch_request(TOPIC, 0, [("", "a"), ("", "b")]))?;
    for (property, value) in [
        ("__SHARDINGKEY", "a"),
        ("DELAY", "1"),
        ("TIMER_DELAY_MS", "200"),
        ("TIMER_DELAY_SEC", "3000"),
    ] {
        let properties = later::properties(&[(property, value)]);
        send(calls::send_request_v1(TOPIC, 1, &properties, b"typed"))?;
    }
    // An orderly consumer gives a message up.
    let origin = later::properties(&[("RETRY_TOPIC", TOPIC)]);
    let retry = calls::send_request(&later::retry_topic("pulling"), 0, &origin, b"given up");
    send(retry.with("j", 99))?;
    for body in [b"acked", b"stays"] {
        send(calls::send_request(pop_topic, 0, "", body))?;
    }
    for end in [later::COMMIT, later::ROLLBACK, later::UNKNOWN] {
        let half = later::half_request("shop", TOPIC, 1, "", b"half");
        let half = Half::of(&calls::send(connection, &half)?)?;
        calls::call(connection, &later::end_request("shop", half, end))?;
    }
    let pulled = calls::pull(
        connection,
        "pulling",
        TOPIC,
        0,
        failing.offset,
        Duration::ZERO,
    )?;
    ensure!(pulled.records()?.len() == 3, "{pulled:?}");
    calls::update_offset(connection, "pulling", TOPIC, 0, failing.offset + 1)?;
    let position = failing.ids[0].physical_offset;
    calls::call(
        connection,
        &later::give_back_request("pulling", position, -1, 16),
    )?;

    let subscription = pop::Subscription {
        group: "popping",
        topic: pop_topic,
    };
    let popped = pop::popped(connection.call(&subscription.pop(HOUR, Duration::ZERO), PATIENCE)?)?;
    ensure!(popped.len() == 2, "{popped:?}");
    calls::call(connection, &subscription.ack(&popped[0].handle))?;
    calls::send(connection, &calls::send_request(pop_topic, 0, "", b"ready"))?;
    Ok(())
}

/// What `rounds` calls of [`work`] amount to.
fn expected(rounds: u32) -> Vec<Expected<'static>> {
    let pulling = "consumer_group=pulling,topic=Orders";
    let popping = "consumer_group=popping,is_retry=false";
    let per_round = [
        ("messages_in_total", "topic=Orders,message_type=normal", 3),
        ("messages_in_total", "topic=Orders,message_type=fifo", 1),
        ("messages_in_total", "topic=Orders,message_type=delay", 1),
        ("messages_in_total", "is_system=true,message_type=delay", 3),
        ("messages_in_total", "message_type=transaction", 3),
        ("message_size_bucket", "topic=Orders,le=1024.0", 4),
        ("messages_out_total", pulling, 3),
        ("messages_out_total", popping, 2),
        ("send_to_dlq_messages_total", pulling, 2),
        ("commit_messages_total", "topic=Orders", 1),
        ("rollback_messages_total", "topic=Orders", 1),
        ("half_messages", "topic=Orders", 1),
        ("timer_enqueue_total", "topic=Orders", 2),
        ("timer_dequeue_total", "topic=Orders", 1),
        ("timing_messages", "topic=Orders", 1),
        ("timer_message_snapshot", "timer_bound_s=3600", 1),
        ("consumer_lag_messages", popping, 2),
        ("consumer_inflight_messages", popping, 1),
        ("consumer_ready_messages", popping, 1),
        (
            "rpc_latency_milliseconds_count",
            "request_code=end_transaction",
            3,
        ),
    ];
    let constant = [
        ("consumer_lag_messages", pulling, 2),
        ("consumer_inflight_messages", pulling, 2),
        ("consumer_ready_messages", pulling, 0),
        (
            "consumer_connections",
            "consumer_group=pulling,consume_mode=push",
            1,
        ),
        ("producer_connections", "protocol_type=remoting", 3),
        (
            "broker_permission",
            "node_id=RaftNode00,node_type=broker,zone=a",
            6,
        ),
    ];
    let per_round = per_round.map(|(name, labels, count)| (name, labels, count * rounds));
    per_round.into_iter().chain(constant).collect()
}

#[test]
fn forwarding_and_a_leader_change_count_nothing_twice() -> Result<()> {
    let options = Options::default()
        .with("metricsLabel", "zone:a")
        .with("messageDelayLevel", "1s")
        .with("transactionTimeOut", "3600000");
    let mut group = Scraped::start(options)?;
    let first = group.cluster.wait_leader()?;
    for topic in [TOPIC, "Popped1", "Popped2"] {
        group.cluster.create_topic(topic, 2)?;
    }
    // The consumer registers with all members, and each producer with one.
    let mut connections = Vec::new();
    for member in 0..3 {
        let mut connection = group.connect(member)?;
        let consumer = calls::heartbeat_request("consumer", "pulling", TOPIC);
        calls::call(&mut connection, &consumer)?;
        let producer = later::producer_heartbeat(&format!("producer-{member}"), "others");
        calls::call(&mut connection, &producer)?;
        connections.push(connection);
    }
    work(&mut connections[(first + 1) % 3], "Popped1")?;
    group.wait_sums(&expected(1))?;

    let second = (first + 2) % 3;
    group.cluster.transfer_leader(second)?;
    group.cluster.wait_other_leader(first)?;
    work(&mut connections[second], "Popped2")?;
    group.wait_sums(&expected(2))?;

    let samples = group.samples()?;
    let name = "raftmq_dead_letter_age_seconds";
    let ages = select(&samples, name, "consumer_group=pulling");
    ensure!(ages.len() == 3, "each member should have {name}: {ages:?}");
    require_described(&samples.into_iter().collect())?;
    group.cluster.passed()
}

#[test]
fn the_cardinality_limit_and_the_switches_take_effect() -> Result<()> {
    let options = Options::single()
        .with("metricsOtelCardinalityLimit", "3")
        .with("enableRemotingMetrics", "false");
    let mut group = Scraped::start(options)?;
    let mut connection = group.connect(0)?;
    calls::call(&mut connection, &calls::group_request("idle", 16))?;
    let any = "node_type=broker";
    let before = select(&group.samples()?, "rocketmq_messages_in_total", any);
    for topic in ["A", "B", "C", "D", "E"] {
        calls::create_topic(&mut connection, topic, 1)?;
        calls::update_offset(&mut connection, "idle", topic, 0, 0)?;
        calls::send(&mut connection, &calls::send_request(topic, 0, "", b"x"))?;
    }
    group.wait_sums(&[
        ("consumer_lag_messages", any, 5),
        ("consumer_lag_messages", "otel_metric_overflow=true", 2),
    ])?;
    let samples = group.samples()?;
    let after = select(&samples, "rocketmq_messages_in_total", any);
    let added = after.iter().sum::<f64>() - before.iter().sum::<f64>();
    ensure!(
        after.len() == 4 && added == 5.0,
        "{before:?}, then {after:?}"
    );
    let rpcs = select(&samples, "rocketmq_rpc_latency_milliseconds_count", any);
    ensure!(rpcs.is_empty(), "enableRemotingMetrics has no effect");
    group.cluster.passed()
}
