//! Takes backups during faults. One may fail, but one that completes has to verify, and to hold
//! every message that was acknowledged before it began.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use super::judge::Findings;
use crate::binaries::Binaries;
use crate::clock::Nanos;
use crate::cluster::{Cluster, GROUP};
use crate::figures::say;
use crate::history::{Ack, History, Key};
use crate::process::{Process, tail};
use crate::record;
use crate::wait::wait_for;

/// `storetool`'s `--timeout`: how long it retries without progress.
const RETRY_SECONDS: &str = "20";
/// A command that takes longer hangs.
const ENDS_WITHIN: Duration = Duration::from_secs(300);
/// `storetool`'s exit code for a failure that it has handled.
const FAILED: i32 = 2;
/// Each backup copies the whole log. Resting so many times as long keeps it from starving the
/// group.
const REST: u32 = 2;

/// The backups of a run, one at a time.
pub struct Backups {
    history: History,
    trims: bool,
    stop: Arc<AtomicBool>,
    running: Option<JoinHandle<Taken>>,
    next: Nanos,
    /// For each completed backup, the number of messages that were found in it.
    completed: Vec<usize>,
    failed: usize,
}

struct Taken {
    /// The number of messages checked; `None` if the backup failed cleanly.
    result: Result<Option<usize>>,
    next: Nanos,
}

impl Backups {
    /// Backups are checked against `history`. `trims`: whether the log may be trimmed.
    pub fn new(history: &History, trims: bool) -> Backups {
        Backups {
            history: history.clone(),
            trims,
            stop: Arc::default(),
            running: None,
            next: Nanos::now(),
            completed: Vec::new(),
            failed: 0,
        }
    }

    /// Begins a backup, unless one is running or has just ended.
    pub fn begin_if_due(&mut self, cluster: &Cluster, findings: &mut Findings) {
        if self.running.as_ref().is_some_and(JoinHandle::is_finished) {
            self.collect(findings);
        }
        if self.running.is_none() && Nanos::now() >= self.next {
            self.begin(cluster);
        }
    }

    fn begin(&mut self, cluster: &Cluster) {
        let number = self.completed.len() + self.failed;
        let backup = Backup {
            directory: cluster.root().join(format!("backup{}", Nanos::now().0)),
            // Written now, because the members' own files name peers that have been replaced.
            config: cluster.conf_of(&cluster.members[number % cluster.members.len()], GROUP),
            acked: self.history.with(|sends| {
                let acked = sends.iter().filter_map(|it| Some((it.key, *it.ack()?)));
                acked.collect()
            }),
            trims: self.trims,
            stop: Arc::clone(&self.stop),
        };
        self.running = Some(std::thread::spawn(move || {
            let began = Nanos::now();
            let result = backup.take();
            let now = Nanos::now();
            Taken {
                result: result.with_context(|| backup.directory.display().to_string()),
                next: Nanos(now.0 + u64::from(REST) * (now.0 - began.0)),
            }
        }));
    }

    fn collect(&mut self, findings: &mut Findings) {
        let Some(thread) = self.running.take() else {
            return;
        };
        let taken = thread.join().expect("a backup does not panic");
        self.next = taken.next;
        match findings.note("backups", taken.result).flatten() {
            Some(messages) => self.completed.push(messages),
            None => self.failed += 1,
        }
    }

    /// Takes a last backup, which has to complete because the faults are over.
    pub fn finish(mut self, cluster: &Cluster, findings: &mut Findings) {
        self.collect(findings);
        let (completed, failed) = (self.completed.len(), self.failed);
        self.begin(cluster);
        self.collect(findings);
        let last = self.completed.get(completed);
        let last = findings.note("backups", last.context("one failed without a fault"));
        say(format!(
            "  backups during faults: {completed} completed, {failed} failed; the one after them holds {} acknowledged messages",
            last.unwrap_or(&0)
        ));
    }
}

impl Drop for Backups {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.running.take() {
            thread.join().ok(); // a panic has been printed already
        }
    }
}

struct Backup {
    /// Kept if there is a finding.
    directory: PathBuf,
    config: String,
    acked: Vec<(Key, Ack)>,
    trims: bool,
    stop: Arc<AtomicBool>,
}

impl Backup {
    fn take(&self) -> Result<Option<usize>> {
        fs::create_dir(&self.directory)?;
        fs::write(self.directory.join("broker.conf"), &self.config)?;
        let (status, output) = self.storetool(&format!(
            "backup -c broker.conf --to copy --timeout {RETRY_SECONDS}"
        ))?;
        let checked = match status.code() {
            Some(0) => {
                let (status, output) = self.storetool("verify-backup copy")?;
                ensure!(status.success(), "verify-backup: {status}: {output}");
                let log = self.directory.join("copy/log");
                Some(require_messages(&log, &self.acked, self.trims)?)
            }
            Some(FAILED) => {
                say(format!("    a backup failed: {output}"));
                None
            }
            _ => bail!("backup: {status}: {output}"),
        };
        fs::remove_dir_all(&self.directory)?;
        Ok(checked)
    }

    /// Returns the exit status and the last line of the output.
    fn storetool(&self, line: &str) -> Result<(ExitStatus, String)> {
        let mut command = Command::new(Binaries::locate()?.program("storetool")?);
        command.args(line.split(' ')).current_dir(&self.directory);
        let log = self.directory.join("storetool.out");
        let mut process = Process::spawn(command, &log)?;
        let ended = wait_for(line, ENDS_WITHIN, Duration::from_millis(20), || {
            let status = process.exit_status();
            (status.is_some() || self.stop.load(Ordering::Relaxed)).then_some(status)
        });
        Ok((ended?.context("the run has ended")?, tail(&log, 1)))
    }
}

/// Requires each message at the position that its acknowledgement names, and returns their number.
/// The files of a backup's log are named by their first position.
fn require_messages(log: &Path, acked: &[(Key, Ack)], trims: bool) -> Result<usize> {
    let mut starts: Vec<u64> = Vec::new();
    for entry in fs::read_dir(log).context("list the log")? {
        starts.push(entry?.file_name().to_string_lossy().parse()?);
    }
    starts.sort_unstable();
    let mut messages = Vec::new();
    for (key, ack) in acked {
        let id = ack.id.with_context(|| format!("{key} has no ID"))?;
        messages.push((u64::try_from(id.physical_offset)?, key, ack));
    }
    messages.sort_unstable_by_key(|(position, ..)| *position);

    let (mut loaded, mut bytes, mut checked) = (None, Vec::new(), 0);
    for (position, key, ack) in messages {
        let missing = || format!("{key}, acknowledged at position {position}, is missing");
        let Some(start) = starts.iter().rfind(|start| **start <= position) else {
            ensure!(trims && !starts.is_empty(), missing());
            continue;
        };
        if loaded.replace(start) != Some(start) {
            bytes = fs::read(crate::segments::file(log, *start))?;
        }
        let rest = bytes.get(usize::try_from(position - start)?..);
        let found = record::parse(rest.unwrap_or_default()).with_context(missing)?;
        let is_same = (found.queue, found.queue_offset) == (ack.queue, ack.offset);
        ensure!(
            is_same && !found.body.is_empty() && key.owns(found.body),
            missing()
        );
        checked += 1;
    }
    Ok(checked)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::calls::MessageId;

    fn acked(seq: u32, physical_offset: i64) -> (Key, Ack) {
        let id = MessageId {
            port: 1,
            physical_offset,
        };
        let ack = Ack {
            queue: 0,
            offset: 0,
            id: Some(id),
        };
        (Key { producer: 1, seq }, ack)
    }

    #[test]
    fn a_backup_must_hold_each_acknowledged_message_that_is_not_trimmed() {
        // A record with offset 0 in queue 0 of topic T.
        let mut record = vec![0; 88];
        record[3] = 102;
        record[4..8].copy_from_slice(&0xDAA3_20A7_u32.to_be_bytes());
        record[87] = 10;
        record.extend(acked(7, 0).0.body(10));
        record.extend(b"\x01T\0\0");
        let log = tempfile::tempdir().unwrap();
        fs::write(crate::segments::file(log.path(), 1_000), record).unwrap();

        let check = |acked, trims| require_messages(log.path(), &[acked], trims).ok();
        assert_eq!(check(acked(7, 1_000), false), Some(1));
        assert_eq!(check(acked(8, 1_000), true), None, "another message");
        assert_eq!(check(acked(8, 1_102), true), None, "after the end");
        assert_eq!(check(acked(6, 500), false), None, "before the start");
        assert_eq!(check(acked(6, 500), true), Some(0));
    }
}
