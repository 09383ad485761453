//! What a group does when it is asked for more than it can do, and whether it stays fair.
//!
//! ```text
//! pressure                                     all of them, on a group that it starts
//! pressure overload connections --seconds 5    some of them
//! pressure senders --round-trip 30             with 30 ms between the members; needs root
//! pressure user-quota                          with TLS and access control; runs alone
//! ```
//!
//! The figures depend on the machine. What must hold on every one is checked: no election, no answer but an acknowledgement or
//! "busy", no server that dies under a memory cap of [`MEMORY_MAX`], and service for healthy
//! clients while others misbehave.

mod healthy;
mod load;
mod misbehaving;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Arg, Command, value_parser};
use raftmq_client::{PullConsumer, Subscription};
use raftmq_tests::cluster::{Cluster, Options, conf_argument};
use raftmq_tests::figures::{ms, say};
use raftmq_tests::leadership::{Leadership, fixed};
use raftmq_tests::link::{Links, Quality};
use raftmq_tests::network::{self, Network};
use raftmq_tests::secure::APPLICATION;
use raftmq_tests::serial::turn;
use raftmq_tests::subject::Subject;
use tokio::net::TcpStream;

use load::{BODY, Done, Load};

/// Largest memory of a member without mapped files, in bytes, under any load.
const MEMORY_MAX: u64 = 1 << 30;
/// A load with which a group reaches its highest rate on one machine.
const ENOUGH: Load = Load {
    connections: 64,
    window: 16,
};
const FEW: Load = Load {
    connections: 16,
    window: 1,
};
const FLOOD: Load = Load {
    window: 64,
    ..ENOUGH
};
const HOT: &str = "Hot";
const CALM: &str = "Calm";
const SCENES: [&str; 10] = [
    "user-quota",
    "senders",
    "overload",
    "connections",
    "backlog",
    "hot-topic",
    "quota",
    "slow-readers",
    "half-frames",
    "held-pulls",
];

struct Stage {
    cluster: Cluster,
    /// The leader's address.
    address: String,
    /// A follower's address.
    follower: String,
    time: Duration,
}

fn main() -> Result<()> {
    let matches = Command::new("pressure")
        .about("What a group does when it is asked for more than it can do")
        .arg(
            Arg::new("scenes")
                .num_args(0..)
                .value_parser(SCENES)
                .default_values(&SCENES[2..]),
        )
        .arg(
            Arg::new("seconds")
                .long("seconds")
                .value_parser(value_parser!(u64).range(1..))
                .default_value("5"),
        )
        .arg(
            Arg::new("round-trip")
                .long("round-trip")
                .value_name("MS")
                .value_parser(value_parser!(u64))
                .help("Connects the members through a proxy that adds so much to a round trip"),
        )
        .arg(conf_argument())
        .get_matches();
    let seconds = matches.get_one::<u64>("seconds").copied().unwrap_or(5);
    let round_trip = matches.get_one::<u64>("round-trip").copied();
    let network = round_trip.map(|_| network::enter().and_then(|()| Network::new(3)));
    let network = network.transpose()?;
    let _turn = turn()?;
    let scenes: Vec<&String> = matches.get_many("scenes").into_iter().flatten().collect();
    let secure = scenes.iter().any(|scene| *scene == "user-quota");
    ensure!(
        !secure || scenes.len() == 1,
        "user-quota needs a secured cluster: run it alone"
    );
    let options = Options {
        secure,
        segment_bytes: 1 << 30,
        ..network
            .as_ref()
            .map_or_else(Options::stock, Network::options)
    };
    let mut cluster = Cluster::start(options.with_arguments(&matches)?)?;
    let links = network.as_ref().zip(round_trip);
    let _links = links
        .map(|(network, ms)| delay(&mut cluster, network, ms))
        .transpose()?;
    let members = cluster.members.iter().map(|member| &member.process);
    let nameservers = cluster.nameservers.iter().map(|server| &server.process);
    for process in members.chain(nameservers).flatten() {
        cap_memory(process.pid())?;
    }
    for topic in [HOT, CALM, healthy::TOPIC, misbehaving::TOPIC] {
        cluster.create_topic(topic, 4)?;
        cluster.wait_topic(topic)?;
    }
    let leader = cluster.wait_leader()?;
    let leadership = Leadership::watch(fixed(cluster.addresses()));
    let mut stage = Stage {
        address: cluster.members[leader].address(),
        follower: cluster.members[(leader + 1) % cluster.members.len()].address(),
        cluster,
        time: Duration::from_secs(seconds),
    };
    let runtime = tokio::runtime::Runtime::new().context("start a runtime")?;
    runtime.block_on(async {
        if secure {
            return stage.user_quota().await;
        }
        ENOUGH.run(&stage.address, HOT, stage.time).await?;
        for scene in scenes {
            match scene.as_str() {
                "senders" => stage.senders().await?,
                "overload" => stage.overload().await?,
                "connections" => stage.connections().await?,
                "backlog" => stage.backlog().await?,
                "slow-readers" => stage.slow_readers().await?,
                "half-frames" => stage.half_frames().await?,
                "held-pulls" => stage.held_pulls().await?,
                "quota" => stage.quota().await?,
                _ => stage.hot_topic().await?,
            }
        }
        anyhow::Ok(())
    })?;
    let reigns = leadership.reigns();
    ensure!(reigns.len() <= 1, "there were elections: {reigns:?}");
    stage.cluster.require_running()?;
    stage.cluster.passed()
}

/// Restarts the members behind the proxy, so that none has measured a shorter round trip.
fn delay(cluster: &mut Cluster, network: &Network, round_trip_ms: u64) -> Result<Links> {
    let mut links = Links::new()?;
    let (members, one_way) = (
        cluster.members.len(),
        Duration::from_micros(500 * round_trip_ms),
    );
    for member in 0..members {
        Subject::kill(cluster, &[member])?;
        links.take_over(network, member, cluster.peer_port(member))?;
        links.set(member, (member + 1) % members, Quality::Slow(one_way));
    }
    (0..members).try_for_each(|member| Subject::start_member(cluster, member))?;
    Ok(links)
}

/// Makes allocations of a child process fail beyond [`MEMORY_MAX`], without a core dump.
fn cap_memory(pid: u32) -> Result<()> {
    let pid = i32::try_from(pid)?;
    for (resource, bytes) in [(libc::RLIMIT_CORE, 0), (libc::RLIMIT_DATA, MEMORY_MAX)] {
        let limit = libc::rlimit {
            rlim_cur: bytes,
            rlim_max: bytes,
        };
        // SAFETY: `limit` outlives the call, and the old limit may be null.
        let result = unsafe { libc::prlimit(pid, resource, &limit, std::ptr::null_mut()) };
        ensure!(result == 0, "prlimit: {}", std::io::Error::last_os_error());
    }
    Ok(())
}

impl Stage {
    async fn send(&self, what: &str, load: Load, topic: &str) -> Result<Done> {
        let done = load.run(&self.address, topic, self.time).await?;
        self.tell(what, &done)?;
        Ok(done)
    }

    /// Private memory of the largest member. Fails if one is dead.
    fn memory(&self) -> Result<u64> {
        let mut memory = 0;
        for index in 0..self.cluster.members.len() {
            let bytes = self.cluster.private_bytes(index);
            memory = memory.max(bytes.with_context(|| format!("member n{index} is dead"))?);
        }
        Ok(memory)
    }

    fn tell(&self, what: &str, done: &Done) -> Result<()> {
        let memory = self.memory()?;
        let time = |percent| done.acked.percentile(percent).map(ms).unwrap_or_default();
        say(format!(
            "{what:<44} {:>6.0} a second, p50 {}, p99 {}, {} refused, at most {} MiB",
            done.rate(),
            time(50),
            time(99),
            done.refused,
            memory >> 20
        ));
        ensure!(memory < MEMORY_MAX, "a member has {} MiB", memory >> 20);
        Ok(())
    }

    /// No overload: what group commit does for senders that wait for each acknowledgement.
    async fn senders(&self) -> Result<()> {
        for connections in [1, 16, 64, 256] {
            let (what, window) = (format!("{connections} senders"), 1);
            self.send(
                &what,
                Load {
                    connections,
                    window,
                },
                HOT,
            )
            .await?;
        }
        Ok(())
    }

    /// Four times as many sends at once as reach the highest rate, and then more than a leader lets wait.
    async fn overload(&self) -> Result<()> {
        let peak = self.send("1,024 sends at once", ENOUGH, HOT).await?;
        for (what, window) in [("4,096 sends at once", 64), ("32,768 sends at once", 512)] {
            let load = Load { window, ..ENOUGH };
            let done = self.send(what, load, HOT).await?;
            say(ratio(&done, &peak));
        }
        Ok(())
    }

    /// 2,000 connections that send, without and with 10,000 on which nothing happens.
    async fn connections(&self) -> Result<()> {
        let busy = Load {
            connections: 2_000,
            window: 1,
        };
        let alone = self.send("2,000 connections", busy, HOT).await?;
        let mut idle = Vec::new();
        for nth in 0..10_000 {
            let connection = TcpStream::connect(&self.address).await;
            idle.push(connection.with_context(|| format!("open connection {nth}"))?);
        }
        let beside = self.send("the same beside 10,000 idle ones", busy, HOT);
        say(ratio(&beside.await?, &alone));
        Ok(())
    }

    /// A consumer reads from the beginning, again and again, while others send.
    async fn backlog(&self) -> Result<()> {
        let alone = self.send("1,024 sends at once", ENOUGH, CALM).await?;
        let stop = Arc::new(AtomicBool::new(false));
        let consumer = PullConsumer::start(&self.cluster.nameserver_addresses(), "backlog")?;
        let reading = tokio::spawn(drain(consumer, stop.clone()));
        let beside = self.send("the same while a backlog is read", ENOUGH, CALM);
        let beside = beside.await;
        stop.store(true, Ordering::Relaxed);
        let read = reading.await.context("the consumer")??;
        let seconds = self.time.as_secs_f64();
        say(format!(
            "{}, {:.0} MB a second read",
            ratio(&beside?, &alone),
            read as f64 / 1e6 / seconds
        ));
        Ok(())
    }

    /// One topic is sent four times as much as the group can take; another has a few producers.
    async fn hot_topic(&self) -> Result<()> {
        self.send("16 sends at once", FEW, CALM).await?;
        let (hot, calm) = tokio::try_join!(
            FLOOD.run(&self.address, HOT, self.time),
            FEW.run(&self.address, CALM, self.time)
        )?;
        self.tell("the same beside 4,096 to another topic", &calm)?;
        self.tell("that other topic", &hot)
    }

    /// The same flood under a quota of 1,000 msg/s.
    async fn quota(&self) -> Result<()> {
        let subject = format!("Topic:{HOT}");
        let limit = |rate| {
            self.cluster.admin(&[
                "updateQuota",
                "-b",
                &self.address,
                "-s",
                &subject,
                "--sendMessages",
                rate,
            ])
        };
        limit("1000")?;
        say("with a quota of 1,000 msg/s on the other topic:");
        self.hot_topic().await?;
        limit("none").map(drop)
    }

    /// One user floods the topic of another, without and with a quota of 1,000 msg/s.
    async fn user_quota(&self) -> Result<()> {
        let admin = |line: &str| {
            let words: Vec<&str> = line.split(' ').chain(["-b", &self.address]).collect();
            self.cluster.admin(&words)
        };
        admin("createUser -u flood -p flood-password")?;
        admin("createAcl -s User:flood -a Pub -d Allow -r Topic:*")?;
        let calm = || FEW.run_as(Some(APPLICATION), &self.address, CALM, self.time);
        let flood = || {
            FLOOD.run_as(
                Some(("flood", "flood-password")),
                &self.address,
                CALM,
                self.time,
            )
        };
        let (flooder, other) = tokio::try_join!(flood(), calm())?;
        self.tell("a user with 4,096 sends in flight, no quota", &flooder)?;
        self.tell("another with 16", &other)?;
        admin("updateQuota -s User:flood --sendMessages 1000")?;
        for _ in 0..3 {
            self.tell("that other user alone", &calm().await?)?;
            let (flooder, other) = tokio::try_join!(flood(), calm())?;
            self.tell("beside the flood under a quota", &other)?;
            self.tell("the flood", &flooder)?;
        }
        Ok(())
    }
}

fn ratio(done: &Done, other: &Done) -> String {
    format!("{:>50.2} times as many", done.rate() / other.rate())
}

/// Reads a topic until it is stopped, and returns the bytes of the bodies.
async fn drain(consumer: PullConsumer, stop: Arc<AtomicBool>) -> Result<usize> {
    let all = Subscription::tags(HOT, "*");
    let mut bytes = 0;
    let mut offsets = Vec::new();
    for queue in consumer.queues(HOT).await? {
        let first = consumer.min_offset(&queue).await?;
        offsets.push((queue, first, first));
    }
    while !stop.load(Ordering::Relaxed) {
        let pulls = offsets
            .iter()
            .map(|(queue, _, next)| consumer.pull(queue, &all, *next, 256));
        let pulled = futures::future::try_join_all(pulls).await?;
        for ((_, first, next), pulled) in offsets.iter_mut().zip(pulled) {
            bytes += pulled.messages.len() * BODY;
            *next = if pulled.messages.is_empty() {
                *first
            } else {
                pulled.next_offset
            };
        }
    }
    consumer.shutdown().await;
    Ok(bytes)
}
