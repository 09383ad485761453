//! Makes a trim wait until the leader has seen the bucket's copies of its segments.
//!
//! An upload may be days older than the trim, and the bucket may have lost it since. So a trim is
//! first only requested. The archive's services then check their objects, and confirm it. None of
//! this is replicated: it holds for one term, in the member that proposes the trim.

use std::ops::Range;

use parking_lot::MutexGuard;
use raftmq_proto::archive::{self, BackupRow, Totals};

use super::State;
use crate::error::Result;

/// A kind of copy in the bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Remote {
    /// The archive's packs.
    Packs,
    /// The log of the continuous backup.
    Backup,
}

/// The positions up to which a trim is requested, and confirmed for each [`Remote`].
#[derive(Debug, Default)]
pub(super) struct TrimRequest {
    term: u64,
    wanted: u64,
    confirmed: [u64; 2],
}

impl State {
    fn trim_request(&self) -> MutexGuard<'_, TrimRequest> {
        let term = self.applied().map_or(0, |it| it.term);
        let mut request = self.inner.trim_request.lock();
        if request.term < term {
            *request = TrimRequest {
                term,
                ..TrimRequest::default()
            };
        }
        request
    }

    /// Requests a trim up to the start of a segment, and returns how far it may go now.
    pub fn request_trim(&self, position: u64) -> u64 {
        let mut request = self.trim_request();
        request.wanted = request.wanted.max(position);
        drop(request);
        self.first_unconfirmed()
            .map_or(position, |it| it.min(position))
    }

    /// The positions that a requested trim would delete, and whose copies are not confirmed.
    pub fn unconfirmed(&self, remote: Remote) -> Option<Range<u64>> {
        // A malformed row counts as a copy.
        let has_none = match remote {
            Remote::Packs => {
                let totals = self.archive_row::<Totals>(archive::TOTALS);
                totals.is_ok_and(|it| it.is_none_or(|it| it.packs == 0))
                    || self.archive_rows(archive::SETTINGS).is_empty()
            }
            Remote::Backup => matches!(self.archive_row::<BackupRow>(archive::BACKUP), Ok(None)),
        };
        let start = self.log_start();
        let request = self.trim_request();
        let positions = start.max(request.confirmed[remote as usize])..request.wanted;
        Some(positions).filter(|it| !has_none && !it.is_empty())
    }

    /// Sets the position below which copies are confirmed. A lower one withdraws a confirmation.
    pub fn confirm_trim(&self, remote: Remote, position: u64) {
        self.trim_request().confirmed[remote as usize] = position;
    }

    /// Lets a trim up to `position` go ahead without confirmation, for `archiveDropWhenFull`.
    pub fn waive_confirmation(&self, position: u64) {
        for confirmed in &mut self.trim_request().confirmed {
            *confirmed = position.max(*confirmed);
        }
    }

    fn first_unconfirmed(&self) -> Option<u64> {
        let all = [Remote::Packs, Remote::Backup].map(|it| self.unconfirmed(it));
        all.into_iter().flatten().map(|it| it.start).min()
    }

    /// The first position that the archive or the continuous backup has not uploaded, or that a
    /// requested trim still waits for.
    ///
    /// # Errors
    /// As [`units`](Self::units).
    pub fn archive_barrier(&self) -> Result<Option<u64>> {
        let positions = [self.first_to_upload()?, self.first_unconfirmed()];
        Ok(positions.into_iter().flatten().min())
    }
}
