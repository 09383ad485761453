//! What POP and lite topics share. Both give their requests to a task that owns the rows, deliver
//! messages with receipts, and move exhausted ones to a dead-letter topic.

pub(crate) mod dead_letters;
pub(crate) mod polls;
pub(crate) mod receipts;

use std::time::Duration;

use raftmq_raft::ProposeError;
use tokio::sync::oneshot;

use crate::base::request::Refusal;

/// How long a request that is not held waits for its step.
const OUTCOME_WITHIN: Duration = Duration::from_millis(2500);

pub(crate) type Reply<T> = oneshot::Sender<Result<T, Refusal>>;

/// Waits for an owner's reply, for `held` longer than a step may take.
pub(crate) async fn replied<T>(
    reply: oneshot::Receiver<Result<T, Refusal>>,
    held: Duration,
) -> Result<T, Refusal> {
    match tokio::time::timeout(held + OUTCOME_WITHIN, reply).await {
        Ok(outcome) => outcome.unwrap_or_else(|_ended| Err(Refusal::deposed())),
        Err(_elapsed) => Err(Refusal::late(OUTCOME_WITHIN)),
    }
}

/// Waits for the outcome of a change, which a deposed leader may have applied.
pub(crate) async fn changed<T>(reply: oneshot::Receiver<Result<T, Refusal>>) -> Result<T, Refusal> {
    let outcome = replied(reply, Duration::ZERO).await;
    outcome.map_err(Refusal::after_proposal)
}

/// What a failed step means for its requests.
pub(crate) fn failure(error: &ProposeError) -> Refusal {
    match error {
        ProposeError::Unknown | ProposeError::Closed => Refusal::deposed(),
        error => error.clone().into(),
    }
}
