//! Sends (request codes 10, 310 and 320): checks, records, proposal, answer. RocketMQ: `SendMessageProcessor`.
//!
//! ```text
//! request ─▶ checks::place ─▶ message::{single, batch} ─▶ Group::submit ─▶ (applied) answer
//!                └ topic is missing ─▶ MetadataWriter ─▶ once more from the start
//! ```
//!
//! Everything up to the proposal runs on the connection's task; the response is built when its entry is applied.

pub(crate) mod back;
pub(crate) mod checks;
mod fence;
pub(crate) mod lookup;
pub(crate) mod message;
pub(crate) mod once;
mod resent;
pub(crate) mod waiting;

use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use raftmq_dedup::Duplicates;
use raftmq_proto::body::{TopicConfig, TopicFilterType};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    EnsureTopicRequestHeader, SendMessageRequestHeader, SendMessageResponseHeader,
};
use raftmq_proto::message::{id, name, properties};
use raftmq_raft::{ProposeError, QuorumState, Step, Stored, Submission};
use raftmq_scaling::layout;
use raftmq_store::pending::with_size;

use crate::base::request::{
    Outcome, PendingRequest, Redirect, Refusal, header, is_from_front, json_response,
};
use crate::base::time::next_tick;
use crate::features::cluster::context::Context;
use crate::features::cluster::metadata_writer::{Change, tombstones};
use crate::features::cluster::spread::TopicPropagation;
use crate::features::messaging::dedup::{Dedup, Held};
use crate::features::messaging::lite::{Admitted, Lites, Reservation};
use crate::features::messaging::offsets::Offsets;
use crate::features::messaging::quota::Quotas;
use crate::features::messaging::send::lookup::GroupLookup;
use crate::features::messaging::timers::Timers;
use crate::features::messaging::timers::due::Due;
use crate::features::messaging::traces::{self, Traces};
use crate::features::messaging::unique_key::UniqueKeys;
use crate::queues;
use checks::{Placement, QueueChoice, Rules, SendContext};
use message::{Envelope, Message, Stamp, Waits};
use waiting::WaitingTable;

/// How long a send waits for its outcome once this member is out of touch with a quorum; stock clients wait 3 s.
const OUTCOME_WITHIN: Duration = Duration::from_millis(2500);
/// How long a send waits for its outcome while a quorum answers this member.
const OUTCOME_WITHIN_SLOW: Duration = Duration::from_secs(10);
/// How often the member checks whether a send has waited too long.
const WATCH_PERIOD: Duration = Duration::from_millis(250);

/// How long an open transaction reserves the lite topic that its commit may create.
const TRANSACTION_RESERVES_MS: i64 = 10 * 60_000;

/// Checks, proposes and answers sends.
pub(crate) struct SendProcessor {
    pub(crate) cx: Arc<Context>,
    pub(crate) rules: Rules,
    pub(crate) stamp: Stamp,
    pub(crate) lookup: GroupLookup,
    pub(crate) spread: Arc<TopicPropagation>,
    pub(crate) unique_keys: UniqueKeys,
    pub(crate) offsets: Arc<Offsets>,
    pub(crate) timers: Arc<Timers>,
    pub(crate) dedup: Arc<Dedup>,
    pub(crate) lites: Arc<Lites>,
    pub(crate) quotas: Arc<Quotas>,
    pub(crate) traces: Arc<Traces>,
    /// Held while a dead letter is resent that must be resent only once.
    pub(crate) resending: tokio::sync::Mutex<()>,
    pub(crate) waiting: Mutex<WaitingTable<Waiting>>,
    /// Forwards sends when another member leads. Weak, because the dispatch holds this processor.
    pub(crate) dispatch: Weak<dyn Redirect>,
}

/// The queues that remoting producers ask for in a new topic.
const DEFAULT_QUEUES: i32 = 4;
/// Most topics that one send makes: a message given up through a retry topic may need that one and the dead-letter topic.
const TOPICS_MADE_MAX: u8 = 2;

/// Why a send was started over so far. How often that happens is limited for each reason, so that no send loops forever.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Tried {
    topics_made: u8,
    numbered_anew: bool,
}

/// A send that waits for its entry to be applied.
pub(crate) struct Waiting {
    pending: PendingRequest,
    topic: Arc<str>,
    queue_id: i32,
    store_host: SocketAddr,
    unique_key: Option<String>,
    count: u32,
    bytes: usize,
    /// When the message is due, if it is delayed.
    due: Option<Due>,
    recall_handle: Option<String>,
    duplicates: Option<Duplicates>,
    /// The layout under which the send was accepted; `None` for a pending message.
    layout: Option<u64>,
    is_traced: bool,
    reservation: Option<Reservation>,
    tried: Tried,
}

impl SendProcessor {
    /// Handles one send on the leader.
    pub(crate) fn process(self: &Arc<Self>, pending: PendingRequest) {
        if !self.quotas.is_on() {
            self.start(pending, Tried::default());
        } else if let Some(released) = self.quotas.admit_send(pending) {
            self.release(released);
        }
    }

    /// Continues the sends that a quota has delayed, for as long as the member runs.
    pub(crate) async fn run_releases(self: Arc<Self>) {
        self.quotas
            .release_sends(|released| self.release(released))
            .await;
    }

    fn release(self: &Arc<Self>, (pending, rejection): (PendingRequest, Option<Refusal>)) {
        match rejection {
            Some(rejection) => self.refuse(pending, rejection),
            None => self.start(pending, Tried::default()),
        }
    }

    fn start(self: &Arc<Self>, pending: PendingRequest, tried: Tried) {
        let header = SendMessageRequestHeader::decode_for_code(
            pending.request.code,
            &pending.request.ext_fields,
        );
        let header = match header {
            Ok(header) => header,
            Err(error) => return pending.refuse(error.into()),
        };
        let has_messages = || self.cx.state().has_queues();
        if let Some(why) = self.cx.registered.unreachable(has_messages) {
            let refusal = Refusal::new(response::SERVICE_NOT_AVAILABLE, why);
            return self.refuse(pending, refusal);
        }
        if let Some(rejection) = self.fenced(&pending.request, &header.topic) {
            return pending.answer(rejection);
        }
        let moment = self.context(&pending.request);
        let place = match checks::place(&self.rules, &self.lookup, &header, moment) {
            Ok(Placement::At(place)) => place,
            Ok(Placement::After(topic)) => return self.make_topic(pending, topic, tried),
            Err(refusal) => return self.refuse(pending, refusal),
        };
        if let Some(rejection) = self.misplaced(&pending.request, &place) {
            return pending.answer(rejection);
        }
        let envelope = Envelope {
            topic: &place.topic.topic_name,
            queue_id: place.queue_id,
            multi_tags: place.topic.topic_filter_type == TopicFilterType::MultiTag,
            dead: place.dead,
            born_host: pending.client(),
            store_host: self.cx.addresses.leader(),
        };
        let body = pending.request.body.to_bytes();
        let is_batch =
            pending.request.code == request::SEND_BATCH_MESSAGE || header.batch == Some(true);
        let message = if is_batch {
            message::batch(&self.stamp, envelope, &header, &body, moment.now_ms)
        } else {
            let unique_key = || self.unique_keys.next();
            message::single(
                &self.stamp,
                envelope,
                &header,
                &body,
                moment.now_ms,
                unique_key,
            )
        };
        let storing = (envelope.store_host, once::window(&place.topic, &header));
        let checked = message.and_then(|it| {
            let due_ms = it.waits.map(|waits| match waits {
                Waits::Time(due) => due.at_ms,
                Waits::Transaction => moment.now_ms + TRANSACTION_RESERVES_MS,
            });
            let cluster = (!is_from_front(&pending.request)).then_some(&self.spread);
            let admitted = self
                .lites
                .check_send(&place.topic, &it.records, due_ms, cluster)?;
            Ok((admitted, it))
        });
        match checked {
            Ok((Admitted::Now(reservation), message)) => {
                self.submit(pending, &place, message, storing, tried, reservation)
            }
            Ok((Admitted::Later(lookup), message)) => {
                let this = Arc::clone(self);
                self.cx.runtime.spawn(async move {
                    match lookup.await {
                        Ok(reserved) => {
                            this.submit(pending, &place, message, storing, tried, reserved)
                        }
                        Err(refusal) if refusal.ask_leader => this.again(pending),
                        Err(refusal) => this.refuse(pending, refusal),
                    }
                });
            }
            Err(refusal) => self.refuse(pending, refusal),
        }
    }

    fn make_topic(self: &Arc<Self>, pending: PendingRequest, topic: TopicConfig, tried: Tried) {
        if tried.topics_made >= TOPICS_MADE_MAX {
            let text = format!(
                "topic[{}] was deleted right after it was auto-created",
                topic.topic_name
            );
            return self.refuse(pending, Refusal::error(text));
        }
        if let Err(refusal) = tombstones::check_topic(self.cx.state(), &topic.topic_name) {
            return self.refuse(pending, refusal);
        }
        tracing::info!(topic = topic.topic_name, client = %pending.client(), "auto-creating topic");
        let processor = Arc::clone(self);
        self.cx.runtime.spawn(async move {
            match processor.create_topic(&topic).await {
                Ok(()) => {
                    let tried = Tried {
                        topics_made: tried.topics_made + 1,
                        ..tried
                    };
                    processor.start(pending, tried);
                }
                Err(refusal) if refusal.ask_leader => processor.again(pending),
                Err(refusal) => processor.refuse(pending, refusal),
            }
        });
    }

    /// Returns once the nameservers know the topic, or after a second: the application may start a
    /// consumer next, and Go consumers do not start without a route.
    async fn create_topic(&self, topic: &TopicConfig) -> Result<(), Refusal> {
        self.spread.check_creatable(&topic.topic_name).await?;
        let missing = vec![Change::MissingTopic(topic.clone())];
        self.cx.metadata.apply(missing).await?;
        self.spread.begin(topic);
        self.cx.await_routes().await;
        Ok(())
    }

    /// Handles `RAFT_ENSURE_TOPIC` (41006).
    pub(crate) async fn ensure_topic(&self, request: &RemotingCommand) -> Outcome {
        let EnsureTopicRequestHeader { topic } = header(request)?;
        let state = self.cx.state();
        if state.topic(&topic).is_none() && !name::is_retry_topic(&topic) {
            let first_send = SendMessageRequestHeader {
                topic: topic.clone(),
                default_topic: name::AUTO_CREATE_TOPIC.to_owned(),
                default_topic_queue_nums: DEFAULT_QUEUES,
                ..SendMessageRequestHeader::default()
            };
            let moment = self.context(request);
            let placed = checks::place(&self.rules, &self.lookup, &first_send, moment);
            if let Placement::After(missing) = placed? {
                tombstones::check_topic(state, &topic)?;
                self.create_topic(&missing).await?;
            }
        }
        json_response(&*self.cx.existing_topic(&topic)?)
    }

    /// Handles `RECALL_MESSAGE` (370). Clients trace a recall with the region in its response.
    pub(crate) async fn recall(&self, request: &RemotingCommand) -> Outcome {
        let response = match self.timers.recall(request).await {
            Err(refusal) if refusal.ask_leader => return Err(refusal),
            outcome => outcome.unwrap_or_else(Refusal::into_response),
        };
        Ok(response.with_field(properties::MSG_REGION, &self.rules.send.get().region))
    }

    pub(crate) fn context(&self, request: &RemotingCommand) -> SendContext {
        SendContext {
            now_ms: self.cx.now_ms(),
            random: self.unique_keys.random(),
            client_version: request.version,
        }
    }

    fn submit(
        self: &Arc<Self>,
        pending: PendingRequest,
        place: &QueueChoice,
        message: Message,
        (store_host, window): (SocketAddr, Option<Duration>),
        tried: Tried,
        reservation: Option<Reservation>,
    ) {
        let Message {
            records,
            count,
            unique_key,
            waits,
        } = message;
        let (topic, queue_id) = match waits {
            Some(waits) => waits.place(),
            None => (place.topic.topic_name.as_str(), place.queue_id),
        };
        let messages = queues::batch(Arc::from(topic), queue_id, records, count);
        let due = match waits {
            Some(Waits::Time(due)) => Some(due),
            Some(Waits::Transaction) | None => None,
        };
        let key = unique_key.as_deref().unwrap_or_default();
        let real_topic = &place.topic.topic_name;
        let can_recall = |due: &Due| due.level == 0 && !name::is_retry_topic(real_topic);
        let recall_handle = due.filter(can_recall);
        let recall_handle =
            recall_handle.map(|due| self.timers.recall_handle(real_topic, due.at_ms, key));
        let row = waits.map(|waits| with_size(waits.row(key), messages.records.len()));
        let waiting = Waiting {
            layout: waits.is_none().then(|| layout::number(&place.topic)),
            is_traced: traces::is_on(&place.topic, &pending.request),
            pending,
            topic: Arc::clone(&messages.topic),
            queue_id: place.queue_id,
            store_host,
            unique_key,
            count,
            bytes: messages.records.len(),
            due,
            recall_handle,
            duplicates: None,
            reservation,
            tried,
        };
        if let Some(window) = window {
            if waits != Some(Waits::Transaction) {
                let topic = match waits {
                    Some(_) => Arc::from(real_topic.as_str()),
                    None => Arc::clone(&messages.topic),
                };
                return self.submit_once(waiting, (messages, row), (topic, window));
            }
            // A transaction is deduplicated at its commit, or a rollback would swallow a resend.
            if let Err(refusal) = self.dedup.admit_half(real_topic) {
                return self.refuse(waiting.pending, refusal);
            }
        }
        let submission = match row {
            None => Submission::Messages(messages),
            Some(row) => Submission::Step(Step {
                term: None,
                messages: vec![messages],
                writes: vec![row],
            }),
        };
        self.propose(waiting, submission, None);
    }

    fn propose(self: &Arc<Self>, mut waiting: Waiting, submission: Submission, held: Option<Held>) {
        let reservation = waiting.reservation.take();
        let key = self
            .waiting
            .lock()
            .insert(waiting.pending.arrived(), waiting);
        let processor = Arc::clone(self);
        let done = Box::new(move |outcome| {
            // Not part of `waiting`: a send that was given up may still be stored.
            drop((held, reservation));
            let waiting = processor.waiting.lock().take(key);
            if let Some(waiting) = waiting {
                processor.complete(waiting, outcome);
            }
        });
        self.cx.group.submit(submission, done);
    }

    /// Refuses sends whose outcome does not come: at once when the quorum is lost, after [`OUTCOME_WITHIN`] when this member is out of
    /// touch with a quorum, and after [`OUTCOME_WITHIN_SLOW`] when the group is only slow.
    pub(crate) async fn run_deadlines(self: Arc<Self>) {
        let mut contact = self.cx.group.quorum_state();
        loop {
            tokio::select! {
                () = next_tick(WATCH_PERIOD) => {}
                Ok(()) = contact.changed() => {}
            }
            let lost = match &*contact.borrow_and_update() {
                QuorumState::Lost(loss) => Some(loss.clone()),
                QuorumState::Led | QuorumState::Electing => None,
            };
            if let Some(loss) = lost {
                self.end_waiting(
                    Duration::ZERO,
                    &format!("group {} has {loss}", self.cx.group.name()),
                );
                continue;
            }
            let is_overdue = self
                .waiting
                .lock()
                .is_overdue(Instant::now(), OUTCOME_WITHIN);
            if !is_overdue {
                continue;
            }
            let in_touch = self.cx.group.confirm_leadership().await.is_ok();
            let age = if in_touch {
                OUTCOME_WITHIN_SLOW
            } else {
                OUTCOME_WITHIN
            };
            let why = format!("not acknowledged by a quorum within {} ms", age.as_millis());
            self.end_waiting(age, &why);
        }
    }

    /// Refuses the sends that have waited for `age` or longer; their messages may or may not be stored.
    fn end_waiting(&self, age: Duration, why: &str) {
        let given_up = self.waiting.lock().give_up(Instant::now(), age);
        for waiting in given_up {
            let text = format!("outcome unknown: {why}; the message may or may not be stored");
            self.refuse(waiting.pending, Refusal::error(text));
        }
    }

    /// Answers a send whose outcome is known, or starts it over.
    fn complete(self: &Arc<Self>, mut waiting: Waiting, outcome: Result<Stored, ProposeError>) {
        match outcome {
            Ok(stored) => {
                self.cx.stats.put(&waiting.topic, waiting.count);
                if let Some(counters) = self.cx.stats.rocketmq() {
                    let delay_ms = waiting.due.map(|due| due.at_ms - self.cx.now_ms());
                    let size = (waiting.count, waiting.bytes);
                    counters.sent(&waiting.pending.request, &waiting.topic, size, delay_ms);
                }
                if let Some(due) = waiting.due {
                    self.timers.stored(due.at_ms);
                }
                if let Err(refusal) = self.check_in_time(&waiting) {
                    return self.refuse(waiting.pending, refusal);
                }
                if waiting.is_traced {
                    self.traces.sent(&waiting.pending, &stored.physical_offsets);
                }
                let answer = self.success(&mut waiting, &stored);
                waiting.pending.answer(answer);
            }
            Err(ProposeError::NotLeader { .. }) => self.again(waiting.pending),
            Err(ProposeError::Renumber) if !waiting.tried.numbered_anew => {
                let processor = Arc::clone(self);
                let tried = Tried {
                    numbered_anew: true,
                    ..waiting.tried
                };
                self.cx
                    .runtime
                    .spawn(async move { processor.start(waiting.pending, tried) });
            }
            Err(error) => self.refuse(waiting.pending, error.into()),
        }
    }

    /// Forwards a send for which nothing was stored, as another member leads. Without a dispatch this member is stopping:
    /// the request is dropped, which tells the client so.
    fn again(&self, pending: PendingRequest) {
        if let Some(dispatch) = self.dispatch.upgrade() {
            dispatch.again(pending);
        }
    }

    fn success(&self, waiting: &mut Waiting, stored: &Stored) -> RemotingCommand {
        if let Some(duplicates) = &waiting.duplicates {
            return self.name_copies(waiting, duplicates, Some(stored));
        }
        let mut ids = stored
            .physical_offsets
            .iter()
            .map(|offset| id::offset_message_id(waiting.store_host, *offset));
        let first = ids.next().unwrap_or_default();
        let header = SendMessageResponseHeader {
            msg_id: ids.fold(first, |all, id| all + "," + &id),
            queue_id: waiting.queue_id,
            queue_offset: i64::try_from(stored.queue_offset).unwrap_or(i64::MAX),
            transaction_id: waiting.unique_key.take(),
            recall_handle: waiting.recall_handle.take(),
            ..SendMessageResponseHeader::default()
        };
        self.attach_trace(RemotingCommand::success())
            .with_header(&header)
    }

    /// Adds region and trace switch to an answer. Clients read these two from any answer to a send,
    /// without checking whether they are there.
    pub(crate) fn attach_trace(&self, answer: RemotingCommand) -> RemotingCommand {
        let send = self.stamp.send.get();
        let trace_on = if send.trace_on { "true" } else { "false" };
        answer
            .with_field(properties::MSG_REGION, &send.region)
            .with_field(properties::TRACE_ON, trace_on)
    }

    fn refuse(&self, pending: PendingRequest, refusal: Refusal) {
        if refusal.code != response::SERVICE_NOT_AVAILABLE {
            self.cx.stats.put_failed();
        }
        tracing::debug!(
            client = %pending.client(),
            code = refusal.code,
            remark = refusal.remark,
            "send rejected"
        );
        pending.answer(self.attach_trace(refusal.into_response()));
    }
}
