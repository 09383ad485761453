//! A disk in memory that forgets unsynced bytes when told to crash, and fails when told to.
//!
//! Every file keeps two images: what readers see, and what survives a power cut. Unsynced writes
//! are remembered one by one, so that a crash may leave each 512-byte sector as it was after any of
//! them, independently of the other sectors.
//! Creations, removals and renames are kept as an ordered list per disk until the folder is
//! synced; a crash keeps a prefix of it, as a journalling file system does.
//!
//! Flushes may overlap. Each covers the writes before its start. A failure is reported once through
//! each handle that was open at the time.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::{Disk, DiskFile, DiskSpace, Open};

/// Unit in which a torn write is kept or lost.
const SECTOR: usize = 512;
/// Unit in which the page cache keeps what was written, or lets it go.
const PAGE: usize = 4096;

/// What is about to be done, shown to the fault rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// Opening or creating a file.
    Open,
    /// A write of so many bytes.
    Write {
        /// Where in the file.
        offset: u64,
        /// How many bytes.
        size: u64,
    },
    /// A read.
    Read,
    /// A flush of a file.
    SyncData,
    /// A flush of a folder.
    SyncDir,
    /// A change of size.
    SetSize,
    /// A removal.
    Remove,
    /// A rename; the path is the source.
    Rename,
}

/// What a fault rule makes of an operation.
pub enum Fault {
    /// It fails with this system error (`libc::EIO`, `libc::ENOSPC`, …). A write then may have
    /// been done in part; a failed flush drops what was unsynced from the next flush, as Linux does.
    Errno(i32),
    /// It is done after this closure returns: block in it for a slow flush.
    After(Box<dyn FnOnce() + Send>),
    /// The machine stops in the middle of it. Nothing can be done from here on; call
    /// [`MemoryDisk::crash`] for what is left.
    Stop,
}

type Rule = Box<dyn FnMut(Operation, &Path) -> Option<Fault> + Send>;

/// See the module's description. Clones share the same disk.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    inner: Arc<Mutex<Inner>>,
}

#[derive(Default)]
struct Inner {
    dirs: BTreeSet<PathBuf>,
    names: BTreeMap<PathBuf, Arc<MemoryFile>>,
    durable_names: BTreeMap<PathBuf, Arc<MemoryFile>>,
    unsynced_names: Vec<NameChange>,
    locks: Arc<Mutex<BTreeSet<PathBuf>>>,
    rule: Option<Rule>,
    /// A crashed disk refuses everything: the process that used it is gone.
    gone: bool,
    space: Option<DiskSpace>,
    /// Power cuts so far.
    boots: u64,
}

#[derive(Clone)]
enum NameChange {
    Link(PathBuf, Arc<MemoryFile>),
    Unlink(PathBuf),
    Rename(PathBuf, PathBuf),
}

impl NameChange {
    fn dir(&self) -> Option<&Path> {
        match self {
            NameChange::Link(p, _) | NameChange::Unlink(p) | NameChange::Rename(p, _) => p.parent(),
        }
    }

    fn apply(self, names: &mut BTreeMap<PathBuf, Arc<MemoryFile>>) {
        match self {
            NameChange::Link(path, file) => {
                names.insert(path, file);
            }
            NameChange::Unlink(path) => {
                names.remove(&path);
            }
            NameChange::Rename(from, to) => {
                if let Some(file) = names.remove(&from) {
                    names.insert(to, file);
                }
            }
        }
    }
}

impl MemoryDisk {
    /// An empty disk.
    pub fn new() -> Self {
        Self::default()
    }

    /// Installs a rule asked before each operation; `None` as its answer lets it pass.
    pub fn set_rule(&self, rule: impl FnMut(Operation, &Path) -> Option<Fault> + Send + 'static) {
        self.inner.lock().rule = Some(Box::new(rule));
    }

    /// Removes the fault rule.
    pub fn clear_rule(&self) {
        self.inner.lock().rule = None;
    }

    /// Sets what [`Disk::space`] answers.
    pub fn set_space(&self, space: DiskSpace) {
        self.inner.lock().space = Some(space);
    }

    /// The machine loses power: this disk refuses all further work, and the returned one holds
    /// what was synced plus whatever `choose` keeps of the rest: it is called with a number of
    /// choices and returns one of them, counted from 0.
    pub fn crash(&self, mut choose: impl FnMut(u64) -> u64) -> MemoryDisk {
        let mut inner = self.inner.lock();
        inner.gone = true;
        let mut names = inner.durable_names.clone();
        let keep = choose(inner.unsynced_names.len() as u64 + 1);
        for change in inner.unsynced_names.iter().take(keep as usize) {
            change.clone().apply(&mut names);
        }
        let names: BTreeMap<_, _> = names
            .into_iter()
            .map(|(path, file)| (path, Arc::new(file.after_crash(&mut choose))))
            .collect();
        Self::holding(inner.dirs.clone(), names, inner.boots + 1)
    }

    /// The process is killed: this disk refuses all further work, and the returned one holds
    /// everything that was written, synced or not.
    pub fn kill(&self) -> MemoryDisk {
        let mut inner = self.inner.lock();
        inner.gone = true;
        let names = inner
            .names
            .iter()
            .map(|(path, file)| (path.clone(), Arc::new(file.after_kill())))
            .collect();
        let killed = Self::holding(inner.dirs.clone(), names, inner.boots);
        {
            let mut after = killed.inner.lock();
            let durable: BTreeMap<_, _> = inner
                .durable_names
                .keys()
                .filter_map(|path| Some((path.clone(), after.names.get(path)?.clone())))
                .collect();
            after.durable_names = durable;
            after.unsynced_names = after
                .names
                .iter()
                .map(|(path, file)| NameChange::Link(path.clone(), file.clone()))
                .collect();
        }
        killed
    }

    fn holding(
        dirs: BTreeSet<PathBuf>,
        names: BTreeMap<PathBuf, Arc<MemoryFile>>,
        boots: u64,
    ) -> MemoryDisk {
        let disk = MemoryDisk::new();
        {
            let mut inner = disk.inner.lock();
            inner.dirs = dirs;
            inner.boots = boots;
            inner.durable_names = names.clone();
            inner.names = names;
        }
        disk
    }

    /// The whole content of a file, as readers see it.
    pub fn content(&self, path: &Path) -> Option<Vec<u8>> {
        let file = self.inner.lock().names.get(path)?.clone();
        let content = file.state.lock().content.clone();
        Some(content)
    }

    /// Overwrites bytes durably, without asking the fault rule, as bit rot would.
    pub fn damage(&self, path: &Path, offset: u64, bytes: &[u8]) {
        let file = self.inner.lock().names.get(path).cloned();
        if let Some(file) = file {
            let mut state = file.state.lock();
            state.write(bytes, offset as usize);
            state.sync(usize::MAX);
        }
    }

    /// From now on the device cannot read the block of 4096 bytes around `offset`, until all of it
    /// is written at once. A write to a part of it fails, as the kernel has to read the rest.
    pub fn lose_block(&self, path: &Path, offset: u64) {
        let file = self.inner.lock().names.get(path).cloned();
        if let Some(file) = file {
            let block = offset as usize / PAGE;
            file.state.lock().unreadable.insert(block);
        }
    }

    fn before(&self, operation: Operation, path: &Path) -> io::Result<()> {
        let mut inner = self.inner.lock();
        if inner.gone {
            return Err(io::Error::other("disk is gone: the machine crashed"));
        }
        let Some(rule) = inner.rule.as_mut() else {
            return Ok(());
        };
        let fault = rule(operation, path);
        drop(inner);
        match fault {
            None => Ok(()),
            Some(Fault::Errno(errno)) => Err(io::Error::from_raw_os_error(errno)),
            Some(Fault::Stop) => {
                self.inner.lock().gone = true;
                Err(io::Error::new(
                    io::ErrorKind::Interrupted,
                    "the machine crashed",
                ))
            }
            Some(Fault::After(wait)) => {
                wait();
                Ok(())
            }
        }
    }
}

impl Disk for MemoryDisk {
    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.before(Operation::Open, dir)?;
        self.inner.lock().dirs.insert(dir.to_path_buf());
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.before(Operation::Read, dir)?;
        let inner = self.inner.lock();
        Ok(inner
            .names
            .keys()
            .filter(|path| path.parent() == Some(dir))
            .filter_map(|path| Some(path.file_name()?.to_string_lossy().into_owned()))
            .collect())
    }

    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn DiskFile>> {
        self.before(Operation::Open, path)?;
        let mut inner = self.inner.lock();
        let file = match inner.names.get(path) {
            Some(file) => file.clone(),
            None if how == Open::Existing => return Err(io::ErrorKind::NotFound.into()),
            None => {
                let file = Arc::new(MemoryFile::default());
                inner.names.insert(path.to_path_buf(), file.clone());
                inner
                    .unsynced_names
                    .push(NameChange::Link(path.to_path_buf(), file.clone()));
                file
            }
        };
        Ok(Handle::open(self, path, file))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.before(Operation::Remove, path)?;
        let mut inner = self.inner.lock();
        inner.names.remove(path).ok_or(io::ErrorKind::NotFound)?;
        inner
            .unsynced_names
            .push(NameChange::Unlink(path.to_path_buf()));
        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.before(Operation::Rename, from)?;
        let mut inner = self.inner.lock();
        let change = NameChange::Rename(from.to_path_buf(), to.to_path_buf());
        if !inner.names.contains_key(from) {
            return Err(io::ErrorKind::NotFound.into());
        }
        change.clone().apply(&mut inner.names);
        inner.unsynced_names.push(change);
        Ok(())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.before(Operation::SyncDir, dir)?;
        let mut inner = self.inner.lock();
        let (synced, rest) = std::mem::take(&mut inner.unsynced_names)
            .into_iter()
            .partition(|change| change.dir() == Some(dir));
        inner.unsynced_names = rest;
        let synced: Vec<NameChange> = synced;
        for change in synced {
            change.apply(&mut inner.durable_names);
        }
        Ok(())
    }

    fn space(&self, _dir: &Path) -> io::Result<DiskSpace> {
        Ok(self.inner.lock().space.unwrap_or(DiskSpace {
            total: 1 << 40,
            available: 3 << 38,
        }))
    }

    fn boot_id(&self) -> String {
        format!("boot {}", self.inner.lock().boots)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        self.before(Operation::Open, path)?;
        let locks = self.inner.lock().locks.clone();
        if !locks.lock().insert(path.to_path_buf()) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(Box::new(LockGuard {
            locks,
            path: path.to_path_buf(),
        }))
    }
}

struct LockGuard {
    locks: Arc<Mutex<BTreeSet<PathBuf>>>,
    path: PathBuf,
}

impl Drop for LockGuard {
    fn drop(&mut self) {
        self.locks.lock().remove(&self.path);
    }
}

#[derive(Default)]
struct MemoryFile {
    state: Mutex<FileState>,
}

#[derive(Default, Clone)]
struct FileState {
    content: Vec<u8>,
    durable: Vec<u8>,
    unsynced: Vec<Change>,
    /// The number of changes before those in `unsynced`.
    settled: usize,
    /// The number of failed flushes.
    failures: usize,
    /// Offset after the last byte ever written: behind it the file is sparse.
    written: usize,
    /// Numbers of the blocks that the device cannot read.
    unreadable: BTreeSet<usize>,
    map: Option<Arc<SharedMap>>,
}

#[derive(Clone)]
enum Change {
    Write(usize, Vec<u8>),
    Size(usize),
}

fn write_into(image: &mut Vec<u8>, bytes: &[u8], at: usize) {
    if image.len() < at + bytes.len() {
        image.resize(at + bytes.len(), 0);
    }
    image[at..at + bytes.len()].copy_from_slice(bytes);
}

impl FileState {
    fn write(&mut self, bytes: &[u8], at: usize) {
        write_into(&mut self.content, bytes, at);
        self.written = self.written.max(at + bytes.len());
        if let Some(map) = &self.map {
            map.write(bytes, at);
        }
        self.unsynced.push(Change::Write(at, bytes.to_vec()));
    }

    /// Fails when the device cannot read one of the bytes.
    fn check_readable(&self, bytes: Range<usize>) -> io::Result<()> {
        let blocks = bytes.start / PAGE..bytes.end.div_ceil(PAGE);
        match self.unreadable.range(blocks).next() {
            Some(_) => Err(io::Error::from_raw_os_error(libc::EIO)),
            None => Ok(()),
        }
    }

    /// Called before bytes are written. Blocks that are written as a whole become readable.
    fn overwrite(&mut self, bytes: Range<usize>) -> io::Result<()> {
        let whole = bytes.start.div_ceil(PAGE)..bytes.end / PAGE;
        self.unreadable.retain(|block| !whole.contains(block));
        self.check_readable(bytes)
    }

    fn set_size(&mut self, size: usize) {
        self.content.resize(size, 0);
        self.unsynced.push(Change::Size(size));
    }

    fn changes(&self) -> usize {
        self.settled + self.unsynced.len()
    }

    /// Makes the file's first `changes` durable.
    fn sync(&mut self, changes: usize) {
        let count = changes
            .saturating_sub(self.settled)
            .min(self.unsynced.len());
        self.settled += count;
        for change in self.unsynced.drain(..count) {
            match change {
                Change::Write(at, bytes) => write_into(&mut self.durable, &bytes, at),
                Change::Size(size) => self.durable.resize(size, 0),
            }
        }
    }
}

impl Change {
    /// Whether the change touches a page.
    fn is_in(&self, page: &Range<usize>) -> bool {
        match self {
            Change::Write(at, bytes) => *at < page.end && at + bytes.len() > page.start,
            Change::Size(size) => *size < page.end,
        }
    }
}

impl FileState {
    /// Drops whole pages within a range from the page cache, except for those with unsynced
    /// changes: from then on readers see what is on the disk. That differs from what they saw only
    /// where a flush has failed.
    fn drop_clean(&mut self, range: Range<usize>) {
        let end = range.end.min(self.content.len());
        for start in (range.start.next_multiple_of(PAGE)..end).step_by(PAGE) {
            let page = start..start + PAGE;
            if page.end > end || self.unsynced.iter().any(|change| change.is_in(&page)) {
                continue;
            }
            let durable = self.durable.get(start..).unwrap_or_default();
            let mut bytes = durable[..durable.len().min(PAGE)].to_vec();
            bytes.resize(PAGE, 0);
            if self.content[page.clone()] != bytes {
                if let Some(map) = &self.map {
                    map.write(&bytes, start);
                }
                self.content[page].copy_from_slice(&bytes);
            }
        }
    }
}

impl MemoryFile {
    fn after_crash(&self, choose: &mut impl FnMut(u64) -> u64) -> MemoryFile {
        let state = self.state.lock();
        let mut image = state.durable.clone();
        // 0: all lost, 1: all kept, 2: a prefix of the writes, 3: a prefix for each sector.
        let fate = choose(4);
        let prefix = if fate == 2 {
            choose(state.unsynced.len() as u64 + 1)
        } else {
            0
        };
        let mut stale_sectors = BTreeSet::new();
        for (i, change) in state.unsynced.iter().enumerate() {
            match fate {
                0 => break,
                2 if i as u64 >= prefix => break,
                _ => {}
            }
            match change {
                Change::Size(size) => {
                    if fate != 3 || choose(2) == 1 {
                        image.resize(*size, 0);
                    }
                }
                Change::Write(at, bytes) => {
                    let mut done = 0;
                    while done < bytes.len() {
                        let here = at + done;
                        let step = (SECTOR - here % SECTOR).min(bytes.len() - done);
                        if fate == 3 && choose(2) == 0 {
                            stale_sectors.insert(here / SECTOR);
                        }
                        if !stale_sectors.contains(&(here / SECTOR)) {
                            write_into(&mut image, &bytes[done..done + step], here);
                        }
                        done += step;
                    }
                }
            }
        }
        MemoryFile {
            state: Mutex::new(FileState {
                written: image.len(),
                content: image.clone(),
                durable: image,
                unreadable: state.unreadable.clone(),
                ..Default::default()
            }),
        }
    }

    fn after_kill(&self) -> MemoryFile {
        let state = self.state.lock();
        MemoryFile {
            state: Mutex::new(FileState {
                map: None,
                ..state.clone()
            }),
        }
    }
}

struct Handle {
    disk: MemoryDisk,
    path: PathBuf,
    file: Arc<MemoryFile>,
    /// How many of the file's failed flushes this handle does not have to report any more.
    reported: Mutex<usize>,
}

impl Handle {
    fn open(disk: &MemoryDisk, path: &Path, file: Arc<MemoryFile>) -> Arc<dyn DiskFile> {
        let reported = Mutex::new(file.state.lock().failures);
        Arc::new(Handle {
            disk: disk.clone(),
            path: path.to_path_buf(),
            file,
            reported,
        })
    }
}

impl DiskFile for Handle {
    fn write_at(&self, buffers: &[&[u8]], offset: u64) -> io::Result<()> {
        let size = buffers.iter().map(|b| b.len() as u64).sum();
        let fault = self
            .disk
            .before(Operation::Write { offset, size }, &self.path);
        let mut state = self.file.state.lock();
        let at = offset as usize;
        if fault.is_ok() {
            state.overwrite(at..at + size as usize)?;
        }
        let done = match &fault {
            Ok(()) => size as usize,
            // A failed write has done half of its work.
            Err(error) if error.raw_os_error().is_some() => size as usize / 2,
            // The machine stopped during this write: the crash chooses what is kept of it.
            Err(error) if error.kind() == io::ErrorKind::Interrupted => size as usize,
            Err(_) => 0,
        };
        // One change, because a crash does not separate the buffers within a sector.
        if done > 0 {
            state.write(&buffers.concat()[..done], at);
        }
        fault
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.disk.before(Operation::Read, &self.path)?;
        let state = self.file.state.lock();
        let from = offset as usize;
        state.check_readable(from..from + buffer.len())?;
        let part = state.content.get(from..from + buffer.len());
        buffer.copy_from_slice(part.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        let changes = self.file.state.lock().changes();
        let fault = self.disk.before(Operation::SyncData, &self.path);
        let mut state = self.file.state.lock();
        match &fault {
            Ok(()) => state.sync(changes),
            // The pages count as clean now although they never reached the disk.
            Err(error) if error.raw_os_error().is_some() => {
                state.settled = state.changes();
                state.unsynced.clear();
                state.failures += 1;
            }
            Err(_) => {}
        }
        let reported = std::mem::replace(&mut *self.reported.lock(), state.failures);
        match fault {
            Ok(()) if reported < state.failures => Err(io::Error::from_raw_os_error(libc::EIO)),
            fault => fault,
        }
    }

    fn reopen(&self) -> Option<Arc<dyn DiskFile>> {
        Some(Handle::open(&self.disk, &self.path, self.file.clone()))
    }

    fn drop_cache(&self, offset: u64, size: u64) {
        let from = offset as usize;
        let to = from.saturating_add(size as usize);
        self.file.state.lock().drop_clean(from..to);
    }

    fn size(&self) -> io::Result<u64> {
        self.disk.before(Operation::Read, &self.path)?;
        Ok(self.file.state.lock().content.len() as u64)
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        self.disk.before(Operation::SetSize, &self.path)?;
        self.file.state.lock().set_size(size as usize);
        Ok(())
    }

    fn data_after(&self, offset: u64) -> io::Result<Option<Range<u64>>> {
        self.disk.before(Operation::Read, &self.path)?;
        let state = self.file.state.lock();
        let end = state.content.len().min(state.written) as u64;
        Ok((offset < end).then_some(offset..end))
    }

    fn map(&self, size: u64) -> io::Result<Bytes> {
        let mut state = self.file.state.lock();
        let map = match &state.map {
            Some(map) => map.clone(),
            None => {
                let map = Arc::new(SharedMap::new(size as usize)?);
                map.write(&state.content, 0);
                state.map = Some(map.clone());
                map
            }
        };
        Ok(Bytes::from_owner(MapOwner(map)))
    }
}

/// Memory that one side writes while others read other parts of it, as a shared file map is.
struct SharedMap {
    map: memmap2::MmapRaw,
}

impl SharedMap {
    fn new(size: usize) -> io::Result<Self> {
        Ok(Self {
            map: memmap2::MmapOptions::new().len(size).map_anon()?.into(),
        })
    }

    fn write(&self, bytes: &[u8], at: usize) {
        let size = bytes.len().min(self.map.len().saturating_sub(at));
        if size == 0 {
            return;
        }
        // SAFETY: `at + size` lies inside the map; writers are serialised by the file's lock, and
        // readers keep off ranges being written (`DiskFile::map`).
        unsafe {
            std::ptr::copy_nonoverlapping(bytes.as_ptr(), self.map.as_mut_ptr().add(at), size);
        }
    }
}

struct MapOwner(Arc<SharedMap>);

impl AsRef<[u8]> for MapOwner {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: the memory lives as long as the owner; as with a file map, the bytes read
        // through it are ones that are not written any more.
        unsafe { std::slice::from_raw_parts(self.0.map.as_ptr(), self.0.map.len()) }
    }
}
