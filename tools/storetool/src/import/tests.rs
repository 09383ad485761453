//! Imports of RocketMQ's stores, which are made here byte by byte.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use bytes::BytesMut;
use raftmq_broker::config::checked::{self, Environment};
use raftmq_broker::options::store_options;
use raftmq_proto::message::record::{
    NewRecord, RecordRef, stamp_physical_offset, stamp_queue_offset, stamp_store_timestamp,
};
use raftmq_proto::message::sys_flag::{TRANSACTION_COMMIT_TYPE, TRANSACTION_ROLLBACK_TYPE};
use raftmq_proto::table;
use raftmq_store::{QueueBounds, Store};
use serde_json::Value;
use tempfile::TempDir;

use super::reader::Layout;
use crate::tests::tool;

const SEGMENT: usize = 4096;
/// When all messages were stored.
const STORED_MS: i64 = 1_700_000_000_500;
const CONF: &str = "brokerName=g\nbrokerClusterName=c\nenableDLegerCommitLog=true\n\
    dLegerGroup=g\ndLegerPeers=n0-127.0.0.1:1;n1-127.0.0.1:2;n2-127.0.0.1:3\ndLegerSelfId=n1\n\
    maxMessageSize=65536\nmappedFileSizeCommitLog=4194304\n";

/// A store of RocketMQ in a folder of its own.
struct Java {
    dir: TempDir,
    layout: Layout,
    /// Position and bytes of the segment being filled.
    start: usize,
    segment: Vec<u8>,
    index: u64,
    term: u64,
}

impl Java {
    fn new(layout: Layout) -> Java {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("java/config")).unwrap();
        Java {
            dir,
            layout,
            start: 0,
            segment: Vec::new(),
            index: 0,
            term: 1,
        }
    }

    fn root(&self) -> PathBuf {
        self.dir.path().join("java")
    }

    fn log(&self) -> PathBuf {
        self.root().join(match self.layout {
            Layout::Plain => "commitlog",
            Layout::DLedger => "dledger-n0/data",
        })
    }

    fn table(&self, name: &str, text: &str) {
        std::fs::write(self.root().join("config").join(name), text).unwrap();
    }

    fn topics(&self, names: &[&str]) {
        let mut text = String::from("{\"topicConfigTable\":{");
        for (nth, name) in names.iter().enumerate() {
            let comma = if nth > 0 { "," } else { "" };
            write!(
                text,
                "{comma}\"{name}\":{{\"topicName\":\"{name}\",\"readQueueNums\":4,\"writeQueueNums\":4,\"perm\":6}}"
            )
            .unwrap();
        }
        text.push_str("}}");
        self.table("topics.json", &text);
    }

    fn flagged(&mut self, topic: &str, queue_id: i32, offset: u64, body: &str, sys_flag: i32) {
        self.special(topic, queue_id, offset, body, sys_flag, "");
    }

    /// `properties` as `NAME=value;`.
    fn special(
        &mut self,
        topic: &str,
        queue_id: i32,
        offset: u64,
        body: &str,
        sys_flag: i32,
        properties: &str,
    ) {
        let tag = if properties.contains("TAGS=") {
            ""
        } else {
            "TAGS=tag;"
        };
        let properties = format!("KEYS=key;{tag}{properties}");
        let properties = properties.replace('=', "\u{1}").replace(';', "\u{2}");
        let host = "10.0.0.1:10911".parse().unwrap();
        let mut record = BytesMut::new();
        NewRecord {
            queue_id,
            flag: 5,
            sys_flag,
            properties: &properties,
            ..NewRecord::new(host, topic, body.as_bytes())
        }
        .encode(&mut record)
        .unwrap();
        let header = if self.layout == Layout::Plain { 0 } else { 48 };
        if self.segment.len() + header + record.len() + 8 > SEGMENT {
            let left = ((SEGMENT - self.segment.len()) as u32).to_be_bytes();
            match self.layout {
                Layout::Plain => {
                    self.segment.extend(left);
                    self.segment.extend(0xCBD4_3194u32.to_be_bytes());
                }
                Layout::DLedger => {
                    self.segment.extend([0xFF; 4]);
                    self.segment.extend(left);
                }
            }
            self.save();
            self.start += SEGMENT;
            self.segment.clear();
        }
        let position = (self.start + self.segment.len()) as u64;
        stamp_queue_offset(&mut record, offset);
        stamp_store_timestamp(&mut record, STORED_MS);
        stamp_physical_offset(&mut record, position + header as u64);
        if self.layout == Layout::DLedger {
            self.header(1, record.len());
        }
        self.segment.extend(&record);
    }

    fn header(&mut self, magic: u32, body: usize) {
        let position = (self.start + self.segment.len()) as u64;
        self.segment.extend(magic.to_be_bytes());
        self.segment.extend((48 + body as u32).to_be_bytes());
        self.segment.extend(self.index.to_be_bytes());
        self.segment.extend(self.term.to_be_bytes());
        self.segment.extend(position.to_be_bytes());
        self.segment.extend([0; 12]);
        self.segment.extend((body as u32).to_be_bytes());
        self.index += 1;
    }

    fn put(&mut self, topic: &str, queue_id: i32, offset: u64) {
        let body = format!("{topic}/{queue_id}/{offset} at {}", self.index);
        self.flagged(topic, queue_id, offset, &body, 0);
    }

    /// Writes the segment, whole as Java does.
    fn save(&self) {
        std::fs::create_dir_all(self.log()).unwrap();
        let mut bytes = self.segment.clone();
        bytes.resize(SEGMENT, 0);
        let name = format!("{:020}", self.start);
        std::fs::write(self.log().join(name), bytes).unwrap();
    }

    fn target(&self) -> PathBuf {
        self.dir.path().join("new")
    }

    fn import(&self, options: &str) -> anyhow::Result<Value> {
        let conf = self.dir.path().join("conf");
        let text = format!("{CONF}storePathRootDir={}\n", self.target().display());
        std::fs::write(&conf, text).unwrap();
        let (result, text) = tool(&format!(
            "import --from {} -c {} --json {options}",
            self.root().display(),
            conf.display()
        ));
        result?;
        Ok(serde_json::from_str(&text)?)
    }

    /// Opens the new store as a member would.
    fn open(&self) -> Store {
        let text = format!("{CONF}storePathRootDir={}\n", self.target().display());
        let conf = checked::read(text.as_bytes(), &[], &Environment::default()).unwrap();
        Store::open(store_options(&conf.group, &conf.node)).unwrap()
    }
}

/// Bodies of a queue, from its first offset on.
fn bodies(store: &Store, topic: &str, queue_id: i32) -> Vec<String> {
    let bounds = store.state.queue_bounds(topic, queue_id);
    let units = store
        .state
        .units(topic, queue_id, bounds.min, 1000)
        .unwrap();
    let read = units.iter().enumerate().map(|(nth, unit)| {
        let bytes = store.state.record(unit).unwrap();
        let record = RecordRef::parse(&bytes).unwrap();
        assert_eq!(record.queue_offset(), bounds.min + nth as u64);
        assert_eq!(record.physical_offset(), unit.physical_offset);
        assert_eq!(record.store_host(), "10.0.0.1:10911".parse().unwrap());
        assert_eq!(record.property("KEYS"), Some("key"));
        record.verify_body_crc().unwrap();
        String::from_utf8(record.body().to_vec()).unwrap()
    });
    read.collect()
}

fn sound(java: &Java) {
    let (result, text) = tool(&format!("verify {}", java.target().display()));
    assert!(result.unwrap(), "{text}");
}

fn error(java: &Java, options: &str) -> String {
    format!("{:#}", java.import(options).unwrap_err())
}

/// Messages, settings and progress of either layout are there afterwards, and the store is sound.
#[test]
fn both_layouts() {
    for layout in [Layout::Plain, Layout::DLedger] {
        let mut java = Java::new(layout);
        java.topics(&["T", "%RETRY%G", "SCHEDULE_TOPIC_XXXX"]);
        java.table(
            "subscriptionGroup.json",
            r#"{"subscriptionGroupTable":{"G":{"groupName":"G","retryMaxTimes":3}}}"#,
        );
        java.table(
            "consumerOffset.json",
            r#"{"offsetTable":{"T@G":{0:7,1:20},"gone@G":{0:1}}}"#,
        );
        java.table("delayOffset.json", r#"{"offsetTable":{3:1}}"#);
        for n in 0..100u64 {
            java.put("T", (n % 2) as i32, n / 2);
        }
        java.put("%RETRY%G", 0, 0);
        java.put("SCHEDULE_TOPIC_XXXX", 2, 0);
        java.put("SCHEDULE_TOPIC_XXXX", 2, 1);
        java.flagged("T", 0, 0, "rolled back", TRANSACTION_ROLLBACK_TYPE);
        java.save();
        let planned = java.import("--dry-run").unwrap();
        assert!(!java.target().exists());
        let report = java.import("").unwrap();
        assert_eq!(planned["messages"], report["messages"]);
        assert_eq!(report["messages"], 103);
        assert_eq!(
            report["leftOut"]["half messages and rollbacks, in no queue"],
            1
        );
        assert_eq!(planned["waiting"], report["waiting"]);
        assert_eq!(report["waiting"]["delayed"], 1);
        if layout == Layout::DLedger {
            assert_eq!(report["lastDLedgerEntry"]["index"], 103);
        }
        sound(&java);

        let store = java.open();
        let expected: Vec<String> = (0..50).map(|n| format!("T/1/{n} at ")).collect();
        let found = bodies(&store, "T", 1);
        assert_eq!(found.len(), 50);
        assert!(found.iter().zip(&expected).all(|(a, b)| a.starts_with(b)));
        let state = &store.state;
        assert_eq!(state.consumer_offset("G", "T", 0), Some(7));
        assert_eq!(state.consumer_offset("G", "T", 1), Some(20));
        assert_eq!(state.consumer_offset("G", "gone", 0), None);
        assert_eq!(state.group("G").unwrap().retry_max_times, 3);
        assert_eq!(state.topic("T").unwrap().read_queue_nums, 4);
        assert_eq!(bodies(&store, "SCHEDULE_TOPIC_XXXX", 2).len(), 2);
        assert_eq!(state.feature_level(), 2);
        let (_, members) = state.membership().unwrap();
        assert_eq!(raftmq_raft::offline::members(&members).unwrap().len(), 3);
        assert_eq!(store.log.last(), state.applied());
        assert_eq!(store.committed.load().unwrap(), state.applied());
        drop(store);
        assert!(error(&java, "").contains("needs an empty directory"));
    }
}

/// Rows of a table: when each is due (0 if the table has no times), and the body of the record that
/// it names.
fn rows(store: &Store, number: u16) -> Vec<(i64, String)> {
    let rows = store.state.rows(number, &[], 100).unwrap();
    let row = |(key, _): &(Vec<u8>, Vec<u8>)| {
        let due_ms = key.first_chunk().filter(|_| key.len() == 16);
        let bytes = store.state.record_at(table::record_of(key).unwrap());
        let bytes = bytes.unwrap();
        let record = RecordRef::parse(&bytes).unwrap();
        let body = String::from_utf8(record.body().to_vec()).unwrap();
        (due_ms.map_or(0, |at| i64::from_be_bytes(*at)), body)
    };
    rows.iter().map(row).collect()
}

/// Messages that were not delivered wait in the new store too, in the order of the log with all
/// other messages.
#[test]
fn what_waits_goes_on_waiting() {
    for layout in [Layout::Plain, Layout::DLedger] {
        let mut java = Java::new(layout);
        java.topics(&[
            "T",
            "%RETRY%G",
            "SCHEDULE_TOPIC_XXXX",
            "rmq_sys_wheel_timer",
        ]);
        java.table("delayOffset.json", r#"{"offsetTable":{1:2,3:0}}"#);
        let delay = "SCHEDULE_TOPIC_XXXX";
        for offset in 0..4 {
            java.special(
                delay,
                0,
                offset,
                &format!("one {offset}"),
                0,
                "REAL_TOPIC=T;REAL_QID=1;",
            );
            java.put("T", 0, offset);
        }
        let retry = "REAL_TOPIC=%RETRY%G;REAL_QID=0;";
        java.special(delay, 2, 0, "retry", 0, retry);
        java.special(delay, 30, 0, "no such level", 0, retry);

        let mut timers = 0;
        let mut timer = |java: &mut Java, body: &str, out_ms: i64, more: &str| {
            let more = format!("REAL_TOPIC=T;REAL_QID=2;TIMER_OUT_MS={out_ms};{more}");
            java.special("rmq_sys_wheel_timer", 0, timers, body, 0, &more);
            timers += 1;
        };
        let (soon, later) = (STORED_MS + 1500, STORED_MS + 5 * 86_400_000);
        timer(
            &mut java,
            "delivered",
            soon,
            "UNIQ_KEY=a;TIMER_DELAY_SEC=2;",
        );
        timer(
            &mut java,
            "in seconds",
            soon,
            "UNIQ_KEY=b;TIMER_DELAY_SEC=2;",
        );
        let at = format!("UNIQ_KEY=c;TIMER_DELIVER_MS={};", soon + 7);
        timer(&mut java, "at", soon, &at);
        timer(&mut java, "recalled", soon, "UNIQ_KEY=d;TIMER_DELAY_SEC=2;");
        timer(&mut java, "0", soon, "UNIQ_KEY=d;TIMER_DEL_UNIQKEY=T+d;");
        timer(
            &mut java,
            "recalled by an older release",
            soon,
            "UNIQ_KEY=e;",
        );
        timer(&mut java, "0", soon, "UNIQ_KEY=e;TIMER_DEL_UNIQKEY=e;");
        timer(
            &mut java,
            "far",
            later,
            "UNIQ_KEY=f;TIMER_DELAY_SEC=432000;",
        );
        timer(&mut java, "far, recalled", later, "UNIQ_KEY=g;");
        timer(&mut java, "0", later, "UNIQ_KEY=g;TIMER_DEL_UNIQKEY=T+g;");
        timer(
            &mut java,
            "far",
            later,
            "UNIQ_KEY=f;TIMER_DELAY_SEC=432000;TIMER_ROLL_TIMES=1;",
        );
        timer(
            &mut java,
            "far, recalled",
            later,
            "UNIQ_KEY=g;TIMER_ROLL_TIMES=1;",
        );
        timer(
            &mut java,
            "far, its first copy is gone",
            later + 1,
            "UNIQ_KEY=h;TIMER_ROLL_TIMES=2;",
        );
        timer(&mut java, "without a key", later + 2, "");
        let came = format!("UNIQ_KEY=a;TIMER_DELAY_SEC=2;TIMER_OUT_MS={soon};TIMER_DEQUEUE_MS=1;");
        java.special("T", 2, 0, "delivered", 0, &came);
        java.save();

        let planned = java.import("--dry-run").unwrap();
        let report = java.import("").unwrap();
        assert_eq!(planned["waiting"], report["waiting"]);
        assert_eq!(report["waiting"]["delayed"], 4, "{report}");
        assert_eq!(report["waiting"]["timed"], 5, "{report}");
        sound(&java);
        let (result, text) = tool(&format!("marks {} --json", java.target().display()));
        assert!(result.unwrap());
        let marks: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(marks["rows"], serde_json::json!({"group": 1, "timers": 9}));
        let store = java.open();
        assert_eq!(store.state.feature_level(), 2);
        assert_eq!(bodies(&store, "T", 0).len(), 4);
        let wanted = [
            (STORED_MS + 1000, "one 2"),
            (STORED_MS + 1000, "one 3"),
            (soon + 7, "at"),
            // Two seconds after it was stored.
            (soon + 500, "in seconds"),
            (STORED_MS + 10_000, "retry"),
            // The highest level there is.
            (STORED_MS + 7_200_000, "no such level"),
            (later, "far"),
            (later + 1001, "far, its first copy is gone"),
            (later + 1002, "without a key"),
        ];
        let wanted = wanted.map(|(due_ms, body)| (due_ms, body.to_owned()));
        assert_eq!(rows(&store, table::TIMERS), wanted);
    }
}

/// Transactions that have not ended stay open, each with one row, however many copies RocketMQ has
/// stored.
#[test]
fn groups_continue_at_their_first_unacknowledged_pop() {
    const REVIVE: &str = "rmq_sys_REVIVE_LOG_c";
    let mut java = Java::new(Layout::Plain);
    java.topics(&["T", REVIVE, "rmq_sys_wheel_timer"]);
    let offsets = r#"{"offsetTable":{"T@open":{0:9},"T@acked":{0:9},"T@revived":{0:9},
        "rmq_sys_REVIVE_LOG_c@CID_RMQ_SYS_REVIVE_GROUP":{0:1}}}"#;
    java.table("consumerOffset.json", offsets);
    for offset in 0..10 {
        java.put("T", 0, offset);
    }
    let entry = |group, more| format!(r#"{{"t":"T","c":"{group}","q":0,"so":2,"pt":5,{more}}}"#);
    let checkpoint = r#""n":3,"bm":1,"d":[0,2,5]"#;
    let timers = [
        ("ck", entry("open", checkpoint)),
        ("ck", entry("acked", checkpoint)),
        ("ck", entry("revived", checkpoint)),
        ("ack", entry("open", r#""ao":4"#)),
        ("bAck", entry("acked", r#""aol":[4,7]"#)),
    ];
    for (offset, (tag, body)) in (0..).zip(&timers) {
        let more = format!("TAGS={tag};REAL_TOPIC={REVIVE};REAL_QID=0;TIMER_OUT_MS=1;");
        java.special("rmq_sys_wheel_timer", 0, offset, body, 0, &more);
    }
    for (offset, nth) in [(0, 1), (1, 2), (2, 0)] {
        java.special(REVIVE, 0, offset, &timers[nth].1, 0, "TAGS=ck;");
    }
    java.save();
    let database = java.root().join("kvStore");
    std::fs::create_dir(&database).unwrap();
    assert!(error(&java, "").contains("exportPopRecord"));
    std::fs::remove_dir(&database).unwrap();
    java.import("").unwrap();
    let state = java.open().state;
    let offsets = ["open", "acked", "revived"].map(|group| state.consumer_offset(group, "T", 0));
    assert_eq!(offsets, [Some(7), Some(9), Some(9)]);
}

#[test]
fn open_transactions_stay_open() {
    let (half, op) = ("RMQ_SYS_TRANS_HALF_TOPIC", "RMQ_SYS_TRANS_OP_HALF_TOPIC");
    let mut java = Java::new(Layout::Plain);
    java.topics(&["T", half, op]);
    java.table(
        "consumerOffset.json",
        r#"{"offsetTable":{"RMQ_SYS_TRANS_HALF_TOPIC@CID_RMQ_SYS_TRANS":{0:2}}}"#,
    );
    let mut halves = 0;
    let mut begin = |java: &mut Java, key: &str, more: &str| {
        let more = format!("UNIQ_KEY={key};REAL_TOPIC=T;REAL_QID=0;{more}");
        java.special(half, 0, halves, key, 0, &more);
        halves += 1;
    };
    let ended = |java: &mut Java, offset: u64, halves: &str| {
        java.special(op, 0, offset, halves, 0, "TAGS=d;");
    };
    begin(&mut java, "given up", "");
    begin(&mut java, "asked", "");
    begin(&mut java, "ended", "");
    begin(&mut java, "open", "");
    begin(&mut java, "asked", "TRANSACTION_CHECK_TIMES=1;");
    begin(&mut java, "asked, then ended by the first answer", "");
    begin(
        &mut java,
        "asked, then ended by the first answer",
        "TRANSACTION_CHECK_TIMES=1;",
    );
    begin(&mut java, "committed just before the stop", "");
    begin(&mut java, "ended, too", "");
    begin(&mut java, "asked", "TRANSACTION_CHECK_TIMES=2;");
    ended(&mut java, 0, "2");
    ended(&mut java, 1, "5,8,");
    ended(&mut java, 2, "77,x,");
    java.special(op, 0, 3, "3", 0, "");
    let key = "UNIQ_KEY=committed just before the stop;";
    java.special(
        "T",
        0,
        0,
        "committed just before the stop",
        TRANSACTION_COMMIT_TYPE,
        key,
    );
    java.save();
    let planned = java.import("--dry-run").unwrap();
    assert_eq!(planned["waiting"]["half"], 2, "{planned}");
    java.import("").unwrap();
    sound(&java);
    let store = java.open();
    let open = [(0, "open".to_owned()), (0, "asked".to_owned())];
    assert_eq!(rows(&store, table::TRANSACTIONS), open);
    let values = store.state.rows(table::TRANSACTIONS, &[], 9).unwrap();
    let checks: Vec<_> = values.iter().map(|(_, value)| value.clone()).collect();
    assert_eq!(checks, [0u32, 2].map(u32::to_be_bytes));
}

/// A log whose beginning was removed: queues begin where its first messages are.
#[test]
fn a_log_without_its_beginning() {
    let mut java = Java::new(Layout::Plain);
    java.topics(&["T"]);
    java.start = 7 * SEGMENT;
    for n in 40..90 {
        java.put("T", 2, n);
    }
    java.save();
    java.import("").unwrap();
    sound(&java);
    let store = java.open();
    let bounds = QueueBounds { min: 40, max: 90 };
    assert_eq!(store.state.queue_bounds("T", 2), bounds);
    // Nothing waits, so members of the version before can still take part.
    assert_eq!(store.state.feature_level(), 1);
    assert!(bodies(&store, "T", 2)[0].starts_with("T/2/40 at"));
}

/// No message is lost at a gap, and consumers go on with the same message.
#[test]
fn gaps_and_repeats() {
    let mut java = Java::new(Layout::DLedger);
    java.topics(&["T"]);
    for offset in [0, 1, 2, 5, 6] {
        java.put("T", 0, offset);
    }
    for offset in [0, 1, 1, 2] {
        java.put("T", 1, offset);
    }
    java.save();
    java.table(
        "consumerOffset.json",
        r#"{"offsetTable":{"T@early":{0:1,1:1},"T@late":{0:6,1:3}}}"#,
    );
    let report = java.import("").unwrap();
    assert_eq!(report["messages"], 9);
    assert!(
        report["notes"].to_string().contains("T/0 has gaps"),
        "{report}"
    );
    sound(&java);
    let store = java.open();
    let of = |queue_id| store.state.queue_bounds("T", queue_id);
    assert_eq!(of(0), QueueBounds { min: 2, max: 7 });
    assert_eq!(of(1), QueueBounds { min: 0, max: 4 });
    let offset = |group, queue_id| store.state.consumer_offset(group, "T", queue_id).unwrap();
    assert_eq!((offset("early", 0), offset("early", 1)), (3, 1));
    assert_eq!((offset("late", 0), offset("late", 1)), (6, 4));
    assert!(bodies(&store, "T", 0)[1].starts_with("T/0/1 at"));
}

/// A group that is beyond its queue's end would skip the messages that are sent before it returns.
#[test]
fn a_queue_without_messages_keeps_its_end_and_no_group_is_beyond_an_end() {
    let mut java = Java::new(Layout::Plain);
    java.topics(&["T"]);
    java.put("T", 0, 0);
    java.save();
    // Queue 0 has lost messages in a crash, those of queue 1 have expired, and `cleanExpiredCQ`
    // has removed the files of queue 2.
    let entry = [[0; 8].as_slice(), &90_u32.to_be_bytes(), &[0; 8]].concat();
    for (queue_id, first, used) in [(0, 0, 3), (1, 0, 4), (1, 4, 3)] {
        let queue = java.root().join(format!("consumequeue/T/{queue_id}"));
        std::fs::create_dir_all(&queue).unwrap();
        let mut entries = entry.repeat(used);
        entries.resize(80, 0);
        std::fs::write(queue.join(format!("{:020}", first * 20)), entries).unwrap();
    }
    let offsets = r#"{"offsetTable":{"T@G":{0:3,1:7,2:5},"T@behind":{1:6}}}"#;
    java.table("consumerOffset.json", offsets);
    assert_eq!(java.import("").unwrap()["messages"], 1);
    sound(&java);
    let state = java.open().state;
    let bounds = [0, 1, 2].map(|id| state.queue_bounds("T", id));
    assert_eq!(bounds.map(|it| it.min..it.max), [0..1, 7..7, 0..0]);
    let offsets = [0, 1, 2].map(|id| state.consumer_offset("G", "T", id));
    assert_eq!(offsets, [Some(1), Some(7), Some(0)]);
    assert_eq!(state.consumer_offset("behind", "T", 1), Some(6));
}

#[test]
fn consume_queues_that_cannot_be_listed_do_not_count_as_empty() {
    let mut java = Java::new(Layout::Plain);
    java.topics(&["T"]);
    java.put("T", 0, 0);
    java.save();
    std::fs::create_dir(java.root().join("consumequeue")).unwrap();
    std::fs::write(java.root().join("consumequeue/T"), "").unwrap();
    assert!(error(&java, "").contains("cannot read the consume queues in"));
}

/// Deleted topics stay deleted. Topics that are missing in the table, but have a consume queue, are
/// kept.
#[test]
fn topics_that_are_not_in_the_table() {
    let mut java = Java::new(Layout::Plain);
    java.topics(&["T"]);
    for offset in [0, 1, 2, 0, 1] {
        java.put("T", 0, offset);
    }
    java.put("gone", 0, 0);
    java.put("kept", 5, 0);
    java.save();
    for topic in ["T", "kept"] {
        std::fs::create_dir_all(java.root().join("consumequeue").join(topic)).unwrap();
    }
    let report = java.import("").unwrap();
    assert_eq!(report["messages"], 3, "{report}");
    assert_eq!(report["leftOut"]["of topics that were deleted"], 1);
    let anew = "of topics that were deleted and made anew";
    assert_eq!(report["leftOut"][anew], 3);
    sound(&java);
    let store = java.open();
    assert_eq!(store.state.topic("kept").unwrap().read_queue_nums, 6);
    assert!(store.state.topic("gone").is_none());
    let found = bodies(&store, "T", 0);
    assert!(found[0].starts_with("T/0/0 at") && found.len() == 2);
}

/// Entries that DLedger does not know to be committed are imported unless `--committed-only` is
/// given, entries without a message are passed over, and a torn end is no damage.
#[test]
fn the_end_of_a_ledger() {
    let mut java = Java::new(Layout::DLedger);
    java.topics(&["T"]);
    for offset in 0..5 {
        java.put("T", 0, offset);
    }
    java.header(2, 0);
    java.term = 2;
    for offset in 5..8 {
        java.put("T", 0, offset);
    }
    java.header(1, 300);
    java.segment.extend([3; 100]);
    java.save();
    let ledger = java.root().join("dledger-n0");
    std::fs::write(ledger.join("checkpoint"), "endIndex=8\ncommittedIndex=6\n").unwrap();
    let report = java.import("--dry-run --committed-only").unwrap();
    assert_eq!(report["messages"], 6);
    assert_eq!(report["leftOut"]["not known to be committed"], 2);
    let report = java.import("").unwrap();
    assert_eq!(report["messages"], 8);
    assert_eq!(report["committedIndex"], 6);
    assert_eq!(report["lastDLedgerEntry"]["term"], 2);
    assert!(
        report["notes"].to_string().contains("end of the log"),
        "{report}"
    );
    sound(&java);
}

/// A new leader has its followers cut off what only the old one had. DLedger leaves these entries in the file, where new ones are written over
/// the first of them.
#[test]
fn what_a_new_leader_cut_off() {
    for body in ["T/0/3 at 3", "longer than the one that stood here before"] {
        let mut java = Java::new(Layout::DLedger);
        java.topics(&["T"]);
        for offset in 0..7 {
            java.put("T", 0, offset);
        }
        let old = java.segment.clone();
        java.segment.truncate(old.len() / 7 * 3);
        (java.index, java.term) = (3, 2);
        java.flagged("T", 0, 3, body, 0);
        java.segment.extend(&old[java.segment.len()..]);
        java.save();
        let report = java.import("").unwrap();
        assert_eq!(report["messages"], 4, "{report}");
        assert_eq!(report["lastDLedgerEntry"]["index"], 3, "{report}");
        assert!(report["notes"].to_string().contains("end of the log"));
        sound(&java);
        assert_eq!(bodies(&java.open(), "T", 0)[3], body);
    }
}

/// Without the committed index, `--committed-only` would import everything. The index stands below the store folder wherever the log is, and
/// newer releases do not save it.
#[test]
fn committed_only_needs_the_committed_index() {
    let mut java = Java::new(Layout::DLedger);
    java.topics(&["T"]);
    for offset in 0..8 {
        java.put("T", 0, offset);
    }
    java.save();
    let refused = error(&java, "--committed-only");
    assert!(refused.contains("--committed-only"), "{refused}");
    assert_eq!(java.import("--dry-run").unwrap()["messages"], 8);
    let log = java.dir.path().join("disk2");
    std::fs::rename(java.log(), &log).unwrap();
    let checkpoint = java.root().join("dledger-n0/checkpoint");
    std::fs::write(checkpoint, "endIndex=7\ncommittedIndex=5\n").unwrap();
    let options = format!("--committed-only --from-commitlog {}", log.display());
    assert_eq!(java.import(&options).unwrap()["messages"], 6);
}

/// RocketMQ stores what clients without a group's name send. That must not end an import when all messages are there.
#[test]
fn settings_without_a_name_are_left_out() {
    let mut java = Java::new(Layout::Plain);
    java.topics(&["T", ""]);
    java.put("T", 0, 0);
    java.save();
    let groups = r#"{"subscriptionGroupTable":{"":{"groupName":""},"G":{"groupName":"G"}}}"#;
    java.table("subscriptionGroup.json", groups);
    let offsets = r#"{"offsetTable":{"T@":{0:1},"@G":{0:1},"T@G":{0:1}}}"#;
    java.table("consumerOffset.json", offsets);
    let report = java.import("").unwrap();
    let counts = ["topics", "groups", "consumerOffsets"].map(|name| report[name].as_u64());
    assert_eq!(counts, [Some(1); 3], "{report}");
    sound(&java);
    assert_eq!(java.open().state.consumer_offset("G", "T", 0), Some(1));
}

/// Damage is refused with its place, and passed over on request.
#[test]
fn damage() {
    for layout in [Layout::Plain, Layout::DLedger] {
        let mut java = Java::new(layout);
        java.topics(&["T"]);
        for offset in 0..60 {
            java.put("T", 0, offset);
        }
        java.save();
        let path = java.log().join(format!("{:020}", 0));
        let mut bytes = std::fs::read(&path).unwrap();
        for body in [b"T/0/10 at", b"T/0/20 at"] {
            let mut windows = bytes.windows(body.len());
            let at = windows.position(|bytes| bytes == body).unwrap();
            bytes[at] ^= 1;
        }
        std::fs::write(&path, &bytes).unwrap();
        let text = error(&java, "");
        assert!(
            text.contains("2 corrupt ranges") && text.contains("at byte"),
            "{text}"
        );
        assert!(!java.target().exists());
        let report = java.import("--skip-damaged").unwrap();
        assert_eq!(report["messages"], 58, "{report}");
        sound(&java);
        let store = java.open();
        let bounds = QueueBounds { min: 2, max: 60 };
        assert_eq!(store.state.queue_bounds("T", 0), bounds);
    }
}

/// A target in use is refused before the source is read, whose damage would else be reported.
#[test]
fn a_target_in_use_is_refused_first() {
    let mut java = Java::new(Layout::Plain);
    java.topics(&["T"]);
    for offset in 0..3 {
        java.put("T", 0, offset);
    }
    let mut windows = java.segment.windows(6);
    let body = windows.position(|bytes| bytes == b"T/0/1 ").unwrap();
    java.segment[body] ^= 1;
    java.save();
    assert!(error(&java, "--dry-run").contains("corrupt ranges"));
    std::fs::create_dir(java.target()).unwrap();
    std::fs::write(java.target().join("anything"), "x").unwrap();
    for options in ["", "--dry-run"] {
        let text = error(&java, options);
        assert!(text.contains("it contains anything"), "{text}");
    }
    let left = std::fs::read_dir(java.target()).unwrap();
    assert_eq!(left.count(), 1);
}

/// Wrong folders are refused by name.
#[test]
fn refusals() {
    let mut java = Java::new(Layout::Plain);
    java.topics(&[]);
    assert!(error(&java, "").contains("no commit log found"));
    java.put("T", 0, 0);
    java.save();
    let conf = java.dir.path().join("inside");
    let text = format!("{CONF}storePathRootDir={}/x\n", java.root().display());
    std::fs::write(&conf, text).unwrap();
    let (result, _) = tool(&format!(
        "import --from {} -c {}",
        java.root().display(),
        conf.display()
    ));
    assert!(result.unwrap_err().to_string().contains("is inside --from"));
    // The source's log may be elsewhere.
    let log = java.dir.path().join("log");
    std::fs::rename(java.log(), &log).unwrap();
    let text = format!(
        "{CONF}storePathRootDir={}\nstorePathCommitLog={}\n",
        java.target().display(),
        log.display()
    );
    std::fs::write(&conf, text).unwrap();
    let (result, _) = tool(&format!(
        "import --from {} --from-commitlog {} -c {}",
        java.root().display(),
        log.display(),
        conf.display()
    ));
    let text = result.unwrap_err().to_string();
    assert!(text.contains("is inside the source's log"), "{text}");
    std::fs::rename(&log, java.log()).unwrap();
    std::fs::create_dir(java.root().join("dledger-n0")).unwrap();
    std::fs::create_dir(java.root().join("dledger-n1")).unwrap();
    assert!(error(&java, "").contains("several members"));
    let options = format!("--from-commitlog {}", java.log().display());
    assert_eq!(java.import(&options).unwrap()["messages"], 1);
    let (result, _) = tool(&format!(
        "import --from {} -c {}",
        java.target().display(),
        java.dir.path().join("conf").display()
    ));
    assert!(
        result
            .unwrap_err()
            .to_string()
            .contains("is a RaftMQ store")
    );
    assert!(Path::new(&java.target()).join("identity").is_file());
}
