//! A group of one member without Raft, and a model of what was sent to it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftmq_archive::marker::Marker;
use raftmq_archive::{
    Archiver, Bucket, Detach, Failures, Found, Host, Memory, Options, Reader, Result, Storage,
    Threads, rows,
};
use raftmq_proto::archive::{PackId, PackRow};
use raftmq_proto::body::TopicConfig;
use raftmq_proto::command::{Command, DeleteTopic, Expire, Op, PutTopic, Step, TrimLog, Write};
use raftmq_proto::message::record::{self, NewRecord};
use raftmq_proto::{retention, table};
use raftmq_store::{EntryKind, LogId, NewEntry, State, Store, StoreOptions};
use tempfile::TempDir;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

pub(crate) const START_MS: i64 = 1_700_000_000_000;
pub(crate) const HOUR_MS: i64 = 3_600_000;

/// A record with its queue offset and store time.
pub(crate) fn record(
    place: (&str, i32, u64),
    time_ms: i64,
    properties: &str,
    body: &[u8],
) -> BytesMut {
    let (topic, queue_id, offset) = place;
    let mut out = BytesMut::new();
    let new = NewRecord {
        queue_id,
        properties,
        ..NewRecord::new(([10, 0, 0, 1], 10911).into(), topic, body)
    };
    new.encode(&mut out).unwrap();
    record::stamp_queue_offset(&mut out, offset);
    record::stamp_store_timestamp(&mut out, time_ms);
    out
}

/// Runs between the upload of a pack and the step with its rows, and can reject that step.
type Interference = Box<dyn FnOnce(&Member) -> Result<()> + Send>;

pub(crate) struct Member {
    pub(crate) store: Store,
    pub(crate) objects: Memory,
    pub(crate) now_ms: AtomicI64,
    pub(crate) term: AtomicU64,
    pub(crate) has_lagging_standby: AtomicBool,
    pub(crate) options: Mutex<Options>,
    pub(crate) before_commit: Mutex<Option<Interference>>,
    /// The records of each queue, as the log had them.
    pub(crate) sent: Mutex<BTreeMap<(String, i32), Vec<Bytes>>>,
    _dir: TempDir,
}

impl Member {
    /// A group that makes no claims.
    pub(crate) fn new(segment_bytes: u64) -> Arc<Member> {
        let member = Member::empty(segment_bytes, Memory::default());
        let level = table::FEATURE_LEVEL_ARCHIVE.to_be_bytes();
        member.write(vec![
            Write::put(table::GROUP, table::FEATURE_LEVEL, level),
            Write::put(table::GROUP, table::LOG_ID, "first"),
        ]);
        member
    }

    /// Raises the feature level.
    pub(crate) fn upgrade(&self) {
        let level = table::FEATURE_LEVEL_SAFEGUARDS.to_be_bytes();
        self.write(vec![Write::put(table::GROUP, table::FEATURE_LEVEL, level)]);
    }

    /// A copy of its store, with the same bucket.
    pub(crate) fn copy(&self) -> Arc<Member> {
        let log = &self.store.log;
        let copy = Member::empty(log.options().segment_bytes, self.objects.clone());
        for entry in log.read(0, log.next_index(), None).unwrap() {
            copy.term.store(entry.id.term, SeqCst);
            copy.append(entry.command_len as usize, entry.body().into());
        }
        copy.term.store(self.term.load(SeqCst), SeqCst);
        copy.sent.lock().clone_from(&self.sent.lock());
        copy.options.lock().clone_from(&self.options.lock());
        copy
    }

    pub(crate) fn prefix(&self) -> String {
        let settings = rows::settings(self.state()).unwrap();
        settings.unwrap_or_default().prefix
    }

    fn empty(segment_bytes: u64, objects: Memory) -> Arc<Member> {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(StoreOptions {
            segment_bytes,
            prepare_ahead: 0,
            ..StoreOptions::new(dir.path(), "g", 0)
        });
        let member = Member {
            store: store.unwrap(),
            objects,
            now_ms: AtomicI64::new(START_MS),
            term: AtomicU64::new(1),
            options: Mutex::new(Options {
                local_retention: Duration::ZERO,
                default_retention: None,
                rate_max: 0,
                drop_when_full: false,
                delete_delay: Duration::from_secs(1),
                backup_window: None,
            }),
            has_lagging_standby: false.into(),
            before_commit: Mutex::default(),
            sent: Mutex::default(),
            _dir: dir,
        };
        Arc::new(member)
    }

    pub(crate) fn state(&self) -> &State {
        &self.store.state
    }

    fn append(&self, command_len: usize, body: BytesMut) {
        let Store { log, state, .. } = &self.store;
        let index = log.next_index();
        let entry = NewEntry::Fresh {
            id: LogId::new(self.term.load(SeqCst), index),
            kind: EntryKind::Data,
            command_len: command_len as u32,
            body,
        };
        log.append([entry], Box::new(drop)).unwrap();
        state
            .apply(&log.read(index, index + 1, None).unwrap())
            .unwrap();
    }

    fn op(&self, op: Op) {
        let (time_ms, ops) = (self.now_ms.load(SeqCst), vec![op]);
        let command = Command { time_ms, ops }.encode();
        self.append(command.len(), command[..].into());
    }

    pub(crate) fn write(&self, writes: Vec<Write>) {
        self.op(Op::Step(Step { records: 0, writes }));
    }

    /// Creates a topic, or changes its retention.
    pub(crate) fn put_topic(&self, topic: &str, time: &str) {
        let mut config = TopicConfig::new(topic, 4, 6);
        config.attributes.extend([
            (retention::RESERVE_TIME.to_owned(), time.to_owned()),
            (retention::ENFORCED.to_owned(), "true".to_owned()),
        ]);
        let config_json = config.to_json();
        self.op(Op::PutTopic(PutTopic { config_json }));
    }

    pub(crate) fn delete_topic(&self, topic: &str) {
        self.sent.lock().retain(|(name, _), _| name != topic);
        let topic = topic.to_owned();
        self.op(Op::DeleteTopic(DeleteTopic { topic }));
    }

    pub(crate) fn purge(&self, topic: &str, queue_id: i32, min: u64) {
        let (topic, minimums) = (topic.to_owned(), [(queue_id, min)].into());
        self.op(Op::Expire(Expire { topic, minimums }));
    }

    pub(crate) fn send(&self, topic: &str, queue_id: i32, properties: &str, body: &[u8]) {
        let offset = self.state().next_offset(topic, queue_id);
        let time_ms = self.now_ms.load(SeqCst);
        self.append(
            0,
            record((topic, queue_id, offset), time_ms, properties, body),
        );
        let unit = self.state().units(topic, queue_id, offset, 1).unwrap()[0];
        let stored = Bytes::copy_from_slice(&self.state().record(&unit).unwrap());
        let mut sent = self.sent.lock();
        sent.entry((topic.to_owned(), queue_id))
            .or_default()
            .push(stored);
    }

    /// The messages of a queue that were sent.
    pub(crate) fn sent(&self, topic: &str, queue_id: i32) -> Vec<Bytes> {
        let sent = self.sent.lock().get(&(topic.to_owned(), queue_id)).cloned();
        sent.unwrap_or_default()
    }

    /// Continues the log in a new segment.
    pub(crate) fn seal(&self) {
        let log = &self.store.log;
        let (last, size) = (self.last_segment(), log.options().segment_bytes / 8);
        while self.last_segment() == last {
            self.append(
                0,
                record(("filler", 0, u64::MAX), 0, "", &vec![0; size as usize]),
            );
        }
    }

    /// Sends `count` messages to queue 0, and seals their segment.
    pub(crate) fn fill(&self, topic: &str, count: usize) {
        (0..count).for_each(|nth| self.send(topic, 0, "", nth.to_string().as_bytes()));
        self.seal();
    }

    pub(crate) fn last_segment(&self) -> u64 {
        let last = self.state().applied_position() - 1;
        self.store.log.segment_start(last)
    }

    /// Trims as far as the archive permits.
    pub(crate) fn trim(&self) {
        let barrier = self.state().archive_barrier().unwrap();
        let position = self.last_segment().min(barrier.unwrap_or(u64::MAX));
        let position = self.store.log.segment_start(position);
        self.op(Op::TrimLog(TrimLog { position }));
    }

    pub(crate) fn bucket(&self) -> Bucket {
        Bucket::new("memory://", Arc::new(self.objects.clone()))
    }

    pub(crate) fn storage(&self, bucket: Bucket) -> Storage {
        Storage {
            state: self.store.state.clone(),
            log: self.store.log.clone(),
            bucket,
            threads: Threads::Inline,
        }
    }

    pub(crate) fn reader(&self, cache_bytes: usize) -> Arc<Reader> {
        Reader::new(self.storage(self.bucket()), cache_bytes)
    }

    /// Begins a term.
    pub(crate) fn lead(self: &Arc<Self>, bucket: Bucket) -> Leader {
        self.term.fetch_add(1, SeqCst);
        // A leader's first entry.
        self.write(Vec::new());
        let (failures, (detaches, requests)) = (Arc::<Failures>::default(), mpsc::channel(1));
        let (storage, marker) = (self.storage(bucket), Marker::default());
        let archiver = Archiver::new(storage, self.clone(), marker, failures.clone());
        Leader {
            task: tokio::spawn(archiver.run(requests)),
            failures,
            detaches,
        }
    }

    /// Leads until a condition holds.
    pub(crate) async fn lead_until(self: &Arc<Self>, what: &str, condition: impl Fn() -> bool) {
        self.lead(self.bucket()).until(what, condition).await;
    }

    /// Archives and trims all sealed segments.
    pub(crate) async fn archive(self: &Arc<Self>) {
        let is_archived = || {
            let barrier = self.state().archive_barrier().unwrap();
            self.state().has_archive() && barrier.is_none_or(|at| at >= self.last_segment())
        };
        self.lead_until("the uploads", is_archived).await;
        self.trim();
    }

    pub(crate) fn packs(&self) -> BTreeMap<PackId, PackRow> {
        let mut packs = BTreeMap::new();
        rows::packs(self.state(), 0, |id, row| packs.insert(id, row).is_none()).unwrap();
        packs
    }

    /// The objects that the rows name.
    pub(crate) fn named(&self) -> BTreeSet<String> {
        let packs = self.packs().into_iter();
        packs.map(|(id, row)| id.object(&row.prefix)).collect()
    }

    /// The packs in the bucket.
    pub(crate) fn stored(&self) -> BTreeSet<String> {
        let objects = self.objects.0.lock();
        let packs = objects.keys().filter(|name| name.contains("/pack/"));
        packs.cloned().collect()
    }

    /// Reads what the archive has of a queue, as a consumer does.
    pub(crate) async fn replay(
        &self,
        reader: &Arc<Reader>,
        topic: &str,
        id: i32,
    ) -> Result<Vec<Bytes>> {
        let Some(archived) = self.state().archived(topic, id) else {
            return Ok(Vec::new());
        };
        let (mut offset, mut records) = (archived.offsets.start, Vec::new());
        while offset < archived.offsets.end {
            let found = match reader.cached(archived.key, offset, 7) {
                Some(chunk) => Found::Chunk(chunk),
                None => reader.request(archived.key, offset, true).wait().await?,
            };
            offset = match found {
                Found::Gap(next) => next,
                Found::Chunk(chunk) => {
                    let units = chunk.units(offset, 7);
                    assert!(!units.is_empty(), "a chunk lacks offset {offset}");
                    let positions = units.iter().map(|it| it.physical_offset);
                    records.extend(positions.map(|it| chunk.record(it).unwrap()));
                    offset + units.len() as u64
                }
            };
        }
        Ok(records)
    }

    /// As [`replay`](Self::replay) of queue 0, with an empty cache.
    pub(crate) async fn history(&self, topic: &str) -> Vec<Bytes> {
        self.replay(&self.reader(1 << 20), topic, 0).await.unwrap()
    }
}

impl Host for Member {
    fn term(&self) -> u64 {
        self.term.load(SeqCst)
    }

    fn now_ms(&self) -> i64 {
        self.now_ms.load(SeqCst)
    }

    fn options(&self) -> Options {
        self.options.lock().clone()
    }

    /// The other members have another default retention.
    fn members_agree(&self) -> BoxFuture<'_, bool> {
        Box::pin(async { false })
    }

    fn all_members_follow(&self) -> bool {
        !self.has_lagging_standby.load(SeqCst)
    }

    fn apply(&self, writes: Vec<Write>) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let chunks = u32::from(table::ARCHIVE_CHUNKS);
            let is_commit = writes
                .iter()
                .any(|it| it.table == chunks && it.value.is_some());
            let interference = self.before_commit.lock().take_if(|_| is_commit);
            interference.map_or(Ok(()), |it| it(self))?;
            self.write(writes);
            Ok(())
        })
    }
}

/// An archiver, which stops when this is dropped.
pub(crate) struct Leader {
    task: JoinHandle<()>,
    pub(crate) failures: Arc<Failures>,
    pub(crate) detaches: mpsc::Sender<Detach>,
}

impl Leader {
    pub(crate) async fn until(&self, what: &str, condition: impl Fn() -> bool) {
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            tokio::time::sleep(Duration::from_millis(2)).await;
            if condition() {
                return;
            }
            let failure = self.failures.first();
            assert!(Instant::now() < deadline, "waited for {what}; {failure:?}");
        }
    }

    /// Waits for a failure whose text has these words.
    pub(crate) async fn until_failed(&self, words: &str) {
        let has_failed = || {
            self.failures
                .first()
                .is_some_and(|it| it.to_string().contains(words))
        };
        self.until(words, has_failed).await;
    }
}

impl Drop for Leader {
    fn drop(&mut self) {
        self.task.abort();
    }
}
