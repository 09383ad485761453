//! The invariants notice what is broken on purpose.

use std::process::Command;

/// Runs seeds until one names a broken invariant, not just a member that does not come up. Most
/// seeds show a flaw. Some flaws show in only a few seeds of 100, so their search begins at a
/// known one; any change of the members' messages can move it.
fn breaks(flaw: &str, invariants: &[&str]) {
    let mut seeds = match flaw {
        "lying-disk" => 72..500,
        "no-generations" => 71..500,
        "archive-skipping" => 73..500,
        "pods-unfenced" => 21..500,
        "pull-start" | "pull-foreign" => 6..500,
        "pull-commit" => 21..500,
        _ => 0..40,
    };
    let noticed = seeds.any(|seed| {
        // A range, so that the driver of many seeds has to report the failure too.
        let output = Command::new(env!("CARGO_BIN_EXE_raftmq-sim"))
            .args([&format!("{seed}..{}", seed + 1), "--flaw", flaw])
            .output()
            .expect("the simulation");
        let said = String::from_utf8_lossy(&output.stdout);
        let named = |invariant: &&str| said.contains(&format!("VIOLATION of {invariant} "));
        !output.status.success() && invariants.iter().any(named)
    });
    assert!(noticed, "{flaw}: none of {invariants:?} noticed");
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

#[test]
fn members_that_take_a_corrupt_tail_for_a_torn_write() {
    breaks("no-tail-check", &["leader_completeness"]);
    breaks("no-sector-check", &["leader_completeness"]);
}

#[test]
fn members_that_vote_from_an_older_copy() {
    breaks("no-witnesses", &["leader_completeness"]);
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

#[test]
fn transactions_with_two_outcomes_and_locks_with_two_owners() {
    breaks("services-checks", &["transaction_outcomes"]);
    breaks("services-locks", &["single_owner"]);
}

#[test]
fn leaders_that_misplace_consumers() {
    for flaw in ["pull-start", "pull-foreign", "pull-commit"] {
        breaks(flaw, &["no_skipped_message"]);
    }
    breaks("pull-unrecorded", &["no_needless_rewind"]);
}

#[test]
fn leaders_that_break_the_promises_of_pop() {
    breaks("pop-eager", &["pop_ack_is_final"]);
    breaks("pop-losing", &["pop_redelivery"]);
    breaks("pop-early", &["pop_invisible_time"]);
    breaks("pop-unordered", &["pop_order"]);
}

#[test]
fn leaders_that_break_the_promises_of_lite_topics() {
    for (flaw, invariant) in [
        ("lite-skipping", "lite_gaps"),
        ("lite-unordered", "lite_order"),
        ("lite-acking", "lite_one_batch"),
        ("lite-eager", "lite_ack_is_final"),
        ("lite-early", "lite_invisible_time"),
        ("lite-shared", "lite_single_owner"),
    ] {
        breaks(flaw, &[invariant]);
    }
}

#[test]
fn leaders_that_copy_wrongly() {
    for flaw in ["link-halved", "link-impatient"] {
        breaks(flaw, &["linked_once"]);
    }
}

#[test]
fn archives_that_lose_or_leak() {
    for (flaw, invariant) in [
        ("archive-trimming", "archived_before_trim"),
        ("archive-eager", "no_missing_object"),
        ("archive-skipping", "true_gaps"),
        ("archive-shifted", "readable_history"),
        ("archive-leaking", "no_leftovers"),
    ] {
        breaks(flaw, &[invariant]);
    }
}

#[test]
fn late_withdrawals_that_nothing_fences() {
    breaks("pods-unfenced", &["minority_withdrawn"]);
}

#[test]
fn generations_that_accept_each_other() {
    breaks("no-generations", &["one_log", "salvage"]);
}

#[test]
fn leaders_that_store_duplicates() {
    for flaw in ["dedup-off", "dedup-unclaimed", "dedup-any-term"] {
        breaks(flaw, &["exactly_once"]);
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
        ("silent-kill", "failover_time"),
    ] {
        breaks(flaw, &[invariant]);
    }
}

#[test]
fn a_cut_before_the_last_send_is_caught() {
    breaks("adopt-early", &["adopted_offsets"]);
}
