//! RaftMQ in one program, to try it without anything else.
//!
//! ```text
//! raftmq try                 a nameserver and three members on this machine, and how they are
//! raftmq console …           the web console
//! raftmq quickstart …        sends and receives messages
//! raftmq admin …             mqadmin
//! raftmq broker …            mqbroker
//! raftmq nameserver …        mqnamesrv
//! raftmq storetool …         storetool
//! ```
//!
//! The members of a try are processes of their own, which can be killed as real ones are. When this program is started by a link with the
//! name of another one, such as `mqbroker`, it acts as that program: a build for a first try needs no other.

mod confs;
mod console;
mod group;
mod show;

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Arg, ArgMatches, Command, value_parser};

use confs::{BASE_MAX, TryLayout};

fn main() -> ExitCode {
    let mut arguments = std::env::args_os();
    let program = arguments.next().unwrap_or_default();
    let name = Path::new(&program).file_name().and_then(OsStr::to_str);
    let word = match name {
        Some(name @ ("mqbroker" | "mqnamesrv" | "mqadmin" | "quickstart" | "storetool")) => {
            Some(name.to_owned())
        }
        _ => arguments.next().and_then(|word| word.into_string().ok()),
    };
    // Each of these programs reads its own arguments.
    match word.as_deref() {
        Some("broker" | "mqbroker") => {
            end_with_parent();
            raftmq_broker::process::main(arguments)
        }
        Some("nameserver" | "mqnamesrv") => {
            end_with_parent();
            return raftmq_namesrv::process::main(arguments);
        }
        Some("admin" | "mqadmin") => return raftmq_admin::program::mqadmin::main(arguments),
        Some("console") => return raftmq_console::process::main(arguments),
        Some("quickstart") => return raftmq_admin::program::quickstart::main(arguments),
        Some("storetool") => {
            let program = std::iter::once(OsString::from("storetool"));
            return raftmq_storetool::main(program.chain(arguments));
        }
        _ => {}
    }
    let outcome = match command().get_matches().subcommand() {
        Some(("try", given)) => group::run(&places(given)),
        _ => Ok(()),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("raftmq: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn command() -> Command {
    let folder = Arg::new("dir")
        .long("dir")
        .value_name("DIR")
        .value_parser(value_parser!(PathBuf))
        .default_value("/tmp/raftmq-try")
        .help("Folder of stores, confs and logs; a later try goes on with them");
    let base = Arg::new("port-base")
        .long("port-base")
        .value_name("PORT")
        .value_parser(value_parser!(u16).range(1024..=i64::from(BASE_MAX)))
        .default_value("9876")
        .help("Port of the nameserver; the others are up to 53 above it");
    let program = |name: &'static str, about: &'static str| Command::new(name).about(about);
    Command::new("raftmq")
        .version(env!("CARGO_PKG_VERSION"))
        .about("RaftMQ in one program, to try it")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(
            program(
                "try",
                "Runs a nameserver and three members here until Ctrl-C",
            )
            .arg(folder)
            .arg(base),
        )
        .subcommand(program(
            "quickstart",
            "Sends and receives messages, see quickstart -h",
        ))
        .subcommand(program("console", "Serves the web console, see console -h"))
        .subcommand(program("admin", "Administers a cluster: mqadmin"))
        .subcommand(program("broker", "Runs one member: mqbroker"))
        .subcommand(program("nameserver", "Runs a nameserver: mqnamesrv"))
        .subcommand(program(
            "storetool",
            "Inspects, backs up, restores and imports stores: storetool",
        ))
}

fn places(given: &ArgMatches) -> TryLayout {
    TryLayout {
        folder: given.get_one::<PathBuf>("dir").cloned().unwrap_or_default(),
        base: given.get_one("port-base").copied().unwrap_or(9876),
    }
}

/// Has the kernel stop this process when the `raftmq try` that started it ends, even if that is killed.
fn end_with_parent() {
    if std::env::var_os(group::MEMBER).is_some() {
        let signal = Some(rustix::process::Signal::TERM);
        // This call fails only for signals that do not exist.
        rustix::process::set_parent_process_death_signal(signal).ok();
    }
}
