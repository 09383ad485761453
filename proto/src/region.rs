//! The formats of `RAFT_REGION_STATUS` and `RAFT_SWITCH_REGION`.

use serde::{Deserialize, Serialize};

/// Field of `RAFT_SWITCH_REGION`: the target region.
pub const REGION_FIELD: &str = "region";
/// Field of `RAFT_REGION_STATUS` that asks for each [`MemberRegion::client_address`].
pub const ADDRESSES_FIELD: &str = "addresses";
/// Field of `RAFT_SWITCH_REGION`: how long clients get to find the new members, and again to leave
/// the old ones.
pub const WAIT_FIELD: &str = "waitSeconds";
/// The Java client takes up to 30 s to learn an address, and 30 s more to send a heartbeat there.
pub const WAIT_SECONDS_DEFAULT: u64 = 65;
/// The longest wait.
pub const WAIT_SECONDS_MAX: u64 = 3600;

/// The regions of a broker group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GroupRegions {
    /// The broker group.
    pub broker_name: String,
    /// 0 until the first takeover, and higher after each.
    pub generation: u32,
    /// Empty if the broker group has one region.
    pub members: Vec<MemberRegion>,
    /// The switchover in progress.
    pub switchover: Option<Switchover>,
    /// `standbyLagMax`, if it is set.
    pub lag_max_ms: Option<u64>,
    /// Whether that limit applies: the standby has caught up since the last takeover.
    pub is_lag_limited: bool,
    /// Whether `raftTlsMode` is `enforcing`.
    pub is_raft_secured: bool,
}

/// One member's region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MemberRegion {
    /// The member.
    pub id: u64,
    /// Its `regionId`.
    pub region: String,
    /// Whether it votes.
    pub is_voter: bool,
    /// Whether its region has no voter.
    pub is_standby: bool,
    /// How much of the log a standby member may lack. It grows without contact.
    pub lag_ms: Option<u64>,
    /// The same in bytes.
    pub lag_bytes: Option<u64>,
    /// How far a standby member's clock is ahead of group time, if it is wrong.
    pub wrong_clock_ms: Option<i64>,
    /// With [`ADDRESSES_FIELD`], the address for clients of a standby member that has responded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_address: Option<String>,
}

/// A switchover in progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Switchover {
    /// Its target.
    pub region: String,
    /// What the leader is doing or waiting for.
    pub progress: String,
}
