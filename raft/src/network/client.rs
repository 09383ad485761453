//! The sending side of Raft's own messages.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::{BoxFuture, Either};
use futures::stream::{self, BoxStream};
use futures::{Future, FutureExt, Stream, StreamExt};
use openraft::OptionalSend;
use openraft::async_runtime::WatchReceiver;
use openraft::entry::RaftEntry;
use openraft::errors::ReplicationClosed;
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
    RaftNetworkFactory,
};
use openraft::raft::SnapshotResponse;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::append::{Idle, Replies, without_unread};
use super::bisection::Bisection;
use super::distant::DistantHeartbeats;
use super::election_window::ElectionWindow;
use super::forward::cause;
use super::link::Link;
use super::round_trip::RoundTrip;
use super::{Identity, Lane, Links, wire};
use crate::hand_over::Load;
use crate::pb;
use crate::recovery::Witness;
use crate::types::{
    AppendEntriesRequest, AppendError, AppendResult, LogId, Node, RPCError, Raft, Snapshot,
    StreamingError, TransferLeaderRequest, TransferLeaderResponse, Types, Unreachable, Vote,
    VoteRequest, VoteResponse, store_log_id,
};
use crate::vote_keeper::disown;

/// Waits between attempts to reach a member, in milliseconds; the last one repeats. A restarted
/// member is found this soon.
pub(super) const RETRY_MS: [u64; 4] = [10, 20, 40, 80];

/// Time between two questions to a member whether it has been seeded.
const RESEED_PAUSE: Duration = Duration::from_millis(200);

/// How long the seeding of one standby member keeps the others waiting, in case it has died.
const STANDBY_SEEDING_MAX: Duration = Duration::from_secs(3600);
/// How long the leader may take to trim the log.
const TRIM_TIMEOUT: Duration = Duration::from_secs(5);

/// Bounds the wait for a member whose disk hangs: openraft cannot cancel a stream until it is open.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a member may take to tell about itself.
const SURVEY_TIMEOUT: Duration = Duration::from_millis(500);

/// Makes the clients through which openraft speaks to other members.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) identity: Arc<Identity>,
    pub(crate) links: Arc<Links>,
    /// Requests with entries under way to each follower.
    pub(crate) appends_in_flight: usize,
    /// Set once the Raft core exists.
    pub(crate) raft: Arc<OnceLock<Raft>>,
    pub(crate) election: Arc<ElectionWindow>,
    pub(crate) round_trip: Arc<RoundTrip>,
    pub(crate) load: Load,
    pub(crate) witness: Arc<Witness>,
}

impl Network {
    /// A leader whose disk stalls sends no heartbeats, so its surveys carry its evidence too. Other
    /// members add none: a standby may be asking a group that was installed again.
    pub(crate) fn survey_hello(&self, member: u64) -> pb::Hello {
        let leads = self.raft.get().is_some_and(Raft::is_leader);
        pb::Hello {
            witnessed: self.witness.of(member).filter(|_| leads),
            ..self.identity.hello(member)
        }
    }

    /// Asks a member about itself; `None` when it does not answer in time.
    pub(crate) async fn survey(&self, member: u64) -> Option<pb::SurveyReply> {
        let link = self.links.link(member, Lane::Control);
        self.ask(&link).await.ok()
    }

    /// Asks a member that need not belong to the group yet about itself, at this address only.
    ///
    /// # Errors
    /// Why there is no answer.
    pub(crate) async fn survey_at(
        &self,
        member: u64,
        address: &str,
    ) -> Result<pb::SurveyReply, String> {
        let link = self.links.link_at(member, address);
        // To another region, the handshakes alone can take as long as one attempt.
        match self.ask(&link).await {
            Ok(reply) => Ok(reply),
            Err(_) => self.ask(&link).await,
        }
    }

    /// Asks the other members of the group about themselves; those that do not answer are left out.
    pub(crate) async fn survey_others(&self) -> Vec<(u64, pb::SurveyReply)> {
        self.survey_each(self.links.others()).await
    }

    /// The same without standby members.
    pub(crate) async fn survey_active(&self) -> Vec<(u64, pb::SurveyReply)> {
        self.survey_each(self.links.others_active()).await
    }

    async fn survey_each(&self, members: Vec<u64>) -> Vec<(u64, pb::SurveyReply)> {
        let asked = members.into_iter().map(|member| async move {
            let reply = self.survey(member).await?;
            Some((member, reply))
        });
        let answers = futures::future::join_all(asked).await;
        let mut answers: Vec<_> = answers.into_iter().flatten().collect();
        // An empty member gets responses from both sides of a takeover.
        let newest = answers.iter().filter_map(|(_, it)| it.generation).max();
        answers.retain(|(_, it)| it.generation.is_none() || it.generation == newest);
        answers
    }

    /// Exchanges records of takeovers; `None` if the member does not respond in time.
    pub(crate) async fn generation(
        &self,
        member: u64,
        request: pb::GenerationRequest,
    ) -> Option<pb::GenerationReply> {
        let link = self.links.link(member, Lane::Control);
        let call = async { link.client()?.generation(request).await };
        let reply = tokio::time::timeout(SURVEY_TIMEOUT, call).await;
        Some(reply.ok()?.ok()?.into_inner())
    }

    async fn ask(&self, link: &Link) -> Result<pb::SurveyReply, String> {
        let request = pb::SurveyRequest {
            hello: Some(self.survey_hello(link.member())),
            trouble: None,
        };
        let address = link.address();
        let answer = async { link.client()?.survey(request).await };
        match tokio::time::timeout(SURVEY_TIMEOUT, answer).await {
            Ok(Ok(reply)) => Ok(reply.into_inner()),
            Ok(Err(status)) => {
                failed(&self.identity, link, &address, &status);
                Err(cause(&status))
            }
            Err(_elapsed) => Err(format!(
                "no response within {} ms",
                SURVEY_TIMEOUT.as_millis()
            )),
        }
    }

    /// Whether a member follows the leader that has this vote, at some time during the call.
    ///
    /// # Errors
    /// When it does not answer.
    pub(crate) async fn follows(&self, member: u64, leader: Vote) -> Result<bool, Status> {
        let link = self.links.link(member, Lane::Heartbeat);
        let request = pb::HeartbeatRequest {
            hello: Some(self.identity.hello(member)),
            leader: Some(wire::to_ballot(&leader)),
            previous: None,
            commit: None,
            flushed: None,
        };
        let reply = link.client()?.heartbeat(request).await?.into_inner();
        let result = wire::from_append_reply(reply)?;
        Ok(!matches!(result, Err(AppendError::HigherVote(_))))
    }

    /// Asks the leader to give up the beginning of the log.
    pub(crate) async fn trim(&self, leader: u64, position: u64) -> Result<(), Status> {
        let link = self.links.link(leader, Lane::Control);
        let request = pb::TrimRequest {
            hello: Some(self.identity.hello(leader)),
            position,
        };
        let mut client = link.client()?;
        tokio::time::timeout(TRIM_TIMEOUT, client.trim(request))
            .await
            .map_err(|_elapsed| Status::deadline_exceeded("no response"))?
            .map(drop)
    }

    /// The connection for whatever takes long: entries to repair a log with, files and logs to seed from.
    pub(crate) fn bulk(&self, member: u64) -> Arc<Link> {
        self.links.link(member, Lane::Bulk)
    }

    fn peer(&self, member: u64, node: &Node, lane: Lane) -> Peer {
        self.links.learn(member, &node.addr);
        Peer {
            identity: self.identity.clone(),
            links: self.links.clone(),
            distant: DistantHeartbeats::default(),
            appends_in_flight: self.appends_in_flight,
            raft: self.raft.clone(),
            election: self.election.clone(),
            round_trip: self.round_trip.clone(),
            load: self.load.clone(),
            witness: self.witness.clone(),
            lane,
            link: self.links.link(member, lane),
            control: self.links.link(member, Lane::Control),
            idle: Mutex::new(None),
            bisection: Mutex::default(),
        }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, node: &Node) -> Peer {
        self.peer(target, node, Lane::Append)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Node) -> Peer {
        self.peer(target, node, Lane::Heartbeat)
    }
}

/// A member as openraft's tasks address it.
pub(crate) struct Peer {
    identity: Arc<Identity>,
    links: Arc<Links>,
    distant: DistantHeartbeats,
    appends_in_flight: usize,
    raft: Arc<OnceLock<Raft>>,
    election: Arc<ElectionWindow>,
    round_trip: Arc<RoundTrip>,
    load: Load,
    witness: Arc<Witness>,
    lane: Lane,
    link: Arc<Link>,
    control: Arc<Link>,
    idle: Mutex<Option<Idle>>,
    bisection: Mutex<Bisection>,
}

/// Logs a refusal once and turns any failure of a request to `address` into openraft's "try again after a while".
fn failed(identity: &Identity, link: &Link, address: &str, status: &Status) -> Unreachable {
    let is_joining = status.message().ends_with(super::identity::SEPARATED);
    match status.code() {
        Code::FailedPrecondition | Code::InvalidArgument | Code::DataLoss if !is_joining => {
            let complaint = format!(
                "member {} at {address} rejected the request: {}",
                link.member(),
                status.message()
            );
            if identity.should_log(&complaint) {
                tracing::error!(member = identity.id(), "{complaint}");
            }
        }
        _ => {
            tracing::debug!(peer = link.member(), address, %status, "request to member failed");
        }
    }
    link.failed(address, status);
    Unreachable::from_string(format!("member {} at {address}: {status}", link.member()))
}

type Results<'s> = BoxStream<'s, Result<AppendResult, RPCError>>;

impl Peer {
    fn hello(&self) -> pb::Hello {
        let member = self.link.member();
        pb::Hello {
            witnessed: self.witness.of(member),
            ..self.identity.hello(member)
        }
    }

    /// The last entry that this member has flushed, if it leads.
    fn flushed(&self) -> Option<pb::LogId> {
        let metrics = self.raft.get()?.data_metrics();
        let metrics = metrics.borrow_watched();
        let own = metrics.replication.as_ref()?.get(&self.identity.id())?;
        own.as_ref().map(wire::to_log_id)
    }

    /// The first message of a stream of entries.
    fn stream_hello(&self) -> pb::AppendRequest {
        let leader_address = self.raft.get().and_then(|raft| {
            let metrics = raft.server_metrics();
            let membership = metrics.borrow_watched().membership_config.clone();
            Some(membership.get_node(&self.identity.id())?.addr.clone())
        });
        pb::AppendRequest {
            hello: Some(self.hello()),
            leader_address,
            ..pb::AppendRequest::default()
        }
    }

    async fn heartbeat(&self, request: &AppendEntriesRequest) -> Result<AppendResult, Status> {
        let request = pb::HeartbeatRequest {
            flushed: self.flushed(),
            ..wire::to_heartbeat(self.hello(), request)
        };
        let (mut client, round_trip) = (self.link.client()?, self.round_trip.clone());
        let (previous, sent) = (request.previous, Instant::now());
        let is_distant = self.links.is_distant(self.link.member());
        let call = async move {
            let reply = client.heartbeat(request).await?.into_inner();
            // Commits do not wait for another region.
            if !is_distant {
                round_trip.add(sent.elapsed());
            }
            Ok(reply)
        };
        let reply = self.distant.send(previous, is_distant, call).await?;
        self.result(reply)
    }

    /// The last entry of a step of the [`Bisection`], if the member is known to have it.
    async fn skip_step(&self, step: Option<&AppendEntriesRequest>) -> Option<LogId> {
        let entry = step.and_then(|step| Some(step.entries.last()?.log_id()));
        let is_first = matches!(*self.bisection.lock(), Bisection::Running(_));
        if let Some((step, entry)) = step.zip(entry).filter(|_| is_first)
            && let Some(applied) = self.confirm_applied(step.vote, entry).await
        {
            tracing::debug!(peer = self.link.member(), %applied, "member has all applied entries");
            *self.bisection.lock() = Bisection::Confirmed(applied, Instant::now());
        }
        let is_known = self.bisection.lock().confirms(entry, Instant::now());
        entry.filter(|_| is_known)
    }

    /// The last applied entry, if it is beyond `from` and the member has it. The next request
    /// reports any failure.
    async fn confirm_applied(&self, vote: Vote, from: LogId) -> Option<LogId> {
        let applied = self.raft.get()?.metrics().borrow_watched().last_applied?;
        // A deposed leader must not name its successor's entries.
        if applied <= from || store_log_id(&applied).term > vote.leader_id.term {
            return None;
        }
        let request = stream::iter([AppendEntriesRequest {
            vote,
            prev_log_id: Some(applied),
            entries: Vec::new(),
            leader_commit: None,
        }]);
        let idle = self.idle.lock().take();
        let exchange = async {
            let replies = Replies::open(
                &self.link,
                idle,
                self.stream_hello(),
                1,
                &self.load,
                request,
            );
            let mut replies = replies.await.ok()?;
            self.result(replies.next().await?.ok()?).ok()?.ok()?;
            *self.idle.lock() = replies.into_idle();
            Some(applied)
        };
        tokio::time::timeout(CONFIRM_TIMEOUT, exchange).await.ok()?
    }

    /// Logs when a follower stops answering heartbeats, which show it first, and when it answers again.
    fn note(&self, failure: Option<&Status>) {
        let (member, address) = (self.link.member(), self.link.address());
        match failure {
            None if self.link.note(true) => {
                tracing::info!(member, address, "member is reachable again");
            }
            Some(status) if self.link.note(false) => {
                tracing::warn!(
                    member,
                    address,
                    cause = cause(status),
                    "member does not respond"
                );
            }
            None | Some(_) => {}
        }
    }

    /// Decodes a response.
    fn result(&self, reply: pb::AppendReply) -> Result<AppendResult, Status> {
        self.link.answered();
        let mut result = wire::from_append_reply(reply)?;
        if let Err(AppendError::HigherVote(higher)) = &mut result {
            self.require_generation(higher)?;
            // Any vote for this member that rejects its leadership is from a later term.
            *higher = disown(*higher, self.identity.id(), 0);
        }
        // The response to a heartbeat does not wait for the disk.
        if let (Lane::Append, Ok(Some(last))) = (self.lane, &result) {
            let last = wire::to_log_id(last);
            self.witness.observe(self.link.member(), last);
        }
        Ok(result)
    }

    /// An empty member may have admitted a request just before it learned of a later generation.
    fn require_generation(&self, vote: &Vote) -> Result<(), Status> {
        match self.identity.lineage.has_term(vote.leader_id.term) {
            true => Ok(()),
            false => Err(Status::unavailable("its vote is from another generation")),
        }
    }

    fn vote_response(&self, reply: pb::VoteReply, own_term: u64) -> Result<VoteResponse, Status> {
        let mut response = wire::from_vote_reply(reply)?;
        if !response.vote_granted {
            self.require_generation(&response.vote)?;
            response.vote = disown(response.vote, self.identity.id(), own_term);
        }
        Ok(response)
    }

    async fn control<R, F>(&self, call: F) -> Result<R, RPCError>
    where
        F: Future<Output = Result<R, Status>>,
    {
        let address = self.control.address();
        call.await
            .map_err(|status| failed(&self.identity, &self.control, &address, &status).into())
    }
}

impl NetStreamAppend<Types> for Peer {
    /// The time limit of `option`, one heartbeat, is ignored: it would end any stream that is in
    /// use. Dead connections are found by their silence instead.
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<Results<'s>, RPCError>>
    where
        S: Stream<Item = AppendEntriesRequest> + OptionalSend + Unpin + 'static,
    {
        let (peer, mut input) = (&*self, input.fuse());
        Box::pin(async move {
            if peer.lane == Lane::Heartbeat {
                let Some(request) = input.next().await else {
                    return Ok(stream::empty().boxed());
                };
                let address = peer.link.address();
                let result = peer.heartbeat(&request).await;
                peer.note(result.as_ref().err());
                let result = result
                    .map_err(|status| failed(&peer.identity, &peer.link, &address, &status).into());
                return Ok(stream::once(std::future::ready(result)).boxed());
            }
            peer.link.due().await;
            let (is_distant, mut first) = (peer.links.is_distant(peer.link.member()), None);
            if peer.bisection.lock().is_slow(is_distant, Instant::now()) {
                first = input.next().now_or_never().flatten();
                if let Some(known) = peer.skip_step(first.as_ref()).await {
                    return Ok(stream::iter([Ok(Ok(Some(known)))]).boxed());
                }
            }
            let hello = peer.stream_hello();
            let address = peer.link.address();
            let idle = peer.idle.lock().take();
            let input = without_unread(stream::iter(first).chain(input));
            let replies = Replies::open(
                &peer.link,
                idle,
                hello,
                peer.appends_in_flight,
                &peer.load,
                input,
            )
            .await
            .map_err(|status| failed(&peer.identity, &peer.link, &address, &status))?;
            let replies = stream::unfold(Some((replies, address)), move |open| async move {
                let (mut replies, address) = open?;
                let result = match replies.next_unless(&peer.link.interrupt).await {
                    Some(Ok(reply)) => peer.result(reply),
                    Some(Err(status)) => Err(status),
                    None => {
                        *peer.idle.lock() = replies.into_idle();
                        return None;
                    }
                };
                match result {
                    Ok(result) => {
                        let more = result.is_ok().then_some((replies, address));
                        Some((Ok(result), more))
                    }
                    Err(status) => {
                        let error = failed(&peer.identity, &peer.link, &address, &status);
                        Some((Err(error.into()), None))
                    }
                }
            });
            Ok(replies.boxed())
        })
    }
}

impl NetVote<Types> for Peer {
    async fn vote(
        &mut self,
        rpc: VoteRequest,
        option: RPCOption,
    ) -> Result<VoteResponse, RPCError> {
        let term = rpc.vote.leader_id.term;
        if term <= self.election.spent.load(Ordering::Relaxed) {
            return Err(Unreachable::from_string("this term may have had a leader").into());
        }
        if rpc.leadership_transfer_from.is_some() {
            self.election.transferred.store(term, Ordering::Relaxed);
        }
        let deadline = self
            .election
            .deadline(term, Instant::now(), option.hard_ttl());
        let hello = self.hello();
        self.control(async {
            let reply = self
                .control
                .client()?
                .vote(wire::to_vote(hello, &rpc))
                .await?;
            if Instant::now() > deadline {
                return Err(Status::deadline_exceeded("the vote arrived too late"));
            }
            self.vote_response(reply.into_inner(), term)
        })
        .await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest,
        _option: RPCOption,
    ) -> Result<VoteResponse, RPCError> {
        if self.election.is_paused(Instant::now()) {
            return Err(Unreachable::from_string("this member has just stepped down").into());
        }
        let hello = self.hello();
        self.control(async {
            let reply = self
                .control
                .client()?
                .pre_vote(wire::to_vote(hello, &rpc))
                .await?;
            // A pre-vote is for the next term.
            let term = rpc.vote.leader_id.term.saturating_sub(1);
            self.vote_response(reply.into_inner(), term)
        })
        .await
    }
}

impl NetTransferLeader<Types> for Peer {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse, RPCError> {
        let hello = self.identity.hello(self.control.member());
        self.control(async {
            let message = wire::to_transfer(hello, &request);
            let reply = self.control.client()?.transfer_leader(message).await?;
            wire::from_transfer_reply(reply.into_inner())
        })
        .await
    }
}

impl NetSnapshot<Types> for Peer {
    type SnapshotData = ();

    /// Called when a follower lacks entries that this member's log does not have any more. No data
    /// is sent: the follower is told to be seeded, fetches what it lacks from a member of its
    /// choice, and this waits until it has the snapshot's last entry.
    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError> {
        let Some(wanted) = snapshot.meta.last_log_id else {
            return Ok(SnapshotResponse::new(vote));
        };
        let mut cancel = std::pin::pin!(cancel);
        tracing::info!(
            member = self.control.member(),
            "member needs entries that were trimmed from the log, and must be seeded"
        );
        let mut turn = None;
        loop {
            if turn.is_none() && self.links.layout().is_standby(self.control.member()) {
                let next = std::pin::pin!(self.links.standby_seeding.lock());
                match futures::future::select(&mut cancel, next).await {
                    Either::Left((closed, _)) => return Err(StreamingError::Closed(closed)),
                    Either::Right((guard, _)) => turn = Some((guard, None)),
                }
            }
            let request = pb::ReseedRequest {
                hello: Some(self.identity.hello(self.control.member())),
                leader: Some(wire::to_ballot(&vote)),
                wanted: Some(wire::to_log_id(&wanted)),
            };
            let address = self.control.address();
            let answer = async {
                let reply = self.control.client()?.reseed(request).await?;
                Ok::<_, Status>(reply.into_inner())
            };
            let answer = match futures::future::select(&mut cancel, std::pin::pin!(answer)).await {
                Either::Left((closed, _)) => return Err(StreamingError::Closed(closed)),
                Either::Right((answer, _)) => answer,
            };
            match answer {
                Ok(reply) if reply.higher.is_some() => {
                    let higher = wire::from_ballot(reply.higher);
                    let higher = higher.and_then(|it| self.require_generation(&it).map(|()| it));
                    let higher = higher.map_err(|status| {
                        let control = &self.control;
                        StreamingError::from(failed(&self.identity, control, &address, &status))
                    })?;
                    let higher = disown(higher, self.identity.id(), vote.leader_id.term);
                    return Ok(SnapshotResponse::new(higher));
                }
                Ok(reply) if reply.have => return Ok(SnapshotResponse::new(vote)),
                Ok(_) => {
                    if let Some((_, began)) = &mut turn {
                        began.get_or_insert_with(Instant::now);
                    }
                }
                // The follower does not answer while it is being seeded.
                Err(status) => drop(failed(&self.identity, &self.control, &address, &status)),
            }
            // A member that is down has not begun, and must not keep its turn.
            turn.take_if(|(_, began)| began.is_none_or(|at| at.elapsed() > STANDBY_SEEDING_MAX));
            let pause = std::pin::pin!(tokio::time::sleep(RESEED_PAUSE));
            if let Either::Left((closed, _)) = futures::future::select(&mut cancel, pause).await {
                return Err(StreamingError::Closed(closed));
            }
        }
    }
}

impl NetBackoff<Types> for Peer {
    fn backoff(&self) -> Option<Backoff> {
        let last = RETRY_MS[RETRY_MS.len() - 1];
        let waits = RETRY_MS.into_iter().chain(std::iter::repeat(last));
        Some(Backoff::new(waits.map(Duration::from_millis)))
    }
}
