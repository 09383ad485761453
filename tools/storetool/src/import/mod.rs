//! `storetool import`: makes a new store from that of RocketMQ's Java broker, whose log may be plain or DLedger's.
//!
//! ```text
//!   pass 1: every record ─▶ plan (queues, offsets) ─┐
//!   config/*.json ─▶ tables ────────────────────────┤
//!                                                   ▼
//!   pass 2: members, topics, groups, starts of queues │ every record │ consumers' offsets
//! ```
//!
//! Memory grows with the number of queues and, slightly, of messages that wait for their time; not of all messages.

mod plan;
mod popped;
mod reader;
mod report;
mod source;
mod tables;
#[cfg(test)]
mod tests;
mod waiting;
mod write;

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use clap::{ArgMatches, Command};
use raftmq_broker::options::{group_options, restrict_store};
use raftmq_proto::body::{TopicConfig, perm};
use raftmq_proto::lite;
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::message::sys_flag;
use raftmq_store::{NewStore, StoreOptions};

use super::output::Output;
use super::progress::Progress;
use super::{conf_arg, flag, new_store_options, path, path_option, read_conf, require_space};
use plan::Plan;
use popped::Popped;
use reader::{Found, Reader};
use report::Report;
use source::Source;
use tables::Tables;
pub(crate) use waiting::Counts;
use waiting::Waiting;
use write::Writer;

/// Most damaged places that are listed; further ones are only counted.
const DAMAGE_SHOWN: u64 = 20;

pub(crate) fn command() -> Command {
    Command::new("import")
        .about("Creates a member's store from that of a RocketMQ broker")
        .args([
            path_option("from", "DIR")
                .required(true)
                .help("Store directory of the stopped RocketMQ broker (storePathRootDir)"),
            path_option("from-commitlog", "DIR").help(
                "Its commit log directory, if that is neither commitlog/ nor dledger-ID/data in \
                 the store",
            ),
            conf_arg().help("Config file of the member whose store is created"),
            flag("dry-run").help("Show what would be imported, and write nothing"),
            flag("committed-only").help(
                "Skip DLedger entries after the committed index of its checkpoint, which may lag",
            ),
            flag("skip-damaged").help("Skip corrupt ranges, and import the rest"),
        ])
}

pub(crate) fn run(given: &ArgMatches, out: &mut Output) -> anyhow::Result<()> {
    let conf = read_conf(&path(given, "conf"))?;
    let target = new_store_options(&conf);
    let peers = group_options(&conf.node).peers;
    let (from, dry_run) = (path(given, "from"), given.get_flag("dry-run"));
    let log = given.get_one("from-commitlog").map(PathBuf::as_path);
    let source = Source::find(&from, log, given.get_flag("committed-only"))?;
    check_apart(&source, &target)?;
    popped::check_exported(&source.root)?;
    // Reading a large source takes hours, so a target that cannot be used is refused before.
    NewStore::check(&target)?;

    let mut import = Import {
        tables: Tables::read(&source.config())?,
        plan: Plan::default(),
        waiting: Waiting::new(conf.node.delays),
        report: Report {
            from,
            to: target.root.clone(),
            dry_run,
            committed_index: source.committed_index,
            ..Report::default()
        },
        source,
    };
    import.look(given.get_flag("skip-damaged"))?;
    import.choose_topics();
    for topic in import.tables.topics.keys() {
        for (queue_id, end) in import.source.queue_ends(topic)? {
            import.plan.queue(topic, queue_id).keep_end(end);
        }
    }
    if !dry_run {
        import.check_room(&target)?;
        let mut writer = Writer::begin(&target, &peers)?;
        crate::warn(restrict_store(&target));
        writer.tables(&import.tables, &import.plan)?;
        import.copy(&mut writer)?;
        import.report.offsets = writer.progress(&import.tables, &import.plan)?;
        let (last, end) = writer.finish()?;
        import.report.written = Some((last.to_string(), end));
    }
    import.report.print(out)
}

/// Refuses to write into the store that is read.
fn check_apart(source: &Source, target: &StoreOptions) -> anyhow::Result<()> {
    let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_path_buf());
    let log = target.commit_log_dir.as_deref().unwrap_or(&target.root);
    let logs = source.parts.iter().filter_map(|part| part.files.first());
    let logs = logs.filter_map(|file| file.path.parent());
    for (option, read) in std::iter::once(("--from", &*source.root))
        .chain(logs.map(|folder| ("the source's log", folder)))
    {
        for (key, path) in [
            ("storePathRootDir", &*target.root),
            ("storePathCommitLog", log),
        ] {
            ensure!(
                !real(path).starts_with(real(read)),
                "config key {key} = '{}' is inside {option} {}: the import writes a new store, so \
                 choose another directory",
                path.display(),
                read.display()
            );
        }
    }
    Ok(())
}

struct Import {
    source: Source,
    tables: Tables,
    plan: Plan,
    waiting: Waiting,
    report: Report,
}

impl Import {
    /// First pass: reads every record, and plans which messages the queues get.
    fn look(&mut self, skip_damaged: bool) -> anyhow::Result<()> {
        let mut reader = Reader::new(&self.source.parts);
        let mut progress = Progress::new("reading", self.source.bytes());
        let (mut damaged, mut popped) = (0, Popped::default());
        while let Some(found) = reader.next()? {
            match found {
                Found::Record { offset, bytes } => {
                    let record = RecordRef::parse(&bytes)?;
                    if sys_flag::is_queued(record.sys_flag()) {
                        let (topic, queue_id) = (record.topic(), record.queue_id());
                        let source = &self.source;
                        let queue = self.plan.queue(topic, queue_id);
                        queue.add(record.queue_offset(), offset, bytes.len(), || {
                            source.first_of_queue(topic, queue_id)
                        });
                        self.waiting.look(&record, offset);
                        popped.look(&record, &self.tables);
                    } else {
                        self.report
                            .skip("half messages and rollbacks, in no queue", 1);
                    }
                    progress.show(reader.bytes);
                }
                Found::Damage(what) => {
                    damaged += 1;
                    if damaged <= DAMAGE_SHOWN {
                        self.report.notes.push(format!("corrupt: {what}"));
                    }
                }
                Found::TornEnd(what) => self.report.notes.push(format!(
                    "{what}; nothing follows it, so it is treated as the end of the log"
                )),
            }
        }
        progress.end();
        if damaged > 0 && !skip_damaged {
            bail!(
                "{damaged} corrupt ranges in the source, whose messages are lost; --skip-damaged \
                 imports the rest: {}",
                self.report.notes.join("; ")
            );
        }
        popped.rewind(&mut self.tables);
        self.report.last_entry = reader.last_entry;
        self.report
            .skip("not known to be committed", reader.left_out);
        Ok(())
    }

    /// After the first pass: decides which topics are imported, and completes the report.
    fn choose_topics(&mut self) {
        let report = &mut self.report;
        report.notes.append(&mut self.tables.notes);
        let mut unknown = Vec::from_iter(self.plan.topics.keys().cloned());
        unknown.retain(|topic| !self.tables.topics.contains_key(topic));
        for topic in unknown {
            let queues = self.plan.topics.get(&topic);
            if self.source.has_queues(&topic) == Some(false) {
                let queues = self.plan.topics.remove(&topic).unwrap_or_default();
                let count = queues.values().map(|queue| queue.count() + queue.deleted);
                report.skip("of topics that were deleted", count.sum());
                continue;
            }
            let last = queues.and_then(|queues| queues.keys().next_back());
            let queue_nums = last.map_or(1, |last| last + 1);
            report.notes.push(format!(
                "topic {topic} is not in topics.json: created with {queue_nums} queues"
            ));
            let config = TopicConfig::new(&topic, queue_nums, perm::READ | perm::WRITE);
            self.tables.topics.insert(topic, config);
        }
        for (topic, queue_id, queue) in self.plan.queues() {
            report.skip("of topics that were deleted and made anew", queue.deleted);
            report.messages += queue.count();
            report.bytes += queue.bytes;
            report.queues += 1;
            if queue.moves() {
                report.notes.push(format!(
                    "queue {topic}/{queue_id} has gaps or duplicate offsets: its earlier messages \
                     and consumer offsets are renumbered, and the first message is at {}",
                    queue.start()
                ));
            }
        }
        for topic in self.tables.topics.values().filter(|it| lite::is_parent(it)) {
            report.notes.push(format!(
                "topic {} has lite topics: their messages are imported and numbered from 0, but \
                 their consumers' offsets are not, so they are delivered again",
                topic.topic_name
            ));
        }
        report.topics = self.tables.topics.len();
        report.groups = self.tables.groups.len();
        let offsets = self.tables.offsets.values();
        report.offsets = offsets.map(|queues| queues.len() as u64).sum();
        self.waiting.find_waiting(&self.plan, &self.tables);
        self.report.waiting = self.waiting.counts;
        if self.source.unclean {
            self.report
                .notes
                .push("the broker was not shut down cleanly: unflushed data is missing".to_owned());
        }
    }

    /// Second pass: writes the planned messages to the new store.
    fn copy(&mut self, writer: &mut Writer) -> anyhow::Result<()> {
        self.plan.rewind();
        let mut reader = Reader::new(&self.source.parts);
        let mut progress = Progress::new("importing", self.source.bytes());
        let mut taken = 0;
        while let Some(found) = reader.next()? {
            let Found::Record { offset, bytes } = found else {
                continue;
            };
            let record = RecordRef::parse(&bytes)?;
            if !sys_flag::is_queued(record.sys_flag()) {
                continue;
            }
            let (topic, queue_id) = (record.topic(), record.queue_id());
            if let Some(queue_offset) = self.plan.take(topic, queue_id, offset) {
                taken += 1;
                let row = self.waiting.row(&record, offset, queue_offset);
                writer
                    .record(&bytes, queue_offset, row)
                    .with_context(|| format!("message at {offset} of {topic}/{queue_id}"))?;
            }
            progress.show(reader.bytes);
        }
        writer.flush()?;
        progress.end();
        ensure!(
            taken == self.report.messages,
            "read {taken} messages, but {} in the first pass: the source changed during the import",
            self.report.messages
        );
        Ok(())
    }

    /// Checks that the disk has room for the new log, which is hardly larger than the old one.
    fn check_room(&self, target: &StoreOptions) -> anyhow::Result<()> {
        let log = target.commit_log_dir.as_deref().unwrap_or(&target.root);
        let files = self.source.parts.iter().flat_map(|part| &part.files);
        // Java's segments are not written to their end.
        let on_disk = |path: &Path| path.metadata().map_or(u64::MAX, |it| it.blocks() * 512);
        let used = files.map(|file| on_disk(&file.path).min(file.len));
        let needed = used.sum::<u64>() / 100 * 105 + target.prepare_ahead;
        require_space(log, needed, "import")
    }
}
