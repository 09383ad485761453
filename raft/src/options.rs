//! Options with which a member starts, and the errors of a start.

use std::collections::{BTreeMap, HashSet};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use openraft::{Config, SnapshotPolicy};
use raftmq_proto::table;
use raftmq_tls::MemberTls;

use crate::types::Node;

/// A member of the group, as the configuration names it (one item of `dLegerPeers`).
#[derive(Debug, Clone, PartialEq, Eq, Hash, derive_more::Display)]
#[display("n{id}-{}", self.address())]
pub struct Peer {
    /// Member id: the number in `n0`, unique in the group for ever.
    pub id: u64,
    /// Host name or IP address, IPv6 with or without brackets.
    pub host: String,
    /// Port for Raft and forwarding.
    pub port: u16,
}

impl Peer {
    /// `host:port`, IPv6 addresses in brackets.
    pub fn address(&self) -> String {
        let host = self.host.trim_start_matches('[').trim_end_matches(']');
        if host.contains(':') {
            format!("[{host}]:{}", self.port)
        } else {
            format!("{host}:{}", self.port)
        }
    }

    /// The member as a membership names it.
    pub(crate) fn node(&self) -> (u64, Node) {
        (self.id, Node::new(self.address()))
    }
}

/// Options of one member of one group.
#[derive(Debug, Clone)]
pub struct GroupOptions {
    /// Group (RocketMQ: `dLegerGroup`, the broker name).
    pub group: String,
    /// This member (`dLegerSelfId`); must be in `peers`.
    pub self_id: u64,
    /// All members (`dLegerPeers`). They form the group at its first start; afterwards the
    /// membership in the log counts, and a difference between the two is logged.
    pub peers: Vec<Peer>,
    /// Where this member listens for the others.
    pub bind: SocketAddr,
    /// Mutual TLS with the others (`raftTlsMode`). Default: disabled.
    pub tls: MemberTls,
    /// Time between heartbeats of the leader. Default 60 ms.
    pub heartbeat: Duration,
    /// Shortest time without a leader before a member stands for election. Default 200 ms; more
    /// than `heartbeat`.
    pub election_min: Duration,
    /// Longest time without a leader before a member stands for election, and the length of the
    /// leader's lease: a new leader is found within about twice this time. Default 350 ms; more
    /// than `election_min`.
    pub election_max: Duration,
    /// Most entries that the proposer has under way at once. Default 4, at least 1.
    pub proposals_in_flight: usize,
    /// Most submissions in one entry. Default 1,024, at least 1.
    pub entry_submissions_max: usize,
    /// Most bytes in one entry; a larger submission gets an entry of its own. Later submissions
    /// wait for as long as a large entry takes. Default 512 KiB.
    pub entry_bytes_max: usize,
    /// The most that an entry is padded by, so that its flush can overlap the next one on a slow
    /// disk (`raftPaddingMaxPercent`). Default 0.
    pub padding_percent: usize,
    /// Submissions that may wait to be proposed (`raftQueueCountMax`). Default 10,000.
    pub queue_count_max: usize,
    /// Bytes of submissions that may wait to be proposed (`raftQueueBytesMax`). Default 64 MiB.
    pub queue_bytes_max: usize,
    /// Requests with entries under way to each follower. Default 4, at least 1; fewer than
    /// `proposals_in_flight` would delay entries over long distances.
    pub appends_in_flight: usize,
    /// Most client requests being forwarded at once, in each direction (`raftForwardMax`). Default
    /// 4,096. Long polls do not count.
    pub forward_max: usize,
    /// The same for long polls (`longPollsMax`). Default 250,000.
    pub held_max: usize,
    /// This member has to be added to its group by an operator before it takes part (`raftJoin`):
    /// without a log it neither forms a group nor votes. Default false.
    pub join: bool,
    /// Acknowledge, vote and form a group without waiting for absent members, although this member
    /// may have lost its vote or entries (`raftVoteDespiteLoss`). For an operator who accepts that
    /// acknowledged entries may be lost; default false.
    pub vote_despite_loss: bool,
    /// The highest feature level that this member allows its group (`raftFeatureLevelMax`). As long
    /// as it is the level of the previous version, the group can go back to that version. Default:
    /// the newest level this version knows.
    pub feature_level_max: u32,
    /// Bytes per second that this member fetches when it is seeded from another (`seedRateMax`);
    /// 0 is no limit. Default 100 MiB.
    pub seed_rate_max: u64,
    /// A member without a log, because it is new or lost its store, is seeded at once if another
    /// member's log has at least this many bytes; a shorter log is sent to it by the leader.
    /// Default 64 MiB.
    pub seed_from: u64,
    /// Bytes per second that are read to look for damage (`storeScrubRate`); 0 turns it off.
    /// Default 20 MiB.
    pub scrub_rate: u64,
    /// How long a flush may take before a leader hands over (`flushStallMax`). Default 5 s.
    pub flush_stall_max: Duration,
    /// Where this member runs (`regionId`). Default `DefaultRegion`.
    pub region: String,
    /// Sends are rejected while the standby is further behind (`standbyLagMax`). Default: never.
    pub standby_lag_max: Option<Duration>,
    /// While this file exists, requests from other regions are rejected. For trials on one host.
    pub cut_marker: Option<PathBuf>,
    /// Set while this member is fenced, during which [`Group::start`](crate::Group::start) waits.
    pub fenced: Arc<AtomicBool>,
}

impl GroupOptions {
    /// Options with the defaults named at each field.
    pub fn new(group: impl Into<String>, self_id: u64, peers: Vec<Peer>, bind: SocketAddr) -> Self {
        GroupOptions {
            group: group.into(),
            self_id,
            peers,
            bind,
            tls: MemberTls::default(),
            heartbeat: Duration::from_millis(60),
            election_min: Duration::from_millis(200),
            election_max: Duration::from_millis(350),
            proposals_in_flight: 4,
            padding_percent: 0,
            entry_submissions_max: 1024,
            entry_bytes_max: 512 * 1024,
            queue_count_max: 10_000,
            queue_bytes_max: 64 * 1024 * 1024,
            appends_in_flight: 4,
            forward_max: 4096,
            held_max: 250_000,
            join: false,
            vote_despite_loss: false,
            feature_level_max: table::FEATURE_LEVEL_NEWEST,
            seed_rate_max: 100 * 1024 * 1024,
            seed_from: 64 * 1024 * 1024,
            scrub_rate: 20 * 1024 * 1024,
            flush_stall_max: Duration::from_secs(5),
            region: "DefaultRegion".to_owned(),
            standby_lag_max: None,
            cut_marker: None,
            fenced: Arc::default(),
        }
    }

    /// Members with their addresses, as the first membership entry holds them.
    pub(crate) fn nodes(&self) -> BTreeMap<u64, Node> {
        self.peers.iter().map(Peer::node).collect()
    }

    /// Checks the options and makes openraft's configuration of them.
    pub(crate) fn validate(&self) -> Result<Config, StartError> {
        let wrong = |text: String| Err(StartError::Options(text));
        let mut ids = HashSet::new();
        let mut addresses = HashSet::new();
        for peer in &self.peers {
            if !ids.insert(peer.id) {
                return wrong(format!("dLegerPeers lists member n{} twice", peer.id));
            }
            if !addresses.insert(peer.address()) {
                return wrong(format!(
                    "dLegerPeers lists the address {} twice",
                    peer.address()
                ));
            }
        }
        if !ids.contains(&self.self_id) {
            let peers: Vec<String> = self.peers.iter().map(Peer::to_string).collect();
            return wrong(format!(
                "dLegerSelfId n{} is not in dLegerPeers {}",
                self.self_id,
                peers.join(";")
            ));
        }
        let positive = [
            ("proposals_in_flight", self.proposals_in_flight),
            ("entry_submissions_max", self.entry_submissions_max),
            ("entry_bytes_max", self.entry_bytes_max),
            ("queue_count_max", self.queue_count_max),
            ("queue_bytes_max", self.queue_bytes_max),
            ("appends_in_flight", self.appends_in_flight),
            ("forward_max", self.forward_max),
            ("held_max", self.held_max),
        ];
        if let Some((name, _)) = positive.iter().find(|(_, value)| *value == 0) {
            return wrong(format!("{name} must be at least 1"));
        }
        let ms = |d: Duration| u64::try_from(d.as_millis()).unwrap_or(u64::MAX);
        let config = Config {
            cluster_name: self.group.clone(),
            heartbeat_interval: ms(self.heartbeat),
            election_timeout_min: ms(self.election_min),
            election_timeout_max: ms(self.election_max),
            enable_pre_vote: Some(true),
            // A leader that restarts has forgotten its lease: it must be elected again.
            enable_leader_restore: Some(false),
            // A follower that has lost entries is sent them again. `recovery` keeps it from voting.
            allow_log_reversion: Some(true),
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            // The size of a request is limited by its bytes instead, see READ_BYTES_MAX.
            max_payload_entries: 4096,
            ..Config::default()
        };
        if config.heartbeat_interval < 5 {
            return wrong("heartbeat must be at least 5 ms".to_owned());
        }
        config
            .validate()
            .map_err(|error| StartError::Options(error.to_string()))
    }
}

/// Why a member could not start. Every text is one line.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The options contradict each other.
    #[error("{0}")]
    Options(String),
    /// The port for the other members is not available.
    #[error("cannot listen on {address} for the other members: {source}")]
    Bind {
        /// The address.
        address: SocketAddr,
        /// The operating system's error.
        source: io::Error,
    },
    /// The threads could not be created.
    #[error("cannot start the threads of the Raft core: {0}")]
    Threads(io::Error),
    /// The store does not open.
    #[error(transparent)]
    Open(#[from] raftmq_store::Error),
    /// What the store holds cannot be used.
    #[error("cannot resume from the store: {0}")]
    Store(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(peers: &[(u64, &str, u16)]) -> GroupOptions {
        let peers = peers
            .iter()
            .map(|(id, host, port)| Peer {
                id: *id,
                host: (*host).to_owned(),
                port: *port,
            })
            .collect();
        GroupOptions::new("g", 0, peers, "127.0.0.1:0".parse().unwrap())
    }

    #[test]
    fn addresses_of_both_families() {
        let peers = options(&[(0, "a-b.c", 1), (1, "::1", 2), (2, "[fe80::1]", 3)]).peers;
        let addresses: Vec<String> = peers.iter().map(Peer::address).collect();
        assert_eq!(addresses, ["a-b.c:1", "[::1]:2", "[fe80::1]:3"]);
        assert_eq!(peers[1].to_string(), "n1-[::1]:2");
    }

    /// Options that would make a member unsafe are refused, and the error names the key.
    #[test]
    fn contradictions_are_refused() {
        let text = |options: GroupOptions| options.validate().unwrap_err().to_string();
        assert!(options(&[(0, "a", 1), (1, "b", 1)]).validate().is_ok());
        assert!(text(options(&[(1, "a", 1)])).contains("dLegerSelfId n0 is not in dLegerPeers n1"));
        assert!(text(options(&[(0, "a", 1), (0, "b", 1)])).contains("n0 twice"));
        assert!(text(options(&[(0, "a", 1), (1, "a", 1)])).contains("a:1 twice"));
        let mut slow = options(&[(0, "a", 1)]);
        slow.heartbeat = slow.election_min;
        assert!(slow.validate().is_err());
        let mut none = options(&[(0, "a", 1)]);
        none.queue_count_max = 0;
        assert!(text(none).contains("queue_count_max"));
    }
}
