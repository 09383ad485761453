//! Repair of damage in the log with entries of other members.
//!
//! Every entry carries the CRC of the entry before it, so a fetched entry is checked against its
//! neighbours in the log. Therefore any member may send it, even if the entry is not committed yet,
//! or if that member waits for the repair of its own log. Entries that do not fit between the sound
//! ones here are rejected.
//!
//! Damage found at the start is repaired before the Raft core runs, because openraft may need any
//! entry; damage found later is repaired in the background, while reads of it are refused.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use raftmq_store::disk::{Disk, Open, RealDisk};
use raftmq_store::entry::Header;
use raftmq_store::{CommitLog, Error, Hole, Store};
use tokio::time::{Instant, timeout};
use tonic::{Code, Status, Streaming};

use crate::core_watch::connect_members;
use crate::encoding::newest_membership;
use crate::network::Network;
use crate::options::GroupOptions;
use crate::pb;
use crate::types::log_id;
use crate::vote_keeper::VoteKeeper;

/// Pause between two attempts to repair what is left.
const AGAIN: Duration = Duration::from_millis(500);
/// How often a member that waits says so.
const TELL_EVERY: Duration = Duration::from_secs(10);
/// A member that sends nothing for this long is given up.
const SILENCE: Duration = Duration::from_secs(10);
/// Most bytes of entries held in memory to repair one hole.
const HELD_BYTES_MAX: usize = 1 << 30;
/// Room on the disk that a repair leaves for the vote, the state and small files, as the log does
/// when it grows.
const ROOM_LEFT: u64 = 64 * 1024 * 1024;

/// Repairs holes of one member's log.
pub(crate) struct LogRepair {
    pub(crate) options: GroupOptions,
    pub(crate) store: Store,
    pub(crate) network: Network,
    pub(crate) vote: Arc<VoteKeeper>,
}

/// The outcome of an attempt to repair a hole.
enum Outcome {
    Repaired {
        from: u64,
    },
    /// The applied entries are repaired. The rest is a hole at which the log may be truncated.
    Shrunk,
    Missing(Missing),
    /// This member's disk stands in the way, for this reason. That says nothing about what the others have.
    Hindered(String),
}

/// What became of entries that were to be written into a hole.
enum Written {
    /// They are in the log, and this is left of the hole.
    Done(Option<Hole>),
    /// They are not what is missing.
    Unfit,
    /// They could not be checked or written here, for this reason.
    Hindered(String),
}

/// How many of the other voters answered that they do not have the missing entries either.
#[derive(Default)]
struct Missing {
    /// Voters with a sound log that lacks the entries: they never had them, or have trimmed them.
    lacking: usize,
    /// Voters whose own log is damaged there, and nothing shows that the entries were ever flushed.
    unflushed: usize,
    /// Recovering voters: they may have had the entries and lost them.
    forgotten: usize,
    /// The voters, recovering or not, that lack the entries and have no corruption there.
    intact: Vec<u64>,
}

/// What a member sent for a hole.
#[derive(Default)]
struct Fetched {
    entries: Vec<Bytes>,
    recovering: bool,
    /// That member's own log is damaged behind these entries.
    damaged: bool,
    /// None of the damaged entries there is known to have been flushed.
    unflushed: bool,
}

impl LogRepair {
    /// Repairs all holes of the log, and returns once there are none. With `before_start`, the Raft
    /// core does not run yet: this process has acknowledged nothing, so the log may be truncated at
    /// a hole whose entries no quorum can have, and a takeover ends the repair early.
    /// Holes that no member needs stay until the log is trimmed here. Returns their `next_index`.
    ///
    /// # Errors
    /// The reason why the store takes no writes any more, so that nothing can be repaired; or why this member has to be
    /// seeded first, which its next start does.
    pub(crate) async fn run(&self, before_start: bool) -> Result<Vec<u64>, Arc<str>> {
        let mut told: Option<Instant> = None;
        let mut unneeded: Vec<u64> = Vec::new();
        let mut hindered: BTreeSet<u64> = BTreeSet::new();
        loop {
            let mut holes = self.store.log.holes();
            holes.retain(|hole| !unneeded.contains(&hole.next_index));
            if holes.is_empty() {
                return Ok(unneeded);
            }
            if let Some(reason) = self.store.poisoned() {
                return Err(reason);
            }
            let is_taken_over = &self.network.identity.lineage.is_ending;
            if before_start && is_taken_over.load(Ordering::Relaxed) {
                return Ok(unneeded);
            }
            let answers = self.network.survey_others().await;
            if before_start {
                self.learn_members(&answers);
            }
            // Trims are committed: what one member has trimmed, the group has given up.
            let trimmed_to = answers.iter().map(|(_, answer)| answer.first_index).max();
            let trimmed_to = trimmed_to.unwrap_or_default();
            // A silent member is asked last, so that it delays no repair that another can serve.
            let mut peers = self.network.links.others();
            let is_silent = |peer: &u64| answers.iter().all(|(id, _)| id != peer);
            peers.sort_by_key(|peer| (is_silent(peer), self.network.links.is_distant(*peer)));
            let responding = peers.partition_point(|peer| !is_silent(peer));
            // Set at the first hole that stays. The log is not truncated at a hole behind it.
            let mut stays = false;
            for hole in &holes {
                // What waits for room is not fetched again before there is some.
                let no_room = match hindered.contains(&hole.next_index) {
                    true => self.lacks_room(hole).await,
                    false => None,
                };
                let outcome = match no_room {
                    Some(why) => Outcome::Hindered(why),
                    None if self.is_torn(hole) => {
                        self.repair_hole(hole, &peers[..responding]).await
                    }
                    None => self.repair_hole(hole, &peers).await,
                };
                match outcome {
                    Outcome::Repaired { from } => {
                        tracing::warn!(group = %self.options.group, member = self.options.self_id,
                            file = %hole.path.display(), offset = hole.offset, from,
                            "repaired corruption in the log");
                    }
                    Outcome::Shrunk => stays = true,
                    // An operator gives up what is lost. The background goes on looking for it.
                    Outcome::Missing(_)
                        if before_start
                            && self.options.vote_despite_loss
                            && !needs(&self.store, hole) =>
                    {
                        unneeded.push(hole.next_index);
                    }
                    Outcome::Missing(_) | Outcome::Hindered(_)
                        if hole.next_index <= trimmed_to && !needs(&self.store, hole) =>
                    {
                        unneeded.push(hole.next_index);
                        tracing::warn!(group = %self.options.group, member = self.options.self_id,
                            file = %hole.path.display(), offset = hole.offset,
                            "corruption in the log, in entries that the other members have already \
                             trimmed: this member skips them and will trim them too. No action is \
                             needed");
                    }
                    Outcome::Hindered(why) => {
                        if let Some(reason) = self.store.poisoned() {
                            return Err(reason);
                        }
                        hindered.insert(hole.next_index);
                        stays = true;
                        if told.is_none_or(|at| at.elapsed() >= TELL_EVERY) {
                            told = Some(Instant::now());
                            tracing::error!(group = %self.options.group,
                                member = self.options.self_id, file = %hole.path.display(),
                                offset = hole.offset,
                                "corruption in the log cannot be repaired yet: {why}");
                        }
                    }
                    Outcome::Missing(missing) => {
                        let tell = told.is_none_or(|at| at.elapsed() >= TELL_EVERY);
                        let trimmed = hole.first_index < trimmed_to;
                        if before_start
                            && !stays
                            && (self.is_torn(hole)
                                || self.cannot_be_committed(hole, &missing, &answers))
                            && self.cut(hole, tell, trimmed)
                        {
                            break;
                        }
                        if before_start && trimmed && self.was_begun(hole) {
                            return Err(self.want_seed(hole));
                        }
                        stays = true;
                        if tell {
                            told = Some(Instant::now());
                            tracing::error!(group = %self.options.group,
                                member = self.options.self_id, file = %hole.path.display(),
                                offset = hole.offset, flushed = hole.flushed, lacking = missing.lacking,
                                unflushed = missing.unflushed,
                                "corruption in the log, and no other member has the affected \
                                 entries. If their logs start later, delete this member's store so \
                                 that it is seeded again. Otherwise raftVoteDespiteLoss=true \
                                 discards the entries. After a takeover, do neither: wait until \
                                 this member is fenced, and salvage it: {}",
                                hole.what);
                        }
                    }
                }
            }
            if stays {
                tokio::time::sleep(AGAIN).await;
            }
        }
    }

    /// Whether a hole is a torn write. An applied entry was flushed, whatever its bytes look like.
    fn is_torn(&self, hole: &Hole) -> bool {
        let is_torn = hole.torn || crate::sim::skips(crate::sim::Safeguard::LostTail);
        is_torn && !self.has_applied(hole.first_index)
    }

    /// Whether some entries of a hole are applied here, and others have still to be.
    fn was_begun(&self, hole: &Hole) -> bool {
        self.has_applied(hole.first_index) && needs(&self.store, hole)
    }

    fn has_applied(&self, index: u64) -> bool {
        let applied = self.store.state.applied();
        applied.is_some_and(|applied| applied.index >= index)
    }

    /// Notes that this member has to be seeded, and returns why.
    fn want_seed(&self, hole: &Hole) -> Arc<str> {
        let why = trimmed_elsewhere(hole);
        match self.store.want_seed(&why) {
            Ok(()) => format!("{why}. This happens at its next start").into(),
            Err(error) => error.to_string().into(),
        }
    }

    /// Takes over the newest membership of the others' answers. It may have changed since this member's state was
    /// last saved, and the Raft core, which would know, does not run yet.
    fn learn_members(&self, answers: &[(u64, pb::SurveyReply)]) {
        let newest = newest_membership(answers.iter().map(|(_, answer)| answer));
        let known = self.store.state.membership().map(|(at, _)| log_id(at));
        if let Some((_, membership)) = newest.filter(|(at, _)| Some(*at) > known) {
            connect_members(&self.network.links, &membership);
        }
    }

    async fn repair_hole(&self, hole: &Hole, peers: &[u64]) -> Outcome {
        if !self.has_applied(hole.first_index) {
            return self.repair_at_once(hole, peers).await;
        }
        // The applied entries come first: the hole may end in entries that were never committed
        // and that no member has, and the log cannot be truncated before what is applied.
        let left = match self.fill(hole, peers).await {
            Ok(outcome) => return outcome,
            Err(left) => left,
        };
        match self.repair_at_once(&left, peers).await {
            Outcome::Missing(_) if !self.has_applied(left.first_index) => Outcome::Shrunk,
            outcome => outcome,
        }
    }

    /// Repairs a hole piece by piece, so that it may be of any size. Only for entries that were
    /// applied here: the state knows their terms, so a different entry that another member has at
    /// the same index, and that was never committed, is recognised by its term. Fails with what is
    /// left of the hole.
    async fn fill(&self, hole: &Hole, peers: &[u64]) -> Result<Outcome, Hole> {
        let (ends, applied) = (self.store.state.term_ends(), self.store.state.applied());
        let term_of = |index: u64| {
            let ended = ends.iter().find(|last| last.index >= index).copied();
            ended.or(applied).map(|last| last.term)
        };
        let was_applied = |raw: &Bytes| {
            Header::decode(raw).is_ok_and(|Header { id, .. }| {
                applied.is_some_and(|it| id.index <= it.index) && Some(id.term) == term_of(id.index)
            })
        };
        let mut left = hole.clone();
        for &peer in peers {
            if !self.has_applied(left.first_index) {
                break;
            }
            let Some(mut replies) = self.ask(peer, left.first_index, &left).await else {
                continue;
            };
            while let Ok(Some(reply)) = next(&mut replies).await {
                if reply.entries.is_empty() {
                    continue;
                }
                let (sent, entries) = (reply.entries.len(), reply.entries.into_iter());
                let entries: Vec<_> = entries.take_while(was_applied).collect();
                let is_last = entries.len() < sent;
                if entries.is_empty() {
                    break;
                }
                match self.repair(&left, entries).await {
                    Written::Done(None) => return Ok(Outcome::Repaired { from: peer }),
                    Written::Done(Some(rest)) => left = rest,
                    Written::Unfit => break,
                    Written::Hindered(why) => return Ok(Outcome::Hindered(why)),
                }
                if is_last {
                    break;
                }
            }
        }
        Err(left)
    }

    /// Repairs a hole only once all its entries are there and fit. These entries may not be
    /// committed: another member can have different ones, the first of which fit as well.
    async fn repair_at_once(&self, hole: &Hole, others: &[u64]) -> Outcome {
        let voters = self.network.links.voters();
        let mut missing = Missing::default();
        for &peer in others {
            let Some(fetched) = self.fetch(peer, hole.first_index, hole).await else {
                continue;
            };
            match self.repair_all(hole, fetched.entries).await {
                Written::Done(_) => return Outcome::Repaired { from: peer },
                Written::Unfit => {}
                Written::Hindered(why) => return Outcome::Hindered(why),
            }
            if !voters.contains(&peer) {
                continue;
            }
            missing.intact.extend((!fetched.damaged).then_some(peer));
            let never_flushed = !fetched.damaged || fetched.unflushed;
            match (fetched.recovering, fetched.damaged) {
                (true, _) => missing.forgotten += usize::from(never_flushed),
                (false, true) => missing.unflushed += usize::from(never_flushed),
                (false, false) => missing.lacking += 1,
            }
        }
        // No member has all of the entries, but together they may.
        let mut pieces = Vec::new();
        for &peer in others {
            let next = hole.first_index + pieces.len() as u64;
            if let Some(fetched) = self.fetch(peer, next, hole).await {
                pieces.extend(fetched.entries);
            }
        }
        let Some(&last) = others.last() else {
            return Outcome::Missing(missing);
        };
        match self.repair_all(hole, pieces).await {
            Written::Done(_) => Outcome::Repaired { from: last },
            Written::Unfit => Outcome::Missing(missing),
            Written::Hindered(why) => Outcome::Hindered(why),
        }
    }

    /// Writes the entries, if they are all that is missing and fit.
    async fn repair_all(&self, hole: &Hole, entries: Vec<Bytes>) -> Written {
        match entries.len() as u64 == hole.next_index - hole.first_index {
            true => self.repair(hole, entries).await,
            false => Written::Unfit,
        }
    }

    /// Writes the first entries of a hole.
    async fn repair(&self, hole: &Hole, entries: Vec<Bytes>) -> Written {
        if let Some(why) = self.lacks_room(hole).await {
            return Written::Hindered(why);
        }
        let (store, hole) = (self.store.clone(), hole.clone());
        let repaired = crate::blocking::spawn_blocking(move || store.log.repair(&hole, &entries));
        match repaired.await {
            Ok(Ok(left)) => Written::Done(left),
            Ok(Err(error @ Error::Malformed { .. })) => {
                tracing::debug!(%error, "the fetched entries do not match the corrupt range");
                Written::Unfit
            }
            Ok(Err(error)) => Written::Hindered(error.to_string()),
            Err(error) => Written::Hindered(format!("a task failed: {error}")),
        }
    }

    /// Why the disk has no room for a hole's entries, if it has none. Asked before anything is
    /// written: a write that meets a full disk ends this member, as any failed write does.
    async fn lacks_room(&self, hole: &Hole) -> Option<String> {
        let (log, hole) = (self.store.log.clone(), hole.clone());
        let asked = crate::blocking::spawn_blocking(move || {
            let needed = room_for(&log, &hole);
            // If the disk does not tell its room, the write finds out.
            let available = log.space().ok()?.available;
            (needed > 0 && available < needed + ROOM_LEFT).then(|| {
                let needed = needed + ROOM_LEFT;
                format!(
                    "not enough disk space: {available} bytes are available, {needed} are needed"
                )
            })
        });
        asked.await.ok().flatten()
    }

    /// What a member has of a hole from the entry `first` on; `None` when it does not answer.
    async fn fetch(&self, member: u64, first: u64, hole: &Hole) -> Option<Fetched> {
        let link = self.network.bulk(member);
        let address = link.address();
        let mut replies = self.ask(member, first, hole).await?;
        let mut fetched = Fetched::default();
        let mut bytes = 0;
        loop {
            match next(&mut replies).await {
                Ok(Some(reply)) => {
                    bytes += reply.entries.iter().map(Bytes::len).sum::<usize>();
                    if bytes > HELD_BYTES_MAX {
                        tracing::debug!(member, "the missing entries exceed the repair buffer");
                        return None;
                    }
                    fetched.entries.extend(reply.entries);
                    fetched.recovering = reply.recovering;
                    fetched.unflushed |= reply.unflushed;
                }
                Ok(None) => return Some(fetched),
                Err(status) if status.code() == Code::DataLoss => {
                    fetched.damaged = true;
                    return Some(fetched);
                }
                Err(status) => {
                    link.failed(&address, &status);
                    return None;
                }
            }
        }
    }

    /// Asks a member for a hole's entries from `first` on; `None` when it does not answer.
    async fn ask(&self, member: u64, first: u64, hole: &Hole) -> Option<Streaming<pb::FetchReply>> {
        let link = self.network.bulk(member);
        let request = pb::FetchRequest {
            hello: Some(self.network.identity.hello(member)),
            first,
            next: hole.next_index,
        };
        let address = link.address();
        let mut client = link.client().ok()?;
        let answer = timeout(SILENCE, client.fetch_entries(request)).await;
        match answer.unwrap_or_else(|_elapsed| Err(silent())) {
            Ok(replies) => Some(replies.into_inner()),
            Err(status) => {
                link.failed(&address, &status);
                None
            }
        }
    }

    /// Whether the log may be truncated at a hole. It may not if an entry of the hole is applied here, as that one was
    /// committed. Else it may in each of these cases:
    /// - So many voters with a sound log lack the entries that no quorum can have them, even if
    ///   this member had them.
    /// - No voter has the entries, and none says that they were flushed. A power cut of all members
    ///   in the middle of a write leaves a log like that: the entry is on no member, and what
    ///   follows it on some. Acknowledged or not, nothing can bring it back.
    /// - No voter has the entries, and one of them has an intact log that is at least as up to date
    ///   as this one. It has either trimmed them, or has entries of a leader that was elected
    ///   without them. That log would also be chosen over this one if the hole were repaired.
    /// - An operator gives up what was lost (`raftVoteDespiteLoss`).
    fn cannot_be_committed(
        &self,
        hole: &Hole,
        missing: &Missing,
        surveys: &[(u64, pb::SurveyReply)],
    ) -> bool {
        if self.has_applied(hole.first_index) {
            return false;
        }
        if self.options.vote_despite_loss {
            return true;
        }
        let voters = self.network.links.voters();
        let others = voters.iter().filter(|id| **id != self.options.self_id);
        let without = missing.lacking + missing.unflushed + missing.forgotten;
        let own = self.store.log.last().map(|last| (last.term, last.index));
        let superseded = surveys.iter().any(|(id, survey)| {
            missing.intact.contains(id) && survey.last.map(|last| (last.term, last.index)) >= own
        });
        let is_obsolete = (superseded || !hole.flushed) && without == others.count();
        is_obsolete || voters.len().saturating_sub(missing.lacking) < voters.len() / 2 + 1
    }

    /// Truncates the log at a hole; false if that fails. Unless it is a torn write, some of the
    /// removed entries may have been acknowledged and be on a member that did not answer. This
    /// member then does not vote until it has caught up.
    fn cut(&self, hole: &Hole, tell: bool, trimmed: bool) -> bool {
        let is_torn = self.is_torn(hole);
        let noted = (self.vote).set_recovering(!is_torn || self.vote.recovering());
        match noted.and_then(|()| self.store.log.truncate_hole(hole)) {
            Ok(()) => {
                let why = match trimmed {
                    _ if is_torn => "it is a torn write. No action is needed".to_owned(),
                    true => trimmed_elsewhere(hole) + ". No action is needed",
                    false => "the following entries are not on a quorum".to_owned(),
                };
                tracing::warn!(group = %self.options.group, member = self.options.self_id,
                    file = %hole.path.display(), offset = hole.offset,
                    "truncated the log at the corruption: {why}");
                true
            }
            Err(error) => {
                if tell {
                    tracing::error!(%error, "cannot truncate the log at the corruption");
                }
                false
            }
        }
    }
}

/// Whether entries of a hole have still to be applied here.
pub(crate) fn needs(store: &Store, hole: &Hole) -> bool {
    let applied = store.state.applied();
    applied.is_none_or(|applied| applied.index + 1 < hole.next_index)
}

/// What is told of a hole that cannot be repaired because the others have trimmed its entries.
pub(crate) fn trimmed_elsewhere(hole: &Hole) -> String {
    format!(
        "entries {}..{} are corrupt here, and the other members have already trimmed them, so this \
         member copies the log and state from another member and does not vote until then",
        hole.first_index, hole.next_index
    )
}

/// Bytes of a hole for which its files have no room on the disk yet. That is so for a segment that was
/// lost: its file was made anew, and is sparse. Damaged bytes are written in place.
fn room_for(log: &CommitLog, hole: &Hole) -> u64 {
    let size = log.options().segment_bytes;
    let mut needed = 0;
    for start in (hole.position / size * size..hole.end).step_by(size as usize) {
        let path = log.options().dir.join(format!("{start:020}"));
        // A simulated disk has no such file.
        let Ok(file) = RealDisk.open(&path, Open::Existing) else {
            continue;
        };
        let end = hole.end.min(start + size) - start;
        let mut at = hole.position.max(start) - start;
        while at < end {
            let data = match file.data_after(at) {
                Ok(Some(data)) => data.start.min(end)..data.end,
                Ok(None) => end..end,
                Err(_) => break,
            };
            needed += data.start.saturating_sub(at);
            at = data.end;
        }
    }
    needed
}

async fn next(replies: &mut Streaming<pb::FetchReply>) -> Result<Option<pb::FetchReply>, Status> {
    let message = timeout(SILENCE, replies.message()).await;
    message.unwrap_or_else(|_elapsed| Err(silent()))
}

fn silent() -> Status {
    Status::unavailable("the stream stalled")
}
