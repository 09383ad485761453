//! Which segments of the commit log are removed: RocketMQ's rules as a pure function. RocketMQ:
//! `DefaultMessageStore.CleanCommitLogService` and `MappedFileQueue.deleteExpiredFileByTime`.
//!
//! | when | what is removed |
//! |---|---|
//! | the hour is one of `deleteWhen`, or an operator asks | expired segments |
//! | a disk is fuller than `diskMaxUsedSpaceRatio`, or its use is unknown | expired segments, at any hour |
//! | a disk is fuller than `diskSpaceCleanForciblyRatio` (or the warning ratio), and `cleanFileForciblyEnable` | the oldest segments, expired or not |
//! | a disk is fuller than `diskSpaceWarningLevelRatio` | the same, and the broker refuses sends |
//!
//! Only whole segments are removed, the oldest first, at most `deleteFileBatchMax` a round, and
//! never the last one. A segment that stays keeps all later ones, too.
//!
//! Two things differ from RocketMQ. It takes a file's modification time as its age, by which a file
//! that was copied from another member would look young. Here the age is the store time of the
//! first record after the segment, which is the same on all members: a segment stays longer by the
//! time between two records at most. If a clock has stepped back, its own newest record counts. And
//! where RocketMQ removes a whole round of segments however little room is missing, this stops as
//! soon as the use is back at the ratio.

use std::time::Duration;

use crate::disk::DiskSpace;

/// When segments are removed.
#[derive(Debug, Clone, PartialEq)]
pub struct RetentionOptions {
    /// `fileReservedTime`: how long a segment is kept after its last record.
    pub reserved: Duration,
    /// `deleteWhen`: hours of the local day, 0 to 23, in which expired segments are removed.
    pub hours: Vec<u8>,
    /// `diskMaxUsedSpaceRatio`, 0.10 to 0.95: above it expired segments are removed at any hour.
    pub used_max: f64,
    /// `diskSpaceCleanForciblyRatio`, 0.30 to 0.85: above it segments are removed before they expire.
    pub forcibly_above: f64,
    /// `diskSpaceWarningLevelRatio`, 0.35 to 0.90: above it nothing may be sent.
    pub warning: f64,
    /// `cleanFileForciblyEnable`: whether segments may be removed before they expire.
    pub may_force: bool,
    /// `deleteFileBatchMax`: most segments of one round.
    pub batch_max: usize,
}

impl Default for RetentionOptions {
    /// RocketMQ's defaults.
    fn default() -> Self {
        RetentionOptions {
            reserved: Duration::from_secs(72 * 3600),
            hours: vec![4],
            used_max: 0.75,
            forcibly_above: 0.85,
            warning: 0.90,
            may_force: true,
            batch_max: 10,
        }
    }
}

/// What [`plan`] has to know of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentAge {
    /// Physical offset it starts at.
    pub start: u64,
    /// Bytes that its removal gives back.
    pub bytes: u64,
    /// Store time of its first record in ms since 1970; `None` while it has no record.
    pub first_ms: Option<i64>,
    /// The latest store time in it. The segment does not expire while that is unknown.
    pub newest_ms: Option<i64>,
}

/// Use of the file systems of a store; `None` where the operating system does not tell it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Disks {
    /// File system of the commit log.
    pub log: Option<DiskSpace>,
    /// File system of the state database; often the same one.
    pub state: Option<DiskSpace>,
}

/// What a round depends on, beside segments, disks and options.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Round {
    /// Ms since 1970.
    pub now_ms: i64,
    /// Hour of the local day, 0 to 23.
    pub hour: u8,
    /// An operator asks for expired segments to be removed now.
    pub is_manual: bool,
    /// Beginning of the log in the applied state. Segments below it are trimmed: their room is
    /// counted as free, even while their files still exist.
    pub log_start: u64,
    /// Physical offset of the first byte that something still needs; `u64::MAX` if nothing does.
    pub keep_from: u64,
}

/// Why segments are removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// `deleteWhen`.
    Hour,
    /// An operator.
    Manual,
    /// `diskMaxUsedSpaceRatio`.
    Space,
    /// `diskSpaceCleanForciblyRatio`: some of them have not expired.
    Forced,
}

/// The segments that are removed in a round.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trim {
    /// Positions where the segments to remove end, oldest first, so that they can be removed one at
    /// a time; not empty.
    pub ends: Vec<u64>,
    /// Bytes that the removal gives back.
    pub bytes: u64,
    /// Why.
    pub cause: Cause,
}

impl Trim {
    /// Position where the log begins when all segments of this round are removed.
    pub fn position(&self) -> u64 {
        self.ends.last().copied().unwrap_or(0)
    }
}

/// Decides which segments are removed. `segments` are all that have a file, oldest first.
pub fn plan(
    segments: &[SegmentAge],
    round: &Round,
    disks: &Disks,
    options: &RetentionOptions,
) -> Option<Trim> {
    let ends = segments.iter().skip(1).map(|next| next.start);
    // The last segment has no end yet, so it is in neither list.
    let (given_up, kept): (Vec<_>, Vec<_>) = segments
        .iter()
        .zip(ends)
        .partition(|(_, end)| *end <= round.log_start);
    let free: Vec<(&SegmentAge, u64)> = kept
        .into_iter()
        .take_while(|(_, end)| *end <= round.keep_from)
        .take(options.batch_max)
        .collect();
    let pending: u64 = given_up.iter().map(|(segment, _)| segment.bytes).sum();

    let cause = cause(round, disks, options);
    let expired = match cause {
        Some(_) => count_expired(segments, &free, round.now_ms, options.reserved),
        None => 0,
    };
    let forced = count_forced(&free, pending, disks, options);
    let cause = if forced > expired {
        Cause::Forced
    } else {
        cause?
    };
    let going = free.get(..forced.max(expired))?;
    if going.is_empty() {
        return None;
    }
    Some(Trim {
        ends: going.iter().map(|(_, end)| *end).collect(),
        bytes: going.iter().map(|(segment, _)| segment.bytes).sum(),
        cause,
    })
}

/// The position from which no disk's need for space permits a trim.
pub fn retained_from(segments: &[SegmentAge], now_ms: i64, options: &RetentionOptions) -> u64 {
    if options.may_force {
        return u64::MAX;
    }
    let ends = segments.iter().skip(1).map(|next| next.start);
    let sealed = Vec::from_iter(segments.iter().zip(ends));
    let expired = count_expired(segments, &sealed, now_ms, options.reserved);
    segments.get(expired).map_or(0, |segment| segment.start)
}

/// Whether a disk is so full that segments have to be removed at any hour. A disk whose use is
/// unknown counts as full.
pub fn wants_room(disks: &Disks, options: &RetentionOptions) -> bool {
    let limit = options.used_max.min(forced_limit(options));
    let wants_room = |disk: Option<DiskSpace>| disk.is_none() || is_above(disk, limit);
    wants_room(disks.log) || wants_room(disks.state)
}

/// Whether a disk has used up half of the way from forced cleaning to the rejection of sends.
pub fn is_near_warning(disks: &Disks, options: &RetentionOptions) -> bool {
    let limit = forced_limit(options).midpoint(options.warning);
    is_above(disks.log, limit) || is_above(disks.state, limit)
}

/// Why expired segments are removed in this round; `None` if they stay.
fn cause(round: &Round, disks: &Disks, options: &RetentionOptions) -> Option<Cause> {
    if wants_room(disks, options) {
        Some(Cause::Space)
    } else if round.is_manual {
        Some(Cause::Manual)
    } else {
        options.hours.contains(&round.hour).then_some(Cause::Hour)
    }
}

/// How many of the `free` segments, which nothing needs, have expired: counted from the oldest, up
/// to the first that has not.
fn count_expired(
    segments: &[SegmentAge],
    free: &[(&SegmentAge, u64)],
    now_ms: i64,
    reserved: Duration,
) -> usize {
    let reserved_ms = i64::try_from(reserved.as_millis()).unwrap_or(i64::MAX);
    let is_expired = |(segment, end): &&(&SegmentAge, u64)| {
        // Later segments may have no record yet. If none has one, the age is not known.
        let later = segments.iter().filter(|later| later.start >= *end);
        let next_ms = later.filter_map(|later| later.first_ms).next();
        // Store times are not ordered: a clock may have been behind when the next segment began.
        next_ms
            .zip(segment.newest_ms)
            .is_some_and(|(next_ms, newest_ms)| {
                let last_ms = next_ms
                    .max(newest_ms)
                    .max(segment.first_ms.unwrap_or(i64::MIN));
                now_ms >= last_ms.saturating_add(reserved_ms)
            })
    };
    free.iter().take_while(is_expired).count()
}

/// How many of the `free` segments must be removed, expired or not, for the use to come down to the
/// limit.
fn count_forced(
    free: &[(&SegmentAge, u64)],
    pending: u64,
    disks: &Disks,
    options: &RetentionOptions,
) -> usize {
    if !options.may_force {
        return 0;
    }
    let limit = forced_limit(options);
    if let Some(log) = disks.log.filter(|log| log.used_ratio() > limit) {
        let after = |freed: u64| DiskSpace {
            available: log.available.saturating_add(freed),
            ..log
        };
        let mut freed = pending;
        let still_full = |(segment, _): &&(&SegmentAge, u64)| {
            let still = after(freed).used_ratio() > limit;
            freed = freed.saturating_add(segment.bytes);
            still
        };
        return free.iter().take_while(still_full).count();
    }
    // How much room a removed segment frees in the state database shows only afterwards. So one
    // segment is removed at a time.
    usize::from(pending == 0 && is_above(disks.state, limit)).min(free.len())
}

/// Use of a disk above which segments are removed before they expire. The warning ratio has the
/// same effect if it is the lower one.
fn forced_limit(options: &RetentionOptions) -> f64 {
    options.forcibly_above.min(options.warning)
}

fn is_above(disk: Option<DiskSpace>, limit: f64) -> bool {
    disk.is_some_and(|disk| disk.used_ratio() > limit)
}

#[cfg(test)]
mod tests;
