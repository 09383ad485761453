//! Lets the nameservers witness how far a broker name's history has come.
//!
//! If all stores of a group are wiped, or put back from disk snapshots, no member knows of the
//! messages that consumers have read. So the leader records its last applied entry in each
//! nameserver's KV config. A leader that finds an entry of another history there begins a new
//! [era](era_of), which every feature takes for a [fork](forks).
//!
//! Invariant: a record of another history is replaced only after this log has a fork.

use std::fmt;
use std::sync::Arc;

use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::PutKVConfigRequestHeader;
use raftmq_raft::{Group, era_of, generation_of, next_era};
use raftmq_remoting::{Client, log_limited};
use raftmq_store::LogId;

use super::nameserver::{Failure, call, kv_value};
use crate::base::runtime::spawn;
use crate::features::cluster::forks;
use crate::features::cluster::metadata_writer::propose_in_term;

/// Key: broker name. Value: the [`Progress`] of the logs that have had the name, the latest first.
const NAMESPACE: &str = "BROKER_LOG_PROGRESS";
/// The number of logs in a record.
const LOGS_MAX: usize = 8;

/// A committed entry of the log with this ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Progress<'a> {
    log_id: &'a str,
    entry: LogId,
}

impl fmt::Display for Progress<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LogId { term, index } = self.entry;
        write!(f, "{}:{term}:{index}", self.log_id)
    }
}

impl<'a> Progress<'a> {
    fn parse(text: &'a str) -> Option<Progress<'a>> {
        let (log_id, entry) = text.split_once(':')?;
        let (term, index) = entry.split_once(':')?;
        let entry = LogId::new(term.parse().ok()?, index.parse().ok()?);
        Some(Progress { log_id, entry })
    }

    /// The term whose era this log has to leave, if consumers may have read another history since
    /// it began. `term_ends` are the last entries of its earlier terms that are not trimmed.
    fn term_to_pass(self, witnessed: &[Self], term_ends: &[LogId], has_fork: bool) -> Option<u64> {
        let (own, was_latest) = (self.entry, witnessed.first()?.log_id == self.log_id);
        let Some(seen) = witnessed.iter().find(|it| it.log_id == self.log_id) else {
            // A restore changes the ID too, and is a fork already.
            return (!has_fork).then_some(own.term);
        };
        let seen = seen.entry;
        let is_trimmed = seen.term < term_ends.first().unwrap_or(&own).term;
        let mut ends = term_ends.iter().chain([&own]);
        let is_in_log = ends.any(|end| end.term == seen.term && end.index >= seen.index);
        let continues = was_latest && (is_in_log || is_trimmed);
        (!continues && era_of(seen.term) >= era_of(own.term)).then_some(seen.term.max(own.term))
    }

    /// The record that replaces `witnessed`.
    fn record(self, witnessed: &[Self]) -> String {
        let others = witnessed.iter().filter(|it| it.log_id != self.log_id);
        let logs = [&self].into_iter().chain(others).take(LOGS_MAX);
        Vec::from_iter(logs.map(Progress::to_string)).join(",")
    }
}

fn parse_record(text: &str) -> Vec<Progress<'_>> {
    text.split(',').filter_map(Progress::parse).collect()
}

/// Compares the leader's log with one nameserver's record, and updates that record.
/// `start_position` is the position that this member had applied before it accepted any send.
pub(super) async fn compare(
    client: &Arc<Client>,
    nameserver: &str,
    group: &Group,
    name: &str,
    log_id: &str,
    start_position: u64,
) -> Result<(), Failure> {
    let recorded = kv_value(client, nameserver, NAMESPACE, name).await?;
    let witnessed = parse_record(recorded.as_deref().unwrap_or_default());
    let state = &group.store().state;
    let Some(entry) = state.applied() else {
        return Ok(());
    };
    let own = Progress { log_id, entry };
    let has_fork = !forks::positions(state).is_empty();
    if let Some(latest) = witnessed.first()
        && let Some(term) = own.term_to_pass(&witnessed, &state.term_ends(), has_fork)
    {
        // The old site of a takeover is fenced instead.
        let Some(next) =
            next_era(term).filter(|it| generation_of(*it) == generation_of(entry.term))
        else {
            return Ok(());
        };
        // Sends do not wait for a nameserver, so the histories have diverged before the new era.
        let fork_at = |position| forks::found_late(entry.term, position, group.clock().now_ms());
        let ops = if latest.log_id == log_id {
            let rollback = forks::begin_rollback(entry.term, start_position);
            vec![fork_at(start_position), rollback]
        } else {
            vec![fork_at(0)]
        };
        // This fails on a deposed leader, which is merely behind.
        if propose_in_term(group, entry.term, ops).await.is_ok() {
            tracing::warn!(nameserver, witnessed = %latest, %own,
                "this broker group's stores were replaced or rolled back; moving consumers back");
            group.raise_term(next).await;
        }
        return Err(Failure::Outdated);
    }
    if witnessed.first() != Some(&own) {
        let header = PutKVConfigRequestHeader {
            namespace: NAMESPACE.to_owned(),
            key: name.to_owned(),
            value: own.record(&witnessed),
        };
        // The write waits for the nameserver's disk, which must not delay a route.
        let _task = spawn(record(Arc::clone(client), nameserver.to_owned(), header));
    }
    Ok(())
}

async fn record(client: Arc<Client>, nameserver: String, header: PutKVConfigRequestHeader) {
    let put = RemotingCommand::request(request::PUT_KV_CONFIG).with_header(&header);
    if let Err(error @ Failure::Rejected(..)) = call(&client, &nameserver, put).await {
        log_limited!(warn, nameserver, %error, "cannot record the log's progress");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn term_to_pass(own: &str, witnessed: &str, has_fork: bool) -> Option<u64> {
        let (own, ends) = (
            Progress::parse(own).unwrap(),
            [LogId::new(3, 30), LogId::new(5, 50)],
        );
        own.term_to_pass(&parse_record(witnessed), &ends, has_fork)
    }

    #[test]
    fn entries_of_this_history_are_no_fork() {
        for witnessed in ["a:2:7", "a:3:30", "a:5:31", "a:6:60"] {
            assert_eq!(term_to_pass("a:6:60", witnessed, false), None);
        }
    }

    #[test]
    fn each_rollback_begins_one_era() {
        for witnessed in ["a:3:31", "a:4:40", "a:5:51", "a:6:61"] {
            assert_eq!(term_to_pass("a:6:60", witnessed, true), Some(6));
            assert_eq!(term_to_pass("a:65537:61", witnessed, true), None);
        }
        assert_eq!(term_to_pass("a:6:60", "a:65537:61", false), Some(65_537));
    }

    #[test]
    fn another_log_needs_one_fork() {
        assert_eq!(term_to_pass("a:6:60", "b:6:60", false), Some(6));
        assert_eq!(term_to_pass("a:6:60", "b:6:60", true), None);
    }

    #[test]
    fn a_log_that_gets_its_name_back_begins_one_era() {
        assert_eq!(term_to_pass("a:6:60", "b:9:90,a:5:50", true), Some(6));
        assert_eq!(term_to_pass("a:65537:61", "b:9:90,a:5:50", true), None);
        assert_eq!(term_to_pass("a:6:60", "a:5:50,b:9:90", true), None);
    }

    #[test]
    fn a_record_keeps_the_latest_logs() {
        let own = Progress::parse("a:6:60").unwrap();
        assert_eq!(own.record(&parse_record("b:9:90,a:5:50")), "a:6:60,b:9:90");
        let record = own.record(&parse_record(&"b:9:90,".repeat(100)));
        assert_eq!(parse_record(&record).len(), LOGS_MAX);
    }
}
