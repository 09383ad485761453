//! The state that follows from the log: consume queues, topics, subscription groups, consumer
//! offsets, key-value pairs, the group's members, and replicated tables of any other kind.
//!
//! One task applies entries; any thread may read. The state is in memory, except for consume-queue
//! blocks and rows of replicated tables that are in the database (RocksDB) already. Every few
//! seconds all changes are written to the database in one atomic batch. After a crash, entries that
//! the database lacks are applied again from the log. If the database's folder is deleted, the next
//! start applies the whole log.
//!
//! RocketMQ: `ConsumeQueueStore`, `TopicConfigManager`, `SubscriptionGroupManager`,
//! `ConsumerOffsetManager`, `KVConfigManager`.

mod apply;
mod archive;
mod archive_trim;
mod block;
mod checkpoint;
mod database;
pub(crate) mod dedup;
mod digest;
mod keys;
pub(crate) mod open;
mod persist;
mod queue;
mod read;
mod recent;
mod reclaim;
pub(crate) mod rows;
mod scrub;
mod table;
mod tables;
#[cfg(test)]
mod tests;
mod trim;
mod unused;
mod usage;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, RwLock, RwLockReadGuard};

use crate::durations::{DurationCounts, Durations};
use crate::entry::StoredEntry;
use crate::error::{Error, Result};
use crate::identity::Format;
use crate::log::CommitLog;

use apply::Call;
use keys::KeyIndex;
use persist::{Persisted, Persister};
use tables::Tables;
use trim::Sweep;

pub use apply::{Applied, ApplyObserver, Arrival};
pub use archive::{Archived, Unarchived};
pub use archive_trim::Remote;
pub use checkpoint::StateCheckpoint;
pub use dedup::{DEDUP_KEY_BYTES, DedupUsage};
pub use digest::StateDigest;
pub use keys::QueryResult;
pub use queue::{QueueBounds, Unit};
pub use table::Row;

/// Most consume-queue units that may be in memory and not yet in the database: some 130 MB, which
/// is seconds of full load. Beyond it [`State::apply`] waits for the database.
const UNPERSISTED_UNITS_MAX: u64 = 6_000_000;
/// A changed row of a replicated table counts as this many units, by the memory it takes.
const UNITS_PER_ROW: u64 = 8;

/// Which message [`State::offset_by_time`] picks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Boundary {
    /// The first one not before the time.
    #[default]
    Lower,
    /// The last one not after the time.
    Upper,
}

/// When the state is written to its database, and whether it has a key index.
#[derive(Debug, Clone)]
pub struct StateOptions {
    /// Time between two writes to the database. It is longer if a write takes long, and shorter if
    /// `persist_bytes` is reached.
    pub persist_interval: Duration,
    /// Bytes of applied entries after which the state is written before the interval is over.
    pub persist_bytes: u64,
    /// Whether background threads write the state and fill the key index. Without them
    /// [`State::persist`] and [`State::close`] write the state, and a query fills the index.
    pub background: bool,
    /// Whether messages can be found by their keys (RocketMQ: `messageIndexEnable`).
    pub key_index: bool,
}

impl Default for StateOptions {
    fn default() -> Self {
        StateOptions {
            persist_interval: Duration::from_secs(2),
            persist_bytes: 64 * 1024 * 1024,
            background: true,
            key_index: true,
        }
    }
}

type DamageListener = Box<dyn FnOnce(&str) + Send>;

/// The applied state of a member. See the module's description.
///
/// Dropping it without [`close`](Self::close) is like a crash: what was not persisted is applied
/// again after the next start.
pub struct State {
    inner: Arc<Inner>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

struct Inner {
    path: PathBuf,
    /// Declared before `log`, so that it is closed first: the log's last handle unlocks the store.
    db: database::Database,
    log: CommitLog,
    /// The format in the store's identity files, which rises with the state's feature level. `None`
    /// for a state that is opened without a store.
    format: Option<Format>,
    options: StateOptions,
    tables: RwLock<Tables>,
    /// Copies of the fields of the same names in `tables`: reading a record takes no lock.
    applied_end: AtomicU64,
    log_start: AtomicU64,
    persisted: RwLock<Persisted>,
    /// Number of the current call of [`State::apply`]; locked for as long as the call lasts.
    applier: Mutex<u64>,
    observer: RwLock<Option<Arc<dyn ApplyObserver>>>,
    /// How long calls of [`State::apply`] took, with the time that they waited for the database.
    durations: Durations,
    persister: Mutex<Persister>,
    sweep: Mutex<Sweep>,
    trim_request: Mutex<archive_trim::TrimRequest>,
    keys: KeyIndex,
    recent: recent::RecentBlocks,
    /// The first damage that was found in the database.
    damage: OnceLock<String>,
    /// Called when damage is found, see [`State::on_damage`].
    damage_listeners: Mutex<Vec<DamageListener>>,
    /// Whether the last check found too little disk space for writing to the database, and for the
    /// log.
    no_room: AtomicBool,
    /// Bytes of entries applied since the last cut, see [`persist`].
    unpersisted: AtomicU64,
    closing: Mutex<bool>,
    /// Wakes the thread that persists.
    wake: Condvar,
    /// Wakes a call of [`State::apply`] that waits until the database has more units.
    room: Condvar,
    room_lock: Mutex<()>,
}

impl State {
    /// Opens the database in `dir` (created if missing) as the state of `log`.
    ///
    /// Entries after [`State::applied`] have to be applied again.
    ///
    /// # Errors
    /// [`Error::Inconsistent`] when the database has applied entries that the log does not have;
    /// [`Error::NeedsSeed`] when the log begins after the entry that has to be applied next;
    /// [`Error::StateDamaged`] when the database is damaged, or was found damaged earlier;
    /// [`Error::Database`], [`Error::Io`].
    pub fn open(dir: impl AsRef<Path>, log: CommitLog, options: StateOptions) -> Result<State> {
        Self::open_with(dir, log, options, None)
    }

    /// [`open`](Self::open) for a store whose format follows the state's feature level.
    pub(crate) fn open_with(
        dir: impl AsRef<Path>,
        log: CommitLog,
        options: StateOptions,
        format: Option<Format>,
    ) -> Result<State> {
        let path = dir.as_ref().to_path_buf();
        let (db, tables, keys) = open::open(&path, &log)?;
        // The database may have been copied from a member whose state has a higher feature level.
        if let Some(format) = &format {
            format.raise(tables.feature_level)?;
        }
        if let Some(applied) = tables.meta.applied {
            log.set_committed(applied.index);
        }
        let inner = Arc::new(Inner {
            path,
            db,
            log,
            format,
            options,
            recent: recent::RecentBlocks::new(),
            applied_end: AtomicU64::new(tables.meta.applied_end),
            log_start: AtomicU64::new(tables.meta.log_start),
            persisted: RwLock::new(Persisted {
                applied: tables.meta.applied,
                applied_end: tables.meta.applied_end,
                log_start: tables.meta.log_start,
            }),
            tables: RwLock::new(tables),
            applier: Mutex::new(0),
            observer: RwLock::new(None),
            durations: Durations::default(),
            persister: Mutex::new(Persister::default()),
            sweep: Mutex::new(Sweep::default()),
            keys,
            damage: OnceLock::new(),
            damage_listeners: Mutex::default(),
            no_room: AtomicBool::new(false),
            unpersisted: AtomicU64::new(0),
            closing: Mutex::new(false),
            wake: Condvar::new(),
            room: Condvar::new(),
            room_lock: Mutex::new(()),
            trim_request: Mutex::default(),
        });
        let state = State {
            inner,
            threads: Mutex::new(Vec::new()),
        };
        if state.inner.options.background {
            state.spawn("persist", Inner::persist_in_background)?;
            if state.inner.options.key_index {
                state.spawn("keys", Inner::index_in_background)?;
            }
        }
        Ok(state)
    }

    fn spawn(&self, name: &str, work: fn(&Inner)) -> Result<()> {
        let (inner, span) = (self.inner.clone(), tracing::Span::current());
        let thread = std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || span.in_scope(|| work(&inner)));
        let path = &self.inner.path;
        let thread = thread.map_err(Error::io("start a thread for", path))?;
        self.threads.lock().push(thread);
        Ok(())
    }

    fn tables(&self) -> RwLockReadGuard<'_, Tables> {
        self.inner.tables.read()
    }

    /// Sets the observer that is told of new messages and changed topics. It replaces the one before.
    pub fn set_observer(&self, observer: Arc<dyn ApplyObserver>) {
        *self.inner.observer.write() = Some(observer);
    }

    /// Applies committed entries, which must follow the last applied one without a gap. On return
    /// their effects are visible and the observer has been told. Returns one [`Applied`] for each
    /// entry.
    ///
    /// # Errors
    /// [`Error::Malformed`] for a command this version cannot read or for entries out of order:
    /// nothing is applied, and the member must stop. [`Error::Database`], [`Error::Poisoned`].
    pub fn apply(&self, entries: &[StoredEntry]) -> Result<Vec<Applied>> {
        let inner = &*self.inner;
        let begun = Instant::now();
        let mut call = inner.applier.lock();
        *call += 1;
        inner.log.poison().check()?;
        inner.wait_for_room()?;

        let mut records = Vec::with_capacity(entries.len() * 4);
        let parsed = entries
            .iter()
            .map(|entry| apply::parse(entry, &mut records));
        let parsed = parsed.collect::<Result<Vec<_>>>()?;
        let observer = inner.observer.read().clone();
        let mut applied = Vec::with_capacity(entries.len());
        let changes = {
            let mut tables = inner.tables.write();
            let next = tables
                .meta
                .applied
                .map_or_else(|| inner.log.first_index(), |last| last.index + 1);
            let mut term = tables.meta.applied.map_or(0, |last| last.term);
            let mut end = tables.meta.applied_end;
            for (index, entry) in (next..).zip(entries) {
                if entry.id.index != index {
                    let what = format!("cannot apply entry {}: expected index {index}", entry.id);
                    return Err(Error::Malformed { what });
                }
                // Invariant: nothing that was applied is replaced.
                if entry.id.term < term || entry.position < end {
                    let what = format!(
                        "cannot apply entry {} at position {} after term {term}, position {end}",
                        entry.id, entry.position
                    );
                    return Err(Error::Diverged { what });
                }
                (term, end) = (entry.id.term, entry.end());
            }
            let mut call = Call {
                tables: &mut tables,
                call: *call,
                observed: observer.is_some(),
                changes: apply::Changes::default(),
            };
            for parsed in parsed {
                applied.push(call.entry(parsed, &records));
            }
            let changes = call.changes;
            inner
                .log_start
                .store(tables.meta.log_start, Ordering::Release);
            inner
                .applied_end
                .store(tables.meta.applied_end, Ordering::Release);
            changes
        };
        if changes.pending_writes > 0 {
            inner.log.update_budget(|budget| {
                budget.pending_changes += changes.pending_writes;
                budget.pending_bytes += changes.pending_bytes;
            });
        }
        if let Some(last) = entries.last() {
            inner.log.set_committed(last.id.index);
        }
        let bytes = entries
            .iter()
            .map(|entry| entry.raw.len() as u64)
            .sum::<u64>();
        let before = inner.unpersisted.fetch_add(bytes, Ordering::Relaxed);
        if before < inner.options.persist_bytes && before + bytes >= inner.options.persist_bytes {
            let _closing = inner.closing.lock();
            inner.wake.notify_all();
        }
        if let Some(observer) = observer {
            if changes.topics {
                observer.topics_changed();
            }
            if changes.quotas {
                observer.quotas_changed();
            }
            if !changes.arrivals.is_empty() {
                observer.arrived(&changes.arrivals);
            }
        }
        inner.durations.add(begun.elapsed());
        Ok(applied)
    }

    /// How long calls of [`apply`](Self::apply) took. One call may apply several entries.
    pub fn apply_durations(&self) -> DurationCounts {
        self.inner.durations.counts()
    }

    /// What is wrong with the state database; `None` until a read, a write or a
    /// [`scrub`](Self::scrub) finds damage. A damaged database is refused at every later start: its
    /// folder has to be removed, and the state rebuilt from the log or copied from another member.
    pub fn damage(&self) -> Option<&str> {
        self.inner.damage.get().map(String::as_str)
    }

    /// Calls `listener` once, with what is wrong, when the database is found damaged; at once if it
    /// already was. The listener runs on the thread that found the damage. It must not block, and
    /// must not hold the state, which would never be dropped then.
    pub fn on_damage(&self, listener: impl FnOnce(&str) + Send + 'static) {
        let mut listeners = self.inner.damage_listeners.lock();
        match self.damage() {
            Some(what) => {
                drop(listeners);
                listener(what);
            }
            None => listeners.push(Box::new(listener)),
        }
    }

    /// Ends the background threads and persists everything. The state stays readable.
    ///
    /// # Errors
    /// As [`persist`](Self::persist).
    pub fn close(&self) -> Result<()> {
        self.stop_threads();
        self.persist()
    }

    fn stop_threads(&self) {
        *self.inner.closing.lock() = true;
        self.inner.wake.notify_all();
        self.inner.keys.wake();
        for thread in std::mem::take(&mut *self.threads.lock()) {
            if thread.thread().id() != std::thread::current().id() {
                drop(thread.join());
            }
        }
    }
}

impl Drop for State {
    fn drop(&mut self) {
        self.stop_threads();
    }
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("State")
            .field("path", &self.inner.path)
            .field("applied", &self.applied())
            .finish_non_exhaustive()
    }
}

impl Inner {
    fn database(&self, source: rocksdb::Error) -> Error {
        match open::failure(&self.path, source) {
            Error::StateDamaged { what, .. } => self.damaged(what),
            error => error,
        }
    }

    /// Records damage of the database, also in its folder, and tells the listeners. Only the first
    /// damage is kept.
    fn damaged(&self, what: String) -> Error {
        let first = self.damage.get_or_init(|| {
            tracing::error!(path = %self.path.display(), what, "state database is corrupt");
            open::note_damage(&self.path, &what);
            what
        });
        for listener in std::mem::take(&mut *self.damage_listeners.lock()) {
            listener(first);
        }
        Error::StateDamaged {
            path: self.path.clone(),
            what: first.clone(),
        }
    }

    /// Waits while too many units and rows are in memory only: applying may be faster than the
    /// database. It does not wait if the log has no room for more entries either: only a trim, which
    /// is applied, gives room back.
    fn wait_for_room(&self) -> Result<()> {
        let unpersisted = || {
            let tables = self.tables.read();
            tables.unpersisted_units + tables.rows.len() as u64 * UNITS_PER_ROW
        };
        while unpersisted() > UNPERSISTED_UNITS_MAX && !self.no_room.load(Ordering::Relaxed) {
            self.log.poison().check()?;
            if !self.options.background || *self.closing.lock() {
                return self.persist(&mut self.persister.lock());
            }
            self.unpersisted
                .store(self.options.persist_bytes, Ordering::Relaxed);
            drop(self.closing.lock());
            self.wake.notify_all();
            self.room
                .wait_for(&mut self.room_lock.lock(), Duration::from_millis(20));
        }
        Ok(())
    }
}
