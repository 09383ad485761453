//! A company's fleet: many mostly idle consumer processes on one broker group.
//!
//! Half of the services use push consumers, two in ten POP, and one in ten each orderly,
//! broadcasting and gRPC consumers. They connect to the leader, or to all members in turn, as a
//! load balancer would spread them.

mod process;

use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use raftmq_proto::code::{request, response};
use raftmq_remoting::{Client, ClientOptions};
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::figures::say;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::cost::Cost;
pub(crate) use process::command;
use process::{Fleet, Kind, LATE, MARK, SERVICE_SIZE, name};

/// Processes start within this time, which spreads the ends of their long polls.
const START: Duration = Duration::from_secs(15);
/// The fleet has this many processes for each message that is sent per second.
const PROCESSES_PER_SEND: u32 = 25;

/// One row for each number of processes, direct and balanced.
pub(crate) fn table(
    runtime: &Runtime,
    sizes: &[u64],
    polls: u64,
    time: Duration,
) -> Result<String> {
    let mut text = String::from(
        "\n| processes | long polls | connected to | leader: idle cores | MiB | a follower: idle \
         cores | MiB | failed polls | deliveries: late or missing | slowest, s | leader killed: late \
         or missing | slowest, s |\n|---|---|---|---|---|---|---|---|---|---|---|---|\n",
    );
    #[cfg(unix)]
    raftmq_remoting::raise_limit();
    for size in sizes {
        let services = usize::try_from(*size)?.div_ceil(SERVICE_SIZE);
        for is_balanced in [false, true] {
            let row = measure(
                runtime,
                services,
                usize::try_from(polls)?,
                is_balanced,
                time,
            )?;
            say(&row);
            writeln!(text, "{row}")?;
        }
    }
    Ok(text)
}

fn measure(
    runtime: &Runtime,
    services: usize,
    polls: usize,
    is_balanced: bool,
    time: Duration,
) -> Result<String> {
    let (mut cluster, urls) = crate::grpc::start_members(Options::stock().steady())?;
    for service in 0..services {
        let queues = Kind::of(service).queues(polls);
        cluster.create_topic(&name(service), queues.try_into()?)?;
    }
    let leader = cluster.wait_leader()?;
    let followers = Vec::from_iter((0..3).filter(|it| *it != leader));
    let fleet = Arc::new(Fleet {
        members: cluster.addresses().into_iter().zip(urls).collect(),
        targets: if is_balanced {
            vec![0, 1, 2]
        } else {
            vec![leader]
        }
        .into(),
        polls,
        began: Instant::now(),
        delivered: 0.into(),
        late: 0.into(),
        slowest_us: 0.into(),
        failures: 0.into(),
    });
    let count = services * SERVICE_SIZE;
    let mut processes = JoinSet::new();
    for number in 0..count {
        let (fleet, pause) = (
            Arc::clone(&fleet),
            START.mul_f64(number as f64 / count as f64),
        );
        let process = async move {
            sleep(pause).await;
            process::run(fleet, number).await;
        };
        processes.spawn_on(process, runtime.handle());
    }
    let way = if is_balanced {
        "all members"
    } else {
        "the leader"
    };
    let mut row = format!("| {count} | {} | {way} |", count * polls);

    let after = |pause| {
        runtime.block_on(async { sleep(pause).await });
        [leader, followers[0]].map(|member| cost(&cluster, member))
    };
    let before = after(START + LATE);
    fleet.failures.store(0, Relaxed);
    for (before, now) in before.into_iter().zip(after(time)) {
        let used = now?.since(&before?);
        let cores = used.servers.div_duration_f64(time);
        write!(row, " {cores:.3} | {} |", used.memory >> 20)?;
    }
    write!(row, " {} |", fleet.failures.load(Relaxed))?;
    row += &runtime.block_on(deliver(Arc::clone(&fleet), services, time))?;
    ensure!(
        cluster.leader()? == leader,
        "the group has elected another leader"
    );

    let delivering = runtime.spawn(deliver(Arc::clone(&fleet), services, time));
    let aim = |members| *fleet.targets.write().unwrap_or_else(|it| it.into_inner()) = members;
    cluster.kill(leader)?;
    aim(followers);
    if !is_balanced {
        aim(vec![cluster.wait_leader()?]);
    }
    row += &runtime.block_on(delivering)??;
    runtime.block_on(processes.shutdown());
    cluster.passed()?;
    Ok(row)
}

fn cost(cluster: &Cluster, member: usize) -> Result<Cost> {
    let process = cluster.members[member].process.iter();
    Cost::now(
        &Vec::from_iter(process.map(raftmq_tests::process::Process::pid)),
        None,
    )
}

/// Sends to all services in turn, and returns two cells about the deliveries.
async fn deliver(fleet: Arc<Fleet>, services: usize, time: Duration) -> Result<String> {
    for counter in [&fleet.delivered, &fleet.late, &fleet.slowest_us] {
        counter.store(0, Relaxed);
    }
    let count = u32::try_from(services * SERVICE_SIZE)?;
    let mut ticks = tokio::time::interval(Duration::from_secs(PROCESSES_PER_SEND.into()) / count);
    let (client, mut sends) = (Client::new(ClientOptions::default()), JoinSet::new());
    let end = Instant::now() + time;
    for nth in (0..).take_while(|_| Instant::now() < end) {
        ticks.tick().await;
        sends.spawn(send(
            Arc::clone(&fleet),
            client.clone(),
            nth % services,
            nth / services,
        ));
    }
    let expected: u64 = sends.join_all().await.into_iter().sum();
    sleep(LATE).await;
    let in_time = fleet.delivered.load(Relaxed) - fleet.late.load(Relaxed);
    let slowest = Duration::from_micros(fleet.slowest_us.load(Relaxed)).as_secs_f64();
    let missed = expected.saturating_sub(in_time);
    Ok(format!(" {missed} of {expected} | {slowest:.2} |"))
}

/// Returns how many deliveries the message is owed: none unless it is acknowledged.
async fn send(fleet: Arc<Fleet>, client: Client, service: usize, nth: usize) -> u64 {
    let kind = Kind::of(service);
    let send = command(
        request::SEND_MESSAGE,
        &[
            ("producerGroup", &"fleet"),
            ("topic", &name(service)),
            ("defaultTopic", &"TBW102"),
            ("defaultTopicQueueNums", &4),
            ("queueId", &(nth * 7 % kind.queues(fleet.polls))),
            ("sysFlag", &0),
            ("bornTimestamp", &0),
            ("flag", &0),
        ],
    );
    let now = fleet.began.elapsed().as_micros() as u64;
    let send = send.with_body([MARK, &now.to_be_bytes()].concat());
    let response = client.invoke(&fleet.target(nth).0, send, LATE).await;
    match response.is_ok_and(|it| it.code == response::SUCCESS) {
        true if kind == Kind::Broadcasting => SERVICE_SIZE as u64,
        is_sent => is_sent.into(),
    }
}
