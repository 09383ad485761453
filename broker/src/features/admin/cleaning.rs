//! Clean-ups that operators start by hand (requests 306, 316, 329).

use raftmq_proto::frame::RemotingCommand;

use super::Admin;
use crate::base::request::Outcome;
use crate::features::cluster::metadata_writer::Change;

/// How many queues one call of `sweep` looks up. The sweep in the background waits for it to
/// return.
const SWEEP_QUEUES: usize = 1000;

impl Admin {
    /// Answers `CLEAN_EXPIRED_CONSUMEQUEUE` (306): removes what consume queues still have below the
    /// beginning of the log. A sweep in the background does so soon anyway.
    pub(crate) async fn clean_expired_queues(&self) -> Outcome {
        let store = self.cx.group.store().clone();
        let cleaned = crate::base::runtime::spawn_blocking(move || -> raftmq_store::Result<()> {
            while !store.state.sweep(SWEEP_QUEUES)? {}
            Ok(())
        });
        cleaned.await??;
        Ok(RemotingCommand::success())
    }

    /// Answers `CLEAN_UNUSED_TOPIC` (316): deletes the queues of topics that do not exist.
    pub(crate) async fn clean_unused_topics(&self) -> Outcome {
        let unused = self.cx.state().unused_topics();
        let delete = |topic: &std::sync::Arc<str>| {
            tracing::info!(topic = &**topic, "deleting the queues of a deleted topic");
            Change::UnusedTopic(topic.to_string())
        };
        let changes: Vec<Change> = unused.iter().map(delete).collect();
        if !changes.is_empty() {
            self.cx.metadata.apply(changes).await?;
        }
        Ok(RemotingCommand::success())
    }

    /// Answers `DELETE_EXPIRED_COMMITLOG` (329): the next rounds of retention remove expired
    /// segments at any hour of the day.
    pub(crate) fn delete_expired_log(&self) -> Outcome {
        tracing::info!("deletion of expired segments requested");
        self.retention.start_manually();
        Ok(RemotingCommand::success())
    }
}
