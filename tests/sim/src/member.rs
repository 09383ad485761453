//! One member: its machine, its disk, and the life of its present process.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use raftmq_broker::FromPeers;
use raftmq_raft::{Group, GroupOptions, Peer, RoleState};
use raftmq_store::disk::{Disk, Fault, MemoryDisk, Operation};
use raftmq_store::seed::set_aside;
use raftmq_store::{Error, FlushMode, StateOptions, Store, StoreOptions};
use tokio::runtime::Runtime;

use crate::broker::{Broker, Features};
use crate::lying::LyingDisk;
use crate::net::address;
use crate::os::{self, Nanos};
use crate::random::Random;
use crate::run::Flaw;
use crate::{MEMBERS, region};

/// `standbyLagMax`, where it is set.
pub const LAG_MAX: Nanos = 2 * os::SECOND;

/// A fault that waits for the disk to be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskFault {
    /// The machine stops in the middle of the operation.
    Stop,
    /// The operation fails.
    Error,
}

pub struct Member {
    pub id: usize,
    /// A folder of the real file system, for the state database. All other files are on `disk`.
    pub folder: PathBuf,
    pub disk: MemoryDisk,
    pub life: Option<MemberProcess>,
    /// The number of processes started so far.
    pub lives: u64,
    /// How far its wall clock is off, in nanoseconds.
    pub skew: i64,
    /// Stopped as by SIGSTOP; the clock goes on.
    pub paused: bool,
    /// It has lost data, or is a founding member, and has not been seen to vote since.
    pub recovering: bool,
    /// A file was corrupted, and the log has not been seen intact since.
    pub suspect: bool,
    /// A first voter that has received no entry yet. After a restart, it takes itself for wiped.
    pub is_empty: bool,
    /// The end of its flushed log when its last process ended.
    pub flushed_end: u64,
    /// Its store was replaced by an older copy at some time.
    pub restored: bool,
    /// A file is corrupt that the member cannot repair by itself.
    pub needs_operator: bool,
    /// It was wiped, and starts with `raftJoin`.
    pub rejoins: bool,
    /// When it next has something to do.
    pub wakes: Option<Nanos>,
    /// The next disk fault, and the number of disk operations until it happens.
    pub disk_fault: Arc<Mutex<Option<(u64, DiskFault)>>>,
    /// The fault that has happened.
    pub fault: Arc<Mutex<Option<DiskFault>>>,
    pub settings: Settings,
}

/// What all members of a run have in common.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    pub segment_bytes: u64,
    pub async_flush: bool,
    pub appends_in_flight: usize,
    pub entry_bytes_max: usize,
    pub flaw: Option<Flaw>,
    pub has_regions: bool,
    pub limits_lag: bool,
    /// `None` if members run only their Raft group.
    pub features: Option<Features>,
}

type Started = (Group, Option<Broker>);

/// A process.
pub struct MemberProcess {
    pub number: u64,
    pub store: Store,
    pub runtime: Runtime,
    /// Filled once the member has started.
    pub started: Arc<Mutex<Option<Result<Started, String>>>>,
    pub group: Option<Group>,
    pub broker: Option<Broker>,
    /// False from the crash on: what the process still sends is dropped.
    pub alive: Arc<AtomicBool>,
    /// Something was written to the log since it was last flushed.
    pub written: Arc<AtomicBool>,
    pub flush_due: bool,
    /// Flushes that have reached the disk, but whose threads have not continued yet.
    pub flushes: Vec<raftmq_store::Flush>,
    /// A disk operation has failed, so the process may end.
    pub failing: bool,
    pub role: Option<(u64, RoleState)>,
    pub applied: Option<u64>,
    /// It was asked to stop in order.
    pub stopping: bool,
    pub fenced: Arc<AtomicBool>,
}

impl Member {
    pub fn new(id: usize, settings: Settings) -> Member {
        let folder = PathBuf::from(format!("n{id}"));
        // The store also looks at its paths on the real file system.
        std::fs::create_dir_all(folder.join("commitlog")).expect("a folder for the state");
        Member {
            id,
            folder,
            disk: MemoryDisk::new(),
            life: None,
            lives: 0,
            skew: 0,
            paused: false,
            recovering: id < MEMBERS,
            suspect: false,
            is_empty: id < MEMBERS,
            flushed_end: 0,
            restored: false,
            needs_operator: false,
            rejoins: false,
            wakes: None,
            disk_fault: Arc::default(),
            fault: Arc::default(),
            settings,
        }
    }

    /// Starts a process. `Err` when the store does not open.
    pub fn start(&mut self) -> Result<(), String> {
        os::enter(self.id, self.skew);
        self.lives += 1;
        let written = Arc::new(AtomicBool::new(false));
        self.set_rule(written.clone());
        let settings = self.settings;
        let store = StoreOptions {
            segment_bytes: settings.segment_bytes,
            flush: if settings.async_flush {
                FlushMode::Async {
                    interval: std::time::Duration::from_millis(500),
                }
            } else {
                FlushMode::Sync
            },
            prepare_ahead: 0,
            background: false,
            state: StateOptions {
                background: false,
                key_index: false,
                ..StateOptions::default()
            },
            ..StoreOptions::new(&self.folder, "sim", self.id as u64)
        };
        let disk: Arc<dyn Disk> = match settings.flaw {
            Some(Flaw::LyingDisk) => Arc::new(LyingDisk(self.disk.clone())),
            _ => Arc::new(self.disk.clone()),
        };
        let store = match Store::open_on(disk.clone(), store.clone()) {
            // As `open_store` does, which needs threads.
            Err(Error::StateDamaged { path, .. }) if self.suspect => {
                set_aside(&path).and_then(|()| Store::open_on(disk, store))
            }
            opened => opened,
        };
        let store = store.map_err(|error| error.to_string())?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| error.to_string())?;
        let options = match settings.has_regions && (self.id >= MEMBERS || self.rejoins) {
            true => self.options(0..crate::REGION_MEMBERS.max(self.id + 1)),
            false => self.options((0..MEMBERS).chain((self.id >= MEMBERS).then_some(self.id))),
        };
        let fenced = options.fenced.clone();
        let started = Arc::new(Mutex::new(None));
        let tell = started.clone();
        let opened = store.clone();
        runtime.spawn(async move {
            let from_peers = Arc::new(FromPeers::default());
            let group = Group::start(options, opened, from_peers.clone()).await;
            let broker = match (&group, settings.features) {
                (Ok(group), Some(features)) => {
                    Some(Broker::start(group, features, &from_peers).await)
                }
                _ => None,
            };
            let group = group.map_err(|error| error.to_string());
            *tell.lock() = Some(group.map(|group| (group, broker)));
        });
        self.life = Some(MemberProcess {
            number: self.lives,
            store,
            runtime,
            started,
            group: None,
            broker: None,
            alive: Arc::new(AtomicBool::new(true)),
            written,
            flush_due: false,
            flushes: Vec::new(),
            failing: false,
            role: None,
            applied: None,
            stopping: false,
            fenced,
        });
        self.wakes = Some(os::now());
        Ok(())
    }

    pub fn options(&self, peers: impl Iterator<Item = usize>) -> GroupOptions {
        let peers = peers.map(|id| Peer {
            id: id as u64,
            host: address(id).ip().to_string(),
            port: address(id).port(),
        });
        let settings = self.settings;
        let mut options = GroupOptions {
            join: self.id >= MEMBERS || self.rejoins,
            scrub_rate: 0,
            vote_despite_loss: settings.flaw == Some(Flaw::Forgetful),
            appends_in_flight: settings.appends_in_flight,
            entry_bytes_max: settings.entry_bytes_max,
            // Messages are small here, so flushes would hardly ever overlap with 25 %.
            padding_percent: if settings.segment_bytes > 64 << 10 {
                1000
            } else {
                25
            },
            standby_lag_max: settings
                .limits_lag
                .then_some(std::time::Duration::from_nanos(LAG_MAX)),
            ..GroupOptions::new("sim", self.id as u64, peers.collect(), address(self.id))
        };
        if settings.has_regions {
            region(self.id).clone_into(&mut options.region);
        }
        options
    }

    /// Notes writes to the log, and has the next disk fault happen when it is due.
    fn set_rule(&self, written: Arc<AtomicBool>) {
        let (waiting, happened) = (self.disk_fault.clone(), self.fault.clone());
        let log = self.folder.join("commitlog");
        self.disk.set_rule(move |operation, path| {
            if matches!(operation, Operation::Write { .. }) && path.starts_with(&log) {
                written.store(true, Ordering::Relaxed);
            }
            let changes = matches!(
                operation,
                Operation::Write { .. }
                    | Operation::SyncData
                    | Operation::SyncDir
                    | Operation::SetSize
                    | Operation::Rename
            );
            let mut waiting = waiting.lock();
            let (left, fault) = (*waiting).filter(|_| changes)?;
            if left > 0 {
                *waiting = Some((left - 1, fault));
                return None;
            }
            *waiting = None;
            *happened.lock() = Some(fault);
            Some(match fault {
                DiskFault::Stop => Fault::Stop,
                DiskFault::Error => Fault::Errno(libc::EIO),
            })
        });
    }

    /// The process ends at once; with `power` the machine too, and what was not flushed is lost as
    /// `random` has it.
    pub fn crash(&mut self, power: bool, random: &mut Random) {
        os::enter(self.id, self.skew);
        self.disk_fault.lock().take();
        let failed = self.fault.lock().take().is_some();
        let failed = failed || self.life.as_ref().is_some_and(|life| life.failing);
        self.disk = if power {
            self.disk.crash(|choices| random.below(choices))
        } else {
            self.disk.kill()
        };
        self.wakes = None;
        self.paused = false;
        // A failed write can end within a sector, which looks like corruption.
        self.recovering |= (power && self.settings.async_flush) || failed;
        if let Some(life) = self.life.take() {
            self.flushed_end = life.store.log.flushed_position();
            life.alive.store(false, Ordering::Relaxed);
            life.started.lock().take();
            let MemberProcess {
                runtime,
                group,
                broker,
                store,
                ..
            } = life;
            drop(runtime);
            drop(broker);
            drop(group);
            drop(store);
        }
    }

    /// Replaces the disk of a stopped member with an empty one.
    pub fn wipe(&mut self) {
        (self.recovering, self.needs_operator) = (true, false);
        self.disk = MemoryDisk::new();
        std::fs::remove_dir_all(&self.folder).expect("the state's directory");
        std::fs::create_dir_all(self.folder.join("commitlog")).expect("a directory for the state");
    }

    /// Removes the vote file of a stopped member, if it has one.
    pub fn remove_vote(&mut self) {
        self.recovering = true;
        if self.disk.remove(&self.folder.join("vote")).is_ok() {
            self.disk
                .sync_dir(&self.folder)
                .expect("a disk without faults");
        }
    }

    /// Whether it has a reason not to vote.
    pub fn may_have_lost(&self) -> bool {
        self.recovering || self.suspect || self.restored
    }

    pub fn group(&self) -> Option<&Group> {
        self.life.as_ref()?.group.as_ref()
    }

    pub fn leads(&self) -> bool {
        self.group()
            .is_some_and(|group| group.role().borrow().state == RoleState::Leader)
    }
}
