//! What a group tells of itself stays true while its members die, restart and take turns at leading.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use raftmq_tests::calls;
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::ports::free_port;
use raftmq_tests::wait::wait_ok;
use raftmq_tests::wire::{Connection, Request};
use serde_json::Value;

const VIEW_BROKER_STATS_DATA: i32 = 315;
const TOPIC: &str = "MetricsTopic";
const GROUP: &str = "metrics-group";
const PATIENCE: Duration = Duration::from_secs(20);
const STEP: Duration = Duration::from_millis(50);

/// The figures in a member's last answer, by name and labels.
type Figures = BTreeMap<String, f64>;

/// A group whose members each expose their metrics on a port of their own.
struct MeteredCluster {
    cluster: Cluster,
    ports: Vec<u16>,
    /// The last figures of each member's process.
    last: Vec<Figures>,
}

/// An HTTP answer: its status and its text.
pub(crate) fn get(port: u16, path: &str) -> Result<(u16, String)> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(PATIENCE))?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let (head, text) = answer
        .split_once("\r\n\r\n")
        .context("an answer without an end")?;
    let status = head
        .split(' ')
        .nth(1)
        .context("an answer without a status")?;
    Ok((status.parse()?, text.to_owned()))
}

impl MeteredCluster {
    fn start() -> Result<MeteredCluster> {
        Self::start_with(Options::default())
    }

    fn start_with(options: Options) -> Result<MeteredCluster> {
        let mut cluster = Cluster::prepare(options)?;
        let mut ports = Vec::new();
        for member in &cluster.members {
            let port = free_port()?;
            let mut conf = OpenOptions::new().append(true).open(&member.conf)?;
            writeln!(conf, "metricsPromExporterPort={port}")?;
            ports.push(port);
        }
        cluster.launch()?;
        let last = vec![Figures::new(); ports.len()];
        Ok(MeteredCluster {
            cluster,
            ports,
            last,
        })
    }

    /// The member's current figures. An error if one that may only grow is smaller than in the last answer.
    fn scrape(&mut self, member: usize) -> Result<&Figures> {
        let (status, text) = get(self.ports[member], "/metrics")?;
        ensure!(status == 200, "n{member} answered {status}: {text}");
        let mut figures = Figures::new();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let (name, value) = line.rsplit_once(' ').with_context(|| line.to_owned())?;
            let value = value.parse().with_context(|| line.to_owned())?;
            ensure!(
                figures.insert(name.to_owned(), value).is_none(),
                "twice: {name}"
            );
        }
        for (name, before) in &self.last[member] {
            let base = name.split('{').next().unwrap_or_default();
            let grows = ["_total", "_count", "_sum", "_bucket"]
                .iter()
                .any(|end| base.ends_with(end));
            let now = figures.get(name);
            ensure!(
                !grows || now.is_some_and(|now| now >= before),
                "{name} of n{member} went from {before} to {now:?}"
            );
        }
        self.last[member] = figures;
        Ok(&self.last[member])
    }

    /// A figure of a member that has only the labels given.
    fn figure(&mut self, member: usize, name: &str, labels: &str) -> Result<f64> {
        let comma = if labels.is_empty() { "" } else { "," };
        let full = format!("{name}{{group=\"RaftNode00\"{comma}{labels}}}");
        let figure = self.scrape(member)?.get(&full).copied();
        figure.with_context(|| format!("n{member} tells no {full}"))
    }

    /// Waits until a member tells a value.
    fn wait_figure(&mut self, member: usize, name: &str, labels: &str, wanted: f64) -> Result<()> {
        let what = format!("{name} {{{labels}}} = {wanted} of n{member}");
        wait_ok(&what, PATIENCE, STEP, || {
            let told = self.figure(member, name, labels)?;
            ensure!(told == wanted, "it is {told}");
            Ok(())
        })
    }

    /// Waits until a member says that it can serve.
    fn wait_ready(&self, member: usize) -> Result<()> {
        wait_ok("a ready member", PATIENCE, STEP, || {
            let (status, text) = get(self.ports[member], "/readyz")?;
            ensure!(status == 200, "n{member} is not ready: {text}");
            Ok(())
        })
    }

    fn connect(&self, member: usize) -> Result<Connection> {
        Connection::open(&self.cluster.members[member].address())
    }

    fn send(&self, member: usize, count: usize) -> Result<()> {
        let mut connection = self.connect(member)?;
        for _ in 0..count {
            let request = calls::send_request(TOPIC, 0, "", b"0123456789");
            calls::send(&mut connection, &request)?;
        }
        Ok(())
    }

    /// Consumes the queue from its beginning; returns the number of messages.
    fn consume(&self, member: usize) -> Result<usize> {
        let mut connection = self.connect(member)?;
        let (mut offset, mut count) = (0, 0);
        loop {
            let pulled = calls::pull(&mut connection, GROUP, TOPIC, 0, offset, Duration::ZERO)?;
            if pulled.code != 0 {
                return Ok(count);
            }
            count += pulled.records()?.len();
            offset = pulled.next;
        }
    }

    /// What a member tells of a statistic's last day, as tools ask for it.
    fn day(&self, member: usize, name: &str, key: &str) -> Result<i64> {
        let request = Request::new(VIEW_BROKER_STATS_DATA)
            .field("statsName", name)
            .field("statsKey", key);
        let reply = calls::call(&mut self.connect(member)?, &request)?;
        let data: Value = serde_json::from_slice(&reply.body)?;
        let sum = data["statsDay"]["sum"].as_i64();
        sum.with_context(|| format!("no sum of a day in {data}"))
    }

    /// Waits until a leader knows what was stored and consumed.
    fn wait_days(&self, leader: usize, stored: i64, got: i64) -> Result<()> {
        let group_key = format!("{TOPIC}@{GROUP}");
        wait_ok("the day's sums", PATIENCE, STEP, || {
            let day = (
                self.day(leader, "TOPIC_PUT_NUMS", TOPIC)?,
                self.day(leader, "GROUP_GET_NUMS", &group_key)?,
            );
            ensure!(
                day == (stored, got),
                "n{leader} tells {day:?}, not {:?}",
                (stored, got)
            );
            Ok(())
        })
    }
}

/// Whether the manual has every figure.
pub(crate) fn require_described(figures: &Figures) -> Result<()> {
    let manual = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/metrics.md");
    let manual = std::fs::read_to_string(manual)?;
    for figure in figures.keys() {
        let name = figure.split('{').next().unwrap_or_default();
        let ends = ["_count", "_sum", "_bucket"];
        let name = ends
            .iter()
            .find_map(|end| name.strip_suffix(end))
            .unwrap_or(name);
        ensure!(
            manual.contains(&format!("`{name}`")),
            "{name} is not in docs/metrics.md"
        );
    }
    Ok(())
}

/// The leader hands over, its successor is killed, and comes back. Each time the metrics, and the statistics that RocketMQ's tools
/// ask for, show what happened: roles, terms, and sums of messages.
#[test]
fn figures_stay_true_through_failovers() -> Result<()> {
    let mut told = MeteredCluster::start()?;
    let first = told.cluster.wait_leader()?;
    told.cluster.create_topic(TOPIC, 1)?;
    let topic = format!("topic=\"{TOPIC}\"");

    let sends = "code=\"SEND_MESSAGE_V2\",outcome=\"SUCCESS\"";
    // The harness has already sent some to find out whether the cluster serves.
    let sent = told
        .figure(first, "raftmq_requests_total", sends)
        .unwrap_or(0.0);
    told.send(first, 70)?;
    ensure!(told.consume(first)? == 70, "not all was consumed");
    for member in 0..3 {
        told.wait_ready(member)?;
        ensure!(get(told.ports[member], "/healthz")?.0 == 200);
        told.wait_figure(member, "raftmq_topic_stored_messages_total", &topic, 70.0)?;
        let leads = f64::from(u8::from(member == first));
        told.wait_figure(member, "raftmq_raft_role", "role=\"leader\"", leads)?;
    }
    let of_group = format!("consumer_group=\"{GROUP}\",{topic}");
    told.wait_figure(
        first,
        "raftmq_group_delivered_messages_total",
        &of_group,
        70.0,
    )?;
    told.wait_figure(first, "raftmq_requests_total", sends, sent + 70.0)?;
    told.wait_figure(
        first,
        "raftmq_send_duration_seconds_count",
        "outcome=\"stored\"",
        sent + 70.0,
    )?;
    told.wait_days(first, 70, 70)?;
    let term = told.figure(first, "raftmq_raft_term", "")?;

    // The next leader knows the sums, although it did not answer these pulls.
    let second = (first + 1) % 3;
    told.cluster.transfer_leader(second)?;
    told.cluster.wait_other_leader(first)?;
    told.wait_days(second, 70, 70)?;

    told.send(second, 30)?;
    told.cluster.kill(second)?;
    told.last[second].clear();
    ensure!(
        get(told.ports[second], "/healthz").is_err(),
        "a dead member answers"
    );
    let third = told.cluster.wait_leader()?;
    told.send(third, 20)?;
    told.wait_days(third, 120, 70)?;
    for member in (0..3).filter(|member| *member != second) {
        told.wait_figure(member, "raftmq_topic_stored_messages_total", &topic, 120.0)?;
        let leads = f64::from(u8::from(member == third));
        told.wait_figure(member, "raftmq_raft_serving", "", leads)?;
        let now = told.figure(member, "raftmq_raft_term", "")?;
        ensure!(
            now >= term + 2.0,
            "n{member} tells term {now} after {term} and two elections"
        );
    }

    // The killed member lost its counters. It gets the day's sums back from the others.
    told.cluster.start_member(second)?;
    told.wait_ready(second)?;
    told.wait_figure(second, "raftmq_raft_role", "role=\"follower\"", 1.0)?;
    ensure!(told.consume(third)? == 120, "not all was consumed");
    told.cluster.transfer_leader(second)?;
    told.cluster.wait_other_leader(third)?;
    told.wait_days(second, 120, 190)?;
    for member in 0..3 {
        let figures = told.scrape(member)?;
        require_described(figures)?;
        let extra = figures.keys().find(|name| name.starts_with("rocketmq_"));
        ensure!(extra.is_none(), "{extra:?} without metricsExporterType");
    }
    told.cluster.passed()
}

/// A port that the conf names must be free, or its metrics would be another process's. The default one may be taken.
#[test]
fn a_given_port_that_is_taken_keeps_the_broker_from_starting() -> Result<()> {
    let cluster = Cluster::prepare(Options::single())?;
    let taken = std::net::TcpListener::bind(("127.0.0.1", 0))?;
    let port = taken.local_addr()?.port();
    let conf = &cluster.members[0].conf;
    let mut file = OpenOptions::new().append(true).open(conf)?;
    writeln!(file, "metricsPromExporterPort={port}")?;
    let output = cluster.broker_command(conf)?.output()?;
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    if output.status.success() || !said.contains("metricsPromExporterPort") {
        bail!("{}: {said}", output.status);
    }
    Ok(())
}

#[test]
fn ages_ignore_a_wrong_clock_on_the_leader() -> Result<()> {
    let mut metered = MeteredCluster::start_with(Options {
        faulty: true,
        ..Options::default()
    })?;
    metered.cluster.create_topic(TOPIC, 1)?;
    let leader = metered.cluster.wait_leader()?;
    metered.send(leader, 2)?;
    let broker = &mut metered.connect(leader)?;
    calls::pull(broker, GROUP, TOPIC, 0, 0, Duration::ZERO)?;
    calls::update_offset(broker, GROUP, TOPIC, 0, 1)?;
    let delay = raftmq_tests::later::properties(&[("TIMER_DELAY_SEC", 1800)]);
    calls::send(broker, &calls::send_request(TOPIC, 0, &delay, b"x"))?;
    metered.cluster.library()?.set_clock(leader, 3_600_000)?;
    let labels = format!("consumer_group=\"{GROUP}\",topic=\"{TOPIC}\"");
    metered.wait_figure(leader, "raftmq_consumer_lag_messages", &labels, 1.0)?;
    let lag = metered.figure(leader, "raftmq_consumer_lag_seconds", &labels)?;
    ensure!(lag < 600.0, "a lag of {lag} s");
    let late = metered.figure(leader, "raftmq_timers_late_seconds", "")?;
    ensure!(late == 0.0, "{late} s late");
    metered.cluster.passed()
}
