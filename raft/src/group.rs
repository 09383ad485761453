//! The handle to a running member.
//!
//! Functions that wait for Raft or the network return a boxed future instead of being `async`. The
//! code of an `async fn` is compiled in the crate that awaits it, so every program and test that
//! uses this crate would compile that part of openraft and the transport again.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use raftmq_proto::code::response;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::table;
use raftmq_store::budget::WriteClass;
use raftmq_store::{DurationCounts, LogId, Store};
use tokio::runtime::{Handle, Runtime};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout};

use crate::clock::GroupClock;
use crate::health::{Obstacle, Prober, Trouble};
use crate::members::{MemberChange, MemberError, MemberStatus};
use crate::network::{ForwardError, ForwardHandler, Origin, cause};
use crate::network::{Forwarded, all_responses, first_response};
use crate::options::{GroupOptions, Peer, StartError};
use crate::parts::Parts;
use crate::progress::{MemberProgress, progress};
use crate::proposer::{Done, ProposeError, ProposerLoad, Stored, Submission, classify};
use crate::quorum_state::{QuorumLoss, QuorumState, lost};
use crate::regions::{RegionStatus, SwitchError};
use crate::role::{NotLeader, Role, RoleState};
use crate::start::start;
use crate::transfer::{TransferError, is_fit};
use crate::trim::trim;
use crate::types::store_log_id;
use crate::upkeep::{DiskTrouble, ScrubStats};
use crate::voter_state::VoterState;

/// See [`Group::ask_reachable`].
const SILENT_MEMBER_WAIT: Duration = Duration::from_millis(100);

/// Most threads for large entries, the disk and name resolution. A DNS server that does not answer
/// blocks one thread for each peer.
const BLOCKING_THREADS_MAX: usize = 64;

/// One member of a running group. Clones are handles to the same member.
#[derive(Clone)]
pub struct Group {
    inner: Arc<Parts>,
}

/// Positions in the log of this member. `log_start ≤ applied ≤ committed ≤ last` and
/// `flushed ≤ last`; on a follower `committed` may be ahead of `flushed`, when a quorum of other
/// members has flushed sooner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Watermarks {
    /// First byte that is still on disk.
    pub log_start: u64,
    /// Physical offset after the last byte appended.
    pub log_end: u64,
    /// Physical offset after the last byte on disk.
    pub flushed_position: u64,
    /// Last entry applied: consumers can read it.
    pub applied: Option<LogId>,
    /// Last entry known to be on a quorum.
    pub committed: Option<LogId>,
    /// Last entry appended here.
    pub last: Option<LogId>,
}

/// The threads of a member that is starting. If the start fails or is cancelled, they are stopped
/// without waiting for them.
struct Starting(Option<Runtime>);

impl Drop for Starting {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl Group {
    /// Starts this member over its store. Returns once it listens and takes part in the group, not
    /// once there is a leader: watch [`role`](Self::role) for that.
    ///
    /// `forward` answers requests that other members forward here; it is called on the runtime
    /// that this function is called on.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start(
        options: GroupOptions,
        store: Store,
        forward: Arc<dyn ForwardHandler>,
    ) -> BoxFuture<'static, Result<Group, StartError>> {
        Box::pin(async move {
            let config = Arc::new(options.validate()?);
            if crate::sim::world().is_some() {
                let parts = start(options, config, store, forward, Handle::current()).await?;
                let inner = Arc::new(parts);
                return Ok(Group { inner });
            }
            let span = tracing::Span::current();
            let runtime = tokio::runtime::Builder::new_multi_thread()
                // Invariant: one thread. With more, a deposed leader's replication task in this
                // version of openraft can pair its old vote with a later commit index.
                .worker_threads(1)
                .thread_name(format!("raft-n{}", options.self_id))
                // These threads serve this member only. They stay in the caller's tracing span, so
                // that every line logged on them, also by openraft, shows the group.
                .on_thread_start(move || std::mem::forget(span.clone().entered()))
                .max_blocking_threads(BLOCKING_THREADS_MAX)
                .enable_all()
                .build()
                .map_err(StartError::Threads)?;
            let caller = Handle::current();
            let raft_runtime = runtime.handle().clone();
            let mut starting = Starting(Some(runtime));
            let started = raft_runtime
                .spawn(start(options, config, store, forward, caller))
                .await
                .map_err(|error| StartError::Store(format!("a task failed: {error}")))
                .and_then(|started| started);
            match started {
                Ok(mut inner) => {
                    *inner.runtime.get_mut() = starting.0.take();
                    Ok(Group {
                        inner: Arc::new(inner),
                    })
                }
                Err(error) => Err(error),
            }
        })
    }

    /// Has messages, operations or both stored and applied; `done` is told the outcome.
    pub fn submit(&self, submission: impl Into<Submission>, done: Done) {
        match (submission.into(), crate::sim::world()) {
            (Submission::Step(step), Some(world)) => world.intercept(self, step, done),
            (submission, _) => self.admit(submission, done),
        }
    }

    pub(crate) fn admit(&self, submission: Submission, done: Done) {
        let is_step = |op| matches!(op, &raftmq_proto::command::Op::Step(_));
        let level = match &submission {
            Submission::Step(_) => self.inner.store.state.feature_level(),
            Submission::Ops(ops) | Submission::OpsInTerm(_, ops) if ops.iter().any(is_step) => {
                self.inner.store.state.feature_level()
            }
            _ => table::FEATURE_LEVEL_NEWEST,
        };
        let needed = table::FEATURE_LEVEL_STEPS;
        if level < needed {
            return done(Err(ProposeError::FeatureLevel { level, needed }));
        }
        if let Some(limit) = self.inner.options.standby_lag_max
            && let WriteClass::Send | WriteClass::Pending = classify(&submission)
            && let Err(error) = self.inner.regions.admit_send(limit)
        {
            return done(Err(error));
        }
        self.inner.proposer.submit(submission, done);
    }

    /// As [`submit`](Self::submit), and waits for the outcome. The submission may still be applied
    /// after the caller has stopped waiting.
    ///
    /// # Errors
    /// See [`ProposeError`]: `Late` after `within`, `NoQuorum` as soon as too few members answer.
    pub async fn propose(
        &self,
        submission: impl Into<Submission>,
        within: Duration,
    ) -> Result<Stored, ProposeError> {
        let (tell, outcome) = oneshot::channel();
        let done = Box::new(move |result| drop(tell.send(result)));
        self.submit(submission, done);
        self.outcome(outcome, within).await
    }

    /// Waits for the outcome of a submission, with the limits of [`propose`](Self::propose).
    ///
    /// # Errors
    /// See [`propose`](Self::propose).
    pub async fn outcome<T>(
        &self,
        outcome: oneshot::Receiver<Result<T, ProposeError>>,
        within: Duration,
    ) -> Result<T, ProposeError> {
        tokio::select! {
            outcome = timeout(within, outcome) => match outcome {
                Ok(outcome) => outcome.unwrap_or(Err(ProposeError::Closed)),
                Err(_elapsed) => {
                    let within_ms = u64::try_from(within.as_millis()).unwrap_or(u64::MAX);
                    Err(ProposeError::Late { within_ms })
                }
            },
            loss = self.lost() => {
                let group = self.name().to_owned();
                Err(ProposeError::NoQuorum { group, loss })
            }
        }
    }

    /// Group time, which every decision about stored messages uses instead of the local clock.
    pub fn clock(&self) -> &GroupClock {
        &self.inner.clock
    }

    /// Raises the group's feature level as far as all its members allow, and returns the level. Does nothing unless this
    /// member leads.
    pub fn raise_feature_level(&self) -> BoxFuture<'_, u32> {
        Box::pin(async move { self.inner.levels.raise().await })
    }

    /// This member's role, now and at every change.
    pub fn role(&self) -> watch::Receiver<Role> {
        self.inner.role.clone()
    }

    /// Whether the current term began with a leadership transfer to this member.
    pub fn was_handed_leadership(&self) -> bool {
        let election = &self.inner.transfer.network.election;
        election.transferred.load(Ordering::Relaxed) == self.inner.role.borrow().term
    }

    /// Whether this member leads and a quorum has answered it within its lease.
    pub fn holds_lease(&self) -> bool {
        self.inner.lease.holds()
    }

    /// Whether the group can have a leader, as seen from this member: now and at every change.
    pub fn quorum_state(&self) -> watch::Receiver<QuorumState> {
        self.inner.quorum_state.clone()
    }

    /// Returns the reason once the group can have no leader.
    pub async fn lost(&self) -> Arc<QuorumLoss> {
        lost(self.quorum_state()).await
    }

    /// Whether this member leads, has applied everything that earlier leaders acknowledged, and has
    /// not noticed a loss of the quorum.
    pub fn serves(&self) -> bool {
        self.inner.role.borrow().serving
            && !matches!(*self.inner.quorum_state.borrow(), QuorumState::Lost(_))
    }

    /// Why this member can no longer take part, once it cannot: its Raft core or its store has
    /// failed, and the process should end with this reason.
    pub fn fatal(&self) -> watch::Receiver<Option<Arc<str>>> {
        self.inner.fatal.clone()
    }

    /// Confirms with a quorum that this member still leads (ReadIndex). A read of its applied state
    /// after that misses nothing that was acknowledged before the call. Costs a round of
    /// heartbeats.
    ///
    /// # Errors
    /// When this member does not lead, or no quorum answers within the lease.
    pub async fn confirm_leadership(&self) -> Result<(), NotLeader> {
        let role = *self.inner.role.borrow();
        if !role.serving {
            return Err(NotLeader {
                leader: role.leader.filter(|id| *id != self.self_id()),
            });
        }
        if self.inner.transfer.began_in(role.term) {
            return Err(NotLeader { leader: None });
        }
        // The lease is not enough: a process that was frozen may still take its lease for valid,
        // although another leader was elected meanwhile.
        let term = tokio::select! {
            term = self.inner.read_index.confirmed_term() => term,
            _lost = self.lost() => None,
        };
        if term == Some(role.term) {
            return Ok(());
        }
        let leader = self.inner.role.borrow().leader;
        Err(NotLeader {
            leader: leader.filter(|id| *id != self.self_id()),
        })
    }

    /// [`forward_as`](Self::forward_as) for a request that the leader answers at once, on this
    /// member's authority: the leader checks no permission.
    ///
    /// # Errors
    /// See [`ForwardError`].
    pub async fn forward(
        &self,
        request: RemotingCommand,
        client: SocketAddr,
        timeout: Duration,
    ) -> Result<RemotingCommand, ForwardError> {
        self.forward_as(request, Origin::member(client), timeout, false)
            .await
    }

    /// The forwarded short requests and long polls that are in flight, from or to this member.
    pub fn forwarded(&self) -> [usize; 2] {
        self.inner.forwarder.in_flight()
    }

    /// Sends a client's request to the leader and returns its answer. With `held`, the leader may hold the request for a
    /// while, as it does a long poll. Held requests have their own limit, so that they cannot crowd out short
    /// ones.
    ///
    /// # Errors
    /// See [`ForwardError`]: each says whether the request may have been processed.
    pub fn forward_as(
        &self,
        request: RemotingCommand,
        origin: Origin,
        timeout: Duration,
        held: bool,
    ) -> BoxFuture<'_, Result<RemotingCommand, ForwardError>> {
        Box::pin(async move {
            let role = *self.inner.role.borrow();
            let leader = role.leader.ok_or(ForwardError::NoLeader)?;
            if leader == self.self_id() {
                return Err(match role.state {
                    RoleState::Leader => ForwardError::Leader,
                    // This member led before it restarted, and no leader has been elected since.
                    RoleState::Follower | RoleState::Candidate | RoleState::Learner => {
                        ForwardError::NoLeader
                    }
                });
            }
            let forwarder = &self.inner.forwarder;
            let reply = forwarder.send(leader, &request, origin, timeout, held);
            let reply = reply.await?;
            // The response to a held request says nothing about the link at this time.
            if !held && reply.code == response::SUCCESS {
                self.inner.health.lock().request_succeeded(Instant::now());
            }
            Ok(reply)
        })
    }

    /// Sends a request to all [other members](Self::others_with_clients), each of which answers it for itself, and returns the answers that arrive in time.
    pub fn ask_others<'a>(
        &'a self,
        request: &'a RemotingCommand,
        timeout: Duration,
    ) -> BoxFuture<'a, Vec<RemotingCommand>> {
        Box::pin(all_responses(self.ask_each(request, timeout, false)))
    }

    /// Sends a request to one member, which may be a standby, and returns its response in time.
    pub fn ask_member<'a>(
        &'a self,
        member: u64,
        request: &'a RemotingCommand,
        timeout: Duration,
    ) -> BoxFuture<'a, Option<RemotingCommand>> {
        let origin = Origin::member(self.local_addr());
        let sent = self
            .inner
            .forwarder
            .send(member, request, origin, timeout, false);
        Box::pin(async { all_responses(vec![Box::pin(sent) as _]).await.pop() })
    }

    /// As [`ask_others`](Self::ask_others), but a leader waits only briefly for members that do not
    /// respond to its heartbeats.
    pub fn ask_reachable<'a>(
        &'a self,
        request: &'a RemotingCommand,
        timeout: Duration,
    ) -> BoxFuture<'a, Vec<RemotingCommand>> {
        Box::pin(all_responses(self.ask_each(request, timeout, true)))
    }

    /// As [`ask_others`](Self::ask_others), for a request that one member is enough for. Returns
    /// the first response that `is_enough`, and cancels the other requests.
    pub fn ask_any<'a>(
        &'a self,
        request: &'a RemotingCommand,
        timeout: Duration,
        is_enough: fn(&RemotingCommand) -> bool,
    ) -> BoxFuture<'a, Option<RemotingCommand>> {
        Box::pin(first_response(
            self.ask_each(request, timeout, false),
            is_enough,
        ))
    }

    /// As [`ask_any`](Self::ask_any), with the patience of [`ask_reachable`](Self::ask_reachable).
    pub fn ask_any_reachable<'a>(
        &'a self,
        request: &'a RemotingCommand,
        timeout: Duration,
        is_enough: fn(&RemotingCommand) -> bool,
    ) -> BoxFuture<'a, Option<RemotingCommand>> {
        Box::pin(first_response(
            self.ask_each(request, timeout, true),
            is_enough,
        ))
    }

    fn ask_each<'a>(
        &'a self,
        request: &'a RemotingCommand,
        timeout: Duration,
        hurry: bool,
    ) -> Vec<Forwarded<'a>> {
        let (forwarder, own) = (&self.inner.forwarder, self.local_addr());
        let lease = self.inner.lease.length();
        let silent: Vec<u64> = progress(&self.inner.raft)
            .into_iter()
            .filter(|member| hurry && member.silent.is_none_or(|silent| silent > lease))
            .map(|member| member.id)
            .collect();
        let others = self.others_with_clients();
        let asked = others.into_iter().map(|member| {
            let timeout = match silent.contains(&member) {
                true => timeout.min(SILENT_MEMBER_WAIT),
                false => timeout,
            };
            Box::pin(forwarder.send(member, request, Origin::member(own), timeout, false)) as _
        });
        asked.collect()
    }

    /// Changes the members of the group, one change at a time. Returns once the change is
    /// committed.
    ///
    /// # Errors
    /// See [`MemberError`]; nothing has changed then, except after `HalfDone`, `Stopped` and `Timeout`.
    pub fn change_members(&self, change: MemberChange) -> BoxFuture<'_, Result<(), MemberError>> {
        Box::pin(async move { self.inner.members.change(change).await })
    }

    /// Asks all members about themselves, and tells what this member knows of them.
    pub fn member_status(&self) -> BoxFuture<'_, Vec<MemberStatus>> {
        Box::pin(async move { self.inner.members.status().await })
    }

    /// Whether this member has been removed from its group: it goes on forwarding, and
    /// does not count for a quorum.
    pub fn removed(&self) -> watch::Receiver<bool> {
        self.inner.removed.clone()
    }

    /// The group's regions, and the lag of its standby.
    pub fn region_status(&self) -> RegionStatus {
        self.inner.regions.status()
    }

    /// Has the voters and the leader move to a region, and returns once that order is replicated.
    /// Clients get `wait` to connect to that region before, and to leave the others afterwards.
    ///
    /// # Errors
    /// See [`SwitchError`].
    pub fn switch_region<'a>(
        &'a self,
        region: &'a str,
        wait: Duration,
    ) -> BoxFuture<'a, Result<(), SwitchError>> {
        Box::pin(self.inner.regions.switch(region, wait))
    }

    /// Whether a member is in a region without voters.
    pub fn is_standby(&self, member: u64) -> bool {
        let links = &self.inner.transfer.network.links;
        links.layout().is_standby(member)
    }

    /// Whether this member is a standby, and no switchover is in progress.
    pub fn is_idle_standby(&self) -> bool {
        self.inner.regions.is_idle_standby()
    }

    /// A member whose log has another ID: it or this one was installed again with an empty store.
    pub fn member_with_other_log(&self) -> Option<u64> {
        self.inner.transfer.network.identity.member_with_other_log()
    }

    /// Whether a switchover is in progress.
    pub fn switching(&self) -> watch::Receiver<bool> {
        self.inner.regions.is_switching.subscribe()
    }

    /// Whether a member is in another region than this one.
    pub fn is_distant(&self, member: u64) -> bool {
        self.inner.transfer.network.links.is_distant(member)
    }

    /// Whether this member belongs in the routes. A standby member does only during a switchover.
    pub fn listed(&self) -> watch::Receiver<bool> {
        self.inner.regions.is_listed.subscribe()
    }

    /// The other members that belong in the routes.
    pub fn others_with_clients(&self) -> Vec<u64> {
        self.inner.regions.others_with_clients()
    }

    /// Whether the leader that this member knows answers; true if this member leads itself.
    pub fn leader_answers(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let leader = self.inner.role.borrow().leader;
            match leader {
                None => false,
                Some(leader) if leader == self.self_id() => true,
                Some(leader) => self.inner.transfer.network.survey(leader).await.is_some(),
            }
        })
    }

    /// Positions in this member's log, now.
    pub fn watermarks(&self) -> Watermarks {
        let log = &self.inner.store.log;
        let committed = {
            let metrics = self.inner.raft.data_metrics();
            let metrics = metrics.borrow_watched();
            metrics.local_committed.as_ref().map(store_log_id)
        };
        let (applied, last) = (self.inner.store.state.applied(), log.last());
        // openraft reports a new leader's commit while the truncation and the append still wait.
        let committed = committed.filter(|id| Some(*id) <= last);
        Watermarks {
            log_start: log.min_position(),
            log_end: log.end_position(),
            flushed_position: log.flushed_position(),
            applied,
            // openraft's metrics may report an entry as committed only after the store has applied it.
            committed: committed.max(applied),
            last,
        }
    }

    /// The replication progress of all members; empty unless this member leads.
    pub fn progress(&self) -> Vec<MemberProgress> {
        progress(&self.inner.raft)
    }

    /// Submissions that wait to be proposed by this member, and entries whose outcome is not known yet.
    pub fn proposer_load(&self) -> ProposerLoad {
        self.inner.proposer.load()
    }

    /// How long entries that this member proposed took until they were committed and applied.
    pub fn commit_durations(&self) -> DurationCounts {
        self.inner.proposer.durations()
    }

    /// True while this member does not vote, or not for every candidate. Either it may lack entries
    /// that it acknowledged: its machine stopped while it ran with ASYNC_FLUSH, its vote file was
    /// damaged, or its store is new and the group's is not. Or it has just started with a new store
    /// and does not know yet whether the group is new too. It becomes false once the member has
    /// caught up.
    pub fn recovering(&self) -> bool {
        *self.inner.voter_state.borrow() != VoterState::Full
    }

    /// This member's id.
    pub fn self_id(&self) -> u64 {
        self.inner.options.self_id
    }

    /// The group's name.
    pub fn name(&self) -> &str {
        &self.inner.options.group
    }

    /// Members as the membership in the log has them, or as configured while there is none.
    pub fn peers(&self) -> Vec<Peer> {
        let metrics = self.inner.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        if metrics.membership_config.log_id().is_none() {
            return self.inner.options.peers.clone();
        }
        let peer = |(id, node): (&u64, &crate::types::Node)| {
            let (host, port) = node.addr.rsplit_once(':')?;
            let host = host
                .trim_start_matches('[')
                .trim_end_matches(']')
                .to_owned();
            Some(Peer {
                id: *id,
                host,
                port: port.parse().ok()?,
            })
        };
        metrics.membership_config.nodes().filter_map(peer).collect()
    }

    /// Where this member listens for the others.
    pub fn local_addr(&self) -> SocketAddr {
        self.inner.local
    }

    /// The runtime of the proposer and the Raft core; `None` once this member has stopped.
    /// Whatever else runs there must be brief, as it delays heartbeats.
    pub fn event_loop(&self) -> Option<Handle> {
        let runtime = self.inner.runtime.lock();
        runtime.as_ref().map(|runtime| runtime.handle().clone())
    }

    /// Whether so many sends are in flight that the event loop should run no connection.
    pub fn is_busy(&self) -> bool {
        self.inner.proposer.is_busy()
    }

    /// The store of this member. Every task may read from it; only the Raft core writes.
    pub fn store(&self) -> &Store {
        &self.inner.store
    }

    /// Transfers leadership to a voter, by default to the one with the most entries and a sound
    /// disk, and returns its id once it leads. Submissions are refused with the new leader's id
    /// from the moment the transfer begins.
    ///
    /// # Errors
    /// See [`TransferError`].
    pub fn transfer_leader(&self, to: Option<u64>) -> BoxFuture<'_, Result<u64, TransferError>> {
        Box::pin(async move { self.inner.transfer.run(to).await })
    }

    /// Trims the log on all members up to the segment that holds `position`, or less if a row still
    /// refers to an earlier record. A member that does not lead asks the leader to do it. Returns
    /// once the trim is applied; the files are removed in the background.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub fn trim(&self, position: u64) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move {
            let role = *self.inner.role.borrow();
            match role.leader {
                Some(leader) if leader != self.self_id() => {
                    let asked = self.inner.transfer.network.trim(leader, position).await;
                    asked.map_err(|status| {
                        let reason = cause(&status);
                        tracing::info!(
                            group = self.name(),
                            leader,
                            reason,
                            "the leader did not trim the log"
                        );
                        ProposeError::NotLeader {
                            leader: Some(leader),
                        }
                    })
                }
                _ => trim(&self.inner.store, &self.inner.proposer, position).await,
            }
        })
    }

    /// The reason, once this member has to be stopped and started again in the same process: to be
    /// seeded from another member, or to have its state database built again.
    pub fn restart_wanted(&self) -> watch::Receiver<Option<Arc<str>>> {
        self.inner.restart.clone()
    }

    /// What is wrong with this member's disk, if anything is.
    pub fn disk_trouble(&self) -> watch::Receiver<Option<DiskTrouble>> {
        self.inner.disk_trouble.clone()
    }

    /// Keeps probing whether sends through this member would succeed, for
    /// [`is_unavailable`](Self::is_unavailable) and [`trouble`](Self::trouble). To be run once, on
    /// the runtime that [`start`](Self::start) was called on.
    pub fn run_probes(&self, obstacle: Obstacle) -> BoxFuture<'static, ()> {
        let parts = Arc::clone(&self.inner);
        Box::pin(Prober { parts, obstacle }.run())
    }

    /// Whether sends through this member fail, and that is no fault of the whole group. Never waits
    /// for the disk or the Raft thread.
    pub fn is_unavailable(&self) -> bool {
        self.inner.health.lock().is_unavailable()
    }

    /// What is wrong with this member, if anything is. Never waits for the disk or the Raft thread.
    pub fn trouble(&self) -> Option<Trouble> {
        let flush = match *self.inner.disk_trouble.borrow() {
            Some(DiskTrouble::Stalled(time)) => Some(time),
            Some(DiskTrouble::Full) | None => None,
        };
        let trouble = self.inner.health.lock().trouble(flush, Instant::now());
        trouble.or_else(|| self.recovering().then_some(Trouble::Recovering))
    }

    /// By member, `cause: description` of this member's [`trouble`](Self::trouble), and of that
    /// which others report while their sends fail.
    pub fn trouble_reports(&self) -> BTreeMap<u64, String> {
        let mut reports = self.inner.health.lock().reports(Instant::now());
        reports.extend(self.trouble().map(|own| (self.self_id(), own.report())));
        reports
    }

    /// Whether another member responds, gets sends through, and has not recently been a leader that
    /// committed nothing.
    pub fn is_fit_to_lead(&self, member: u64) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let reply = self.inner.transfer.network.survey(member).await;
            reply.is_some_and(|reply| is_fit(&reply))
        })
    }

    /// The share of about the last minute in which this member's event loop had work, from 0 to 1.
    pub fn event_loop_load(&self) -> f64 {
        *self.inner.loop_load.borrow()
    }

    /// Figures of the search for damage.
    pub fn scrub_stats(&self) -> &ScrubStats {
        &self.inner.scrub_stats
    }

    /// Stops this member at once, as a crash of the process would: leadership is not transferred,
    /// nothing is saved, and the outcome of submissions under way stays unknown. The store is
    /// released when the last handle is dropped.
    pub fn abort(&self) {
        self.inner.closing.store(true, Ordering::Release);
        self.inner.proposer.close();
        self.inner.scrubber.close();
        if let Some(runtime) = self.inner.runtime.lock().take() {
            runtime.shutdown_background();
        }
    }

    /// Announces that this member is about to stop: it does not stand for election any more and is
    /// no target for leadership transfers. If it leads, it goes on leading until
    /// [`transfer_leader`](Self::transfer_leader).
    pub fn prepare_to_leave(&self) {
        self.inner.repair_source.set_leaving();
        self.inner.raft.runtime_config().elect(false);
    }

    /// Stops this member: hands over leadership if it leads, refuses new submissions, stops the
    /// Raft core and saves the state. Later calls return at once.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let inner = &self.inner;
            if inner.role.borrow().serving {
                match self.transfer_leader(None).await {
                    Ok(to) => tracing::info!(group = self.name(), to, "transferred leadership"),
                    Err(error) => {
                        tracing::info!(group = self.name(), %error,
                            "stopping without a leadership transfer");
                    }
                }
            }
            if inner.closing.swap(true, Ordering::AcqRel) {
                return;
            }
            inner.proposer.close();
            inner.scrubber.close();
            if let Err(error) = inner.raft.shutdown().await {
                tracing::warn!(group = self.name(), %error, "the Raft core exited with an error");
            }
            inner.server.abort();
            let store = inner.store.clone();
            if let Err(error) = crate::blocking::blocking(move || store.close()).await {
                tracing::error!(group = self.name(), %error, "cannot close the store cleanly");
            }
            if let Some(runtime) = inner.runtime.lock().take() {
                runtime.shutdown_background();
            }
        })
    }
}
