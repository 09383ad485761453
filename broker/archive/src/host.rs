//! What the archive needs of the member that runs it.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use raftmq_proto::command::Write;
use raftmq_store::{CommitLog, State};

use crate::{Bucket, Error, Result};

/// One leadership. Whoever runs a service with it drops that service when the leadership ends.
pub trait Host: Send + Sync + 'static {
    /// Its term.
    fn term(&self) -> u64;
    /// Group time.
    fn now_ms(&self) -> i64;
    /// The member's current settings.
    fn options(&self) -> Options;
    /// Whether all members have this member's `tieredStoreFileReservedTime`.
    fn members_agree(&self) -> BoxFuture<'_, bool>;
    /// Whether every member, learners and standbys included, has an entry of this term.
    fn all_members_follow(&self) -> bool;
    /// Applies rows as one step of this term. Fails with [`Error::Rejected`] or [`Error::Deposed`].
    fn apply(&self, writes: Vec<Write>) -> BoxFuture<'_, Result<()>>;
}

/// Settings of the leader's work.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    /// `fileReservedTime`.
    pub local_retention: Duration,
    /// `tieredStoreFileReservedTime`.
    pub default_retention: Option<Duration>,
    /// `archiveRateMax`, in bytes per second; 0 for no limit.
    pub rate_max: u64,
    /// `archiveDropWhenFull`.
    pub drop_when_full: bool,
    /// `archiveDeleteDelaySeconds`: for how long a pack outlives its last chunk, for reads in
    /// flight and on members that lag. Also the interval between listings.
    pub delete_delay: Duration,
    /// `backupWindowHours`; `None` without a continuous backup.
    pub backup_window: Option<Duration>,
}

/// Where work runs that may wait for the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Threads {
    /// On tokio's blocking pool.
    Pool,
    /// On the caller's task, which keeps a simulation deterministic.
    Inline,
}

/// A member's store and bucket.
#[derive(Clone)]
pub struct Storage {
    /// The applied state.
    pub state: Arc<State>,
    /// The commit log.
    pub log: CommitLog,
    /// Its `archiveUrl`.
    pub bucket: Bucket,
    /// See [`Threads`].
    pub threads: Threads,
}

impl Storage {
    /// Runs work that may wait for the disk.
    pub async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Storage) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        if self.threads == Threads::Inline {
            return work(self);
        }
        let (storage, span) = (self.clone(), tracing::Span::current());
        let done = tokio::task::spawn_blocking(move || span.in_scope(|| work(&storage))).await;
        done.map_err(|ended| Error::Store(ended.to_string()))?
    }
}

/// Milliseconds, as stored times count them.
pub(crate) fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}
