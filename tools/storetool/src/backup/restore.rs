//! `storetool restore`: creates one member's store of a new group from a backup.
//!
//! The new group must be distinct from the original, which may still run:
//!
//! - Members identify their group by the CRC of the first entry, a membership. The addresses in all
//!   old memberships are overwritten with a salt, which changes that CRC and keeps a member that
//!   replays them from contacting the original. Entries keep their size, so messages keep their
//!   physical offsets and IDs.
//! - Nameservers identify a group by its log ID, which is replaced with the salt.
//!
//! The salt depends only on the backup and on settings that all new members share. So they get
//! identical logs without coordination, and reject a member restored from another backup.

use std::fs::{self, File};
use std::io::{self, BufRead};
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use bytes::BytesMut;
use raftmq_broker::config::Config;
use raftmq_broker::options::{group_options, restrict_store};
use raftmq_proto::command::{Command, Op, Step, Write};
use raftmq_proto::table;
use raftmq_raft::offline::{erase_addresses, first_membership};
use raftmq_store::entry::{HEADER, Header};
use raftmq_store::identity::FORMAT_NEWEST;
use raftmq_store::{CommitLog, EntryKind, LogBase, LogId, NewEntry, NewStore, State, StoreOptions};
use serde_json::{Value, json};

use super::bucket::packs;
use super::manifest::{Manifest, sync_dir};
use crate::output::Output;
use crate::progress::Progress;
use crate::{all_queues, new_store_options, read_conf, require_space, warn};

/// Bytes of entries per append.
const BATCH_BYTES: usize = 1 << 20;

pub(crate) fn restore(
    dir: &Path,
    conf: &Path,
    skip_damaged: bool,
    out: &mut Output,
) -> anyhow::Result<()> {
    let conf = read_conf(conf)?;
    let manifest = Manifest::read(dir)?;
    let target = Target::new(&conf, &manifest.id)?;
    check(dir, &manifest, &target)?;
    let start = (manifest.log_start, manifest.trimmed);
    let store = target.begin(start, manifest.last(), |log, state| {
        copy_state(dir, &manifest, state)?;
        copy_log(dir, &manifest, target.salt, log)
    })?;
    packs::check_in(&conf.node.archive.bucket, &store.state, skip_damaged)?;
    let shown = (manifest.to_string(), manifest.summary());
    target.finish(store, manifest.started_ms, shown, out)?;
    out.flush()
}

/// The store that a restore creates, from a directory or from a bucket.
pub(super) struct Target {
    options: StoreOptions,
    broker_name: String,
    members: Vec<u8>,
    pub(super) salt: u64,
}

impl Target {
    /// `backup_id` must differ between restores that give different logs.
    pub(super) fn new(conf: &Config, backup_id: &str) -> anyhow::Result<Target> {
        let options = new_store_options(conf);
        let peers = group_options(&conf.node).peers;
        let members = first_membership(&peers).map_err(anyhow::Error::msg)?;
        let broker_name = conf.group.broker_name.clone();
        let salt = hash(&[
            backup_id.as_bytes(),
            &members,
            options.group.as_bytes(),
            broker_name.as_bytes(),
        ]);
        Ok(Target {
            options,
            broker_name,
            members,
            salt,
        })
    }

    fn log_dir(&self) -> &Path {
        let own = self.options.commit_log_dir.as_deref();
        own.unwrap_or(&self.options.root)
    }

    /// Fails unless the store can take `bytes` of a backup with segments of `segment_bytes`.
    pub(super) fn check(&self, segment_bytes: u64, bytes: u64) -> anyhow::Result<()> {
        ensure!(
            self.options.segment_bytes == segment_bytes,
            "mappedFileSizeCommitLog is {}, but must be {segment_bytes} as in the backup",
            self.options.segment_bytes
        );
        NewStore::check(&self.options)?;
        // The files of an unfinished restore are deleted first, and their space may be needed.
        let log = self.log_dir();
        if !log.read_dir().is_ok_and(|mut names| names.next().is_some()) {
            let needed = bytes.saturating_add(self.options.prepare_ahead);
            require_space(log, needed, "restore")?;
        }
        Ok(())
    }

    /// Creates the store with a log that starts at a position, after the entry `trimmed`. `fill`
    /// writes the state's directory, and the log up to the entry `last`.
    pub(super) fn begin(
        &self,
        (position, trimmed): (u64, Option<(u64, u64)>),
        last: LogId,
        fill: impl FnOnce(&CommitLog, &Path) -> anyhow::Result<()>,
    ) -> anyhow::Result<NewStore> {
        // If the first entry is gone, this stands for its CRC. 0 would mean "unknown", which
        // members accept from anyone.
        let genesis = ((self.salt >> 32) as u32).max(1);
        let base = trimmed.map_or_else(LogBase::default, |(term, index)| LogBase {
            position,
            next_index: index.saturating_add(1),
            prev: Some(LogId::new(term, index)),
            prev_crc: genesis,
            genesis,
        });
        let store = NewStore::begin_with(&self.options, base, |log, state| {
            restrict_store(&self.options);
            fill(log, state)
        })?;
        warn(restrict_store(&self.options));
        ensure!(
            store.state.applied() == Some(last) && store.log.last().or(base.prev) == Some(last),
            "the log or the state of the backup does not end at entry {last}"
        );
        Ok(store)
    }

    /// Gives the store its new identity, completes it, and prints `shown` as text or as JSON.
    pub(super) fn finish(
        &self,
        store: NewStore,
        time_ms: i64,
        shown: (String, Value),
        out: &mut Output,
    ) -> anyhow::Result<()> {
        let level = store.state.feature_level();
        ensure!(
            level <= FORMAT_NEWEST,
            "the backup has feature level {level}, and this version supports up to {FORMAT_NEWEST}"
        );
        let term = store.state.applied().map_or(0, |last| last.term);
        let term = term.saturating_add(1);
        append(&store, term, EntryKind::Membership, &self.members)?;
        // At a lower level the group has no ID yet, and generates one when it raises the level.
        let log_id = (level >= table::FEATURE_LEVEL_STEPS).then(|| format!("{:016x}", self.salt));
        if let Some(log_id) = &log_id {
            let writes = vec![
                Write::put(table::GROUP, table::LOG_ID, log_id.as_bytes()),
                Write::put(table::GROUP, table::BROKER_NAME, &*self.broker_name),
            ];
            let command = Command {
                time_ms,
                ops: vec![Op::Step(Step { records: 0, writes })],
            };
            append(&store, term, EntryKind::Data, &command.encode())?;
        }
        // No vote is written: if the new group has run before, this member may have acknowledged
        // entries that the backup lacks. Without a vote it recovers as after the loss of its disk.
        store.log.sync()?;
        store
            .committed
            .save(store.log.last().context("the log is empty")?)?;
        let (local, archived) = count_messages(&store.state);
        store.finish()?;

        let root = &self.options.root;
        out.text(format!("{}: restored {}", root.display(), shown.0))?;
        out.text(format!(
            "{local} message(s) are in the log, and {archived} more in the archive"
        ))?;
        if let Some(log_id) = &log_id {
            out.text(format!("log ID, the same on all members: {log_id}"))?;
        }
        out.value(&json!({
            "backup": shown.1,
            "store": root,
            "logId": log_id,
            "messages": local,
            "archivedMessages": archived,
        }))
    }
}

/// The messages in the queues, and the earlier offsets that the archive spans.
fn count_messages(state: &State) -> (u64, u64) {
    let (mut local, mut archived) = (0, 0);
    for (topic, id) in all_queues(state) {
        let bounds = state.queue_bounds(&topic, id);
        local += bounds.max.saturating_sub(bounds.min);
        let offsets = state.archived(&topic, id).map_or(0..0, |it| it.offsets);
        archived += offsets.end.min(bounds.min).saturating_sub(offsets.start);
    }
    (local, archived)
}

/// The checks that need not read the files. Checksums are verified while copying.
fn check(dir: &Path, manifest: &Manifest, target: &Target) -> anyhow::Result<()> {
    let findings = manifest.compare_listing(dir)?;
    if let Some(first) = findings.first() {
        bail!("{first}; storetool verify-backup lists all problems");
    }
    let backup = dir.canonicalize()?;
    for path in [&target.options.root, target.log_dir()] {
        let existing = path.ancestors().find_map(|path| path.canonicalize().ok());
        ensure!(
            !existing.is_some_and(|existing| existing.starts_with(&backup)),
            "{} is inside the backup: choose another directory for the store",
            path.display()
        );
    }
    target.check(manifest.segment_bytes, manifest.bytes())
}

/// FNV-1a. Unlike the standard library's hashers, it is the same in every build.
fn hash(parts: &[&[u8]]) -> u64 {
    let bytes = parts.iter().flat_map(|part| part.iter().chain(&[0xff]));
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
    })
}

fn copy_state(dir: &Path, manifest: &Manifest, to: &Path) -> anyhow::Result<()> {
    fs::create_dir(to).with_context(|| format!("cannot create {}", to.display()))?;
    for file in &manifest.state {
        let path = to.join(file.path.file_name().unwrap_or_default());
        file.read(dir, |reader| {
            let copied = File::create_new(&path).and_then(|mut copy| {
                io::copy(reader, &mut copy)?;
                copy.sync_all()
            });
            copied.with_context(|| format!("cannot write {}", path.display()))
        })?;
    }
    sync_dir(to)
}

fn copy_log(dir: &Path, manifest: &Manifest, salt: u64, log: &CommitLog) -> anyhow::Result<()> {
    let mut progress = Progress::new("restoring", manifest.bytes());
    for file in &manifest.log {
        file.read(dir, |reader| {
            while !reader.fill_buf()?.is_empty() {
                copy_batch(reader, salt, log)?;
                progress.show(log.end_position().saturating_sub(manifest.log_start));
            }
            Ok(())
        })?;
    }
    progress.end();
    Ok(log.sync()?)
}

/// Appends some entries of a reader that is not at its end. The log computes new CRCs for them.
pub(super) fn copy_batch(
    reader: &mut dyn BufRead,
    salt: u64,
    log: &CommitLog,
) -> anyhow::Result<()> {
    let (mut entries, mut bytes, mut end) = (Vec::new(), 0, 0);
    while bytes < BATCH_BYTES && !reader.fill_buf()?.is_empty() {
        let mut header = [0; HEADER];
        reader.read_exact(&mut header)?;
        let header = Header::decode(&header).map_err(anyhow::Error::msg)?;
        let mut body = BytesMut::zeroed(header.size as usize - HEADER);
        reader.read_exact(&mut body)?;
        if header.kind == EntryKind::Membership {
            let erased = erase_addresses(&body, salt).map_err(anyhow::Error::msg)?;
            body = erased.as_slice().into();
        }
        entries.push(NewEntry::Fresh {
            id: header.id,
            kind: header.kind,
            command_len: header.command_len,
            body,
        });
        bytes += header.size as usize;
        end = header.position.saturating_add(header.size.into());
    }
    log.append(entries, Box::new(drop))?;
    ensure!(log.end_position() == end, "entries have changed position");
    Ok(())
}

/// Appends and applies an entry without messages.
fn append(store: &NewStore, term: u64, kind: EntryKind, body: &[u8]) -> anyhow::Result<()> {
    let index = store.log.next_index();
    let entry = NewEntry::Fresh {
        id: LogId::new(term, index),
        kind,
        command_len: u32::try_from(body.len())?,
        body: body.into(),
    };
    store.log.append([entry], Box::new(drop))?;
    let applied = store
        .state
        .apply(&store.log.read(index, index + 1, None)?)?;
    ensure!(
        applied.iter().all(|entry| entry.refused_ops.is_empty()),
        "the state of the backup rejects the new log ID"
    );
    Ok(())
}
