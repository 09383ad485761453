//! The leader deduplicates sends with the core in `broker/dedup/`. This is the broker's driver of that
//! core, reduced to what other members and the disk can upset.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use parking_lot::Mutex;
use raftmq_dedup::{Check, Claims, Copy, Next, Verdict};
use raftmq_proto::body::TopicConfig;
use raftmq_proto::command::{Op, PutTopic};
use raftmq_proto::message::properties;
use raftmq_proto::message::record::{NewRecord, RecordRef};
use raftmq_proto::{dedup, table};
use raftmq_raft::{Group, Messages, Step};
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::history::{KEYED, place};
use crate::replay::{Message, body};
use crate::run::Flaw;

/// Queue offset and physical offset of the copy that a response names.
pub type Named = (u64, u64);

/// The state of one process.
#[derive(Clone, Default)]
pub struct Leader(Arc<Mutex<Claims<oneshot::Sender<()>>>>);

/// The records of a send. Their bodies name the attempt, so the log shows which one was stored.
pub fn records(attempt: u64, keys: &[u64]) -> BytesMut {
    let mut records = BytesMut::new();
    for (key, nth) in keys.iter().zip(0..) {
        let id: Message = (attempt, nth);
        let body = body(id, 0);
        let record = NewRecord {
            properties: &properties::encode([(properties::DEDUP_KEY, &*key.to_string())]),
            ..NewRecord::new(([10, 0, 0, 1], 10911).into(), place(KEYED).0, &body)
        };
        record.encode(&mut records).expect("a small record");
    }
    records
}

impl Leader {
    /// `None` if the client has to try again. `pause` passes before each proposal.
    pub async fn send(
        self,
        group: Group,
        records: BytesMut,
        pause: Duration,
        flaw: Option<Flaw>,
    ) -> Option<Vec<Named>> {
        let role = *group.role().borrow();
        if !role.serving {
            return None;
        }
        create_topic(&group, flaw).await?;
        let mut verdict = self.decide(&group, records).await?;
        let mut claim = Some(std::mem::take(&mut verdict.claim));
        if flaw == Some(Flaw::DedupUnclaimed) {
            self.0.lock().release(claim.take()?);
        }
        let mut stored = None;
        if verdict.count > 0 {
            sleep(pause).await;
            let (topic, queue_id) = place(KEYED);
            let messages = Messages {
                topic: topic.into(),
                queue_id,
                records: verdict.records,
                count: verdict.count,
            };
            let step = Step {
                term: Some(role.term).filter(|_| flaw != Some(Flaw::DedupAnyTerm)),
                messages: vec![messages],
                writes: verdict.writes,
            };
            let (tell, outcome) = oneshot::channel();
            let done = move |outcome| {
                drop(claim.map(|claim| self.0.lock().release(claim)));
                drop(tell.send(outcome));
            };
            group.submit(step, Box::new(done));
            stored = Some(outcome.await.ok()?.ok()?);
        }
        let new = |nth: u32| {
            let stored = stored.as_ref().expect("a step with this record");
            let offset = stored.queue_offset + u64::from(nth);
            (offset, stored.physical_offsets[nth as usize])
        };
        let Some(duplicates) = verdict.duplicates else {
            return Some((0..verdict.count).map(new).collect());
        };
        let named = duplicates.copies.iter().map(|copy| match copy {
            Copy::New { nth, .. } => new(*nth),
            Copy::Stored(record) => {
                let record = RecordRef::parse(record).expect("a record that was compared");
                (record.queue_offset(), record.physical_offset())
            }
        });
        Some(named.collect())
    }

    async fn decide(&self, group: &Group, records: BytesMut) -> Option<Verdict> {
        let state = &group.store().state;
        let positions = |topic: &str, fingerprint| match state.topic(topic) {
            Some(config) if dedup::window(&config).is_some() => {
                state.dedup_positions(topic, fingerprint)
            }
            _ => Vec::new(),
        };
        let mut check = Check::new(place(KEYED).0.into(), records);
        loop {
            let (waiter, released) = oneshot::channel();
            match self.0.lock().next(check, u64::MAX, positions) {
                Next::Store(verdict) => return Some(verdict),
                Next::Full => unreachable!("there is no limit"),
                Next::Wait(open, waiters) => {
                    check = open;
                    waiters.push(waiter);
                }
                Next::Compare(open, reads) => {
                    check = open;
                    drop(waiter);
                    for (item, position) in reads {
                        let stored = state.record_at(position).ok()?;
                        check.compare(item, position, Some(stored), i64::MIN);
                    }
                }
            }
            released.await.ok();
        }
    }
}

/// The window outlasts any run, and any error of a clock.
async fn create_topic(group: &Group, flaw: Option<Flaw>) -> Option<()> {
    let mut config = TopicConfig::new(place(KEYED).0, 1, 6);
    if group.store().state.topic(&config.topic_name).is_some() {
        return Some(());
    }
    if flaw != Some(Flaw::DedupOff) {
        let forever = u32::MAX.to_string();
        config.attributes.insert(dedup::WINDOW.to_owned(), forever);
    }
    (group.raise_feature_level().await >= table::FEATURE_LEVEL_DEDUP).then_some(())?;
    let config_json = config.to_json();
    let ops = vec![Op::PutTopic(PutTopic { config_json })];
    group.propose(ops, Duration::MAX).await.ok().map(drop)
}
