//! The task that takes a member through the [`VoterState`]s after a start.

mod census;
mod rollback;
mod term;
mod witness;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{InitializeError, RaftError};
use parking_lot::Mutex;
use raftmq_store::term::next_era;
use raftmq_store::{LogId, Store};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use self::census::Census;
pub(crate) use self::rollback::RollbackCheck;
pub(crate) use self::witness::Witness;
use crate::encoding::newest_membership;
use crate::network::{Network, RepairSource};
use crate::options::GroupOptions;
use crate::types::{Raft, RaftState, Types, store_log_id};
use crate::vote_keeper::{VoteKeeper, spent_vote};
use crate::voter_state::VoterState;

/// How long a member leaves it to each member with a lower id to form the group, before it does so
/// itself.
const FORM_AFTER: Duration = Duration::from_millis(300);
/// Time between two rounds of questions to the other members.
const ASK_AGAIN: Duration = Duration::from_millis(100);
/// Time without a leader after which a recovering member asks whether the others are a quorum, and
/// the time between two such rounds.
const UNLED: Duration = Duration::from_secs(3);
const COUNT_AGAIN: Duration = Duration::from_millis(500);
/// Interval between warnings about `raftVoteDespiteLoss`.
const OVERRIDE_WARN_EVERY: Duration = Duration::from_secs(60);

/// Warns for as long as the member runs: the override also applies to the next loss.
pub(crate) async fn warn_of_override(group: String, member: u64) {
    loop {
        tracing::warn!(%group, member,
            "raftVoteDespiteLoss=true is set: losing this member's disk can lose acknowledged \
            messages. Once the group has recovered, remove it from the config file and restart");
        tokio::time::sleep(OVERRIDE_WARN_EVERY).await;
    }
}

/// The task that finds out after a start whether this member may vote, and lets it vote once it
/// may.
pub(crate) struct VotingRecovery {
    pub(crate) options: GroupOptions,
    pub(crate) raft: Raft,
    pub(crate) store: Store,
    pub(crate) network: Network,
    pub(crate) repair_source: Arc<RepairSource>,
    /// When a leader was last heard.
    pub(crate) heard: Arc<Mutex<Instant>>,
    /// Notified when a Raft request waits for this member to leave [`VoterState::Undecided`].
    pub(crate) request_waits: Arc<Notify>,
    pub(crate) vote: Arc<VoteKeeper>,
    /// The state at the start. A later [`RollbackCheck`] leaves the recovery to the next start.
    pub(crate) initial: VoterState,
    pub(crate) voter_state: watch::Sender<VoterState>,
}

impl VotingRecovery {
    /// Runs until this member may vote. Here and below, `None` means that the Raft core has stopped
    /// or the store is poisoned, which is reported elsewhere.
    pub(crate) async fn run(self) -> Option<()> {
        let mut state = self.initial;
        if state == VoterState::Undecided {
            state = self.decide().await?;
            self.set(state);
        }
        if let VoterState::Joining { floor } = state {
            let mut metrics = self.raft.metrics();
            while self.store.log.last() < Some(floor) {
                metrics.changed().await.ok()?;
            }
            self.set(VoterState::Full);
            return Some(());
        }
        if state != VoterState::Full {
            return self.recover().await;
        }
        self.form().await;
        self.await_first_entry().await
    }

    /// A member that has voted cannot form the group. So if the first candidate loses its log before
    /// it leads, no member could. This one then discards its vote, as a wiped member would have.
    async fn await_first_entry(&self) -> Option<()> {
        let is_empty = || self.store.log.next_index() == 0;
        while is_empty() {
            tokio::time::sleep(UNLED).await;
            if is_empty() && self.census().await?.is_blank() {
                self.set(VoterState::Undecided);
                let vote = self.vote.clone();
                save(move || vote.discard_at_restart()).await?;
                self.repair_source
                    .ask_restart("no member has the group's first entry");
                break;
            }
        }
        Some(())
    }

    /// Finds out whether the group is new and which term it is in, and saves both.
    async fn decide(&self) -> Option<VoterState> {
        if self.options.join && self.store.log.last().is_none() {
            tracing::info!(group = %self.options.group, member = self.options.self_id,
                "this member waits to be added to its group (raftJoin)");
        }
        let census = self.conclusive_census().await?;
        let exists = census.group_exists();
        // A vote that was corrupt or outdated has left this mark; a deleted one has not.
        let is_deleted = !self.vote.recovering();
        // Before the floor: with a vote, a log and no mark, a restart would make this member vote.
        if self.vote.recovering() != exists {
            let vote = self.vote.clone();
            save(move || vote.set_recovering(exists)).await?;
        }
        let floor = census.floor_of_new_history().filter(|_| is_deleted);
        if let (None, Some(floor)) = (self.vote.vote(), floor.or_else(|| census.floor())) {
            self.save_floor(floor).await?;
        }
        if let (None, Some(floor)) = (self.vote.vote(), census.floor_of_lost_start())
            && !self.options.join
        {
            // In this order, because a member with a vote cannot write the first entry. Writing it
            // also begins an election in term 1.
            let election = &self.network.election;
            election.spent.store(floor.leader_id.term, Relaxed);
            self.vote.spend_terms(floor.leader_id.term);
            self.write_first_entry().await;
            self.save_floor(floor).await?;
        }
        self.network.identity.lineage.decide(self.vote.term());
        Some(match exists {
            true => VoterState::Recovering,
            false => VoterState::Full,
        })
    }

    fn set(&self, voter_state: VoterState) {
        let stands = voter_state.votes_for(self.store.log.last()) && !self.repair_source.leaving();
        self.raft.runtime_config().elect(stands);
        self.voter_state.send_replace(voter_state);
    }

    /// Writes the first entry if no member has. Any member may do it, since all write the same one;
    /// doing it one after the other saves a split vote.
    async fn form(&self) {
        let options = &self.options;
        let before = options
            .peers
            .iter()
            .filter(|peer| peer.id < options.self_id)
            .count();
        for _ in 0..before {
            match self.raft.is_initialized().await {
                Ok(false) => tokio::time::sleep(FORM_AFTER).await,
                Ok(true) | Err(_) => return,
            }
        }
        self.write_first_entry().await;
    }

    async fn write_first_entry(&self) {
        let options = &self.options;
        match self.raft.initialize(options.nodes()).await {
            Ok(()) => tracing::info!(group = %options.group, member = options.self_id,
                members = options.peers.len(), "formed the group"),
            // This member has a log or has voted already.
            Err(RaftError::APIError(InitializeError::<Types>::NotAllowed(_))) => {}
            Err(error) => tracing::error!(group = %options.group, member = options.self_id,
                %error, "cannot form the group"),
        }
    }

    async fn recover(&self) -> Option<()> {
        let options = &self.options;
        if self.store.log.last().is_some() {
            tracing::warn!(group = %options.group, member = options.self_id,
                "this member may lack entries it acknowledged: it does not vote until it has caught up");
        } else if !options.join {
            // Also at the first start of a group, if the others were sooner.
            tracing::info!(group = %options.group, member = options.self_id,
                "the group has entries and this member has none: it votes once it has caught up");
        }
        let mut metrics = self.raft.metrics();
        let mut asked = Instant::now();
        let mut target = None;
        let mut next_query = Instant::now();
        loop {
            if target.is_none()
                && Instant::now() >= next_query
                && let Some(leader) = self.leader()
            {
                target = self.log_end_of(leader).await;
                next_query = Instant::now() + ASK_AGAIN;
            }
            if target.is_some() && self.store.state.applied() >= target && self.caught_up() {
                break;
            }
            // The vote does not tell whether there is a leader: it still names the last one when
            // that is gone, or was this member.
            let unled = self.heard.lock().elapsed();
            if unled >= UNLED && asked.elapsed() >= COUNT_AGAIN {
                self.salvage().await?;
                asked = Instant::now();
            }
            tokio::select! {
                changed = metrics.changed() => changed.ok()?,
                () = tokio::time::sleep(ASK_AGAIN) => {}
            }
        }
        let (log, vote) = (self.store.log.clone(), self.vote.clone());
        save(move || log.flush().and_then(|()| vote.set_recovering(false))).await?;
        self.set(VoterState::Full);
        tracing::info!(group = %options.group, member = options.self_id,
            "this member has caught up and votes again");
        Some(())
    }

    /// What a candidate needs at least. With an older log it would count the voters from before the
    /// takeover.
    fn generation_floor(&self) -> Option<LogId> {
        let generation = self.network.identity.lineage.number();
        (generation > 0).then(|| crate::generation::floor(generation))
    }

    fn leader(&self) -> Option<u64> {
        self.raft.server_metrics().borrow_watched().current_leader
    }

    /// The last entry of the leader's log, if it still leads. Its commit index would not do as the
    /// target: a request may carry an old one, and the leader may yet commit later entries on the
    /// strength of acknowledgements that this member sent before the loss.
    async fn log_end_of(&self, leader: u64) -> Option<LogId> {
        let reply = match leader == self.options.self_id {
            true => self
                .repair_source
                .survey(VoterState::Recovering, Some(&self.raft)),
            false => self.network.survey(leader).await?,
        };
        census::last(&reply).filter(|_| reply.leads && reply.term >= self.vote.term())
    }

    /// True once an entry of the present leader's own term is applied here: the leader had every
    /// committed entry before it wrote that one.
    fn caught_up(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let Some(committed) = &metrics.cluster_committed else {
            return false;
        };
        metrics.vote.committed
            && committed.leader_id.term == metrics.vote.leader_id.term
            && metrics.last_applied.as_ref() >= Some(committed)
    }

    /// Lets this member vote again, but only for candidates with the longest log, if the members
    /// that have lost nothing are no quorum. With `raftVoteDespiteLoss`, any log will do.
    ///
    /// Invariant: a leader that needs such a vote leads a later era than that of the longest log.
    /// Queue offsets may be assigned again, and every member finds that fork in its log.
    async fn salvage(&self) -> Option<()> {
        let census = self.census().await?;
        let (longest, is_overridden) = (census.longest_log(), self.options.vote_despite_loss);
        let floor = (longest.filter(|_| !is_overridden)).max(self.generation_floor());
        let voter_state = VoterState::Salvaging { floor };
        let is_outdated = self.vote.vote().is_some_and(|vote| census.predates(vote));
        let is_outdated = is_outdated || census.predates_takeover;
        let knows_voters = (census.has_membership || !self.options.join) && !is_outdated;
        let is_needed = is_overridden || (knows_voters && census.needs_salvage());
        let before = *self.voter_state.borrow();
        if is_needed && before != voter_state {
            // Entry 0 precedes every election, so a log that ends there has shown nobody an offset.
            let last_term = longest.filter(|it| it.index > 0).map(|it| it.term);
            // Once for each loss: the next leader's entries must not make this member depose it.
            if before.abstains()
                && let Some(term) = last_term.and_then(next_era)
                && term > self.vote.term()
                && census.is_voter()
            {
                self.raise_term(spent_vote(term)).await?;
            }
            tracing::error!(group = %self.options.group, member = self.options.self_id,
                ?longest,
                    "too few members have all the entries that they acknowledged: continuing with \
                     the longest available log; entries may be lost");
            self.set(voter_state);
        }
        Some(())
    }

    /// Surveys the members of the newest membership that any member knows. This member may have
    /// lost membership entries, and its config may be outdated.
    async fn census(&self) -> Option<Census> {
        let own = |state: &RaftState| {
            let stored = state.membership_state.effective();
            stored.log_id().map(|at| (at, stored.membership().clone()))
        };
        let mut newest = self.raft.with_raft_state(own).await.ok()?;
        let links = &self.network.links;
        let replies = loop {
            let asked = links.others();
            let replies = self.network.survey_others().await;
            let reported = newest_membership(replies.iter().map(|(_, reply)| reply));
            newest = reported.into_iter().chain(newest).max_by_key(|(at, _)| *at);
            for (id, node) in newest.iter().flat_map(|(_, members)| members.nodes()) {
                links.learn(*id, &node.addr);
            }
            if links.others() == asked {
                break replies;
            }
        };
        Some(Census {
            self_id: self.options.self_id,
            last: self.store.log.last().or_else(|| self.store.log.purged()),
            has_membership: newest.is_some(),
            predates_takeover: newest.as_ref().map(|(at, _)| store_log_id(at))
                < self.generation_floor(),
            configs: match newest {
                Some((_, membership)) => membership.get_joint_config().clone(),
                None => vec![
                    links
                        .others()
                        .into_iter()
                        .chain([self.options.self_id])
                        .collect(),
                ],
            },
            replies: replies.into_iter().collect(),
        })
    }
}

/// Runs a write that waits for the disk. A failure poisons the store, which stops this member.
async fn save(work: impl FnOnce() -> raftmq_store::Result<()> + Send + 'static) -> Option<()> {
    crate::blocking::spawn_blocking(work).await.ok()?.ok()
}
