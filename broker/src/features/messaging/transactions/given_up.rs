//! Transactions that are no longer checked. Their producer may still end them, or an operator may
//! have them checked again (request 323).
//!
//! Invariant: giving up moves the row, and both ways out delete it under the transaction's claim.
//! So a late commit delivers once, and not in addition to a resumed copy.

use std::sync::Arc;

use raftmq_proto::body::{TopicConfig, perm};
use raftmq_proto::command::Write;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::ResumeCheckHalfMessageRequestHeader;
use raftmq_proto::message::id::parse_offset_message_id;
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::message::{name, properties};
use raftmq_proto::table;
use raftmq_raft::Step;

use super::Transactions;
use super::check::Open;
use crate::base::request::{Outcome, Refusal, header};
use crate::base::runtime::spawn_blocking;
use crate::features::cluster::leader::Leadership;
use crate::features::cluster::metadata_writer::Change;
use crate::queues;
use crate::queues::MessageCopy;

const TOPIC: &str = name::TRANS_CHECK_MAX_TIME_TOPIC;
/// Rows that one step deletes at most.
const CHUNK: usize = 1024;

impl Transactions {
    /// Copies half messages that were checked too often, or are too old, to a topic for operators.
    pub(super) async fn give_up(&self, open: Vec<Open>, leadership: &Leadership) {
        if open.is_empty() {
            return;
        }
        let missing = Change::MissingTopic(TopicConfig::new(TOPIC, 1, perm::READ | perm::WRITE));
        if self.cx.metadata.apply(vec![missing]).await.is_err() {
            return;
        }
        for open in open {
            let messages = RecordRef::parse(&open.record).ok().and_then(|record| {
                let mut copy = MessageCopy::new(record, Arc::from(TOPIC), 0);
                copy.annotate(properties::TRANSACTION_CHECK_TIMES, open.checks);
                // `resume` finds the row by this.
                copy.half = open.half;
                copy.messages(self.cx.addresses.leader()).ok()
            });
            let moved = Write::put(table::GIVEN_UP, &*open.row.key, &*open.row.value);
            let step = Step {
                messages: messages.into_iter().collect(),
                writes: vec![open.row.delete(), moved],
                ..Step::default()
            };
            match leadership.apply(step).await {
                Ok(_) => tracing::warn!(
                    half = open.half,
                    checks = open.checks,
                    topic = TOPIC,
                    "giving up a transaction that was neither committed nor rolled back"
                ),
                Err(error) => tracing::debug!(%error, "cannot give up a transaction; retrying"),
            }
        }
    }

    /// Deletes the rows whose half messages retention has removed, which bounds the table by the
    /// size of the log.
    pub(super) async fn forget_trimmed(&self, leadership: &Leadership) {
        loop {
            let state = self.cx.state().clone();
            let log_start = state.log_start();
            let rows = spawn_blocking(move || state.rows(table::GIVEN_UP, &[], CHUNK)).await;
            let Ok(Ok(rows)) = rows else { return };
            let keys = rows.into_iter().map(|(key, _)| key);
            let trimmed = keys.filter(|key| table::record_of(key) < Some(log_start));
            let step = Step {
                writes: trimmed
                    .map(|key| Write::delete(table::GIVEN_UP, key))
                    .collect(),
                ..Step::default()
            };
            if step.writes.is_empty() || leadership.apply(step).await.is_err() {
                return;
            }
        }
    }

    /// Handles `RESUME_CHECK_HALF_MESSAGE` (323): stores the half message in the half topic again.
    /// Its producer is then asked about it as often as about a new one.
    pub(crate) async fn resume(&self, request: &RemotingCommand) -> Outcome {
        let header: ResumeCheckHalfMessageRequestHeader = header(request)?;
        let id = header.msg_id.unwrap_or_default();
        let (_, offset) = parse_offset_message_id(&id).map_err(|error| {
            Refusal::error(format!(
                "msgId = '{id}' is not an offset message ID: {error}"
            ))
        })?;
        let state = self.cx.state();
        let record = queues::copy_of_record(state, offset).ok();
        let Some(Ok(record)) = record.as_deref().map(RecordRef::parse) else {
            let text = format!("can not find message by the offset, {offset}");
            return Err(Refusal::error(text));
        };
        if record.topic() != TOPIC {
            return Err(Refusal::error(format!(
                "message {id} is in topic {}: only transactions that were given up, in {TOPIC}, \
                 can be checked again",
                record.topic(),
            )));
        }
        let half = record.prepared_transaction_offset().cast_unsigned();
        let (claim, term) = self.claim(half).await?;
        let given_up = state.given_up_transaction(half)?;
        let copy = MessageCopy::new(record, name::TRANS_HALF_TOPIC.into(), 0);
        let messages = copy.messages(self.cx.addresses.leader());
        let messages = messages.map_err(Refusal::illegal)?;
        let mut writes = vec![super::row(0)];
        writes.extend(given_up.map(|row| row.delete()));
        let step = Step {
            term: Some(term),
            messages: vec![messages],
            writes,
        };
        self.apply(step, claim).await?;
        tracing::info!(id, "resuming checks of a transaction that was given up");
        Ok(RemotingCommand::success())
    }
}
