//! The continuous backup's service.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use raftmq_archive::backup::{Backup, Catalog, Directory, Object, Progress, Stop};
use raftmq_archive::{
    Bucket, Error, Host, Listed, Objects, Operation, Options, Result, Storage, Threads, rows,
};
use raftmq_proto::archive::{self, BackupRow, BackupStatus};
use raftmq_proto::command::Write;
use raftmq_store::state::Remote;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::member::Member;

const SEGMENT: u64 = 1 << 16;
const WINDOW_MS: i64 = 24_000;

/// A member whose peers and bucket the test controls.
struct Site {
    member: Arc<Member>,
    agree: AtomicBool,
    loses_responses: AtomicBool,
}

impl Host for Site {
    fn term(&self) -> u64 {
        self.member.term()
    }

    fn now_ms(&self) -> i64 {
        self.member.now_ms()
    }

    fn options(&self) -> Options {
        self.member.options()
    }

    fn members_agree(&self) -> BoxFuture<'_, bool> {
        Box::pin(async { self.agree.load(SeqCst) })
    }

    fn all_members_follow(&self) -> bool {
        true
    }

    fn apply(&self, writes: Vec<Write>) -> BoxFuture<'_, Result<()>> {
        self.member.apply(writes)
    }
}

impl Objects for Site {
    fn put<'a>(&'a self, name: &'a str, parts: Vec<Bytes>) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            self.member.objects.put(name, parts).await?;
            let (object, cause) = (name.to_owned(), "no response".to_owned());
            match self.loses_responses.load(SeqCst) {
                true => Err(Error::Bucket { object, cause }),
                false => Ok(()),
            }
        })
    }

    fn get<'a>(
        &'a self,
        name: &'a str,
        range: Option<std::ops::Range<u64>>,
    ) -> BoxFuture<'a, Result<Bytes>> {
        self.member.objects.get(name, range)
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<()>> {
        self.member.objects.delete(name)
    }

    fn list<'a>(&'a self, directory: &'a str) -> BoxStream<'a, Result<Listed>> {
        self.member.objects.list(directory)
    }

    fn directories(&self) -> BoxFuture<'_, Result<Vec<String>>> {
        self.member.objects.directories()
    }
}

struct Group {
    member: Arc<Member>,
    site: Arc<Site>,
    directory: Directory,
    progress: Arc<Progress>,
    task: JoinHandle<()>,
}

impl Group {
    /// A group with an archive, and a backup whose first checkpoint is uploaded.
    async fn new() -> Group {
        let member = Member::new(SEGMENT);
        member.put_topic("T", "0");
        let has_marker = || {
            rows::settings(member.state())
                .unwrap()
                .is_some_and(|it| !it.marker.is_empty())
        };
        member.lead_until("a marker", has_marker).await;
        member.options.lock().backup_window = Some(Duration::from_millis(WINDOW_MS as u64));
        let site = Arc::new(Site {
            member: member.clone(),
            agree: false.into(),
            loses_responses: false.into(),
        });
        let (bucket, prefix) = (Bucket::new("memory://", site.clone()), "first".to_owned());
        let mut group = Group {
            member,
            site,
            directory: Directory { bucket, prefix },
            progress: Arc::default(),
            task: tokio::spawn(async {}),
        };
        group.elect(1).await;
        group
    }

    /// Ends the leadership, and begins one whose term is higher by `terms`.
    async fn elect(&mut self, terms: u64) {
        self.task.abort();
        drop((&mut self.task).await);
        assert_eq!(self.status(), BackupStatus::default());
        self.member.term.fetch_add(terms, SeqCst);
        let storage = Storage {
            state: self.member.store.state.clone(),
            log: self.member.store.log.clone(),
            bucket: self.directory.bucket.clone(),
            threads: Threads::Inline,
        };
        let backup = Backup::new(storage, self.site.clone(), self.progress.clone());
        self.task = tokio::spawn(backup.run());
        self.pass(1).await;
    }

    async fn until(&self, what: &str, holds: impl Fn(&Catalog, BackupStatus) -> bool) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while !holds(&self.catalog().await, self.status()) {
            let (catalog, status) = (self.catalog().await, self.status());
            assert!(Instant::now() < deadline, "{what}: {status:?} {catalog:?}");
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Advances group time, and waits until the log and a recent checkpoint are in the bucket.
    async fn pass(&self, ms: i64) {
        let now_ms = self.member.now_ms.fetch_add(ms, SeqCst) + ms;
        self.until("the uploads", |catalog, status| {
            let applied = self.member.state().applied_position();
            let last = catalog.spans().pop().filter(|it| it.end() == applied);
            let last = last.and_then(|it| it.checkpoints.last().copied());
            last.is_some_and(|it| it.end == applied || now_ms - it.time_ms < WINDOW_MS / 4)
                && (status.latest_timestamp, status.backlog_bytes) == (now_ms, 0)
                && status.earliest_timestamp > 0
                && status.error.is_none()
        })
        .await;
    }

    /// Waits until nothing is left but one span with so many checkpoints.
    async fn until_only(&self, checkpoints: usize) {
        self.until("the deletions", |catalog, _| {
            matches!(&catalog.spans()[..], [span] if span.checkpoints.len() == checkpoints
                && span.log[0].end > span.checkpoints[0].start
                && catalog.objects().count() == span.log.len() + 2 * checkpoints)
        })
        .await;
    }

    fn status(&self) -> BackupStatus {
        let mut status = BackupStatus::default();
        self.progress.report(&mut status);
        status
    }

    fn row(&self) -> Option<BackupRow> {
        self.member.state().archive_row(archive::BACKUP).unwrap()
    }

    async fn catalog(&self) -> Catalog {
        self.directory.catalog().await.unwrap()
    }

    /// Requires that the newest span has the whole local log, and returns the number of spans.
    async fn assert_restorable(&self) -> usize {
        let (catalog, state) = (self.catalog().await, self.member.state());
        let spans = catalog.spans();
        let span = spans.last().unwrap();
        let checkpoint = span.checkpoint_for(span.end());
        let manifest = self.directory.manifest(checkpoint).await.unwrap();
        let parts = self.directory.state(checkpoint, &manifest);
        parts.try_collect::<Vec<_>>().await.unwrap();
        let entries = self.directory.log(span, checkpoint.start..span.end());
        let entries = entries.try_concat().await.unwrap();
        let first = manifest.trimmed.map_or(0, |(_, index)| index + 1);
        let log = &self.member.store.log;
        let local = log.read(first, log.next_index(), None).unwrap();
        assert!(
            entries
                .iter()
                .map(|it| &it.raw)
                .eq(local.iter().map(|it| &it.raw))
        );
        assert!(checkpoint.start <= state.log_start());
        assert!((span.from_ms..=span.to_ms).contains(&self.status().earliest_timestamp));
        spans.len()
    }
}

#[tokio::test]
async fn the_window_moves_and_an_idle_group_uploads_nothing() {
    let mut group = Group::new().await;
    let member = group.member.clone();
    for round in 0..4 {
        member.fill("T", 3);
        group.pass(WINDOW_MS / 2).await;
        if round == 1 {
            group.elect(1).await;
        }
        member.trim();
        assert_eq!(member.state().log_start(), member.last_segment());
    }
    group.pass(WINDOW_MS / 4).await;
    // The newest one before the window, and three within it.
    group.until_only(4).await;
    group.assert_restorable().await;

    let puts = &group.directory.bucket.counts(Operation::Put).requests;
    let before = (puts.load(SeqCst), member.state().applied());
    group.pass(100 * WINDOW_MS).await;
    group.until_only(1).await;
    assert_eq!((puts.load(SeqCst), member.state().applied()), before);
    assert!(group.catalog().await.spans()[0].log[0].start > SEGMENT);
    let copies = member.store.root().join("seeds").read_dir().unwrap();
    assert_eq!(copies.count(), 0);
}

#[tokio::test]
async fn trims_wait_for_responses_and_a_given_up_log_begins_again() {
    let group = Group::new().await;
    let member = &group.member;
    group.site.loses_responses.store(true, SeqCst);
    member.send("T", 0, "", b"first");
    let has_failed =
        |_: &Catalog, it: BackupStatus| it.error.is_some_and(|it| it.contains("no response"));
    group.until("a failure", has_failed).await;
    member.fill("T", 3);
    member.trim();
    assert_eq!(member.state().log_start(), 0);
    assert!(group.status().backlog_bytes > SEGMENT / 2);
    group.site.loses_responses.store(false, SeqCst);
    group.pass(1).await;
    group.until_only(1).await;
    group.assert_restorable().await;

    // An object that somebody deletes is uploaded again while the log has it.
    let lost = Object::Log(group.catalog().await.spans()[0].log[1]).name("first");
    member.objects.0.lock().remove(&lost).unwrap();
    group.pass(1).await;
    assert_eq!(group.assert_restorable().await, 1);

    // As the archiver does for `archiveDropWhenFull`.
    member.fill("T", 3);
    member.fill("T", 3);
    let mut row = group.row().unwrap();
    row.position = member.last_segment();
    member.write(vec![rows::put(archive::BACKUP, &row)]);
    member.trim();
    group.pass(1).await;
    assert_eq!(group.assert_restorable().await, 2);
}

#[tokio::test]
async fn a_takeover_begins_a_series_and_only_all_members_end_the_backup() {
    let mut group = Group::new().await;
    let member = group.member.clone();
    let before = group.row().unwrap();
    group.elect(1 << 32).await;
    assert!(group.row().unwrap().series_term > before.series_term);
    assert_eq!(group.assert_restorable().await, 2);
    group.pass(2 * WINDOW_MS).await;
    group.until_only(1).await;

    for window in [Some(Duration::from_secs(1)), None] {
        member.options.lock().backup_window = window;
        member.fill("T", 1);
        group.pass(1).await;
        assert_eq!(group.row().unwrap().window_seconds, WINDOW_MS as u64 / 1000);
    }
    let late = group
        .catalog()
        .await
        .objects()
        .next()
        .unwrap()
        .name("first");
    group.site.agree.store(true, SeqCst);
    let is_empty = |catalog: &Catalog, _| catalog.objects().count() == 0;
    group.until("an empty directory", is_empty).await;
    assert_eq!(
        (group.row(), group.status()),
        (None, BackupStatus::default())
    );
    member.objects.0.lock().insert(late, Bytes::new());
    group.until("a late upload's deletion", is_empty).await;
}

#[tokio::test]
async fn nothing_is_written_without_the_groups_own_marker() {
    let group = Group::new().await;
    let member = &group.member;
    let objects = std::mem::take(&mut *member.objects.0.lock());
    member.fill("T", 1);
    let is_unusable = |_: &Catalog, it: BackupStatus| {
        it.error
            .is_some_and(|it| it.contains("not this broker group's archive"))
    };
    group.until("a failure", is_unusable).await;
    assert!(member.objects.0.lock().is_empty());

    *member.objects.0.lock() = objects.clone();
    let (table, key) = (raftmq_proto::table::GROUP, raftmq_proto::table::LOG_ID);
    member.write(vec![Write::put(table, key, "restored")]);
    group
        .until("the row's deletion", |_, _| group.row().is_none())
        .await;
    assert!(*member.objects.0.lock() == objects);
}

#[tokio::test]
async fn a_restore_to_a_time_passes_entries_from_a_clock_that_was_ahead() {
    let group = Group::new().await;
    let member = &group.member;
    for step_ms in [1000, WINDOW_MS / 2, 1000 - WINDOW_MS / 2] {
        member.now_ms.fetch_add(step_ms, SeqCst);
        member.send("T", 0, "", b"wanted");
        group.pass(0).await;
    }
    let (at_ms, end) = (
        member.now_ms.load(SeqCst),
        member.state().applied_position(),
    );
    member.now_ms.fetch_add(1000, SeqCst);
    member.send("T", 0, "", b"too late");
    group.pass(0).await;
    let catalog = group.catalog().await;
    let span = catalog.spans().pop().unwrap();
    assert_eq!(span.to_ms, at_ms + 1000);
    let stop = group.directory.stop_at_time(&span, at_ms).await;
    assert_eq!(stop, Ok(Stop::BesideLeap(end)));
}

#[tokio::test]
async fn a_trim_waits_until_a_lost_log_is_uploaded_again() {
    let mut group = Group::new().await;
    // No further listing would find the loss.
    group.member.options.lock().delete_delay = Duration::from_secs(3600);
    group.elect(1).await;
    let (member, state) = (&group.member, group.member.state());
    member.fill("T", 3);
    group.pass(1).await;
    let lost = Object::Log(group.catalog().await.spans()[0].log[0]).name("first");
    member.objects.0.lock().remove(&lost).unwrap();
    assert_eq!(state.request_trim(member.last_segment()), 0);
    let is_confirmed = |_: &Catalog, _| state.unconfirmed(Remote::Backup).is_none();
    group.until("the confirmation", is_confirmed).await;
    assert_eq!(group.assert_restorable().await, 1);
}
