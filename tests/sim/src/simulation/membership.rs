//! An operator that adds, promotes, removes and replaces members.

use std::sync::atomic::Ordering;

use raftmq_raft::{MemberChange, MemberRole, MemberStatus};

use super::{Said, Simulation};
use crate::faults::Kind;
use crate::member::Member;
use crate::net::address;
use crate::random::Random;

impl Simulation {
    /// The members of the group, as its leader has them.
    pub(super) fn belonging(&self) -> Option<Vec<usize>> {
        let leader = self.members.iter().find(|member| member.leads())?;
        let peers = leader.group()?.peers();
        Some(peers.iter().map(|peer| peer.id as usize).collect())
    }

    /// Has the leader change the members, by one step that makes sense as far as it knows.
    pub(super) fn change_members(&mut self) {
        let leader = self.members.iter().find(|member| member.leads());
        let Some(leader) = leader.map(|leader: &Member| leader.id) else {
            return;
        };
        let (mut random, machines) = (self.random.fork(), self.plan.machines);
        let said = self.said.clone();
        let is_loss = |kind: &Kind| matches!(kind, Kind::LoseState | Kind::Corrupt);
        let loses_state = self.plan.kinds.iter().any(is_loss);
        self.ask(leader, move |group, alive| async move {
            let members = group.member_status().await;
            let change = step(&mut random, &members, machines);
            // A single voter does not survive the loss of its disk, and removals may overlap.
            let voters = members.iter().filter(|it| it.role != MemberRole::Learner);
            if loses_state && voters.count() <= 3 && matches!(change, MemberChange::Remove { .. }) {
                return;
            }
            let outcome = group.change_members(change.clone()).await;
            tracing::info!(?change, ?outcome, "members were to be changed");
            if outcome.is_ok() && alive.load(Ordering::Relaxed) {
                said.lock().push(Said::Done("member-changes"));
            }
        });
    }
}

fn step(random: &mut Random, members: &[MemberStatus], machines: usize) -> MemberChange {
    let ids = |learners: bool| {
        let of = members.iter();
        let of = of.filter(move |member| (member.role == MemberRole::Learner) == learners);
        of.map(|member| member.id).collect::<Vec<_>>()
    };
    let (voters, learners) = (ids(false), ids(true));
    let is_free = |id: &u64| members.iter().all(|member| member.id != *id);
    let free: Vec<u64> = (0..machines as u64).filter(is_free).collect();
    if !learners.is_empty() && random.percent(80) {
        let by = *random.pick(&learners);
        return match random.percent(50) && !voters.is_empty() {
            true => MemberChange::Replace {
                id: *random.pick(&voters),
                by,
            },
            false => MemberChange::Promote { id: by },
        };
    }
    if !free.is_empty() && (voters.len() < 3 || random.percent(60)) {
        let id = *random.pick(&free);
        let address = address(id as usize).to_string();
        return MemberChange::Add { id, address };
    }
    let all: Vec<u64> = members.iter().map(|member| member.id).collect();
    MemberChange::Remove {
        id: *random.pick(&all),
    }
}
