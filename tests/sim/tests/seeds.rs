//! Seeds from 0 on, 100 of them or as many as `SIM_SEEDS` says: three quarters with plain groups,
//! the others with changes of members or outages.

use std::env::var;
use std::process::Command;

const MEMBERS_CHANGE: &str = "--members-change";
const OUTAGES: &str = "--outages";

/// Runs `percent` of the seeds with these options.
fn run(percent: u64, options: &[&str]) {
    let wanted = var("SIM_SEEDS").ok();
    let wanted = wanted.map_or(100, |count| count.parse().expect("SIM_SEEDS, a number"));
    // Rounded up, so that each feature gets a seed. The simulator rejects an empty range.
    let seeds = format!("0..{}", u64::div_ceil(wanted * percent, 100));
    let mut simulation = Command::new(env!("CARGO_BIN_EXE_raftmq-sim"));
    let status = simulation.arg(seeds).args(options).status();
    assert!(status.expect("the simulation").success());
}

#[test]
fn an_empty_range_of_seeds_does_not_pass() {
    let simulation = Command::new(env!("CARGO_BIN_EXE_raftmq-sim"))
        .arg("5..5")
        .output();
    assert_eq!(simulation.expect("the simulation").status.code(), Some(2));
}

#[test]
fn invariants_hold() {
    run(75, &[]);
}

#[test]
fn invariants_hold_while_members_come_and_go() {
    run(15, &[MEMBERS_CHANGE]);
}

/// With ASYNC_FLUSH, all machines lose power at once.
#[test]
fn invariants_hold_after_outages() {
    run(10, &[OUTAGES]);
}

#[test]
fn the_promises_of_pop_hold() {
    run(8, &["--pop"]);
}

#[test]
fn the_promises_of_lite_topics_hold() {
    run(6, &["--lite"]);
}

#[test]
fn each_key_is_stored_exactly_once() {
    run(8, &["--dedup"]);
}

#[test]
fn a_link_copies_each_message_once() {
    run(8, &["--link"]);
}

#[test]
fn history_survives_a_faulty_bucket() {
    run(6, &["--archive"]);
    run(1, &["--archive", "--regions"]);
    run(1, &["--archive", "--takeover"]);
}

#[test]
fn invariants_hold_through_switchovers() {
    run(8, &["--regions"]);
}

#[test]
fn takeovers_leave_one_log() {
    run(8, &["--takeover"]);
}

#[test]
fn a_lost_leader_is_replaced_in_time() {
    run(15, &["--failover"]);
}

/// Seeds of long runs that have shown a violation. They need `--messages-only`: with waiting messages in the log the same faults
/// would not meet the group in the same state. Seeds that showed a violation with waiting messages are among those of the short
/// run.
#[test]
fn what_was_found_stays_mended() {
    let seeds = [
        // A power cut of all members left a later write on two of them, and an earlier one, never flushed, on none.
        "9839",
        "27436",
        "29508",
        "50199",
        "62718",
        "73116",
        "92470",
        "94247",
        "94932",
        "95008",
        "98368",
        // No member could be elected without one that had lost unflushed entries. That one did not know which voters count: it
        // took one set of voters where there were two, or had lost the last change of members.
        "187 --members-change",
        "1037 --members-change",
        "1458 --members-change",
        "1910 --members-change",
        // A leader finished a change by which it left the group itself, and began another one.
        "469 --members-change",
        // After an outage every member waited for another one that has what no disk had any more.
        "4 --outages",
        "5 --outages",
        // Damage that was never flushed was taken for flushed after the next start.
        "3 --outages",
        "70 --outages",
        // A group forgot that it had been formed.
        "395 --outages",
    ];
    replay(&seeds, &["--messages-only"]);
}

/// Seeds whose violation needs timers, or a lost or corrupt store.
#[test]
fn seeds_with_partial_faults_stay_fixed() {
    let seeds = [
        // Corruption from an applied entry to an uncommitted one kept a member from starting.
        "3977",
        // A member waited for corrupt entries that a later leader had replaced, while a second
        // member was recovering.
        "9277",
        "17935",
        // The first candidate lost its log, and the others could not form a group after voting.
        "20224 --link",
    ];
    replay(&seeds, &[]);
}

/// A new leader queued sends beyond `standbyLagMax`.
/// A member joined a takeover with two uncommitted memberships that the new log lacked.
/// A member that waited for the repair of its log was never fenced.
#[test]
fn seeds_with_takeovers_stay_fixed() {
    replay(&["14", "81", "2973"], &["--takeover"]);
}

/// A switchover that was reversed during joint consensus moved the leadership back and forth.
/// After a power loss, a member of the new standby was elected, and kept the leadership.
#[test]
fn seeds_with_switchovers_stay_fixed() {
    replay(&["1606", "13401"], &["--regions"]);
}

/// The first leader is wiped before it has replicated anything. Its successor reused term 1.
#[test]
fn seeds_with_a_lost_start_reuse_no_term() {
    let output = Command::new(env!("CARGO_BIN_EXE_raftmq-sim"))
        .args(["2205", "--pop", "--lite", "--dedup", "--link"])
        .env("RUST_LOG", "info")
        .output()
        .expect("the simulation");
    let trace = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{trace}");
    let after_wipe = trace.split_once("is wiped").unwrap_or_default().1;
    assert!(
        after_wipe.contains("formed the group"),
        "this seed no longer reaches its case"
    );
}

fn replay(seeds: &[&str], options: &[&str]) {
    for words in seeds {
        let mut simulation = Command::new(env!("CARGO_BIN_EXE_raftmq-sim"));
        simulation
            .args(words.split(' '))
            .args(options)
            .arg("--quiet");
        let output = simulation.output();
        let output = output.expect("the simulation");
        let said = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "seed {words}: {said}");
    }
}
