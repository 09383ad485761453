//! Connects the [applications that pull](crate::pulling) to the members.

use std::sync::atomic::Ordering;

use raftmq_broker::adoption_stage;
use raftmq_link::adoption::Stage;
use raftmq_proto::table;

use super::Simulation;
use crate::history::Check;
use crate::invariants::{no_skipped_message, transaction_outcomes};
use crate::member::Member;
use crate::pulling::{Call, Route, topic};
use crate::replay::Replay;
use crate::{REGION_MEMBERS, os};

fn route(member: &Member) -> Option<Route> {
    let (life, state) = (member.life.as_ref()?, &member.group()?.store().state);
    let is_fenced = life.fenced.load(Ordering::Relaxed);
    Some(Route {
        member: member.id,
        life: life.number,
        term: state.applied().filter(|_| !is_fenced)?.term,
        leads: member.leads(),
        serves: member.group()?.serves(),
        queues: state.topic(topic()).map_or(0, |it| it.read_queue_nums),
    })
}

impl Simulation {
    /// Reads the members' counters. A member can respond and die within one step.
    pub(super) fn note_passes(&self) {
        let Some(applications) = &self.applications else {
            return;
        };
        for member in &self.members {
            if let Some((life, broker)) =
                (member.life.as_ref()).and_then(|it| Some((it.number, it.broker.as_ref()?)))
            {
                let counted = &mut applications.site.shared().ledger.counted_passes;
                counted.insert((member.id, life), broker.passes());
            }
        }
    }

    /// Runs their tasks if one can continue, and passes their requests on.
    pub(super) fn run_applications(&mut self) -> Check {
        self.note_passes();
        let Some(applications) = self.applications.as_mut() else {
            return Ok(());
        };
        let site = applications.site.clone();
        if !applications.is_due() {
            return Ok(());
        }
        let routes = Vec::from_iter(self.members.iter().take(REGION_MEMBERS).filter_map(route));
        let mut shared = site.shared();
        shared.ledger.note_routes(&routes);
        shared.routes = routes;
        let groups = self.members.iter().filter_map(Member::group);
        let stage = groups
            .filter_map(|it| adoption_stage(&it.store().state))
            .max();
        shared.is_routed |= stage >= Some(Stage::Relaying);
        if stage >= Some(Stage::Draining) {
            shared.ledger.cut();
        }
        (shared.is_healed, shared.is_closing) = (self.healed.is_some(), self.closing);
        drop(shared);
        applications.poll();
        let mut shared = site.shared();
        for call in std::mem::take(&mut shared.calls) {
            self.deliver(call);
        }
        self.counts.extend(&shared.ledger.counts);
        shared.ledger.violation.take().map_or(Ok(()), Err)
    }

    fn deliver(&mut self, Call { to, from, request }: Call) {
        let member = &mut self.members[to.member];
        let life = member.life.as_ref().filter(|it| it.number == to.life);
        let Some((life, broker)) = life.and_then(|it| Some((it, it.broker.clone()?))) else {
            return;
        };
        let alive = life.alive.clone();
        life.runtime.spawn(async move {
            let Some((request, reply)) = request else {
                return broker.disconnect(from);
            };
            let reply = move |response| {
                if alive.load(Ordering::Relaxed) {
                    drop(reply.send(response));
                }
            };
            broker.handle_from(from, request, Box::new(reply));
        });
        member.wakes = Some(os::now());
    }

    /// Whether every consumer is at the end of each of this leader's queues.
    pub(super) fn is_all_pulled(&self, leader: usize) -> bool {
        let (Some(applications), member) = (&self.applications, &self.members[leader]) else {
            return true;
        };
        let Some((route, group)) = route(member).zip(member.group()) else {
            return false;
        };
        let ledger = &applications.site.shared().ledger;
        let end = |queue| group.store().state.next_offset(topic(), queue) as i64;
        let is_consumed = |queue| ledger.is_consumed(queue, route.term, end(queue));
        let open = group.store().state.rows(table::TRANSACTIONS, &[], 1);
        open.is_ok_and(|it| it.is_empty()) && route.queues > 0 && (0..route.queues).all(is_consumed)
    }

    /// To be called at the end.
    pub(super) fn check_pulled(&self) -> Check {
        let Some(applications) = &self.applications else {
            return Ok(());
        };
        let ledger = &applications.site.shared().ledger;
        if !self.plan.takeover {
            transaction_outcomes::check(ledger, &self.history.replay.pulled)?;
            return no_skipped_message::check(ledger, &self.history.replay.pulled);
        }
        // Only now is it known which history has survived. Such a run has no trims.
        let log = &self.members[0].group().expect("a member").store().log;
        let mut replay = Replay::default();
        (0..log.next_index()).try_for_each(|_| replay.next(log))?;
        no_skipped_message::check(ledger, &replay.pulled)
    }
}
