//! Takeover: a standby region continues the log without a quorum of the voters.
//!
//! A higher term alone would be unsafe: the old voters would adopt it, elect one of their own, and
//! overwrite the new log. So a takeover begins a *generation*, the upper 32 bits of the term, and
//! members of different generations exchange nothing but the records of this module.
//!
//! ```text
//!   tool ─ prepare ─▶ the region's members promise the round, restart, and halt before their core
//!   tool ─ found ───▶ the one with the best log appends a membership entry in the new generation
//!   that member ─ record ─▶ every other one joins if its log fits, and is fenced if not
//! ```
//!
//! Invariants:
//! 1. A member changes its generation only while its Raft core is not running.
//! 2. In a generation, only a member that has its first entry campaigns or gets a vote.
//! 3. A member joins only if the new log has all that it knows as committed. Otherwise it keeps its
//!    store, and neither votes nor serves.

mod files;
mod lineage;
mod log_id;
mod plan;
mod rules;
mod tail;
mod tool;
mod transition;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::join_all;
use raftmq_store::{Result, Store};
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, sleep};
use tonic::Status;

use crate::encoding::to_membership;
use crate::lease::Lease;
use crate::network::{Network, RepairSource};
use crate::options::GroupOptions;
use crate::pb::{self, generation_request::Action};
use crate::regions::Regions;
use crate::vote_keeper::VoteKeeper;
use crate::voter_state::VoterState;
pub use files::Fence;
pub(crate) use files::{lineage, lineage_at};
pub(crate) use lineage::Lineage;
pub use plan::{TakeoverError, TakeoverPlan};
pub(crate) use rules::floor;
pub use rules::generation_of;
use tail::Tail;
pub use tool::Takeover;

/// How often a member of a group with regions compares generations with the others.
const EXCHANGE_PERIOD: Duration = Duration::from_secs(1);

/// One member's part in takeovers.
pub(crate) struct Generations {
    options: GroupOptions,
    store: Store,
    vote: Arc<VoteKeeper>,
    network: Network,
    repair_source: Arc<RepairSource>,
    state: Mutex<State>,
    changed: Notify,
    /// Set once the Raft core runs.
    running: OnceLock<(Lease, std::sync::Weak<Regions>)>,
}

struct State {
    standing: pb::Standing,
    /// A later generation that concerns this member.
    later: Option<pb::Generation>,
    /// The Raft core has not been released yet.
    is_starting: bool,
    /// Read while the core is held back.
    tail: Option<Arc<Tail>>,
    halted_since: Instant,
}

impl Generations {
    pub(crate) fn new(
        options: GroupOptions,
        store: Store,
        vote: Arc<VoteKeeper>,
        network: Network,
        repair_source: Arc<RepairSource>,
    ) -> Result<Generations> {
        let state = State {
            standing: files::load(&store.generation)?.unwrap_or_default(),
            later: files::load(&store.fence)?,
            is_starting: true,
            tail: None,
            halted_since: Instant::now(),
        };
        Ok(Generations {
            options,
            store,
            vote,
            network,
            repair_source,
            state: Mutex::new(state),
            changed: Notify::new(),
            running: OnceLock::new(),
        })
    }

    fn lineage(&self) -> &Lineage {
        &self.network.identity.lineage
    }

    /// Keeps comparing generations with the other members, once the group has regions.
    pub(crate) async fn run(self: Arc<Self>, lease: Lease, regions: std::sync::Weak<Regions>) {
        drop(self.running.set((lease, regions)));
        let mut layout = self.network.links.layout.subscribe();
        let has_record = self.lineage().record().is_some();
        let has_regions = layout.wait_for(|it| has_record || it.has_regions());
        if has_regions.await.is_err() {
            return;
        }
        // A failed write poisons the store, which stops this member.
        while self.exchange().await.is_ok() {
            sleep(EXCHANGE_PERIOD).await;
        }
    }

    async fn exchange(&self) -> Result<()> {
        let others = self.network.links.others().into_iter();
        let exchanges = others.map(async |id| {
            let request = pb::GenerationRequest {
                hello: Some(self.network.identity.hello(id)),
                record: self.lineage().record(),
                action: None,
            };
            let reply = self.network.generation(id, request).await;
            match reply.and_then(|reply| reply.record) {
                Some(record) => self.hear(record).await,
                None => Ok(()),
            }
        });
        join_all(exchanges).await.into_iter().collect()
    }

    /// Serves another member or a tool. `hears` is the leader whose heartbeats arrive.
    pub(crate) async fn respond(
        &self,
        request: pb::GenerationRequest,
        hears: Option<u64>,
    ) -> std::result::Result<pb::GenerationReply, Status> {
        let failed = |error: raftmq_store::Error| Status::internal(error.to_string());
        if let Some(record) = request.record {
            self.hear(record).await.map_err(failed)?;
        }
        let reply = match request.action {
            None => Ok(pb::GenerationReply::default()),
            Some(Action::Inspect(_)) => self.report(hears).await,
            Some(Action::Prepare(promise)) => {
                self.prepare(promise).await.map_err(failed)?;
                self.report(hears).await
            }
            Some(Action::Found(order)) => {
                self.found(order).await.map_err(failed)?;
                self.report(hears).await
            }
        };
        let record = self.lineage().record();
        Ok(pb::GenerationReply { record, ..reply? })
    }

    async fn report(&self, hears: Option<u64>) -> std::result::Result<pb::GenerationReply, Status> {
        let log = self.store.log.clone();
        let stored = crate::blocking::spawn_blocking(move || crate::clock::last_store_time(&log));
        let last_store_ms = stored
            .await
            .map_err(|it| Status::internal(it.to_string()))?;
        let (state, lineage) = (self.state.lock().await, self.lineage());
        let raft = self.network.raft.get();
        let survey = self.repair_source.survey(VoterState::Full, raft);
        let (lease, regions) = self.running.get().cloned().unzip();
        let lag = regions.and_then(|it| it.upgrade()?.own_lag());
        let lag_ms = lag.and_then(|lag| u64::try_from(lag.as_millis()).ok());
        let fenced_by = state.fence(lineage).map_or(0, |later| later.number);
        let established = lineage.is_established().then(|| lineage.number());
        let mut reply = pb::GenerationReply {
            record: None,
            generation: lineage.number(),
            established: fenced_by.max(established.unwrap_or(0)),
            fenced_by,
            promise: state.standing.promise,
            is_halted: false,
            is_running: lease.is_some(),
            leads: lease.is_some_and(|lease| lease.holds()) && self.has_committed(survey.term),
            hears,
            region: self.options.region.clone(),
            last: survey.last,
            committed: survey.committed,
            ends: Vec::new(),
            membership: survey.newest_membership,
            membership_at: survey.newest_membership_at,
            last_store_ms,
            lag_ms,
            group_ms: None,
            skew_ms: 0,
            abstains: false,
        };
        if let Some(tail) = &state.tail {
            reply.is_halted = state.standing.halts;
            reply.committed = tail.committed.map(pb::LogId::from);
            reply.ends.clone_from(&tail.ends);
            reply.membership = tail.membership.as_ref().map(|(_, it)| to_membership(it));
            reply.membership_at = tail.membership.as_ref().map(|(at, _)| (*at).into());
        }
        Ok(reply)
    }

    fn has_committed(&self, term: u64) -> bool {
        self.store.state.applied().is_some_and(|id| id.term == term)
    }
}

impl State {
    /// The later generation that keeps this member out of its own.
    fn fence(&self, lineage: &Lineage) -> Option<&pb::Generation> {
        let later = self.later.as_ref();
        later.filter(|later| later.established && later.number > lineage.number())
    }
}
