//! Confirming that this member still leads: ReadIndex (Raft dissertation, 6.4).
//!
//! Each request is answered after a round of heartbeats that begins after the request, and once the
//! entries that were committed then are applied here: clients may have read them from a follower
//! that applied them sooner. Requests that come while a round is under way share the next one.
//!
//! openraft's own ReadIndex is not used: it counts the answer to an earlier append as one to a
//! later append without entries. A leader that was frozen finds such answers in its sockets when it
//! wakes, and would take itself for the leader long after it was deposed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use raftmq_store::State;
use tokio::sync::{mpsc, oneshot, watch};

use crate::network::Network;
use crate::role::Role;
use crate::types::{Raft, RaftState, Vote};

/// Requests that may wait for a round; further callers wait until there is a place.
const QUESTIONS_MAX: usize = 1024;
/// Pause before a member that did not answer is asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Pause between two looks at what is applied.
const APPLY_PAUSE: Duration = Duration::from_millis(1);

/// The handle through which leadership is confirmed.
#[derive(Clone)]
pub(crate) struct ReadIndex(mpsc::Sender<oneshot::Sender<u64>>);

impl ReadIndex {
    /// Returns the term in which this member leads, once a quorum has confirmed it after the call
    /// and everything that was committed at the call is applied here; `None` if leadership is not
    /// confirmed.
    pub(crate) async fn confirmed_term(&self) -> Option<u64> {
        let (tell, told) = oneshot::channel();
        self.0.send(tell).await.ok()?;
        told.await.ok()
    }
}

/// The task that confirms leadership for [`ReadIndex`].
pub(crate) struct Confirm {
    self_id: u64,
    raft: Raft,
    state: Arc<State>,
    network: Network,
    role: watch::Receiver<Role>,
    /// How long a round may take: the answers of a quorum, and applying what was committed.
    patience: Duration,
    asked: mpsc::Receiver<oneshot::Sender<u64>>,
}

impl Confirm {
    pub(crate) fn new(
        self_id: u64,
        raft: Raft,
        state: Arc<State>,
        network: Network,
        role: watch::Receiver<Role>,
        patience: Duration,
    ) -> (Confirm, ReadIndex) {
        let (ask, asked) = mpsc::channel(QUESTIONS_MAX);
        let confirm = Confirm {
            self_id,
            raft,
            state,
            network,
            role,
            patience,
            asked,
        };
        (confirm, ReadIndex(ask))
    }

    pub(crate) async fn run(mut self) {
        let mut waiting = Vec::new();
        while self.asked.recv_many(&mut waiting, QUESTIONS_MAX).await > 0 {
            match self.round().await {
                Some(term) => {
                    for question in waiting.drain(..) {
                        // The caller may have given up.
                        let _gone = question.send(term);
                    }
                }
                None => {
                    waiting.clear();
                    // Requests that came during the round would fail as well, only later.
                    while self.asked.try_recv().is_ok() {}
                }
            }
        }
    }

    async fn round(&self) -> Option<u64> {
        let (tell, told) = oneshot::channel();
        let look = move |state: &RaftState| {
            let config = state
                .membership_state
                .effective()
                .get_joint_config()
                .clone();
            // The commit index of the cluster, not the local one: followers apply up to it,
            // although this member may not even have flushed these entries.
            let committed = state.cluster_committed().map_or(0, |id| id.index);
            // The receiver is gone once the group is shutting down.
            let _gone = tell.send((*state.vote_ref(), config, committed));
        };
        self.raft.external_request(look).await.ok()?;
        let (vote, config, committed): (Vote, _, _) = told.await.ok()?;
        if !vote.committed || vote.leader_id.voted_for != self.self_id {
            return None;
        }
        let term = vote.leader_id.term;
        let deposed = crate::until_role(self.role.clone(), |role| role.term > term);
        let confirmed = async {
            let followed = self.followed(vote, &config).await;
            if followed {
                self.applied(committed).await;
            }
            followed
        };
        tokio::select! {
            confirmed = tokio::time::timeout(self.patience, confirmed) => {
                confirmed.is_ok_and(|confirmed| confirmed).then_some(term)
            }
            () = deposed => None,
        }
    }

    /// Returns once this member has applied the entry.
    async fn applied(&self, index: u64) {
        while self.state.applied().map_or(0, |id| id.index) < index {
            tokio::time::sleep(APPLY_PAUSE).await;
        }
    }

    /// Whether a quorum follows the leader with this vote.
    async fn followed(&self, leader: Vote, config: &[BTreeSet<u64>]) -> bool {
        let voters: BTreeSet<u64> = config.iter().flatten().copied().collect();
        let others = voters.iter().filter(|id| **id != self.self_id);
        let mut answers: FuturesUnordered<_> = others
            .map(|id| async move { self.follows(*id, leader).await.then_some(*id) })
            .collect();
        let mut followed = BTreeSet::from([self.self_id]);
        while !is_quorum(config, &followed) {
            match answers.next().await {
                Some(follower) => followed.extend(follower),
                None => return false,
            }
        }
        true
    }

    async fn follows(&self, member: u64, leader: Vote) -> bool {
        loop {
            match self.network.follows(member, leader).await {
                Ok(follows) => return follows,
                Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
    }
}

/// The sets of voters that all have to agree; one, unless members are being changed.
pub(crate) fn configs(raft: &Raft, network: &Network) -> Vec<BTreeSet<u64>> {
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let configs = metrics.membership_config.get_joint_config();
    if configs.is_empty() {
        return vec![network.links.voters().into_iter().collect()];
    }
    configs.clone()
}

/// Whether these members can decide for the group: each set of voters has to agree, of which there
/// are two while members are being changed.
pub(crate) fn is_quorum(configs: &[BTreeSet<u64>], members: &BTreeSet<u64>) -> bool {
    let majority = |voters: &BTreeSet<u64>| voters.intersection(members).count() > voters.len() / 2;
    configs.iter().all(majority)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sets_of_voters_have_to_agree() {
        let set = |ids: &[u64]| ids.iter().copied().collect::<BTreeSet<u64>>();
        let one = [set(&[0, 1, 2])];
        assert!(is_quorum(&one, &set(&[1, 2])));
        assert!(!is_quorum(&one, &set(&[2, 3, 4])));
        assert!(!is_quorum(&[set(&[0, 1, 2, 3])], &set(&[0, 1])));
        let joint = [set(&[0, 1, 2]), set(&[0, 1, 3])];
        assert!(is_quorum(&joint, &set(&[0, 1])));
        assert!(!is_quorum(&joint, &set(&[0, 2])));
        // Without voters this member cannot tell.
        assert!(is_quorum(&[], &set(&[0])));
    }
}
