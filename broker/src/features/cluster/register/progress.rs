//! Lets the nameservers witness how far a broker name's history has come.
//!
//! If all stores of a group are wiped, or put back from disk snapshots, no member knows of the
//! messages that consumers have read. So the leader records its last applied entry in each
//! nameserver's KV config. A leader that finds an entry of another history there begins a new
//! [era](era_of), which every feature takes for a [fork](forks). The record keeps some earlier
//! entries too: the newest one that the leader has shows where the histories diverge.
//!
//! Invariant: a record of another history is replaced only after this log has a fork.

use std::fmt;
use std::sync::Arc;

use raftmq_proto::code::request;
use raftmq_proto::command::Op;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::PutKVConfigRequestHeader;
use raftmq_raft::{Group, era_of, generation_of, next_era};
use raftmq_remoting::{Client, log_limited};
use raftmq_store::entry::Header;
use raftmq_store::{LogId, Store};

use super::nameserver::{Failure, call, kv_value};
use crate::base::runtime::{spawn, spawn_blocking};
use crate::features::cluster::forks;
use crate::features::cluster::metadata_writer::propose_in_term;
use crate::features::cluster::overlaps;
use crate::queues;

/// Key: broker name. Value: [`Progress`] of the logs that have had the name, the latest first.
const NAMESPACE: &str = raftmq_proto::adoption::LOG_PROGRESS;
/// A record has up to this many entries of the latest log, and one of up to as many earlier logs.
const ENTRIES_MAX: usize = 16;

/// A committed entry of the log with this ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Progress<'a> {
    log_id: &'a str,
    entry: LogId,
    position: u64,
    /// Tells histories apart, which use the same terms and indexes after a rollback.
    crc: u32,
}

impl fmt::Display for Progress<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (LogId { term, index }, position, crc) = (self.entry, self.position, self.crc);
        write!(f, "{}:{term}:{index}:{position}:{crc}", self.log_id)
    }
}

impl<'a> Progress<'a> {
    fn parse(text: &'a str) -> Option<Progress<'a>> {
        let (log_id, numbers) = text.split_once(':')?;
        let mut numbers = numbers.split(':');
        let mut next = || numbers.next()?.parse::<u64>().ok();
        Some(Progress {
            log_id,
            entry: LogId::new(next()?, next()?),
            position: next()?,
            crc: next()?.try_into().ok()?,
        })
    }

    /// Whether this log may have `seen`, judging by terms and indexes alone. `term_ends` are the
    /// last entries of its earlier terms that are not trimmed.
    fn may_have(self, seen: Self, term_ends: &[LogId]) -> bool {
        let LogId { term, index } = seen.entry;
        let is_trimmed = term < term_ends.first().unwrap_or(&self.entry).term;
        let mut ends = term_ends.iter().chain([&self.entry]);
        seen.position <= self.position
            && (is_trimmed || ends.any(|end| end.term == term && end.index >= index))
    }

    /// The term whose era this log has to leave, if consumers may have read another history since
    /// it began. `shared` are the witnessed entries that it has.
    fn term_to_pass(self, witnessed: &[Self], shared: &[Self], has_fork: bool) -> Option<u64> {
        let (own, continues) = (self.entry.term, Some(witnessed.first()?) == shared.first());
        let Some(seen) = witnessed.iter().find(|it| it.log_id == self.log_id) else {
            // A restore changes the ID too, and is a fork already.
            return (!has_fork).then_some(own);
        };
        let seen = seen.entry.term;
        (!continues && era_of(seen) >= era_of(own)).then_some(seen.max(own))
    }

    /// The record that replaces `witnessed`. Its entries get sparser with age, so that one is near
    /// a snapshot of any age.
    fn record(self, witnessed: &[Self], shared: &[Self]) -> String {
        let mut own = [&[self], shared].concat();
        while own.len() > ENTRIES_MAX {
            let age = |nth: usize| self.entry.index.abs_diff(own[nth].entry.index) as f64 + 1.0;
            let gap = |nth: &usize| age(nth + 1) / age(nth - 1);
            let closest = (1..own.len() - 1).min_by(|a, b| gap(a).total_cmp(&gap(b)));
            own.remove(closest.unwrap_or(1));
        }
        let mut others = Vec::from_iter(witnessed.iter().filter(|it| it.log_id != self.log_id));
        others.dedup_by_key(|it| it.log_id);
        others.truncate(ENTRIES_MAX);
        Vec::from_iter(own.iter().chain(others).map(Progress::to_string)).join(",")
    }
}

fn parse_record(text: &str) -> Vec<Progress<'_>> {
    text.split(',').filter_map(Progress::parse).collect()
}

/// The position up to which two histories are the same, if both have this entry.
fn shared_until(store: &Store, shared: &Progress<'_>) -> Option<u64> {
    let entry = queues::entry(&store.log, shared.entry.index)?;
    // Messages have a time, so one leadership wrote that term in both histories, and a rollback
    // ends a term. An entry without messages may have been written twice with the same bytes.
    let term_end = store.state.term_end_position(entry.id.term);
    let term_end = term_end.filter(|_| !entry.records_slice().is_empty());
    Some(term_end.unwrap_or_else(|| entry.end()))
}

/// What a leader has to do about a nameserver's record.
enum Action {
    Record(String),
    /// Propose these operations in `term`, and then begin the era of `next`.
    Fork {
        term: u64,
        ops: Vec<Op>,
        next: u64,
    },
}

/// Reads the log, so it may wait for the disk.
fn decide(store: &Store, log_id: &str, recorded: &str, now_ms: i64) -> Option<Action> {
    let last = queues::entry(&store.log, store.state.applied()?.index)?;
    let own = Progress {
        log_id,
        entry: last.id,
        position: last.position,
        crc: Header::decode(&last.raw).ok()?.crc,
    };
    let (witnessed, term_ends) = (parse_record(recorded), store.state.term_ends());
    let is_missing = |it: &Progress<'_>| {
        !own.may_have(*it, &term_ends) || store.log.has_entry(it.position, it.crc) == Some(false)
    };
    let of_this_log = || witnessed.iter().copied().filter(|it| it.log_id == log_id);
    let shared = Vec::from_iter(of_this_log().skip_while(is_missing));
    let has_fork = forks::positions(&store.state)
        .into_iter()
        .any(|at| !overlaps::is_narrow(&store.state, at));
    let Some(passed) = own.term_to_pass(&witnessed, &shared, has_fork) else {
        let is_new = witnessed.first() != Some(&own);
        return is_new.then(|| Action::Record(own.record(&witnessed, &shared)));
    };
    let term = own.entry.term;
    // The old site of a takeover is fenced instead.
    let next = next_era(passed).filter(|it| generation_of(*it) == generation_of(term))?;
    // Requests do not wait for a nameserver, so the histories have diverged before the new era.
    let was_latest = witnessed.first()?.log_id == log_id;
    let newest = shared.first().filter(|_| was_latest);
    let position = newest.and_then(|it| shared_until(store, it)).unwrap_or(0);
    let mut ops = vec![forks::found_late(term, position, now_ms)];
    // A log that is new here has had no route, or no message, that a consumer could skip.
    if of_this_log().next().is_some() {
        ops.push(forks::begin_rollback(term, position));
    }
    Some(Action::Fork { term, ops, next })
}

/// Compares the leader's log with one nameserver's record, and updates that record.
pub(super) async fn compare(
    client: &Arc<Client>,
    nameserver: &str,
    group: &Group,
    name: &str,
    log_id: &str,
) -> Result<(), Failure> {
    let recorded = kv_value(client, nameserver, NAMESPACE, name).await?;
    let (store, log_id, now_ms) = (
        group.store().clone(),
        log_id.to_owned(),
        group.clock().now_ms(),
    );
    let action =
        spawn_blocking(move || decide(&store, &log_id, &recorded.unwrap_or_default(), now_ms));
    match action.await.map_err(|_cancelled| Failure::Outdated)? {
        None => {}
        Some(Action::Fork { term, ops, next }) => {
            // This fails on a deposed leader, which is merely behind.
            if propose_in_term(group, term, ops).await.is_ok() {
                tracing::warn!(
                    nameserver,
                    "this broker group's stores were replaced or rolled back; moving consumers back"
                );
                group.raise_term(next).await;
            }
            return Err(Failure::Outdated);
        }
        Some(Action::Record(value)) => {
            let header = PutKVConfigRequestHeader {
                namespace: NAMESPACE.to_owned(),
                key: name.to_owned(),
                value,
            };
            // The write waits for the nameserver's disk, which must not delay a route.
            let _task = spawn(record(Arc::clone(client), nameserver.to_owned(), header));
        }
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
        let [own, witnessed] = [own, witnessed].map(|it| it.replace(',', ":0:0,") + ":0:0");
        let (own, witnessed) = (Progress::parse(&own).unwrap(), parse_record(&witnessed));
        let ends = [LogId::new(3, 30), LogId::new(5, 50)];
        let mut shared = witnessed.clone();
        shared.retain(|it| it.log_id == own.log_id && own.may_have(*it, &ends));
        own.term_to_pass(&witnessed, &shared, has_fork)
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
    fn a_record_keeps_the_latest_entry_of_other_logs() {
        let own = Progress::parse("a:6:60:1:2").unwrap();
        let witnessed = parse_record("b:9:90:3:4,b:9:80:0:0,a:5:50:0:0");
        assert_eq!(own.record(&witnessed, &[]), "a:6:60:1:2,b:9:90:3:4");
    }

    #[test]
    fn a_record_has_an_entry_near_a_snapshot_of_any_age() {
        let mut record = String::new();
        for index in 1..=3000 {
            let (own, witnessed) = (format!("a:1:{index}:0:0"), parse_record(&record));
            record = Progress::parse(&own)
                .unwrap()
                .record(&witnessed, &witnessed);
        }
        let ages = Vec::from_iter(parse_record(&record).iter().map(|it| 3001 - it.entry.index));
        assert_eq!((ages.len(), ages.last()), (ENTRIES_MAX, Some(&3000)));
        assert!(ages.windows(2).all(|it| it[1] <= 3 * it[0]), "{ages:?}");
    }
}
