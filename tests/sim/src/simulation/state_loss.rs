//! Members lose their disk or their vote file, also while a deposed leader is paused.

use super::{Due, Mend, Simulation};
use crate::history::Check;
use crate::member::Member;
use crate::os::{self, MS, SECOND};

impl Simulation {
    /// Kills a member and removes its store or vote file. Does nothing while another member is
    /// recovering: two simultaneous losses may lose acknowledged messages.
    pub(super) fn lose_state(&mut self, id: usize) -> Check {
        if !self.others_are_intact(id) {
            return Ok(());
        }
        self.crash(id, false)?;
        // After a trim a wiped member would have to be seeded, which is not simulated.
        if self.plan.trim_every.is_none() && self.random.percent(75) {
            self.note(format_args!("n{id} is wiped"));
            self.count("wipes");
            self.members[id].wipe();
        } else {
            self.note(format_args!("n{id} loses its vote file"));
            self.count("lost-votes");
            self.members[id].remove_vote();
        }
        Ok(())
    }

    /// Pauses a member for many election timeouts. Usually its whole machine is suspended, so that
    /// it finds no message of a later leader in its sockets when it resumes.
    pub(super) fn long_pause(&mut self, id: usize) {
        self.note(format_args!("n{id} is paused for a long time"));
        self.count("long-pauses");
        let until = self.random.range(3 * SECOND, 8 * SECOND);
        self.members[id].paused = true;
        self.after(until, Due::Mend(Mend::Resume(id)));
        if self.random.percent(75) {
            self.isolate(id, until);
        }
        if self.members[id].leads() {
            let delay = self.random.range(700 * MS, 1500 * MS);
            self.after(delay, Due::ResumeDeposed(id));
        }
    }

    /// Once the paused leader has a successor: a third member loses its state, the successor
    /// becomes unreachable, and the deposed leader resumes. Independent faults rarely line up this
    /// way.
    pub(super) fn resume_deposed(&mut self, deposed: usize) -> Check {
        let is_calm = self.healed.is_some() || os::now() < self.calm_until;
        if is_calm || !self.members[deposed].paused {
            return Ok(());
        }
        let succeeds = |member: &Member| member.id != deposed && member.leads();
        let Some(successor) = self.members.iter().position(succeeds) else {
            self.after(300 * MS, Due::ResumeDeposed(deposed));
            return Ok(());
        };
        let mut others = self.belonging().unwrap_or_default();
        others.retain(|id| ![deposed, successor].contains(id));
        if others.is_empty() {
            return Ok(());
        }
        let victim = *self.random.pick(&others);
        self.count("deposed-leaders");
        self.lose_state(victim)?;
        let until = self.random.range(SECOND, 5 * SECOND);
        self.note(format_args!("n{successor} is isolated"));
        self.isolate(successor, until);
        self.after(20 * MS, Due::Start(victim));
        for other in others {
            self.mend(Mend::Link(deposed, other))?;
            self.mend(Mend::Link(other, deposed))?;
        }
        let delay = self.random.below(300 * MS);
        self.after(delay, Due::Mend(Mend::Resume(deposed)));
        Ok(())
    }
}
