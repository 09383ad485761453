//! Members start, run, flush, persist their state, and die.

use std::sync::atomic::Ordering;

use raftmq_raft::{Role, RoleState};
use raftmq_store::CommitLog;

use super::process::PANICKED;
use super::{Due, Simulation};
use crate::archive;
use crate::history::Check;
use crate::invariants::{
    election_safety, leader_completeness, liveness, marked_loss, needed_records, needless_recovery,
    state_machine_order,
};
use crate::member::{DiskFault, Member};
use crate::os::{self, MS};
use crate::replay::mark;
use crate::run::Flaw;

impl Simulation {
    /// After a member has run, or something was done to it.
    pub(super) fn look_at(&mut self, id: usize) -> Check {
        if PANICKED.load(Ordering::Relaxed) {
            return liveness::broken(format!("n{id} panicked"));
        }
        let fault = self.members[id].fault.lock().take();
        match fault {
            Some(DiskFault::Stop) => {
                self.note(format_args!("n{id}: power is cut in the middle of a write"));
                self.count("torn-writes");
                return self.crash(id, true);
            }
            Some(DiskFault::Error) => {
                self.note(format_args!("n{id}: a disk operation fails"));
                self.count("io-errors");
                if let Some(life) = &mut self.members[id].life {
                    life.failing = true;
                }
            }
            None => {}
        }
        self.hear()?;
        let member = &mut self.members[id];
        let Some(life) = &mut member.life else {
            return Ok(());
        };
        if life.group.is_none() {
            let started = life.started.lock().take();
            match started {
                None => {}
                Some(Ok((group, broker))) => {
                    if let Some(world) = self.archive.clone() {
                        let random = self.random.fork();
                        life.runtime
                            .spawn(archive::run(group.clone(), world, random));
                        member.wakes = Some(os::now());
                    }
                    life.broker = broker;
                    life.group = Some(group);
                }
                Some(Err(_)) if life.failing => {
                    return self.crash(id, false);
                }
                Some(Err(error)) => {
                    return liveness::broken(format!("n{id} does not start: {error}"));
                }
            }
        }
        let written = life.written.swap(false, Ordering::Relaxed);
        if written && !life.flush_due {
            life.flush_due = true;
            let due = Due::Flush {
                member: id,
                life: life.number,
            };
            let delay = if self.plan.async_flush {
                500 * MS
            } else {
                self.network.disk_latency(id)
            };
            self.after(delay, due);
        }
        let member = &mut self.members[id];
        let log = member.life.as_ref().map(|life| &life.store.log);
        member.is_empty &= log.is_none_or(|log| log.next_index() == 0);
        match self.plan.takeover {
            true => self.look_at_fork(id)?,
            false => self.look_at_group(id)?,
        }
        self.check_archive()
    }

    fn look_at_group(&mut self, id: usize) -> Check {
        let losses = self.members.iter().filter(|it| it.may_have_lost()).count();
        let has_entries = |it: &Member| {
            it.life
                .as_ref()
                .is_some_and(|it| it.store.log.next_index() > 1)
        };
        self.majority_lost |= losses > 1 && self.members.iter().any(has_entries);
        let member = &mut self.members[id];
        // Where no member has the first entry, each discards its vote and restarts.
        let is_blank = self.history.committed.is_empty()
            && member
                .life
                .as_ref()
                .is_some_and(|it| it.store.log.next_index() == 0);
        // A member that crashed between the first entry and its first vote looks as if it had lost
        // its vote file.
        let never_voted = member.life.as_ref().is_some_and(|life| {
            let term = life.group.as_ref().map(|it| it.role().borrow().term);
            life.store.log.next_index() == 1 && term == Some(0)
        });
        member.recovering |=
            (is_blank || never_voted) && member.group().is_some_and(|it| it.recovering());
        needless_recovery::check(member)?;
        let Some(life) = &mut member.life else {
            return Ok(());
        };
        let Some(group) = &life.group else {
            return Ok(());
        };
        let fatal = group.fatal().borrow().clone();
        if let Some(reason) = fatal {
            if life.failing {
                self.note(format_args!("n{id} ends: {reason}"));
                return self.crash(id, false);
            }
            if !life.stopping {
                return liveness::broken(format!("n{id} ended by itself: {reason}"));
            }
        }
        let restart = group.restart_wanted().borrow().clone();
        if let Some(reason) = restart {
            if !member.restored && !is_blank {
                return liveness::broken(format!("n{id} wants to be started again: {reason}"));
            }
            member.recovering = true;
            self.note(format_args!("n{id} restarts: {reason}"));
            self.count("late-witnesses");
            return self.crash(id, false);
        }
        // A restored member that has not heard its witness yet takes itself for intact.
        member.recovering = group.recovering() && (member.recovering || member.restored)
            || member.recovering && os::now() < self.calm_until;
        let mut marks = group.watermarks();
        // A Raft core that stops reports a commit index whose entries it no longer appends.
        if life.stopping {
            marks.committed = marks.committed.min(marks.last);
        }
        let log = &life.store.log;
        let role = *group.role().borrow();
        let applied = &mut life.applied;
        state_machine_order::check(&mut self.history, id, applied, log, &marks, role.term)?;
        if self.plan.flaw == Some(Flaw::Overruled)
            && let Some(applied) = self.history.committed.last_mut()
        {
            applied.crc = !applied.crc;
        }
        election_safety::check(&mut self.history, id, &role)?;
        if self.plan.flaw == Some(Flaw::TwoLeaders) && role.state == RoleState::Follower {
            let state = RoleState::Leader;
            election_safety::check(&mut self.history, id, &Role { state, ..role })?;
        }
        if life.role != Some((role.term, role.state)) {
            life.role = Some((role.term, role.state));
            let begins = role.state == RoleState::Leader;
            if begins {
                let committed = self.history.committed.len();
                self.history
                    .remember(|index| match index < log.next_index() {
                        true => mark(log, index),
                        false => Ok(None),
                    })?;
                marked_loss::check(&self.history, committed, id, role.term)?;
                leader_completeness::check(&self.history, id, role.term, log)?;
                // Before the first commit, members without a log look like wiped ones.
                self.majority_lost |= committed == 0 && raftmq_raft::era_of(role.term) > 0;
                let is_plain = self.plan.machines == crate::MEMBERS && self.plan.flaw.is_none();
                if is_plain && !self.majority_lost {
                    needless_recovery::check_era(id, role.term)?;
                }
                needed_records::check(id, &life.store)?;
            }
            self.note(format_args!(
                "n{id} is {:?} of term {} with {:?}, applied {:?}",
                role.state, role.term, marks.last, marks.applied
            ));
            if begins {
                self.check_members(false)?;
            }
        }
        Ok(())
    }

    pub(super) fn start(&mut self, id: usize) -> Check {
        if self.members[id].life.is_some() {
            return Ok(());
        }
        if self.absent == Some(id) {
            if !(self.members.iter()).any(|it| it.leads() || it.may_have_lost()) {
                self.after(100 * MS, Due::Start(id));
                return Ok(());
            }
            self.absent = None;
        }
        self.network.power_on(id);
        let started = self.members[id].start();
        self.note(format_args!(
            "n{id} starts: {:?}",
            started
                .as_ref()
                .map(|()| self.members[id].life.as_ref().map(|life| {
                    (
                        life.store.last_stop(),
                        life.store.log.last(),
                        life.store.state.applied(),
                    )
                }))
        ));
        if let Err(error) = started {
            let fault = self.members[id].fault.lock().take();
            match fault {
                Some(fault) => {
                    self.members[id].recovering |= fault == DiskFault::Error;
                    return self.crash(id, fault == DiskFault::Stop);
                }
                None => return self.call_operator(id, &error),
            }
        }
        // With a vote and no entry, a member cannot tell whether it has lost its log.
        let member = &mut self.members[id];
        let log = member.life.as_ref().map(|life| &life.store.log);
        let is_empty = |log: &CommitLog| log.last().or(log.purged()).is_none();
        let holes = log.map(CommitLog::holes).unwrap_or_default();
        member.recovering |=
            log.is_some_and(is_empty) || holes.iter().any(|it| it.first_index == 0);
        if holes.iter().any(|hole| hole.torn) {
            self.count("torn-holes");
        }
        self.look_at(id)
    }

    /// The process, or with `power` the machine, of a member ends; it comes back later.
    pub(super) fn crash(&mut self, id: usize, power: bool) -> Check {
        self.note_passes();
        self.network.crash(id, power);
        if power {
            self.forks.forget(id);
        }
        let mut random = self.random.fork();
        self.members[id].crash(power, &mut random);
        let delay = if self.healed.is_some() {
            100 * MS
        } else if self.plan.failover {
            self.plan.trouble
        } else {
            self.random.range(20 * MS, self.plan.mended)
        };
        self.after(delay, Due::Start(id));
        self.hear()
    }

    pub(super) fn flush(&mut self, id: usize, number: u64) -> Check {
        let member = &mut self.members[id];
        let Some(life) = member.life.as_mut().filter(|life| life.number == number) else {
            return Ok(());
        };
        life.flush_due = false;
        if member.paused {
            // The kernel goes on, but the frozen process does not notice.
            life.flush_due = true;
            self.after(
                10 * MS,
                Due::Flush {
                    member: id,
                    life: number,
                },
            );
            return Ok(());
        }
        os::enter(id, member.skew);
        life.written.store(false, Ordering::Relaxed);
        let (log, flushes) = (&life.store.log, &mut life.flushes);
        if self.plan.async_flush {
            drop(log.flush());
        }
        let begun = log.begin_flush();
        if begun.is_some() && !flushes.is_empty() {
            *self.counts.entry("overlapping-flushes").or_default() += 1;
        }
        flushes.extend(begun);
        // Flushes complete in any order, and some only after further appends or a truncation.
        let completed = if self.plan.slow_flushes { 30 } else { 70 };
        while !flushes.is_empty() && self.random.percent(completed) {
            let nth = self.random.below(flushes.len() as u64);
            log.complete_flush(flushes.swap_remove(nth as usize));
        }
        let is_behind = log.flushed_position() < log.end_position() && log.poison().check().is_ok();
        life.written
            .fetch_or(is_behind || !flushes.is_empty(), Ordering::Relaxed);
        member.wakes = Some(os::now());
        self.look_at(id)
    }

    pub(super) fn persist(&mut self, id: usize) -> Check {
        let delay = self.around(self.plan.persist_every);
        self.after(delay, Due::Persist(id));
        let member = &mut self.members[id];
        let Some(life) = member.life.as_mut().filter(|_| !member.paused) else {
            return Ok(());
        };
        os::enter(id, member.skew);
        drop(life.store.state.persist());
        member.wakes = Some(os::now());
        self.look_at(id)
    }
}
