//! Trimming the log, which means giving up its beginning.

use raftmq_proto::command::{Op, TrimLog};
use raftmq_store::Store;

use crate::proposer::{ProposeError, ProposerHandle};

/// Trims the log up to `position`, but keeps every record that a row still refers to or that waits
/// for the archive. Every trim comes through here. A trim that rows cut short is noted, for the
/// broker to relocate their records.
pub(crate) async fn trim(
    store: &Store,
    proposer: &ProposerHandle,
    position: u64,
) -> Result<(), ProposeError> {
    let state = store.state.clone();
    // Taken before the rows are read: rows of entries that are applied later refer to no record
    // before this position.
    let applied = state.applied_position();
    let needed = move || -> raftmq_store::Result<_> {
        Ok((state.oldest_needed()?, state.first_to_upload()?))
    };
    let (needed, unarchived) = match crate::blocking::spawn_blocking(needed).await {
        Ok(Ok(needed)) => needed,
        Ok(Err(error)) => return Err(ProposeError::Poisoned(error.to_string())),
        Err(_) => return Err(ProposeError::Closed),
    };
    // The log is removed by whole segments, and the state has to remember the terms of all entries
    // that stay.
    let position = position.min(unarchived.unwrap_or(u64::MAX));
    let wanted = store.log.segment_start(position.min(applied));
    let position = store
        .log
        .segment_start(wanted.min(needed.unwrap_or(u64::MAX)));
    if position < wanted {
        store
            .log
            .update_budget(|budget| budget.deferred_trim = budget.deferred_trim.max(wanted));
    }
    // The next attempt finds the bucket's copies confirmed. The request includes deferred segments,
    // or the relocation would have to wait for each.
    let confirmed = store.state.request_trim(wanted);
    let position = position.min(store.log.segment_start(confirmed));
    // Repeated requests must not use up the reserve.
    if position <= store.state.log_start() {
        return proposer.accepts();
    }
    let ops = vec![Op::TrimLog(TrimLog { position })];
    proposer.propose(ops.into()).await.map(|_| ())
}
