//! The manifest of a backup, and files that are written and read with their checksums.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use crc32c::Crc32cReader;
use raftmq_store::LogId;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub(super) const MANIFEST: &str = "manifest.json";
pub(super) const LOG: &str = "log";
pub(super) const STATE: &str = "state";
/// Present in the root directory of a file system.
pub(super) const LOST_AND_FOUND: &str = "lost+found";
pub(super) const FORMAT: u64 = 1;
/// Enough for about two million files.
const MANIFEST_BYTES_MAX: u64 = 256 << 20;
const BUFFER_BYTES: usize = 1 << 20;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Manifest {
    pub(super) format: u64,
    /// Random; distinguishes backups.
    pub(super) id: String,
    pub(super) started_ms: i64,
    pub(super) group: String,
    /// False if no quorum has confirmed that the backup has all acknowledged messages.
    pub(super) confirmed: bool,
    pub(super) segment_bytes: u64,
    /// Position of the first entry.
    pub(super) log_start: u64,
    /// Term and index of the entry before the first one, if the log was trimmed.
    pub(super) trimmed: Option<(u64, u64)>,
    /// Term and index of the last entry.
    pub(super) last: (u64, u64),
    pub(super) state: Vec<FileInfo>,
    /// In the order of the log.
    pub(super) log: Vec<FileInfo>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct FileInfo {
    /// Relative to the backup.
    pub(super) path: PathBuf,
    pub(super) bytes: u64,
    pub(super) crc32c: u32,
}

impl Manifest {
    pub(super) fn read(dir: &Path) -> anyhow::Result<Manifest> {
        let path = dir.join(MANIFEST);
        let shown = path.display();
        let mut bytes = Vec::new();
        let read = File::open(&path)
            .and_then(|file| file.take(MANIFEST_BYTES_MAX).read_to_end(&mut bytes));
        match read {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                bail!("{shown} is missing: the backup is incomplete, or this is not a backup")
            }
            read => read.with_context(|| format!("cannot read {shown}"))?,
        };
        let corrupt = || format!("{shown} is corrupt");
        let value: Value = serde_json::from_slice(&bytes).with_context(corrupt)?;
        let format = &value["format"];
        ensure!(
            *format == FORMAT,
            "{shown} has format {format}, and this version of storetool reads format {FORMAT}"
        );
        let manifest: Manifest = serde_json::from_value(value).with_context(corrupt)?;
        ensure!(manifest.encode()? == bytes, "{}: wrong checksum", corrupt());
        Ok(manifest)
    }

    /// Completes the backup. The files themselves have to be flushed already.
    pub(super) fn write(&self, dir: &Path) -> anyhow::Result<()> {
        for name in [LOG, STATE, "."] {
            sync_dir(&dir.join(name))?;
        }
        let mut file = FileWriter::create(dir, MANIFEST.into())?;
        file.write(&self.encode()?)?;
        file.finish()?;
        sync_dir(dir)?;
        sync_dir(&dir.join(".."))
    }

    /// The only valid encoding: the fields, then the checksum of their compact JSON.
    fn encode(&self) -> anyhow::Result<Vec<u8>> {
        #[derive(Serialize)]
        struct Sealed<'a> {
            #[serde(flatten)]
            manifest: &'a Manifest,
            crc32c: u32,
        }
        let sealed = Sealed {
            manifest: self,
            crc32c: crc32c::crc32c(&serde_json::to_vec(self)?),
        };
        Ok((serde_json::to_string_pretty(&sealed)? + "\n").into_bytes())
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &FileInfo> {
        self.state.iter().chain(&self.log)
    }

    pub(super) fn bytes(&self) -> u64 {
        let sizes = self.files().map(|file| file.bytes);
        sizes.fold(0, u64::saturating_add)
    }

    pub(super) fn last(&self) -> LogId {
        LogId::new(self.last.0, self.last.1)
    }

    /// Describes the files that are missing, extra or of another size. If there are none, no path
    /// of the manifest leads out of `dir`.
    pub(super) fn compare_listing(&self, dir: &Path) -> anyhow::Result<Vec<String>> {
        let mut found = BTreeMap::new();
        for parent in ["", LOG, STATE].map(Path::new) {
            for name in list(&dir.join(parent))? {
                let path = parent.join(name);
                let size = fs::metadata(dir.join(&path)).map(|metadata| metadata.len());
                found.insert(path, size);
            }
        }
        for name in [MANIFEST, LOG, STATE, LOST_AND_FOUND] {
            found.remove(Path::new(name));
        }
        let mut findings = Vec::new();
        let mut report = |path: &Path, what: &str| {
            findings.push(format!("{} {what}", dir.join(path).display()));
        };
        for FileInfo { path, bytes, .. } in self.files() {
            match found.remove(path) {
                None => report(path, "is missing"),
                Some(Err(error)) => report(path, &format!("cannot be read: {error}")),
                Some(Ok(size)) if size == *bytes => {}
                Some(Ok(size)) => report(path, &format!("has {size} bytes instead of {bytes}")),
            }
        }
        for path in found.keys() {
            report(path, "is not part of the backup");
        }
        Ok(findings)
    }

    pub(super) fn summary(&self) -> Value {
        json!({
            "id": self.id,
            "group": self.group,
            "startedMs": self.started_ms,
            "confirmed": self.confirmed,
            "logStart": self.log_start,
            "last": self.last().to_string(),
            "bytes": self.bytes(),
        })
    }
}

impl fmt::Display for Manifest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (id, group, last, bytes) = (&self.id, &self.group, self.last(), self.bytes());
        write!(
            f,
            "backup {id} of {group} up to entry {last}, {bytes} bytes"
        )?;
        if !self.confirmed {
            write!(f, "; taken without a quorum, so messages may be missing")?;
        }
        Ok(())
    }
}

impl FileInfo {
    /// Lets `consume` read the file, then verifies its checksum. A mismatch takes precedence over
    /// an error of `consume`, as it is the likely cause.
    pub(super) fn read<T>(
        &self,
        dir: &Path,
        consume: impl FnOnce(&mut dyn BufRead) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let path = dir.join(&self.path);
        let failed = || format!("cannot read {}", path.display());
        let file = File::open(&path).with_context(failed)?;
        let mut reader = BufReader::with_capacity(BUFFER_BYTES, Crc32cReader::new(file));
        let result = consume(&mut reader);
        io::copy(&mut reader, &mut io::sink()).with_context(failed)?;
        let (found, expected) = (reader.get_ref().crc32c(), self.crc32c);
        ensure!(
            found == expected,
            "{} is corrupt: its checksum is {found:08x} instead of {expected:08x}",
            path.display()
        );
        result.with_context(|| format!("while reading {}", path.display()))
    }
}

/// A new file, and its size and checksum so far.
pub(super) struct FileWriter {
    file: File,
    full_path: PathBuf,
    pub(super) info: FileInfo,
}

impl FileWriter {
    pub(super) fn create(dir: &Path, path: PathBuf) -> anyhow::Result<FileWriter> {
        let full_path = dir.join(&path);
        let file = File::create_new(&full_path)
            .with_context(|| format!("cannot create {}", full_path.display()))?;
        let info = FileInfo {
            path,
            bytes: 0,
            crc32c: 0,
        };
        Ok(FileWriter {
            file,
            full_path,
            info,
        })
    }

    pub(super) fn write(&mut self, data: &[u8]) -> anyhow::Result<()> {
        let written = self.file.write_all(data);
        written.with_context(|| format!("cannot write {}", self.full_path.display()))?;
        self.info.bytes += data.len() as u64;
        self.info.crc32c = crc32c::crc32c_append(self.info.crc32c, data);
        Ok(())
    }

    pub(super) fn finish(self) -> anyhow::Result<FileInfo> {
        let flushed = self.file.sync_all();
        flushed.with_context(|| format!("cannot flush {}", self.full_path.display()))?;
        Ok(self.info)
    }
}

/// The names in a directory; none if it does not exist.
pub(super) fn list(dir: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let names = fs::read_dir(dir)
        .and_then(|entries| entries.map(|entry| Ok(entry?.file_name().into())).collect());
    match names {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        names => names.with_context(|| format!("cannot list {}", dir.display())),
    }
}

/// Makes `dir` an empty directory.
pub(super) fn reset_dir(dir: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    crate::warn(raftmq_broker::options::restrict(dir, |_| true).err());
    for path in list(dir)?.iter().map(|name| dir.join(name)) {
        fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))?;
    }
    Ok(())
}

pub(super) fn sync_dir(dir: &Path) -> anyhow::Result<()> {
    let flushed = File::open(dir).and_then(|dir| dir.sync_all());
    flushed.with_context(|| format!("cannot flush {}", dir.display()))
}
