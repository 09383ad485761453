//! Reports skipped tests, and adapts `libtest-mimic` to the suites that enter namespaces. A process
//! has to enter them before it starts a thread, and the standard harness starts threads first.

use std::fmt;
use std::process::ExitCode;

use anyhow::{Error, Result, ensure};
use libtest_mimic::{Arguments, Completion, Failed, Trial};

use crate::figures::say;

/// If this variable is set, a test that lacks something on this machine fails instead of being skipped.
const COMPLETE: &str = "RAFTMQ_TESTS_COMPLETE";

/// Reports what is skipped and why. An error if `RAFTMQ_TESTS_COMPLETE` is set.
pub fn leave_out(what: impl fmt::Display) -> Result<()> {
    ensure!(
        std::env::var_os(COMPLETE).is_none(),
        "{what}, and {COMPLETE} is set"
    );
    say(format!("SKIPPED: {what}"));
    Ok(())
}

/// `full` under `test.sh --full`, otherwise `short`.
pub fn sized<T>(short: T, full: T) -> T {
    match std::env::var_os("RAFTMQ_TESTS_FULL") {
        Some(_) => full,
        None => short,
    }
}

/// A test.
pub type Case = fn() -> Result<()>;

/// A test that is skipped if `obstacle` says what this machine lacks.
pub fn trial(
    name: &str,
    obstacle: Option<&Error>,
    case: impl FnOnce() -> Result<()> + Send + 'static,
) -> Trial {
    let obstacle = obstacle.map(|error| format!("{error:#}"));
    Trial::ignorable_test(name, move || {
        let outcome = match obstacle {
            Some(reason) => leave_out(&reason).map(|()| Completion::ignored_with(reason)),
            None => case().map(|()| Completion::Completed),
        };
        outcome.map_err(|error| Failed::from(format!("{error:?}")))
    })
}

/// Runs the selected tests one after the other, because they share the process's namespaces.
pub fn run(mut arguments: Arguments, trials: Vec<Trial>) -> ExitCode {
    arguments.test_threads = Some(1);
    libtest_mimic::run(&arguments, trials).exit_code()
}
