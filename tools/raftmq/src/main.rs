//! All of RaftMQ in one binary. The first argument selects the program, or the name of a link to
//! the binary does, such as `mqbroker`.

mod completion;
mod local;
mod proxy;
mod standalone;

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::process::ExitCode;

use clap::{Arg, Command};
use raftmq_admin::program::{benchmark, drill, mqadmin, quickstart};

/// Names under which the binary acts as another program.
const LINKS: [&str; 6] = [
    "benchmark",
    "mqadmin",
    "mqbroker",
    "mqnamesrv",
    "quickstart",
    "storetool",
];

fn main() -> ExitCode {
    let mut arguments = std::env::args_os();
    let program = arguments.next().unwrap_or_default();
    let name = Path::new(&program).file_name().and_then(OsStr::to_str);
    let word = match name.filter(|name| LINKS.contains(name)) {
        Some(name) => {
            // mqshutdown finds servers by process name. Without a link, that is the file's name.
            std::fs::write("/proc/self/comm", name).ok();
            Some(name.to_owned())
        }
        None => arguments.next().and_then(|word| word.into_string().ok()),
    };
    // Each of these programs parses its own arguments.
    match word.as_deref() {
        Some("try") => local::main(arguments),
        Some("standalone") => standalone::main(arguments),
        Some("proxy") => proxy::main(arguments),
        Some("broker" | "mqbroker") => raftmq_broker::process::main(arguments),
        Some("nameserver" | "mqnamesrv") => raftmq_namesrv::process::main(arguments),
        Some("admin" | "mqadmin") => mqadmin::main(arguments),
        Some("benchmark") => benchmark::main(arguments),
        Some("drill") => drill::main(arguments),
        Some("console") => raftmq_console::process::main(arguments),
        Some("quickstart") => quickstart::main(arguments),
        Some("storetool") => {
            raftmq_storetool::main(std::iter::once(OsString::from("storetool")).chain(arguments))
        }
        _ => {
            // For anything but `completion`, clap prints the help or an error, and exits.
            let matches = command().get_matches();
            let matches = matches.subcommand_matches("completion");
            match matches.and_then(|matches| matches.get_one::<String>("shell")) {
                Some(shell) => completion::print(command(), shell),
                None => ExitCode::FAILURE,
            }
        }
    }
}

fn command() -> Command {
    let programs = [
        ("try", "Run a cluster on this machine"),
        ("standalone", "Run a nameserver and a broker for tests"),
        ("quickstart", "Send or consume sample messages"),
        ("benchmark", "Measure send throughput and latency"),
        ("drill", "Check that a cluster loses nothing during faults"),
        ("console", "Serve the web console"),
        ("admin", "Administer a cluster (mqadmin)"),
        ("broker", "Run a broker (mqbroker)"),
        ("nameserver", "Run a nameserver (mqnamesrv)"),
        ("proxy", "Pass gRPC connections on to brokers (mqproxy)"),
        ("storetool", "Inspect, back up, restore and import stores"),
    ];
    let shell = Arg::new("shell")
        .value_name("SHELL")
        .required(true)
        .value_parser(["bash", "zsh", "fish"]);
    Command::new("raftmq")
        .version(env!("CARGO_PKG_VERSION"))
        .about("RaftMQ's servers and tools in one binary")
        .after_help("'raftmq COMMAND --help' shows the options of a command.")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands(programs.map(|(name, about)| Command::new(name).about(about)))
        .subcommand(
            Command::new("completion")
                .about("Print a completion script for bash, zsh or fish")
                .after_help(completion::HOW_TO_LOAD)
                .arg(shell),
        )
}
