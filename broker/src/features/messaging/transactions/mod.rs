//! Transactions: half messages, their commit or rollback (request 37), and what becomes of those that their producers do not end. RocketMQ:
//! `TransactionalMessageBridge`, `EndTransactionProcessor`.
//!
//! A half message is stored under a system topic, in one step with a row of the table of transactions. A commit stores the message in
//! its own queue and deletes the row, in one step; a rollback only deletes the row. A transaction without a row has ended, so a commit
//! that comes twice, or to another leader, delivers once.
//!
//! ```text
//!   send   ─▶ step: record under RMQ_SYS_TRANS_HALF_TOPIC + row      (open: invisible)
//!   commit ─▶ step: record in its own queue               − row
//!   rollback ▶ step:                                      − row
//!   give up ─▶ step: record in TRANS_CHECK_MAX_TIME_TOPIC, row moves to the table of given-up ones
//! ```
//!
//! A task that changes a transaction's row claims the transaction first, and keeps the claim until the outcome is known. So no other task
//! changes the row between a decision that is based on it and its outcome.

mod check;
mod given_up;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raftmq_proto::code::response;
use raftmq_proto::command::Write;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::EndTransactionRequestHeader;
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::message::{name, properties, sys_flag};
use raftmq_proto::reason::Reason;
use raftmq_proto::{dedup, table};
use raftmq_raft::{Messages, Step};
use raftmq_store::pending::with_size;
use tokio::sync::{Notify, oneshot};
use tokio::time::timeout;

use crate::base::request::{Outcome, Refusal, header, is_from_front};
use crate::features::clients::Clients;
use crate::features::cluster::context::Context;
use crate::features::messaging::dedup::{Dedup, Held, Source};
use crate::features::messaging::timers::Timers;
use crate::features::messaging::timers::due::Due;
use crate::queues;
use crate::queues::MessageCopy;

/// How long the end of a transaction may take.
const OUTCOME_WITHIN: Duration = Duration::from_millis(2500);

/// See the module's description.
pub(crate) struct Transactions {
    pub(crate) cx: Arc<Context>,
    pub(crate) clients: Arc<Clients>,
    pub(crate) timers: Arc<Timers>,
    pub(crate) dedup: Arc<Dedup>,
    pub(crate) claims: Arc<Claims>,
}

/// Transactions whose rows are being changed, by the original position of their half messages.
#[derive(Default)]
pub(crate) struct Claims {
    halves: Mutex<HashSet<u64>>,
    freed: Notify,
}

/// Frees a transaction when it is dropped.
pub(crate) struct Claim {
    claims: Arc<Claims>,
    half: u64,
}

impl Claims {
    /// Claims a transaction, unless another task has.
    pub(crate) fn try_claim(self: &Arc<Self>, half: u64) -> Option<Claim> {
        let claims = Arc::clone(self);
        let is_free = self.halves.lock().insert(half);
        is_free.then(|| Claim { claims, half })
    }

    /// Claims a transaction as soon as it is free.
    async fn claim(self: &Arc<Self>, half: u64) -> Claim {
        loop {
            let freed = self.freed.notified();
            if let Some(claim) = self.try_claim(half) {
                return claim;
            }
            freed.await;
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.claims.halves.lock().remove(&self.half);
        self.claims.freed.notify_waiters();
    }
}

/// The row of a new transaction. `record` is the index of the half message in its step.
pub(crate) fn row(record: u32) -> Write {
    checked_row(record, 0)
}

/// The row of a transaction about which producers were already asked `checks` times.
pub fn checked_row(record: u32, checks: u32) -> Write {
    Write::put_for(record, table::TRANSACTIONS, [], check::value(checks))
}

impl Transactions {
    /// Handles request 37, on the leader.
    pub(crate) async fn end(&self, request: &RemotingCommand) -> Outcome {
        let header: EndTransactionRequestHeader = header(request)?;
        let commits = match header.commit_or_rollback {
            // The producer does not know the outcome yet: it is asked later.
            sys_flag::TRANSACTION_NOT_TYPE => return Ok(RemotingCommand::success()),
            sys_flag::TRANSACTION_COMMIT_TYPE => true,
            sys_flag::TRANSACTION_ROLLBACK_TYPE => false,
            other => {
                return Err(Refusal::invalid(format!(
                    "commitOrRollback = {other} is not allowed: 0 (unknown), 8 (commit) or 12 \
                     (rollback)"
                )));
            }
        };
        let not_found = |why: &str| {
            let offset = header.commit_log_offset;
            Refusal::error(format!(
                "find prepared transaction message failed: {why} at {offset}"
            ))
            .because(Reason::TransactionId)
        };
        let half = header.commit_log_offset;
        let half = u64::try_from(half).map_err(|_negative| not_found("there is no message"))?;
        let (claim, term) = self.claim(half).await?;
        let state = self.cx.state();
        let row = match state.open_transaction(half) {
            Ok(None) => state.given_up_transaction(half),
            open => open,
        }?;
        let bytes = match &row {
            Some(row) => queues::pending_record(state, row),
            None => queues::record_at(state, half),
        };
        let bytes = bytes.map_err(|_gone| not_found("there is no readable message"))?;
        let record =
            RecordRef::parse(&bytes).map_err(|_malformed| not_found("there is no message"))?;
        if record.topic() != name::TRANS_HALF_TOPIC {
            return Err(not_found("there is no half message"));
        }
        check_end(
            &header,
            &record,
            self.cx.config.transactions.get().timeout,
            self.cx.now_ms(),
        )?;
        let Some(row) = row else {
            // gRPC clients see the response, and repeat an end whose response was lost.
            if is_from_front(request) {
                let confirmed = self.cx.group.confirm_leadership().await;
                confirmed.map_err(|_deposed| Refusal::deposed())?;
                return Ok(RemotingCommand::success());
            }
            return Err(not_found("the transaction has already ended"));
        };
        let mut step = Step {
            term: Some(term),
            writes: vec![row.delete()],
            ..Step::default()
        };
        let (mut due, mut held) = (None, None);
        if commits {
            let checks = header.from_transaction_check.then(|| check::count_of(&row));
            let (message, delay) = self.commit(&record, half, checks)?;
            held = self.add_once(&record, message, &mut step).await?;
            if let Some((message, delay)) = step.messages.first().zip(delay) {
                let row = delay.row(0, record.property(properties::UNIQ_KEY).unwrap_or_default());
                step.writes.push(with_size(row, message.records.len()));
                due = Some(delay);
            }
        }
        let topic = step.messages.first().map(|m| Arc::clone(&m.topic));
        self.apply(step, (claim, held)).await?;
        if let Some(counters) = self.cx.stats.rocketmq() {
            counters.transaction_ended(&record, commits, self.cx.now_ms());
        }
        if let Some(topic) = topic {
            self.cx.stats.put(&topic, 1);
        }
        if let Some(due) = due {
            self.timers.stored(due.at_ms);
        }
        Ok(RemotingCommand::success())
    }

    /// Claims a transaction, and returns the term in which its row may be read and changed.
    async fn claim(&self, half: u64) -> Result<(Claim, u64), Refusal> {
        let claim = timeout(OUTCOME_WITHIN, self.claims.claim(half)).await;
        let claim = claim.map_err(|_elapsed| {
            Refusal::busy(
                "the same transaction is being ended or checked; nothing was done, try again",
            )
        })?;
        Ok((claim, self.cx.serving_term()?))
    }

    async fn apply(&self, step: Step, claim: impl Send + 'static) -> Result<(), Refusal> {
        let (tell, outcome) = oneshot::channel();
        let done = move |outcome| {
            // The transaction stays claimed until here: its row was there until the step was applied.
            drop(claim);
            drop(tell.send(outcome));
        };
        self.cx.group.submit(step, Box::new(done));
        self.cx.group.outcome(outcome, OUTCOME_WITHIN).await?;
        Ok(())
    }

    /// Adds a committed message to a step, unless its topic deduplicates and has it already.
    async fn add_once(
        &self,
        half: &RecordRef<'_>,
        message: Messages,
        step: &mut Step,
    ) -> Result<Option<Held>, Refusal> {
        let topic = half.property(properties::REAL_TOPIC).unwrap_or_default();
        let config = self.cx.state().topic(topic);
        let Some(window) = config.and_then(|config| dedup::window(&config)) else {
            step.messages.push(message);
            return Ok(None);
        };
        let begun = (self.dedup).try_decide(topic.into(), window, message, Source::Commit)?;
        let decided = self.dedup.decide(begun).await?;
        step.messages = decided.step.messages;
        step.writes.extend(decided.step.writes);
        Ok(Some(decided.held))
    }

    /// The message of a committed transaction. If it asks for a delay, it waits for that first, as
    /// any other message does. `checks` is set if a check led to the commit.
    fn commit(
        &self,
        half_message: &RecordRef<'_>,
        half: u64,
        checks: Option<u32>,
    ) -> Result<(Messages, Option<Due>), Refusal> {
        let copy = MessageCopy::to_real_queue(*half_message);
        let mut copy =
            copy.ok_or_else(|| Refusal::error("the half message has no target queue"))?;
        copy.keep_readable(self.cx.state());
        copy.sys_flag =
            sys_flag::with_transaction_type(copy.sys_flag, sys_flag::TRANSACTION_COMMIT_TYPE);
        copy.half = half;
        copy.properties.remove(properties::REAL_TOPIC);
        copy.properties.remove(properties::REAL_QID);
        // A delay out of bounds was refused with the half message.
        let delays = self.timers.cx.config.delays.without_limits();
        let due = Due::of(copy.properties.as_str(), &delays, self.cx.now_ms())?;
        if let Some(due) = due {
            let (topic, queue_id) = due.place();
            copy.wait_in(topic, queue_id);
        }
        if let Some(checks) = checks {
            copy.annotate(properties::TRANSACTION_CHECK_TIMES, checks);
        }
        let messages = copy.messages(self.cx.addresses.leader());
        let messages = messages.map_err(Refusal::illegal)?;
        Ok((messages, due))
    }
}

/// Whether a producer may end the transaction of a half message.
fn check_end(
    header: &EndTransactionRequestHeader,
    half: &RecordRef<'_>,
    timeout: Duration,
    now_ms: i64,
) -> Result<(), Refusal> {
    if half.property(properties::PGROUP) != Some(&header.producer_group) {
        return Err(
            Refusal::error("the producer group wrong: it did not send this message")
                .because(Reason::TransactionId),
        );
    }
    if i64::try_from(half.queue_offset()) != Ok(header.tran_state_table_offset) {
        return Err(Refusal::error("the transaction state table offset wrong")
            .because(Reason::TransactionId));
    }
    let own_time = half.property(properties::CHECK_IMMUNITY_TIME_IN_SECONDS);
    let age = now_ms.saturating_sub(half.store_timestamp());
    let is_late = || {
        age > check::immunity(half, timeout) && Duration::from_millis(age.unsigned_abs()) > timeout
    };
    if !header.from_transaction_check && own_time.is_some() && is_late() {
        return Err(Refusal::new(
            response::ILLEGAL_OPERATION,
            "the transaction's check immunity time has expired; the producer will receive a \
             transaction check",
        ));
    }
    Ok(())
}
