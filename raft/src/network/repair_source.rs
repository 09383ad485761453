//! What other members get from this one's store: entries to repair a log with, and copies to be seeded from.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use prost::Message as _;
use raftmq_store::entry::Header;
use raftmq_store::{CommitLog, LogId, Store};
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::Status;

use super::wire;
use crate::core_watch::set_reason;
use crate::encoding::to_membership;
use crate::health::{Health, Observed};
use crate::log_storage::READ_BYTES_MAX;
use crate::pb;
use crate::seed::Source;
use crate::types::{Raft, log_id};
use crate::voter_state::VoterState;

/// Most bytes of entries in one answer to a member that repairs its log.
const FETCH_BYTES_MAX: u64 = READ_BYTES_MAX;

/// See the module's description.
pub(crate) struct RepairSource {
    store: Store,
    source: Arc<Source>,
    /// Set to the reason once this member has to be stopped and started again.
    restart: watch::Sender<Option<Arc<str>>>,
    /// The disk here has no room for messages, or is too slow.
    disk_trouble: AtomicBool,
    leaving: AtomicBool,
    pub(crate) health: Arc<Health>,
    feature_level_max: u32,
}

impl RepairSource {
    pub(crate) fn new(
        store: Store,
        restart: watch::Sender<Option<Arc<str>>>,
        feature_level_max: u32,
    ) -> Self {
        RepairSource {
            feature_level_max,
            source: Arc::new(Source::new(store.clone())),
            store,
            restart,
            disk_trouble: AtomicBool::new(false),
            leaving: AtomicBool::new(false),
            health: Arc::new(Health::new(Observed::new(Instant::now()))),
        }
    }

    pub(crate) fn store(&self) -> &Store {
        &self.store
    }

    pub(crate) fn log(&self) -> &CommitLog {
        &self.store.log
    }

    /// True while a member fetches the log from here: no segments should be removed meanwhile.
    pub(crate) fn holds_log(&self) -> bool {
        self.source.holds_log()
    }

    pub(crate) fn in_trouble(&self) -> bool {
        self.disk_trouble.load(Ordering::Relaxed)
    }

    pub(crate) fn set_disk_trouble(&self, trouble: bool) {
        self.disk_trouble.store(trouble, Ordering::Relaxed);
    }

    /// From now on this member is no target for leadership transfers.
    pub(crate) fn set_leaving(&self) {
        self.leaving.store(true, Ordering::Relaxed);
    }

    pub(crate) fn leaving(&self) -> bool {
        self.leaving.load(Ordering::Relaxed)
    }

    /// Refuses `bytes` of entries if the disk has no room for them: an append that meets a full
    /// disk would stop this member.
    pub(crate) fn require_room(&self, bytes: u64) -> Result<(), Status> {
        let room = self.store.log.has_room(bytes);
        let full = || Status::resource_exhausted("its commit log disk is full");
        room.then_some(()).ok_or_else(full)
    }

    /// What this member tells about itself. Without `raft`, its Raft core has not started yet.
    pub(crate) fn survey(&self, voter_state: VoterState, raft: Option<&Raft>) -> pb::SurveyReply {
        let id = |id: LogId| wire::to_log_id(&log_id(id));
        let log = &self.store.log;
        let membership = self.store.state.membership();
        let applied_at = membership.as_ref().map(|(at, _)| id(*at));
        let applied = membership.and_then(|(_, body)| pb::Membership::decode(&*body).ok());
        let mut reply = pb::SurveyReply {
            last: log.last().or_else(|| log.purged()).map(id),
            recovering: voter_state != VoterState::Full,
            // The Raft core does not start until the log is repaired.
            abstains: voter_state.abstains() || (raft.is_none() && !log.holes().is_empty()),
            applied: self.store.state.applied().map(id),
            first_index: log.first_index(),
            disk_trouble: self.in_trouble(),
            leaving: self.leaving(),
            membership_at: applied_at,
            membership: applied.clone(),
            newest_membership_at: applied_at,
            newest_membership: applied,
            log_start: self.store.state.log_start(),
            log_limit: Some(log.budget().limit),
            disk_bytes: Some(log.budget().disk_bytes),
            log_end: log.end_position(),
            flushed: log.flushed_position(),
            feature_level_max: self.feature_level_max,
            feature_level: self.store.state.feature_level(),
            ..pb::SurveyReply::default()
        };
        self.health.lock().describe(&mut reply, Instant::now());
        if let Some(raft) = raft {
            let server = raft.server_metrics();
            let server = server.borrow_watched();
            reply.leads = server.state == ServerState::Leader;
            reply.term = server.vote.leader_id.term;
            let newest = &server.membership_config;
            if let Some(at) = newest.log_id() {
                reply.newest_membership_at = Some(wire::to_log_id(at));
                reply.newest_membership = Some(to_membership(newest.membership()));
            }
            let data = raft.data_metrics();
            let committed = data.borrow_watched().local_committed;
            // openraft's metrics may report an entry as committed only after the store has applied it.
            let committed = committed.as_ref().map(wire::to_log_id);
            reply.committed = committed
                .into_iter()
                .chain(reply.applied)
                .max_by_key(|id| id.index);
        }
        reply
    }

    /// The entries `first..next` as far as they are here.
    pub(crate) fn entries(
        &self,
        first: u64,
        next: u64,
        recovering: bool,
    ) -> BoxStream<'static, Result<pb::FetchReply, Status>> {
        let log = self.store.log.clone();
        let mut damage = log.holes();
        damage.retain(|hole| hole.first_index < next && first < hole.next_index);
        let greeting = pb::FetchReply {
            entries: Vec::new(),
            recovering,
            unflushed: !damage.is_empty() && damage.iter().all(|hole| !hole.flushed),
        };
        let entries = stream::try_unfold(first, move |first| {
            let log = log.clone();
            async move {
                let end = next.min(log.next_index());
                if first >= end || first < log.first_index() {
                    return Ok(None);
                }
                let entries = blocking(move || log.read(first, end, Some(FETCH_BYTES_MAX)))
                    .await?
                    .map_err(|error| Status::data_loss(error.to_string()))?;
                let entries: Vec<_> = entries.into_iter().map(|entry| entry.raw).collect();
                let after = first + entries.len() as u64;
                let reply = pb::FetchReply {
                    entries,
                    recovering,
                    unflushed: false,
                };
                Ok((!reply.entries.is_empty()).then_some((reply, after)))
            }
        });
        stream::once(std::future::ready(Ok(greeting)))
            .chain(entries)
            .boxed()
    }

    /// Called when the leader says that this member must be seeded up to `wanted`. True if this
    /// member has that entry; otherwise it will be stopped, seeded and started again.
    pub(crate) async fn reseed(
        &self,
        wanted: LogId,
        peers: Vec<(u64, String)>,
    ) -> Result<bool, Status> {
        let store = self.store.clone();
        let have = move || {
            let log = &store.log;
            if log.purged() >= Some(wanted) {
                return Ok(true);
            }
            let range = log.first_index()..log.next_index();
            if range.contains(&wanted.index) {
                let found = log.read(wanted.index, wanted.index + 1, None)?;
                if found.first().is_some_and(|entry| entry.id == wanted) {
                    // The leader takes the response for an acknowledgement.
                    return log.flush().map(|()| true);
                }
            }
            let why = format!(
                "the other members' logs start after this member's last entry {:?}; entries up to \
                 {wanted} must be fetched",
                log.last()
            );
            if let Err(error) = crate::seed::hints::save(store.root(), &peers) {
                tracing::warn!(%error,
                    "cannot save the members' addresses; seeding can only use those in \
                     dLegerPeers");
            }
            store.want_seed(&why).map(|()| false)
        };
        let have = blocking(have)
            .await?
            .map_err(|error| Status::internal(error.to_string()))?;
        if !have {
            self.ask_restart("it must be seeded from another member");
        }
        Ok(have)
    }

    /// Has the member taken down and started again.
    pub(crate) fn ask_restart(&self, why: &str) {
        set_reason(&self.restart, why);
    }

    pub(crate) async fn begin_seed(&self, wanted: u64) -> Result<pb::SeedPlan, Status> {
        let source = self.source.clone();
        blocking(move || source.begin(wanted)).await?
    }

    pub(crate) fn seed_file(
        &self,
        request: pb::SeedFileRequest,
    ) -> BoxStream<'static, Result<pb::SeedChunk, Status>> {
        let state = (self.source.clone(), request);
        stream::try_unfold(
            state,
            |(source, request): (_, pb::SeedFileRequest)| async move {
                let reader = source.clone();
                let (chunk, request) = blocking(move || {
                    let mut request = request;
                    let chunk = reader.file(request.seed, &request.name, request.offset);
                    let size = chunk.as_ref().map_or(0, |chunk| chunk.data.len());
                    request.offset += size as u64;
                    (chunk, request)
                })
                .await?;
                let chunk = chunk?;
                Ok((!chunk.data.is_empty()).then_some((chunk, (source, request))))
            },
        )
        .boxed()
    }

    pub(crate) fn seed_log(
        &self,
        seed: u64,
        position: u64,
    ) -> BoxStream<'static, Result<pb::SeedChunk, Status>> {
        let state = (self.source.clone(), position);
        stream::try_unfold(state, move |(source, position)| async move {
            let reader = source.clone();
            let chunk = blocking(move || reader.log(seed, position)).await??;
            // The data may begin after `position`, as the unused end of a segment is skipped.
            let begin = Header::decode(&chunk.data).map_or(position, |first| first.position);
            let after = begin + chunk.data.len() as u64;
            Ok((!chunk.data.is_empty()).then_some((chunk, (source, after))))
        })
        .boxed()
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    crate::blocking::spawn_blocking(work)
        .await
        .map_err(|error| Status::internal(format!("a task failed: {error}")))
}
