//! Members run the crate `archive`: the leader its `Archiver` and `Backup`, and all a `Reader`.
//! The leader also sends to two archived topics, and now and then purges or deletes one.

pub mod bucket;
pub mod ledger;
pub mod reads;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};
use std::time::Duration;

use bytes::BytesMut;
use futures::future::{BoxFuture, join3};
use parking_lot::Mutex;
use raftmq_archive::backup::Backup;
use raftmq_archive::marker::Marker;
use raftmq_archive::{Archiver, Bucket, Error, Host, Objects, Options, Reader, Storage, Threads};
use raftmq_proto::archive::{SETTINGS, Settings};
use raftmq_proto::body::TopicConfig;
use raftmq_proto::command::{DeleteTopic, Expire, Op, PutTopic, Write};
use raftmq_proto::message::record::NewRecord;
use raftmq_proto::{retention, table};
use raftmq_raft::{Group, Messages, ProposeError, Step, Submission};
use raftmq_store::Store;
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;

use crate::faults::Plan;
use crate::random::Random;
use crate::run::Flaw;
use bucket::FaultyBucket;
use reads::{Outcome, Read};

/// Topics with their retention in seconds. Only the second expires within a run.
pub const TOPICS: [(&str, i64); 2] = [("KEPT", 3600), ("BRIEF", 3)];
/// Queues of each topic.
pub const QUEUES: usize = 2;
/// The log ID.
pub const PREFIX: &str = "sim";
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// `None` for a topic that is not archived.
pub fn retention_ms(topic: &str) -> Option<i64> {
    let (_, seconds) = TOPICS.iter().find(|it| it.0 == topic)?;
    Some(seconds * 1000)
}

/// What the members share with the simulation.
pub struct World {
    pub bucket: FaultyBucket,
    /// Reads that wait for their check.
    pub reads: Mutex<Vec<Read>>,
    /// The latest group time that a leader has decided with.
    pub latest_ms: AtomicI64,
    /// Leaders no longer send, purge or delete.
    pub is_closing: AtomicBool,
    pub cache_bytes: usize,
    pub options: Options,
    forks: bool,
    flaw: Option<Flaw>,
}

impl World {
    pub fn new(random: &mut Random, plan: &Plan) -> World {
        let window_seconds = *random.pick(&[None, None, Some(6), Some(3600)]);
        World {
            bucket: FaultyBucket::new(random.fork(), plan.trouble, plan.flaw),
            reads: Mutex::default(),
            latest_ms: AtomicI64::new(0),
            is_closing: AtomicBool::new(false),
            cache_bytes: *random.pick(&[32 << 10, 128 << 10, 8 << 20]),
            options: Options {
                local_retention: Duration::ZERO,
                default_retention: None,
                // The size of a checkpoint differs between runs, so it must not decide a pause.
                rate_max: 500_000 * u64::from(window_seconds.is_none() && random.percent(50)),
                drop_when_full: false,
                delete_delay: Duration::from_secs(1),
                backup_window: window_seconds.map(Duration::from_secs),
            },
            forks: plan.takeover,
            flaw: plan.flaw,
        }
    }

    /// Whether the bucket knows of a takeover after this term's generation.
    fn is_superseded(&self, term: u64) -> bool {
        let (objects, directory) = (
            self.bucket.objects.0.lock(),
            format!("{PREFIX}/generation/"),
        );
        let generation = |name: &String| name.strip_prefix(&directory)?.parse().ok();
        let pins = format!("heirs/{PREFIX}/");
        objects.keys().filter_map(generation).max() > Some(term >> 32)
            || (term >> 32 == 0 && objects.keys().any(|name| name.starts_with(&pins)))
    }
}

pub fn storage(store: &Store, objects: impl Objects) -> Storage {
    Storage {
        state: store.state.clone(),
        log: store.log.clone(),
        bucket: Bucket::new("sim://bucket", Arc::new(objects)),
        threads: Threads::Inline,
    }
}

/// Runs for as long as the member.
pub async fn run(group: Group, world: Arc<World>, mut random: Random) {
    let storage = storage(group.store(), world.bucket.clone());
    if !world.forks {
        let reader = Reader::new(storage.clone(), world.cache_bytes);
        tokio::spawn(consume(reader, world.clone(), random.fork()));
    }
    while let Some(leadership) = raftmq_raft::Leadership::next(&group).await {
        let (group, world, term) = (group.clone(), world.clone(), leadership.term());
        let host = Arc::new(Leadership { group, world, term });
        let (marker, (_detach, detaches)) = (Marker::default(), mpsc::channel(1));
        let archiver = Archiver::new(storage.clone(), host.clone(), marker, Arc::default());
        let backup = Backup::new(storage.clone(), host.clone(), Arc::default());
        let work = join3(
            archiver.run(detaches),
            backup.run(),
            host.operate(&mut random),
        );
        leadership.during(work).await;
    }
}

/// Reads at random offsets, mostly below the local minimum.
async fn consume(reader: Arc<Reader>, world: Arc<World>, mut random: Random) {
    loop {
        sleep(Duration::from_millis(random.range(10, 200))).await;
        let (topic, queue) = (random.pick(&TOPICS).0, random.below(QUEUES as u64) as usize);
        let bounds = reader.storage().state.queue_bounds(topic, queue as i32);
        let archived = reader.storage().state.archived(topic, queue as i32);
        let from = archived.filter(|_| random.percent(75));
        let from = from.map_or(0, |it| it.offsets.start.min(bounds.min));
        let offset = random.range(from, bounds.min);
        let mut read = reads::read(&reader, topic, queue, offset).await;
        if world.flaw == Some(Flaw::ArchiveSkipping) {
            read.outcome = read.outcome.or(Ok(Outcome::Gap(bounds.min)));
        }
        if let (Some(Flaw::ArchiveShifted), Ok(Outcome::Archived(records))) =
            (world.flaw, &mut read.outcome)
        {
            records.rotate_left(1);
        }
        world.reads.lock().push(read);
    }
}

/// One term in which the member leads.
struct Leadership {
    group: Group,
    world: Arc<World>,
    term: u64,
}

impl Leadership {
    async fn submit(&self, submission: Submission) -> Result<(), ProposeError> {
        let (tell, outcome) = oneshot::channel();
        let done = move |outcome: Result<_, _>| drop(tell.send(outcome.map(drop)));
        self.group.submit(submission, Box::new(done));
        outcome.await.unwrap_or(Err(ProposeError::Closed))
    }

    /// Acts as producers and operators do.
    async fn operate(&self, random: &mut Random) {
        let state = &self.group.store().state;
        // Without the settings, a trim would not wait for the first messages.
        while !matches!(state.archive_row::<Settings>(SETTINGS), Ok(Some(_))) {
            if self.group.raise_feature_level().await >= table::FEATURE_LEVEL_ARCHIVE {
                let id = Write::put(table::GROUP, table::LOG_ID, PREFIX);
                drop(self.apply(vec![id]).await);
            }
            sleep(RETRY_PAUSE).await;
        }
        while !self.world.is_closing.load(Relaxed) {
            let (topic, seconds) = *random.pick(&TOPICS);
            let queue_id = random.below(QUEUES as u64) as i32;
            // What an old region removes before the bucket knows of the takeover is gone for both.
            let is_superseded = self.world.is_superseded(self.term);
            let op = match random.below(if is_superseded { 10 } else { 200 }) {
                _ if state.topic(topic).is_none() => Some(create(topic, seconds)),
                _ if self.world.forks && !is_superseded => None,
                0 => Some(Op::DeleteTopic(DeleteTopic {
                    topic: topic.to_owned(),
                })),
                1..5 => Some(Op::Expire(Expire {
                    topic: topic.to_owned(),
                    minimums: [(
                        queue_id,
                        random.range(0, state.next_offset(topic, queue_id)),
                    )]
                    .into(),
                })),
                _ => None,
            };
            match op {
                Some(op) => drop(
                    self.submit(Submission::OpsInTerm(self.term, vec![op]))
                        .await,
                ),
                None => self
                    .group
                    .submit(message(topic, queue_id, random), Box::new(drop)),
            }
            sleep(Duration::from_millis(random.range(1, 40))).await;
        }
    }
}

impl Host for Leadership {
    fn term(&self) -> u64 {
        self.term
    }

    fn now_ms(&self) -> i64 {
        let now_ms = self.group.clock().now_ms();
        self.world.latest_ms.fetch_max(now_ms, Relaxed);
        now_ms
    }

    fn options(&self) -> Options {
        self.world.options.clone()
    }

    fn members_agree(&self) -> BoxFuture<'_, bool> {
        Box::pin(async { true })
    }

    fn all_members_follow(&self) -> bool {
        let (members, term) = (self.group.progress(), self.term());
        !members.is_empty()
            && members
                .iter()
                .all(|it| it.matched.is_some_and(|id| id.term == term))
    }

    fn apply(&self, writes: Vec<Write>) -> BoxFuture<'_, raftmq_archive::Result<()>> {
        let step = Step {
            term: Some(self.term),
            messages: Vec::new(),
            writes,
        };
        Box::pin(async move {
            let outcome = self.submit(step.into()).await;
            tracing::debug!(?outcome, "a step of the archive has ended");
            outcome.map_err(|error| match error {
                ProposeError::Unknown | ProposeError::Closed => Error::Deposed,
                error => Error::Rejected(error.to_string()),
            })
        })
    }
}

fn create(topic: &str, seconds: i64) -> Op {
    let mut config = TopicConfig::new(topic, QUEUES as i32, 6);
    config.attributes.extend([
        (retention::RESERVE_TIME.to_owned(), format!("{seconds}s")),
        (retention::ENFORCED.to_owned(), "true".to_owned()),
    ]);
    let config_json = config.to_json();
    Op::PutTopic(PutTopic { config_json })
}

fn message(topic: &str, queue_id: i32, random: &mut Random) -> Messages {
    let body = format!("x{:x}", random.next()).repeat(random.range(1, 80) as usize);
    let record = NewRecord {
        queue_id,
        ..NewRecord::new(([10, 0, 0, 1], 10911).into(), topic, body.as_bytes())
    };
    let mut records = BytesMut::new();
    record.encode(&mut records).expect("a small record");
    Messages {
        topic: topic.into(),
        queue_id,
        records,
        count: 1,
    }
}
