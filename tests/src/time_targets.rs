//! Targets for elapsed times, which only an idle machine can judge.

use std::time::Duration;

/// Whether this is `test.sh --timed` or `--full`.
pub fn are_times_judged() -> bool {
    std::env::var_os("RAFTMQ_TESTS_TIMED").is_some()
}

/// Prints a time with its target. A test that calls this belongs in `TIMED` of the runner's tiers.
///
/// # Panics
/// If the target is missed in `test.sh --timed` or `--full`, which run such tests one at a time.
#[track_caller]
pub fn time_target(what: &str, took: Duration, target_ms: u128) {
    let result = format!("{what} took {took:?}; the target is {target_ms} ms");
    println!("{result}");
    assert!(
        !are_times_judged() || took.as_millis() < target_ms,
        "{result}"
    );
}
