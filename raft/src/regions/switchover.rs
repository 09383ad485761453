//! What the leader does about regions: it carries out a switchover, and keeps their records.
//!
//! A switchover consists of ordinary changes of voters and a leadership transfer, so Raft's own
//! safety covers it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use openraft::ChangeMembers;
use raftmq_proto::command::Op;
use tokio::time::{Instant, sleep};

use super::order::{Order, caught_up_in, write_caught_up};
use super::steps::{self, Step};
use super::{Layout, Regions};
use crate::members::{MemberError, names};
use crate::proposer::{ProposeError, Submission};

const STEP_PAUSE: Duration = Duration::from_millis(50);
/// The pause after a step that failed. A failed transfer has held sends for a moment.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const RECORD_PERIOD: Duration = Duration::from_secs(1);
/// A standby with less lag than this has caught up.
const CAUGHT_UP: Duration = Duration::from_millis(1500);

/// Why a switchover was not ordered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SwitchError {
    /// The group has one region.
    #[error("the broker group has no standby: add a member with another regionId first")]
    NoRegions,
    /// No member is in the target region.
    #[error("no member is in region '{region}'; the broker group's regions are {known}")]
    Unknown {
        /// The target.
        region: String,
        /// The group's regions.
        known: String,
    },
    /// Group time would jump.
    #[error(
        "the clocks of {members} differ from group time by about {seconds} s, so a switchover would \
         deliver timers and expire messages at the wrong time; correct the clocks first"
    )]
    Clocks {
        /// At least half of the target region.
        members: String,
        /// The skew of one of them.
        seconds: i64,
    },
    /// The order was not replicated.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

/// Since when an order has been waiting for clients, in one leadership and before one step.
type Timer = Option<((u64, Order, bool), Instant)>;

impl Regions {
    /// Orders a switchover, in place of any that is in progress.
    pub(crate) async fn switch(&self, target: &str, wait: Duration) -> Result<(), SwitchError> {
        let _one_at_a_time = self.ordering.lock().await;
        let term = self.leadership();
        let term = term.ok_or(ProposeError::NotLeader { leader: None })?;
        let layout = self.layout();
        if !layout.has_regions() {
            return Err(SwitchError::NoRegions);
        }
        let members = layout.members_in(target);
        if members.is_empty() {
            let known = BTreeSet::from_iter(layout.regions.values().map(String::as_str));
            return Err(SwitchError::Unknown {
                region: target.chars().take(255).collect(),
                known: Vec::from_iter(known).join(", "),
            });
        }
        if layout.voters.is_subset(&members) && self.order().is_none() {
            return Ok(());
        }
        let wrong = members
            .iter()
            .filter_map(|id| Some((*id, self.wrong_clock_ms(*id)?)));
        let wrong = Vec::from_iter(wrong);
        if let Some((_, skew_ms)) = wrong.get((members.len() - 1) / 2) {
            return Err(SwitchError::Clocks {
                members: names(wrong.iter().map(|(id, _)| *id)),
                seconds: skew_ms / 1000,
            });
        }
        let target = target.to_owned();
        let order = Order::write(Some(&Order { target, wait }), self.generation());
        Ok(self.propose(term, order).await?)
    }

    async fn propose(&self, term: u64, ops: Vec<Op>) -> Result<(), ProposeError> {
        let submission = Submission::OpsInTerm(term, ops);
        self.proposer.propose(submission).await.map(drop)
    }

    pub(super) async fn keep_switching(&self) {
        let mut timer = None;
        loop {
            sleep(STEP_PAUSE).await;
            let Some((term, order)) = self.leadership().zip(self.order()) else {
                self.progress.lock().clear();
                timer = None;
                continue;
            };
            if let Err(why) = self.step(term, order, &mut timer).await {
                self.report(why);
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    async fn step(&self, term: u64, order: Order, timer: &mut Timer) -> Result<(), String> {
        if self
            .cancel_overruled(term)
            .await
            .map_err(|it| it.to_string())?
        {
            return Ok(());
        }
        // Only one of the new voters can finish it, so leadership must not be moved away from them.
        if self.members.membership().get_joint_config().len() > 1 {
            self.report("waiting for an earlier change of voters to finish".to_owned());
            return Ok(());
        }
        let layout = self.layout();
        let obstacles = self.obstacles(&layout, &order.target).await;
        let ready = layout.regions.keys().copied();
        let ready = ready.filter(|id| !obstacles.contains_key(id)).collect();
        if self.order().as_ref() != Some(&order) {
            return Ok(());
        }
        let mut has_waited = |is_drain| {
            let key = (term, order.clone(), is_drain);
            timer.take_if(|(known, _)| *known != key);
            timer.get_or_insert((key, Instant::now())).1.elapsed() >= order.wait
        };
        match steps::next(&layout, self.self_id(), &order.target, &ready) {
            Step::Wait(members) => {
                let why = |id: &u64| Some(format!("n{id}: {}", obstacles.get(id)?));
                let why: Vec<_> = members.iter().filter_map(why).collect();
                Err(format!("waiting for {}", why.join("; ")))
            }
            Step::Enter(_) if !has_waited(false) => {
                self.report("waiting for clients to connect to the target region".to_owned());
                Ok(())
            }
            Step::Enter(voters) | Step::Voters(voters) => {
                let ids = names(voters.iter().copied());
                self.report(format!("changing the voters to {ids}"));
                let changed = self.members.replace_voters(voters).await;
                changed.map_err(|error| format!("the voters cannot change yet: {error}"))
            }
            Step::Transfer(to) => {
                self.report(format!("transferring leadership to n{to}"));
                let transferred = self.members.transfer.run(Some(to)).await.map(drop);
                transferred.map_err(|error| format!("leadership cannot move yet: {error}"))
            }
            Step::Drain if !has_waited(true) => {
                self.report("waiting for clients to leave the other regions".to_owned());
                Ok(())
            }
            Step::Drain => self.finish(term, &order).await.map_err(|it| it.to_string()),
        }
    }

    async fn finish(&self, term: u64, order: &Order) -> Result<(), ProposeError> {
        let _one_at_a_time = self.ordering.lock().await;
        if self.order().as_ref() == Some(order) {
            self.propose(term, Order::write(None, self.generation()))
                .await?;
            tracing::info!(region = order.target, "the switchover is complete");
        }
        Ok(())
    }

    async fn cancel_overruled(&self, term: u64) -> Result<bool, ProposeError> {
        let _one_at_a_time = self.ordering.lock().await;
        let is_overruled = Order::is_overruled(&self.members.store.state, self.generation());
        if is_overruled {
            self.propose(term, Order::write(None, self.generation()))
                .await?;
            tracing::info!("a takeover has cancelled the switchover");
        }
        Ok(is_overruled)
    }

    fn report(&self, text: String) {
        let mut progress = self.progress.lock();
        if *progress != text {
            tracing::info!(group = %self.members.options.group, "switchover: {text}");
            *progress = text;
        }
    }

    /// The members that could not vote or lead now, and why. Empty once that no longer matters.
    async fn obstacles(&self, layout: &Layout, target: &str) -> BTreeMap<u64, String> {
        if layout.region(self.self_id()) == target {
            return BTreeMap::new();
        }
        // A vote has to cross the distance within an election timeout.
        let limit = self.members.options.election_min * 3 / 4;
        let others = self.members.network.links.others().into_iter();
        let checks = others.map(async |id| {
            let began = Instant::now();
            let why = self.members.lacks(id).await.or_else(|| {
                let (ms, limit_ms) = (began.elapsed().as_millis(), limit.as_millis());
                (ms > limit_ms).then(|| {
                    format!(
                        "its round trip exceeds {limit_ms} ms; if that lasts, raise \
                         raftElectionTimeoutMinMs and raftElectionTimeoutMaxMs on all members"
                    )
                })
            });
            Some((id, why?))
        });
        join_all(checks).await.into_iter().flatten().collect()
    }

    /// Records a changed `regionId`, and whether `standbyLagMax` applies.
    pub(super) async fn keep_recording(&self) {
        loop {
            sleep(RECORD_PERIOD).await;
            let Some(term) = self.leadership() else {
                continue;
            };
            if let Err(error) = self.record_caught_up(term).await {
                tracing::debug!(%error, "the standby's state is not recorded yet");
            }
            if let Err(error) = self.record_regions().await {
                tracing::debug!(%error, "the regions are not recorded yet");
            }
        }
    }

    /// A new standby, or none after a takeover, must not stop the sends.
    async fn record_caught_up(&self, term: u64) -> Result<(), ProposeError> {
        let (layout, recorded) = (self.layout(), caught_up_in(&self.members.store.state));
        let synced_at = self.standby_synced_at(&layout);
        let wanted = match synced_at.is_some_and(|at| at.elapsed() < CAUGHT_UP) {
            _ if self.members.options.standby_lag_max.is_none() => None,
            true => Some(self.generation()),
            false if layout.standbys().next().is_none() && self.order().is_none() => None,
            false => recorded,
        };
        match wanted == recorded {
            true => Ok(()),
            false => self.propose(term, vec![write_caught_up(wanted)]).await,
        }
    }

    async fn record_regions(&self) -> Result<(), MemberError> {
        let reported = self.members.reported_regions().await;
        let Ok(_lock) = self.members.change_lock.try_lock() else {
            return Ok(());
        };
        let membership = self.members.membership();
        let mut nodes = BTreeMap::from_iter(membership.nodes().map(|(id, it)| (*id, it.clone())));
        nodes.retain(|id, node| {
            let region = reported.get(id).filter(|region| **region != node.region);
            region.inspect(|it| node.region.clone_from(it)).is_some()
        });
        if nodes.is_empty() || membership.get_joint_config().len() > 1 {
            return Ok(());
        }
        self.members.commit(ChangeMembers::SetNodes(nodes)).await
    }
}
