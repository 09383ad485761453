//! The leader's work: uploads, expiry and deletions.
//!
//! One task writes all rows, so each step is decided on the outcome of the one before. Steps are
//! fenced by their term and names are never reused, so the bucket needs no conditional writes.
//!
//! Invariants:
//! - A pack's rows are one step, which is proposed after the bucket has acknowledged the object.
//! - An object is deleted only if no row names it or ever will, or if it has had no live chunk for
//!   the deletion delay.
//! - A trim waits until its segment's packs were found in the bucket, or uploaded again.
//! - No other history uses the group's prefix; see [`crate::claim`].

mod expiry;
mod objects;
mod prefix;
mod repair;
mod upload;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use raftmq_proto::archive::{self, BackupRow, PackId, QueueKey, Settings};
use raftmq_proto::body::DataVersion;
use raftmq_proto::command::Write;
use raftmq_proto::table;
use raftmq_store::State;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until};

use crate::marker::Marker;
use crate::pack::Pack;
use crate::{Error, Host, Result, Storage, claim, rows};
use upload::Pass;
pub(crate) use upload::sealed_end;

const TICK: Duration = Duration::from_millis(250);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const EXPIRY_PERIOD_MAX: Duration = Duration::from_secs(60);
/// Packs in flight. One stream to a bucket is slower than a busy group.
const UPLOADS: usize = 3;
/// Rows of the table `ARCHIVE` in one step.
const STEP_ROWS: usize = 512;

/// A request to [detach](Archiver::run) the archive, with the channel for its outcome.
pub type Detach = oneshot::Sender<Result<()>>;

/// The last failure of each of the leader's jobs; empty while all is well.
#[derive(Debug, Default)]
pub struct Failures {
    errors: Mutex<[Option<Error>; 5]>,
    lost: Mutex<Vec<String>>,
}

#[derive(Clone, Copy)]
enum Job {
    Upload,
    Confirmation,
    Repair,
    Expiry,
    Listing,
}

impl Failures {
    /// The most urgent one.
    pub fn first(&self) -> Option<Error> {
        self.errors.lock().iter().flatten().next().cloned()
    }

    /// What is wrong with some packs whose messages the log no longer has.
    pub fn lost(&self) -> Vec<String> {
        self.lost.lock().clone()
    }

    fn note_lost(&self, lost: Vec<String>) {
        let mut known = self.lost.lock();
        for defect in lost.iter().filter(|it| !known.contains(it)) {
            tracing::error!(defect, "a pack is lost, and its segment is trimmed");
        }
        *known = lost;
    }

    fn note(&self, job: Job, outcome: &Result<()>) {
        let error = outcome.as_ref().err();
        let before = std::mem::replace(&mut self.errors.lock()[job as usize], error.cloned());
        let job = ["upload", "confirmation", "repair", "expiry", "listing"][job as usize];
        match (before, error) {
            (None, Some(error)) => tracing::warn!(%error, "archive {job} failed; retrying"),
            (Some(_), None) => tracing::info!("archive {job} succeeded again"),
            _ => {}
        }
    }
}

/// The archive's service in one leadership.
pub struct Archiver<H> {
    storage: Storage,
    host: Arc<H>,
    marker: Marker,
    failures: Arc<Failures>,
    /// The number of the next pack.
    number: AtomicU64,
    /// Packs of this term below this number have their row, or never get one.
    settled: AtomicU64,
    /// Packs with a row that a listing or a copy has not found. At most one entry per row.
    suspects: Mutex<BTreeSet<PackId>>,
}

/// What the task remembers between rounds.
#[derive(Default)]
struct Progress {
    /// The last segment, topics and settings for which nothing was left to upload.
    idle: Option<(u64, DataVersion, Settings)>,
    /// Unreadable queues, which must not hold up the others.
    skipped: Vec<(QueueKey, Error)>,
    next_expiry: Option<Instant>,
    /// When `archiveRateMax` allows the next upload.
    next_upload: Option<Instant>,
    /// The segment from which packs may still be another group's; `None` once all are copied.
    adopt_from: Option<u64>,
    /// Why the packs that were passed over could not be copied.
    not_adopted: Option<Error>,
    /// Whether this leader has pinned the origins.
    is_pinned: bool,
    /// When the claim was renewed, and the applied position; `None` if packs were committed since.
    claimed: Option<(Instant, u64)>,
    /// Whether this leader has searched the bucket for former prefixes.
    has_searched: bool,
    /// The prefix to which the group is about to move.
    next_prefix: Option<String>,
}

impl Progress {
    fn new() -> Progress {
        Progress {
            adopt_from: Some(0),
            ..Progress::default()
        }
    }
}

impl<H: Host> Archiver<H> {
    /// `marker` is what a new archive says about its group.
    pub fn new(storage: Storage, host: Arc<H>, marker: Marker, failures: Arc<Failures>) -> Self {
        *failures.errors.lock() = Default::default();
        failures.lost.lock().clear();
        Archiver {
            storage,
            host,
            marker,
            failures,
            number: AtomicU64::new(0),
            settled: AtomicU64::new(0),
            suspects: Mutex::default(),
        }
    }

    /// Runs until the leadership ends. A request in `detaches` makes the group forget its archive,
    /// and leaves the objects in the bucket.
    pub fn run(self, detaches: mpsc::Receiver<Detach>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            tokio::select! {
                biased;
                () = self.write_rows(detaches) => {}
                () = self.collect_orphans() => {}
            }
        })
    }

    async fn write_rows(&self, mut detaches: mpsc::Receiver<Detach>) {
        let mut progress = Progress::new();
        loop {
            let pause = match self.round(&mut progress).await {
                Err(Error::Deposed) => return,
                Err(_) => RETRY_PAUSE,
                Ok(true) => Duration::ZERO,
                Ok(false) => TICK,
            };
            self.settled.store(self.number.load(SeqCst), SeqCst);
            tokio::select! {
                biased;
                Some(reply) = detaches.recv() => {
                    let outcome = self.detach().await;
                    let is_deposed = outcome == Err(Error::Deposed);
                    drop(reply.send(outcome));
                    if is_deposed {
                        return;
                    }
                    progress = Progress::new();
                }
                () = sleep(pause) => {}
            }
        }
    }

    async fn apply(&self, writes: Vec<Write>) -> Result<()> {
        match writes.is_empty() {
            true => Ok(()),
            false => self.host.apply(writes).await,
        }
    }

    /// True if there is more to do at once.
    async fn round(&self, progress: &mut Progress) -> Result<bool> {
        let Storage { state, bucket, .. } = &self.storage;
        let is_on = bucket.is_configured() || state.has_archive();
        if !is_on || state.feature_level() < table::FEATURE_LEVEL_ARCHIVE {
            return Ok(false);
        }
        let confirmed = self.confirm(progress).await;
        if confirmed == Err(Error::Deposed) {
            return confirmed;
        }
        self.failures
            .note(Job::Confirmation, &confirmed.clone().map(drop));
        let uploaded = self.archive(progress).await;
        if uploaded == Err(Error::Deposed) {
            return uploaded;
        }
        let skipped = progress.skipped.first().map(|(_, error)| error.clone());
        let failure = uploaded.clone().err().or(skipped);
        let failure = failure.or_else(|| progress.not_adopted.clone());
        self.failures
            .note(Job::Upload, &failure.map_or(Ok(()), Err));
        if progress.next_expiry.is_none_or(|at| at <= Instant::now()) {
            let expired = self.expire(progress).await;
            if expired == Err(Error::Deposed) {
                return Err(Error::Deposed);
            }
            self.failures.note(Job::Expiry, &expired);
            let mended = self.mend(progress).await;
            if mended == Err(Error::Deposed) {
                return Err(Error::Deposed);
            }
            self.failures.note(Job::Repair, &mended);
            progress.next_expiry = Some(Instant::now() + self.expiry_period());
            // An idle group also has to notice a rival.
            progress.idle = None;
            if progress.not_adopted.is_some() && progress.adopt_from.is_none() {
                progress.adopt_from = Some(0);
            }
        }
        Ok(uploaded? | confirmed?)
    }

    async fn archive(&self, progress: &mut Progress) -> Result<bool> {
        let Some(mut settings) = self.follow_options().await? else {
            return Ok(false);
        };
        let (state, log) = (&self.storage.state, &self.storage.log);
        let last_applied = state.applied_position().saturating_sub(1);
        let seen = (
            log.segment_start(last_applied),
            state.topic_version(),
            settings.clone(),
        );
        if let Some(end) = self.segment_to_give_up().await? {
            self.register(&settings).await?;
            self.give_up(end).await?;
            return Ok(false);
        }
        if progress.idle.as_ref() == Some(&seen) && claim::is_made(state, self.host.term()) {
            return self.adopt(&settings, progress).await;
        }
        self.register(&settings).await?;
        self.own_prefix(&mut settings, progress).await?;
        let skipped: Vec<_> = progress.skipped.iter().map(|it| it.0).collect();
        let planned = settings.clone();
        let plan = move |it: &Storage| Pass::plan(&it.log, &it.state, &planned, &skipped);
        let Some(pass) = self.storage.blocking(plan).await? else {
            if let Some((_, error)) = std::mem::take(&mut progress.skipped).pop() {
                return Err(error);
            }
            progress.idle = Some(seen);
            return self.adopt(&settings, progress).await;
        };
        // The budget reserves the rows of one segment, so the next waits for that one's trim.
        if self.is_full()
            && self
                .blocked_segment(State::first_to_upload)
                .await?
                .is_none()
        {
            return Ok(false);
        }
        self.upload(pass, &settings, progress).await?;
        self.adopt(&settings, progress).await?;
        Ok(true)
    }

    /// Brings the replicated settings in line with this member's, and returns them.
    async fn follow_options(&self) -> Result<Option<Settings>> {
        let known = rows::settings(&self.storage.state)?;
        if !self.storage.bucket.is_configured() {
            return Ok(known);
        }
        let (Some(prefix), options) = (self.log_id()?, self.host.options()) else {
            return Ok(None);
        };
        let mut settings = known.clone().unwrap_or_else(|| Settings {
            prefix,
            ..Settings::default()
        });
        settings.local_seconds = options.local_retention.as_secs();
        let default = options.default_retention.map_or(0, |it| it.as_secs());
        // One outdated config file must not delete the history when its member is elected.
        if default >= settings.default_seconds || self.host.members_agree().await {
            settings.default_seconds = default;
        }
        if known.as_ref() != Some(&settings) {
            // The topics that are archived until now stay so under a longer local retention.
            if let Some(known) = &known {
                self.register(known).await?;
            }
            self.apply(vec![rows::put(archive::SETTINGS, &settings)])
                .await?;
        }
        Ok(Some(settings))
    }

    fn log_id(&self) -> Result<Option<String>> {
        let id = self.storage.state.row(table::GROUP, table::LOG_ID)?;
        Ok(id.map(|id| String::from_utf8_lossy(&id).into_owned()))
    }

    async fn register(&self, settings: &Settings) -> Result<()> {
        loop {
            let writes = upload::register(&self.storage.state, settings, STEP_ROWS);
            if writes.is_empty() {
                return Ok(());
            }
            self.apply(writes).await?;
        }
    }

    /// Uploads a segment's packs, and commits them in order.
    async fn upload(&self, pass: Pass, settings: &Settings, progress: &mut Progress) -> Result<()> {
        let before = rows::totals(&self.storage.state)?;
        let mut packs = self.uploads(pass, &settings.prefix, progress);
        let commit = async move {
            while let Some(pack) = self.unless_urgent(packs.try_next()).await? {
                self.apply(upload::commit(&self.storage.state, &pack)?)
                    .await?;
            }
            Ok(())
        };
        let outcome = commit.await;
        if rows::totals(&self.storage.state)? != before {
            progress.claimed = None;
        }
        outcome
    }

    /// The packs of a pass, each once the bucket has it.
    fn uploads<'a>(
        &'a self,
        pass: Pass,
        prefix: &'a str,
        progress: &'a mut Progress,
    ) -> BoxStream<'a, Result<Pack>> {
        let build = move |(mut pass, progress): (Pass, &'a mut Progress)| async move {
            let (id, own) = (self.pack_id(pass.end), prefix.to_owned());
            let next = move |it: &Storage| Ok((pass.next(&it.state, &own, id), pass));
            let (pack, mut pass) = self.storage.blocking(next).await?;
            progress.skipped.append(&mut pass.unreadable);
            let Some(pack) = pack else {
                return Ok(None);
            };
            let start = self.pace(&pack, progress);
            Ok(Some((self.put(pack, prefix, start), (pass, progress))))
        };
        let puts = stream::try_unfold((pass, progress), build);
        puts.try_buffered(UPLOADS).boxed()
    }

    /// A name that no pack has had.
    fn pack_id(&self, segment: u64) -> PackId {
        PackId {
            segment,
            term: self.host.term(),
            number: self.number.fetch_add(1, SeqCst),
        }
    }

    /// When `archiveRateMax` allows a pack's upload.
    fn pace(&self, pack: &Pack, progress: &mut Progress) -> Instant {
        let now = Instant::now();
        let start = progress.next_upload.map_or(now, |at| at.max(now));
        if let rate @ 1.. = self.host.options().rate_max {
            let seconds = f64::from(pack.row.bytes) / rate as f64;
            progress.next_upload = Some(start + Duration::from_secs_f64(seconds));
        }
        start
    }

    async fn put(&self, mut pack: Pack, prefix: &str, start: Instant) -> Result<Pack> {
        sleep_until(start).await;
        let (object, parts) = (pack.id.object(prefix), std::mem::take(&mut pack.parts));
        self.storage.bucket.put(&object, parts).await?;
        Ok(pack)
    }

    fn is_full(&self) -> bool {
        let log = &self.storage.log;
        log.full().is_some() || log.quorum_full()
    }

    /// The end of the oldest segment, if that is sealed and a barrier is within it.
    async fn blocked_segment(
        &self,
        barrier: fn(&State) -> raftmq_store::Result<Option<u64>>,
    ) -> Result<Option<u64>> {
        let find = move |it: &Storage| {
            let start = it.state.log_start();
            // A trim is about to free space.
            if it.log.min_position() < start {
                return Ok(None);
            }
            let end = sealed_end(&it.log, &it.state, start.max(it.log.min_position()))?;
            let barrier = barrier(&it.state)?;
            Ok(end.filter(|end| barrier.is_some_and(|at| at < *end)))
        };
        self.storage.blocking(find).await
    }

    /// As [`blocked_segment`](Self::blocked_segment), if `archiveDropWhenFull` applies now.
    async fn segment_to_give_up(&self) -> Result<Option<u64>> {
        let is_tight = || self.storage.log.budget().near_warning || self.is_full();
        match self.host.options().drop_when_full && is_tight() {
            true => self.blocked_segment(State::archive_barrier).await,
            false => Ok(None),
        }
    }

    /// Abandons a request to the bucket once the disk cannot wait for it.
    async fn unless_urgent<T>(&self, request: impl Future<Output = Result<T>>) -> Result<T> {
        let urgent = async {
            loop {
                sleep(TICK).await;
                if self.segment_to_give_up().await?.is_some() {
                    let text = "the disk filled up before the bucket responded";
                    return Err(Error::Unusable(text.to_owned()));
                }
            }
        };
        tokio::select! {
            biased;
            done = request => done,
            failed = urgent => failed,
        }
    }

    async fn give_up(&self, end: u64) -> Result<()> {
        let is_uploaded = self
            .blocked_segment(State::first_to_upload)
            .await?
            .is_none();
        self.storage.state.waive_confirmation(end);
        if is_uploaded {
            tracing::warn!(
                position = end,
                "the disk is nearly full, so a segment is trimmed without a check of its objects \
                 (archiveDropWhenFull)"
            );
            return Ok(());
        }
        let mut messages = 0;
        loop {
            let decide = move |it: &Storage| upload::give_up(&it.state, end, STEP_ROWS);
            let (writes, count) = self.storage.blocking(decide).await?;
            if writes.is_empty() {
                break;
            }
            self.apply(writes).await?;
            messages += count;
        }
        // The backup finds that the log has passed it, and begins again with a checkpoint.
        let backup = self.storage.state.archive_row(archive::BACKUP)?;
        if let Some(mut backup) = backup.filter(|it: &BackupRow| it.position < end) {
            backup.position = end;
            self.apply(vec![rows::put(archive::BACKUP, &backup)])
                .await?;
        }
        tracing::error!(
            messages,
            position = end,
            "the disk is nearly full, so a segment is trimmed without being archived \
             (archiveDropWhenFull)"
        );
        Ok(())
    }

    /// A topic is checked ten times within its retention time.
    fn expiry_period(&self) -> Duration {
        let state = &self.storage.state;
        let settings = rows::settings(state).ok().flatten().unwrap_or_default();
        let topics = state.topics();
        let archived = topics.iter().filter(|it| state.archives(&settings, it));
        let periods = archived.map(|it| settings.retention(it) / 10);
        let period = periods.fold(self.host.options().delete_delay, Duration::min);
        period.clamp(RETRY_PAUSE, EXPIRY_PERIOD_MAX)
    }

    async fn expire(&self, progress: &mut Progress) -> Result<()> {
        let (settings, now_ms) = (rows::settings(&self.storage.state)?, self.host.now_ms());
        let mut from = None;
        loop {
            let settings = settings.clone();
            let decide =
                move |it: &Storage| expiry::expire(&it.state, settings.as_ref(), now_ms, from);
            let step = self.storage.blocking(decide).await?;
            self.apply(step.writes).await?;
            from = step.next;
            if from.is_none() {
                break;
            }
        }
        self.apply(expiry::leftovers(&self.storage.state, STEP_ROWS)?)
            .await?;
        self.delete_dead(settings.as_ref()).await?;
        let Some(settings) = settings else {
            return Ok(());
        };
        self.unless_urgent(self.tidy_prefix(&settings)).await?;
        self.review_former(settings, progress).await
    }

    /// The rows of the topics become void, and expire as those of deleted topics do.
    async fn detach(&self) -> Result<()> {
        let ids = self.storage.state.archive_rows(archive::TOPICS).into_iter();
        let last = [archive::BACKUP, archive::CLAIM, archive::SETTINGS].map(<[u8]>::to_vec);
        let keys = ids.map(|(key, _)| key).chain(last);
        let writes: Vec<_> = keys.map(|key| Write::delete(table::ARCHIVE, key)).collect();
        for writes in writes.chunks(STEP_ROWS) {
            self.apply(writes.to_vec()).await?;
        }
        tracing::warn!("the archive is detached; its objects stay in the bucket");
        Ok(())
    }
}
