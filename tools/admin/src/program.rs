//! The programs of this crate, for their own executables and for one that holds them all.

pub mod benchmark;
pub mod drill;
pub mod mqadmin;
pub mod quickstart;

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::process::ExitCode;

fn strings(arguments: impl IntoIterator<Item = OsString>) -> Vec<String> {
    let string = |argument: OsString| argument.to_string_lossy().into_owned();
    arguments.into_iter().map(string).collect()
}

/// Prints the usage line. That is a failure, unless the `first` argument asks for help.
fn usage(command: &str, first: Option<&str>) -> ExitCode {
    let line = format!("usage: {command} [options], -h for the options");
    if matches!(first, Some("-h" | "--help")) {
        drop(writeln!(io::stdout(), "{line}"));
        return ExitCode::SUCCESS;
    }
    eprintln!("{line}");
    ExitCode::FAILURE
}
