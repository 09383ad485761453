//! Stores and their disks: trimmed logs, members that have lost their store, damaged bytes, disks that hang, fail or run
//! full.
//!
//! This process moves into a mount namespace of its own before it starts any thread, so that small disks mounted for members
//! are gone with it. Where that is not permitted, the tests that need it are skipped, loudly.
//!
//! `cargo test … --test storage -- NAME` runs the tests whose names contain NAME.

mod archive;
mod backlog;
mod damaged;
#[path = "../upgrade/earlier.rs"]
#[allow(dead_code, reason = "only the binaries are needed here")]
mod earlier;
mod flush;
mod full;
mod lite;
mod pending;
mod restored;
mod seeded;
mod small;
mod standby;
mod traffic;
mod trimmed;

use std::process::ExitCode;

use anyhow::Context;
use libtest_mimic::Arguments;
use raftmq_tests::cluster::Options;
use raftmq_tests::disk::enter_private_mounts;
use raftmq_tests::suite::{self, Case};

/// Name, test, whether it mounts disks.
const ALL: &[(&str, Case, bool)] = &[
    ("trimmed::under_load", trimmed::under_load, false),
    ("seeded::past_the_log", seeded::past_the_log, false),
    ("seeded::wiped_and_killed", seeded::wiped_and_killed, false),
    ("seeded::outdated_config", seeded::outdated_config, false),
    ("seeded::a_new_member", seeded::a_new_member, false),
    ("damaged::in_the_log", damaged::in_the_log, false),
    ("damaged::while_stopped", damaged::while_stopped, false),
    ("damaged::truncated", damaged::truncated, false),
    (
        "backlog::reads_only_its_messages",
        backlog::reads_only_its_messages,
        false,
    ),
    (
        "backlog::delays_no_other_request",
        backlog::delays_no_other_request,
        false,
    ),
    (
        "restored::to_the_end_and_to_a_time",
        restored::to_the_end_and_to_a_time,
        false,
    ),
    ("restored::frozen_backup", restored::frozen_backup, false),
    ("lite::retention", lite::retention, false),
    ("lite::expiry", lite::expiry, false),
    ("lite::archived", lite::archived, false),
    ("lite::restored", lite::restored, false),
    ("lite::full_disk", lite::full_disk, true),
    ("flush::hanging", flush::hanging, false),
    ("flush::failing", flush::failing, false),
    (
        "full::of_the_leader_and_of_all",
        full::of_the_leader_and_of_all,
        true,
    ),
    ("pending::relocated", pending::relocated, true),
    ("pending::quota", pending::quota, true),
    (
        "pending::stuck_group_upgraded",
        pending::stuck_group_upgraded,
        true,
    ),
    ("pending::corrupt", pending::corrupt, true),
    (
        "small::too_small_for_its_segments",
        small::too_small_for_its_segments,
        true,
    ),
    ("small::followers", small::followers, true),
    ("small::hung_follower", small::hung_follower, true),
    ("small::seeded", small::seeded, true),
    ("standby::full", standby::full, true),
    (
        "small::full_to_the_last_byte",
        small::full_to_the_last_byte,
        true,
    ),
    (
        "small::full_before_the_state_is_durable",
        small::full_before_the_state_is_durable,
        true,
    ),
];

fn main() -> ExitCode {
    let mounts = enter_private_mounts().context("nothing can be mounted here");
    let no_mounts = mounts.as_ref().err();
    let trials = ALL
        .iter()
        .map(|&(name, case, mounting)| suite::trial(name, no_mounts.filter(|_| mounting), case));
    let trials = trials.chain(archive::trials(no_mounts)).collect();
    suite::run(Arguments::from_args(), trials)
}

/// Bytes of a segment.
const SEGMENT: u64 = 4 << 20;

/// Small segments, of which nothing goes unless the test asks for it, whatever this machine's hour and disk are.
fn options() -> Options {
    Options {
        segment_bytes: SEGMENT,
        ..Options::default()
    }
    .with("maxMessageSize", "131072")
    .with("fileReservedTime", "0")
    .with("deleteWhen", &far_hour().to_string())
    .with("diskMaxUsedSpaceRatio", "95")
    .with("cleanFileForciblyEnable", "false")
    .with("cleanResourceInterval", "100")
    .with("deleteCommitLogFilesInterval", "0")
}

/// An hour of the local day that does not come soon.
fn far_hour() -> i32 {
    // SAFETY: all-zero bytes are a valid value of this struct of numbers and an optional pointer.
    let mut local: libc::tm = unsafe { std::mem::zeroed() };
    // SAFETY: plain calls; the pointers are to live values, and no time is asked to be stored.
    unsafe {
        let now = libc::time(std::ptr::null_mut());
        libc::localtime_r(&raw const now, &raw mut local);
    }
    (local.tm_hour + 12) % 24
}
