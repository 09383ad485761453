//! Instructions, system calls and allocations of a group for one request, compared with
//! `budgets.json`. The members run under Callgrind, which needs no hardware counters.
//!
//! Requests run one at a time with a pause, so each has an entry and wake-ups of its own however
//! fast the machine is. The members' clocks nearly stand still, so their timers add little.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_tests::binaries::crate_dir;
use raftmq_tests::calls;
use raftmq_tests::cluster::{Cluster, Options, Site};
use raftmq_tests::pop::{Subscription, popped};
use raftmq_tests::wait::{pause, wait_ok};
use raftmq_tests::wire::Connection;
use tempfile::NamedTempFile;

const TOPIC: &str = "Counted";
const COUNTED: [&str; 4] = ["instructions", "system calls", "allocations", ON_LOOP];
/// Those of the busiest event loop, which bound a group's throughput.
const ON_LOOP: &str = "instructions on the loop";
/// Messages of a batch, whose entry is large enough for the loop to hand work over.
const BATCH: usize = 256;
const ALLOCATORS: [&str; 4] = ["malloc", "calloc", "realloc", "posix_memalign"];
const TOLERANCE: f64 = 1.05;
/// Small counts may rise by this much, as the scheduler decides whether a wake-up is a system call.
const SLACK: f64 = 2.5;
const START_WITHIN: Duration = Duration::from_secs(180);
const REQUESTS: u32 = 40;
const ROUNDS: usize = 7;
/// Time for the slower follower to finish.
const PAUSE: Duration = Duration::from_millis(10);
/// Followers apply several entries at once. After this time they have applied the last ones of a
/// round despite their slow clocks, so every round counts the same work.
const UNTIL_APPLIED: Duration = Duration::from_millis(800);

type Counts = [f64; 4];

/// Fails if a count exceeds its budget, unless it `records` the counts as the new budgets.
pub(crate) fn check(records: bool) -> Result<()> {
    ensure!(
        cfg!(debug_assertions),
        "the budgets are for the build of test.sh"
    );
    let (found, path) = (measure()?, crate_dir().join("bench/budgets.json"));
    if records {
        std::fs::write(&path, serde_json::to_string_pretty(&found)? + "\n")?;
    }
    let budgets: BTreeMap<String, f64> = serde_json::from_slice(&std::fs::read(&path)?)?;
    let mut exceeded = Vec::new();
    for (name, count) in found {
        let budget = budgets
            .get(&name)
            .with_context(|| format!("no budget for {name}"))?;
        println!(
            "{name:24}{count:10.1} of {budget:10.1}: {:.3}",
            count / budget
        );
        ensure!(count > budget / 2.0, "{name} is too low to be right");
        exceeded.extend((count > (budget * TOLERANCE).max(budget + SLACK)).then_some(name));
    }
    ensure!(
        exceeded.is_empty(),
        "over budget: {exceeded:?}; if that is intended, run bench --budgets record"
    );
    Ok(())
}

fn measure() -> Result<BTreeMap<String, f64>> {
    let callgrind = "valgrind -q --tool=callgrind --collect-systime=yes --compress-strings=no --dump-line=no \
         --separate-threads=yes";
    let (library, since) = (NamedTempFile::new()?, NamedTempFile::new()?);
    since.as_file().set_len(8)?;
    let mut compiler = Command::new("cc");
    compiler
        .args(["-O", "-shared", "-fPIC", "-o"])
        .arg(library.path());
    let compiled = compiler
        .arg(crate_dir().join("bench/slow_clock.c"))
        .status();
    ensure!(
        compiled.context("run cc")?.success(),
        "slow_clock.c does not compile"
    );
    let preload = [
        "env".to_owned(),
        format!("LD_PRELOAD={}", library.path().display()),
        format!("RAFTMQ_SLOW_SINCE={}", since.path().display()),
    ];
    let site = Site {
        enter: preload
            .into_iter()
            .chain(callgrind.split(' ').map(str::to_owned))
            .collect(),
        ..Site::default()
    };
    let options = Options {
        sites: vec![site; 3],
        ..Options::stock()
    };
    let options = options
        .with("raftHeartbeatIntervalMs", "1000")
        .with("raftElectionTimeoutMinMs", "4000")
        .with("raftElectionTimeoutMaxMs", "8000")
        .with("storeScrubRate", "0");
    let mut cluster = Cluster::prepare(options)?;
    cluster.start_nameserver(0)?;
    cluster.start_all()?;
    wait_ok("a start under Valgrind", START_WITHIN, PAUSE, || {
        cluster.wait_serving()
    })?;
    cluster.wait_all_vote()?;
    cluster.create_topic(TOPIC, 1)?;
    let leader = cluster.wait_leader()?;
    let mut connection = Connection::open(&cluster.members[leader].address())?;
    // Time has to pass for the groups to be created, and for the connection to join the event loop.
    for kind in ["send", "pull", "pop", "send"] {
        (0..REQUESTS).try_for_each(|_| request(kind, &mut connection))?;
    }
    // In the near future, so that no clock goes back.
    since
        .as_file()
        .write_all_at(&(monotonic_ns() + 100_000_000).to_ne_bytes(), 0)?;
    let mut found = BTreeMap::new();
    for kind in ["send", "pull", "pop", "batch"] {
        let requests = if kind == "batch" { 4 } else { REQUESTS };
        let counts = typical(&cluster, requests, || request(kind, &mut connection))?;
        let counts = COUNTED.iter().zip(counts);
        for (what, count) in counts.filter(|(what, _)| (**what == ON_LOOP) == (kind == "batch")) {
            found.insert(format!("{kind}: {what}"), (count * 10.0).round() / 10.0);
        }
    }
    since.as_file().write_all_at(&[0; 8], 0)?;
    cluster.passed()?;
    Ok(found)
}

fn monotonic_ns() -> i64 {
    let mut now = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: `now` is valid for writes.
    unsafe { libc::clock_gettime(libc::CLOCK_MONOTONIC, &mut now) };
    now.tv_sec * 1_000_000_000 + now.tv_nsec
}

fn request(kind: &str, connection: &mut Connection) -> Result<()> {
    match kind {
        "send" => {
            calls::send(connection, &calls::send_request(TOPIC, 0, "", &[7; 1024]))?;
        }
        "batch" => {
            let batch = calls::batch_request(TOPIC, 0, [("", [7; 1024]); BATCH]);
            calls::call(connection, &batch).and_then(calls::sent)?;
        }
        "pull" => {
            let pulled = calls::pull(connection, kind, TOPIC, 0, 0, Duration::ZERO)?;
            ensure!(pulled.records()?.len() == 32, "the pull is not full");
        }
        _ => {
            let group = Subscription {
                group: kind,
                topic: TOPIC,
            };
            let pop = group
                .pop(Duration::from_secs(600), Duration::ZERO)
                .with("maxMsgNums", 1);
            let messages = popped(calls::call(connection, &pop)?)?;
            pause(PAUSE);
            calls::call(
                connection,
                &group.ack(&messages.first().context("the pop is empty")?.handle),
            )?;
        }
    }
    pause(PAUSE);
    Ok(())
}

/// The second-lowest counts of several rounds. Background work adds to many rounds, and the lowest
/// is often one in which wake-ups coincided.
fn typical(
    cluster: &Cluster,
    requests: u32,
    mut request: impl FnMut() -> Result<()>,
) -> Result<Counts> {
    let mut rounds = [Counts::default(); ROUNDS];
    for round in &mut rounds {
        (0..requests).try_for_each(|_| request())?;
        pause(UNTIL_APPLIED);
        *round = take_counts(cluster)?;
    }
    Ok(std::array::from_fn(|nth| {
        let mut counts = rounds.map(|round| round[nth]);
        counts.sort_by(f64::total_cmp);
        counts[1] / f64::from(requests)
    }))
}

/// What all members have counted since the last call.
fn take_counts(cluster: &Cluster) -> Result<Counts> {
    for process in cluster.members.iter().flat_map(|member| &member.process) {
        let dumped = Command::new("vgdb")
            .args([&format!("--pid={}", process.pid()), "dump"])
            .output()?;
        ensure!(
            dumped.status.success(),
            "vgdb: {}",
            String::from_utf8_lossy(&dumped.stderr)
        );
    }
    let mut counts = Counts::default();
    for entry in std::fs::read_dir(cluster.root())? {
        let entry = entry?;
        if entry
            .file_name()
            .to_string_lossy()
            .starts_with("callgrind.out")
        {
            add_dump(&entry.path(), &mut counts)?;
        }
    }
    Ok(counts)
}

fn add_dump(path: &Path, counts: &mut Counts) -> Result<()> {
    let (dump, mut callee) = (std::fs::read_to_string(path)?, "");
    for line in dump.lines() {
        let mut words = line.split([' ', '=']);
        match (words.next(), words.next()) {
            (Some("totals:"), Some(instructions)) => {
                counts[0] += instructions.parse::<f64>()?;
                if dump.contains("RaftCore") {
                    counts[3] = counts[3].max(instructions.parse()?);
                }
                counts[1] += words.next().unwrap_or("0").parse::<f64>()?;
            }
            (Some("cfn"), Some(name)) => callee = name,
            (Some("calls"), Some(calls)) if callee == "read_clock" => {
                counts[1] -= calls.parse::<f64>()?
            }
            (Some("calls"), Some(calls)) if ALLOCATORS.contains(&callee) => {
                counts[2] += calls.parse::<f64>()?
            }
            _ => {}
        }
    }
    Ok(std::fs::remove_file(path)?)
}
