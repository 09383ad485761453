//! RaftMQ and others at the same work, in turn on the same cores and disk, each with a store that was empty at the start.
//!
//! ```text
//! bench                                       everything that can be started here
//! bench --sides ours,earlier --earlier DIR    this version beside the programs in a folder
//! bench --works send,drain --rounds 3         some of the work, the medians of three turns
//! bench --callers 1024 --connections 32       the serial cost of a send with many producers
//! bench --security --rounds 5 --kills 20      what signatures, policies and TLS cost
//! bench --idle --groups 1,3,30                idle cost of each side, and of several groups
//! bench --sides none --fleet 250,2500         so many mostly idle consumer processes
//! bench --sides none --diagnosis 10000        the diagnosis of so many consumer groups
//! bench --flush 2 --round-trip 1              with the disks and zones of a cloud, as root
//! ```
//!
//! Sides: `ours`, with `SYNC_FLUSH`; `ours-async`, with `ASYNC_FLUSH`; `grpc`, sends over gRPC;
//! `earlier`; `original` and `controller`, RocketMQ in DLedger and in Controller mode, with the
//! same client as ours; `kafka`, which does not flush; `nats`, JetStream with three replicas; `echo`, a quorum without log, disk or
//! codec: the floor.
//! `controller-sync`, `nats-sync` and `echo-sync` flush before they acknowledge.
//!
//! Only with `--security` or `--sides`: `signed`, with ACL 2.0 enforced on plain TCP; `policies`,
//! the same with 10,000 policy entries; `tls`, signed and with TLS to brokers, to nameservers and
//! between members. Only with `--sides`: `dedup`, whose topic for sends has a `dedup.window`;
//! `beside-dedup`, in which only another topic has one.

mod adopt;
mod archive;
mod backlog;
mod budgets;
mod cloud;
mod cost;
mod dedup;
mod diagnosis;
mod echo;
mod failover;
mod fleet;
mod groups;
mod grpc;
mod kafka;
mod link;
mod nats;
mod pop;
mod replay;
mod report;
mod rocket;
mod rocket_shared;
mod samples;
mod secure;
mod serial;
mod shared;
mod side;
mod standby;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::builder::RangedU64ValueParser;
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use raftmq_tests::figures::{Series, ms, say};
use raftmq_tests::serial::turn;

use cost::Cost;
use report::{Figures, Report};
use serial::Threads;
use side::{Kind, Servers, Side};
use work::{Load, Work};

fn main() -> Result<()> {
    let matches = command().get_matches();
    if let Some(("echo-member", given)) = matches.subcommand() {
        return echo::serve(given);
    }
    if let Some((cloud::DISK_SERVER, given)) = matches.subcommand() {
        return cloud::serve_disk(Duration::from_micros(number(given, "micros")));
    }
    let _turn = turn()?;
    if let Some(action) = matches.get_one::<String>("budgets") {
        return budgets::check(action == "record");
    }
    if let Some(ms) = matches.get_one("flush") {
        cloud::delay_disk(Duration::from_millis(*ms)).context("--flush")?;
    }
    if let Some(ms) = matches.get_one("round-trip") {
        cloud::delay_servers(Duration::from_millis(*ms)).context("--round-trip")?;
    }
    let seconds = number(&matches, "seconds");
    let mut works = chosen(&matches, "works", Work::all(), Work::kind)?;
    let mut sides = chosen(&matches, "sides", Kind::ALL.to_vec(), Kind::name)?;
    let of_security = matches.get_flag("security");
    if !matches.contains_id("sides") {
        sides.retain(|kind| *kind == Kind::Ours || kind.is_secure() == of_security);
        sides.retain(|kind| !kind.is_optional());
    }
    if of_security && !matches.contains_id("works") {
        works = vec![Work::Send {
            callers: 64,
            bytes: 1024,
        }];
    }
    if let Some(wanted) = matches.get_many::<usize>("callers") {
        let wanted: Vec<usize> = wanted.copied().collect();
        let sends = wanted.into_iter().map(|callers| Work::Send {
            callers,
            bytes: 1024,
        });
        works.retain(|work| !matches!(work, Work::Send { .. }));
        works.splice(..0, sends);
    }
    let earlier = matches.get_one::<PathBuf>("earlier").cloned();
    let runtime = tokio::runtime::Runtime::new().context("start a runtime")?;
    let mut running = Vec::new();
    // RaftMQ's sides start last: the Java processes of RocketMQ and Kafka compile their code for minutes after their start.
    for kind in sides.into_iter().rev() {
        if kind == Kind::Earlier && earlier.is_none() {
            continue;
        }
        match cloud::as_servers(|| Side::start(kind, earlier.as_deref())) {
            Ok(side) => running.push(runtime.block_on(Running::new(side, &matches))?),
            Err(error) => say(format!("{} is left out: {error:#}", kind.name())),
        }
    }
    if running.is_empty() {
        works.clear();
    }
    let mut idle = String::new();
    if matches.get_flag("idle") {
        idle += "\n| side | idle cores | private MiB |\n|---|---|---|\n";
        let sets: Vec<&[u32]> = running.iter().map(|one| &*one.side.processes).collect();
        for (one, cost) in running.iter().zip(cost::idle(&sets)?) {
            writeln!(idle, "| {} | {cost} |", one.side.kind.name())?;
            cost.record(one.side.kind.name())?;
        }
    }
    let mut report = Report::default();
    // Kafka is several times slower at everything once it has many topics, so they come last.
    let (many_topics, others): (Vec<Work>, Vec<Work>) =
        works.iter().partition(|work| work.has_many_topics());
    for works in [others, many_topics] {
        for _ in 0..number(&matches, "rounds") {
            runtime.block_on(round(&works, &mut running, &mut report))?;
            // A side inherits background work from the one before it, so each gets every place.
            let first = running.len().min(1);
            running.rotate_left(first);
        }
    }
    let mut backlogs = String::new();
    for one in running.iter().filter(|one| one.load.producer().is_some()) {
        if let Some(messages) = matches.get_one("backlog") {
            backlogs += &runtime.block_on(backlog::table(&one.side, *messages))?;
        }
    }
    // Last, because it replaces the processes whose cost is measured.
    let mut failovers = BTreeMap::<Kind, Series>::new();
    for _ in 0..matches.get_one("kills").copied().unwrap_or(0_u64) {
        for Running { side, load, .. } in &mut running {
            if let (Servers::Ours(cluster), Some(producer)) = (&mut side.servers, load.producer()) {
                let name = side.kind.name();
                match runtime.block_on(failover::measure(cluster, producer)) {
                    Ok(time) => {
                        say(format!("  {name:10} failover in {}", ms(time)));
                        failovers.entry(side.kind).or_default().add(time);
                    }
                    Err(error) => say(format!("  {name:10} failed: {error:#}")),
                }
            }
        }
    }
    for one in running {
        runtime.block_on(one.load.end());
        one.side.end()?;
    }
    let ratios = report.latency_ratios() + &report.rate_ratios() + &report.serial_costs();
    let mut text = report.table() + &ratios + &idle + &backlogs;
    if !failovers.is_empty() {
        text += &failover::table(&failovers);
    }
    if let Some(counts) = matches.get_many::<u64>("groups") {
        let (time, rounds) = (Duration::from_secs(seconds), number(&matches, "rounds"));
        let counts: Vec<u64> = counts.copied().collect();
        match groups::table(&runtime, &counts, time, rounds) {
            Ok(table) => text += &table,
            Err(error) => say(format!("  groups failed: {error:#}")),
        }
    }
    if let Some(sizes) = matches.get_many::<u64>("fleet") {
        let (sizes, polls) = (Vec::from_iter(sizes.copied()), number(&matches, "polls"));
        text += &fleet::table(&runtime, &sizes, polls, Duration::from_secs(seconds))?;
    }
    for groups in matches.get_many::<usize>("diagnosis").into_iter().flatten() {
        text += &diagnosis::table(&runtime, *groups)?;
    }
    if matches.get_flag("adopt") {
        let warm_up = Duration::from_secs(number(&matches, "warm-up"));
        match adopt::table(
            Duration::from_secs(seconds),
            warm_up,
            number(&matches, "rounds"),
        ) {
            Ok(table) => text += &table,
            Err(error) => say(format!("  adoption failed: {error:#}")),
        }
    }
    if let Some(ms) = matches.get_one::<u64>("link") {
        match link::table(
            Duration::from_millis(*ms),
            seconds,
            number(&matches, "rounds"),
        ) {
            Ok(table) => text += &table,
            Err(error) => say(format!("  link failed: {error:#}")),
        }
    }
    if let Some(ms) = matches.get_one::<u64>("standby") {
        match standby::table(Duration::from_millis(*ms), Duration::from_secs(seconds)) {
            Ok(table) => text += &table,
            Err(error) => say(format!("  standby failed: {error:#}")),
        }
    }
    if let Some(ms) = matches.get_one::<u64>("archive") {
        let (delay, rounds) = (Duration::from_millis(*ms), number(&matches, "rounds"));
        let is_brief = matches.get_flag("brief");
        match archive::tables(&runtime, delay, seconds, rounds, is_brief) {
            Ok(tables) => text += &tables,
            Err(error) => say(format!("  archive failed: {error:#}")),
        }
    }
    println!("{text}");
    if let Some(directory) = matches.get_one::<PathBuf>("out") {
        std::fs::create_dir_all(directory).context("create the directory of --out")?;
        std::fs::write(directory.join("bench.md"), text).context("write the table")?;
    }
    Ok(())
}

/// A machine's speed changes from minute to minute, so the sides take turns at each workload.
async fn round(works: &[Work], running: &mut [Running], report: &mut Report) -> Result<()> {
    for work in works {
        say(format!("{}:", work.name()));
        for one in &mut *running {
            let name = one.side.kind.name();
            match one.measure(*work).await {
                Ok(Some(figures)) => {
                    say(format!("  {name:10} {figures}"));
                    figures.record(*work, one.side.kind)?;
                    report.add(*work, one.side.kind, figures);
                }
                Ok(None) => {}
                Err(error) => say(format!("  {name:10} failed: {error:#}")),
            }
        }
    }
    Ok(())
}

fn command() -> Command {
    let count = |name, default, help| {
        let parser = value_parser!(u64).range(1..);
        let arg = Arg::new(name).long(name).value_name("N");
        arg.value_parser(parser).default_value(default).help(help)
    };
    let optional = |name, unit, help| {
        let arg = Arg::new(name).long(name).value_name(unit);
        arg.value_parser(value_parser!(u64).range(1..)).help(help)
    };
    let list = |name, help| {
        let arg = Arg::new(name).long(name).value_name("NAME,…");
        arg.value_delimiter(',').help(help)
    };
    let folder = |name, help| {
        let arg = Arg::new(name).long(name).value_name("FOLDER");
        arg.value_parser(value_parser!(PathBuf)).help(help)
    };
    Command::new("bench")
        .about("RaftMQ and others at the same work, in turn on this machine")
        .arg(list(
            "sides",
            "Only these: ours, ours-async, dedup, beside-dedup, signed, policies, tls, grpc, \
             earlier, original, controller, controller-sync, kafka, nats, nats-sync, echo, \
             echo-sync; or none",
        ))
        .arg(list(
            "works",
            "Only these: send, steady, batch, drain, pop, latency, fanout, topics, sparse, shared",
        ))
        .arg(
            list("callers", "Sends of 1 KiB from so many callers, instead of the usual ones")
                .value_name("N,…")
                .value_parser(RangedU64ValueParser::<usize>::new().range(1..=65_536)),
        )
        .arg(
            Arg::new("security")
                .long("security")
                .action(ArgAction::SetTrue)
                .help("Other defaults: the sides ours, signed, policies and tls; sends of 1 KiB from 64 callers"),
        )
        .arg(
            Arg::new("kills")
                .long("kills")
                .value_name("N")
                .value_parser(value_parser!(u64))
                .help("Then kills the leader of each RaftMQ side so often, and times the next send"),
        )
        .arg(
            Arg::new("idle")
                .long("idle")
                .action(ArgAction::SetTrue)
                .help("First measures the CPU time and memory of each idle side"),
        )
        .arg(
            list("groups", "Last measures three processes with each of these numbers of groups")
                .value_name("N,…")
                .value_parser(value_parser!(u64).range(1..=100)),
        )
        .arg(
            list("fleet", "Last measures a group with each of these numbers of consumer processes")
                .value_name("N,…")
                .value_parser(value_parser!(u64).range(1..=100_000)),
        )
        .arg(
            list("diagnosis", "Last measures the diagnosis of each of these numbers of groups")
                .value_name("N,…")
                .value_parser(value_parser!(usize)),
        )
        .arg(count("connections", "1", "Connections that the callers share, with our client"))
        .arg(count("polls", "10", "Long polls of each process of --fleet"))
        .arg(
            Arg::new("adopt")
                .long("adopt")
                .action(clap::ArgAction::SetTrue)
                .help("Last measures how fast a shadow copies 200 topics of RocketMQ"),
        )
        .arg(
            Arg::new("link")
                .long("link")
                .value_name("MS")
                .value_parser(value_parser!(u64).range(..=1000))
                .help("Last measures a topic link with this round trip to its source"),
        )
        .arg(
            Arg::new("standby")
                .long("standby")
                .value_name("MS")
                .value_parser(value_parser!(u64).range(..=1000))
                .help("Last measures the lag of a standby region with this round trip"),
        )
        .arg(
            Arg::new("archive")
                .long("archive")
                .value_name("MS")
                .value_parser(value_parser!(u64).range(..=1000))
                .help("Last measures the archive, with this time added to each request to its bucket"),
        )
        .arg(
            Arg::new("brief")
                .long("brief")
                .action(ArgAction::SetTrue)
                .requires("archive")
                .help("Measures only the archive's sends and its replay"),
        )
        .arg(optional("flush", "MS", "Puts all stores on a disk whose writes take so long"))
        .arg(optional("round-trip", "MS", "Adds this to a round trip between servers"))
        .arg(optional("backlog", "N", "Then stores so many keyed messages beside a quiet producer"))
        .arg(
            Arg::new("budgets")
                .long("budgets")
                .value_parser(["check", "record"])
                .help("Only counts instructions, system calls and allocations per request"),
        )
        .arg(count("warm-up", "600", "The longest warm-up of a Java system, in seconds"))
        .arg(count("seconds", "10", "How long each work goes on"))
        .arg(count(
            "rounds",
            "1",
            "Turns of every side; the table has the medians",
        ))
        .arg(folder(
            "earlier",
            "mqbroker, mqnamesrv and mqadmin of another version",
        ))
        .arg(folder("out", "A directory for the table"))
        .subcommand(echo::command())
        .subcommand(
            Command::new(cloud::DISK_SERVER)
                .hide(true)
                .arg(Arg::new("micros").value_parser(value_parser!(u64))),
        )
}

fn number(matches: &ArgMatches, name: &str) -> u64 {
    matches.get_one(name).copied().unwrap_or(1)
}

/// Those of `all` that an option names, or all.
fn chosen<T>(
    matches: &ArgMatches,
    option: &str,
    mut all: Vec<T>,
    name: fn(&T) -> &'static str,
) -> Result<Vec<T>> {
    let Some(wanted) = matches.get_many::<String>(option) else {
        return Ok(all);
    };
    let wanted: Vec<&str> = wanted.map(|word| word.trim()).collect();
    for word in &wanted {
        let known = *word == "none" || all.iter().any(|one| name(one) == *word);
        ensure!(known, "--{option}: there is no {word:?}, see --help");
    }
    all.retain(|one| wanted.contains(&name(one)));
    Ok(all)
}

/// A side and its client.
struct Running {
    side: Side,
    load: Load,
    rehearsed: BTreeSet<Work>,
}

impl Running {
    async fn new(side: Side, matches: &ArgMatches) -> Result<Running> {
        let mut load = Load::new(&side, number(matches, "seconds")).await?;
        load.spread_sends(number(matches, "connections"))?;
        let warm_up = Duration::from_secs(number(matches, "warm-up"));
        // Opens connections, fetches routes, and has JVMs compile their code.
        load.warm_up(side.kind.name(), warm_up).await?;
        Ok(Running {
            side,
            load,
            rehearsed: BTreeSet::new(),
        })
    }

    /// Does a piece of work, if this side knows it: what came of it, and what it cost.
    async fn measure(&mut self, work: Work) -> Result<Option<Figures>> {
        if !self.load.prepare(work).await? {
            return Ok(None);
        }
        if self.load.rehearses(work) && self.rehearsed.insert(work) {
            self.load.run(work).await?;
        }
        let client = self.load.process();
        let before = Cost::now(&self.side.processes, client)?;
        let threads = Threads::now(&self.side.processes);
        let outcome = self.load.run(work).await?;
        let serial = Threads::now(&self.side.processes).since(&threads);
        let cost = Cost::now(&self.side.processes, client)?.since(&before);
        let cost = outcome.cost.unwrap_or(cost);
        let messages = outcome.messages;
        let figures = Figures::new(work, outcome, cost);
        Ok(Some(figures.with_serial(serial, messages)))
    }
}
