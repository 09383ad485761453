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

/// Otherwise the seeds would say nothing about them.
#[test]
fn seeds_overlap_flushes_and_hand_work_over() {
    let mut missing = vec!["overlapping-flushes", "hand-overs", "shared-responses"];
    let has_all = (0..25).any(|seed| {
        let mut simulation = Command::new(env!("CARGO_BIN_EXE_raftmq-sim"));
        let output = simulation.arg(format!("{seed}..{}", seed + 1)).output();
        let output = String::from_utf8(output.unwrap().stdout).unwrap();
        missing.retain(|event| !output.contains(event));
        missing.is_empty()
    });
    assert!(has_all, "no seed has {missing:?}");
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
fn consumers_skip_and_repeat_nothing_needlessly() {
    run(12, &["--pull"]);
    run(8, &["--pull", OUTAGES]);
    run(2, &["--pull", "--takeover"]);
    run(4, &["--pull", "--adopt"]);
}

#[test]
fn transactions_and_locks_hold_through_relocations() {
    run(4, &["--services"]);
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
fn leaders_withdraw_a_minority_and_restore_it() {
    run(6, &["--pods"]);
}

#[test]
fn history_survives_a_faulty_bucket() {
    run(6, &["--archive"]);
}

#[test]
fn history_survives_a_change_of_region() {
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

#[test]
fn an_adoption_keeps_every_offset() {
    run(8, &["--adopt"]);
}
