//! The invariants notice what is broken on purpose.

use std::process::Command;

/// Few, as most of them show a flaw.
const SEEDS: &str = "0..40";

fn failures(flaw: &str) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_raftmq-sim"))
        .args([SEEDS, "--flaw", flaw])
        .output()
        .expect("the simulation");
    assert!(!output.status.success(), "{flaw}: no invariant noticed");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// The promise that is broken is named, not just a member that does not come up.
fn breaks(flaw: &str, invariants: &[&str]) {
    let failures = failures(flaw);
    let named = |invariant: &&str| failures.contains(&format!("VIOLATION of {invariant} "));
    assert!(invariants.iter().any(named), "{failures}");
}

#[test]
fn a_disk_that_does_not_flush() {
    breaks(
        "lying-disk",
        &["leader_completeness", "state_machine_order"],
    );
}

#[test]
fn members_that_vote_without_what_they_acknowledged() {
    breaks("forgetful", &["leader_completeness"]);
}

/// The deposed leader commits other entries at indexes that its successor has committed.
#[test]
fn wiped_members_that_acknowledge_a_deposed_leader() {
    breaks(
        "no-term-recovery",
        &["state_machine_order", "no_acknowledged_loss"],
    );
}

/// Leaders that do not deliver waiting messages as they should, and a log that is trimmed too far.
#[test]
fn steps_that_are_none() {
    for (flaw, invariant) in [
        ("impatient", "single_delivery"),
        ("forgetting", "delivery"),
        ("halved", "delivery_by_row"),
        ("trimming", "needed_records"),
    ] {
        breaks(flaw, &[invariant]);
    }
}

/// These do nothing to the members: the invariants are shown something else than what is.
#[test]
fn what_is_not_so_is_not_believed() {
    for (flaw, invariant) in [
        ("two-leaders", "election_safety"),
        ("forged", "log_matching"),
        ("overruled", "state_machine_order"),
        ("gap", "dense_offsets"),
        ("lost", "no_acknowledged_loss"),
        ("scribbled", "identical_segments"),
        ("stuck", "liveness"),
        ("torn", "whole_steps"),
    ] {
        breaks(flaw, &[invariant]);
    }
}
