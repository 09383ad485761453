//! The disk budget: which writes are admitted as free space runs out. Pure.
//!
//! Only a trim frees space, and a trim needs the pending records (delayed messages and open
//! transactions) of the oldest segment relocated first. Invariant: no write uses the space that
//! the more urgent [`WriteClass`]es need, so the oldest segment can always be deleted.

use crate::retention::RetentionOptions;

const MIB: u64 = 1024 * 1024;

/// Free space that the commit log never uses; it is left for the vote and other small files.
pub(crate) const FLOOR: u64 = 8 * MIB;
/// Space that sends leave for all other writes and for the state database.
const SEND_RESERVE: u64 = 64 * MIB;
/// Cleaning starts at least this many bytes before sends are rejected.
const CLEANING_LEAD: u64 = 32 * MIB;

/// Bytes charged per pending record on top of its size, for its rows in the log and the database.
pub const PENDING_OVERHEAD: u64 = 128;

/// What a write does to disk usage. Earlier classes are rejected first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum WriteClass {
    /// A new delayed message, retry or half message.
    Pending,
    /// Ordinary messages.
    #[default]
    Send,
    /// A pending message moves to its queue, after which both copies can be trimmed.
    Delivery,
    /// Consumer offsets, topics and other state without messages.
    Metadata,
    /// What a trim waits for: copies of pending records, and the rows of an upload to the archive.
    Relocation,
    /// A trim, a recall, a rollback, the retention, or the feature level that enables relocation.
    Reclaim,
}

/// What a member knows about the space for its group's log. Local, never replicated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budget {
    /// Size of a segment.
    pub segment_bytes: u64,
    /// Size of this member's log disk.
    pub disk_bytes: u64,
    /// Size of the smallest log disk among the other members.
    pub peer_disk_bytes: u64,
    /// Position up to which this member can append.
    pub limit: u64,
    /// Position up to which enough other voters can append to form a quorum with this member.
    pub quorum_limit: u64,
    /// Upper bound of the bytes charged for pending records: the last count plus later additions.
    pub pending_bytes: u64,
    /// The first count is running, so `pending_bytes` is not an upper bound yet.
    pub is_counting: bool,
    /// Value of `pending_bytes` from which new pending messages are rejected.
    pub pending_max: u64,
    /// Number of applied writes to rows of pending records since the start.
    pub pending_changes: u64,
    /// End of the longest requested trim that pending records prevented; 0 if there is none.
    pub deferred_trim: u64,
    /// Position from which the retention keeps the log, however full a disk is. It limits the trims
    /// that followers request, because a full follower may not have applied a longer retention.
    pub retained_from: u64,
    /// Disk usage is close to `diskSpaceWarningLevelRatio`.
    pub near_warning: bool,
    /// Upper bound of the rows that record one segment's upload; 0 without an archive.
    pub archive_bytes: u64,
}

impl Budget {
    /// Whether half of the disk is free once the log ends at `end`, here and on a quorum.
    pub fn is_half_free(&self, end: u64) -> bool {
        self.limit.min(self.quorum_limit).saturating_sub(end) >= self.disk_bytes / 2
    }

    /// A budget without limits, until the disks are measured.
    pub fn new(segment_bytes: u64) -> Budget {
        Budget {
            segment_bytes,
            disk_bytes: u64::MAX,
            peer_disk_bytes: u64::MAX,
            limit: u64::MAX,
            quorum_limit: u64::MAX,
            pending_bytes: 0,
            is_counting: false,
            pending_max: u64::MAX,
            pending_changes: 0,
            deferred_trim: 0,
            retained_from: u64::MAX,
            near_warning: false,
            archive_bytes: 0,
        }
    }

    /// Bytes that must remain appendable after a write of this class.
    pub fn reserve(&self, class: WriteClass) -> u64 {
        // One segment's records exist twice until it is deleted. Copies also have longer rows, so
        // a run of segments that hold only pending records grows while it is relocated, and so
        // does the state database until it is compacted.
        let growth = (self.pending_bytes / 4).min(self.smallest_disk() / 16);
        let relocation = self.pending_bytes.min(self.segment_bytes) + growth + self.archive_bytes;
        match class {
            WriteClass::Pending | WriteClass::Send => SEND_RESERVE + relocation,
            // A backlog of due messages could use up the space before it is known to be needed.
            WriteClass::Delivery if self.is_counting => SEND_RESERVE + self.segment_bytes,
            WriteClass::Delivery => 8 * MIB + relocation,
            WriteClass::Metadata => 3 * MIB + relocation,
            WriteClass::Relocation => 2 * MIB,
            // For the first entries of new leaders, which cannot be rejected.
            WriteClass::Reclaim => MIB,
        }
    }

    /// Whether a write of this class may extend the log to `end`, here and on a quorum.
    pub fn fits(&self, class: WriteClass, end: u64) -> bool {
        end + self.reserve(class) <= self.limit.min(self.quorum_limit)
    }

    /// As [`fits`](Self::fits), for this member's disk only.
    pub fn fits_locally(&self, class: WriteClass, end: u64) -> bool {
        end + self.reserve(class) <= self.limit
    }

    /// Whether sends to a log that ends at `end` will soon be rejected unless trimmed segments are
    /// deleted. From then on they are not kept for any other member.
    pub fn is_tight(&self, end: u64) -> bool {
        self.near_warning || !self.fits_locally(WriteClass::Send, end + CLEANING_LEAD * 3 / 4)
    }

    /// The quota for pending records in a log whose files begin at `log_start`: a third of what
    /// the log can grow to before sends are rejected, and a quarter of the smallest disk at most.
    /// `warning` is `diskSpaceWarningLevelRatio`.
    pub fn pending_quota(&self, log_start: u64, warning: f64) -> u64 {
        let by_ratio = share(self.disk_bytes, 1.0 - warning).saturating_sub(FLOOR);
        let own = self.limit.saturating_sub(by_ratio.max(SEND_RESERVE));
        let end = own.min(self.quorum_limit.saturating_sub(SEND_RESERVE));
        (end.saturating_sub(log_start) / 3).min(self.smallest_disk() / 4)
    }

    /// Why new pending messages are rejected, if they have used up their quota.
    pub fn pending_full(&self) -> Option<String> {
        (self.pending_bytes > self.pending_max).then(|| {
            format!(
                "pending messages (delayed, retried, or in open transactions) use {} bytes, limit \
                 {} (a third of the space for the commit log, at most a quarter of the smallest \
                 disk)",
                self.pending_bytes, self.pending_max
            )
        })
    }

    /// The options with the cleaning threshold lowered, if the disk is so small that the reserve
    /// would be reached before it.
    pub fn cleaning_options(&self, mut options: RetentionOptions) -> RetentionOptions {
        let free = FLOOR + self.reserve(WriteClass::Send) + CLEANING_LEAD;
        let ratio = 1.0 - free as f64 / self.disk_bytes.max(free) as f64;
        options.forcibly_above = options.forcibly_above.min(ratio);
        options
    }

    fn smallest_disk(&self) -> u64 {
        self.disk_bytes.min(self.peer_disk_bytes)
    }
}

/// The smallest disk on which a segment fills up, and so becomes deletable, before sends are
/// rejected. `warning` is `diskSpaceWarningLevelRatio`.
pub fn disk_bytes_min(segment_bytes: u64, warning: f64) -> u64 {
    let by_ratio = share(segment_bytes + 64 * MIB, 1.0 / warning);
    by_ratio.max(2 * segment_bytes + 128 * MIB)
}

#[allow(
    clippy::cast_sign_loss,
    clippy::cast_possible_truncation,
    reason = "saturates"
)]
fn share(bytes: u64, factor: f64) -> u64 {
    (bytes as f64 * factor) as u64
}

#[cfg(test)]
mod tests {
    use super::WriteClass::{Delivery, Metadata, Reclaim, Relocation, Send};
    use super::*;

    /// Empty disks from the smallest allowed size up, with the pending quota used up.
    fn budgets() -> impl Iterator<Item = Budget> {
        [4, 64, 1024].into_iter().flat_map(|segment| {
            [1, 2, 1000].map(|times| {
                let mut budget = Budget::new(segment * MIB);
                budget.disk_bytes = times * disk_bytes_min(segment * MIB, 0.9);
                budget.limit = budget.disk_bytes - FLOOR - crate::reserve_file::BYTES;
                budget.pending_bytes = budget.pending_quota(0, 0.9);
                budget
            })
        })
    }

    #[test]
    fn half_of_the_disk_has_to_be_free_on_a_quorum_too() {
        let mut budget = Budget::new(MIB);
        (budget.disk_bytes, budget.limit) = (1000, 900);
        assert!(budget.is_half_free(400) && !budget.is_half_free(401));
        budget.quorum_limit = 600;
        assert!(budget.is_half_free(100) && !budget.is_half_free(101));
    }

    #[test]
    fn other_writes_leave_space_to_relocate_and_trim_a_segment() {
        for budget in budgets() {
            for class in [Send, Delivery, Metadata] {
                let end = budget.limit - budget.reserve(class);
                assert!(budget.fits(class, end) && !budget.fits(class, end + 1));
                let end = end + budget.pending_bytes.min(budget.segment_bytes);
                assert!(budget.fits(Relocation, end) && budget.fits(Reclaim, end + MIB));
            }
        }
    }

    #[test]
    fn a_segment_fills_and_cleaning_starts_before_sends_are_rejected() {
        for budget in budgets() {
            assert!(budget.fits(Send, budget.segment_bytes + MIB), "{budget:?}");
            let options = budget.cleaning_options(RetentionOptions::default());
            let used = share(budget.disk_bytes, options.forcibly_above);
            let end = used.saturating_sub(crate::reserve_file::BYTES);
            assert!(budget.fits(Send, end + MIB), "{budget:?}");
            let last_send = budget.limit - budget.reserve(Send);
            assert!(!budget.is_tight(end) && budget.is_tight(last_send - 2 * FLOOR));
        }
    }

    #[test]
    fn smaller_peers_limit_sends_and_the_quota() {
        let budget = Budget {
            disk_bytes: 1 << 40,
            limit: 1 << 39,
            peer_disk_bytes: 256 * MIB,
            ..Budget::new(4 * MIB)
        };
        assert_eq!(budget.pending_quota(0, 0.9), 64 * MIB);
        let budget = Budget {
            quorum_limit: 184 * MIB,
            ..budget
        };
        assert_eq!(budget.pending_quota(0, 0.9), 40 * MIB);
        assert!(budget.fits_locally(Send, 121 * MIB) && !budget.fits(Send, 121 * MIB));
    }
}
