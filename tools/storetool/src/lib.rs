//! `storetool`: work on a store whose member is stopped, and backups of a running group.
//!
//! `dump`, `verify` and `marks` change nothing, and go on behind damage; `import` makes a new
//! store from one of RocketMQ's, `restore` from a `backup`. `export` makes one for RocketMQ.
//!
//! The crate depends on the broker: `import` reads a member's conf as the member does, and writes the rows of delayed messages as a
//! leader would.

mod backup;
mod chunks;
mod dump;
mod export;
mod import;
mod marks;
mod output;
mod progress;
mod queues;
mod salvage;
mod takeover;
mod verify;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context as _;
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use raftmq_broker::config::Config;
use raftmq_broker::config::checked::{self, Environment};
use raftmq_proto::table;
use raftmq_store::disk::{Disk as _, RealDisk};
use raftmq_store::inspect::Marks;
use serde_json::{Map, Value};

use output::Output;

/// Runs the tool; the arguments begin with the program's name.
pub fn main(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let matches = match command().try_get_matches_from(arguments) {
        Ok(matches) => matches,
        Err(error) => error.exit(),
    };
    let mut out = Output::stdout(json(&matches));
    match run(&matches, &mut out) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        // The reader of the output has closed it.
        Err(error) if output::is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("storetool: {}", format!("{error:#}").replace('\n', "; "));
            ExitCode::from(2)
        }
    }
}

/// Runs a command; false when it found something wrong.
fn run(matches: &ArgMatches, out: &mut Output) -> anyhow::Result<bool> {
    match matches.subcommand() {
        Some(("dump", given)) => {
            let number = |name: &str| given.get_one::<u64>(name).copied();
            let options = dump::Options {
                from: number("from"),
                count: number("count"),
                records: given.get_flag("records"),
            };
            dump::run(&path(given, "segment"), &options, out).map(|()| true)
        }
        Some(("verify", given)) => verify::run(&StorePaths::of(given)?, out),
        Some(("marks", given)) => marks::run(&StorePaths::of(given)?, out).map(|()| true),
        Some(("import", given)) => {
            let options = import::Options {
                from: path(given, "from"),
                log: given.get_one::<PathBuf>("from-commitlog").cloned(),
                conf: path(given, "conf"),
                dry_run: given.get_flag("dry-run"),
                committed_only: given.get_flag("committed-only"),
                skip_damaged: given.get_flag("skip-damaged"),
            };
            import::run(&options, out).map(|()| true)
        }
        Some(("export", given)) => export::run(given, out).map(|()| true),
        Some(("backup", given)) => backup::create(given, out).map(|()| true),
        Some(("verify-backup", given)) => backup::verify(given, out),
        Some(("restore", given)) => backup::restore(given, out).map(|()| true),
        Some(("list-backups", given)) => backup::list(given, out).map(|()| true),
        Some(("takeover", given)) => takeover::run(given, out),
        Some(("salvage", given)) => salvage::run(given, out).map(|()| true),
        _ => anyhow::bail!("no command given: see --help"),
    }
}

fn json(matches: &ArgMatches) -> bool {
    let given = matches.subcommand().map(|(_, given)| given);
    given.is_some_and(|given| given.get_flag("json"))
}

fn path(given: &ArgMatches, name: &str) -> PathBuf {
    given.get_one::<PathBuf>(name).cloned().unwrap_or_default()
}

/// Reads a member's config file as the member does, but opens no certificate or ACL file: the tool
/// may run on a machine that has none.
fn read_conf(path: &Path) -> anyhow::Result<Config> {
    read_conf_with(path, &[("raftTlsMode", "disabled")])
}

/// As [`read_conf`], with the Raft port's certificates. `settings` override the file.
fn read_conf_with(path: &Path, settings: &[(&str, &str)]) -> anyhow::Result<Config> {
    let text = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    let unused = [
        ("tls.server.mode", "disabled"),
        ("tls.enable", "false"),
        ("tls.config.file", ""),
        ("aclEnable", "false"),
        ("migrateAuthFromV1Enabled", "false"),
    ];
    let settings = unused.iter().chain(settings);
    let settings: Vec<_> = settings
        .map(|(k, v)| (k.to_string(), v.to_string()))
        .collect();
    let environment = Environment {
        java_properties: Vec::new(),
        ..Environment::of_process()
    };
    Ok(checked::read(&text, &settings, &environment)?)
}

fn warn(warnings: impl IntoIterator<Item = String>) {
    for warning in warnings {
        eprintln!("storetool: {warning}");
    }
}

/// Fails unless the file system of `dir`, which need not exist yet, has `needed` bytes available.
fn require_space(dir: &Path, needed: u64, command: &str) -> anyhow::Result<()> {
    let existing = dir.ancestors().find(|dir| dir.is_dir());
    let existing = existing.unwrap_or_else(|| Path::new("."));
    let available = RealDisk.space(existing)?.available;
    anyhow::ensure!(
        available >= needed,
        "{}: {available} bytes are available, the {command} needs about {needed}",
        existing.display()
    );
    Ok(())
}

/// The folders of a store.
struct StorePaths {
    root: PathBuf,
    commit_log: PathBuf,
}

impl StorePaths {
    fn of(given: &ArgMatches) -> anyhow::Result<StorePaths> {
        let root = path(given, "store");
        let other = given.get_one::<PathBuf>("commitlog").cloned();
        let commit_log = other.unwrap_or_else(|| root.join("commitlog"));
        for dir in [&root, &commit_log] {
            anyhow::ensure!(
                dir.is_dir(),
                "{} is not a directory: specify the store directory (storePathRootDir), and \
                 --commitlog if the commit log is elsewhere (storePathCommitLog)",
                dir.display()
            );
        }
        Ok(StorePaths { root, commit_log })
    }

    fn marks(&self) -> Marks<'_> {
        Marks {
            root: &self.root,
            commit_log: &self.commit_log,
        }
    }

    fn state(&self) -> PathBuf {
        self.root.join("state")
    }

    /// Size of a segment: from the checkpoint, else from the identity, else from the first segment file.
    fn segment_bytes(&self, first: Option<&raftmq_store::inspect::SegmentName>) -> Option<u64> {
        let marks = self.marks();
        let checkpoint = marks.checkpoint().ok().flatten();
        let identity = marks.identity().ok().flatten().unwrap_or_default();
        let from_identity = || {
            let mut lines = identity.iter();
            let line = lines.find(|(key, _)| key == "mappedFileSizeCommitLog")?;
            line.1.parse().ok()
        };
        let known = checkpoint.map(|mark| mark.segment_bytes);
        let known = known.or_else(from_identity).filter(|bytes| *bytes > 0);
        known.or_else(|| first.map(|first| first.len))
    }
}

/// Number of rows of each replicated table, by the table's name. Leaves out `NEEDED`, an index that the store maintains itself.
fn rows(tables: &BTreeMap<u16, u64>) -> Map<String, Value> {
    let tables = tables.iter().filter(|(table, _)| **table != table::NEEDED);
    let named = tables.map(|(number, rows)| {
        let name = table::name(*number).map_or_else(|| number.to_string(), str::to_owned);
        (name, Value::from(*rows))
    });
    named.collect()
}

fn file_and_byte(path: &Path, offset: Option<u64>) -> String {
    match offset {
        Some(offset) => format!("{} at byte {offset}", path.display()),
        None => path.display().to_string(),
    }
}

/// The command line, also for shell completion.
#[must_use]
pub fn command() -> Command {
    let json = Arg::new("json")
        .long("json")
        .action(ArgAction::SetTrue)
        .help("Print JSON");
    let store = Arg::new("store")
        .value_name("STORE")
        .required(true)
        .value_parser(value_parser!(PathBuf))
        .help("Store directory of a stopped member (storePathRootDir)");
    let commit_log = Arg::new("commitlog")
        .long("commitlog")
        .value_name("DIR")
        .value_parser(value_parser!(PathBuf))
        .help("Commit log directory, if it is not commitlog/ in the store directory");
    let number = |name: &'static str, value: &'static str| {
        Arg::new(name)
            .long(name)
            .value_name(value)
            .value_parser(value_parser!(u64))
    };
    Command::new("storetool")
        .version(env!("CARGO_PKG_VERSION"))
        .about("Inspects, backs up and restores stores, and converts them from and to RocketMQ")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(
            Command::new("dump")
                .about("Prints the entries of a segment file, also while its member runs")
                .arg(
                    Arg::new("segment")
                        .value_name("FILE")
                        .required(true)
                        .value_parser(value_parser!(PathBuf))
                        .help("Commit log segment file, with its original 20-digit name"),
                )
                .arg(number("from", "POSITION").help("Start at this log position"))
                .arg(number("count", "N").help("Maximum number of entries to print"))
                .arg(
                    Arg::new("records")
                        .long("records")
                        .action(ArgAction::SetTrue)
                        .help("Also print the message records of each entry"),
                )
                .arg(json.clone().help("Print one JSON object per line")),
        )
        .subcommand(
            Command::new("verify")
                .about("Checks a store; exit code 1 if it is corrupt or inconsistent")
                .arg(store.clone())
                .arg(commit_log.clone())
                .arg(json.clone()),
        )
        .subcommand(
            Command::new("marks")
                .about("Prints a store's owner and the positions of its log and state")
                .arg(store)
                .arg(commit_log)
                .arg(json.clone()),
        )
        .subcommand(import_command(json.clone()))
        .subcommand(export::command().arg(json.clone()))
        .subcommands(backup::commands().map(|command| command.arg(json.clone())))
        .subcommand(takeover::command().arg(json.clone()))
        .subcommand(salvage::command().arg(json))
}

fn conf_arg() -> Arg {
    Arg::new("conf")
        .short('c')
        .long("configFile")
        .value_name("FILE")
        .required(true)
        .value_parser(value_parser!(PathBuf))
}

fn import_command(json: Arg) -> Command {
    let folder = |name: &'static str| {
        Arg::new(name)
            .long(name)
            .value_name("DIR")
            .value_parser(value_parser!(PathBuf))
    };
    let flag = |name: &'static str| Arg::new(name).long(name).action(ArgAction::SetTrue);
    Command::new("import")
        .about("Creates a member's store from that of a RocketMQ broker")
        .arg(
            folder("from")
                .required(true)
                .help("Store directory of the stopped RocketMQ broker (storePathRootDir)"),
        )
        .arg(folder("from-commitlog").help(
            "Its commit log directory, if that is neither commitlog/ nor dledger-ID/data in the \
             store",
        ))
        .arg(conf_arg().help("Config file of the member whose store is created"))
        .arg(flag("dry-run").help("Show what would be imported, and write nothing"))
        .arg(flag("committed-only").help(
            "Skip DLedger entries after the committed index of its checkpoint, which may lag",
        ))
        .arg(flag("skip-damaged").help("Skip corrupt ranges, and import the rest"))
        .arg(json)
}

#[cfg(test)]
mod tests;
