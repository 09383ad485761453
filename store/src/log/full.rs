//! Measures the log's disk and admits writes according to the [`Budget`].

use std::sync::Arc;

use crate::budget::{Budget, FLOOR, WriteClass};
use crate::entry::Header;

use super::{CommitLog, Shared};

/// Most bytes assumed to be in a pipeline. A leader's probe can be any distance ahead of the log,
/// and needs a conflict response, not a rejection for lack of space.
const PIPELINED_MAX: u64 = 48 * 1024 * 1024;

impl CommitLog {
    /// Notes why the disk is too full for messages, in one line, or with `None` that it is not.
    pub fn set_full(&self, why: Option<Arc<str>>) {
        *self.shared().full.write() = why;
    }

    /// Why this disk is too full for messages, if it is: the reason given to
    /// [`set_full`](Self::set_full), or that only the reserve is left.
    pub fn full(&self) -> Option<Arc<str>> {
        let noted = self.shared().full.read().clone();
        let budget = self.budget();
        let fits = budget.fits_locally(WriteClass::Send, self.end_after_send());
        noted.or_else(|| (!fits).then(|| self.no_room(&budget, WriteClass::Send)))
    }

    /// Whether too few other voters have space for messages.
    pub fn quorum_full(&self) -> bool {
        let budget = self.budget();
        self.end_after_send() + budget.reserve(WriteClass::Send) > budget.quorum_limit
    }

    /// Sends stop short of the reserve by up to one entry, so a disk counts as full that early.
    fn end_after_send(&self) -> u64 {
        self.end_position() + (self.entry_bytes_max() / 2).min(FLOOR)
    }

    /// The current disk budget.
    pub fn budget(&self) -> Budget {
        *self.shared().budget.lock()
    }

    /// Changes the disk budget. `change` runs under a lock that the proposer needs.
    pub fn update_budget<T>(&self, change: impl FnOnce(&mut Budget) -> T) -> T {
        change(&mut self.shared().budget.lock())
    }

    /// Measures free space again. The log does this itself as it grows or shrinks; call it
    /// periodically to notice other users of the disk.
    pub fn measure_space(&self) {
        self.shared().measure_space();
    }

    /// Whether `bytes` can be appended, using the reserve if necessary.
    pub fn has_room(&self, bytes: u64) -> bool {
        let shared = self.shared();
        shared.measure_space_if_low();
        self.budget().limit.saturating_sub(shared.end()) >= bytes
    }

    /// Bytes by which the log grows up to the end of these stored entries. That includes earlier
    /// requests of a pipeline that are accepted but not appended yet.
    pub fn growth_by(&self, entries: &[impl AsRef<[u8]>]) -> u64 {
        let bytes = entries.iter().map(|raw| raw.as_ref().len() as u64).sum();
        let last = entries
            .last()
            .and_then(|raw| Header::decode(raw.as_ref()).ok());
        last.map_or(bytes, |last| {
            let end = last.position.saturating_add(last.size.into());
            end.saturating_sub(self.end_position())
                .min(bytes + PIPELINED_MAX)
        })
    }

    /// Admits a write of `bytes` to a log that ends at `end`, and returns the end after it. Call
    /// this before proposing: an append that meets a full disk poisons the log.
    ///
    /// # Errors
    /// The reason for the rejection, in one line.
    pub fn admit(&self, class: WriteClass, end: u64, bytes: u64) -> Result<u64, Arc<str>> {
        let shared = self.shared();
        if !matches!(class, WriteClass::Pending | WriteClass::Send) {
            shared.measure_space_if_low();
        } else if let Some(noted) = &*shared.full.read() {
            return Err(noted.clone());
        }
        let (budget, end) = (self.budget(), self.place(end, bytes) + bytes);
        if class == WriteClass::Pending
            && let Some(why) = budget.pending_full()
        {
            return Err(why.into());
        }
        if budget.fits(class, end) {
            return Ok(end);
        }
        if !budget.fits_locally(class, end) {
            return Err(self.no_room(&budget, class));
        }
        Err(format!(
            "too few followers have disk space for a quorum: {} bytes are left, {} are reserved",
            budget.quorum_limit.saturating_sub(shared.end()),
            budget.reserve(class)
        )
        .into())
    }

    fn no_room(&self, budget: &Budget, class: WriteClass) -> Arc<str> {
        format!(
            "the disk of the commit log {} is full: {} of {} bytes are usable, {} are reserved, \
             pending messages use {}",
            self.options().dir.display(),
            budget.limit.saturating_sub(self.end_position()),
            budget.disk_bytes,
            budget.reserve(class),
            budget.pending_bytes
        )
        .into()
    }
}

impl Shared {
    /// Without preallocation an append can meet a full disk, so a stale measurement will not do.
    fn measure_space_if_low(&self) {
        if self.preparer.no_space() {
            self.measure_space();
        }
    }

    pub(super) fn measure_space(&self) {
        // Read before the free space, so that bytes allocated in between are not counted twice.
        let active = self.active().map_or(0, |now| now.start + now.ready());
        let allocated = active.max(self.end()) + self.preparer.prepared_next(self);
        let Ok(space) = self.disk.space(&self.options.dir) else {
            return;
        };
        let free = match self.preparer.denied() {
            true => 0,
            false => space.available.saturating_sub(FLOOR),
        };
        let mut budget = self.budget.lock();
        budget.limit = allocated.saturating_add(free);
        budget.disk_bytes = space.total;
    }
}
