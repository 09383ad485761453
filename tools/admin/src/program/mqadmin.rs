//! `mqadmin <command> [options]`: administers a cluster, with RocketMQ's commands and options.

use std::ffi::OsString;
use std::io::{self, Write};
use std::process::ExitCode;

use raftmq_client::{Admin, Security};

use crate::command::{self, Command, implied};
use crate::nearest::nearest;
use crate::{completion, explain, options, security};

/// Runs `mqadmin` with the arguments of a command line, without the program's name.
pub fn main(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let code = run(&super::strings(arguments));
    // A reader that has gone (`| head`) is no failure of ours.
    drop(io::stdout().flush());
    code
}

/// What the names of commands begin with that change something, often at one broker after the other.
const CHANGES: [&str; 12] = [
    "alter", "balance", "resize", "retire", "sync", "add", "copy", "create", "delete", "forget",
    "update", "wipe",
];

/// Standard output. Its reader may go before the command ends, as `grep -q` does at the first match.
struct Output {
    /// Whether the command goes on without a reader: the brokers that follow are to be changed too.
    goes_on: bool,
}

impl Output {
    fn without_reader<T>(&self, outcome: io::Result<T>, done: T) -> io::Result<T> {
        match outcome {
            Err(error) if self.goes_on && error.kind() == io::ErrorKind::BrokenPipe => Ok(done),
            outcome => outcome,
        }
    }
}

impl Write for Output {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        self.without_reader(io::stdout().write(text), text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.without_reader(io::stdout().flush(), ())
    }
}

fn say(text: &str) {
    drop(io::stdout().write_all(text.as_bytes()));
}

fn run(arguments: &[String]) -> ExitCode {
    let Some(first) = arguments.first() else {
        say(&command::overview());
        return ExitCode::SUCCESS;
    };
    let second = arguments.get(1).map(String::as_str);
    match (first.as_str(), second) {
        ("help" | "-h" | "--help" | "-help", None) => say(&command::overview()),
        ("--version" | "version", None) => say(&format!("mqadmin {}\n", env!("CARGO_PKG_VERSION"))),
        ("help" | "-h" | "--help", Some("completion")) | ("completion", Some("-h" | "--help")) => {
            say(&how_to_complete());
        }
        ("help" | "-h" | "--help", Some(name)) => match command::find(name) {
            Some(command) => say(&command.help()),
            None => return unknown(name),
        },
        ("completion", shell) => match shell.and_then(completion::script) {
            Some(script) => say(&script),
            None => {
                let given = shell.map_or_else(String::new, |shell| format!(" {shell}"));
                eprintln!("completion{given}: give one of bash, zsh or fish");
                return ExitCode::FAILURE;
            }
        },
        _ => {
            return match command::find(first) {
                Some(command) => execute(&command, &arguments[1..]),
                None => unknown(first),
            };
        }
    }
    ExitCode::SUCCESS
}

fn how_to_complete() -> String {
    let lines = completion::SHELLS.map(|(shell, line)| format!("  {shell:<5} {line}\n"));
    format!(
        "usage: mqadmin completion bash|zsh|fish\n\
         Prints a completion script. To load it, add a line to the shell's startup file:\n{}",
        lines.concat()
    )
}

fn unknown(name: &str) -> ExitCode {
    // RocketMQ's text, on standard output as in RocketMQ: scripts look for it there.
    say(&format!("The sub command {name} not exist.\n"));
    let all = command::all();
    match nearest(name, all.iter().map(|command| command.name)) {
        Some(meant) => eprintln!("Did you mean {meant}? 'mqadmin help' lists all commands."),
        None => eprintln!("'mqadmin help' lists all commands."),
    }
    ExitCode::FAILURE
}

fn execute(command: &Command, arguments: &[String]) -> ExitCode {
    let (mut given, missing) = match options::parse(&command.options(), arguments) {
        Ok(given) if given.has("h") => {
            say(&command.help());
            return ExitCode::SUCCESS;
        }
        Ok(given) => (given, None),
        Err(refused) => match implied::with(command, arguments, "") {
            Some(given) if !crate::name_servers(given.value("n"), "").is_empty() => {
                (given, Some(refused))
            }
            _ => {
                eprintln!("{refused}; see 'mqadmin help {}'", command.name);
                return ExitCode::FAILURE;
            }
        },
    };
    crate::trace_to_stderr();
    let name_servers = crate::name_servers(given.value("n"), "");
    let mut out = Output {
        goes_on: CHANGES.iter().any(|verb| command.name.starts_with(verb)),
    };
    let mut security = Security::new();
    let outcome = explain::check_addresses(&name_servers)
        .and_then(|()| crate::runtime())
        .and_then(|runtime| {
            // The environment may name files that an offline command is about to write.
            if !command::is_offline(command.name) {
                security = security::from_environment()?;
            }
            runtime.block_on(async {
                let admin = Admin::start_secure(&name_servers, &security)?;
                if let Some(missing) = &missing {
                    given = implied::resolve(&admin, command, arguments, missing).await?;
                }
                let outcome = command.run(&given, &admin, &mut out).await;
                admin.shutdown().await;
                outcome
            })
        });
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if crate::is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            let cause = explain::explain(&error, &name_servers, &security);
            eprintln!("{} command failed: {cause}", command.class);
            ExitCode::FAILURE
        }
    }
}
