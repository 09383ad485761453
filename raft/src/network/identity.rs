//! Which member may speak to which: the check behind every request between members.
//!
//! A wrong address, a store copied from another group or a member started twice would otherwise
//! show as lost votes and vanished entries. Here each is refused with a sentence that names both
//! sides; the receiver logs it and sends it back, so both logs have it.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use raftmq_store::CommitLog;
use tonic::Status;

use crate::generation::Lineage;
use crate::options::GroupOptions;
use crate::pb;

/// Version of the messages in `raft.proto` and of the entry layout they carry.
pub(crate) const FORMAT: u32 = 1;
/// The member ID under which all tools appear.
pub(crate) const OUTSIDER: u64 = u64::MAX;

/// The same complaint is logged once in this time.
const REPEAT_AFTER: Duration = Duration::from_secs(10);
/// Different complaints that are logged in this time.
const COMPLAINTS_MAX: usize = 64;
/// Member ids remembered; far more than a group has.
const PEERS_MAX: usize = 64;
/// Former processes remembered for each member.
const FORMER_MAX: usize = 8;
/// How long after the first request of a new process the last ones of the old process may still be
/// read.
const LATE: Duration = Duration::from_secs(1);
/// How long a member id stays contested after two processes were heard with it.
const CONTEST: Duration = Duration::from_secs(10);
/// How long generations may differ before an operator has to act. Members join one by one.
const JOIN_WITHIN: Duration = Duration::from_secs(30);
/// The end of a rejection during that time.
pub(super) const SEPARATED: &str = "a takeover separates them";

/// This member, as its peers know it.
pub(crate) struct Identity {
    group: String,
    id: u64,
    process: u64,
    /// `None` before this member's store is open.
    log: Option<CommitLog>,
    genesis: OnceLock<u32>,
    pub(crate) lineage: Lineage,
    /// Empty unless a trial may cut the link between regions.
    region: String,
    cut_marker: Option<PathBuf>,
    peers: Mutex<HashMap<u64, PeerProcess>>,
    complaints: Mutex<HashMap<String, Instant>>,
    /// The first and the last of the current series of requests from other generations.
    separated: Mutex<Option<(Instant, Instant)>>,
    /// The last member that was rejected for its log's ID, and when.
    other_log: Mutex<Option<(u64, Instant)>>,
}

/// The processes that spoke for one member id.
struct PeerProcess {
    current: Process,
    /// Earlier processes, each with the time at which another one took over from it.
    former: Vec<(Process, Instant)>,
    /// Set when two processes send requests in turns: those of both are refused until this time.
    contested_until: Option<Instant>,
}

#[derive(Clone, Copy)]
struct Process {
    number: u64,
    remote: Option<SocketAddr>,
    heard: Instant,
}

impl Identity {
    pub(crate) fn new(group: String, id: u64, log: Option<CommitLog>) -> Self {
        Identity {
            group,
            id,
            process: raftmq_proto::random::random(),
            log,
            genesis: OnceLock::new(),
            lineage: Lineage::default(),
            region: String::new(),
            cut_marker: None,
            peers: Mutex::default(),
            complaints: Mutex::default(),
            separated: Mutex::default(),
            other_log: Mutex::default(),
        }
    }

    pub(crate) fn in_generation(self, lineage: Lineage) -> Self {
        Identity { lineage, ..self }
    }

    pub(crate) fn in_region(self, options: &GroupOptions) -> Self {
        // A tool does not know of the trial, but has to be on one side of it.
        let is_named = options.cut_marker.is_some() || self.id == OUTSIDER;
        Identity {
            region: if is_named {
                options.region.clone()
            } else {
                String::new()
            },
            cut_marker: options.cut_marker.clone(),
            ..self
        }
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// The hello for a request to member `to`.
    pub(crate) fn hello(&self, to: u64) -> pb::Hello {
        pb::Hello {
            group: self.group.clone(),
            from: self.id,
            to,
            format: FORMAT,
            process: self.process,
            genesis: self.genesis(),
            witnessed: None,
            generation: self.lineage.number(),
            lineage: self.lineage.id(),
            any_generation: self.lineage.is_open(),
            region: self.region.clone(),
            log_id: self.lineage.log_id(),
            segment_bytes: self.segment_bytes(),
        }
    }

    fn segment_bytes(&self) -> u64 {
        self.log.as_ref().map_or(0, |it| it.options().segment_bytes)
    }

    /// Rejects a request from a region to which a trial has cut the link.
    pub(crate) fn require_link(&self, region: &str) -> Result<(), Status> {
        match &self.cut_marker {
            Some(marker) if !region.is_empty() && self.region != region && marker.exists() => {
                Err(Status::unavailable("the regions are partitioned"))
            }
            _ => Ok(()),
        }
    }

    /// Rejects a request from another generation, or from another log with the same first entry.
    /// Records of takeovers pass without this check, so that they fence such a member.
    pub(crate) fn require_generation(&self, hello: &pb::Hello) -> Result<(), Status> {
        if !self.lineage.admits(hello) {
            return Err(self.reject_generation(hello, Instant::now()));
        }
        if hello.log_id == 0 || [0, hello.log_id].contains(&self.lineage.log_id()) {
            return Ok(());
        }
        *self.other_log.lock() = Some((hello.from, Instant::now()));
        let complaint = format!(
            "the logs of member {} and of member {} have different IDs: one of them belongs to a \
             group that was installed again with empty stores. If a standby has the original log, \
             stop the new members and take over with the standby",
            hello.from, self.id
        );
        if self.should_log(&complaint) {
            tracing::error!(group = %self.group, member = self.id, "rejected: {complaint}");
        }
        Err(Status::failed_precondition(complaint))
    }

    /// A member that keeps calling with a log of another ID.
    pub(crate) fn member_with_other_log(&self) -> Option<u64> {
        let (member, heard) = (*self.other_log.lock())?;
        (heard.elapsed() < JOIN_WITHIN).then_some(member)
    }

    fn reject_generation(&self, hello: &pb::Hello, now: Instant) -> Status {
        let mut complaint = format!(
            "member {} is in generation {} and member {} in generation {}: {SEPARATED}",
            hello.from,
            hello.generation,
            self.id,
            self.lineage.number()
        );
        let mut separated = self.separated.lock();
        let series = separated.filter(|(_, last)| now.duration_since(*last) < JOIN_WITHIN);
        let first = series.map_or(now, |(first, _)| first);
        *separated = Some((first, now));
        drop(separated);
        if now.duration_since(first) >= JOIN_WITHIN {
            complaint += ". Repeat the takeover, or salvage the member that it left behind";
            if self.should_log(&complaint) {
                tracing::warn!(group = %self.group, member = self.id, "rejected: {complaint}");
            }
        }
        Status::failed_precondition(complaint)
    }

    /// CRC of the first entry of the log. It never changes once it is there.
    fn genesis(&self) -> Option<u32> {
        if let Some(crc) = self.genesis.get() {
            return Some(*crc);
        }
        let crc = self.log.as_ref()?.genesis()?;
        Some(*self.genesis.get_or_init(|| crc))
    }

    /// Refuses a request that is not meant for this member, and says why in the log.
    pub(crate) fn check(
        &self,
        hello: Option<&pb::Hello>,
        remote: Option<SocketAddr>,
    ) -> Result<(), Status> {
        let Some(hello) = hello else {
            return Err(Status::invalid_argument(
                "the request does not identify its sender",
            ));
        };
        self.require_link(&hello.region)?;
        match self.complaint(hello, remote) {
            None => Ok(()),
            Some(complaint) => {
                if self.should_log(&complaint) {
                    tracing::error!(group = %self.group, member = self.id, "rejected: {complaint}");
                }
                Err(Status::failed_precondition(complaint))
            }
        }
    }

    fn complaint(&self, hello: &pb::Hello, remote: Option<SocketAddr>) -> Option<String> {
        let (id, group) = (self.id, &self.group);
        let from = hello.from;
        // Without the port, which changes with every connection.
        let at = show(remote);
        if hello.format != FORMAT {
            return Some(format!(
                "member {from} at {at} uses format {} of the group protocol, but member {id} uses \
                 {FORMAT}",
                hello.format
            ));
        }
        if hello.group != *group {
            return Some(format!(
                "member {from} of group {:?} at {at} sent a request to member {id} of group \
                 {group:?}: an address in its dLegerPeers belongs to another group",
                hello.group
            ));
        }
        if from == id {
            let whose = if hello.process == self.process {
                "the request is its own: another member's address in its dLegerPeers points to \
                 itself"
            } else {
                "two processes have the same dLegerSelfId"
            };
            return Some(format!(
                "member {id} got a request from member {from} at {at}: {whose}"
            ));
        }
        if hello.to != id {
            return Some(format!(
                "member {from} at {at} sent a request for member {} to member {id}: the address of \
                 one of them in its dLegerPeers is wrong, or one process has the dLegerSelfId of \
                 another",
                hello.to
            ));
        }
        if let (Some(theirs), Some(ours)) = (hello.genesis, self.genesis())
            && theirs != ours
        {
            return Some(format!(
                "the logs of member {from} at {at} and of member {id} have different first entries \
                 ({theirs:08x}, {ours:08x}): one of them has the store of another group, or they \
                 were first started with different dLegerPeers"
            ));
        }
        // Such logs agree until the smaller segment is full. Then every follower would fail.
        if let (theirs @ 1.., ours @ 1..) = (hello.segment_bytes, self.segment_bytes())
            && theirs != ours
        {
            return Some(format!(
                "member {from} at {at} has mappedFileSizeCommitLog={theirs}, but member {id} has \
                 {ours}: give the new member the group's value and an empty store"
            ));
        }
        self.detect_duplicate_id(hello, remote, Instant::now())
    }

    /// Notices that two processes have the same member id: after a restart the old process never
    /// sends again, so if it does, there are two. The requests of both are refused then, as this
    /// member cannot tell which of them has the vote and the log that belong to the id.
    fn detect_duplicate_id(
        &self,
        hello: &pb::Hello,
        remote: Option<SocketAddr>,
        now: Instant,
    ) -> Option<String> {
        let mut peers = self.peers.lock();
        // A group has few members; requests with unknown ids must not grow the map.
        if peers.len() >= PEERS_MAX && !peers.contains_key(&hello.from) {
            return None;
        }
        let process = Process {
            number: hello.process,
            remote,
            heard: now,
        };
        let peer = peers.entry(hello.from).or_insert_with(|| PeerProcess {
            current: process,
            former: Vec::new(),
            contested_until: None,
        });
        let former = peer
            .former
            .iter()
            .position(|(p, _)| p.number == process.number);
        match former {
            _ if peer.current.number == process.number => peer.current = process,
            None => {
                if peer.former.len() == FORMER_MAX {
                    peer.former.remove(0);
                }
                peer.former.push((peer.current, now));
                peer.current = process;
            }
            // The last requests of the old process may be read after the first ones of the new
            // process.
            Some(at) if now.duration_since(peer.former[at].1) < LATE => {}
            Some(_) if now.duration_since(peer.current.heard) < CONTEST => {
                peer.contested_until = Some(now + CONTEST);
            }
            Some(at) => {
                peer.former.remove(at);
                peer.current = process;
            }
        }
        if peer.contested_until.is_none_or(|until| until <= now) {
            peer.contested_until = None;
            return None;
        }
        let other = peer
            .former
            .last()
            .map_or_else(String::new, |(p, _)| show(p.remote));
        Some(format!(
            "two processes claim to be member {}, one at {}, one at {other}: every member needs its \
             own dLegerSelfId",
            hello.from,
            show(peer.current.remote),
        ))
    }

    /// True when a complaint has not been logged lately.
    pub(crate) fn should_log(&self, complaint: &str) -> bool {
        let mut said = self.complaints.lock();
        let now = Instant::now();
        said.retain(|_, at| now.duration_since(*at) < REPEAT_AFTER);
        if said.contains_key(complaint) {
            return false;
        }
        let is_logged = said.len() < COMPLAINTS_MAX;
        if is_logged {
            said.insert(complaint.to_owned(), now);
        }
        is_logged
    }
}

fn show(remote: Option<SocketAddr>) -> String {
    remote.map_or_else(|| "an unknown address".to_owned(), |a| a.ip().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello(from: u64, to: u64, process: u64) -> pb::Hello {
        pb::Hello {
            group: "g".to_owned(),
            from,
            to,
            format: FORMAT,
            process,
            ..pb::Hello::default()
        }
    }

    fn identity() -> Identity {
        Identity::new("g".to_owned(), 1, Some(crate::test_log()))
    }

    /// Each thing that does not fit is refused with both sides named.
    #[test]
    fn refuses_what_is_not_meant_for_it() {
        let me = identity();
        let remote = Some("10.0.0.7:4000".parse().unwrap());
        assert!(me.check(Some(&hello(0, 1, 7)), remote).is_ok());
        assert!(me.check(None, remote).is_err());
        let refused = |hello: pb::Hello| {
            me.check(Some(&hello), remote)
                .unwrap_err()
                .message()
                .to_owned()
        };
        let other_group = refused(pb::Hello {
            group: "other".to_owned(),
            ..hello(0, 1, 7)
        });
        assert!(other_group.contains("\"other\"") && other_group.contains("10.0.0.7"));
        assert!(
            refused(pb::Hello {
                format: 9,
                ..hello(0, 1, 7)
            })
            .contains("format 9")
        );
        let other_segments = refused(pb::Hello {
            segment_bytes: me.hello(0).segment_bytes * 2,
            ..hello(0, 1, 7)
        });
        assert!(other_segments.contains("=2097152, but member 1 has 1048576"));
        assert!(refused(hello(0, 2, 7)).contains("a request for member 2 to member 1"));
        assert!(refused(hello(1, 1, 7)).contains("two processes have the same dLegerSelfId"));
        assert!(refused(me.hello(1)).contains("the request is its own"));
    }

    #[test]
    fn another_generation_needs_an_operator_only_if_it_lasts() {
        let (me, start) = (identity(), Instant::now());
        let is_quiet = |second| {
            let at = start + Duration::from_secs(second);
            let rejection = me.reject_generation(&hello(0, 1, 7), at);
            rejection.message().ends_with(SEPARATED)
        };
        assert_eq!([0, 20, 40, 100].map(is_quiet), [true, true, false, true]);
    }

    /// A restart is silent; two processes that speak in turns are both refused until one is quiet.
    #[test]
    fn notices_two_processes_with_one_id() {
        let me = identity();
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        assert_eq!(me.detect_duplicate_id(&hello(0, 1, 100), None, at(0)), None);
        assert_eq!(
            me.detect_duplicate_id(&hello(0, 1, 200), None, at(100)),
            None,
            "restart"
        );
        assert_eq!(
            me.detect_duplicate_id(&hello(0, 1, 100), None, at(200)),
            None,
            "last words"
        );
        assert_eq!(
            me.detect_duplicate_id(&hello(0, 1, 200), None, at(1_900)),
            None
        );
        assert!(
            me.detect_duplicate_id(&hello(0, 1, 100), None, at(2_000))
                .is_some()
        );
        assert!(
            me.detect_duplicate_id(&hello(0, 1, 200), None, at(2_100))
                .is_some()
        );
        assert_eq!(
            me.detect_duplicate_id(&hello(2, 1, 300), None, at(2_100)),
            None,
            "others are heard"
        );
        assert_eq!(
            me.detect_duplicate_id(&hello(0, 1, 200), None, at(12_200)),
            None,
            "the other one is gone"
        );
        assert_eq!(
            me.detect_duplicate_id(&hello(0, 1, 100), None, at(30_000)),
            None,
            "now this one is"
        );
    }
}
