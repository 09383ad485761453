//! The requests that lock and unlock queues.

use std::sync::Arc;

use raftmq_proto::body::{LockBatchRequestBody, LockBatchResponseBody};
use raftmq_proto::frame::RemotingCommand;

use super::Locks;
use crate::base::request::{Outcome, Refusal, json_response};

impl Locks {
    /// Handles `LOCK_BATCH_MQ` (41). The caller has confirmed that this member still leads.
    pub(crate) async fn handle_lock(self: &Arc<Self>, request: &RemotingCommand) -> Outcome {
        let held = self.lock(claim(request)?).await?;
        json_response(&LockBatchResponseBody {
            lock_ok_mq_set: held.into_iter().collect(),
        })
    }

    /// Handles `UNLOCK_BATCH_MQ` (42).
    pub(crate) async fn handle_unlock(self: &Arc<Self>, request: &RemotingCommand) -> Outcome {
        self.unlock(claim(request)?).await?;
        Ok(RemotingCommand::success())
    }
}

fn claim(request: &RemotingCommand) -> Result<LockBatchRequestBody, Refusal> {
    LockBatchRequestBody::from_json(&request.body.to_bytes())
        .map_err(|error| Refusal::error(format!("malformed lock request: {error}")))
}
