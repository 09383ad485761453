//! Marks the dead letters that were sent back to their consumer group (request 41032).

use raftmq_proto::body::from_json;
use raftmq_proto::command::Write;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::table::RESENT;

use super::SendProcessor;
use crate::base::limits::check_length;
use crate::base::request::{Outcome, Refusal, field, json_response};
use crate::base::runtime::spawn_blocking;
use crate::queues;

/// Enough for a thousand positions.
const QUERY_BYTES_MAX: usize = 32 * 1024;
/// Marks of trimmed records that each new one deletes, so the stored messages bound the table.
const SWEPT: usize = 4;

fn key(position: u64, topic: &str) -> Vec<u8> {
    [&position.to_be_bytes(), topic.as_bytes()].concat()
}

impl SendProcessor {
    pub(super) fn is_resent(&self, dead: &RecordRef<'_>) -> Result<bool, Refusal> {
        let key = key(dead.physical_offset(), dead.topic());
        Ok(self.cx.state().row(RESENT, &key)?.is_some())
    }

    /// The writes for the step that stores the retry.
    pub(super) fn mark_resent(&self, dead: &RecordRef<'_>) -> Vec<Write> {
        let state = self.cx.state();
        let oldest = state
            .rows(RESENT, &[], SWEPT)
            .unwrap_or_default()
            .into_iter();
        let start =
            queues::oldest_position(state, self.cx.group.store().log.budget().segment_bytes);
        let trimmed = oldest.filter(|it| it.0 < key(start, ""));
        let mark = Write::put(RESENT, key(dead.physical_offset(), dead.topic()), []);
        trimmed
            .map(|it| Write::delete(RESENT, it.0))
            .chain([mark])
            .collect()
    }

    /// Responds with those of the body's positions that are marked.
    pub(crate) async fn resent(&self, request: &RemotingCommand) -> Outcome {
        check_length("the list of positions", request.body.len(), QUERY_BYTES_MAX)?;
        let positions: Vec<u64> = from_json(&request.body.to_bytes())
            .map_err(|error| Refusal::invalid(format!("malformed positions: {error}")))?;
        let topic = field(request, "topic").to_owned();
        let state = self.cx.state().clone();
        let marked = spawn_blocking(move || {
            let marked = |at| {
                state
                    .row(RESENT, &key(at, &topic))
                    .map(|row| row.map(|_| at))
                    .transpose()
            };
            positions
                .into_iter()
                .filter_map(marked)
                .collect::<Result<Vec<_>, _>>()
        });
        let marked = marked.await??;
        json_response(&marked)
    }
}
