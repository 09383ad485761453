//! What the leader checks before it changes members: that the address is free and answers, that a learner has caught up, and
//! that the voters after the change are a quorum that answers.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{MemberError, Members, names};
use crate::progress::progress;
use crate::types::{Node, StoredMembership};

/// How far, in entries, a learner may be behind and still be given a vote.
const LAG_MAX: u64 = 1000;
/// How far, in entries, a voter may be behind and still count for the quorum after the change.
const VOTER_LAG_MAX: u64 = 10_000;
/// How long the leader waits for a learner that is further behind, before it refuses the change.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(2);
/// Time between two looks at how far the members are.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

impl Members {
    /// The node at an address that no other member has, if that member answers there.
    pub(super) async fn check_address(
        &self,
        membership: &StoredMembership,
        id: u64,
        address: String,
    ) -> Result<Node, MemberError> {
        let port = address
            .rsplit_once(':')
            .filter(|(host, _)| !host.is_empty() && (!host.contains(':') || host.starts_with('[')))
            .and_then(|(_, port)| port.parse().ok());
        if !matches!(port, Some(1u16..)) || address.contains(char::is_whitespace) {
            return Err(MemberError::Address(address));
        }
        let mut others = membership.nodes().filter(|(other, _)| **other != id);
        if let Some((other, _)) = others.find(|(_, node)| node.addr == address) {
            let id = *other;
            return Err(MemberError::AddressInUse { address, id });
        }
        if id == self.options.self_id {
            return Ok(Node::new(address));
        }
        match self.network.survey_at(id, &address).await {
            Ok(reply) => Ok(Node {
                addr: address,
                region: reply.region,
            }),
            Err(cause) => Err(MemberError::Silent { id, address, cause }),
        }
    }

    /// Waits a little until a learner has nearly all entries and may vote.
    pub(super) async fn require_caught_up(&self, id: u64) -> Result<(), MemberError> {
        let begin = Instant::now();
        loop {
            let Some(what) = self.lacks(id).await else {
                return Ok(());
            };
            if begin.elapsed() >= CATCH_UP_WITHIN {
                return Err(MemberError::Behind { id, what });
            }
            sleep(LOOK_AGAIN).await;
        }
    }

    /// Why a learner may not vote yet, if anything speaks against it.
    pub(crate) async fn lacks(&self, id: u64) -> Option<String> {
        let last = self.store.log.last().map_or(0, |last| last.index);
        let members = progress(&self.raft);
        let matched = members.iter().find(|member| member.id == id)?.matched;
        let lag = last.saturating_sub(matched.map_or(0, |id| id.index));
        if lag > LAG_MAX || matched.is_none() {
            return Some(format!("it lacks {lag} entries"));
        }
        match self.network.survey(id).await {
            None => Some("it does not respond".to_owned()),
            Some(reply) if reply.recovering => {
                Some("it may lack entries that were acknowledged".to_owned())
            }
            Some(_) => None,
        }
    }

    /// Requires that most of these voters could commit what is appended from now on. A leader that was elected just now has
    /// not heard them yet.
    pub(super) async fn require_quorum(&self, voters: &BTreeSet<u64>) -> Result<(), MemberError> {
        let begin = Instant::now();
        let needed = voters.len() / 2 + 1;
        loop {
            let able = self.able(voters).await;
            if able >= needed {
                return Ok(());
            }
            if begin.elapsed() >= self.options.election_max {
                return Err(MemberError::Quorum {
                    voters: names(voters.iter().copied()),
                    needed,
                    able,
                });
            }
            sleep(LOOK_AGAIN).await;
        }
    }

    /// How many of these voters could commit entries and elect a leader now: they answer, are not
    /// far behind, have a sound disk, and vote.
    async fn able(&self, voters: &BTreeSet<u64>) -> usize {
        let last = self.store.log.last().map_or(0, |last| last.index);
        let members = progress(&self.raft);
        let close = |id: &&u64| {
            let member = members.iter().find(|member| member.id == **id);
            member.is_some_and(|member| {
                let lag = last.saturating_sub(member.matched.map_or(0, |id| id.index));
                let silent = member.silent;
                lag <= VOTER_LAG_MAX
                    && silent.is_some_and(|silent| silent < self.options.election_max)
            })
        };
        let own = voters.contains(&self.options.self_id);
        let others = voters.iter().filter(|id| **id != self.options.self_id);
        let asked = others.filter(close).map(|id| self.network.survey(*id));
        let answers = futures::future::join_all(asked).await.into_iter().flatten();
        let sound = answers.filter(|of| !of.recovering && !of.disk_trouble);
        sound.count() + usize::from(own)
    }
}

pub(super) fn require_member(membership: &StoredMembership, id: u64) -> Result<(), MemberError> {
    if membership.get_node(&id).is_some() {
        return Ok(());
    }
    let members = names(membership.nodes().map(|(id, _)| *id));
    Err(MemberError::Unknown { id, members })
}
