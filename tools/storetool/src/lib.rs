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
use std::time::Duration;

use anyhow::Context as _;
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use raftmq_broker::config::Config;
use raftmq_broker::config::checked::{self, Environment};
use raftmq_broker::options::store_options;
use raftmq_proto::table;
use raftmq_store::disk::{Disk as _, RealDisk};
use raftmq_store::inspect::Marks;
use raftmq_store::{FlushMode, State, StoreOptions};
use serde_json::{Map, Value};

use output::Output;

/// Runs the tool; the arguments begin with the program's name.
pub fn main(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let matches = command().get_matches_from(arguments);
    let mut out = Output::stdout(json(&matches));
    match run(&matches, &mut out) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        // The reader of the output has closed it.
        Err(error) if raftmq_admin::is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("storetool: {}", format!("{error:#}").replace('\n', "; "));
            ExitCode::from(2)
        }
    }
}

/// Runs a command; false when it found something wrong.
fn run(matches: &ArgMatches, out: &mut Output) -> anyhow::Result<bool> {
    match matches.subcommand() {
        Some(("dump", given)) => dump::run(given, out).map(|()| true),
        Some(("verify", given)) => verify::run(&StorePaths::of(given)?, out),
        Some(("marks", given)) => marks::run(&StorePaths::of(given)?, out).map(|()| true),
        Some(("import", given)) => import::run(given, out).map(|()| true),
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

/// The options of a store that a command creates.
fn new_store_options(conf: &Config) -> StoreOptions {
    // One flush at the end is enough: no member starts with an unfinished store.
    let interval = Duration::from_millis(500);
    StoreOptions {
        flush: FlushMode::Async { interval },
        ..store_options(&conf.group, &conf.node)
    }
}

/// The topic and ID of each queue that has had a message.
fn all_queues(state: &State) -> impl Iterator<Item = (String, i32)> {
    state.topics().into_iter().flat_map(|topic| {
        let last = state.last_queue_id(&topic.topic_name).unwrap_or(-1);
        (0..=last).map(move |id| (topic.topic_name.clone(), id))
    })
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
    let json = flag("json").help("Print JSON");
    let store = [
        path_arg("store", "STORE").help("Store directory of a stopped member (storePathRootDir)"),
        path_option("commitlog", "DIR")
            .help("Commit log directory, if it is not commitlog/ in the store directory"),
    ];
    let verify = Command::new("verify")
        .about("Checks a store; exit code 1 if it is corrupt or inconsistent")
        .args(&store);
    let marks = Command::new("marks")
        .about("Prints a store's owner and the positions of its log and state")
        .args(&store);
    let commands = [verify, marks, import::command(), export::command()]
        .into_iter()
        .chain(backup::commands())
        .chain([takeover::command(), salvage::command()]);
    Command::new("storetool")
        .version(env!("CARGO_PKG_VERSION"))
        .about("Inspects, backs up and restores stores, and converts them from and to RocketMQ")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(dump::command().arg(json.clone().help("Print one JSON object per line")))
        .subcommands(commands.map(|command| command.arg(&json)))
}

fn flag(name: &'static str) -> Arg {
    Arg::new(name).long(name).action(ArgAction::SetTrue)
}

fn option(name: &'static str, value: &'static str) -> Arg {
    Arg::new(name).long(name).value_name(value)
}

fn number_option(name: &'static str, value: &'static str) -> Arg {
    option(name, value).value_parser(value_parser!(u64))
}

fn path_option(name: &'static str, value: &'static str) -> Arg {
    option(name, value).value_parser(value_parser!(PathBuf))
}

/// A required path, which is positional unless it gets an option name.
fn path_arg(name: &'static str, value: &'static str) -> Arg {
    let arg = Arg::new(name).value_name(value).required(true);
    arg.value_parser(value_parser!(PathBuf))
}

fn conf_arg() -> Arg {
    path_arg("conf", "FILE").short('c').long("configFile")
}

#[cfg(test)]
mod tests;
