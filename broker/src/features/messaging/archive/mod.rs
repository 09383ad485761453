//! Runs [`raftmq_archive`] in a member: the leader's services, the status, and the detachment.

mod handover;
mod host;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftmq_archive::backup::{Backup, Progress};
use raftmq_archive::marker::Marker;
use raftmq_archive::{Archiver, Detach, Error, Failures, check_bucket, rows};
use raftmq_proto::archive::{ArchiveStatus, BackupStatus};
use raftmq_proto::frame::RemotingCommand;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tracing::Instrument;

use crate::base::request::{Outcome, Refusal, json_response};
use crate::base::runtime::spawn_blocking;
use crate::base::time::next_tick;
use crate::features::cluster::context::Context;
use crate::features::cluster::leader::{LeaderService, Leadership};
use crate::features::cluster::peers::PROBE_FIELD;
use host::Leader;

/// Between two checks of the bucket, so that a follower reports a problem before it is elected.
const CHECK_PERIOD: Duration = Duration::from_secs(60);
/// The same while the last check has failed, or there is nothing to check yet.
const RECHECK_PERIOD: Duration = Duration::from_secs(2);
/// A bucket that takes longer counts as unreachable.
const CHECK_WITHIN: Duration = Duration::from_secs(10);
/// The same before a detachment, whose sender waits.
const DETACH_CHECK_WITHIN: Duration = Duration::from_secs(2);
/// The same for a status that is requested before the first check has ended.
const STATUS_CHECK_WITHIN: Duration = Duration::from_secs(1);

pub(crate) struct Archive {
    pub(crate) cx: Arc<Context>,
    failures: Arc<Failures>,
    backup: Arc<Progress>,
    /// Why this member's last check of its bucket failed.
    bucket_error: Mutex<Option<String>>,
    /// Whether it has made such a check of the current archive.
    is_checked: AtomicBool,
    /// Closed unless this member leads.
    detaches: Mutex<mpsc::Sender<Detach>>,
}

impl Archive {
    pub(crate) fn new(cx: Arc<Context>) -> Archive {
        Archive {
            cx,
            failures: Arc::default(),
            backup: Arc::default(),
            bucket_error: Mutex::default(),
            is_checked: AtomicBool::new(false),
            detaches: Mutex::new(mpsc::channel(1).0),
        }
    }

    /// What this member knows. It reads the disk.
    pub(crate) fn status(&self, with_topics: bool) -> Result<ArchiveStatus, Error> {
        let now_ms = self.cx.now_ms();
        let mut status = raftmq_archive::status(&self.cx.history.0, now_ms, with_topics)?;
        status.bucket_error.clone_from(&self.bucket_error.lock());
        if self.cx.group.serves() {
            status.upload_error = self.failures.first().map(|it| it.to_string());
            status.bad_objects.extend(self.failures.lost());
            status.bad_objects.sort_unstable();
            status.bad_objects.dedup();
            if let Some(backup) = &mut status.backup {
                self.backup.report(backup);
            }
        }
        Ok(status)
    }

    /// Why the log waits for the bucket, as far as this member knows.
    pub(crate) fn obstacle(&self) -> Option<String> {
        let failure = self.failures.first().filter(|_| self.cx.group.serves());
        let failure = failure.map(|it| it.to_string());
        let mut backup = BackupStatus::default();
        self.backup.report(&mut backup);
        let failure = failure.or(backup.error);
        failure.or_else(|| self.bucket_error.lock().clone())
    }

    /// Handles `RAFT_ARCHIVE_STATUS` (41033).
    pub(crate) async fn report(self: &Arc<Self>, request: &RemotingCommand) -> Outcome {
        if request.ext_fields.get(PROBE_FIELD).is_some() {
            return self.probe().await;
        }
        let with_topics = request.ext_fields.get("topics") != Some("false");
        let archive = Arc::clone(self);
        let status = spawn_blocking(move || archive.status(with_topics)).await?;
        let mut status = status.map_err(Refusal::error)?;
        // No error would be taken for a successful check.
        if !self.is_checked.load(Relaxed) {
            let checked = self.check_bucket(STATUS_CHECK_WITHIN).await;
            status.bucket_error = checked.and_then(Result::err);
        }
        json_response(&status)
    }

    /// `None` while the group has no archive whose marker could be looked for.
    async fn check_bucket(&self, within: Duration) -> Option<Result<(), String>> {
        let storage = self.cx.history.0.storage();
        let settings = rows::settings(&storage.state).ok()??;
        if settings.marker.is_empty() && storage.bucket.is_configured() {
            return None;
        }
        let (url, seconds) = (storage.bucket.url(), within.as_secs());
        Some(
            match timeout(within, check_bucket(storage, &settings)).await {
                Ok(checked) => checked.map_err(|error| error.to_string()),
                Err(_elapsed) => Err(format!("{url} has not responded within {seconds} s")),
            },
        )
    }

    /// Runs on every member, until it is dropped.
    pub(crate) async fn run_checks(self: Arc<Self>) {
        loop {
            let checked = self.check_bucket(CHECK_WITHIN).await;
            let pause = match checked {
                Some(Ok(())) => CHECK_PERIOD.min(self.cx.config.archive.options.get().delete_delay),
                _ => RECHECK_PERIOD,
            };
            let (is_checked, error) = (checked.is_some(), checked.and_then(Result::err));
            let before = std::mem::replace(&mut *self.bucket_error.lock(), error.clone());
            self.is_checked.store(is_checked, Relaxed);
            match (before, error) {
                (None, Some(error)) => tracing::warn!(error, "this member cannot use the archive"),
                (Some(_), None) => tracing::info!("this member can use the archive again"),
                _ => {}
            }
            next_tick(pause.max(RECHECK_PERIOD)).await;
        }
    }

    /// Handles `RAFT_DETACH_ARCHIVE` (41034).
    pub(crate) async fn detach(&self) -> Outcome {
        let storage = self.cx.history.0.storage();
        let settings = rows::settings(&storage.state);
        let Some(settings) = settings.map_err(Refusal::error)? else {
            return Ok(RemotingCommand::success());
        };
        // During an outage too: once the bucket is back, a new archive would replace the old one.
        let check = timeout(DETACH_CHECK_WITHIN, check_bucket(storage, &settings));
        if !matches!(check.await, Ok(Err(Error::Unusable(_)))) {
            return Err(Refusal::invalid(
                "the leader's archiveUrl may still point to this archive, so the leader would \
                 recreate it: first remove or change archiveUrl on all members",
            ));
        }
        let (reply, outcome) = oneshot::channel();
        let detaches = self.detaches.lock().clone();
        drop(detaches.send(reply).await);
        match outcome.await {
            Ok(Ok(())) => Ok(RemotingCommand::success()),
            Ok(Err(Error::Deposed)) | Err(_) => Err(Refusal::error(
                "the leader changed while the archive was being detached; try again",
            )),
            Ok(Err(error)) => Err(Refusal::error(error)),
        }
    }
}

impl LeaderService for Archive {
    fn run(self: Arc<Self>, leadership: Leadership) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            // Neither changes during a leadership: only a leader with a bucket creates an archive.
            let storage = self.cx.history.0.storage();
            if !storage.bucket.is_configured() && !storage.state.has_archive() {
                return;
            }
            let host = Arc::new(Leader {
                group: self.cx.group.clone(),
                leadership,
                options: self.cx.config.archive.options.clone(),
                disagreed: Mutex::default(),
            });
            let marker = Marker {
                cluster: self.cx.names.cluster.clone(),
                broker_name: self.cx.names.broker.clone(),
                ..Marker::default()
            };
            let (requests, detaches) = mpsc::channel(1);
            *self.detaches.lock() = requests;
            let failures = Arc::clone(&self.failures);
            let backup = Backup::new(storage.clone(), Arc::clone(&host), Arc::clone(&self.backup));
            let archiver = Archiver::new(storage.clone(), host, marker, failures);
            // The leader's other services share one task, which signing a pack would hold up.
            // Dropping the set ends both with the leadership.
            let mut tasks = JoinSet::new();
            tasks.spawn(archiver.run(detaches).in_current_span());
            tasks.spawn(Box::pin(backup.run()).in_current_span());
            self.hand_over_if_cut_off().await;
        })
    }
}
