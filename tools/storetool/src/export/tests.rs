//! Exports of small stores. The compat cases `export/…` have RocketMQ serve larger ones.

use std::fs;
use std::path::PathBuf;

use bytes::BytesMut;
use raftmq_broker::options::{group_options, store_options};
use raftmq_broker::timers::due::Due;
use raftmq_pop::rows;
use raftmq_proto::body::{ConsumerOffsetSerializeWrapper, TopicConfig};
use raftmq_proto::command::{
    Command, OffsetRow, Op, PutTopic, SaveOffsets, StartQueue, Step, Write,
};
use raftmq_proto::message::name::{SCHEDULE_TOPIC, TIMER_TOPIC, TRANS_OP_HALF_TOPIC};
use raftmq_proto::message::record::{RecordRef, records};
use raftmq_proto::table;
use raftmq_raft::offline::first_membership;
use raftmq_store::{EntryKind, LogId, NewEntry, Store};
use serde_json::{Value, json};

use super::rocketmq::{Sizes, Writer};
use crate::read_conf;
use crate::tests::{record, tool};

const CONF: &str = "brokerName=g\nenableDLegerCommitLog=true\ndLegerGroup=g\ndLegerSelfId=n0\n\
    dLegerPeers=n0-127.0.0.1:1;n1-127.0.0.1:2;n2-127.0.0.1:3\nmessageDelayLevel=1s 1h\n\
    maxMessageSize=65536\nmappedFileSizeCommitLog=4194304\n";
const PEERS: &str = "--peer n1=1-1,n2=1-0";

/// A stopped member that has applied only its first entry.
struct Member(tempfile::TempDir);

impl Member {
    fn new() -> Member {
        let member = Member(tempfile::tempdir().unwrap());
        let root = member.path("store");
        fs::write(
            member.path("conf"),
            format!("{CONF}storePathRootDir={}", root.display()),
        )
        .unwrap();
        let conf = read_conf(&member.path("conf")).unwrap();
        let members = first_membership(&group_options(&conf.node).peers).unwrap();
        member.entry(EntryKind::Membership, &members, &[]);
        let level = table::FEATURE_LEVEL_NEWEST.to_be_bytes();
        member.step(
            &[],
            vec![Write::put(table::GROUP, table::FEATURE_LEVEL, level)],
        );
        member.topic("T", &[]);
        member
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn open(&self) -> Store {
        let conf = read_conf(&self.path("conf")).unwrap();
        Store::open(store_options(&conf.group, &conf.node)).unwrap()
    }

    fn entry(&self, kind: EntryKind, command: &[u8], records: &[BytesMut]) {
        let store = self.open();
        let entry = NewEntry::Fresh {
            id: LogId::new(1, store.log.next_index()),
            kind,
            command_len: command.len() as u32,
            body: [command, &records.concat()].concat().as_slice().into(),
        };
        store.log.append([entry], Box::new(drop)).unwrap();
        if kind == EntryKind::Membership {
            store
                .state
                .apply(&store.log.read(0, 1, None).unwrap())
                .unwrap();
        }
        store.close().unwrap();
    }

    fn op(&self, op: Op, records: &[BytesMut]) {
        let command = Command {
            time_ms: 1,
            ops: vec![op],
        };
        self.entry(EntryKind::Data, &command.encode(), records);
    }

    fn step(&self, messages: &[BytesMut], writes: Vec<Write>) {
        self.op(
            Op::Step(Step {
                records: messages.len() as u32,
                writes,
            }),
            messages,
        );
    }

    fn topic(&self, name: &str, attributes: &[(&str, &str)]) {
        let mut config = TopicConfig::new(name, 2, 6);
        config
            .attributes
            .extend(attributes.iter().map(|it| (it.0.into(), it.1.into())));
        self.op(
            Op::PutTopic(PutTopic {
                config_json: config.to_json(),
            }),
            &[],
        );
    }

    fn export(&self, options: &str) -> Result<Value, String> {
        let dir = self.0.path().display();
        let (result, text) = tool(&format!(
            "export -c {dir}/conf --to {dir}/out/ --json {options}"
        ));
        assert!(!self.path("out.partial").exists());
        result.map_err(|error| format!("{error:#}"))?;
        Ok(serde_json::from_str(&text).unwrap())
    }

    fn exported<T>(&self, view: impl Fn(RecordRef<'_>) -> T) -> Vec<T> {
        let log = fs::read(self.path("out/commitlog/00000000002147483648")).unwrap();
        records(&log).flatten().map(view).collect()
    }
}

#[test]
fn unapplied_entries_are_exported_and_stay_unapplied() {
    let member = Member::new();
    member.op(
        Op::StartQueue(StartQueue {
            topic: "T".into(),
            queue_id: 1,
            offset: 70,
        }),
        &[],
    );
    let places = [(1, 70), (0, 0), (1, 71)];
    member.step(
        &places.map(|(id, offset)| record("T", id, offset, b"m")),
        vec![],
    );
    member.step(&[record("T", 0, 5, b"rejected")], vec![]);
    member.topic(TRANS_OP_HALF_TOPIC, &[]);
    member.step(&[record(TRANS_OP_HALF_TOPIC, 0, 0, b"0")], vec![]);

    assert_eq!(member.export(PEERS).unwrap()["messages"], 3);
    assert_eq!(
        member.exported(|it| (it.queue_id(), it.queue_offset())),
        places
    );
    assert_eq!(member.open().state.applied(), Some(LogId::new(1, 0)));
    assert!(member.export(PEERS).unwrap_err().contains("exists already"));
}

#[test]
fn a_store_that_may_be_behind_is_rejected() {
    let member = Member::new();
    for (options, reason) in [
        ("", "n1 was not compared"),
        ("--peer n1=1-2 --peer n3=1-2", "n2 was not compared"),
        ("--peer n1=1-3,n2=1-2", "export the store of n1"),
        ("--peer n1=1-2,n2=2-1", "export the store of n2"),
    ] {
        let error = member.export(options).unwrap_err();
        assert!(error.contains(reason), "{error}");
        assert!(!member.path("out").exists());
    }
    let running = member.open();
    assert!(member.export(PEERS).unwrap_err().contains("lock"));
    drop(running);
    let report = member.export("--allow-stale").unwrap();
    assert!(
        report["notCarried"]
            .to_string()
            .contains("n2 was not compared")
    );
}

#[test]
fn omissions_are_named() {
    let member = Member::new();
    member.topic("L", &[("message.type", "LITE"), ("queue.type", "BatchCQ")]);
    let rows = [table::USERS, table::QUOTAS].map(|table| Write::put(table, "k", "secret"));
    member.step(&[], rows.into());
    assert!(member.export(PEERS).unwrap_err().contains("--skip-lite"));
    let report = member
        .export(&format!("{PEERS} --skip-lite"))
        .unwrap()
        .to_string();
    for what in ["lite topics of L", "queue.type on L", "users", "quotas"] {
        assert!(report.contains(what), "{report}");
    }
    assert!(!report.contains("secret"));
    assert!(
        !fs::read_to_string(member.path("out/config/topics.json"))
            .unwrap()
            .contains("BatchCQ")
    );
}

#[test]
fn a_delay_that_does_not_fit_its_level_becomes_a_timer() {
    let member = Member::new();
    let at_ms = raftmq_raft::now_ms() / 1000 * 1000 + 600_500;
    member.step(&[record(SCHEDULE_TOPIC, 1, 0, b"delivered")], vec![]);
    for (id, offset) in [(0, 0), (1, 1), (2, 0)] {
        let row = Due {
            at_ms,
            level: id + 1,
        }
        .row(0, "");
        member.step(&[record(SCHEDULE_TOPIC, id, offset, b"m")], vec![row]);
    }
    assert!(member.export(PEERS).unwrap_err().contains("--with-timers"));
    let report = member.export(&format!("{PEERS} --with-timers")).unwrap();
    assert_eq!(
        report["waiting"],
        json!({"delayed": 1, "timed": 2, "half": 0})
    );
    let found = member.exported(|it| {
        let slot = it
            .property("TIMER_OUT_MS")
            .map(|ms| ms.parse::<i64>().unwrap());
        (it.topic() == TIMER_TOPIC, it.queue_offset(), slot)
    });
    let slot = Some(at_ms - 500);
    assert_eq!(found, [(true, 0, slot), (false, 0, None), (true, 1, slot)]);
    let queue = format!("out/consumequeue/{SCHEDULE_TOPIC}/1/{:020}", 0);
    assert_eq!(
        fs::read(member.path(&queue)).unwrap()[12..20],
        at_ms.to_be_bytes()
    );
}

#[test]
fn a_popping_group_continues_at_its_first_open_message() {
    let member = Member::new();
    member.topic("%RETRY%G", &[]);
    let row = OffsetRow {
        group: "G".into(),
        topic: "T".into(),
        queue_id: 1,
        offset: 4,
        reset: false,
    };
    member.op(Op::SaveOffsets(SaveOffsets { rows: vec![row] }), &[]);
    let key = |id| rows::cursor_key(&rows::prefix("G", "T"), id);
    let cursor = |id| Write::put(table::POP_CURSORS, key(id), 9_u64.to_be_bytes());
    // One run, with the offsets 2 and 3.
    let block = [&[0, 0, 0, 0, 0b1100][..], &[0; 41]].concat();
    let open = Write::put(table::POP_OPEN, [key(0), vec![0; 8]].concat(), block);
    member.step(
        &[],
        vec![cursor(0), cursor(1), cursor(rows::RETRY_QUEUES), open],
    );
    member.export(PEERS).unwrap();
    let file = fs::read(member.path("out/config/consumerOffset.json")).unwrap();
    let offsets = ConsumerOffsetSerializeWrapper::from_json(&file)
        .unwrap()
        .offset_table;
    assert_eq!(
        json!(offsets),
        json!({"T@G": {"0": 2, "1": 4}, "%RETRY%G@G": {"0": 9}})
    );
}

#[test]
fn each_unit_finds_its_record_across_files() {
    let sizes = Sizes {
        segment: 512,
        queue_file: 4 * 20,
        index_slots: 3,
        index_entries: 6,
    };
    for (start, count) in (0..10).flat_map(|start| [0, 1, 4, 11].map(|count| (start, count))) {
        let dir = tempfile::tempdir().unwrap();
        let mut writer = Writer::new(dir.path(), sizes, 5 << 30).unwrap();
        let offsets = start..start + count;
        writer.start_queue("T", 0, &offsets).unwrap();
        let mut append = |topic, offset| {
            let bytes = record(topic, 0, offset, &[7; 60]);
            writer.append(RecordRef::parse(&bytes).unwrap(), None)
        };
        offsets
            .clone()
            .for_each(|offset| append("T", offset).unwrap());
        assert!(append("T", offsets.end + 1).is_err() && append("../T", 0).is_err());
        writer.finish().unwrap();

        let read = |name: &str, size: u64, at: u64| {
            let file = fs::read(dir.path().join(format!("{name}/{:020}", at - at % size))).unwrap();
            assert_eq!(file.len() as u64, size);
            file[(at % size) as usize..].to_vec()
        };
        let unit = |offset| read("consumequeue/T/0", sizes.queue_file, offset * 20);
        for offset in offsets {
            let position = u64::from_be_bytes(*unit(offset).first_chunk().unwrap());
            let bytes = read("commitlog", sizes.segment, position);
            let found = RecordRef::parse(&bytes).unwrap();
            assert_eq!(
                (found.queue_offset(), found.physical_offset()),
                (offset, position)
            );
            assert!(position >= 5 << 30);
        }
        if count == 0 && start > 0 {
            assert_eq!(unit(start - 1)[8..12], i32::MAX.to_be_bytes());
        }
        let index_files = dir
            .path()
            .join("index")
            .read_dir()
            .map_or(0, Iterator::count);
        assert_eq!(index_files as u64, count.div_ceil(5));
    }
}

#[test]
fn old_config_files_get_the_new_store_and_lose_the_seal() {
    let member = Member::new();
    let old = member.path("old.conf");
    let option = format!(
        "{PEERS} --rocketmq-conf {0} --rocketmq-conf {0}",
        old.display()
    );
    fs::write(&old, "brokerName=other").unwrap();
    assert!(member.export(&option).unwrap_err().contains("'other'"));
    let text = "brokerName = g\r\nstorePathCommitLog=/old\r\nenableControllerMode=true\r\n\
                autoCreateSubscriptionGroup=false\r\nlistenPort=7";
    fs::write(&old, text).unwrap();
    let report = member.export(&option).unwrap();
    let log = member.path("out/commitlog");
    for (nth, id, role) in [(0, "0", "SYNC_MASTER"), (1, "1", "SLAVE")] {
        let new = fs::read(report["configFiles"][nth].as_str().unwrap()).unwrap();
        let new = raftmq_link::adoption::settings_of(&new);
        for (key, value) in [
            ("storePathCommitLog", log.to_str().unwrap()),
            ("autoCreateSubscriptionGroup", "true"),
            ("enableControllerMode", "false"),
            ("listenPort", "7"),
            ("brokerId", id),
            ("brokerRole", role),
        ] {
            assert_eq!(new[key], value, "{key}");
        }
    }
}
