//! Writes the log of a backup, one file per segment, and verifies its chain of entries.

use std::path::{Path, PathBuf};

use raftmq_proto::message::record;
use raftmq_store::entry::{self, HEADER, Header};
use raftmq_store::{EntryKind, LogBase, LogId};

use super::create::Failure;
use super::manifest::{FileInfo, FileWriter, LOG, reset_dir};

pub(super) struct LogWriter {
    dir: PathBuf,
    pub(super) base: LogBase,
    segment_bytes: u64,
    last: Option<Header>,
    /// The message records in its entries.
    pub(super) messages: u64,
    finished: Vec<FileInfo>,
    current: Option<FileWriter>,
}

impl LogWriter {
    /// Starts an empty log in the backup `dir`, in place of an earlier one.
    pub(super) fn new(dir: &Path, base: LogBase, segment_bytes: u64) -> anyhow::Result<LogWriter> {
        reset_dir(&dir.join(LOG))?;
        Ok(LogWriter {
            dir: dir.to_owned(),
            base,
            segment_bytes,
            last: None,
            messages: 0,
            finished: Vec::new(),
            current: None,
        })
    }

    /// Position after the last entry.
    pub(super) fn end(&self) -> u64 {
        self.last.map_or(self.base.position, |last| last.end())
    }

    pub(super) fn last(&self) -> Option<LogId> {
        self.last.map(|last| last.id).or(self.base.prev)
    }

    /// Appends whole entries of one segment, or nothing if one of them is invalid.
    pub(super) fn push(&mut self, chunk: &[u8]) -> Result<(), Failure> {
        let (first, last, messages) = self.check(chunk).map_err(Failure::Source)?;
        if first.position.is_multiple_of(self.segment_bytes) {
            self.flush()?;
        }
        let file = match &mut self.current {
            Some(file) => file,
            none => {
                let path = Path::new(LOG).join(format!("{:020}", first.position));
                none.insert(FileWriter::create(&self.dir, path)?)
            }
        };
        file.write(chunk)?;
        self.last = Some(last);
        self.messages += messages;
        Ok(())
    }

    /// Returns the first and the last header, and the number of records.
    fn check(&self, mut chunk: &[u8]) -> Result<(Header, Header, u64), String> {
        let (first, mut messages) = (Header::decode(chunk)?, 0);
        let mut prev_crc = self.last.map_or(self.base.prev_crc, |last| last.crc);
        loop {
            let size = Header::decode(chunk)?.size as usize;
            let (raw, rest) = chunk.split_at(size.min(chunk.len()));
            let header = entry::verify(raw).map_err(|error| error.to_string())?;
            if header.prev_crc != prev_crc {
                return Err(format!("entry {} does not continue the log", header.id));
            }
            if header.kind == EntryKind::Data {
                let records = raw.get(HEADER + header.command_len as usize..);
                messages += record::records(records.unwrap_or_default())
                    .flatten()
                    .count() as u64;
            }
            if rest.is_empty() {
                return Ok((first, header, messages));
            }
            (chunk, prev_crc) = (rest, header.crc);
        }
    }

    /// Closes the current file, and returns all files.
    pub(super) fn flush(&mut self) -> anyhow::Result<&[FileInfo]> {
        if let Some(file) = self.current.take() {
            self.finished.push(file.finish()?);
        }
        Ok(&self.finished)
    }
}
