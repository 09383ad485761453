//! A standby region behind a slow link, and an operator who switches between the regions.

use std::sync::atomic::Ordering;
use std::time::Duration;

use raftmq_raft::MemberChange;

use super::{Due, Mend, Said, Simulation};
use crate::history::Check;
use crate::net::address;
use crate::os::{MS, Nanos};
use crate::{MEMBERS, REGION_MEMBERS, region, violation};

/// How long the simulated clients get to find and leave members.
const WAIT: Duration = Duration::from_millis(200);

impl Simulation {
    /// Each direction of each link between the regions.
    pub(super) fn wan(&self) -> impl Iterator<Item = (usize, usize)> + use<> {
        let machines = self.plan.machines;
        let links = (0..machines).flat_map(move |from| (0..machines).map(move |to| (from, to)));
        links.filter(|(from, to)| region(*from) != region(*to))
    }

    pub(super) fn cut_wan(&mut self, until: Nanos) {
        self.note(format_args!("the link between the regions is cut"));
        self.count("wan-cuts");
        for (from, to) in self.wan() {
            self.network.set_link(from, to, |link| link.cut = true);
            self.after(until, Due::Mend(Mend::Link(from, to)));
        }
    }

    /// Has the leader add the next standby member, until the group has all of them.
    pub(super) fn add_standby(&mut self) {
        self.after(200 * MS, Due::AddStandby);
        let leader = self.members.iter().position(|member| member.leads());
        let (Some(leader), Some(members)) = (leader, self.belonging()) else {
            return;
        };
        let Some(id) = (MEMBERS..REGION_MEMBERS).find(|id| !members.contains(id)) else {
            return;
        };
        self.ask(leader, move |group, _| async move {
            if group.raise_feature_level().await < raftmq_proto::table::FEATURE_LEVEL_REGIONS {
                return;
            }
            let (id, address) = (id as u64, address(id).to_string());
            let outcome = group
                .change_members(MemberChange::Add { id, address })
                .await;
            tracing::info!(id, ?outcome, "a standby member was to be added");
        });
    }

    /// Orders a switchover to the other region, or now and then back.
    pub(super) fn switch_region(&mut self) {
        let Some(leader) = self.members.iter().position(|member| member.leads()) else {
            return;
        };
        let other = (leader + MEMBERS) % REGION_MEMBERS;
        let target = region(if self.random.percent(85) {
            other
        } else {
            leader
        });
        let said = self.said.clone();
        self.note(format_args!("n{leader} is to switch to {target}"));
        self.ask(leader, move |group, alive| async move {
            if group.switch_region(target, WAIT).await.is_ok() && alive.load(Ordering::Relaxed) {
                said.lock().push(Said::Done("switchovers"));
            }
        });
    }

    /// Whether the group has all members, with its voters in one region and a standby that keeps up.
    pub(super) fn are_regions_settled(&self, leader: usize) -> bool {
        let Some(status) = self.members[leader].group().map(|it| it.region_status()) else {
            return false;
        };
        let is_settled = |it: &raftmq_raft::RegionMember| match it.region == region(leader) {
            true => it.is_voter || self.plan.takeover,
            false => it.is_standby && it.lag.is_some_and(|lag| lag < Duration::from_secs(1)),
        };
        status.switchover.is_none()
            && status.members.len() == REGION_MEMBERS
            && status.members.iter().all(is_settled)
    }

    /// Faults that hit only the standby cause no election, and fail no send.
    pub(super) fn check_undisturbed(&self) -> Check {
        let Some(before) = self.disturbances.filter(|_| self.plan.spares_primary) else {
            return Ok(());
        };
        match self.count_disturbances() {
            now if now == before => Ok(()),
            now => violation!(
                "harmless_standby",
                "terms and sends with an unknown outcome went from {before:?} to {now:?}"
            ),
        }
    }

    pub(super) fn count_disturbances(&self) -> (usize, u64) {
        (self.history.leaders.len(), self.history.unknown)
    }
}
