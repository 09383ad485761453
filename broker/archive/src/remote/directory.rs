//! [`Objects`] as the files of a directory, which may be a network mount.
//!
//! `object_store` has such a store too, but it creates missing roots, leaves files readable by
//! others, and hides the remains of interrupted uploads from listings.

use std::fs::{self, DirBuilder, File, ReadDir};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use raftmq_proto::random::random;
use tokio::sync::Semaphore;

use super::time_limit;
use crate::{Error, Listed, Objects, Result};

/// Begins the name of a file that is being written. It is in its object's top directory.
const STAGING: &str = ".upload-";
/// A listing deletes staging files that nobody has written for this long. If a writer is only
/// slow, its upload fails and is repeated.
const STAGING_AGE_MAX: Duration = Duration::from_secs(60);
/// A mount that hangs keeps its threads, so it must not get all of the blocking pool.
const THREADS: usize = 16;
/// Assumed for the time limit of a request whose size is not known.
const USUAL_BYTES: u64 = 4 << 20;
const PAGE: usize = 1000;

pub(super) struct Directory {
    root: Arc<Path>,
    threads: Arc<Semaphore>,
}

impl Directory {
    pub(super) fn new(root: PathBuf) -> Directory {
        Directory {
            root: root.into(),
            threads: Arc::new(Semaphore::new(THREADS)),
        }
    }

    /// Runs `work` with the root and the name.
    async fn run<T: Send + 'static>(
        &self,
        name: &str,
        bytes: u64,
        work: impl FnOnce(&Path, &str) -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let (root, object, limit) = (Arc::clone(&self.root), name.to_owned(), time_limit(bytes));
        let done = async {
            let permit = Arc::clone(&self.threads).acquire_owned().await;
            let work = move || {
                let _permit = permit;
                check_name(&object)?;
                check_root(&root)?;
                work(&root, &object)
            };
            tokio::task::spawn_blocking(work).await?
        };
        let cause = match tokio::time::timeout(limit, done).await {
            Ok(Ok(done)) => return Ok(done),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no response within {} s", limit.as_secs()),
        };
        Err(Error::Bucket {
            object: if name.is_empty() { "/" } else { name }.to_owned(),
            cause: format!("{}: {cause}", self.root.display()),
        })
    }
}

/// Names also come from manifests and rows, and must stay below the root.
fn check_name(name: &str) -> io::Result<()> {
    match name.starts_with('/') || name.split('/').any(|part| part == "..") {
        true => Err(io::Error::other("invalid object name")),
        false => Ok(()),
    }
}

fn check_root(root: &Path) -> io::Result<()> {
    match found(fs::metadata(root))? {
        Some(it) if it.is_dir() => Ok(()),
        Some(_) => Err(io::Error::other("not a directory")),
        None => Err(io::Error::other("no such directory; create or mount it")),
    }
}

fn found<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        outcome => outcome.map(Some),
    }
}

/// The directories from the root to an object's parent.
fn parents(root: &Path, name: &str) -> Vec<PathBuf> {
    let below = name
        .match_indices('/')
        .map(|(at, _)| root.join(&name[..at]));
    [root.to_owned()].into_iter().chain(below).collect()
}

fn store(
    root: &Path,
    name: &str,
    fill: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let parents = parents(root, name);
    let create_parents = || {
        let mut below = parents[1..].iter();
        below.try_for_each(|it| match DirBuilder::new().mode(0o700).create(it) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            created => created,
        })
    };
    create_parents()?;
    let unique = random();
    let top = parents.get(1).unwrap_or(&parents[0]);
    let staging = top.join(format!("{STAGING}{unique:016x}"));
    let mut options = File::options();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&staging)?;
    let stored = fill(&mut file).and_then(|()| {
        file.sync_all()?;
        // A deletion may have removed an empty parent meanwhile.
        create_parents()?;
        fs::rename(&staging, root.join(name))
    });
    if stored.is_err() {
        drop(fs::remove_file(&staging));
    }
    stored?;
    // All of them: whoever has created one may not have synced it yet.
    parents.iter().try_for_each(|it| File::open(it)?.sync_all())
}

fn read(path: &Path, range: Option<Range<u64>>) -> io::Result<Option<Bytes>> {
    let Some(mut file) = found(File::open(path))? else {
        return Ok(None);
    };
    let Range { start, end } = range.unwrap_or(0..u64::MAX);
    let size = end.min(file.metadata()?.len()).saturating_sub(start);
    let mut bytes = Vec::new();
    if size > 0 {
        bytes.try_reserve_exact(size as usize)?;
        file.seek(SeekFrom::Start(start))?;
        file.take(size).read_to_end(&mut bytes)?;
    }
    Ok(Some(bytes.into()))
}

fn remove(root: &Path, name: &str) -> io::Result<()> {
    found(fs::remove_file(root.join(name)))?;
    // Directories such as `ID/pack` stay. Those below come and go with their objects.
    for parent in parents(root, name).iter().skip(3).rev() {
        drop(fs::remove_dir(parent));
    }
    Ok(())
}

fn remove_stale_staging(top: &Path) -> io::Result<()> {
    for entry in found(fs::read_dir(top))?.into_iter().flatten() {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(STAGING)
            && let Some(metadata) = found(entry.metadata())?
            && metadata.modified()?.elapsed().unwrap_or_default() > STAGING_AGE_MAX
        {
            // A restore may have only read access.
            drop(fs::remove_file(entry.path()));
        }
    }
    Ok(())
}

/// The directories that a listing is in, each with its name.
type Walk = Vec<(String, ReadDir)>;

fn begin(root: &Path, directory: &str) -> io::Result<Walk> {
    let directory = directory.trim_end_matches('/');
    remove_stale_staging(&root.join(directory.split('/').next().unwrap_or_default()))?;
    let entries = found(fs::read_dir(root.join(directory)))?;
    Ok(Vec::from_iter(entries.map(|it| (directory.to_owned(), it))))
}

fn next_page(walk: &mut Walk) -> io::Result<Vec<Listed>> {
    let mut page = Vec::new();
    while page.len() < PAGE
        && let Some((parent, entries)) = walk.last_mut()
    {
        let Some(entry) = entries.next().transpose()? else {
            walk.pop();
            continue;
        };
        let (Some(name), Some(metadata)) = (visible(&entry), found(entry.metadata())?) else {
            continue;
        };
        let name = format!("{parent}/{name}")
            .trim_start_matches('/')
            .to_owned();
        if metadata.is_dir() {
            walk.extend(found(fs::read_dir(entry.path()))?.map(|it| (name, it)));
        } else {
            let bytes = metadata.len();
            page.push(Listed { name, bytes });
        }
    }
    Ok(page)
}

/// Hides staging files, and what file servers add, such as `.snapshot`.
fn visible(entry: &fs::DirEntry) -> Option<String> {
    let name = entry.file_name().into_string().ok()?;
    (!name.starts_with('.') && name != "lost+found").then_some(name)
}

impl Objects for Directory {
    fn put<'a>(&'a self, name: &'a str, parts: Vec<Bytes>) -> BoxFuture<'a, Result<()>> {
        let bytes = parts.iter().map(|it| it.len() as u64).sum();
        let fill = move |file: &mut File| parts.iter().try_for_each(|it| file.write_all(it));
        Box::pin(self.run(name, bytes, |root, name| store(root, name, fill)))
    }

    fn get<'a>(&'a self, name: &'a str, range: Option<Range<u64>>) -> BoxFuture<'a, Result<Bytes>> {
        Box::pin(async move {
            let size = |it: &Range<u64>| it.end.saturating_sub(it.start);
            let bytes = range.as_ref().map_or(USUAL_BYTES, size);
            let read = self.run(name, bytes, |root, name| read(&root.join(name), range));
            read.await?.ok_or_else(|| Error::Missing(name.to_owned()))
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(self.run(name, 0, remove))
    }

    fn list<'a>(&'a self, directory: &'a str) -> BoxStream<'a, Result<Listed>> {
        let next = move |walk: Option<Walk>| {
            self.run(directory, USUAL_BYTES, |root, directory| {
                let mut walk = walk.map_or_else(|| begin(root, directory), Ok)?;
                let page = next_page(&mut walk)?;
                Ok((!page.is_empty()).then_some((page, Some(walk))))
            })
        };
        let pages = stream::try_unfold(None, next);
        let objects = pages.map_ok(|page| stream::iter(page).map(Ok));
        objects.try_flatten().boxed()
    }

    fn directories(&self) -> BoxFuture<'_, Result<Vec<String>>> {
        Box::pin(self.run("", 0, |root, _| {
            let mut names = Vec::new();
            for entry in fs::read_dir(root)? {
                let entry = entry?;
                names.extend(visible(&entry).filter(|_| entry.path().is_dir()));
            }
            names.sort_unstable();
            Ok(names)
        }))
    }
}
