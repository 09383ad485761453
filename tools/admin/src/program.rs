//! The programs of this crate, for their own executables and for one that holds them all.

pub mod benchmark;
pub mod drill;
pub mod mqadmin;
pub mod quickstart;

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::process::ExitCode;

use crate::options::{self, Given, Opt};

fn strings(arguments: impl IntoIterator<Item = OsString>) -> Vec<String> {
    let string = |argument: OsString| argument.to_string_lossy().into_owned();
    arguments.into_iter().map(string).collect()
}

fn version(program: &str) -> ExitCode {
    drop(writeln!(
        io::stdout(),
        "{program} {}",
        env!("CARGO_PKG_VERSION")
    ));
    ExitCode::SUCCESS
}

/// The options that were given, or the exit code after printing the help.
fn parse(command: &str, known: &[Opt], arguments: &[String]) -> Result<Given, ExitCode> {
    match options::parse(known, arguments) {
        Ok(given) if given.has("h") => {
            print!("{}", options::help(command, known));
            Err(ExitCode::SUCCESS)
        }
        Ok(given) => Ok(given),
        Err(refused) => {
            eprint!("{refused}\n{}", options::help(command, known));
            Err(ExitCode::FAILURE)
        }
    }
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
