//! Validation of what a source sends.

use std::time::Duration;

use bytes::Bytes;
use raftmq_store::{LogBase, LogId};
use tokio::time::timeout;
use tonic::Streaming;

use crate::network::cause;
use crate::pb;

/// A source that sends nothing for this long is given up.
pub(super) const SILENCE: Duration = Duration::from_secs(15);

/// How far log and state reach after seeding.
pub(super) struct Goal {
    pub(super) applied: LogId,
    pub(super) end: u64,
    pub(super) base: LogBase,
}

impl Goal {
    /// Validates a plan. The error says what is wrong with it.
    pub(super) fn of(plan: &pb::SeedPlan) -> Result<Goal, String> {
        let plain = |name: &str| {
            !name.is_empty()
                && name.len() <= 255
                && name != "."
                && name != ".."
                && !name.contains(['/', '\0'])
        };
        if let Some(file) = plan.files.iter().find(|file| !plain(&file.name)) {
            return Err(format!("{:?} is not a valid file name", file.name));
        }
        let Some(applied) = plan.applied else {
            return Err("it has no applied entry".to_owned());
        };
        if plan.segment_bytes == 0
            || plan.applied_end < plan.log_start
            || !plan.log_start.is_multiple_of(plan.segment_bytes)
        {
            return Err(format!(
                "invalid log range {} to {}",
                plan.log_start, plan.applied_end
            ));
        }
        Ok(Goal {
            applied: entry_id(applied),
            end: plan.applied_end,
            base: LogBase {
                position: plan.log_start,
                next_index: plan.first_index,
                prev: plan.previous.map(entry_id),
                prev_crc: plan.previous_crc,
                genesis: plan.genesis,
            },
        })
    }
}

pub(super) fn entry_id(id: pb::LogId) -> LogId {
    LogId::new(id.term, id.index)
}

/// The next piece, if its CRC is right.
pub(super) async fn next(stream: &mut Streaming<pb::SeedChunk>) -> Result<Bytes, String> {
    let message = timeout(SILENCE, stream.message())
        .await
        .map_err(|_elapsed| "the source has stopped sending")?
        .map_err(|status| cause(&status))?;
    let chunk = message.ok_or("the source closed the stream early")?;
    if crc32c::crc32c(&chunk.data) != chunk.crc {
        return Err("received a corrupt chunk".to_owned());
    }
    Ok(chunk.data)
}
