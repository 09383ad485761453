//! Second pass: the new store's log, in the order in which a group would have written it.

use anyhow::{Context as _, ensure};
use bytes::BytesMut;
use raftmq_proto::command::{
    Command, OffsetRow, Op, PutGroup, PutTopic, SaveOffsets, StartQueue, Step, Write,
};
use raftmq_proto::message::record::stamp_queue_offset;
use raftmq_proto::table;
use raftmq_raft::offline::{Ballot, first_membership};
use raftmq_raft::{Peer, now_ms};
use raftmq_store::entry::HEADER;
use raftmq_store::{EntryKind, LogId, NewEntry, NewStore, StoreOptions};

use super::plan::Plan;
use super::tables::Tables;

/// Term of all entries. The log of a newly formed group begins with an entry of term 0. So the
/// first entry of an imported log is another one, and members of both groups refuse each other: if
/// the other members form a group of their own beside the imported one, that is noticed.
const TERM: u64 = 1;
/// Most bytes of records in one entry. A larger record gets an entry of its own.
const ENTRY_BYTES: usize = 1 << 20;
/// Most operations in one entry.
const OPS: usize = 200;
/// Most consumer offsets in one operation.
const ROWS: usize = 1000;
/// Most bytes that a row adds to an entry, the step around it included.
const ROW_BYTES: usize = 64;

pub(super) struct Writer {
    store: NewStore,
    self_id: u64,
    next: u64,
    /// Records of the entry to come.
    records: BytesMut,
    /// Number of these records.
    count: u32,
    /// Rows of the waiting messages among these records.
    rows: Vec<Write>,
    /// Whether the log has the feature level that steps need.
    has_steps: bool,
}

impl Writer {
    /// Begins the store with the members of its group.
    pub(super) fn begin(options: &StoreOptions, peers: &[Peer]) -> anyhow::Result<Writer> {
        let members = first_membership(peers).map_err(anyhow::Error::msg)?;
        let mut writer = Writer {
            store: NewStore::begin(options)?,
            self_id: options.self_id,
            next: 0,
            records: BytesMut::new(),
            count: 0,
            rows: Vec::new(),
            has_steps: false,
        };
        let command_len = u32::try_from(members.len())?;
        writer.entry(
            EntryKind::Membership,
            command_len,
            BytesMut::from(&members[..]),
        )?;
        // A new leader appends a blank entry too. Members take a log of only one entry for that of
        // a group which has just been formed.
        writer.entry(EntryKind::Blank, 0, BytesMut::new())?;
        Ok(writer)
    }

    /// Writes the topics, the groups, and the first offsets of queues that do not begin at 0.
    pub(super) fn tables(&mut self, tables: &Tables, plan: &Plan) -> anyhow::Result<()> {
        let topics = tables.topics.values().map(|topic| {
            let config_json = topic.to_json();
            Op::PutTopic(PutTopic { config_json })
        });
        let groups = tables.groups.values().map(|group| {
            let config_json = group.to_json();
            Op::PutGroup(PutGroup { config_json })
        });
        let starts = plan.queues().filter(|(_, _, queue)| queue.start() > 0);
        let starts = starts.map(|(topic, queue_id, queue)| {
            Op::StartQueue(StartQueue {
                topic: topic.to_owned(),
                queue_id,
                offset: queue.start(),
            })
        });
        self.ops(topics.chain(groups).chain(starts).collect())
    }

    /// Adds a message with its new queue offset and, if it waits, its row. Its physical offset is
    /// written into the record when the entry is appended.
    pub(super) fn record(
        &mut self,
        bytes: &[u8],
        queue_offset: u64,
        row: Option<Write>,
    ) -> anyhow::Result<()> {
        let max = usize::try_from(self.store.log.entry_bytes_max())?;
        let row_bytes = if row.is_some() { ROW_BYTES } else { 0 };
        ensure!(
            HEADER + row_bytes + bytes.len() <= max,
            "a message has {} bytes, but with mappedFileSizeCommitLog = {} a log entry holds at \
             most {}",
            bytes.len(),
            self.store.log.options().segment_bytes,
            max - HEADER - row_bytes
        );
        let filled = self.records.len() + self.rows.len() * ROW_BYTES;
        if !self.records.is_empty()
            && filled + row_bytes + bytes.len() > ENTRY_BYTES.min(max) - HEADER
        {
            self.flush()?;
        }
        self.rows.extend(row.map(|row| Write {
            record: Some(self.count),
            ..row
        }));
        self.count += 1;
        let begin = self.records.len();
        self.records.extend_from_slice(bytes);
        let record = self.records.get_mut(begin..).unwrap_or_default();
        stamp_queue_offset(record, queue_offset);
        Ok(())
    }

    /// Writes the entry that is being filled.
    pub(super) fn flush(&mut self) -> anyhow::Result<()> {
        if self.records.is_empty() {
            return Ok(());
        }
        let records = std::mem::take(&mut self.records);
        let count = std::mem::take(&mut self.count);
        let writes = std::mem::take(&mut self.rows);
        if writes.is_empty() {
            return self.entry(EntryKind::Data, 0, records);
        }
        if !self.has_steps {
            self.has_steps = true;
            let level = table::FEATURE_LEVEL_STEPS.to_be_bytes();
            let level = Write::put(table::GROUP, table::FEATURE_LEVEL, level);
            self.command(vec![step(0, vec![level])], &[])?;
        }
        self.command(vec![step(count, writes)], &records)
    }

    /// Writes the consumers' offsets. Returns their number.
    pub(super) fn progress(&mut self, tables: &Tables, plan: &Plan) -> anyhow::Result<u64> {
        let mut rows = Vec::new();
        for ((topic, group), queues) in &tables.offsets {
            for (queue_id, offset) in queues {
                let queue = plan.topics.get(topic).and_then(|all| all.get(queue_id));
                rows.push(OffsetRow {
                    group: group.clone(),
                    topic: topic.clone(),
                    queue_id: *queue_id,
                    offset: queue.map_or(0, |queue| queue.moved(*offset)),
                    reset: false,
                });
            }
        }
        for rows in rows.chunks(ROWS) {
            let rows = rows.to_vec();
            self.ops(vec![Op::SaveOffsets(SaveOffsets { rows })])?;
        }
        Ok(rows.len() as u64)
    }

    fn ops(&mut self, ops: Vec<Op>) -> anyhow::Result<()> {
        self.flush()?;
        for ops in ops.chunks(OPS) {
            self.command(ops.to_vec(), &[])?;
        }
        Ok(())
    }

    fn command(&mut self, ops: Vec<Op>, records: &[u8]) -> anyhow::Result<()> {
        let time_ms = now_ms();
        let command = Command { time_ms, ops }.encode();
        let command_len = u32::try_from(command.len())?;
        let mut body = BytesMut::from(&command[..]);
        body.extend_from_slice(records);
        self.entry(EntryKind::Data, command_len, body)
    }

    /// Appends and applies one entry; nothing in it may be refused.
    fn entry(&mut self, kind: EntryKind, command_len: u32, body: BytesMut) -> anyhow::Result<()> {
        let entry = NewEntry::Fresh {
            id: LogId::new(TERM, self.next),
            kind,
            command_len,
            body,
        };
        self.store.log.append([entry], Box::new(drop))?;
        let entries = self.store.log.read(self.next, self.next + 1, None)?;
        for applied in self.store.state.apply(&entries)? {
            ensure!(
                applied.refused_ops.is_empty(),
                "entry {}: operations {:?} were rejected",
                applied.id,
                applied.refused_ops
            );
            ensure!(
                applied.refused.is_empty(),
                "entry {}: the messages at {:?} were rejected",
                applied.id,
                applied.refused
            );
        }
        self.next += 1;
        Ok(())
    }

    /// Completes the store, so that a member can be started with it. Returns the last entry and the
    /// position after it.
    pub(super) fn finish(mut self) -> anyhow::Result<(LogId, u64)> {
        self.flush()?;
        let last = self.store.log.last().context("nothing was written")?;
        let end = self.store.log.end_position();
        let ballot = Ballot {
            vote: Some((TERM, self.self_id, true)),
            recovering: false,
        };
        self.store.vote.save(&ballot.encode())?;
        self.store.log.sync()?;
        self.store.committed.save(last)?;
        self.store.finish()?;
        Ok((last, end))
    }
}

fn step(records: u32, writes: Vec<Write>) -> Op {
    Op::Step(Step { records, writes })
}
