//! Compares the state with plain lists, and with the state of a member that never stops.
//!
//! Two members get the same entries. One of them only applies them. The other one, at random, also
//! persists, sweeps, removes segments after a trim, is killed or loses power, is closed, or
//! continues from a checkpoint. After all that its state has to be what the lists say, its digest
//! has to equal that of the first member, and a query by key has to find what a plain search finds.

mod model;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use raftmq_proto::body::{SubscriptionGroupConfig, TopicConfig};
use raftmq_proto::command::{
    Command, DeleteGroup, DeleteKv, DeleteTopic, Expire, OffsetRow, Op, PutGroup, PutKv, PutTopic,
    SaveOffsets, StartQueue, Step, TrimLog, Write,
};
use raftmq_proto::message::{sys_flag, tags_code};
use raftmq_proto::table;
use raftmq_store::disk::MemoryDisk;
use raftmq_store::{
    Applied, CommitLog, EntryKind, FlushMode, LogId, LogOptions, NewEntry, State, StateOptions,
    StoredEntry, Unit,
};

use crate::Random;
use model::{GROUPS, KEYS, Model, QUEUES, Sent, TABLE, TAGS, TOPICS};

/// A member's log and state.
struct Member {
    log: CommitLog,
    state: State,
    disk: MemoryDisk,
    dir: PathBuf,
}

struct Case {
    random: Random,
    folder: tempfile::TempDir,
    /// Number of the last folder that was made for a state.
    folders: u32,
    log_options: LogOptions,
    /// The member that never stops. It only applies entries.
    calm: Member,
    /// The member that is tested. Its log has all entries of the calm member's log. Its state may
    /// be behind.
    tried: Option<Member>,
    model: Model,
    now_ms: i64,
    loud: bool,
}

pub(crate) fn run(mut random: Random, loud: bool) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let log_options = LogOptions {
        segment_bytes: [4096, 16384, 65536][random.below(3) as usize],
        flush: FlushMode::Async {
            interval: Duration::from_secs(100_000),
        },
        prepare_ahead: 0,
        ..LogOptions::new("/log")
    };
    let calm = Member::open(
        MemoryDisk::new(),
        folder.path().join("calm"),
        &log_options,
        false,
    );
    let dir = folder.path().join("0");
    let tried = Member::open(MemoryDisk::new(), dir, &log_options, false);
    let mut case = Case {
        random,
        folder,
        folders: 0,
        log_options,
        calm,
        tried: Some(tried),
        model: Model::default(),
        now_ms: 1000,
        loud,
    };
    for _ in 0..10 + case.random.below(50) {
        case.step();
    }
    case.compare();
    case.stop();
    case.compare();
    case.count_rows();
}

impl Member {
    fn open(disk: MemoryDisk, dir: PathBuf, options: &LogOptions, background: bool) -> Member {
        let log = CommitLog::open(Arc::new(disk.clone()), options.clone());
        let log = log.unwrap_or_else(|error| panic!("{error}"));
        let options = StateOptions {
            background,
            persist_interval: Duration::from_millis(1),
            ..StateOptions::default()
        };
        let state = State::open(&dir, log.clone(), options);
        let state = state.unwrap_or_else(|error| panic!("{error}"));
        Member {
            log,
            state,
            disk,
            dir,
        }
    }

    /// Applies the next entries of the log, at most `max`.
    fn apply(&self, max: u64) -> Vec<Applied> {
        let first = self.state.applied().map_or(0, |applied| applied.index + 1);
        let end = self.log.next_index().min(first.saturating_add(max));
        let entries = self
            .log
            .read(first, end, None)
            .expect("a log without damage");
        let applied = self.state.apply(&entries).expect("entries in order");
        assert_eq!(applied.len() as u64, end - first);
        applied
    }
}

impl Case {
    fn tried(&self) -> &Member {
        self.tried.as_ref().expect("it is open between steps")
    }

    fn step(&mut self) {
        let choice = self.random.below(25);
        if self.loud {
            let (log, applied) = (self.calm.log.next_index(), self.tried().state.applied());
            println!("choice {choice}: {log} entries, applied {applied:?}");
        }
        match choice {
            0..5 => {
                let count = self.random.below(25);
                let sent = (0..count).map(|_| self.any_message()).collect::<Vec<_>>();
                self.entry(Vec::new(), &sent);
            }
            5..7 => {
                // Many messages of one queue, to fill its blocks.
                let sent = self.any_message();
                for _ in 0..self.random.below(20) {
                    self.entry(Vec::new(), &vec![sent.clone(); 25]);
                }
            }
            7..11 => {
                let count = 1 + self.random.below(3);
                let ops = (0..count).map(|_| self.any_op()).collect();
                let count = self.random.below(3);
                let sent = (0..count).map(|_| self.any_message()).collect::<Vec<_>>();
                self.entry(ops, &sent);
            }
            11..13 => {
                // Often the start of a segment, sometimes a position behind the end of the log.
                let end = self.calm.log.end_position();
                let at = self.random.below(end + end / 10 + 1);
                let segment = self.log_options.segment_bytes;
                let position = match self.random.below(3) {
                    0 => at,
                    _ => at / segment * segment,
                };
                self.entry(vec![Op::TrimLog(TrimLog { position })], &[]);
            }
            13..16 => {
                let max = self.random.below(20);
                self.tried().apply(max);
            }
            16..18 => self.tried().state.persist().expect("there is room"),
            18 => {
                let queues = 1 + self.random.below(5) as usize;
                self.tried()
                    .state
                    .sweep(queues)
                    .expect("nothing is damaged");
            }
            19 => self.purge(),
            20..22 => self.stop(),
            22 => {
                self.tried().apply(u64::MAX);
                let mut random = self.random.clone();
                self.model
                    .query(&self.tried().state, &mut random, self.now_ms);
            }
            23 => self.membership(),
            _ => self.compare(),
        }
    }

    fn any_message(&mut self) -> Sent {
        let key = self.random.below(2 * KEYS.len() as u64) as usize;
        let sys_flag = match self.random.below(12) {
            0 => sys_flag::TRANSACTION_COMMIT_TYPE,
            1 => sys_flag::TRANSACTION_PREPARED_TYPE,
            2 => sys_flag::TRANSACTION_ROLLBACK_TYPE,
            _ => 0,
        };
        Sent {
            topic: self.random.below(TOPICS.len() as u64) as usize,
            queue_id: self.random.below(QUEUES as u64) as i32,
            is_misplaced: self.random.once_in(15),
            is_damaged: self.random.once_in(30),
            sys_flag,
            key: Some(key).filter(|key| *key < KEYS.len()),
            tag: self.random.below(TAGS.len() as u64) as usize,
        }
    }

    fn any_op(&mut self) -> Op {
        let topic = TOPICS[self.random.below(TOPICS.len() as u64) as usize].to_owned();
        let queue_id = self.random.below(QUEUES as u64) as i32;
        let group = GROUPS[self.random.below(2) as usize].to_owned();
        match self.random.below(22) {
            19.. => {
                let nth = TOPICS
                    .iter()
                    .position(|it| *it == topic)
                    .expect("one of them");
                let min =
                    (self.model.next(nth, queue_id) + 2).saturating_sub(self.random.below(12));
                Op::Expire(Expire {
                    topic,
                    minimums: [(queue_id, min)].into(),
                })
            }
            0..3 => Op::PutTopic(PutTopic {
                config_json: TopicConfig::new(&*topic, QUEUES, 6).to_json(),
            }),
            3 => Op::DeleteTopic(DeleteTopic { topic }),
            4..7 => Op::StartQueue(StartQueue {
                topic,
                queue_id,
                offset: self.random.below(1000),
            }),
            7..10 => {
                let row = OffsetRow {
                    group,
                    topic,
                    queue_id,
                    offset: self.random.below(500) as i64,
                    reset: self.random.once_in(4),
                };
                Op::SaveOffsets(SaveOffsets { rows: vec![row] })
            }
            10 => Op::PutKv(PutKv {
                namespace: "ns".to_owned(),
                key: topic,
                value: vec![queue_id as u8],
            }),
            11 => Op::DeleteKv(DeleteKv {
                namespace: "ns".to_owned(),
                key: topic,
            }),
            12..14 => {
                let mut config = SubscriptionGroupConfig::new(group);
                config.retry_max_times = queue_id;
                Op::PutGroup(PutGroup {
                    config_json: config.to_json(),
                })
            }
            14 => Op::DeleteGroup(DeleteGroup {
                group,
                clean_offset: queue_id > 0,
            }),
            15 => Op::PutTopic(PutTopic {
                config_json: b"{".to_vec(),
            }),
            nth => {
                // A row, put twice as often as deleted.
                let key = table::record_key(topic.as_bytes(), self.random.below(4));
                let write = match nth {
                    16 => Write::delete(TABLE, key),
                    _ => Write::put(TABLE, key, [queue_id as u8]),
                };
                Op::Step(Step {
                    records: 0,
                    writes: vec![write],
                })
            }
        }
    }

    /// Appends an entry with operations and messages, and checks what becomes of it. A trim comes
    /// without messages: whether it is valid depends on the entry's position.
    fn entry(&mut self, ops: Vec<Op>, sent: &[Sent]) {
        self.now_ms += self.random.below(3) as i64;
        let (time_ms, term) = (self.now_ms, self.next_id().term);
        let refused_of = |model: &mut Model, position| -> Vec<usize> {
            let ops = ops.iter().enumerate();
            let refused = ops.filter(|(_, op)| !model.apply(op, position, term, time_ms));
            refused.map(|(nth, _)| nth).collect()
        };
        let mut refused_ops = Vec::new();
        if !sent.is_empty() {
            refused_ops = refused_of(&mut self.model, 0);
        }
        let mut body = match ops.len() {
            0 => BytesMut::new(),
            _ => BytesMut::from(
                &*Command {
                    time_ms,
                    ops: ops.clone(),
                }
                .encode(),
            ),
        };
        let command_len = body.len();
        let mut queued: Vec<(&Sent, Unit)> = Vec::new();
        let mut refused = Vec::new();
        for sent in sent {
            let is_same =
                |other: &&Sent| (other.topic, other.queue_id) == (sent.topic, sent.queue_id);
            let before = queued.iter().map(|(sent, _)| *sent).filter(is_same).count() as u64;
            let next = self.model.next(sent.topic, sent.queue_id) + before;
            let at = (body.len() - command_len) as u64;
            let offset = next + u64::from(sent.is_misplaced);
            let size = model::put(&mut body, sent, offset, time_ms);
            if sent.is_refused() {
                refused.push(at);
            } else if sent.is_queued() {
                let unit = Unit {
                    physical_offset: at,
                    size,
                    tags_code: tags_code(TAGS[sent.tag]),
                    checksum: 0,
                };
                queued.push((sent, unit));
            }
        }
        let (entry, applied) = self.append(EntryKind::Data, command_len, body);
        let records = entry.records_position();
        for (sent, mut unit) in queued {
            unit.physical_offset += records;
            self.model.push(sent, unit, time_ms);
        }
        if sent.is_empty() {
            refused_ops = refused_of(&mut self.model, entry.position);
        }
        let expected = Applied {
            id: entry.id,
            refused: refused.into_iter().map(|at| at + records).collect(),
            refused_ops,
        };
        assert_eq!(applied, [expected]);
    }

    fn membership(&mut self) {
        let body = vec![self.random.below(256) as u8; 9];
        let (entry, _) = self.append(EntryKind::Membership, body.len(), BytesMut::from(&*body));
        self.model.membership = Some((entry.id, body));
    }

    fn next_id(&self) -> LogId {
        let next = self.calm.log.next_index();
        LogId::new(1 + next / 16, next)
    }

    /// Appends an entry to both logs; the calm member applies it.
    fn append(
        &mut self,
        kind: EntryKind,
        command_len: usize,
        body: BytesMut,
    ) -> (StoredEntry, Vec<Applied>) {
        let entry = NewEntry::Fresh {
            id: self.next_id(),
            kind,
            command_len: command_len as u32,
            body,
        };
        let log = &self.calm.log;
        let fine = "a log without faults";
        log.append([entry], Box::new(drop)).expect(fine);
        let last = log.next_index() - 1;
        let entry = log.read(last, last + 1, None).expect(fine).remove(0);
        let raw = entry.raw.clone();
        let tried = &self.tried().log;
        tried
            .append([NewEntry::Stored { raw }], Box::new(drop))
            .expect(fine);
        (entry, self.calm.apply(u64::MAX))
    }

    /// Checks that the database has no consume-queue blocks but those of messages that still exist.
    fn count_rows(&mut self) {
        let Member { state, dir, .. } = self.tried.take().expect("it is open");
        let ok = "nothing is damaged";
        while !state.sweep(usize::MAX).expect(ok) {}
        state.close().expect("there is room");
        drop(state);
        let mut options = rocksdb::Options::default();
        // RocksDB needs a merge operator to read this database. Any will do, as only keys matter.
        options.set_merge_operator_associative("none", |_, _, _| Some(Vec::new()));
        let db = rocksdb::DB::open_for_read_only(&options, dir, false).expect(ok);
        let units = rocksdb::IteratorMode::From(b"q", rocksdb::Direction::Forward);
        let keys = db.iterator(units).map(|row| row.expect(ok).0);
        let found = keys.take_while(|key| key.starts_with(b"q")).count() as u64;
        let (least, most) = self.model.rows_of_units();
        assert!(
            (least..=most).contains(&found),
            "{found} rows of {least} to {most}"
        );
    }

    /// Removes segments below the beginning of the log, as a member does: once the state that
    /// follows from them is persisted. On a full disk the trim itself may not be persisted.
    fn purge(&mut self) {
        let is_full = self.random.once_in(3);
        let Member { log, state, .. } = self.tried();
        if !is_full {
            state.persist().expect("there is room");
        }
        let before = log
            .last_before(state.log_start())
            .expect("nothing is damaged");
        if let Some(before) = before
            && state.persisted() >= Some(before)
        {
            log.purge(before.index).expect("there is room");
            assert!(log.min_position() <= state.log_start());
        }
    }

    /// Ends the tried member in some way, and starts it again.
    fn stop(&mut self) {
        let Member {
            log,
            state,
            disk,
            dir,
        } = self.tried.take().expect("it is open");
        let mut dir = dir;
        let how = self.random.below(4);
        let disk = match how {
            0 => {
                state.close().expect("there is room");
                disk.kill()
            }
            1 => {
                let seed = self.random.below(u64::MAX);
                let mut random = Random(seed);
                disk.crash(move |choices: u64| random.below(choices))
            }
            2 if state.applied().is_some() => {
                self.folders += 1;
                dir = self.folder.path().join(self.folders.to_string());
                let made = state.checkpoint(&dir).expect("there is room");
                assert_eq!(
                    (Some(made.applied), made.log_start),
                    (state.applied(), state.log_start())
                );
                disk.kill()
            }
            _ => disk.kill(),
        };
        if self.loud {
            println!("stop {how}, persisted {:?}", state.persisted());
        }
        drop((log, state));
        let background = self.random.once_in(8);
        let tried = Member::open(disk, dir, &self.log_options, background);
        // Entries that a power cut took are copied from the calm member.
        while let Some(hole) = tried.log.holes().first() {
            let missing = self.calm.log.read(hole.first_index, hole.next_index, None);
            let missing = missing.expect("it is there").into_iter();
            let missing: Vec<_> = missing.map(|entry| entry.raw).collect();
            tried.log.repair(hole, &missing).expect("it fits");
        }
        let (from, end) = (tried.log.next_index(), self.calm.log.next_index());
        let lost = self.calm.log.read(from, end, None).expect("it is there");
        let lost = lost
            .into_iter()
            .map(|entry| NewEntry::Stored { raw: entry.raw });
        let lost: Vec<_> = lost.collect();
        if !lost.is_empty() {
            tried
                .log
                .append(lost, Box::new(drop))
                .expect("a log without faults");
        }
        self.tried = Some(tried);
    }

    fn compare(&mut self) {
        let mut random = self.random.clone();
        self.random.below(2);
        let tried = self.tried();
        tried.apply(u64::MAX);
        self.model.compare(&tried.state, &mut random);
        self.model.query(&tried.state, &mut random, self.now_ms);
        let digests = (self.calm.state.digest_parts(), tried.state.digest_parts());
        assert_eq!(self.calm.state.term_ends(), tried.state.term_ends());
        assert_eq!(
            digests.0.expect("it is calm"),
            digests.1.expect("nothing is damaged")
        );
        tried
            .state
            .scrub(&mut |_| true)
            .expect("nothing is damaged");
    }
}
