//! A region is lost, and operators take over: interrupted, twice at once, or during a switchover.
//! The old region keeps acknowledging sends until it is fenced, so the log forks.

use std::sync::atomic::Ordering;
use std::time::Duration;

use raftmq_raft::{Fence, GroupOptions, Takeover};

use super::{Due, Said, Simulation};
use crate::history::{Check, Violation};
use crate::invariants::{election_safety, identical_segments, liveness};
use crate::member::{LAG_MAX, Member};
use crate::os::{self, MS, Nanos, SECOND};
use crate::{REGION_MEMBERS, region};

/// The machines on which the tool runs. Faults hit them too.
const OPERATORS: [usize; 2] = [REGION_MEMBERS, REGION_MEMBERS + 1];
/// How long the operator watches before repairing anything: a halted member resumes within this.
const PATIENCE: Nanos = 22 * SECOND;
const WITHIN: Nanos = 120 * SECOND;

#[derive(Default)]
pub(super) struct Takeovers {
    has_wiped: bool,
    /// Members that have been the only voter, after a takeover by a minority.
    sole_voters: [bool; REGION_MEMBERS],
    /// Whether the loss may exceed `standbyLagMax`, for a reason that its promise excludes.
    pub(super) is_unlimited: bool,
    repaired_at: Nanos,
    repairs: u32,
}

impl Simulation {
    pub(super) fn lose_region(&mut self) -> Check {
        let leader = self.members.iter().find(|member| member.leads());
        let status = leader.and_then(Member::group).map(|it| it.region_status());
        self.takeovers.is_unlimited |= !status.is_some_and(|it| it.is_lag_limited);
        let until = self.random.range(3 * SECOND, 7 * SECOND);
        self.cut_wan(until);
        if self.random.percent(30) {
            for id in (0..REGION_MEMBERS).filter(|id| region(*id) == "east") {
                self.crash(id, true)?;
            }
        }
        let delay = self.random.range(1100 * MS, 3 * SECOND);
        for operator in OPERATORS {
            if operator == OPERATORS[0] || self.random.percent(40) {
                let delay = delay + self.random.below(100 * MS);
                self.after(delay, Due::Takeover(operator));
            }
        }
        Ok(())
    }

    pub(super) fn take_over(&mut self, operator: usize, allows_minority: bool) {
        let is_calm = self.healed.is_some();
        let is_interrupted = !is_calm && self.random.percent(25);
        let limit = match is_interrupted {
            true => Duration::from_nanos(self.random.range(2 * SECOND, 5 * SECOND)),
            false => Duration::from_secs(60),
        };
        // If a repair has not helped, the runbook says to try the other region.
        let is_own = self.random.percent(85) && self.takeovers.repairs.is_multiple_of(2);
        let target = region(if is_own { operator } else { 0 });
        self.note(format_args!("n{operator} takes over for {target}"));
        let options = GroupOptions {
            region: target.to_owned(),
            ..self.members[operator].options(0..REGION_MEMBERS)
        };
        let said = self.said.clone();
        self.ask(operator, move |_, alive| async move {
            let takeover = Takeover::new(&options, allows_minority);
            let outcome = tokio::time::timeout(limit, takeover.run()).await;
            tracing::info!(?outcome, "the takeover has ended");
            if matches!(outcome, Ok(Ok(_))) && alive.load(Ordering::Relaxed) {
                said.lock().push(Said::Done("takeovers"));
            }
        });
    }

    /// Only once: two losses could take both copies of an acknowledged send. A sole voter may have
    /// the only one.
    pub(super) fn wipe_once(&mut self, id: usize) -> Check {
        if id >= REGION_MEMBERS
            || self.takeovers.sole_voters[id]
            || std::mem::replace(&mut self.takeovers.has_wiped, true)
        {
            return Ok(());
        }
        self.takeovers.is_unlimited = true;
        self.count("wipes");
        self.wipe(id)
    }

    fn wipe(&mut self, id: usize) -> Check {
        self.note(format_args!("n{id} is wiped"));
        self.crash(id, false)?;
        self.members[id].wipe();
        self.members[id].rejoins = true;
        self.forks.forget(id);
        Ok(())
    }

    pub(super) fn look_at_fork(&mut self, id: usize) -> Check {
        let Some(life) = &self.members[id].life else {
            return Ok(());
        };
        let store = &life.store;
        let status = life.group.as_ref().map(|it| it.region_status());
        let voters = status
            .iter()
            .flat_map(|it| &it.members)
            .filter(|it| it.is_voter);
        if voters.map(|it| it.id).eq([id as u64]) {
            self.takeovers.sole_voters[id] = true;
        }
        let generation = status.map(|it| it.generation);
        self.forks
            .check(id, &store.log, generation.zip(store.state.applied()))?;
        let Some(group) = &life.group else {
            return Ok(());
        };
        let fatal = group.fatal().borrow().clone();
        if let Some(reason) = fatal.filter(|_| life.failing || !life.stopping) {
            return match life.failing {
                true => self.crash(id, false),
                false => liveness::broken(format!("n{id} ended by itself: {reason}")),
            };
        }
        let role = *group.role().borrow();
        election_safety::check(&mut self.history, id, &role)?;
        let restart = group.restart_wanted().borrow().clone();
        if let Some(reason) = restart {
            self.note(format_args!("n{id} restarts: {reason}"));
            let delay = self.random.range(10 * MS, 200 * MS);
            self.after(delay, Due::Start(id));
            return self.crash(id, false);
        }
        Ok(())
    }

    fn serving(&self) -> Option<usize> {
        let term = |member: &Member| {
            let group = member
                .group()
                .filter(|it| it.serves() && it.holds_lease())?;
            Some((group.role().borrow().term, member.id))
        };
        self.members.iter().filter_map(term).max().map(|(_, id)| id)
    }

    /// What the runbook says, once the network works again.
    pub(super) fn repair_regions(&mut self) -> Check {
        self.after(500 * MS, Due::RepairRegions);
        let since = self.healed.unwrap_or(0).max(self.takeovers.repaired_at);
        let is_overdue = os::now() > since + PATIENCE;
        let Some(leader) = self.serving() else {
            if is_overdue {
                self.takeovers.repaired_at = os::now();
                self.takeovers.is_unlimited = true;
                self.count("repeated-takeovers");
                self.take_over(OPERATORS[0], true);
                self.takeovers.repairs += 1;
            }
            return Ok(());
        };
        let generation = |member: &Member| Some(member.group()?.region_status().generation);
        for id in 0..REGION_MEMBERS {
            let member = &self.members[id];
            let Some(life) = &member.life else { continue };
            let fence = Fence::in_store(&life.store).expect("a disk without faults");
            // The founder of a generation that nobody has joined.
            let is_stranded = generation(member) > generation(&self.members[leader]);
            match fence.filter(|_| life.fenced.load(Ordering::Relaxed)) {
                Some(fence) => self.forks.salvage(&life.store.log, |id| fence.has(id)),
                None if is_stranded && is_overdue => self.forks.salvage(&life.store.log, |_| false),
                None => continue,
            }
            self.count("salvages");
            self.wipe(id)?;
        }
        Ok(())
    }

    /// True once all members have one log again, and every client has got through.
    pub(super) fn is_reunited(&mut self, healed: Nanos) -> Result<bool, Violation> {
        // A slow bucket takes minutes for the backlog of a long outage, at 40 KB a second.
        let periods = 1 + u64::from(self.archive.is_some());
        if os::now() > healed + periods * WITHIN {
            self.check_overdue_archive()?;
            let state = |it: &Member| {
                let group = it.group();
                group.map(|it| (*it.role().borrow(), it.watermarks().last, it.recovering()))
            };
            let states: Vec<_> = self.members[..REGION_MEMBERS].iter().map(state).collect();
            liveness::broken(format!("not reunited in time: {states:?}"))?;
        }
        let proven = |(it, proof): (&crate::workload::Client, &u64)| it.acknowledged >= *proof;
        self.closing |= self.clients.iter().zip(&self.proof).all(proven);
        let Some(leader) = self.serving().filter(|_| self.closing) else {
            return Ok(false);
        };
        let members = &self.members[..REGION_MEMBERS];
        let last = members[leader].group().map(|it| it.watermarks().last);
        let is_current = |member: &Member| {
            let group = member.group().filter(|it| !it.recovering());
            group.map(|it| it.watermarks().applied) == last
        };
        Ok(members.iter().all(is_current)
            && self.clients.iter().all(|it| it.open.is_empty())
            && self.are_regions_settled(leader)
            && self.is_all_pulled(leader)
            && self.is_archive_settled(leader))
    }

    pub(super) fn check_reunited(&mut self) -> Check {
        let members = self.members[..REGION_MEMBERS].iter();
        let stores = members.filter_map(|it| Some((it, &it.life.as_ref()?.store)));
        let equal = stores.map(|(it, store)| (it.id, &it.disk, &store.log, &*store.state));
        let equal: Vec<_> = equal.collect();
        identical_segments::check(&equal)?;
        let is_limited = !self.takeovers.is_unlimited && self.forks.generations() == 2;
        let limit = is_limited.then_some(LAG_MAX);
        let lost = self.forks.check_end(&self.history, equal[0].2, limit)?;
        self.counts.insert("salvaged-sends", lost);
        self.counts.insert("limited-losses", is_limited.into());
        self.check_history(&Vec::from_iter(0..REGION_MEMBERS))
    }
}
