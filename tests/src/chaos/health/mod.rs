//! Checks the health checks: samples `/availz` of each member together with sends through it.

pub mod judge;

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};

use super::judge::Findings;
use crate::calls;
use crate::clock::Nanos;
use crate::cluster::Options;
use crate::figures::{ms, say};
use crate::subject::Subject;
use crate::wait::pause;
use crate::wire::Connection;
use judge::{Error, Observation, Sample};

const TOPIC: &str = "ChaosHealth";
/// The same on all members, as each has its own network namespace.
const METRICS_PORT: u16 = 5_557;
const EVERY: Duration = Duration::from_millis(250);
/// The default timeout of RocketMQ's producers.
const SEND_WITHIN: Duration = Duration::from_secs(3);
const CHECK_WITHIN: Duration = Duration::from_secs(1);
/// Less than a packet, and several packets.
const BODY_BYTES: [usize; 2] = [16, 4_000];

/// Makes the members' health checks reachable from outside their namespaces.
pub fn options(options: Options) -> Options {
    options
        .with("metricsPromExporterHost", "0.0.0.0")
        .with("metricsPromExporterPort", &METRICS_PORT.to_string())
}

/// Takes samples until it is finished or dropped.
pub struct Health {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Vec<Sample>>,
}

impl Health {
    /// Creates the topic and starts sampling.
    pub fn start(subject: &mut dyn Subject) -> Result<Health> {
        subject.create_topic(TOPIC, 1)?;
        let (addresses, stop) = (subject.addresses(), Arc::<AtomicBool>::default());
        let stopped = Arc::clone(&stop);
        let thread = thread::spawn(move || watch(&addresses, &stopped));
        Ok(Health { stop, thread })
    }

    /// Stops and judges. Times are reported from `begin`, like those of the faults.
    pub fn finish(self, begin: Nanos, findings: &mut Findings) {
        self.stop.store(true, Ordering::Relaxed);
        let samples = self.thread.join().unwrap_or_default();
        findings.note("health checks", require_evidence(&samples));
        let periods = judge::periods(&samples);
        let longest = |error| {
            let periods = periods.iter().filter(|period| period.error == error);
            ms(periods.map(|it| it.lasted).max().unwrap_or_default())
        };
        say(format!(
            "  health checks: {} samples; falsely available for {} at most, falsely unavailable for {}",
            samples.len(),
            longest(Error::FalselyAvailable),
            longest(Error::FalselyUnavailable)
        ));
        for period in periods.iter().filter(|period| period.is_violation()) {
            let what = match period.error {
                Error::FalselyAvailable => "available while only its sends failed",
                Error::FalselyUnavailable => "unavailable while its sends succeeded",
            };
            let violation = anyhow!(
                "from {:.1} s on, n{} reported {what}, for {}: {}",
                period.from.since(begin).as_secs_f64(),
                period.member,
                ms(period.lasted),
                period.detail
            );
            findings.note("health checks", Err::<(), _>(violation));
        }
    }
}

/// Probes that never succeed would make every run pass.
fn require_evidence(samples: &[Sample]) -> Result<()> {
    let is_healthy = |it: &Observation| it.check.is_ok() && it.sends.iter().all(Result::is_ok);
    ensure!(
        samples.iter().any(|it| it.members.iter().all(is_healthy)),
        "no sample shows a healthy group; the last is {:?}",
        samples.last()
    );
    Ok(())
}

/// Samples overlap, so that a request that hangs does not delay the next one.
fn watch(addresses: &[String], stop: &Arc<AtomicBool>) -> Vec<Sample> {
    let samples = Mutex::new(Vec::new());
    thread::scope(|scope| {
        // The count drops if the run ends early.
        while !stop.load(Ordering::Relaxed) && Arc::strong_count(stop) > 1 {
            scope.spawn(|| {
                let sample = sample(addresses);
                let mut samples = samples.lock().unwrap_or_else(PoisonError::into_inner);
                samples.push(sample);
            });
            pause(EVERY);
        }
    });
    let mut samples = samples.into_inner().unwrap_or_else(PoisonError::into_inner);
    samples.sort_by_key(|sample| sample.from);
    samples
}

fn sample(addresses: &[String]) -> Sample {
    let from = Nanos::now();
    let mut to = from;
    let members = thread::scope(|scope| {
        let start = |address| {
            let sends = BODY_BYTES.map(|bytes| scope.spawn(move || timed(|| send(address, bytes))));
            (scope.spawn(move || timed(|| check(address))), sends)
        };
        let running: Vec<_> = addresses.iter().map(String::as_str).map(start).collect();
        let mut join = |request: thread::ScopedJoinHandle<'_, (Nanos, judge::Outcome)>| {
            let (began, outcome) = request.join().expect("a request does not panic");
            to = to.max(began);
            outcome
        };
        let mut members = Vec::new();
        for (check, sends) in running {
            members.push(Observation {
                check: join(check).map(drop),
                sends: sends.map(&mut join),
            });
        }
        members
    });
    Sample { from, to, members }
}

fn timed(request: impl FnOnce() -> Result<()>) -> (Nanos, judge::Outcome) {
    let began = Nanos::now();
    let outcome = request().map(|()| began.elapsed());
    (began, outcome.map_err(|error| format!("{error:#}")))
}

/// On a new connection, which is what a load balancer routes.
fn send(address: &str, bytes: usize) -> Result<()> {
    let request = calls::send_request(TOPIC, 0, "", &vec![b'h'; bytes]);
    let sent = calls::call_within(&mut Connection::open(address)?, &request, SEND_WITHIN);
    sent.map(drop)
        .with_context(|| format!("a send of {bytes} bytes"))
}

fn check(address: &str) -> Result<()> {
    let mut address: std::net::SocketAddr = address.parse()?;
    address.set_port(METRICS_PORT);
    let mut stream = TcpStream::connect_timeout(&address, CHECK_WITHIN).context("connect")?;
    stream.set_read_timeout(Some(CHECK_WITHIN))?;
    stream.write_all(b"GET /availz HTTP/1.0\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response).context("read")?;
    let status = response.split(' ').nth(1).unwrap_or_default();
    let reason = response.trim_end().lines().last().unwrap_or_default();
    ensure!(status == "200", "{status} {reason}");
    Ok(())
}
