//! `raftmq try`: a cluster on one machine, with a nameserver and a process for each member.
//!
//! `arguments`, `options`, `layout` and `config` are pure. An action manages servers in the
//! background; without one, `foreground` supervises the same servers until Ctrl-C.

mod actions;
mod arguments;
mod cluster;
mod config;
mod console;
mod foreground;
mod groups;
mod layout;
mod options;
mod process;
mod programs;
mod screen;
mod servers;
mod terminal;

use std::ffi::OsString;
use std::process::ExitCode;

use anyhow::Result;

pub(crate) use arguments::describe;
use arguments::{Action, Request};
use cluster::Cluster;

/// Runs `raftmq try` with the arguments that follow `try`.
pub(crate) fn main(words: impl IntoIterator<Item = OsString>) -> ExitCode {
    let words: Vec<OsString> = words.into_iter().collect();
    let is_script = words.first().is_some_and(|it| it == arguments::SCRIPT);
    let name = if is_script { "fast-try.sh" } else { "raftmq" };
    let (error, code) = match arguments::parse(&words) {
        Ok(request) if request.wants_help => {
            terminal::write(&arguments::usage(is_script));
            return ExitCode::SUCCESS;
        }
        Ok(request) if is_script && request.action.is_none() => {
            eprint!("{}", arguments::usage(is_script));
            return ExitCode::FAILURE;
        }
        Ok(request) => match run(&request) {
            Ok(()) => return ExitCode::SUCCESS,
            Err(error) => (error, 1),
        },
        // Every failure of an action has code 1, as in fast-try.sh. Elsewhere bad usage has code 2.
        Err(error) => {
            let is_action = |word: &OsString| word.to_str().and_then(Action::named).is_some();
            let has_action = is_script || words.iter().any(is_action);
            (error, if has_action { 1 } else { 2 })
        }
    };
    eprintln!("{name}: {error:#}");
    ExitCode::from(code)
}

fn run(request: &Request) -> Result<()> {
    let cluster = Cluster::open(request)?;
    match request.action {
        Some(action) => actions::run(&cluster, action, request.target.as_deref()),
        None => foreground::run(&cluster),
    }
}
