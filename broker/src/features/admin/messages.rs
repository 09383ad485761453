//! Messages found by key (request 12) and by physical offset (33). RocketMQ: `QueryMessageProcessor`.

use bytes::Bytes;
use raftmq_archive::{Matches, Query};
use raftmq_proto::code::response;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    QueryMessageRequestHeader, QueryMessageResponseHeader, ViewMessageRequestHeader,
};
use raftmq_proto::message::record::RecordRef;
use raftmq_store::State;

use super::{Admin, wire};
use crate::base::request::{Outcome, PendingRequest, Refusal, header};
use crate::features::cluster::addresses::with_store_host;
use crate::queues;

/// Field that marks a query for a unique key. Such a query finds as many messages as the broker's settings allow, whatever it
/// asks for.
const UNIQUE_KEY_QUERY: &str = "_UNIQUE_KEY_QUERY";
/// Maximum size of the records in one answer, far below the 16 MiB of a frame. The first record is sent whatever its size.
const ANSWER_BYTES_MAX: usize = 8 * 1024 * 1024;
pub(super) const PARTIAL: &str = "only a part of the archive was searched; narrow the time range";

impl Admin {
    /// Answers `QUERY_MESSAGE` (12). The index is read from the disk, so this does not run on the connection's task.
    pub(crate) async fn query_messages(&self, request: &RemotingCommand) -> Outcome {
        let header: QueryMessageRequestHeader = header(request)?;
        let unique = request.ext_fields.get(UNIQUE_KEY_QUERY) == Some("true");
        let max = match (unique, usize::try_from(header.max_num)) {
            (true, _) => self.cx.config.query.get().unique_max,
            (false, Ok(max)) => max.min(self.cx.config.query.get().max),
            (false, Err(_)) => 0,
        };
        let store = self.cx.group.store().clone();
        let wanted = header.clone();
        let find = move || find(&store.state, &wanted, max);
        let (records, found) = crate::base::runtime::spawn_blocking(find).await??;
        let archived = self.query_archive(header, unique, max, &records).await?;
        let remark = archived.is_partial.then(|| PARTIAL.to_owned());
        let records: Vec<Bytes> = (archived.records.into_iter().chain(records))
            .map(|record| self.stored_here(record))
            .collect();
        if records.is_empty() {
            let not_found = "can not find message, maybe time range not correct";
            let remark = remark.as_deref().unwrap_or(not_found);
            let answer = RemotingCommand::failure(response::QUERY_NOT_FOUND, remark);
            return Ok(answer.with_header(&QueryMessageResponseHeader::default()));
        }
        Ok(RemotingCommand::response(response::SUCCESS, remark)
            .with_header(&found)
            .with_body(records))
    }

    /// The archived matches that fit in addition to those of the log.
    async fn query_archive(
        &self,
        header: QueryMessageRequestHeader,
        unique: bool,
        max: usize,
        in_log: &[Bytes],
    ) -> Result<Matches, Refusal> {
        let (state, bytes) = (self.cx.state(), in_log.iter().map(Bytes::len));
        let bytes_max = ANSWER_BYTES_MAX.saturating_sub(bytes.sum());
        // A unique key that the log has must not depend on the bucket.
        let is_done = in_log.len() >= max || bytes_max == 0 || (unique && !in_log.is_empty());
        if is_done || !state.has_archive() {
            return Ok(Matches::default());
        }
        let first = in_log.first().and_then(|it| RecordRef::parse(it).ok());
        let query = Query {
            topic: header.topic,
            key: header.key,
            times: header.begin_timestamp..=header.end_timestamp,
            // After the log was searched, so that a trim in between hides nothing.
            below: (state.log_start()).min(first.map_or(u64::MAX, |it| it.physical_offset())),
            max: max - in_log.len(),
            bytes_max,
            is_oldest_first: unique && header.begin_timestamp > 0,
        };
        Box::pin(self.cx.history.query(&query)).await
    }

    /// A record whose store host is the address that nameservers give for the leader. Tools take a message with another store
    /// host for one that has not been consumed yet.
    pub(super) fn stored_here(&self, record: Bytes) -> Bytes {
        with_store_host(record, self.cx.addresses.leader())
    }

    /// Answers `VIEW_MESSAGE_BY_ID` (33). An ID is an address and a position. The client has
    /// connected to that address, so with it as the store host the message has the ID asked for.
    pub(crate) fn view_message(&self, pending: &PendingRequest) -> Outcome {
        let offset = pending.header::<ViewMessageRequestHeader>()?.offset;
        let position = u64::try_from(offset).ok();
        let record = position.and_then(|position| self.cx.history.view(position));
        let record = record.ok_or_else(|| {
            Refusal::error(format!("can not find message by the offset, {offset}"))
        })?;
        let record = match (pending.is_forwarded(), pending.via_endpoint) {
            (true, _) => record,
            (false, true) => with_store_host(record, self.cx.addresses.leader()),
            (false, false) => with_store_host(record, self.cx.addresses.own()),
        };
        Ok(RemotingCommand::success().with_body(record))
    }
}

/// Finds the records, oldest first as in RocketMQ, and when and where the index was last extended.
fn find(
    state: &State,
    header: &QueryMessageRequestHeader,
    max: usize,
) -> raftmq_store::Result<(Vec<Bytes>, QueryMessageResponseHeader)> {
    let (begin, end) = (header.begin_timestamp, header.end_timestamp);
    let found = state.query(&header.topic, &header.key, max, begin, end)?;
    let mut records = Vec::new();
    let mut bytes = 0;
    // The index gives the newest record first, so the oldest ones are left out if there are too many.
    for offset in &found.offsets {
        // The record may have been trimmed since the index was read.
        let Ok(record) = queues::record_at(state, *offset) else {
            continue;
        };
        bytes += record.len();
        if bytes > ANSWER_BYTES_MAX && !records.is_empty() {
            break;
        }
        records.push(record);
    }
    records.reverse();
    let header = QueryMessageResponseHeader {
        index_last_update_timestamp: found.last_update_ms,
        index_last_update_phyoffset: wire(found.last_update_offset),
    };
    Ok((records, header))
}
