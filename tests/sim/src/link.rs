//! The leader copies a queue of another cluster with the core in `broker/link/`. This is the broker's
//! driver of that core, reduced to what other members and the disk can upset.
//!
//! The source is a function of the time. Its responses are late, lost, or from a stale follower.

use std::time::Duration;

use bytes::BytesMut;
use raftmq_link::{Pull, Pulled, Reader, Reading, Target};
use raftmq_proto::code::response::{PULL_NOT_FOUND, SUCCESS};
use raftmq_proto::link::{Cursor, SourceQueue};
use raftmq_proto::message::properties::{self, LINK_SOURCE};
use raftmq_proto::message::record::{self, NewRecord};
use raftmq_proto::table;
use raftmq_raft::{Group, Leadership, Messages, Step};
use raftmq_store::State;
use tokio::time::{sleep, timeout};

use crate::history::{LINKED, place};
use crate::os::{self, MS};
use crate::random::Random;
use crate::replay::body;
use crate::run::Flaw;

/// The source gets this many messages, one in each period.
pub const MESSAGES: u64 = 1000;
const PERIOD: u64 = 8 * MS;
const NAME: &str = "east";
const STEP_BYTES: usize = 1024;
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long a leader waits for an outcome with [`Flaw::LinkImpatient`].
const IMPATIENCE: Duration = Duration::from_millis(5);

/// Whether the source's message at this offset is itself a copy.
pub fn is_marked(offset: u64) -> bool {
    offset % 7 == 3
}

/// The stored cursor; `None` if the database cannot be read.
pub fn cursor(state: &State) -> Option<Cursor> {
    let row = state.rows(table::LINK_CURSORS, &[], 1).ok()?.pop();
    Cursor::of_row(&row.unwrap_or_default().1)
}

fn serve(pull: Pull, random: &mut Random) -> Pulled {
    let (Pull::Fetch(from) | Pull::Poll(from)) = pull;
    let behind = random.below(20) * u64::from(random.percent(10));
    let max = MESSAGES.min(os::now() / PERIOD).saturating_sub(behind);
    let next = max.clamp(from, from + random.range(1, 200));
    let mut records = BytesMut::new();
    for offset in from..next {
        let (at, body) = (records.len(), body((offset, 0), 0));
        let record = NewRecord {
            properties: &properties::encode(is_marked(offset).then_some((LINK_SOURCE, "west"))),
            ..NewRecord::new(([10, 0, 1, 1], 10911).into(), "SOURCE", &body)
        };
        record.encode(&mut records).expect("a small record");
        record::stamp_queue_offset(&mut records[at..], offset);
    }
    Pulled {
        code: if next > from { SUCCESS } else { PULL_NOT_FOUND },
        next,
        min: 0,
        max,
        records: records.freeze(),
    }
}

/// Runs for as long as the member; with a `flaw` it may copy wrongly.
pub async fn run(group: Group, mut random: Random, flaw: Option<Flaw>) {
    while let Some(leadership) = Leadership::next(&group).await {
        let link = Link {
            group: &group,
            leadership: &leadership,
            flaw,
        };
        leadership.during(link.copy(&mut random)).await;
    }
}

/// The link in one leadership.
struct Link<'a> {
    group: &'a Group,
    leadership: &'a Leadership,
    flaw: Option<Flaw>,
}

impl Link<'_> {
    async fn copy(&self, random: &mut Random) {
        let state = &self.group.store().state;
        let mut reader = loop {
            let level = self.group.raise_feature_level().await;
            match cursor(state).filter(|_| level >= table::FEATURE_LEVEL_LINKS) {
                Some(cursor) => break Reader::new(cursor),
                None => sleep(RETRY_PAUSE).await,
            }
        };
        loop {
            let pulled = serve(reader.plan(), random);
            sleep(Duration::from_millis(random.range(1, 100))).await;
            if random.percent(5) || self.take(&mut reader, pulled).await.is_none() {
                reader.failed();
            }
        }
    }

    async fn take(&self, reader: &mut Reader, pulled: Pulled) -> Option<()> {
        let mut records = match reader.read(pulled, 0).expect("a well-formed response") {
            Reading::Nothing => return Some(()),
            Reading::Moved(cursor) => return self.store(reader, cursor, None).await,
            Reading::Records(records) => records,
        };
        let (topic, queue_id) = place(LINKED);
        let target = || Target {
            topic,
            queues: 1,
            source_cluster: NAME,
            store_host: ([10, 0, 0, 1], 10911).into(),
            body_max: usize::MAX,
            filter: &|_| true,
        };
        while !records.is_empty() {
            let batch = reader.batch(&mut records, (0, &target()), STEP_BYTES);
            let batch = batch.expect("records that can be stored");
            let copies = (batch.count > 0).then(|| Messages {
                topic: topic.into(),
                queue_id,
                records: batch.records,
                count: batch.count,
            });
            if self.flaw == Some(Flaw::LinkHalved) {
                self.store(reader, batch.cursor.clone(), None).await?;
                sleep(RETRY_PAUSE / 4).await;
            }
            self.store(reader, batch.cursor, copies).await?;
        }
        Some(())
    }

    async fn store(&self, reader: &mut Reader, to: Cursor, copies: Option<Messages>) -> Option<()> {
        let step = Step {
            messages: copies.into_iter().collect(),
            writes: vec![to.write(NAME, &SourceQueue::default())],
            ..Step::default()
        };
        let outcome = self.leadership.apply(step);
        let outcome = match self.flaw {
            Some(Flaw::LinkImpatient) if os::now() < 3000 * MS => {
                timeout(IMPATIENCE, outcome).await.ok()?
            }
            _ => outcome.await,
        };
        outcome.ok().map(|_| reader.stored(to))
    }
}
