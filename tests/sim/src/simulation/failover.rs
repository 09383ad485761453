//! The only fault of a `--failover` run: the leader is lost, and the time until the next one serves
//! is measured.

use super::Simulation;
use crate::history::Check;
use crate::invariants::failover_time::{self, Outage};
use crate::invariants::liveness;
use crate::os::{self, MS};
use crate::run::Flaw;

impl Simulation {
    pub(super) fn lose_leader(&mut self) -> Check {
        let Some(leader) = self.members.iter().position(|member| member.leads()) else {
            return liveness::broken("there is no first leader".to_owned());
        };
        let fault = self.random.below(6);
        let is_killed = fault < 3;
        self.outage = Some(Outage {
            leader,
            since: os::now(),
            is_killed,
        });
        self.note(format_args!("n{leader} is lost by fault {fault}"));
        match fault {
            // The kernel of a host without power closes no connection.
            0..3 => self.crash(leader, self.plan.flaw == Some(Flaw::SilentKill))?,
            3 => self.crash(leader, true)?,
            4 => self.members[leader].paused = true,
            _ => self.isolate(leader, self.plan.trouble),
        }
        Ok(())
    }

    /// Ends the outage once another member serves.
    pub(super) fn check_outage(&mut self) -> Check {
        let Some(outage) = &self.outage else {
            return Ok(());
        };
        failover_time::check(outage, os::now())?;
        let others = self.members.iter().filter(|it| it.id != outage.leader);
        if others.filter_map(|it| it.group()).any(|it| it.serves()) {
            let (count, total) = match outage.is_killed {
                true => ("killed-leaders", "killed-leaders-ms"),
                false => ("silent-leaders", "silent-leaders-ms"),
            };
            self.counts.insert(total, (os::now() - outage.since) / MS);
            self.count(count);
            self.outage = None;
        }
        Ok(())
    }
}
