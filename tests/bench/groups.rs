//! How cost grows with the number of broker groups in the same three processes.

use std::fmt::Write as _;
use std::time::Duration;

use anyhow::{Result, ensure};
use raftmq_client::Security;
use raftmq_tests::cluster::{Cluster, Options, SERVING_WITHIN};
use raftmq_tests::figures::say;
use raftmq_tests::ports::free_port;
use raftmq_tests::process::Process;
use raftmq_tests::wait::wait_ok;
use tokio::runtime::Runtime;

use crate::cost::{self, Cost};
use crate::report::{Figures, median_and_spread};
use crate::rocket::{QUEUES, RocketClient, TOPIC};
use crate::side::SEGMENT_BYTES;
use crate::work::Work;

/// The sends go to the groups in turn.
const WORK: Work = Work::Send {
    callers: 256,
    bytes: 1024,
};

/// Measures each count in turn: even idle groups would take CPU time from one another.
pub(crate) fn table(
    runtime: &Runtime,
    counts: &[u64],
    time: Duration,
    rounds: u64,
) -> Result<String> {
    let mut text = format!(
        "\n| groups | idle cores | idle private MiB | {}: messages/s | server CPU µs a message | rounds |\n\
         |---|---|---|---|---|---|\n",
        WORK.name()
    );
    for &count in counts {
        let (mut cluster, brokers) = start(count)?;
        let pids: Vec<u32> = brokers.iter().map(Process::pid).collect();
        let idle = cost::idle(&[&pids])?.remove(0);
        let mut figures = runtime.block_on(async {
            let nameservers = cluster.nameserver_addresses();
            let mut client = RocketClient::start(&nameservers, &Security::new())?;
            client.run(WORK, time).await?;
            let mut figures = Vec::new();
            for _ in 0..rounds {
                let before = Cost::now(&pids, None)?;
                let outcome = client.run(WORK, time).await?;
                let round = Figures::new(WORK, outcome, Cost::now(&pids, None)?.since(&before));
                say(format!("  {count} groups: {round}"));
                figures.push(round);
            }
            client.end().await;
            anyhow::Ok(figures)
        })?;
        let (median, spread) = median_and_spread(WORK, &mut figures);
        let (rate, cpu) = (median.rate, median.servers);
        writeln!(
            text,
            "| {count} | {idle} | {rate:.0} | {cpu:.0} | {spread} |"
        )?;
        drop(brokers);
        cluster.passed()?;
    }
    Ok(text)
}

/// The cluster runs the nameserver and owns the directory.
fn start(count: u64) -> Result<(Cluster, Vec<Process>)> {
    let mut cluster = Cluster::prepare(Options {
        segment_bytes: SEGMENT_BYTES,
        ..Options::stock()
    })?;
    cluster.start_nameserver(0)?;
    let mut commands = Vec::new();
    for group in 0..count {
        let peer = |nth| Ok(format!("n{nth}-127.0.0.1:{}", free_port()?));
        let peers: Vec<String> = (0..cluster.members.len())
            .map(peer)
            .collect::<Result<_>>()?;
        for (nth, member) in cluster.members.iter().enumerate() {
            let store = member.store.join(format!("g{group}"));
            let conf = member.conf.with_extension(format!("g{group}.conf"));
            // The last value of a key counts.
            let text = format!(
                "{}listenPort={}\ndLegerPeers={}\nstorePathRootDir={store}\n\
                 storePathCommitLog={store}/commitlog\n",
                cluster.conf_of(member, &format!("g{group}")),
                free_port()?,
                peers.join(";"),
                store = store.display(),
            );
            std::fs::write(&conf, text)?;
            match commands.get_mut(nth) {
                None => commands.push(cluster.broker_command(&conf)?),
                Some(command) => drop(command.arg("-c").arg(conf)),
            }
        }
    }
    let spawn = |(command, member): (_, &raftmq_tests::cluster::Member)| {
        Process::spawn(command, &member.log)
    };
    let brokers = commands.into_iter().zip(&cluster.members).map(spawn);
    let brokers = brokers.collect::<Result<_>>()?;
    let queues = QUEUES.to_string();
    let create = || {
        let topic = [
            "-c",
            "RaftCluster",
            "-t",
            TOPIC,
            "-r",
            &queues,
            "-w",
            &queues,
        ];
        cluster.admin(&[&["updateTopic"], &topic[..]].concat())?;
        let routed = cluster
            .admin(&["topicRoute", "-t", TOPIC])?
            .matches("writeQueueNums")
            .count();
        ensure!(
            routed as u64 == count,
            "{routed} of {count} groups have the topic"
        );
        Ok(())
    };
    wait_ok(
        "all groups",
        4 * SERVING_WITHIN,
        Duration::from_millis(500),
        create,
    )?;
    Ok((cluster, brokers))
}
