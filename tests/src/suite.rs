//! Runs the tests of suites whose process enters namespaces. It has to do that before it starts a thread, and libtest
//! starts threads first. Also reports skipped tests, for all suites.

use std::fmt;
use std::process::ExitCode;

use anyhow::{Error, Result, ensure};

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

/// The tests of a suite, one after the other: those whose names contain one of the words of the command line, or all.
pub struct Suite {
    words: Vec<String>,
    /// `--list` and `--exact` work as in libtest. Others are ignored.
    flags: Vec<String>,
    passed: usize,
    failed: Vec<&'static str>,
}

impl Suite {
    /// A suite that runs the tests which the command line names.
    pub fn from_args() -> Suite {
        let (flags, words) = std::env::args()
            .skip(1)
            .partition(|word| word.starts_with('-'));
        Suite {
            words,
            flags,
            passed: 0,
            failed: Vec::new(),
        }
    }

    /// Whether the tests are only listed.
    pub fn lists(&self) -> bool {
        self.flags.iter().any(|flag| flag == "--list")
    }

    /// Runs a test if the command line asks for it. Skips it if `lacks` says what is missing on this machine.
    pub fn run(
        &mut self,
        name: &'static str,
        lacks: Option<&Error>,
        case: impl FnOnce() -> Result<()>,
    ) {
        let exact = self.flags.iter().any(|flag| flag == "--exact");
        let named = |word: &String| name == word || (!exact && name.contains(word.as_str()));
        if !self.words.is_empty() && !self.words.iter().any(named) {
            return;
        }
        if self.lists() {
            return println!("{name}: test");
        }
        say(format!("test {name} ..."));
        let done = match lacks {
            Some(error) => leave_out(format!("{error:#}")),
            None => case(),
        };
        match done {
            Ok(()) if lacks.is_some() => say(format!("test {name} ... ignored")),
            Ok(()) => {
                say(format!("test {name} ... ok"));
                self.passed += 1;
            }
            Err(error) => {
                say(format!("test {name} ... FAILED: {error:?}"));
                self.failed.push(name);
            }
        }
    }

    /// Success if no test failed.
    pub fn verdict(self) -> ExitCode {
        if self.failed.is_empty() {
            if !self.lists() {
                say(format!("test result: ok. {} passed", self.passed));
            }
            return ExitCode::SUCCESS;
        }
        say(format!("failed: {}", self.failed.join(", ")));
        ExitCode::FAILURE
    }
}
