//! Chaos in short, from fixed seeds: each total fault alone, some at a time with lite topics,
//! liveness on small disks with an archive, the partial faults with TLS, access control, backups
//! and deduplication, and switchovers.
//! `cargo run --release --bin chaos` is the long form.
//!
//! This process moves into namespaces of its own before it starts any thread, so nothing outside is touched. Where that is not
//! permitted, the tests are skipped, loudly.

use std::process::ExitCode;

use anyhow::{Context, ensure};
use libtest_mimic::Arguments;
use raftmq_tests::chaos::kind::Kind;
use raftmq_tests::chaos::run::{Length, RunOptions, run};
use raftmq_tests::chaos::schedule::ScheduleOptions;
use raftmq_tests::disk::enter_private_mounts;
use raftmq_tests::figures::say;
use raftmq_tests::linearizability;
use raftmq_tests::network;
use raftmq_tests::s3;
use raftmq_tests::suite;

/// The faults that bear most on retention and pending messages.
const STORAGE: [Kind; 5] = [
    Kind::KillAll,
    Kind::Clock,
    Kind::DiskFull,
    Kind::Wipe,
    Kind::MajorityClock,
];

/// The seeds are chosen for short pauses and these faults. `alone`: the leader's clock, and later a
/// majority's, is a year ahead. `mixed`: a wipe during a long pause. `small_disks`: a wipe with one
/// clock a year ahead, then a full disk and a restart with a majority a year behind.
/// `partial`: every partial fault, and one changed store per round, so that none is skipped.
fn cases() -> [(&'static str, RunOptions); 5] {
    let (partial, total): (Vec<_>, Vec<_>) = Kind::ALL.into_iter().partition(|it| it.is_partial());
    let options = |seed, kinds: &[Kind], mixed, rounds| RunOptions {
        original: false,
        small_disks: false,
        archive: false,
        secure: false,
        backups: false,
        dedup: false,
        lite: false,
        regions: false,
        link_and_quota: false,
        wishes: ScheduleOptions {
            seed,
            kinds: kinds.to_vec(),
            mixed,
            members: 3,
        },
        length: Length::Rounds(rounds),
    };
    let mixed = RunOptions {
        lite: true,
        ..options(893, &total, true, 6)
    };
    let small_disks = RunOptions {
        small_disks: true,
        archive: true,
        ..options(3_899, &STORAGE, true, 2)
    };
    let partial = RunOptions {
        secure: true,
        backups: true,
        dedup: true,
        ..options(89_813, &partial, true, 5)
    };
    let regions = RunOptions {
        regions: true,
        ..options(1, &[Kind::Kill, Kind::Pause], true, 3)
    };
    [
        ("alone", options(2_440, &total, false, total.len())),
        ("mixed", mixed),
        ("small_disks", small_disks),
        ("partial", partial),
        ("regions", regions),
    ]
}

fn main() -> ExitCode {
    let arguments = Arguments::from_args();
    if !arguments.list {
        linearizability::fetch();
    }
    let namespaces = network::enter()
        .and_then(|()| enter_private_mounts())
        .context("no namespace can be made here");
    let trials = cases().map(|(name, wanted)| {
        let no_server = wanted.archive.then(s3::find).and_then(Result::err);
        let obstacle = namespaces.as_ref().err().or(no_server.as_ref());
        suite::trial(name, obstacle, move || {
            let again = || format!("to run it again: cargo run --release --bin chaos -- {wanted}");
            let report = run(&wanted).with_context(again)?;
            say(&report);
            ensure!(
                report.findings.is_empty(),
                "{} findings; {}",
                report.findings.len(),
                again()
            );
            Ok(())
        })
    });
    suite::run(arguments, trials.into())
}
