//! The log keeps every record that a row names.

use std::collections::BTreeMap;

use raftmq_proto::message::record::RecordRef;
use raftmq_proto::table;
use raftmq_store::{Error, Store};

use crate::history::Check;
use crate::replay::message;
use crate::violation;
use crate::workload::row_value;

/// To be called with each entry that trims the log.
pub fn trimmed(index: u64, position: u64, rows: &BTreeMap<Vec<u8>, Vec<u8>>) -> Check {
    let records = rows.keys().filter_map(|key| table::record_of(key));
    match records.min().filter(|oldest| *oldest < position) {
        None => Ok(()),
        Some(oldest) => violation!(
            "needed_records",
            "entry {index} trims the log to {position}, and a row names the record at {oldest}"
        ),
    }
}

/// To be called when a member begins to lead: it has to find the records of all rows.
pub fn check(member: usize, store: &Store) -> Check {
    let rows = store.state.rows(table::TIMERS, &[], usize::MAX);
    for (key, value) in rows.unwrap_or_default() {
        let place = table::record_of(&key).unwrap_or_default();
        let found = match store.state.record_at(place) {
            Ok(record) => record,
            // Damage, which the other members mend.
            Err(error) if !store.log.holes().is_empty() && !is_missing(&error) => continue,
            Err(error) => {
                return violation!("needed_records", "n{member}: a row's record: {error}");
            }
        };
        let found = RecordRef::parse(&found).ok();
        let found = found.and_then(|record| message(record.body()));
        if found.is_none_or(|(attempt, _)| !value.starts_with(&row_value(attempt))) {
            return violation!(
                "needed_records",
                "n{member}: a row names the record at {place}, which is {found:?}"
            );
        }
    }
    Ok(())
}

/// Whether a record is missing, not damaged. A leader gives up the row of a missing record, so
/// damage elsewhere is no excuse.
fn is_missing(error: &Error) -> bool {
    matches!(error, Error::NoRecord { .. })
}
