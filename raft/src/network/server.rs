//! The server for messages from other members.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::Either;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use raftmq_tls::MemberTls;
use tokio::io::{AsyncWrite, AsyncWriteExt, ReadHalf};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::Instant;
use tonic::transport::Server;
use tonic::{Request, Response, Status, Streaming};
use tower::util::MapResponseLayer;

use super::accept::{accept, calls};
use super::forward::{ForwardServer, charge_until_written};
use super::frames::{self, Frames, PREFACE};
use super::repair_source::RepairSource;
use super::segment_size::SegmentSize;
use super::socket::{Listener, peer_addr};
use super::{
    CONNECTION_WINDOW_BYTES, Connection, Forwarder, Identity, KEEPALIVE_INTERVAL,
    KEEPALIVE_TIMEOUT, Links, MESSAGE_BYTES_MAX, STREAM_WINDOW_BYTES, wire,
};
use crate::clock::{GroupClock, now_ms};
use crate::generation::Generations;
use crate::pb;
use crate::pb::raft_server::RaftServer;
use crate::prompt_election::EndOfStream;
use crate::proposer::ProposerHandle;
use crate::recovery::RollbackCheck;
use crate::trim::trim;
use crate::types::{
    AppendEntriesRequest, Raft, RaftState, Vote, VoteRequest, VoteResponse, log_id, store_log_id,
    vote_despite_lease,
};
use crate::vote_keeper::VoteKeeper;
use crate::voter_state::VoterState;

/// How long a peer may take to send the first message of a stream.
pub(super) const HELLO_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a request waits for this member to leave [`VoterState::Undecided`].
const DECIDE_TIMEOUT: Duration = Duration::from_millis(150);
/// How long a connection stays open after a refusal. Closing it while it has unread requests would
/// discard the refusal before the other member reads it.
const REFUSAL_TIME: Duration = Duration::from_secs(1);
/// How long a leader has to be silent before a takeover.
const LEADER_GONE: Duration = Duration::from_secs(1);
/// Longest first message on a connection with entries.
const HELLO_BYTES_MAX: usize = 4096;
/// Connections that wait for gRPC's server to take them.
const CALLS_MAX: usize = 16;
/// Known members above which no address is taken from a request; far more than a group has.
const LEARNED_MEMBERS_MAX: usize = 64;

/// The parts of this member that the server needs.
pub(crate) struct ServerParts {
    pub(crate) clock: GroupClock,
    /// Empty until the Raft core exists. Before that, while this member's own log is being
    /// repaired, other members can already fetch entries from it.
    pub(crate) raft: Arc<OnceLock<Raft>>,
    /// Empty until the proposer exists.
    pub(crate) proposer: Arc<OnceLock<ProposerHandle>>,
    pub(crate) identity: Arc<Identity>,
    pub(crate) forwarder: Arc<Forwarder>,
    pub(crate) repair_source: Arc<RepairSource>,
    pub(crate) voter_state: watch::Receiver<VoterState>,
    pub(crate) links: Arc<Links>,
    pub(crate) vote: Arc<VoteKeeper>,
    pub(crate) rollback: RollbackCheck,
    pub(crate) generations: Arc<Generations>,
    /// `raftVoteDespiteLoss`.
    pub(crate) vote_despite_loss: bool,
    /// Notified when a request waits for this member to leave [`VoterState::Undecided`].
    pub(crate) request_waits: Arc<Notify>,
    /// When a leader was last heard.
    pub(crate) heard: Arc<Mutex<Instant>>,
    pub(crate) heartbeat: Duration,
    pub(crate) region: String,
    /// The newest leader that was heard.
    pub(crate) newest: watch::Sender<Option<Vote>>,
    /// Told when the leader's stream of entries has ended.
    pub(crate) stream_ended: Arc<Notify>,
    /// Requests that one connection may have under way.
    pub(crate) streams_max: u32,
    pub(crate) tls: MemberTls,
}

/// Cancelled requests that one connection may have unread. A member that was frozen finds many when
/// it wakes; with HTTP/2's usual limit of 20 it would close the connection.
const RESETS_MAX: usize = 4096;

/// Serves until dropped.
pub(crate) async fn serve(
    listener: Listener,
    parts: ServerParts,
) -> Result<(), tonic::transport::Error> {
    let streams_max = parts.streams_max;
    let (forwarder, tls) = (parts.forwarder.clone(), parts.tls.clone());
    let service = Arc::new(Service {
        parts,
        segment_size: Arc::default(),
    });
    let (tell, accepted) = mpsc::channel(CALLS_MAX);
    let server = Server::builder()
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
        .max_concurrent_streams(streams_max)
        .http2_max_pending_accept_reset_streams(Some(RESETS_MAX));
    let forwards = ForwardServer::new(server.clone(), forwarder);
    let accept = accept(listener, tls, service.clone(), tell, forwards);
    let service = RaftServer::from_arc(service)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let serve = server
        .layer(MapResponseLayer::new(charge_until_written))
        .add_service(service)
        .serve_with_incoming(calls(accepted));
    let ((), served) = tokio::join!(accept, serve);
    served
}

pub(super) struct Service {
    parts: ServerParts,
    segment_size: Arc<SegmentSize>,
}

/// A request that says from which member it is, and to which.
trait FromMember {
    fn hello(&self) -> Option<&pb::Hello>;
}

macro_rules! from_member {
    ($($request:ident)*) => {
        $(impl FromMember for pb::$request {
            fn hello(&self) -> Option<&pb::Hello> {
                self.hello.as_ref()
            }
        })*
    };
}

from_member! {
    HeartbeatRequest VoteRequest TransferLeaderRequest SurveyRequest FetchRequest ReseedRequest
    SeedBeginRequest SeedFileRequest SeedLogRequest TrimRequest ForwardRequest GenerationRequest
}

impl Service {
    /// Returns the request if it comes from a member of this group and is meant for this member.
    fn admit<R: FromMember>(&self, request: Request<R>) -> Result<R, Status> {
        let remote = request.remote_addr();
        let request = request.into_inner();
        self.check(request.hello(), remote)?;
        Ok(request)
    }

    fn admit_from_any_generation<R: FromMember>(&self, request: Request<R>) -> Result<R, Status> {
        let (hello, remote) = (request.get_ref().hello(), request.remote_addr());
        self.parts.identity.check(hello, remote)?;
        Ok(request.into_inner())
    }

    fn check(&self, hello: Option<&pb::Hello>, remote: Option<SocketAddr>) -> Result<(), Status> {
        self.parts.identity.check(hello, remote)?;
        if let Some(hello) = hello {
            self.parts.identity.require_generation(hello)?;
            self.parts.rollback.on_request(hello);
        }
        Ok(())
    }

    /// Checks the hello of a leader of an earlier version again, completed by its segment size.
    async fn check_segment_size(
        &self,
        hello: &pb::Hello,
        remote: Option<SocketAddr>,
    ) -> Result<(), Status> {
        let ServerParts {
            identity,
            links,
            repair_source,
            ..
        } = &self.parts;
        if hello.segment_bytes != 0 || repair_source.log().last().is_some() {
            return Ok(());
        }
        let size = self
            .segment_size
            .clone()
            .of(hello.from, identity.clone(), links.clone());
        let complete = pb::Hello {
            segment_bytes: size.await?,
            ..hello.clone()
        };
        identity.check(Some(&complete), remote)
    }

    /// The leader whose heartbeats have arrived within this time.
    fn hears(&self, within: Duration) -> Option<u64> {
        let is_led = self.parts.heard.lock().elapsed() < within;
        let leader = self.parts.newest.borrow().filter(|_| is_led);
        leader.map(|vote| vote.leader_id.voted_for)
    }

    /// The Raft core, once this member knows which terms to reject. Every request of a leader or
    /// candidate gets the core here, so none is acknowledged earlier: no append, and no heartbeat
    /// for a lease or ReadIndex. Waits briefly, as recovery takes one round trip if all members
    /// run.
    async fn raft(&self) -> Result<&Raft, Status> {
        let starting = || Status::unavailable("this member has not joined the group yet");
        let raft = self.parts.raft.get().ok_or_else(starting)?;
        if self.undecided() {
            self.parts.request_waits.notify_one();
            let mut voter_state = self.parts.voter_state.clone();
            let decided = voter_state.wait_for(|state| *state != VoterState::Undecided);
            if !matches!(
                tokio::time::timeout(DECIDE_TIMEOUT, decided).await,
                Ok(Ok(_))
            ) {
                return Err(Status::unavailable(
                    "its store is new or has lost its vote, and too few voters have responded to it",
                ));
            }
        }
        Ok(raft)
    }

    fn undecided(&self) -> bool {
        *self.parts.voter_state.borrow() == VoterState::Undecided
    }

    /// Whether this member may lack entries it acknowledged.
    fn recovering(&self) -> bool {
        *self.parts.voter_state.borrow() != VoterState::Full
    }

    /// The answer to a candidate that this member must not vote for, because it may lack entries
    /// that it acknowledged; `None` if it may.
    fn abstention(&self, raft: &Raft, request: &VoteRequest) -> Option<VoteResponse> {
        let voter_state = *self.parts.voter_state.borrow();
        if voter_state.votes_for(request.last_log_id.as_ref().map(store_log_id)) {
            return None;
        }
        let vote = raft.server_metrics().borrow_watched().vote;
        let last = self.parts.repair_source.log().last().map(log_id);
        Some(VoteResponse::new(vote, last, false))
    }

    /// Appends the entries that a leader sends after its hello, and returns the answers. A refusal is the last one.
    async fn append<S>(
        &self,
        first: &pb::AppendRequest,
        remote: Option<SocketAddr>,
        inbound: S,
    ) -> Result<BoxStream<'static, Result<pb::AppendReply, Status>>, Status>
    where
        S: Stream<Item = Result<pb::AppendRequest, Status>> + Send + Unpin + 'static,
    {
        self.check(first.hello.as_ref(), remote)?;
        let from = first.hello.as_ref().map_or(0, |hello| hello.from);
        // The config of a wiped member may name none of today's members.
        if let Some(address) = &first.leader_address
            && self.undecided()
            && self.parts.links.others().len() < LEARNED_MEMBERS_MAX
        {
            self.parts.links.learn(from, address);
        }

        let (identity, hello) = (self.parts.identity.clone(), first.hello.clone());
        let region = hello.unwrap_or_default().region;
        let inbound = inbound.map(move |message| identity.require_link(&region).and(message));
        let failure = Arc::new(Mutex::new(None));
        let raft = self.raft().await?;
        if let Some(hello) = &first.hello {
            self.check_segment_size(hello, remote).await?;
        }
        // Only leaders send entries.
        *self.parts.heard.lock() = Instant::now();
        let until = EndOfStream {
            from,
            raft: raft.clone(),
            tell: self.parts.stream_ended.clone(),
        };
        let results = raft.stream_append(requests(
            inbound,
            failure.clone(),
            self.parts.repair_source.clone(),
            until,
        ));
        let voter_state = self.parts.voter_state.clone();
        // With the override, a wiped member may have taken its group for new. The leader still has
        // to accept that its log became shorter.
        let overridden = self.parts.vote_despite_loss;
        let replies = results.map(move |result| match result {
            Ok(result) => {
                let recovering = overridden || *voter_state.borrow() != VoterState::Full;
                Ok(wire::to_append_reply(&result, recovering))
            }
            Err(fatal) => Err(stopped(fatal)),
        });
        // Requests before the bad one are answered first.
        let last = stream::once(async move { failure.lock().take() }).filter_map(move |status| {
            if let Some(status) = &status
                && status.code() == tonic::Code::DataLoss
            {
                tracing::error!(member = from, %status, "received corrupt entries");
            }
            std::future::ready(status.map(Err))
        });
        Ok(replies.chain(last).boxed())
    }

    /// Serves a connection on which a leader sends entries without gRPC.
    pub(super) async fn entries(&self, connection: Connection) -> io::Result<()> {
        let remote = peer_addr(connection.socket()).ok();
        let (reading, mut writing) = tokio::io::split(connection);
        writing.write_all(&PREFACE).await?;
        let mut answers = match self
            .greeted(Frames::new(reading, HELLO_BYTES_MAX), remote)
            .await
        {
            Ok(answers) => answers,
            Err(status) => return refuse(&mut writing, &status).await,
        };
        let mut pulse = tokio::time::interval(KEEPALIVE_INTERVAL);
        loop {
            tokio::select! {
                biased;
                answer = answers.next() => match answer {
                    Some(Ok(reply)) => frames::answer(&mut writing, &reply).await?,
                    Some(Err(status)) => return refuse(&mut writing, &status).await,
                    None => return Ok(()),
                },
                _ = pulse.tick() => frames::pulse(&mut writing).await?,
            }
        }
    }

    async fn greeted(
        &self,
        mut inbound: Frames<ReadHalf<Connection>>,
        remote: Option<SocketAddr>,
    ) -> Result<BoxStream<'static, Result<pb::AppendReply, Status>>, Status> {
        let first = tokio::time::timeout(HELLO_TIMEOUT, inbound.next())
            .await
            .map_err(|_elapsed| Status::deadline_exceeded("the hello message is missing"))??
            .ok_or_else(|| Status::invalid_argument("the hello message is missing"))?;
        let requests = stream::try_unfold(inbound, |mut inbound| async move {
            // This is read only once `append` has accepted the hello.
            inbound.trust();
            let message = inbound.next().await?;
            Ok(message.map(|message| (message, inbound)))
        });
        self.append(&first, remote, Box::pin(requests)).await
    }
}

async fn refuse<W: AsyncWrite + Unpin>(writing: &mut W, status: &Status) -> io::Result<()> {
    frames::answer(writing, &wire::to_refusal(status)).await?;
    tokio::time::sleep(REFUSAL_TIME).await;
    Ok(())
}

fn stopped(fatal: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("this member's Raft core has stopped: {fatal}"))
}

/// Decodes the requests after the hello. A malformed request ends the stream, and its error is left
/// in `failure`. Entries for which the disk has no room do the same: this member goes on without
/// them, and the leader sends them again until there is room.
fn requests<S>(
    inbound: S,
    failure: Arc<Mutex<Option<Status>>>,
    repair_source: Arc<RepairSource>,
    until: EndOfStream,
) -> impl Stream<Item = AppendEntriesRequest> + Send + 'static
where
    S: Stream<Item = Result<pb::AppendRequest, Status>> + Send + Unpin + 'static,
{
    let parts = (inbound, failure, repair_source, until);
    stream::unfold(
        parts,
        |(mut inbound, failure, repair_source, until)| async move {
            let decoded = inbound.next().await?.and_then(|message| {
                repair_source.require_room(repair_source.log().growth_by(&message.entries))?;
                wire::from_append(message)
            });
            match decoded {
                Ok(request) => Some((request, (inbound, failure, repair_source, until))),
                Err(status) => {
                    *failure.lock() = Some(status);
                    None
                }
            }
        },
    )
}

#[tonic::async_trait]
impl pb::raft_server::Raft for Service {
    type AppendStream = BoxStream<'static, Result<pb::AppendReply, Status>>;
    type FetchEntriesStream = BoxStream<'static, Result<pb::FetchReply, Status>>;
    type SeedFileStream = BoxStream<'static, Result<pb::SeedChunk, Status>>;
    type SeedLogStream = BoxStream<'static, Result<pb::SeedChunk, Status>>;

    async fn append(
        &self,
        request: Request<Streaming<pb::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let remote = request.remote_addr();
        let mut inbound = request.into_inner();
        let first = tokio::time::timeout(HELLO_TIMEOUT, inbound.message())
            .await
            .map_err(|_elapsed| Status::deadline_exceeded("the hello message is missing"))??
            .ok_or_else(|| Status::invalid_argument("the hello message is missing"))?;
        Ok(Response::new(self.append(&first, remote, inbound).await?))
    }

    /// A heartbeat only renews the leader's lease, for which it is enough that the Raft core has
    /// seen it. The core answers an append only once everything before it is on disk here; waiting
    /// for that would cost a healthy leader its lease when a follower's disk is slow.
    async fn heartbeat(
        &self,
        request: Request<pb::HeartbeatRequest>,
    ) -> Result<Response<pb::AppendReply>, Status> {
        let message = self.admit(request)?;
        if let (Some(hello), Some(flushed)) = (&message.hello, message.flushed) {
            let witness = &self.parts.rollback.network.witness;
            witness.observe(hello.from, flushed);
        }
        let request = wire::from_heartbeat(message)?;
        let raft = self.raft().await?;
        *self.parts.heard.lock() = Instant::now();
        let (leader, previous) = (request.vote, request.prev_log_id);
        self.parts.newest.send_if_modified(|known| {
            let newer = known.is_none_or(|known| known.leader_id.term < leader.leader_id.term);
            if newer {
                *known = Some(leader);
            }
            newer
        });

        let answered = pin!(raft.append_entries(request));
        // The core takes messages in order: once it answers this request, it has seen the
        // heartbeat. It refuses a heartbeat at once, so a refusal comes before this answer.
        let (tell, told) = oneshot::channel();
        let seen = pin!(async {
            let follows = move |state: &RaftState| {
                // The receiver is gone once the other answer has come.
                let _unheard = tell.send(*state.vote_ref() == leader);
            };
            raft.external_request(follows).await.is_ok() && told.await.unwrap_or(false)
        });
        let result = match futures::future::select(answered, seen).await {
            Either::Left((response, _)) => response.map_err(stopped)?,
            Either::Right((true, _)) => Ok(previous),
            Either::Right((false, answered)) => answered.await.map_err(stopped)?,
        };
        Ok(Response::new(wire::to_append_reply(
            &result,
            self.recovering() || self.parts.vote_despite_loss,
        )))
    }

    async fn vote(
        &self,
        request: Request<pb::VoteRequest>,
    ) -> Result<Response<pb::VoteReply>, Status> {
        let request = wire::from_vote(self.admit(request)?)?;
        let raft = self.raft().await?;
        let response = match self.abstention(raft, &request) {
            Some(abstention) => abstention,
            None if request.leadership_transfer_from.is_some() => {
                vote_despite_lease(raft, request).await.map_err(stopped)?
            }
            None => raft.vote(request).await.map_err(stopped)?,
        };
        Ok(Response::new(wire::to_vote_reply(&response)))
    }

    async fn pre_vote(
        &self,
        request: Request<pb::VoteRequest>,
    ) -> Result<Response<pb::VoteReply>, Status> {
        let request = wire::from_vote(self.admit(request)?)?;
        let raft = self.raft().await?;
        let response = match self.abstention(raft, &request) {
            Some(abstention) => abstention,
            None => raft.pre_vote(request).await.map_err(stopped)?,
        };
        Ok(Response::new(wire::to_vote_reply(&response)))
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::TransferLeaderRequest>,
    ) -> Result<Response<pb::TransferLeaderReply>, Status> {
        let request = wire::from_transfer(self.admit(request)?)?;
        let raft = self.raft().await?;
        let is_target = *request.to_node_id() == self.parts.identity.id();
        // The target votes for itself, and it may have lost its state since the leader checked it.
        if is_target && self.recovering() {
            return Err(Status::unavailable("this member has not caught up"));
        }
        // After a restart, openraft counts the log as flushed only once a leader has confirmed it,
        // and a leader sends no heartbeats during a transfer. So this request serves as one.
        let last = self.parts.repair_source.log().last().map(log_id);
        if is_target && request.last_log_id() == last.as_ref() {
            let heartbeat = AppendEntriesRequest {
                vote: *request.from_leader(),
                prev_log_id: last,
                entries: Vec::new(),
                leader_commit: None,
            };
            // The transfer itself is rejected if this heartbeat was.
            let _outcome = raft.append_entries(heartbeat).await.map_err(stopped)?;
        }
        let response = raft
            .handle_transfer_leader(request)
            .await
            .map_err(stopped)?;
        Ok(Response::new(wire::to_transfer_reply(&response)))
    }

    async fn survey(
        &self,
        request: Request<pb::SurveyRequest>,
    ) -> Result<Response<pb::SurveyReply>, Status> {
        let lineage = &self.parts.identity.lineage;
        // An empty member belongs to no generation yet, and has to be found by any.
        let request = match lineage.is_open() {
            true => self.admit_from_any_generation(request)?,
            false => self.admit(request)?,
        };
        let from = request.hello.map(|hello| hello.from);
        if let Some((from, trouble)) = from.zip(request.trouble) {
            let health = &self.parts.repair_source.health;
            health.lock().add_report(from, trouble, Instant::now());
        }
        let witness = &self.parts.rollback.network.witness;
        let voter_state = *self.parts.voter_state.borrow();
        let raft = self.parts.raft.get();
        let reply = self.parts.repair_source.survey(voter_state, raft);
        Ok(Response::new(pb::SurveyReply {
            hears: self.hears(self.parts.heartbeat * 2),
            region: self.parts.region.clone(),
            generation: (!lineage.is_open()).then(|| lineage.number()),
            witnessed: from.and_then(|from| witness.of(from)),
            saved_term: Some(self.parts.vote.term()),
            wall_ms: Some(now_ms()),
            group_ms: self.parts.clock.agreed_ms(),
            ..reply
        }))
    }

    async fn generation(
        &self,
        request: Request<pb::GenerationRequest>,
    ) -> Result<Response<pb::GenerationReply>, Status> {
        let request = self.admit_from_any_generation(request)?;
        let (generations, hears) = (self.parts.generations.clone(), self.hears(LEADER_GONE));
        // On a task of its own: a caller that gives up must not interrupt a change of the files.
        let responded =
            crate::runtime::spawn(async move { generations.respond(request, hears).await });
        let (reply, clock) = (responded.await.map_err(stopped)??, &self.parts.clock);
        Ok(Response::new(pb::GenerationReply {
            group_ms: clock.agreed_ms(),
            skew_ms: clock.skew_ms(),
            abstains: self.parts.voter_state.borrow().abstains(),
            ..reply
        }))
    }

    async fn fetch_entries(
        &self,
        request: Request<pb::FetchRequest>,
    ) -> Result<Response<Self::FetchEntriesStream>, Status> {
        let message = self.admit(request)?;
        let recovering = self.recovering();
        let repair_source = &self.parts.repair_source;
        Ok(Response::new(repair_source.entries(
            message.first,
            message.next,
            recovering,
        )))
    }

    async fn reseed(
        &self,
        request: Request<pb::ReseedRequest>,
    ) -> Result<Response<pb::ReseedReply>, Status> {
        let message = self.admit(request)?;
        let leader = wire::from_ballot(message.leader)?;
        let known = self.raft().await?.server_metrics().borrow_watched().vote;
        if known > leader {
            return Ok(Response::new(pb::ReseedReply {
                have: false,
                higher: Some(wire::to_ballot(&known)),
            }));
        }
        let wanted = message.wanted.map(wire::from_log_id);
        let wanted =
            wanted.ok_or_else(|| Status::invalid_argument("the request has no entry ID"))?;
        let have = self
            .parts
            .repair_source
            .reseed(store_log_id(&wanted), self.parts.links.peers())
            .await?;
        Ok(Response::new(pb::ReseedReply { have, higher: None }))
    }

    async fn seed_begin(
        &self,
        request: Request<pb::SeedBeginRequest>,
    ) -> Result<Response<pb::SeedPlan>, Status> {
        let message = self.admit(request)?;
        let plan = self.parts.repair_source.begin_seed(message.seed).await?;
        Ok(Response::new(plan))
    }

    async fn seed_file(
        &self,
        request: Request<pb::SeedFileRequest>,
    ) -> Result<Response<Self::SeedFileStream>, Status> {
        let message = self.admit(request)?;
        Ok(Response::new(self.parts.repair_source.seed_file(message)))
    }

    async fn seed_log(
        &self,
        request: Request<pb::SeedLogRequest>,
    ) -> Result<Response<Self::SeedLogStream>, Status> {
        let message = self.admit(request)?;
        let log = self
            .parts
            .repair_source
            .seed_log(message.seed, message.position);
        Ok(Response::new(log))
    }

    async fn trim(
        &self,
        request: Request<pb::TrimRequest>,
    ) -> Result<Response<pb::TrimReply>, Status> {
        let message = self.admit(request)?;
        let from = message.hello.as_ref().map_or(0, |hello| hello.from);
        if self.parts.links.layout().is_standby(from) {
            return Err(Status::permission_denied("a standby does not trim the log"));
        }
        let proposer = self.parts.proposer.get();
        let proposer =
            proposer.ok_or_else(|| Status::unavailable("this member is not the leader"))?;
        let store = self.parts.repair_source.store();
        let position = message.position.min(store.log.budget().retained_from);
        trim(store, proposer, position)
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(Response::new(pb::TrimReply {}))
    }

    async fn forward(
        &self,
        request: Request<pb::ForwardRequest>,
    ) -> Result<Response<pb::ForwardReply>, Status> {
        let message = self.admit(request)?;
        self.parts.forwarder.answer(message).await
    }
}
