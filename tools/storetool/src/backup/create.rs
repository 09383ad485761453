//! `storetool backup`: fetches a checkpoint and the log from a running member, as seeding does.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use clap::ArgMatches;
use raftmq_broker::options::{group_options, restrict};
use raftmq_proto::random::random;
use raftmq_proto::table;
use raftmq_raft::{SeedClient, SeedCopy, now_ms};
use raftmq_store::LogId;
use raftmq_store::inspect::read_state;
use serde_json::json;

use super::TLS_OPTIONS;
use super::log_writer::LogWriter;
use super::manifest::{
    FORMAT, FileInfo, FileWriter, LOG, LOST_AND_FOUND, MANIFEST, Manifest, STATE, list, reset_dir,
};
use crate::output::Output;
use crate::progress::Progress;
use crate::{path, read_conf_with, require_space};

const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Why an attempt failed.
#[derive(Debug, derive_more::From)]
pub(super) enum Failure {
    /// Another attempt, perhaps with another member, may succeed.
    Source(String),
    /// The backup cannot be written.
    Local(anyhow::Error),
}

pub(crate) fn create(given: &ArgMatches, out: &mut Output) -> anyhow::Result<()> {
    let file = |(name, key, _)| Some((key, given.get_one::<String>(name)?.as_str()));
    let mut tls: Vec<_> = TLS_OPTIONS.into_iter().filter_map(file).collect();
    if !tls.is_empty() {
        tls.push(("raftTlsMode", "enforcing"));
    }
    let conf = read_conf_with(&path(given, "conf"), &tls)?;
    let options = group_options(&conf.node);
    let number = |name: &str| given.get_one::<u64>(name).copied();
    let rate = number("rate").unwrap_or(options.seed_rate_max);
    let dir = path(given, "to");
    let mut backup = Backup {
        client: SeedClient::new(&options.group, &options.peers, rate, options.tls.clone())?,
        dir: &dir,
        group: options.group,
        started_ms: now_ms(),
        allow_stale: given.get_flag("allow-stale"),
        barrier: None,
        tried: Vec::new(),
        first_end: None,
        log: None,
        packs: 0,
    };
    claim(&dir)?;
    let timeout = Duration::from_secs(number("timeout").unwrap_or_default());
    let result = backup.run(timeout);
    let result = result.and_then(|manifest| manifest.write(&dir).map(|()| manifest));
    // A partial backup is useless, and may have filled the disk.
    let manifest = result.inspect_err(|_| {
        drop(fs::remove_file(dir.join(MANIFEST)));
        drop(fs::remove_dir_all(dir.join(STATE)));
        drop(fs::remove_dir_all(dir.join(LOG)));
    })?;
    let source = format!("n{}", backup.tried.last().unwrap_or(&0));
    out.text(format!("{}: {manifest}, from {source}", dir.display()))?;
    let messages = backup.log.as_ref().map_or(0, |it| it.messages);
    out.text(format!("its log has {messages} message(s)"))?;
    let (summary, packs) = (manifest.summary(), backup.packs);
    if packs > 0 {
        out.text(format!(
            "the backup omits the {packs} packs with archived messages: they stay in the bucket, \
             and the group deletes them as they expire"
        ))?;
    }
    out.finish(
        &json!({"backup": summary, "source": source, "messages": messages, "omittedPacks": packs}),
    )
}

/// Makes sure that `dir` is empty and that no other backup writes to it.
fn claim(dir: &Path) -> anyhow::Result<()> {
    let names = list(dir)?;
    if let Some(name) = names.iter().find(|name| name.as_os_str() != LOST_AND_FOUND) {
        bail!(
            "{} contains {}: a backup needs a new or empty directory",
            dir.display(),
            name.display()
        );
    }
    let log = dir.join(LOG);
    let created = fs::create_dir_all(dir).and_then(|()| fs::create_dir(&log));
    created.with_context(|| format!("cannot create {}", log.display()))?;
    // If this fails, as on another user's volume, `reset_dir` still protects all but the manifest.
    drop(restrict(dir, |_| true));
    Ok(())
}

struct Backup<'a> {
    client: SeedClient,
    dir: &'a Path,
    group: String,
    started_ms: i64,
    allow_stale: bool,
    /// The entry that the backup has to reach, once a quorum has reported it.
    barrier: Option<LogId>,
    /// The sources so far; the current one is last.
    tried: Vec<u64>,
    /// Where the log ended at the first attempt. Later entries do not count as progress, or a busy
    /// group could keep a failing backup retrying forever.
    first_end: Option<u64>,
    /// Outlives a failed attempt: committed entries are the same on all members.
    log: Option<LogWriter>,
    /// The packs that the copied state names.
    packs: u64,
}

impl Backup<'_> {
    /// Retries until attempts have failed for `timeout` without getting further in the log.
    fn run(&mut self, timeout: Duration) -> anyhow::Result<Manifest> {
        let (mut furthest, mut since) = (0, None);
        let mut reported = String::new();
        loop {
            let why = match self.attempt() {
                Ok(manifest) => return Ok(manifest),
                Err(Failure::Local(error)) => return Err(error),
                Err(Failure::Source(why)) => why,
            };
            let end = self.log.as_ref().map_or(0, LogWriter::end);
            let end = end.min(self.first_end.unwrap_or_default());
            if end > furthest {
                (furthest, since) = (end, None);
            }
            if since.get_or_insert_with(Instant::now).elapsed() >= timeout {
                let hint = match self.barrier.is_none() && !self.allow_stale {
                    true => ". With --allow-stale one member is enough, but it may lack messages",
                    false => "",
                };
                bail!("no progress for {} s: {why}{hint}", timeout.as_secs());
            }
            if why != reported {
                eprintln!("retrying: {why}");
                reported = why;
            }
            #[allow(clippy::disallowed_methods, reason = "no runtime uses this thread")]
            std::thread::sleep(RETRY_PAUSE);
        }
    }

    fn attempt(&mut self) -> Result<Manifest, Failure> {
        if self.barrier.is_none() {
            match self.client.barrier() {
                Ok(barrier) => self.barrier = Some(barrier),
                Err(_) if self.allow_stale => {}
                Err(why) => return Err(why.into()),
            }
        }
        // Under load the members apply the barrier a moment after they have reported it. Without
        // this pause only the leader might qualify as the source.
        #[allow(clippy::disallowed_methods, reason = "no runtime uses this thread")]
        std::thread::sleep(RETRY_PAUSE / 2);
        let member = self.client.source(self.barrier, &self.tried)?;
        if self.tried.contains(&member) {
            self.tried.clear();
        }
        self.tried.push(member);
        let copy = self.client.begin(member)?;
        let result = self.fetch(&copy);
        self.client.release(&copy);
        let manifest = result?;
        // The source sends these files without verifying them. This comes last because it may take
        // longer than the source keeps an idle checkpoint.
        let invalid = |what: String| format!("n{member}: its checkpoint is invalid: {what}");
        let state =
            read_state(&self.dir.join(STATE)).map_err(|error| invalid(error.to_string()))?;
        let state = state.unwrap_or_default();
        self.packs = *state.tables.get(&table::ARCHIVE_PACKS).unwrap_or(&0);
        if state.applied != Some(copy.applied) {
            return Err(invalid(format!("it does not end at entry {}", copy.applied)).into());
        }
        Ok(manifest)
    }

    fn fetch(&mut self, copy: &SeedCopy) -> Result<Manifest, Failure> {
        let (member, applied) = (copy.member, copy.applied);
        if Some(applied) < self.barrier {
            return Err(format!("n{member}: its checkpoint ends too early, at {applied}").into());
        }
        eprintln!("copying from n{member} up to entry {applied}");
        self.first_end.get_or_insert(copy.end);
        let is_usable = |log: &LogWriter| {
            log.base.position <= copy.base.position
                && (copy.base.position..=copy.end).contains(&log.end())
        };
        let mut log = match self.log.take().filter(is_usable) {
            Some(log) => log,
            None => LogWriter::new(self.dir, copy.base, copy.segment_bytes)?,
        };
        let result = self.fetch_into(copy, &mut log);
        self.log = Some(log);
        result
    }

    fn fetch_into(&mut self, copy: &SeedCopy, log: &mut LogWriter) -> Result<Manifest, Failure> {
        reset_dir(&self.dir.join(STATE))?;
        let sizes = copy.files.iter().map(|(_, size)| *size);
        let needed = sizes.fold(copy.end - log.end(), u64::saturating_add);
        require_space(self.dir, needed, "backup")?;
        let state = self.fetch_state(copy)?;
        self.fetch_log(copy, log)?;
        let pair = |id: LogId| (id.term, id.index);
        Ok(Manifest {
            format: FORMAT,
            id: format!("{:016x}", random()),
            started_ms: self.started_ms,
            group: self.group.clone(),
            confirmed: self.barrier.is_some(),
            segment_bytes: copy.segment_bytes,
            log_start: log.base.position,
            trimmed: log.base.prev.map(pair),
            last: pair(copy.applied),
            state,
            log: log.flush()?.to_vec(),
        })
    }

    fn fetch_state(&mut self, copy: &SeedCopy) -> Result<Vec<FileInfo>, Failure> {
        let mut files = Vec::new();
        for (name, size) in &copy.files {
            let mut stream = self.client.file(copy, name)?;
            let mut file = FileWriter::create(self.dir, Path::new(STATE).join(name))?;
            while file.info.bytes < *size {
                file.write(&self.client.read(&mut stream)?)?;
            }
            files.push(file.finish()?);
        }
        Ok(files)
    }

    fn fetch_log(&mut self, copy: &SeedCopy, log: &mut LogWriter) -> Result<(), Failure> {
        let mut stream = self.client.log(copy, log.end())?;
        let mut progress = Progress::new("copying", copy.end - log.base.position);
        while log.end() < copy.end {
            log.push(&self.client.read(&mut stream)?)?;
            progress.show(log.end() - log.base.position);
        }
        progress.end();
        if log.last() != Some(copy.applied) {
            let (member, applied) = (copy.member, copy.applied);
            return Err(format!("n{member}: its log does not end at entry {applied}").into());
        }
        Ok(())
    }
}
