//! Reads ACL files from the disk, and notices when their content changes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use raftmq_proto::signature::Credentials;
use sha1::{Digest as _, Sha1};

use crate::plain::{self, AclFile};
use crate::yaml::Problem;
use crate::{BYTES_MAX, Error, Files};

/// The pause between two calls of [`Watcher::poll`]. A change takes effect after two of them.
pub const POLL_PERIOD: Duration = Duration::from_millis(250);

/// Most directory entries that are examined, and most files that are remembered.
const FILES_MAX: usize = 1024;
const DEPTH_MAX: usize = 8;

/// Reads the credentials in RocketMQ's `tools.yml`; `None` if the file is missing or names none.
///
/// # Errors
/// If the file is unreadable or malformed.
pub fn read_tools_file(path: &Path) -> Result<Option<Credentials>, Error> {
    match read(path, BYTES_MAX)? {
        Some(bytes) => plain::tools_file(&bytes).map_err(|problem| located(path, problem)),
        None => Ok(None),
    }
}

/// Follows ACL files by their content: mounted secrets change by a link, with any timestamp.
#[derive(Clone, Debug)]
pub struct Watcher {
    directory: Option<PathBuf>,
    main: PathBuf,
    /// By precedence: the flag is set for the main file, which comes last.
    watched: BTreeMap<(bool, PathBuf), Watched>,
    /// Why the directory cannot be listed.
    problem: Option<Error>,
    files: Arc<Files>,
}

/// What reading a file gave: a digest of its content, or `None` if it is missing.
type Observed = Result<Option<[u8; 20]>, Error>;

#[derive(Clone, Debug, Default)]
struct Watched {
    last_poll: Option<Observed>,
    /// What `content` and `problem` result from.
    accepted: Option<Observed>,
    /// The last valid content.
    content: Option<Arc<AclFile>>,
    problem: Option<Error>,
    is_empty: bool,
}

impl Watcher {
    /// Loads all `.yml` and `.yaml` files in and below `directory`, and then `main`. Any of them
    /// may be missing or empty: see [`has_content`](Self::has_content).
    ///
    /// # Errors
    /// If a file is unreadable or malformed.
    pub fn load(directory: Option<PathBuf>, main: PathBuf) -> Result<Watcher, Error> {
        let mut watcher = Watcher {
            directory,
            main,
            watched: BTreeMap::new(),
            problem: None,
            files: Arc::default(),
        };
        watcher.scan(false);
        let files = watcher.watched.values().filter(|it| !it.is_empty);
        let mut problems =
            (watcher.problem.iter()).chain(files.filter_map(|it| it.problem.as_ref()));
        match problems.next().cloned() {
            Some(problem) => Err(problem),
            None => Ok(watcher),
        }
    }

    /// Whether any file is in force.
    pub fn has_content(&self) -> bool {
        !self.files.versions.is_empty()
    }

    /// What is in force.
    pub fn files(&self) -> &Arc<Files> {
        &self.files
    }

    /// Reads the files again, and returns whether [`files`](Self::files) has changed. It blocks.
    ///
    /// New content counts once two consecutive polls have found it, as a half-written file may be
    /// valid and lack a `DENY`. A file that is empty or malformed keeps its previous rules and
    /// adds a warning; the other files still reload. A deleted file takes its rules with it.
    pub fn poll(&mut self) -> bool {
        self.scan(true)
    }

    fn scan(&mut self, is_reload: bool) -> bool {
        let problem = self.discover().err();
        let mut has_changed = problem != self.problem;
        self.problem = problem;
        let mut budget = BYTES_MAX;
        for ((_, path), watched) in &mut self.watched {
            let bytes = read(path, budget);
            budget -= bytes.iter().flatten().map(Vec::len).sum::<usize>();
            has_changed |= watched.observe(path, bytes, is_reload);
        }
        // Forgets files that are gone.
        let is_void = |it: &Watched| it.accepted == Some(Ok(None));
        (self.watched).retain(|(is_main, _), watched| *is_main || !is_void(watched));
        if has_changed {
            self.files = Arc::new(self.combine());
        }
        has_changed
    }

    fn discover(&mut self) -> Result<(), Error> {
        self.watched.entry((true, self.main.clone())).or_default();
        let (mut found, mut budget) = (Vec::new(), FILES_MAX);
        let directory = self.directory.as_ref();
        let listed = directory.map_or(Ok(()), |it| list(it, 0, &mut budget, &mut found));
        for path in found.into_iter().filter(|path| *path != self.main) {
            let key = (false, path);
            if self.watched.len() > FILES_MAX && !self.watched.contains_key(&key) {
                return Err(Error(format!("more than {FILES_MAX} ACL files")));
            }
            self.watched.entry(key).or_default();
        }
        listed
    }

    fn combine(&self) -> Files {
        let mut files = Files::default();
        // Failed reloads come first, as a report shows only the first warnings.
        let failed = self.watched.values().filter_map(|watched| {
            let problem = watched.problem.as_ref()?;
            match watched.content {
                Some(_) => Some(format!(
                    "{problem}; its previous rules stay in effect (write 'accounts: []' to remove \
                     them)"
                )),
                None => (!watched.is_empty).then(|| format!("{problem}; the file is ignored")),
            }
        });
        let unlisted = self.problem.iter().map(Error::to_string);
        files.warnings.extend(unlisted.chain(failed));
        for ((_, path), watched) in &self.watched {
            if let Some(content) = &watched.content {
                files.add(path, content);
            }
        }
        files
    }
}

impl Watched {
    /// Returns whether the content or the problem has changed.
    fn observe(&mut self, path: &Path, read: Result<Option<Vec<u8>>, Error>, wait: bool) -> bool {
        let observed = match &read {
            Ok(bytes) => Ok(bytes.as_ref().map(|bytes| Sha1::digest(bytes).into())),
            Err(error) => Err(error.clone()),
        };
        let is_stable = self.last_poll.replace(observed.clone()).as_ref() == Some(&observed);
        if (wait && !is_stable) || self.accepted.as_ref() == Some(&observed) {
            return false;
        }
        if observed == Ok(None) {
            self.content = None;
        }
        self.accepted = Some(observed);
        let parse = |bytes: Vec<u8>| plain::acl_file(&bytes).map_err(|it| located(path, it));
        let parsed = read.and_then(|bytes| bytes.map_or(Ok(None), parse));
        self.is_empty = matches!(parsed, Ok(None));
        self.problem = match parsed {
            Ok(Some(file)) => {
                self.content = Some(Arc::new(file));
                None
            }
            Ok(None) => Some(Error(format!("{} is empty", path.display()))),
            Err(error) => Some(error),
        };
        true
    }
}

/// Hidden entries are skipped: Kubernetes keeps a second copy of each mounted file in them.
fn list(
    dir: &Path,
    depth: usize,
    budget: &mut usize,
    found: &mut Vec<PathBuf>,
) -> Result<(), Error> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(|error| unreadable(dir, &error))?,
    };
    for entry in entries {
        let entry = entry.map_err(|error| unreadable(dir, &error))?;
        if *budget == 0 || depth > DEPTH_MAX {
            return Err(Error(format!(
                "{}: the ACL directory has more than {FILES_MAX} entries or {DEPTH_MAX} levels",
                dir.display()
            )));
        }
        *budget -= 1;
        let path = entry.path();
        if entry.file_name().as_encoded_bytes().starts_with(b".") {
            continue;
        }
        if path.is_dir() {
            list(&path, depth + 1, budget, found)?;
        } else if path
            .extension()
            .is_some_and(|it| it == "yml" || it == "yaml")
        {
            found.push(path);
        }
    }
    Ok(())
}

fn read(path: &Path, max: usize) -> Result<Option<Vec<u8>>, Error> {
    let read = || {
        // Opening a pipe would block.
        if !fs::metadata(path)?.is_file() {
            return Err(io::Error::other("not a regular file"));
        }
        let mut bytes = Vec::new();
        let mut file = File::open(path)?.take(max as u64 + 1);
        if file.read_to_end(&mut bytes)? > max {
            let text = format!("the ACL files exceed the limit of {BYTES_MAX} bytes in total");
            return Err(io::Error::other(text));
        }
        Ok(bytes)
    };
    match read() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        bytes => bytes.map(Some).map_err(|error| unreadable(path, &error)),
    }
}

fn unreadable(path: &Path, error: &io::Error) -> Error {
    Error(format!("cannot read {}: {error}", path.display()))
}

fn located(path: &Path, (line, text): Problem) -> Error {
    Error(format!("{}, line {line}: {text}", path.display()))
}
