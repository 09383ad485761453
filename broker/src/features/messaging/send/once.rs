//! Sends to a topic that deduplicates them.

use std::sync::Arc;
use std::time::Duration;

use raftmq_dedup::{Copy, Duplicates, has_key};
use raftmq_proto::body::{TopicConfig, to_json};
use raftmq_proto::code::request;
use raftmq_proto::command::Write;
use raftmq_proto::dedup::{self, DUPLICATES_FIELD, Receipt};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{SendMessageRequestHeader, SendMessageResponseHeader};
use raftmq_proto::message::batch::decode_batch;
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::message::{id, name, properties, sys_flag};
use raftmq_raft::{Messages, Stored};
use raftmq_store::State;

use super::message::is_half;
use super::{SendProcessor, Waiting};
use crate::base::request::{Refusal, is_from_front, wire};
use crate::features::messaging::dedup::{Decided, Progress, Source};

/// The producer group of `queryMsgById -s` in RocketMQ's `mqadmin` and in this one. The operator
/// asks for a second copy.
const RESEND_GROUP: &str = "ReSendMsgById";
/// A send is forwarded again only if the window outlasts all attempts of the forwarder.
const REPEAT_WINDOW_MIN: Duration = Duration::from_secs(10);

/// The window that applies to a send.
pub(super) fn window(topic: &TopicConfig, header: &SendMessageRequestHeader) -> Option<Duration> {
    let is_rollback =
        sys_flag::transaction_type(header.sys_flag) == sys_flag::TRANSACTION_ROLLBACK_TYPE;
    dedup::window(topic).filter(|_| !is_rollback && header.producer_group != RESEND_GROUP)
}

/// Whether a send whose response was lost may go to the next leader, which would recognize each of
/// its messages.
pub(crate) fn is_repeatable(state: &State, send: &RemotingCommand) -> bool {
    let Ok(header) = SendMessageRequestHeader::decode_for_code(send.code, &send.ext_fields) else {
        return false;
    };
    let topic = state.topic(&header.topic);
    if topic.and_then(|topic| window(&topic, &header)) < Some(REPEAT_WINDOW_MIN) {
        return false;
    }
    if send.code == request::SEND_BATCH_MESSAGE || header.batch == Some(true) {
        let body = send.body.to_bytes();
        return decode_batch(&body).all(|item| item.is_ok_and(|it| has_key(&it.properties)));
    }
    let given = header.properties.as_deref().unwrap_or_default();
    has_key(given) && !is_half(&header, given)
}

/// What a response says about one message.
struct Named {
    id: String,
    queue_id: i32,
    receipt: Receipt,
    recall_handle: Option<String>,
}

impl SendProcessor {
    /// Stores those of the messages that are new. `row` goes with a delayed message.
    pub(super) fn submit_once(
        self: &Arc<Self>,
        waiting: Waiting,
        (messages, row): (Messages, Option<Write>),
        (topic, window): (Arc<str>, Duration),
    ) {
        match self.dedup.try_decide(topic, window, messages, Source::Send) {
            Ok(Progress::Decided(decided)) => self.store_new(waiting, row, Ok(decided)),
            Ok(pending) => {
                let processor = Arc::clone(self);
                self.cx.runtime.spawn(async move {
                    let decided = processor.dedup.decide(pending).await;
                    processor.store_new(waiting, row, decided);
                });
            }
            Err(refusal) => self.store_new(waiting, row, Err(refusal)),
        }
    }

    fn store_new(
        self: &Arc<Self>,
        mut waiting: Waiting,
        row: Option<Write>,
        decided: Result<Decided, Refusal>,
    ) {
        let mut decided = match decided {
            Ok(decided) => decided,
            Err(refusal) if refusal.ask_leader => return self.again(waiting.pending),
            Err(refusal) => return self.refuse(waiting.pending, refusal),
        };
        match (decided.step.messages.first(), &decided.duplicates) {
            (Some(new), _) => (waiting.count, waiting.bytes) = (new.count, new.records.len()),
            (None, Some(duplicates)) => {
                if let Err(refusal) = self.check_in_time(&waiting) {
                    return self.refuse(waiting.pending, refusal);
                }
                let response = self.name_copies(&waiting, duplicates, None);
                return waiting.pending.answer(response);
            }
            (None, None) => {}
        }
        waiting.duplicates = decided.duplicates;
        decided.step.writes.extend(row);
        self.propose(waiting, decided.step.into(), Some(decided.held));
    }

    /// The response to a send with duplicates, which names their first copies. As for any batch,
    /// the header has the queue and offset of the first message only.
    pub(super) fn name_copies(
        &self,
        waiting: &Waiting,
        duplicates: &Duplicates,
        stored: Option<&Stored>,
    ) -> RemotingCommand {
        let name = |copy: &Copy| match copy {
            Copy::Stored(record) => Some(self.name_stored(RecordRef::parse(record).ok()?)),
            Copy::New { nth, unique_key } => {
                let position = *stored?.physical_offsets.get(*nth as usize)?;
                Some(Named {
                    id: id::offset_message_id(waiting.store_host, position),
                    queue_id: waiting.queue_id,
                    receipt: Receipt {
                        queue_offset: wire(stored?.queue_offset + u64::from(*nth)),
                        msg_id: unique_key.clone(),
                    },
                    recall_handle: None,
                })
            }
        };
        let named: Option<Vec<Named>> = duplicates.copies.iter().map(name).collect();
        let Some(named @ [first, others @ ..]) = named.as_deref() else {
            debug_assert!(false, "each copy was compared, or has just been stored");
            let refusal = Refusal::unknown("the first copy of a duplicate cannot be read");
            return self.attach_trace(refusal.into_response());
        };
        let ids: Vec<&str> = named.iter().map(|it| it.id.as_str()).collect();
        let header = SendMessageResponseHeader {
            msg_id: ids.join(","),
            queue_id: first.queue_id,
            queue_offset: first.receipt.queue_offset,
            transaction_id: match others {
                [] => first.receipt.msg_id.clone(),
                _ => waiting.unique_key.clone(),
            },
            recall_handle: first.recall_handle.clone(),
            ..SendMessageResponseHeader::default()
        };
        let response = self
            .attach_trace(RemotingCommand::success())
            .with_header(&header)
            .with_field(DUPLICATES_FIELD, duplicates.count.to_string());
        if !is_from_front(&waiting.pending.request) {
            return response;
        }
        let receipts: Vec<&Receipt> = named.iter().map(|it| &it.receipt).collect();
        response.with_body(to_json(&receipts))
    }

    /// What the response to the first attempt said.
    fn name_stored(&self, record: RecordRef<'_>) -> Named {
        let is_timer = record.topic() == name::TIMER_TOPIC;
        let is_delayed = is_timer || record.topic() == name::SCHEDULE_TOPIC;
        let real_queue = record.property(properties::REAL_QID).filter(|_| is_delayed);
        let real_queue = real_queue.and_then(|it| it.parse().ok());
        let unique_key = record.property(properties::UNIQ_KEY);
        let recall_handle = || {
            let due_ms = record.property(properties::TIMER_OUT_MS)?.parse().ok()?;
            let topic = record.property(properties::REAL_TOPIC)?;
            Some(self.timers.recall_handle(topic, due_ms, unique_key?))
        };
        Named {
            id: id::offset_message_id(record.store_host(), record.physical_offset()),
            queue_id: real_queue.unwrap_or_else(|| record.queue_id()),
            receipt: Receipt {
                queue_offset: wire(record.queue_offset()),
                msg_id: unique_key.map(str::to_owned),
            },
            recall_handle: is_timer.then(recall_handle).flatten(),
        }
    }
}
