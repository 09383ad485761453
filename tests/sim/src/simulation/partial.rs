//! Members that are partly broken: corrupt files, older copies of a store, hung disks, and links
//! that drop large packets.
//!
//! Lost entries matter only if another member lacks them too and the leader is gone. Independent
//! faults rarely line up this way, so these faults come in stages.

use raftmq_store::ScrubCursor;

use super::{Due, Mend, Simulation};
use crate::history::Check;
use crate::invariants::liveness;
use crate::member::Member;
use crate::net::DiskLatency;
use crate::os::{self, MS, Nanos, SECOND};
use crate::run::Flaw;

/// Time in which the leader's evidence reaches a restored member. Without it, nothing could detect
/// the older copy, so no other fault is injected meanwhile.
const EVIDENCE_WITHIN: Nanos = 1500 * MS;

/// The next stage of a fault.
#[derive(Debug)]
pub(super) enum Stage {
    /// A third member falls behind, and then the victim is restored.
    Lag {
        victim: usize,
    },
    Restore {
        victim: usize,
    },
    CorruptTail {
        victim: usize,
    },
    /// Leaves the other members to themselves.
    Isolate {
        leader: usize,
    },
    Scrub {
        member: usize,
    },
}

impl Simulation {
    pub(super) fn stage(&mut self, stage: Stage) -> Check {
        match stage {
            Stage::Scrub { member } => return self.scrub(member),
            _ if self.healed.is_some() || os::now() < self.calm_until => {}
            Stage::Lag { victim } => self.lag(victim, Stage::Restore { victim }),
            Stage::Restore { victim } => return self.restore(victim),
            Stage::CorruptTail { victim } => return self.corrupt_tail(victim),
            Stage::Isolate { leader } => self.leave_without(leader)?,
        }
        Ok(())
    }

    /// Whether `id` may lose entries: two simultaneous losses may lose acknowledged messages.
    pub(super) fn others_are_intact(&self, id: usize) -> bool {
        let is_intact = |it: &Member| !it.recovering && !it.suspect && !it.is_empty;
        let mut others = self.members.iter().filter(|member| member.id != id);
        others.all(is_intact)
    }

    fn leader(&self) -> Option<usize> {
        self.members.iter().position(Member::leads)
    }

    /// Isolates a follower other than `victim`, and goes on with `next` once it has fallen behind.
    fn lag(&mut self, victim: usize, next: Stage) {
        let leader = self.leader();
        let third = (0..crate::MEMBERS).find(|id| *id != victim && Some(*id) != leader);
        if let Some(third) = third.filter(|_| self.random.percent(75)) {
            self.note(format_args!("n{third} is isolated"));
            self.isolate(third, 3 * SECOND);
        }
        let delay = self.random.range(100 * MS, 600 * MS);
        self.after(delay, Due::Stage(next));
    }

    fn leave_without(&mut self, leader: usize) -> Check {
        self.note(format_args!("n{leader} is isolated, and no other member"));
        let machines = self.plan.machines;
        for from in 0..machines {
            for to in (0..machines).filter(|to| *to != from) {
                self.mend(Mend::Link(from, to))?;
            }
        }
        let until = self.random.range(SECOND, 4 * SECOND);
        self.isolate(leader, until);
        Ok(())
    }

    pub(super) fn corrupt(&mut self, victim: usize) -> Check {
        if self.random.percent(60) {
            self.lag(victim, Stage::CorruptTail { victim });
        } else if self.others_are_intact(victim) && !self.members[victim].suspect {
            self.stop_for_corruption(victim)?;
            let what = self.members[victim].corrupt_any(&mut self.random);
            self.note(format_args!("n{victim}: {what}"));
            self.count("corrupt-files");
        }
        Ok(())
    }

    fn corrupt_tail(&mut self, victim: usize) -> Check {
        let member = &self.members[victim];
        let Some(life) = member.life.as_ref().filter(|_| !member.suspect) else {
            return Ok(());
        };
        if !self.others_are_intact(victim) {
            return Ok(());
        }
        let end = life.store.log.flushed_position();
        if let Some(leader) = self.leader().filter(|leader| *leader != victim) {
            self.leave_without(leader)?;
        }
        self.stop_for_corruption(victim)?;
        let what = self.members[victim].corrupt_tail(end, &mut self.random);
        self.note(format_args!("n{victim}: {what}"));
        self.count("corrupt-tails");
        self.after(50 * MS, Due::Start(victim));
        Ok(())
    }

    fn stop_for_corruption(&mut self, victim: usize) -> Check {
        let power = match self.plan.flaw {
            Some(flaw) => flaw == Flaw::NoSectorCheck,
            None => self.random.percent(40),
        };
        self.crash(victim, power)?;
        self.members[victim].recovering = true;
        self.after(SECOND, Due::Stage(Stage::Scrub { member: victim }));
        Ok(())
    }

    /// Stands in for the scrub thread, until a member's log is intact again.
    fn scrub(&mut self, id: usize) -> Check {
        let member = &mut self.members[id];
        if let Some(life) = member.life.as_ref().filter(|_| !member.paused) {
            os::enter(id, member.skew);
            let log = &life.store.log;
            let scrubbed = log.scrub(&mut ScrubCursor::default(), 1 << 30);
            let is_intact = scrubbed.is_ok() && log.holes().is_empty();
            member.suspect &= !is_intact || life.group.is_none();
            member.wakes = Some(os::now());
        }
        if member.suspect {
            self.after(300 * MS, Due::Stage(Stage::Scrub { member: id }));
        }
        self.look_at(id)
    }

    /// Takes a snapshot of a follower's store, which replaces that store later.
    pub(super) fn take_snapshot(&mut self, victim: usize) -> Check {
        let member = &self.members[victim];
        let is_intact = member.group().is_some() && !member.recovering && !member.suspect;
        let is_failing = member.life.as_ref().is_some_and(|life| life.failing);
        if !is_intact || is_failing || self.snapshot.is_some() {
            return Ok(());
        }
        self.note(format_args!("n{victim} is killed for a snapshot"));
        self.crash(victim, false)?;
        self.snapshot = Some(self.members[victim].snapshot());
        self.after(20 * MS, Due::Start(victim));
        let delay = self.random.range(300 * MS, 1500 * MS);
        self.after(delay, Due::Stage(Stage::Lag { victim }));
        Ok(())
    }

    fn restore(&mut self, victim: usize) -> Check {
        let snapshot = self.snapshot.take();
        let witness = self.witness_of(victim);
        let (Some(snapshot), Some(leader)) = (snapshot, witness) else {
            return Ok(());
        };
        if !self.others_are_intact(victim) {
            return Ok(());
        }
        self.note(format_args!("n{victim} starts from an older copy"));
        self.count("older-copies");
        self.crash(victim, false)?;
        self.members[victim].restore(snapshot);
        // On a hung disk, the member would not start in time to receive the evidence.
        self.mend(Mend::Disk(victim))?;
        self.members[leader].disk_fault.lock().take();
        self.calm_until = os::now() + EVIDENCE_WITHIN;
        // Sometimes the evidence comes only after the start. Entries do not get through meanwhile.
        let late = self.random.percent(40);
        self.isolate(victim, EVIDENCE_WITHIN);
        for (from, to) in [(leader, victim), (victim, leader)] {
            self.network.set_link(from, to, |link| {
                (link.cut, link.extra, link.drops_large) = (late, 0, true);
            });
        }
        if late {
            self.after(550 * MS, Due::Mend(Mend::Cut(leader, victim)));
        }
        self.after(0, Due::Start(victim));
        self.after(EVIDENCE_WITHIN, Due::Stage(Stage::Isolate { leader }));
        Ok(())
    }

    /// The leader, if it is healthy and has seen all that `victim` has acknowledged.
    fn witness_of(&self, victim: usize) -> Option<usize> {
        let id = self.leader().filter(|leader| *leader != victim)?;
        let leader = &self.members[id];
        let life = leader.life.as_ref()?;
        let is_healthy = !leader.paused && !life.failing && !life.stopping;
        let term = |member: &Member| Some(member.group()?.role().borrow().term);
        let progress = leader.group()?.progress();
        let matched = progress.iter().find(|it| it.id == victim as u64)?.matched?;
        let is_current = |member: &Member| term(member).is_none_or(|term| term <= matched.term);
        (is_healthy && self.members.iter().all(is_current)).then_some(id)
    }

    pub(super) fn hang_disk(&mut self, id: usize) {
        self.note(format_args!("n{id}: its disk hangs"));
        self.count("hung-disks");
        let hang = self.random.range(2 * SECOND, 8 * SECOND);
        self.network.set_disk(id, DiskLatency(hang, hang + MS));
        self.after(hang / 2, Due::Mend(Mend::Disk(id)));
    }

    pub(super) fn drop_large_packets(&mut self, id: usize, other: usize) {
        self.count("large-packet-drops");
        let (until, to_all) = (
            self.random.range(SECOND, 10 * SECOND),
            self.random.percent(60),
        );
        for to in (0..self.plan.machines).filter(|to| *to != id && (to_all || *to == other)) {
            self.note(format_args!("n{id}: large packets do not reach n{to}"));
            self.network
                .set_link(id, to, |link| link.drops_large = true);
            self.after(until, Due::Mend(Mend::Link(id, to)));
        }
    }

    /// Follows the error message of a member whose identity file is corrupt.
    pub(super) fn call_operator(&mut self, id: usize, error: &str) -> Check {
        if !self.members[id].needs_operator {
            return liveness::broken(format!("n{id} does not open: {error}"));
        }
        self.note(format_args!("n{id}: the operator deletes its store"));
        self.count("operator-wipes");
        self.crash(id, false)?;
        self.members[id].wipe();
        Ok(())
    }
}
