//! Checks the log, segment by segment and entry by entry.

use std::path::Path;

use raftmq_proto::command::{Command, Op, Step};
use raftmq_proto::message::record::{RecordRef, records};
use raftmq_proto::message::sys_flag;
use raftmq_raft::offline;
use raftmq_store::EntryKind;
use raftmq_store::entry::{HEADER, Header};
use raftmq_store::inspect::{Found, SegmentName, SegmentScan, segments};

use super::{Applied, Stretch, Unread, Verify, file_and_byte};

impl Verify<'_> {
    pub(super) fn log(&mut self) -> anyhow::Result<()> {
        let dir = self.place.commit_log.clone();
        let mut files = segments(&dir)?;
        let base = self.base;
        let below = files.partition_point(|file| file.start < base.position);
        for file in files.drain(..below) {
            let path = file.path.display();
            self.notes
                .push(format!("{path}: is before the start of the log"));
        }
        let Some(first) = files.first() else {
            if self.flushed.is_some() {
                self.finding(&dir, None, "there is no segment file")?;
            }
            return Ok(());
        };
        let size = self.place.segment_bytes(Some(first)).unwrap_or(first.len);
        if let Some(prev) = base.prev {
            self.queues.skip();
            self.last = Some(Header {
                size: 0,
                id: prev,
                position: base.position,
                kind: EntryKind::Blank,
                prev_crc: 0,
                crc: base.prev_crc,
                command_len: 0,
            });
        }
        let mut expected = base.position;
        for file in &files {
            if file.start != expected && file.start.is_multiple_of(size) {
                let missing = dir.join(format!("{expected:020}"));
                let what = format!("file is missing; the next one is {}", file.path.display());
                self.finding(&missing, None, &what)?;
                self.lost();
            } else if file.start != expected {
                let what = format!("file name is not a multiple of the segment size {size}");
                self.finding(&file.path, None, &what)?;
                continue;
            }
            expected = file.start + size;
            self.segment(file, size)?;
        }
        self.end_of_log()
    }

    fn segment(&mut self, file: &SegmentName, size: u64) -> anyhow::Result<()> {
        if file.len > size {
            let what = format!("file has {} bytes, a segment has {size}", file.len);
            self.finding(&file.path, Some(size), &what)?;
        }
        let mut scan = SegmentScan::open(&file.path, file.start, size)?;
        loop {
            match scan.step() {
                Ok(None) => return Ok(()),
                // The rest of this file cannot be read, others may be.
                Err(error) => {
                    self.error(&file.path, error)?;
                    self.lost();
                    return Ok(());
                }
                Ok(Some(Found::Blank { .. })) => {}
                Ok(Some(Found::Unwritten { position })) => {
                    self.unread.get_or_insert_with(|| Unread {
                        path: file.path.clone(),
                        offset: position - file.start,
                        position,
                        what: "zeros where an entry is expected".to_owned(),
                        blank: true,
                    });
                }
                Ok(Some(Found::Damage {
                    position,
                    what,
                    goes_on,
                    header,
                    end,
                })) => {
                    let offset = position - file.start;
                    let what = match header {
                        Some(header) => format!("entry {} is corrupt: {what}", header.id),
                        None => what,
                    };
                    let what = format!("{what} ({} bytes up to {end})", end - position);
                    if goes_on {
                        self.unread_is_damage()?;
                        self.finding(&file.path, Some(offset), &what)?;
                        self.lost();
                    } else {
                        self.unread.get_or_insert_with(|| Unread {
                            path: file.path.clone(),
                            offset,
                            position,
                            what,
                            blank: false,
                        });
                    }
                }
                Ok(Some(Found::Entry { header, raw })) => {
                    self.unread_is_damage()?;
                    let offset = header.position - file.start;
                    self.entry(&file.path, offset, &header)?;
                    let body = raw.get(HEADER..).unwrap_or(&[]);
                    self.content(&file.path, offset, &header, body)?;
                }
            }
        }
    }

    /// To be called when the log goes on behind a place that could not be read: that place is
    /// damage, and not the end of the log.
    fn unread_is_damage(&mut self) -> anyhow::Result<()> {
        if let Some(unread) = self.unread.take() {
            let what = format!("{}, but the log continues after it", unread.what);
            self.finding(&unread.path, Some(unread.offset), &what)?;
            self.lost();
        }
        Ok(())
    }

    /// Entries are missing here, so the next one is not compared with the last one that was read.
    fn lost(&mut self) {
        self.last = None;
        self.queues.skip();
    }

    fn end_of_log(&mut self) -> anyhow::Result<()> {
        let end = self.readable.last().map_or(0, |stretch| stretch.last.end());
        let flushed = self.flushed.unwrap_or(0);
        match self.unread.take() {
            Some(unread) if unread.position < flushed => {
                let what = format!(
                    "{}, but the log was flushed up to position {flushed}",
                    unread.what
                );
                self.finding(&unread.path, Some(unread.offset), &what)
            }
            Some(unread) if !unread.blank => {
                self.notes.push(format!(
                    "{}: {}; nothing follows it, so the next start truncates it",
                    file_and_byte(&unread.path, Some(unread.offset)),
                    unread.what
                ));
                Ok(())
            }
            _ if end < flushed => {
                let what =
                    format!("the log ends at position {end}, it was flushed up to {flushed}");
                self.finding(&self.place.commit_log.clone(), None, &what)
            }
            _ => Ok(()),
        }
    }

    /// Checks that an entry continues the log, and adds it to what is readable.
    fn entry(&mut self, path: &Path, offset: u64, header: &Header) -> anyhow::Result<()> {
        let before = self.readable.last().map(|stretch| stretch.last);
        let wrong = match (self.last, before) {
            (Some(last), _) if header.id.index != last.id.index + 1 => Some(format!(
                "entry {} does not follow {}: the index is not consecutive",
                header.id, last.id
            )),
            (Some(last), _) if header.prev_crc != last.crc => Some(format!(
                "entry {} has previous CRC {:#010x}, but the previous entry has {:#010x}",
                header.id, header.prev_crc, last.crc
            )),
            (_, Some(before)) if header.id.index <= before.id.index => Some(format!(
                "entry {} is out of order after {}",
                header.id, before.id
            )),
            (_, Some(before)) if header.id.term < before.id.term => Some(format!(
                "entry {} has a lower term than {} before it",
                header.id, before.id
            )),
            (None, None) if header.position == 0 && header.id.index != 0 => {
                Some(format!("log starts with entry {}", header.id))
            }
            _ => None,
        };
        if let Some(what) = &wrong {
            self.finding(path, Some(offset), what)?;
            self.lost();
        }
        match self.readable.last_mut() {
            Some(stretch) if self.last.is_some() => stretch.last = *header,
            _ => self.readable.push(Stretch {
                first: *header,
                last: *header,
            }),
        }
        self.last = Some(*header);
        self.entries += 1;
        self.bytes += u64::from(header.size);
        Ok(())
    }

    /// Command, members and records of an entry.
    fn content(
        &mut self,
        path: &Path,
        offset: u64,
        header: &Header,
        body: &[u8],
    ) -> anyhow::Result<()> {
        match header.kind {
            EntryKind::Blank => {}
            EntryKind::Membership => {
                if let Err(what) = offline::members(body) {
                    let what = format!("entry {}: {what}", header.id);
                    self.finding(path, Some(offset), &what)?;
                }
            }
            EntryKind::Data => self.data(path, offset, header, body)?,
        }
        let applied = self.state.as_ref().and_then(|state| state.applied);
        if applied.is_some_and(|applied| applied.index == header.id.index) {
            self.applied = if applied == Some(header.id) {
                Applied::Same
            } else {
                Applied::Other(header.id)
            };
            self.compare_queues()?;
        }
        Ok(())
    }

    fn data(
        &mut self,
        path: &Path,
        offset: u64,
        header: &Header,
        body: &[u8],
    ) -> anyhow::Result<()> {
        let (command, rest) = body.split_at(header.command_len as usize);
        let ops = match Command::decode(command) {
            Ok(command) => command.ops,
            Err(error) => {
                let what = format!("entry {}: {error}", header.id);
                self.finding(path, Some(offset), &what)?;
                Vec::new()
            }
        };
        let mut at = offset + (HEADER + command.len()) as u64;
        let mut messages = Vec::new();
        for record in records(rest) {
            match record {
                Ok(record) => {
                    let position = header.position + (at - offset);
                    self.message(path, at, position, record)?;
                    messages.push(record);
                    at += u64::from(record.total_size());
                }
                Err(error) => {
                    let what = format!("entry {}: {error}", header.id);
                    self.finding(path, Some(at), &what)?;
                    break;
                }
            }
        }
        // As when the entry is applied: the first messages belong to the steps, in order, the rest
        // to none.
        let mut messages = &messages[..];
        for op in &ops {
            if let Op::Step(step) = op {
                let count = messages.len().min(step.records as usize);
                let (own, others) = messages.split_at(count);
                messages = others;
                if !self.step(step, own) {
                    self.refused_steps += 1;
                }
            }
            self.queues.op(op);
        }
        for message in messages.iter().filter(|it| is_queued(it)) {
            let (topic, queue_id, queue_offset) = place(message);
            if !self.queues.record(topic, queue_id, queue_offset) {
                self.refused_messages += 1;
            }
        }
        Ok(())
    }

    /// Checks a message by itself.
    fn message(
        &mut self,
        path: &Path,
        at: u64,
        position: u64,
        record: RecordRef<'_>,
    ) -> anyhow::Result<()> {
        self.records += 1;
        let (topic, queue_id, offset) = place(&record);
        let mut finding = |what: String| {
            let what = format!("message {offset} of {topic}/{queue_id}{what}");
            self.finding(path, Some(at), &what)
        };
        let declared = record.physical_offset();
        if declared != position {
            finding(format!(
                " declares physical offset {declared}, but is at {position}"
            ))?;
        }
        if let Err(error) = record.verify_body_crc() {
            finding(format!(": {error}"))?;
        }
        Ok(())
    }

    /// Whether a step was applied.
    fn step(&mut self, step: &Step, messages: &[RecordRef<'_>]) -> bool {
        let places: Vec<_> = messages.iter().map(place).collect();
        messages.len() == step.records as usize
            && messages.iter().all(is_queued)
            && self.queues.step(&places)
    }
}

fn is_queued(record: &RecordRef<'_>) -> bool {
    sys_flag::is_queued(record.sys_flag())
}

/// Topic, queue and offset.
fn place<'a>(record: &RecordRef<'a>) -> (&'a str, i32, u64) {
    (record.topic(), record.queue_id(), record.queue_offset())
}
