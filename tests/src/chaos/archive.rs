//! The topics of the run are archived to a bucket that fails, stalls and loses responses. So they
//! are judged from offset 0, although the log turns over, and the rounds replay them.

use std::io;
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::spawn;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::random::Random;
use super::run::RECOVERED_WITHIN;
use crate::archive;
use crate::cluster::Options;
use crate::figures::say;
use crate::network::Network;
use crate::s3::{Mode, S3};
use crate::subject::Subject;
use crate::tail::{Observation, Tail};
use crate::wait::{wait_for, wait_ok};
use crate::wire::Connection;

/// Beyond every clock jump.
pub(super) const RETENTION: &str = "3650d";
const MODES: [Mode; 4] = [
    Mode::Healthy,
    Mode::Stalled,
    Mode::Failing,
    Mode::LosingResponses,
];
/// Up to so many messages, every round has a replay. Later, they would take most of the run.
const REPLAYED_ALWAYS: usize = 20_000;
const STEP: Duration = Duration::from_millis(50);

/// The bucket of a run.
pub struct Archive {
    s3: S3,
    random: Random,
    /// The endpoint on each member's loopback interface.
    listeners: Vec<TcpListener>,
    /// What the replays have read.
    pub replayed: Vec<Observation>,
}

impl Archive {
    /// Starts the server, and adds it to the members' settings.
    pub fn start(network: &Network, options: &mut Options, seed: u64) -> Result<Archive> {
        let s3 = S3::start()?;
        *options = s3
            .configure(options.clone())
            .with("archiveDeleteDelaySeconds", "2")
            // Too small for a replay, so that each one needs the bucket.
            .with("archiveCacheBytes", "1048576");
        let endpoint = options.conf.iter().find(|it| it.0 == "archiveEndpoint");
        let endpoint = endpoint.and_then(|it| it.1.strip_prefix("http://"));
        let proxy: SocketAddr = endpoint.context("no endpoint")?.parse()?;
        let listeners = network.listen_in_each((Ipv4Addr::LOCALHOST, proxy.port()).into())?;
        for listener in &listeners {
            let listener = listener.try_clone()?;
            spawn(move || {
                for client in listener.incoming().map_while(Result::ok) {
                    // An error closes the connection, which is how the member learns of it.
                    spawn(move || relay(&client, proxy).ok());
                }
            });
        }
        Ok(Archive {
            s3,
            random: Random::new(seed),
            listeners,
            replayed: Vec::new(),
        })
    }

    /// Has a topic archived.
    pub fn retain(subject: &mut dyn Subject, topic: &str, queues: i32) -> Result<()> {
        let leader = &subject.addresses()[subject.leader()?];
        archive::retain(&mut Connection::open(leader)?, topic, queues, RETENTION)
    }

    /// Switches between the bucket's faults while `work` runs.
    pub fn during<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let (proxy, random) = (&self.s3.proxy, &mut self.random);
        let (running, ended) = mpsc::channel::<()>();
        // A stream for each round, whose length depends on the machine.
        let mut random = Random::new(random.next());
        let outcome = std::thread::scope(|scope| {
            scope.spawn(move || {
                loop {
                    proxy.set_mode(random.pick(&MODES));
                    if ended.recv_timeout(random.ms(200, 2500)) != Err(RecvTimeoutError::Timeout) {
                        return;
                    }
                }
            });
            let _running = running;
            work()
        });
        proxy.set_mode(Mode::Healthy);
        outcome
    }

    /// Whether a round replays a history of `count` messages.
    pub fn replays(round: usize, count: usize) -> bool {
        round.is_multiple_of(count / REPLAYED_ALWAYS + 1)
    }

    /// Requires that consumers which began at offset 0 get past `count` messages, unmoved.
    pub fn finish_replay(&mut self, replay: Tail, count: usize) -> Result<()> {
        let mut waited = Ok(0);
        // The history grows with the run, so only the progress has a time limit.
        while let Some(seen) = waited.as_ref().ok().copied().filter(|seen| *seen < count) {
            let more = || Some(replay.seen()).filter(|now| *now > seen);
            waited = wait_for("a replay", 2 * RECOVERED_WITHIN, STEP, more);
        }
        self.replayed.extend(replay.stop()?);
        waited.map(drop)
    }

    /// Requires that the bucket has as many packs as the rows name, and that all were readable.
    pub fn finish(&self, subject: &mut dyn Subject) -> Result<()> {
        let status = wait_ok("the orphans to go", RECOVERED_WITHIN, STEP, || {
            let leader = &subject.addresses()[subject.leader()?];
            let status = archive::status(&mut Connection::open(leader)?)?;
            let prefix = status["prefix"].as_str().context("no prefix")?;
            let objects = self.s3.list(&format!("{prefix}/pack"))?.len();
            ensure!(status["packs"] == objects, "{objects} packs for {status}");
            Ok(status)
        })?;
        for address in subject.addresses() {
            let status = archive::status(&mut Connection::open(&address)?)?;
            let bad = status["badObjects"].as_array().context("no badObjects")?;
            ensure!(bad.is_empty(), "{address} reports {status}");
        }
        let counts = self.s3.proxy.counts();
        say(format!(
            "  the archive has {} packs; {counts:?}",
            status["packs"]
        ));
        ensure!(counts.downloaded > 0, "nothing was read from the bucket");
        Ok(())
    }
}

impl Drop for Archive {
    fn drop(&mut self) {
        for listener in &self.listeners {
            // SAFETY: the descriptor is open. This ends the thread that accepts.
            unsafe { libc::shutdown(listener.as_raw_fd(), libc::SHUT_RDWR) };
        }
    }
}

fn relay(client: &TcpStream, proxy: SocketAddr) -> io::Result<()> {
    let server = &TcpStream::connect(proxy)?;
    let copy = |mut from: &TcpStream, mut to: &TcpStream| {
        to.set_nodelay(true)?;
        drop(io::copy(&mut from, &mut to));
        to.shutdown(Shutdown::Write)
    };
    std::thread::scope(|scope| {
        scope.spawn(|| copy(client, server));
        copy(server, client)
    })
}
