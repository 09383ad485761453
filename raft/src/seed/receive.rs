//! The receiving side of seeding: the member that fetches log and state.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use raftmq_store::disk::RealDisk;
use raftmq_store::entry::Header;
use raftmq_store::{Error, LogId, Poison, Refill, SeedFolder, Store, StoreOptions, VoteFile};
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::Pace;
use super::hints;
use super::plan::{Goal, SILENCE, next};
use super::reuse::{self, Reuse};
use super::source::RELEASE;
use crate::log_repair::{needs, trimmed_elsewhere};
use crate::network::{Identity, Links, Network, reserve};
use crate::options::{GroupOptions, StartError};
use crate::pb;
use crate::vote_keeper::VoteKeeper;

/// Pause after an attempt that failed.
const AGAIN: Duration = Duration::from_secs(1);
/// How often progress, or the reason for the lack of it, is logged.
const TELL_EVERY: Duration = Duration::from_secs(5);
/// How long a source may take to copy its state. One whose disk hangs would never answer.
pub(crate) const BEGIN_WITHIN: Duration = Duration::from_secs(60);
/// How long a source may take to delete its copy. Otherwise it does so a minute later.
const RELEASE_WITHIN: Duration = Duration::from_secs(1);
/// Entries by which a follower may be behind the leader and still be preferred as the source.
const CLOSE: u64 = 10_000;

/// Opens a member's store. If the store cannot be used without the other members, or is empty while
/// they have a long log, it is first seeded from one of them, however long that takes.
///
/// # Errors
/// [`StartError::Open`] with what [`Store::open`] says.
pub fn open_store(
    options: &GroupOptions,
    store: StoreOptions,
) -> BoxFuture<'_, Result<Store, StartError>> {
    Box::pin(open(options, store))
}

async fn open(options: &GroupOptions, store: StoreOptions) -> Result<Store, StartError> {
    loop {
        let to_open = store.clone();
        match blocking(move || Store::open(to_open)).await? {
            Ok(store) => match needs_seed(options, &store).await {
                Some(why) => store.want_seed(&why)?,
                None => return Ok(store),
            },
            Err(error @ (Error::SeedWanted { .. } | Error::NeedsSeed { .. }))
                if options.peers.len() > 1 || !hints::load(&store.root).is_empty() =>
            {
                tracing::warn!(group = %options.group, member = options.self_id, "{error}");
                bring_up(options.clone(), store.clone()).await?;
                hints::remove(&store.root);
                tracing::info!(group = %options.group, member = options.self_id,
                    "fetched the log and state; starting the member");
            }
            Err(Error::StateDamaged { path, what }) => {
                tracing::error!(group = %options.group, member = options.self_id,
                    path = %path.display(),
                        "the state database is corrupt and will be rebuilt: {what}");
                blocking(move || raftmq_store::seed::set_aside(&path)).await??;
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// Why a store is to be seeded, although it can be opened; `None` if it is not.
async fn needs_seed(options: &GroupOptions, store: &Store) -> Option<String> {
    match store.log.holes().is_empty() {
        true => better_seeded(options, store).await,
        false => beyond_repair(options, store).await,
    }
}

/// Why damage in the log cannot be repaired: the others have trimmed the start of a hole, and this
/// member has to apply the hole or to keep its end.
async fn beyond_repair(options: &GroupOptions, store: &Store) -> Option<String> {
    let _port = reserve(options.bind).await.ok()?;
    let answers = network(options, store.root()).survey_others().await;
    let complete = answers.iter().filter(|(_, reply)| is_complete(reply));
    let firsts = complete.map(|(_, reply)| reply.first_index);
    let (trimmed_to, kept_from) = (firsts.clone().min()?, firsts.max()?);
    let holes = store.log.holes();
    let hole = holes.iter().find(|hole| {
        hole.first_index < trimmed_to && (needs(store, hole) || hole.next_index > kept_from)
    })?;
    Some(trimmed_elsewhere(hole) + ". No action is needed")
}

/// Why an empty store is to be seeded although the leader could send the whole log; `None` if it is
/// not. The leader would send the log as fast as it can, in competition with its clients, while
/// seeding has a limited rate and mostly a follower as its source.
async fn better_seeded(options: &GroupOptions, store: &Store) -> Option<String> {
    let is_new = store.log.last().is_none() && store.log.purged().is_none();
    if !is_new || options.peers.len() < 2 {
        return None;
    }
    // Binding this member's port fails if another process already runs as this member. The port
    // must not listen: the members of a new group ask each other here, and would wait for an
    // answer.
    let _port = reserve(options.bind).await.ok()?;
    let answers = network(options, store.root()).survey_others().await;
    let (source, _) = answers
        .iter()
        .find(|(_, reply)| is_complete(reply) && reply.log_end >= options.seed_from)?;
    Some(format!(
        "it is new, and n{source} has a log of more than {} bytes",
        options.seed_from
    ))
}

/// The connections to the other members before the Raft core runs.
fn network(options: &GroupOptions, root: &Path) -> Network {
    let identity = Identity::new(options.group.clone(), options.self_id, None).in_region(options);
    Network {
        identity: Arc::new(identity.in_generation(crate::generation::lineage_at(root))),
        links: Links::new(options.self_id, &options.peers, options.tls.clone()).into(),
        appends_in_flight: options.appends_in_flight,
        raft: Arc::new(OnceLock::new()),
        election: Arc::default(),
        round_trip: Arc::default(),
        load: crate::hand_over::Load::default(),
        witness: Arc::default(),
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, StartError> {
    let span = tracing::Span::current();
    tokio::task::spawn_blocking(move || span.in_scope(work))
        .await
        .map_err(|error| StartError::Store(format!("a task failed: {error}")))
}

/// Fetches until everything is there. Runs on a thread of its own, because half of the work waits
/// for the disk; dropping the future ends it.
async fn bring_up(options: GroupOptions, store: StoreOptions) -> Result<(), StartError> {
    let end = CancellationToken::new();
    let _ended_when_dropped = end.clone().drop_guard();
    let runtime = Handle::current();
    blocking(move || {
        runtime.block_on(async {
            let receiver = Receiver::new(options, store)?;
            match end.run_until_cancelled(receiver.run()).await {
                Some(outcome) => outcome,
                None => Ok(()),
            }
        })
    })
    .await?
}

struct Receiver {
    options: GroupOptions,
    folder: SeedFolder,
    network: Network,
    pace: Pace,
    told: Instant,
    /// The last source that did not begin in time: another one is preferred.
    silent: Option<u64>,
    /// The source of the last attempt, and the number of its copy.
    copy: Option<(u64, u64)>,
}

/// Why an attempt ended.
enum Stop {
    /// Another attempt may succeed.
    Again(String),
    /// No attempt can succeed, because this member's own disk failed.
    Here(Error),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        // An exit would free no space, and the next start would fail in the same way.
        match error.is_no_space() {
            true => Stop::Again(error.to_string()),
            false => Stop::Here(error),
        }
    }
}

impl From<Status> for Stop {
    fn from(status: Status) -> Self {
        Stop::Again(crate::network::cause(&status))
    }
}

impl Receiver {
    fn new(options: GroupOptions, store: StoreOptions) -> Result<Self, StartError> {
        let folder = SeedFolder::open(&store)?;
        // Entries that this member acknowledged may get lost here, so it must not vote until it has caught up.
        let vote = VoteFile::new(
            Arc::new(RealDisk),
            store.root.join("vote"),
            Poison::default(),
        );
        let vote = VoteKeeper::open(Arc::new(vote))?;
        vote.set_recovering(true)?;
        let network = network(&options, &store.root);
        for (id, address) in hints::load(&store.root) {
            network.links.learn(id, &address);
        }
        Ok(Receiver {
            pace: Pace::new(options.seed_rate_max),
            network,
            options,
            folder,
            told: Instant::now(),
            silent: None,
            copy: None,
        })
    }

    async fn run(mut self) -> Result<(), StartError> {
        let mut said = None;
        loop {
            match self.attempt().await {
                Ok(()) => return Ok(()),
                Err(Stop::Here(error)) => return Err(error.into()),
                Err(Stop::Again(why)) => {
                    let due = said.as_ref().is_none_or(|(text, at): &(String, Instant)| {
                        *text != why || at.elapsed() >= TELL_EVERY
                    });
                    if due {
                        tracing::warn!(group = %self.options.group, member = self.options.self_id,
                            "not seeded yet: {why}");
                        said = Some((why, Instant::now()));
                    }
                    tokio::time::sleep(AGAIN).await;
                }
            }
        }
    }

    async fn attempt(&mut self) -> Result<(), Stop> {
        let (source, may_replace_log) = self.source().await?;
        let link = self.network.bulk(source);
        let begun = self.folder.begun()?;
        // A copy that is not resumed would keep its source from deleting segments for a minute.
        let is_resumed = |copy: &mut (u64, u64)| copy.0 == source && Some(copy.1) == begun;
        if let Some((former, seed)) = self.copy.take_if(|copy| !is_resumed(copy)) {
            self.release(former, seed).await;
        }
        let request = pb::SeedBeginRequest {
            hello: Some(self.network.identity.hello(source)),
            seed: begun.unwrap_or_default(),
        };
        let mut client = link.client()?;
        let Ok(plan) = timeout(BEGIN_WITHIN, client.seed_begin(request)).await else {
            self.silent = Some(source);
            return Err(Stop::Again(format!(
                "n{source} did not provide a state checkpoint in time"
            )));
        };
        let plan = plan?.into_inner();
        self.copy = Some((source, plan.seed));
        let goal = self.check(&plan)?;
        // The small files below need some space. What is lacking beyond that is reported later.
        self.folder.make_room(0, 0)?;
        let (reuse, refill) = self
            .prepare_log(source, &plan, &goal, may_replace_log)
            .await?;
        if begun != Some(plan.seed) {
            self.folder.begin(plan.seed)?;
        }
        let allocated = refill.as_ref().map_or(goal.end, Refill::allocated);
        let log_bytes = goal.end.saturating_sub(allocated);
        if let Some(lack) = self.folder.make_room(log_bytes, self.state_bytes(&plan))? {
            // The next attempt takes a new copy: the group's log may be shorter by then.
            self.release(source, plan.seed).await;
            tokio::time::sleep(TELL_EVERY).await;
            return Err(Stop::Again(lack));
        }
        let keeps_own_log = reuse != Reuse::Nothing;
        tracing::info!(group = %self.options.group, member = self.options.self_id, source,
            applied = %goal.applied, log_bytes, keeps_own_log, "fetching");
        // The log comes first: a source that is short of space deletes its oldest segments.
        let refill = match refill {
            Some(refill) => Some(self.fetch_log(source, &plan, &goal, refill).await?),
            None => None,
        };
        for file in &plan.files {
            self.fetch_file(source, &plan, file).await?;
        }
        refill.map(Refill::finish).transpose()?;
        self.folder.exchange(keeps_own_log)?;
        self.release(source, plan.seed).await;
        Ok(())
    }

    /// Removes from the own log whatever is of no use, and returns the log to fill, if entries are
    /// missing.
    async fn prepare_log(
        &self,
        source: u64,
        plan: &pb::SeedPlan,
        goal: &Goal,
        may_replace_log: bool,
    ) -> Result<(Reuse, Option<Refill>), Stop> {
        let first = goal.base.next_index;
        let (own, is_corrupt) = match self.folder.own_log() {
            Ok(own) => (own, false),
            Err(error) if reuse::is_unusable(&error) => {
                tracing::info!(%error, "the local log is unusable; fetching all of it");
                (None, true)
            }
            Err(error) => return Err(error.into()),
        };
        let (reuse, loses_entries) = match &own {
            Some(log)
                if log.first_index() > goal.applied.index + 1
                    && !self.options.vote_despite_loss =>
            {
                self.release(source, plan.seed).await;
                return Err(Stop::Again(format!(
                    "n{source} has not yet applied entries that this member has trimmed"
                )));
            }
            Some(log) => {
                let theirs = async |index| self.entry_of(source, index).await;
                let applied = (goal.applied, plan.applied_crc);
                let reuse = reuse::decide(log, first, applied, theirs).await?;
                (reuse, reuse.loses_entries(log, first))
            }
            None => (Reuse::Nothing, is_corrupt),
        };
        if loses_entries && !may_replace_log {
            return Err(Stop::Again(format!(
                "n{source} is recovering and may have fewer entries than this member: start the \
                 other members, or set raftVoteDespiteLoss=true to replace this member's log"
            )));
        }
        let refill = match (reuse, own) {
            (Reuse::All, Some(log)) => {
                self.folder.trim_own_log(&log, first, goal.applied.index)?;
                None
            }
            (Reuse::UpTo(last), Some(log)) => {
                self.folder.trim_own_log(&log, first, last)?;
                Some(self.folder.extend_own_log(log, last)?)
            }
            (_, own) => {
                drop(own);
                self.folder.drop_own_log()?;
                Some(self.separate_log(goal)?)
            }
        };
        Ok((reuse, refill))
    }

    /// The copy of the log in a directory of its own, as far as earlier attempts have filled it.
    fn separate_log(&self, goal: &Goal) -> Result<Refill, Error> {
        let refill = self.folder.refill(goal.base)?;
        if refill.position() <= goal.end {
            return Ok(refill);
        }
        // This part of the log was fetched from a source that was further ahead.
        drop(refill);
        self.folder.discard_log()?;
        self.folder.refill(goal.base)
    }

    /// Bytes of the state's files that are not here yet.
    fn state_bytes(&self, plan: &pb::SeedPlan) -> u64 {
        let missing = |file: &pb::SeedFileInfo| {
            let here = self.folder.state_dir().join(&file.name).metadata();
            file.size.saturating_sub(here.map_or(0, |here| here.len()))
        };
        plan.files.iter().map(missing).fold(0, u64::saturating_add)
    }

    /// ID and CRC of an entry in the source's log; `None` if it has none with this index.
    async fn entry_of(&self, source: u64, index: u64) -> Result<Option<(LogId, u32)>, Status> {
        let request = pb::FetchRequest {
            hello: Some(self.network.identity.hello(source)),
            first: index,
            next: index + 1,
        };
        let mut client = self.network.bulk(source).client()?;
        let fetch = async {
            let mut replies = client.fetch_entries(request).await?.into_inner();
            while let Some(reply) = replies.message().await? {
                if let Some(raw) = reply.entries.first() {
                    let header = Header::decode(raw).map_err(Status::data_loss)?;
                    return Ok(Some((header.id, header.crc)));
                }
            }
            Ok(None)
        };
        let fetched = timeout(SILENCE, fetch).await;
        fetched.unwrap_or_else(|_elapsed| Err(Status::unavailable("the source does not respond")))
    }

    /// Lets the source delete its copy of the state, and the segments that it has kept for it.
    async fn release(&self, source: u64, seed: u64) {
        let request = pb::SeedLogRequest {
            hello: Some(self.network.identity.hello(source)),
            seed,
            position: RELEASE,
        };
        let release = async {
            let mut client = self.network.bulk(source).client()?;
            client.seed_log(request).await?.into_inner().message().await
        };
        drop(timeout(RELEASE_WITHIN, release).await);
    }

    /// The member to fetch from: one that is up to date and has a sound disk, if possible a
    /// follower, as the leader has enough to do. Also returns whether its log may replace entries
    /// that only this member might have.
    async fn source(&self) -> Result<(u64, bool), Stop> {
        let answers = self.network.survey_others().await;
        // The configuration need not name today's members.
        let newest = answers.iter().max_by_key(|(_, reply)| {
            let at = reply.membership_at;
            at.map_or(0, |at| at.index)
        });
        if let Some(membership) = newest.and_then(|(_, reply)| reply.membership.as_ref()) {
            for node in &membership.nodes {
                self.network.links.learn(node.id, &node.address);
            }
        }
        // After a power cut with ASYNC_FLUSH all others are recovering, and elect no leader until
        // this member runs. Whatever one of them has applied was committed, so it can be the
        // source.
        let applied = |(id, reply): &(u64, pb::SurveyReply)| Some((reply.applied?.index, *id));
        let furthest = answers.iter().filter_map(applied).max();
        let all_responded = answers.len() == self.network.links.others().len();
        match (
            choose(answers, self.silent, Some(&self.options.region)),
            furthest,
        ) {
            (Some(complete), _) => Ok((complete, true)),
            (None, Some((_, id))) => Ok((id, all_responded || self.options.vote_despite_loss)),
            (None, None) => Err(Stop::Again(
                "no other member with a complete store responds; if the membership has changed, \
                 update dLegerPeers and restart"
                    .to_owned(),
            )),
        }
    }

    fn check(&self, plan: &pb::SeedPlan) -> Result<Goal, Stop> {
        let wrong = |what: String| {
            Err(Stop::Again(format!(
                "the source's seed plan is invalid: {what}"
            )))
        };
        let ours = self.folder.segment_bytes();
        if plan.segment_bytes != ours {
            return wrong(format!(
                "its segments have {} bytes, but this member has mappedFileSizeCommitLog={ours}",
                plan.segment_bytes
            ));
        }
        Goal::of(plan).or_else(wrong)
    }

    async fn fetch_file(
        &mut self,
        source: u64,
        plan: &pb::SeedPlan,
        info: &pb::SeedFileInfo,
    ) -> Result<(), Stop> {
        let path = self.folder.state_dir().join(&info.name);
        let here = |action, error| Stop::from(Error::file(action, &path, error));
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)
            .map_err(|error| here("open", error))?;
        let size = |file: &std::fs::File| Ok::<u64, io::Error>(file.metadata()?.len());
        let mut offset = size(&file).map_err(|error| here("read", error))?;
        if offset > info.size {
            file.set_len(0).map_err(|error| here("cut", error))?;
            offset = 0;
        }
        if offset == info.size {
            return Ok(());
        }
        let request = pb::SeedFileRequest {
            hello: Some(self.network.identity.hello(source)),
            seed: plan.seed,
            name: info.name.clone(),
            offset,
        };
        let link = self.network.bulk(source);
        let mut stream = link.client()?.seed_file(request).await?.into_inner();
        while offset < info.size {
            let data = next(&mut stream).await.map_err(Stop::Again)?;
            if data.is_empty() || data.len() as u64 > info.size - offset {
                return Err(Stop::Again(format!(
                    "received a chunk of {} with an invalid size",
                    info.name
                )));
            }
            file.write_all_at(&data, offset)
                .map_err(|error| here("write", error))?;
            offset += data.len() as u64;
            self.pace.spend(data.len() as u64).await;
            self.tell(&info.name, offset, info.size);
        }
        Ok(())
    }

    async fn fetch_log(
        &mut self,
        source: u64,
        plan: &pb::SeedPlan,
        goal: &Goal,
        mut refill: Refill,
    ) -> Result<Refill, Stop> {
        if refill.position() < goal.end {
            let request = pb::SeedLogRequest {
                hello: Some(self.network.identity.hello(source)),
                seed: plan.seed,
                position: refill.position(),
            };
            let link = self.network.bulk(source);
            let mut stream = link.client()?.seed_log(request).await?.into_inner();
            while refill.position() < goal.end {
                let data = next(&mut stream).await.map_err(Stop::Again)?;
                if data.is_empty() {
                    return Err(Stop::Again("received an empty chunk of the log".to_owned()));
                }
                let before = refill.position();
                match refill.push(&data) {
                    Ok(()) => {}
                    Err(error @ (Error::Malformed { .. } | Error::Diverged { .. })) => {
                        drop(refill);
                        self.folder.discard_log()?;
                        return Err(Stop::Again(format!(
                            "the source sent invalid entries: {error}"
                        )));
                    }
                    Err(error) => return Err(error.into()),
                }
                self.pace.spend(refill.position() - before).await;
                self.tell("log", refill.position(), goal.end);
            }
        }
        if refill.last() != Some(goal.applied) || refill.position() != goal.end {
            let last = refill.last();
            drop(refill);
            self.folder.discard_log()?;
            return Err(Stop::Again(format!(
                "the received log ends at {last:?}, but the state at {}",
                goal.applied
            )));
        }
        Ok(refill)
    }

    fn tell(&mut self, what: &str, at: u64, end: u64) {
        if self.told.elapsed() >= TELL_EVERY {
            self.told = Instant::now();
            tracing::info!(group = %self.options.group, member = self.options.self_id, what, at, end,
                "fetching");
        }
    }
}

fn is_complete(reply: &pb::SurveyReply) -> bool {
    !reply.recovering && reply.applied.is_some()
}

/// Prefers a member in `region`, by default the leader's.
pub(super) fn choose(
    answers: Vec<(u64, pb::SurveyReply)>,
    silent: Option<u64>,
    region: Option<&str>,
) -> Option<u64> {
    let leader = answers.iter().map(|(_, it)| it).find(|it| it.leads);
    let region = region.or_else(|| Some(&leader?.region));
    let applied = |reply: &pb::SurveyReply| reply.applied.map_or(0, |id| id.index);
    let furthest = answers.iter().map(|(_, reply)| applied(reply)).max()?;
    answers
        .iter()
        .filter(|(_, reply)| is_complete(reply))
        .min_by_key(|(member, reply)| {
            let behind = furthest - applied(reply);
            let is_bad = silent == Some(*member) || reply.disk_trouble;
            // The leader could not continue its copy.
            let is_overtaken = leader.is_some_and(|it| applied(reply) + 1 < it.first_index);
            let is_distant = region.is_some_and(|region| region != reply.region);
            let is_behind = behind > CLOSE || is_overtaken;
            (is_bad, is_behind, is_distant, reply.leads, behind)
        })
        .map(|(member, _)| *member)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(applied: u64, leads: bool) -> pb::SurveyReply {
        pb::SurveyReply {
            applied: Some(pb::LogId {
                term: 1,
                index: applied,
            }),
            leads,
            ..pb::SurveyReply::default()
        }
    }

    #[test]
    fn a_follower_that_is_close_is_preferred_to_the_leader() {
        let close = vec![(0, reply(50_000, true)), (1, reply(49_000, false))];
        assert_eq!(choose(close.clone(), None, None), Some(1));
        assert_eq!(choose(close.clone(), Some(1), None), Some(0));
        assert_eq!(choose(close[1..].to_vec(), Some(1), None), Some(1));
        let far = vec![(0, reply(50_000, true)), (1, reply(100, false))];
        assert_eq!(choose(far, None, None), Some(0));
        let west = |applied| pb::SurveyReply {
            region: "west".to_owned(),
            ..reply(applied, false)
        };
        let leader = pb::SurveyReply {
            first_index: 50,
            ..reply(90, true)
        };
        let source =
            |applied, region| choose(vec![(0, leader.clone()), (3, west(applied))], None, region);
        assert_eq!(source(60, Some("west")), Some(3));
        assert_eq!([source(40, Some("west")), source(60, None)], [Some(0); 2]);
        let recovering = pb::SurveyReply {
            recovering: true,
            ..reply(50_000, false)
        };
        assert_eq!(choose(vec![(1, recovering)], None, None), None);
        assert_eq!(choose(Vec::new(), None, None), None);
    }
}
