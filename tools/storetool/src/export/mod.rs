//! `storetool export`: writes a store for RocketMQ's Java broker from that of a stopped member.
//!
//! ```text
//!   member ─▶ queued messages ─▶ pending messages ─▶ rocketmq: log, consume queues, key index
//!          └▶ settings ────────────────────────────▶ config/*.json
//! ```
//!
//! Invariant: the target directory exists only once it is complete and flushed. RocketMQ would
//! serve a partial store without a warning.

mod config;
mod member;
mod omissions;
mod pending;
mod queued;
mod rocketmq;
mod settings;
#[cfg(test)]
mod tests;

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use clap::{ArgAction, ArgMatches, Command};
use raftmq_broker::adoption_stage;
use raftmq_broker::config::Config;
use raftmq_broker::options::store_options;
use raftmq_link::adoption::Stage;
use raftmq_link::adoption::export::MANIFEST_FILE;
use raftmq_store::State;
use serde::Serialize;

use crate::import::Counts;
use crate::output::Output;
use crate::{conf_arg, flag, option, path, path_arg, path_option, read_conf, require_space};
use config::OldFiles;
use member::Member;
use queued::Queued;
use rocketmq::{Sizes, Writer};
use settings::Settings;

pub(crate) fn command() -> Command {
    Command::new("export")
        .about("Creates a store for RocketMQ from that of a stopped member")
        .args([
            conf_arg().help("Config file of the member with the highest last entry"),
            path_arg("to", "DIR")
                .long("to")
                .help("Store directory for RocketMQ, which must not exist yet"),
            option("peer", "MEMBER=ENTRY")
                .action(ArgAction::Append)
                .value_delimiter(',')
                .value_parser(member::parse_peer)
                .help("Each other voter's lastEntry from storetool marks, such as n1=3-1200"),
            path_option("rocketmq-conf", "FILE")
                .action(ArgAction::Append)
                .help("Each old broker's config file, the master's first: writes their new ones"),
            flag("allow-stale").help("Export although acknowledged messages may be missing"),
            flag("skip-archive").help("Leave out the messages that are only in the archive"),
            flag("skip-lite").help("Export although lite topics will not be delivered"),
            flag("with-timers").help("Confirm that the target is RocketMQ 5, which has timers"),
            flag("skip-retries").help("Export although gRPC consumers may not get their retries"),
        ])
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    topics: usize,
    groups: usize,
    consumer_offsets: usize,
    messages: u64,
    waiting: Counts,
    not_carried: Vec<String>,
    /// The lines that RocketMQ's config file needs for this store.
    broker_config: Vec<String>,
    /// The complete config files, if the old ones were named.
    config_files: Vec<PathBuf>,
}

pub(crate) fn run(given: &ArgMatches, out: &mut Output) -> anyhow::Result<()> {
    let conf = read_conf(&path(given, "conf"))?;
    let to: PathBuf = std::path::absolute(path(given, "to"))?
        .components()
        .collect();
    let partial = PathBuf::from([to.as_os_str(), ".partial".as_ref()].join("".as_ref()));
    ensure!(
        to.symlink_metadata().is_err(),
        "--to {} exists already: name a directory that the export can create",
        to.display()
    );
    ensure!(
        !partial.exists(),
        "{} belongs to an export that is running or was interrupted: wait for it, or delete it",
        partial.display()
    );
    let parent = to.parent().unwrap_or(&to);
    let old = given.get_many("rocketmq-conf").into_iter().flatten();
    let old = OldFiles::read(&Vec::from_iter(old.cloned()), &conf.group.broker_name)?;
    let sizes = Sizes::new(store_options(&conf.group, &conf.node).segment_bytes);
    let member = Member::open(&conf, parent)?;
    let created = DirBuilder::new().mode(0o750).create(&partial);
    created.with_context(|| format!("cannot create {}", partial.display()))?;
    let export = || {
        let scratch = partial.join("state");
        let state = member.final_state(&scratch)?;
        let peers = given.get_many("peer").into_iter().flatten().copied();
        let mut doubts = member.doubts(&state, &peers.collect::<Vec<_>>())?;
        let adoption = adoption_stage(&state).filter(|it| *it != Stage::Finished);
        doubts.extend(adoption.map(|it| format!("its adoption of a broker is in stage {it}")));
        ensure!(
            doubts.is_empty() || given.get_flag("allow-stale"),
            "this store may lack acknowledged messages (--allow-stale accepts that): {}",
            doubts.join("; ")
        );
        let mut report = write(&conf, sizes, &state, given, &partial)?;
        let lines = [config::paths(&to), config::needed(&conf, sizes)].concat();
        let names = old.write(&partial, &lines)?;
        report.config_files = names.iter().map(|it| to.join(it)).collect();
        let doubts = doubts
            .iter()
            .map(|it| format!("possibly the last messages: {it}"));
        report.not_carried.extend(doubts);
        drop(state);
        fs::remove_dir_all(scratch)?;
        sync_tree(&partial)?;
        fs::rename(&partial, &to).with_context(|| format!("cannot create {}", to.display()))?;
        fs::File::open(parent)?.sync_all()?;
        Ok(report)
    };
    let report = export().map_err(|error| {
        drop(fs::remove_dir_all(&partial));
        // Without its source, a broken connection to the bucket does not pass for a closed output.
        anyhow::anyhow!("{error:#}")
    })?;
    report.print(&to, out)
}

fn write(
    conf: &Config,
    sizes: Sizes,
    state: &State,
    given: &ArgMatches,
    dir: &Path,
) -> anyhow::Result<Report> {
    let settings = Settings::read(state)?;
    let mut not_carried = omissions::find(state, &settings, given)?;
    let bucket = crate::backup::patient(conf)?;
    let bucket = Some(&bucket).filter(|_| !given.get_flag("skip-archive"));
    let queued = Queued::plan(state, &settings, bucket, &mut not_carried)?;
    require_space(dir, queued.bytes(), "export")?;

    let mut writer = Writer::new(dir, sizes, state.applied_position())?;
    let messages = queued.copy(&mut writer)?;
    let levels = &conf.node.delays.levels;
    let waiting = pending::copy(state, levels, raftmq_raft::now_ms(), &mut writer)?;
    ensure!(
        waiting.timed == 0 || given.get_flag("with-timers"),
        "{} scheduled messages are pending, which only RocketMQ 5 with timerWheelEnable=true \
         delivers: confirm such a target with --with-timers, or wait until they are delivered",
        waiting.timed
    );
    let manifest = settings.manifest(conf, writer.finish()?);
    settings.write(&dir.join("config"))?;
    fs::write(dir.join(MANIFEST_FILE), serde_json::to_vec(&manifest)?)?;

    let needed = config::needed(conf, sizes).into_iter();
    Ok(Report {
        topics: settings.topics.len(),
        groups: settings.groups.len(),
        consumer_offsets: settings.offsets.len(),
        messages,
        waiting,
        not_carried,
        broker_config: needed.map(|(key, it)| format!("{key}={it}")).collect(),
        config_files: Vec::new(),
    })
}

fn sync_tree(path: &Path) -> anyhow::Result<()> {
    if path.is_dir() {
        for entry in path.read_dir()? {
            sync_tree(&entry?.path())?;
        }
    }
    let synced = fs::File::open(path).and_then(|file| file.sync_all());
    synced.with_context(|| format!("cannot flush {}", path.display()))
}

impl Report {
    fn print(&self, to: &Path, out: &mut Output) -> anyhow::Result<()> {
        out.text(format!(
            "{}: exported {} topics, {} groups, {} messages, {} consumer offsets",
            to.display(),
            self.topics,
            self.groups,
            self.messages,
            self.consumer_offsets
        ))?;
        out.text(format!("and pending: {}", self.waiting.text()))?;
        for what in &self.not_carried {
            out.text(format!("not carried: {what}"))?;
        }
        if self.config_files.is_empty() {
            out.text("RocketMQ's config file needs these lines; --rocketmq-conf writes it:")?;
            for (key, value) in config::paths(to) {
                out.text(format!("  {key}={value}"))?;
            }
            for line in &self.broker_config {
                out.text(format!("  {line}"))?;
            }
        }
        for file in &self.config_files {
            out.text(format!("start RocketMQ with: -c {}", file.display()))?;
        }
        let manifest = to.join(MANIFEST_FILE);
        out.text(format!(
            "then run: mqadmin checkExport -f {}",
            manifest.display()
        ))?;
        out.finish(&serde_json::to_value(self)?)
    }
}
