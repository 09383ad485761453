//! Recalls a delayed message before it is delivered (request 370). RocketMQ: `RecallMessageProcessor`.

use std::ops::RangeInclusive;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use raftmq_dedup::Identity;
use raftmq_link::adoption::Stage;
use raftmq_proto::code::response;
use raftmq_proto::command::Write;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{RecallMessageRequestHeader, RecallMessageResponseHeader};
use raftmq_proto::message::properties;
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::{dedup, table};
use raftmq_raft::Step;
use raftmq_store::State;
use raftmq_store::pending::PendingRow;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::Timers;
use super::due::{due_of, key_hash, row_prefix};
use crate::base::request::{Outcome, Refusal, header};
use crate::base::runtime::spawn_blocking;
use crate::features::cluster::lifecycle::adoption_stage;
use crate::queues;

/// How long a recall may take.
const OUTCOME_WITHIN: Duration = Duration::from_millis(2500);
/// How much earlier than the message's due time the time in its recall handle may be: RocketMQ rounds that down, and a message that
/// was imported from RocketMQ's store keeps its handle.
const ROUNDED_MS: i64 = 1000;
/// How much earlier a copy with a relative delay may be due, which an earlier attempt of the same
/// send has stored. By default a producer retries for 3 s.
const RETRIED_WITHIN_MS: i64 = 15_000;
/// Copies that one recall deletes at most, so that its step fits an entry.
const COPIES_MAX: usize = 1024;

/// The recall handle that the sender of a delayed message gets: `v1 TOPIC BROKER TIME UNIQUE_KEY` as Base64.
#[derive(Debug, PartialEq, Eq)]
struct Handle {
    topic: String,
    broker_name: String,
    due_ms: i64,
    unique_key: String,
}

impl Handle {
    fn decode(text: &str) -> Option<Handle> {
        let bytes = URL_SAFE.decode(text.trim()).ok()?;
        let text = String::from_utf8(bytes).ok()?;
        // The unique key comes last, as one that a client has made may contain blanks.
        let mut parts = text.splitn(5, ' ').map(str::to_owned);
        if parts.next()? != "v1" {
            return None;
        }
        Some(Handle {
            topic: parts.next()?,
            broker_name: parts.next()?,
            due_ms: parts.next()?.parse().ok()?,
            unique_key: parts.next().filter(|key| !key.is_empty())?,
        })
    }
}

impl Timers {
    /// The recall handle of a message that was sent to `topic` and is due at `due_ms`.
    pub(crate) fn recall_handle(&self, topic: &str, due_ms: i64, unique_key: &str) -> String {
        URL_SAFE.encode(format!(
            "v1 {topic} {} {due_ms} {unique_key}",
            self.cx.names.broker
        ))
    }

    /// Handles request 370, on the leader. Success means that the message is not delivered (any more),
    /// whether it was recalled now or earlier.
    pub(crate) async fn recall(&self, request: &RemotingCommand) -> Outcome {
        let header: RecallMessageRequestHeader = header(request)?;
        if !self.cx.config.delays.recall {
            return Err(Refusal::forbidden(
                "recall failed, operation is forbidden: recallMessageEnable is false",
            ));
        }
        let state = self.cx.state();
        if state.topic(&header.topic).is_none() {
            return Err(Refusal::no_topic(&header.topic));
        }
        let illegal = |why: &str| {
            let text = format!("recall failed, {why}");
            Err(Refusal::new(response::ILLEGAL_OPERATION, text))
        };
        let Some(handle) = Handle::decode(&header.recall_handle) else {
            return illegal("recall handle is invalid");
        };
        if handle.topic != header.topic {
            return illegal("the handle is of another topic");
        }
        if handle.broker_name != self.cx.names.broker {
            return illegal("the handle belongs to another broker group");
        }
        // While the recall holds this lock, no message is being delivered or relocated.
        let waiting = timeout(OUTCOME_WITHIN, self.delivering.clone().read_owned()).await;
        let lock = waiting.map_err(|_elapsed| {
            Refusal::busy(
                "a delivery of delayed messages is in progress; nothing was done, try again",
            )
        })?;
        let term = self.cx.serving_term()?;
        if handle.due_ms <= self.cx.now_ms() {
            return illegal("the message's time has come");
        }
        // After a step back in time, a message can be delivered although its time lies ahead.
        let may_be_delivered =
            handle.due_ms <= self.latest_ms() || handle.due_ms > self.suspect_from_ms();
        let unique_key = handle.unique_key.clone();
        let state = state.clone();
        let rows = spawn_blocking(move || find(&state, &handle)).await??;
        if !rows.is_empty() {
            let has_more = rows.len() > COPIES_MAX;
            let delete = |it: Pending| [Some(Write::delete(table::TIMERS, it.key)), it.forget];
            let writes = rows.into_iter().take(COPIES_MAX).flat_map(delete);
            let step = Step {
                term: Some(term),
                writes: writes.flatten().collect(),
                ..Step::default()
            };
            let (tell, outcome) = oneshot::channel();
            // The lock outlasts a timeout: until the step is applied, others still see the row.
            let done = move |outcome| drop((lock, tell.send(outcome)));
            self.cx.group.submit(step, Box::new(done));
            self.cx.group.outcome(outcome, OUTCOME_WITHIN).await?;
            if has_more {
                return Err(Refusal::busy(format!(
                    "{COPIES_MAX} copies of the message were recalled, and more remain; try again"
                )));
            }
        } else if self.cx.state().applied().is_some_and(|id| id.term != term) {
            // A new leader may have relocated the message during the search.
            return Err(Refusal::deposed());
        } else if adoption_stage(self.cx.state()) == Some(Stage::Draining) {
            return illegal("the message may be pending in the adopted broker, which delivers it");
        } else if may_be_delivered {
            return Err(Refusal::unknown(
                "the message is not pending, and a clock correction may have \
                 caused its delivery",
            ));
        }
        let header = RecallMessageResponseHeader { msg_id: unique_key };
        Ok(RemotingCommand::success().with_header(&header))
    }
}

/// A pending copy of a message.
struct Pending {
    key: Vec<u8>,
    /// The values of the properties that ask for a relative delay.
    delay: [Option<String>; 2],
    /// Removes its key from the deduplication index, so that it can be sent again.
    forget: Option<Write>,
}

/// All copies of the message that a handle names, earliest first.
///
/// A message object that is sent twice keeps its unique key, whatever its delay. So a copy that is
/// due at another time counts only if it has the same relative delay.
fn find(state: &State, handle: &Handle) -> raftmq_store::Result<Vec<Pending>> {
    let due_ms = handle.due_ms;
    let named = copies(state, handle, due_ms..=due_ms.saturating_add(ROUNDED_MS))?;
    let mut earlier = Vec::new();
    if let Some(first) = named.first().filter(|first| first.delay != [None, None]) {
        let before = due_ms.saturating_sub(RETRIED_WITHIN_MS)..=due_ms.saturating_sub(1);
        earlier = copies(state, handle, before)?;
        earlier.retain(|copy| copy.delay == first.delay);
    }
    Ok(earlier.into_iter().chain(named).collect())
}

/// The copies that are due within a range of time. Stops after more than [`COPIES_MAX`].
fn copies(
    state: &State,
    handle: &Handle,
    due: RangeInclusive<i64>,
) -> raftmq_store::Result<Vec<Pending>> {
    let hash = key_hash(&handle.unique_key).to_be_bytes();
    let mut found = Vec::new();
    for row in state.scan(table::TIMERS, &row_prefix(*due.start())) {
        let (key, value) = row?;
        if due_of(&key).is_none_or(|due_ms| due_ms > *due.end()) || found.len() > COPIES_MAX {
            break;
        }
        if value.starts_with(&hash) {
            found.extend(copy_at(state, &key, handle)?);
        }
    }
    Ok(found)
}

fn copy_at(state: &State, key: &[u8], handle: &Handle) -> raftmq_store::Result<Option<Pending>> {
    let bytes = match queues::record_at(state, table::record_of(key).unwrap_or_default()) {
        Ok(bytes) => bytes,
        Err(raftmq_store::Error::NoRecord { .. }) => return Ok(None),
        // The message may be the one, and be delivered once the damage is repaired.
        Err(error) => return Err(error),
    };
    let record = RecordRef::parse(&bytes).ok().filter(|record| {
        record.property(properties::UNIQ_KEY) == Some(&handle.unique_key)
            && record.property(properties::REAL_TOPIC) == Some(&handle.topic)
    });
    Ok(record.map(|record| Pending {
        key: key.to_vec(),
        delay: [properties::TIMER_DELAY_SEC, properties::TIMER_DELAY_MS]
            .map(|name| record.property(name).map(str::to_owned)),
        forget: forget(state, key, &handle.topic, record),
    }))
}

fn forget(state: &State, row: &[u8], topic: &str, record: RecordRef<'_>) -> Option<Write> {
    let row = PendingRow {
        table: table::TIMERS,
        key: row.to_vec(),
        value: Vec::new(),
    };
    let key = dedup::Key {
        fingerprint: Identity::of(record)?.fingerprint(),
        topic,
        position: row.origin(),
    };
    let indexed = state.dedup_positions(topic, key.fingerprint);
    indexed.contains(&key.position).then(|| key.remove())
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use raftmq_proto::command::{Command, Op};
    use raftmq_proto::message::name::TIMER_TOPIC;
    use raftmq_proto::message::record::NewRecord;
    use raftmq_store::{EntryKind, LogId, NewEntry, Store, StoreOptions};

    use super::super::due::Due;
    use super::*;

    /// A handle from RocketMQ, whose time is rounded down, finds its message as well.
    #[test]
    fn rounded_handles_find_their_message() {
        let dir = tempfile::tempdir().unwrap();
        let mut options = StoreOptions::new(dir.path(), "g", 0);
        options.segment_bytes = 4096;
        options.prepare_ahead = 0;
        let store = Store::open(options).unwrap();
        let due = Due {
            at_ms: 1_700_000_001_400,
            level: 0,
        };
        let step = raftmq_proto::command::Step {
            records: 1,
            writes: vec![due.row(0, "K")],
        };
        let command = Command {
            time_ms: 1,
            ops: vec![Op::Step(step)],
        };
        let command = command.encode();
        let mut body = BytesMut::from(&command[..]);
        let host = "127.0.0.1:1".parse().unwrap();
        let record = NewRecord {
            properties: "UNIQ_KEY\u{1}K\u{2}REAL_TOPIC\u{1}T\u{2}",
            ..NewRecord::new(host, TIMER_TOPIC, b"body")
        };
        record.encode(&mut body).unwrap();
        let entry = NewEntry::Fresh {
            id: LogId::new(0, 0),
            kind: EntryKind::Data,
            command_len: command.len() as u32,
            body,
        };
        store.log.append([entry], Box::new(drop)).unwrap();
        let entries = store.log.read(0, 1, None).unwrap();
        assert!(
            store.state.apply(&entries).unwrap()[0]
                .refused_ops
                .is_empty()
        );
        let is_found = |due_ms: i64, unique_key: &str| {
            let handle = Handle {
                topic: "T".to_owned(),
                broker_name: "B".to_owned(),
                due_ms,
                unique_key: unique_key.to_owned(),
            };
            !find(&store.state, &handle).unwrap().is_empty()
        };
        assert!(is_found(due.at_ms, "K") && is_found(1_700_000_001_001, "K"));
        assert!(!is_found(due.at_ms, "L"));
        assert!(!is_found(due.at_ms + 1, "K") && !is_found(due.at_ms - 1001, "K"));
    }

    #[test]
    fn handles_are_rocketmq_s() {
        // "v1 T B 1700000000001 7F0001", as its client would decode it.
        let handle = Handle::decode("djEgVCBCIDE3MDAwMDAwMDAwMDEgN0YwMDAx").unwrap();
        assert_eq!((&*handle.topic, &*handle.broker_name), ("T", "B"));
        assert_eq!(
            (handle.due_ms, &*handle.unique_key),
            (1_700_000_000_001, "7F0001")
        );
        // "v1 T B 1 a b"
        assert_eq!(
            Handle::decode("djEgVCBCIDEgYSBi").unwrap().unique_key,
            "a b"
        );
        for text in [
            "",
            "v1 T B 1 K",
            "djIgVCBCIDEgSw==",
            "djEgVCBCIHggSw==",
            "djEgVCBCIDE=",
            "\u{fc}",
        ] {
            assert_eq!(Handle::decode(text), None, "{text}");
        }
    }
}
