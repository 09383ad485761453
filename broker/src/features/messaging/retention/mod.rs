//! Frees disk space: regularly looks at the disks and the age of the log, and has the log trimmed.
//!
//! Each member watches its own disks. Only the leader proposes a trim, so that all members trim at the same position; a
//! follower that needs space asks the leader. [`raftmq_store::retention`] decides which segments may go. A member removes
//! the files once it has applied and persisted the trim. Pending records are [relocated](relocate)
//! first.

mod accounting;
mod amplification;
pub(crate) mod relocate;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use raftmq_proto::table;
use raftmq_raft::{Group, is_future};
use raftmq_remoting::log_limited;
use raftmq_store::disk::DiskSpace;
use raftmq_store::retention::{self, Disks, RetentionOptions, Round, SegmentAge, Trim};
use raftmq_store::{CommitLog, SegmentInfo, Store};
use tokio::time::{Instant, sleep, timeout};

use crate::base::time::{local_hour, millis, next_tick};
use crate::features::cluster::context::Context;
use crate::features::cluster::group_retention;
use crate::features::messaging::archive::Archive;
use crate::features::messaging::holders::{Holders, IndexWait};

/// Rounds that an operator's request lasts (RocketMQ: `MAX_MANUAL_DELETE_FILE_TIMES`).
const MANUAL_ROUNDS: u32 = 20;
/// How soon changes of the settings and of free space are noticed.
const TICK: Duration = Duration::from_millis(250);
/// The hour with which a follower plans, which is no hour of the day: only the leader has expired segments removed at the hours of
/// `deleteWhen`. A follower asks for a trim only when its disk needs space.
const NO_HOUR: u8 = u8::MAX;
/// Bytes that one look reads at most to find the newest times of segments, after a restart.
const READ_BYTES_MAX: u64 = 1 << 30;

/// Watches the disks of a member, and trims the log.
pub(crate) struct Retention {
    pub(crate) cx: Arc<Context>,
    archive: Arc<Archive>,
    holders: Arc<Holders>,
    index_wait: Mutex<IndexWait>,
    manual_rounds: AtomicU32,
    last: Mutex<Option<LastTrim>>,
    /// Whether the last look found that space is needed and no segment may go, which is logged once.
    nothing_to_trim: Mutex<bool>,
    /// Why sends are refused, while a disk is too full.
    full: Mutex<Option<Arc<str>>>,
    /// The last requested trim, until it is applied: it may have to wait for a relocation.
    requested: Mutex<Option<Trim>>,
    /// The start of the log when the last relocation failed, and why it did.
    obstacle: Mutex<Option<(u64, String)>>,
    /// Why pending messages prevent a trim that the disk needs.
    pinned: Mutex<Option<String>>,
}

/// The last time this member had the log trimmed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LastTrim {
    pub(crate) at_ms: i64,
    pub(crate) trim: Trim,
}

impl Retention {
    pub(crate) fn new(cx: Arc<Context>, archive: Arc<Archive>, holders: Arc<Holders>) -> Retention {
        cx.group
            .store()
            .log
            .update_budget(|budget| budget.is_counting = true);
        Retention {
            cx,
            archive,
            holders,
            index_wait: Mutex::default(),
            manual_rounds: AtomicU32::new(0),
            last: Mutex::new(None),
            nothing_to_trim: Mutex::new(false),
            full: Mutex::new(None),
            requested: Mutex::new(None),
            obstacle: Mutex::new(None),
            pinned: Mutex::new(None),
        }
    }

    /// Has expired segments removed at once, whatever the hour, as an operator asks.
    pub(crate) fn start_manually(&self) {
        self.manual_rounds.store(MANUAL_ROUNDS, Ordering::Relaxed);
    }

    /// Rounds that are left of an operator's request, the one under way among them.
    pub(crate) fn manual_rounds(&self) -> u32 {
        self.manual_rounds.load(Ordering::Relaxed)
    }

    /// The last trim that this member brought about.
    pub(crate) fn last(&self) -> Option<LastTrim> {
        self.last.lock().clone()
    }

    /// Why pending messages prevent a trim that the disk needs, if they do.
    pub(crate) fn pinned(&self) -> Option<String> {
        self.pinned.lock().clone()
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            let looking = Arc::clone(&self);
            // The file system may take long to answer.
            match crate::base::runtime::spawn_blocking(move || looking.look()).await {
                Ok(Ok(look)) => {
                    let manual = look.manual;
                    self.act(look).await;
                    if manual {
                        take_one(&self.manual_rounds);
                    }
                }
                Ok(Err(error)) => tracing::warn!(%error, "retention cannot inspect the commit log"),
                Err(error) => tracing::warn!(%error, "retention cannot inspect the commit log"),
            }
            self.pause().await;
        }
    }

    /// Waits until the next look at the disks. Changed settings end the wait. So does low space,
    /// because a small disk can fill within one interval.
    async fn pause(&self) {
        let (began, options) = (
            Instant::now(),
            self.cx.config.retention.get().options.clone(),
        );
        while let Some(left) = self
            .cx
            .config
            .retention
            .get()
            .period
            .checked_sub(began.elapsed())
        {
            drop(timeout(left, next_tick(TICK)).await);
            let is_changed = self.cx.config.retention.get().options != options;
            if is_changed || self.full.lock().is_some() || self.needs_cleaning().await {
                return;
            }
        }
    }

    async fn needs_cleaning(&self) -> bool {
        let options = self.options();
        let space = blocking(&self.cx.group, |store| store.log.space()).await;
        space.is_ok_and(|space| space.used_ratio() > options.forcibly_above.min(options.warning))
    }

    fn options(&self) -> RetentionOptions {
        let budget = self.cx.group.store().log.budget();
        budget.cleaning_options(self.cx.config.retention.get().options.clone())
    }

    /// Looks at the disks and the log, and decides which segments this member would have trimmed now.
    fn look(&self) -> raftmq_store::Result<Look> {
        let store = self.cx.group.store();
        let leads = self.cx.role().serving;
        // Nothing expires until group time is known.
        let now_ms = self.cx.group.clock().agreed_ms().unwrap_or(0);
        let manual = leads && self.manual_rounds() > 0;
        let adopted = group_retention::adopt(&self.cx.group, self.cx.config.retention.owner());
        if let Err(refusal) = &adopted {
            log_limited!(warn, "no segment is deleted: {}", refusal.remark);
        }
        let barriers = self.holders.barriers()?;
        let unarchived = barriers.archive.unwrap_or(u64::MAX);
        let unindexed = self.unindexed(barriers.lite_index);
        let round = Round {
            now_ms,
            hour: if leads { local_hour(now_ms) } else { NO_HOUR },
            is_manual: manual,
            log_start: store.state.log_start(),
            keep_from: unarchived.min(unindexed),
        };
        let is_purged = store.log.min_position() >= round.log_start;
        // Listed before the disks are measured: a purge in between must not cause a longer trim.
        let mut segments = ages(
            &store.log,
            now_ms,
            self.cx.config.retention.get().options.reserved,
        )?;
        if store.log.full().is_some() && store.log.last_before(round.log_start).is_err() {
            // The log cannot be cut at a corrupt entry, so only a longer trim frees these segments.
            segments.retain(|segment| segment.start >= round.log_start);
        }
        let disks = Disks {
            log: store.log.space().ok(),
            state: store.space().ok(),
        };
        let options = self.options();
        let wants_room = retention::wants_room(&disks, &options);
        let near_warning = retention::is_near_warning(&disks, &options);
        let archive_bytes = archive_bytes(store);
        let retained_from = match adopted {
            Ok(()) => retention::retained_from(&segments, now_ms, &options),
            Err(_) => 0,
        };
        store.log.update_budget(|budget| {
            budget.retained_from = retained_from;
            budget.near_warning = near_warning;
            budget.archive_bytes = archive_bytes;
        });
        let mut trim = retention::plan(&segments, &round, &disks, &options);
        let keep_from = barriers.pending.unwrap_or(u64::MAX);
        let is_pinned = trim
            .as_ref()
            .is_some_and(|trim| trim.position() > keep_from);
        if is_pinned && store.state.feature_level() < table::FEATURE_LEVEL_RELOCATION {
            trim = retention::plan(&segments, &Round { keep_from, ..round }, &disks, &options);
        }
        // The leader also reports an obstacle to a trim that a quorum of followers needs.
        let is_urgent = (is_pinned && wants_room) || (leads && store.log.quorum_full());
        self.report_pinned(Some(keep_from).filter(|at| is_urgent && *at != u64::MAX));
        let second = segments.iter().find(|it| it.start > round.log_start);
        let held = second.and_then(|it| self.held(unarchived < it.start, unindexed < it.start));
        self.tell_whether_full(full_text(store, &disks, &options), held);
        // Between the two thresholds, forced cleaning still has its turn before the disk is full.
        let at_last_resort = RetentionOptions {
            used_max: if options.may_force {
                1.0
            } else {
                options.used_max
            },
            ..options
        };
        Ok(Look {
            leads,
            manual,
            // A full standby falls behind: it must not make the primary delete messages.
            trim: trim
                .filter(|_| adopted.is_ok() && !self.cx.group.is_standby(self.cx.group.self_id())),
            // Trimmed segments that still exist are about to free space.
            wants_room: retention::wants_room(&disks, &at_last_resort) && is_purged,
        })
    }

    /// The position up to which the lite index lets the log be trimmed.
    fn unindexed(&self, barrier: Option<u64>) -> u64 {
        let log = &self.cx.group.store().log;
        let (is_full, now) = (log.full().is_some() || log.quorum_full(), Instant::now());
        let mut wait = self.index_wait.lock();
        let kept = wait.barrier(barrier, is_full, now.into_std());
        if kept != barrier {
            log_limited!(
                warn,
                "the disk is full and the lite index does not advance, so trims no longer wait for \
                 it; consumerProgress shows the messages that lite groups lose"
            );
        }
        kept.unwrap_or(u64::MAX)
    }

    /// Why the oldest segment cannot be trimmed, if it waits for the archive or the lite index.
    fn held(&self, is_unarchived: bool, is_unindexed: bool) -> Option<String> {
        if !is_unarchived {
            let why = "the oldest segment has messages that are not in their lite topics yet";
            return is_unindexed.then(|| why.to_owned());
        }
        let why = self.archive.obstacle();
        Some(format!(
            "the oldest segment is not in the archive yet: {}; archiveDropWhenFull=true trims it \
             anyway",
            why.as_deref().unwrap_or("its upload is pending")
        ))
    }

    /// Records and logs why the pending message at `position` stays, if a reason is known.
    fn report_pinned(&self, position: Option<u64>) {
        let state = self.cx.state();
        let (level, needed) = (state.feature_level(), table::FEATURE_LEVEL_RELOCATION);
        let obstacle = self.obstacle.lock().clone();
        let why = match obstacle.filter(|(start, _)| *start == state.log_start()) {
            _ if level < needed => Some(format!(
                "relocating them needs feature level {needed} and the group has {level}; upgrade \
                 and start all members, without raftFeatureLevelMax"
            )),
            obstacle => obstacle.map(|(_, why)| why),
        };
        let text = position.zip(why).map(|(position, why)| {
            format!("pending messages pin the commit log at position {position}: {why}")
        });
        let mut pinned = self.pinned.lock();
        if let (None, Some(text)) = (&*pinned, &text) {
            tracing::warn!("{text}");
        }
        *pinned = text;
    }

    async fn act(&self, look: Look) {
        self.say_if_helpless(look.wants_room && look.trim.is_none());
        self.record_trim();
        let Some(trim) = look.trim else {
            return;
        };
        let before = self.requested.lock().replace(trim.clone());
        if before.as_ref() != Some(&trim) {
            tracing::info!(
                cause = ?trim.cause,
                position = trim.position(),
                segments = trim.ends.len(),
                bytes = trim.bytes,
                leads = look.leads,
                "trimming the commit log"
            );
            self.holders.before_trim().await;
        }
        // One segment at a time: a file system that removes many large files at once delays everything else that uses it.
        for end in &trim.ends {
            // A follower asks the leader for the trim, as the follower's disk may be smaller or fuller than the leader's.
            if let Err(error) = self.cx.group.trim(*end).await {
                // The next round starts from what has been applied.
                tracing::info!(%error, position = end, "cannot trim the commit log; retrying");
                sleep(4 * TICK).await;
                return;
            }
            sleep(self.cx.config.retention.get().pause).await;
        }
        self.record_trim();
    }

    /// Makes the requested trim the last one, once it is applied.
    fn record_trim(&self) {
        let start = self.cx.state().log_start();
        let Some(trim) = self
            .requested
            .lock()
            .take_if(|trim| trim.position() <= start)
        else {
            return;
        };
        self.holders.after_trim();
        let at_ms = self.cx.now_ms();
        *self.last.lock() = Some(LastTrim { at_ms, trim });
    }

    /// `held`: see [`held`](Self::held).
    fn tell_whether_full(&self, why: Option<Arc<str>>, held: Option<String>) {
        let log = &self.cx.group.store().log;
        // A small disk is full at its reserve, below the warning ratio.
        let at_reserve = || {
            log.set_full(None);
            log.full()
        };
        let why = why.or_else(|| held.as_ref().and_then(|_| at_reserve()));
        log.set_full(match (why, held.or_else(|| self.pinned())) {
            (Some(why), Some(pinned)) => Some(format!("{why}; {pinned}").into()),
            (why, _) => why,
        });
        // Also covers a small disk, which reaches its reserve below the warning ratio.
        let why = log.full();
        let mut known = self.full.lock();
        match (&*known, &why) {
            (None, Some(why)) => tracing::error!("sends are rejected: {why}"),
            (Some(_), None) => tracing::info!("disk space is available again; sends are accepted"),
            _ => {}
        }
        *known = why;
    }

    fn say_if_helpless(&self, is_helpless: bool) {
        let before = std::mem::replace(&mut *self.nothing_to_trim.lock(), is_helpless);
        if is_helpless && !before {
            tracing::warn!(
                "disk space will be full soon, and no commit log segment can be deleted; add disk \
                 space, or check fileReservedTime, diskMaxUsedSpaceRatio and \
                 cleanFileForciblyEnable"
            );
        }
    }
}

struct Look {
    leads: bool,
    /// Whether this look is part of an operator's request.
    manual: bool,
    trim: Option<Trim>,
    wants_room: bool,
}

/// Runs a store operation that may wait for the disk.
async fn blocking<T: Send + 'static>(
    group: &Group,
    work: impl FnOnce(&Store) -> raftmq_store::Result<T> + Send + 'static,
) -> raftmq_store::Result<T> {
    let store = group.store().clone();
    let done = crate::base::runtime::spawn_blocking(move || work(&store)).await;
    done.unwrap_or(Err(raftmq_store::Error::Closed))
}

/// The segments of the log, as [`retention::plan`] takes them.
fn ages(log: &CommitLog, now_ms: i64, reserved: Duration) -> raftmq_store::Result<Vec<SegmentAge>> {
    let reserved_ms = millis(reserved);
    // A segment stamped by a clock that was ahead expires with the next plausible one.
    let plausible = |time: i64| Some(time).filter(|time| !is_future(*time, now_ms));
    let mut budget = READ_BYTES_MAX;
    let age = |segment: SegmentInfo| {
        let first_ms = segment.time_ms.and_then(plausible);
        let may_expire = now_ms > 0 && first_ms <= Some(now_ms.saturating_sub(reserved_ms));
        let newest_ms = may_expire.then(|| log.newest_time(segment.position, &mut budget));
        SegmentAge {
            start: segment.position,
            bytes: segment.bytes,
            first_ms,
            newest_ms: newest_ms
                .flatten()
                .map(|it| plausible(it).unwrap_or(i64::MIN)),
        }
    };
    Ok(log.segments()?.into_iter().map(age).collect())
}

/// An upper bound of the rows that one segment's upload adds to the log.
fn archive_bytes(store: &Store) -> u64 {
    match store.state.archived_queues() {
        0 => 0,
        queues => 256 * queues + store.log.budget().segment_bytes / 2048,
    }
}

/// Why sends are refused, if a disk is fuller than `diskSpaceWarningLevelRatio`.
fn full_text(store: &Store, disks: &Disks, options: &RetentionOptions) -> Option<Arc<str>> {
    let log = (disks.log, "commit log", &*store.log.options().dir);
    let state = (disks.state, "store", store.root());
    let full = |(disk, what, folder): (Option<DiskSpace>, &str, &Path)| {
        let used = disk?.used_ratio();
        (used > options.warning).then(|| {
            format!(
                "the disk of the {what} {} is {:.1} % used, limit {:.0} % \
                 (diskSpaceWarningLevelRatio)",
                folder.display(),
                used * 100.0,
                options.warning * 100.0
            )
        })
    };
    full(log).or_else(|| full(state)).map(Arc::from)
}

/// Counts down to 0.
fn take_one(left: &AtomicU32) {
    let (order, load) = (Ordering::Relaxed, Ordering::Relaxed);
    // At 0 there is nothing to take.
    let _before = left.fetch_update(order, load, |left| left.checked_sub(1));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_lasts_its_rounds() {
        let left = AtomicU32::new(2);
        let counts = [(); 3].map(|()| {
            take_one(&left);
            left.load(Ordering::Relaxed)
        });
        assert_eq!(counts, [1, 0, 0]);
    }
}
