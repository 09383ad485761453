//! A standby region: learners in a region without voters, which follow the same log.
//!
//! The membership records each member's region, from the moment that there are two. Until then the
//! task here sleeps. Taking over from a lost region is in [`crate::generation`].
//!
//! Invariant: no send, election or trim waits for a standby member or is caused by one, unless
//! `standbyLagMax` is set.

mod lag;
mod layout;
mod monitor;
mod order;
mod steps;
mod switchover;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::clock::is_wrong;
use crate::members::Members;
use crate::proposer::{ProposeError, ProposerHandle};
use crate::quorum_state::QuorumState;
use crate::role::{Role, RoleState};
use lag::Lags;
pub(crate) use layout::Layout;
pub(crate) use order::Order;
pub use switchover::SwitchError;

/// A group's regions, as one member sees them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegionStatus {
    /// 0 until the first takeover, and higher after each.
    pub generation: u32,
    /// Empty if the group has only one region.
    pub members: Vec<RegionMember>,
    /// The target of the switchover in progress, and on the leader what it is doing.
    pub switchover: Option<(String, String)>,
    /// `standbyLagMax`.
    pub lag_max: Option<Duration>,
    /// Whether that is set and applies.
    pub is_lag_limited: bool,
    /// Whether members accept only mutual TLS.
    pub is_secured: bool,
}

/// One member in a [`RegionStatus`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegionMember {
    /// Its ID.
    pub id: u64,
    /// Its `regionId`.
    pub region: String,
    /// Whether it votes.
    pub is_voter: bool,
    /// Whether its region has no voter.
    pub is_standby: bool,
    /// How much of the log a standby member may lack. A standby member knows only its own.
    pub lag: Option<Duration>,
    /// The same in bytes, if it has responded.
    pub lag_bytes: Option<u64>,
    /// How far a standby member's clock is ahead of group time, if it is wrong.
    pub wrong_clock_ms: Option<i64>,
}

/// What `standbyLagMax` allows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Limit {
    Off,
    /// Sends are accepted for the limit's length after this time.
    From(Option<Instant>),
}

/// See the module's description.
pub(crate) struct Regions {
    members: Arc<Members>,
    proposer: ProposerHandle,
    quorum_state: watch::Receiver<QuorumState>,
    lags: Mutex<Lags>,
    /// With the leadership for which it was computed.
    limit: Mutex<(Option<u64>, Limit)>,
    /// What the switchover is doing, on the leader.
    progress: Mutex<String>,
    /// Held while the order changes, so that the end of one switchover cannot delete the next.
    ordering: tokio::sync::Mutex<()>,
    /// Whether clients are to be routed to this member.
    pub(crate) is_listed: watch::Sender<bool>,
    pub(crate) is_switching: watch::Sender<bool>,
    /// How far each learner's clock was ahead of group time at its last response, in ms.
    skews: Mutex<BTreeMap<u64, i64>>,
}

impl Regions {
    pub(crate) fn new(
        members: Arc<Members>,
        proposer: ProposerHandle,
        quorum_state: watch::Receiver<QuorumState>,
    ) -> Regions {
        let regions = Regions {
            members,
            proposer,
            quorum_state,
            lags: Mutex::new(Lags::new(Instant::now())),
            limit: Mutex::new((None, Limit::Off)),
            progress: Mutex::default(),
            ordering: tokio::sync::Mutex::default(),
            is_listed: watch::Sender::new(false),
            is_switching: watch::Sender::new(false),
            skews: Mutex::default(),
        };
        regions.publish(&regions.layout());
        regions
    }

    /// Runs as long as the Raft core.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut layouts = self.members.network.links.layout.subscribe();
        loop {
            let layout = layouts.borrow_and_update().clone();
            self.publish(&layout);
            if layout.has_regions() {
                break;
            }
            if layouts.changed().await.is_err() {
                return;
            }
        }
        tokio::select! {
            () = self.monitor() => {}
            () = self.keep_switching() => {}
            () = self.keep_recording() => {}
        }
    }

    fn layout(&self) -> Arc<Layout> {
        self.members.network.links.layout()
    }

    fn self_id(&self) -> u64 {
        self.members.options.self_id
    }

    fn generation(&self) -> u32 {
        self.members.network.identity.lineage.number()
    }

    /// The term in which this member serves as the leader.
    fn leadership(&self) -> Option<u64> {
        let role = self.members.transfer.role.borrow();
        role.serving.then_some(role.term)
    }

    fn order(&self) -> Option<Order> {
        Order::of(&self.members.store.state)
    }

    fn publish(&self, layout: &Layout) {
        let own = self.self_id();
        // A new member learns whether it is a standby from the entry that adds it.
        let is_known = layout.regions.contains_key(&own) || !self.members.options.join;
        let is_listed = is_known && self.serves_clients(layout, own);
        let is_switching = layout.has_regions() && self.order().is_some();
        for (sender, value) in [
            (&self.is_listed, is_listed),
            (&self.is_switching, is_switching),
        ] {
            sender.send_if_modified(|known| std::mem::replace(known, value) != value);
        }
    }

    fn serves_clients(&self, layout: &Layout, id: u64) -> bool {
        !layout.is_standby(id) || self.order().is_some()
    }

    /// The other members that may have clients.
    pub(crate) fn others_with_clients(&self) -> Vec<u64> {
        let (layout, mut others) = (self.layout(), self.members.network.links.others());
        others.retain(|id| self.serves_clients(&layout, *id));
        others
    }

    /// Whether this member is a standby outside a switchover, during which both regions have clients.
    pub(crate) fn is_idle_standby(&self) -> bool {
        !self.serves_clients(&self.layout(), self.self_id())
    }

    /// A learner's skew, if it is enough to matter once that member votes.
    fn wrong_clock_ms(&self, id: u64) -> Option<i64> {
        let skew = self.skews.lock().get(&id).copied();
        skew.filter(|skew| is_wrong(*skew))
    }

    /// Fails while the standby is further behind than `limit`.
    pub(crate) fn admit_send(&self, limit: Duration) -> Result<(), ProposeError> {
        // A new leader queues sends before it serves.
        let Role {
            state: RoleState::Leader,
            term,
            ..
        } = *self.members.transfer.role.borrow()
        else {
            // The proposer would admit the send unchecked if this member were elected meanwhile.
            self.proposer.accepts()?;
            return Err(ProposeError::NotLeader { leader: None });
        };
        let known = *self.limit.lock();
        let current = match known {
            (known_in, limit) if known_in == Some(term) => limit,
            _ => self.current_limit(),
        };
        let Limit::From(synced_at) = current else {
            return Ok(());
        };
        if synced_at.is_some_and(|at| at.elapsed() <= limit) {
            return Ok(());
        }
        let limit_ms = u64::try_from(limit.as_millis()).unwrap_or(u64::MAX);
        Err(ProposeError::StandbyBehind { limit_ms })
    }

    /// This standby member's lag, if it has been complete since its start. The age of the process,
    /// which [`status`](Self::status) reports otherwise, would understate what a takeover loses.
    pub(crate) fn own_lag(&self) -> Option<Duration> {
        let own = Some(self.self_id()).filter(|id| self.layout().is_standby(*id))?;
        Some(self.lags.lock().synced_at(own)?.elapsed())
    }

    pub(crate) fn status(&self) -> RegionStatus {
        let (layout, own, now) = (self.layout(), self.self_id(), Instant::now());
        let lags = self.lags.lock();
        let member = |(id, region): (&u64, &String)| {
            let is_standby = layout.is_standby(*id);
            let is_known = is_standby && (*id == own || !layout.is_standby(own));
            RegionMember {
                id: *id,
                region: region.clone(),
                is_voter: layout.voters.contains(id),
                is_standby,
                lag: is_known.then(|| lags.lag(*id, now)),
                lag_bytes: lags.lag_bytes(*id).filter(|_| is_known),
                wrong_clock_ms: self.wrong_clock_ms(*id).filter(|_| is_known),
            }
        };
        let members = layout.regions.iter().filter(|_| layout.has_regions());
        let order = self.order().filter(|_| layout.has_regions());
        RegionStatus {
            generation: self.generation(),
            members: members.map(member).collect(),
            switchover: order.map(|order| (order.target, self.progress.lock().clone())),
            lag_max: self.members.options.standby_lag_max,
            is_lag_limited: self.limit.lock().1 != Limit::Off,
            is_secured: self.members.options.tls.mode() == raftmq_tls::MemberMode::Enforcing,
        }
    }
}
