//! Leadership transfer.
//!
//! Once openraft is told to transfer leadership, it takes no entries until there is a new leader,
//! and the target first flushes the entries that it was sent. So as much as possible is done
//! before. The target catches up while this member still takes entries. Then no new entry is
//! proposed until all entries under way have their outcome and the target has them. Only then
//! openraft is told. Submissions wait in the proposer's queue meanwhile. If the target does not
//! take over, because it died for example, another member is told to. If that one does not either,
//! this member stands down, so that there is an election.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesOrdered;
use openraft::async_runtime::WatchReceiver;
use raftmq_store::CommitLog;
use tokio::sync::{Mutex, OwnedSemaphorePermit, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::network::Network;
use crate::options::GroupOptions;
use crate::pb::SurveyReply;
use crate::progress::{MemberProgress, progress};
use crate::proposer::Window;
use crate::role::NotLeader;
use crate::role::{Role, RoleState};
use crate::types::{Raft, Vote, VoteRequest, log_id, vote_despite_lease};

/// How many members are told to take over, one after the other.
const TOLD_MAX: usize = 2;
/// How many election timeouts the target has to catch up, and an election may take if no target takes over.
const ELECTIONS_MAX: u32 = 4;
/// Pause between two checks of how many entries the target lacks.
const LOOK_AGAIN: Duration = Duration::from_millis(1);
/// How far, in entries, a member may be behind and still be handed leadership.
const LAG_MAX: u64 = 10_000;

/// Why leadership was not handed over.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// This member does not lead.
    #[error(transparent)]
    NotLeader(#[from] NotLeader),
    /// No other member could take over.
    #[error("no other voter of the group is caught up")]
    NoSuccessor,
    /// The chosen member has no vote in the group.
    #[error("n{0} is not a voter of the group")]
    NotVoter(u64),
    /// The chosen member lacks too many entries.
    #[error("n{id} is {lag} entries behind")]
    Behind {
        /// The member.
        id: u64,
        /// Entries it lacks.
        lag: u64,
    },
    /// The chosen member does not answer.
    #[error("n{0} does not respond")]
    Silent(u64),
    /// The chosen member could not serve.
    #[error("n{id} cannot become the leader now: {why}")]
    Unable {
        /// The member.
        id: u64,
        /// What it says of itself.
        why: &'static str,
    },
    /// The target did not take over in time.
    #[error("n{0} did not take over in time")]
    Timeout(u64),
    /// The Raft core has stopped.
    #[error("the Raft core has stopped: {0}")]
    Stopped(String),
}

/// Hands leadership over, for a command, a stop or trouble with the disk.
pub(crate) struct Transfer {
    pub(crate) options: GroupOptions,
    pub(crate) raft: Raft,
    pub(crate) network: Network,
    pub(crate) log: CommitLog,
    pub(crate) role: watch::Receiver<Role>,
    pub(crate) window: Window,
    /// The last term whose leadership this member began to transfer. The target does
    /// not wait for the lease, so the lease proves nothing any more.
    pub(crate) began: AtomicU64,
    /// Held while a transfer runs: there is one at a time.
    pub(crate) change_lock: Mutex<()>,
}

/// No term: see [`Transfer::began`].
pub(crate) const NEVER: u64 = u64::MAX;

/// Whether a member is likely to commit entries as the leader. An operator may still choose one
/// that is not, as its sends may fail only because of the present leader.
pub(crate) fn is_fit(reply: &SurveyReply) -> bool {
    !reply.gave_way && !reply.unavailable
}

impl Transfer {
    /// Whether this member began to hand over the leadership of a term.
    pub(crate) fn began_in(&self, term: u64) -> bool {
        self.began.load(Ordering::Acquire) == term
    }

    /// Transfers leadership, and returns the id of the member that leads then. A transfer that has
    /// begun is finished even if the caller stops waiting.
    pub(crate) async fn run(self: &Arc<Self>, to: Option<u64>) -> Result<u64, TransferError> {
        let this = Arc::clone(self);
        let task = crate::runtime::spawn(async move {
            let _one = this.change_lock.lock().await;
            this.hand_over(to).await
        });
        let stopped = |error: tokio::task::JoinError| TransferError::Stopped(error.to_string());
        task.await.map_err(stopped)?
    }

    async fn hand_over(&self, to: Option<u64>) -> Result<u64, TransferError> {
        let role = *self.role.borrow();
        if !role.serving {
            return Err(NotLeader {
                leader: role.leader,
            }
            .into());
        }
        // Its followers are being fenced too, and waiting for them would keep it in the routes.
        if self
            .network
            .identity
            .lineage
            .is_ending
            .load(Ordering::Relaxed)
        {
            return Err(TransferError::NoSuccessor);
        }
        let to = match to {
            Some(to) if to == self.options.self_id => return Ok(to),
            Some(to) => self.check(to).await?,
            None => self.choose(None).await?,
        };
        let closed = self.meet(to, role.term).await?;
        self.began.store(role.term, Ordering::Release);
        let mut next = to;
        for _ in 0..TOLD_MAX {
            // openraft gives up whatever term it leads when it is told, so that must still be the same term.
            if !self.leads(role.term) {
                break;
            }
            tracing::debug!(group = %self.options.group, to = next,
                "asking a member to take over leadership");
            self.raft
                .trigger()
                .transfer_leader(next)
                .await
                .map_err(|fatal| TransferError::Stopped(fatal.to_string()))?;
            if let Some(leader) = self.successor(1).await? {
                return Ok(leader);
            }
            match self.choose(Some(next)).await {
                Ok(other) => next = other,
                Err(_) => break,
            }
        }
        self.stand_down(next).await?;
        drop(closed);
        let leader = self.successor(ELECTIONS_MAX).await?;
        leader.ok_or(TransferError::Timeout(to))
    }

    /// Makes this member stop leading although no target has taken over. It votes for `next` in the
    /// next term, as if `next` had asked for its vote; if `next` does not become the leader, all
    /// members stand for election, this one too. The term is the one this member leads by now, not
    /// the one in which the transfer began: openraft may have been told just when a new term began.
    async fn stand_down(&self, next: u64) -> Result<(), TransferError> {
        let Role { state, term, .. } = *self.role.borrow();
        if state != RoleState::Leader {
            return Ok(());
        }
        tracing::debug!(group = %self.options.group,
            "no member took over leadership; stepping down");
        let last = self.log.last().map(log_id);
        let request = VoteRequest::new(Vote::new(term + 1, next), last);
        // The vote has to be saved. If a flush hangs, this member stands down when the flush ends,
        // unless there is a new leader by then.
        match timeout(
            self.options.election_max,
            vote_despite_lease(&self.raft, request),
        )
        .await
        {
            Ok(Err(fatal)) => Err(TransferError::Stopped(fatal.to_string())),
            Ok(Ok(_)) | Err(_) => Ok(()),
        }
    }

    fn leads(&self, term: u64) -> bool {
        let role = self.role.borrow();
        role.state == RoleState::Leader && role.term == term
    }

    /// Waits for another leader for as many election timeouts; `None` if there is none by then.
    async fn successor(&self, elections: u32) -> Result<Option<u64>, TransferError> {
        let own = self.options.self_id;
        let mut role = self.role.clone();
        let taken = role.wait_for(|role| role.leader.is_some_and(|leader| leader != own));
        match timeout(self.options.election_max * elections, taken).await {
            Ok(Ok(role)) => Ok(role.leader),
            Ok(Err(_)) => Err(TransferError::Stopped("its task exited".to_owned())),
            Err(_elapsed) => Ok(None),
        }
    }

    /// Waits until the target has all entries, and returns with all places of the proposer's
    /// window, so that no new entry begins. Producers' sends wait meanwhile. If the target does not
    /// catch up soon, the places are given back for a while before the next attempt.
    async fn meet(
        &self,
        to: u64,
        term: u64,
    ) -> Result<Option<OwnedSemaphorePermit>, TransferError> {
        let (min, max) = (self.options.election_min, self.options.election_max);
        let window = u64::from(self.window.size());
        let deadline = Instant::now() + max * ELECTIONS_MAX;
        let left = || deadline.saturating_duration_since(Instant::now());
        // Over a long distance, many entries are in flight even to a member that keeps up.
        if self.network.links.is_distant(to) {
            let closed = timeout(max, self.window.close()).await.ok().flatten();
            return self.within(to, term, 0, max * 2).await.map(|()| closed);
        }
        for patience in [min / 4, min / 2, max] {
            self.within(to, term, window, left()).await?;
            let until = Instant::now() + patience;
            let Ok(closed) = timeout(patience, self.window.close()).await else {
                continue;
            };
            let patience = until.saturating_duration_since(Instant::now());
            match self.within(to, term, 0, patience).await {
                Ok(()) => return Ok(closed),
                Err(TransferError::Behind { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        // The target has been close behind all the time, and another one would hardly be faster:
        // the transfer goes on once no entry is under way.
        Ok(timeout(max, self.window.close()).await.ok().flatten())
    }

    /// Waits until a member lacks no more than `entries` entries.
    async fn within(
        &self,
        to: u64,
        term: u64,
        entries: u64,
        patience: Duration,
    ) -> Result<(), TransferError> {
        let deadline = Instant::now() + patience;
        loop {
            if !self.leads(term) {
                let leader = self.role.borrow().leader;
                return Err(NotLeader { leader }.into());
            }
            let known = progress(&self.raft);
            let member = known.iter().find(|member| member.id == to);
            let lag = self.behind(member.ok_or(TransferError::NotVoter(to))?);
            if lag <= entries {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(TransferError::Behind { id: to, lag });
            }
            sleep(LOOK_AGAIN).await;
        }
    }

    fn voters(&self) -> Vec<u64> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics
            .membership_config
            .voter_ids()
            .filter(|id| *id != self.options.self_id)
            .collect()
    }

    fn behind(&self, member: &MemberProgress) -> u64 {
        let last = self.log.last().map_or(0, |id| id.index);
        last.saturating_sub(member.matched.map_or(0, |id| id.index))
    }

    /// Checks the target: once it is told to take over, the group has no leader until it does.
    async fn check(&self, to: u64) -> Result<u64, TransferError> {
        if !self.voters().contains(&to) {
            return Err(TransferError::NotVoter(to));
        }
        let known = progress(&self.raft);
        let member = known.iter().find(|member| member.id == to);
        let member = member.ok_or(TransferError::NotVoter(to))?;
        self.require_able(member).await?;
        Ok(to)
    }

    /// The voter with the most entries that can take over, other than `but`, which was told to and did not.
    /// One that is not [fit](is_fit) is the last resort.
    async fn choose(&self, but: Option<u64>) -> Result<u64, TransferError> {
        let voters = self.voters();
        let mut others = progress(&self.raft);
        others.retain(|member| voters.contains(&member.id) && Some(member.id) != but);
        others.sort_by_key(|member| self.behind(member));
        // All are asked at once. Once a voter is able, answers of those with fewer entries are not awaited.
        let asked = others.iter().map(|member| async {
            let able = self.require_able(member).await;
            able.ok().map(|reply| (member.id, is_fit(&reply)))
        });
        let mut able = asked.collect::<FuturesOrdered<_>>();
        let mut unfit = None;
        while let Some(answer) = able.next().await {
            match answer {
                Some((id, true)) => return Ok(id),
                Some((id, false)) => unfit = unfit.or(Some(id)),
                None => {}
            }
        }
        unfit.ok_or(TransferError::NoSuccessor)
    }

    /// Requires that a voter answers, is not far behind and could lead. The voter is asked now,
    /// because the time of its last answer to a heartbeat says nothing right after an election, nor
    /// after a target was told to take over: openraft sends no heartbeats from then on.
    async fn require_able(&self, member: &MemberProgress) -> Result<SurveyReply, TransferError> {
        let id = member.id;
        let lag = self.behind(member);
        if lag > LAG_MAX {
            return Err(TransferError::Behind { id, lag });
        }
        let reply = self.network.survey(id).await;
        let reply = reply.ok_or(TransferError::Silent(id))?;
        let why = match reply {
            _ if reply.leaving => "it is shutting down",
            _ if reply.disk_trouble => "its disk is full or too slow",
            _ if reply.recovering => "it does not vote until it has caught up",
            _ => return Ok(reply),
        };
        Err(TransferError::Unable { id, why })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Operators copy the id from the error into the next command, which takes `n1`.
    #[test]
    fn errors_name_members_as_commands_do() {
        let (id, lag, why) = (1, 20_000, "it is shutting down");
        let errors = [
            TransferError::NotVoter(id),
            TransferError::Behind { id, lag },
            TransferError::Silent(id),
            TransferError::Unable { id, why },
            TransferError::Timeout(id),
        ];
        for text in errors.map(|error| error.to_string()) {
            assert!(text.starts_with("n1 "), "{text}");
        }
    }
}
