use bytes::BytesMut;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use raftmq_proto::body::TopicConfig;
use raftmq_proto::code::request::GET_MAX_OFFSET;
use raftmq_proto::code::response::{
    NO_PERMISSION, PULL_NOT_FOUND, PULL_OFFSET_MOVED, PULL_RETRY_IMMEDIATELY, SUCCESS,
};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::message::record::{self, NewRecord, RecordRef};

use super::check::Report;
use super::content::{Server, Topic};
use super::*;
use crate::{Pulled, Purpose, Target};

/// A queue whose messages have one letter as their body. A `.` has expired, and a `T` was a timer.
fn respond(queue: &str, from: u64) -> Pulled {
    let (min, max) = (queue.matches('.').count() as u64, queue.len() as u64);
    let (mut records, mut next) = (BytesMut::new(), from.clamp(min, max));
    for body in queue
        .as_bytes()
        .chunks(1)
        .skip(from as usize)
        .take(3)
        .filter(|_| from >= min)
    {
        let (at, properties) = (
            records.len(),
            if body == b"T" {
                "TIMER_OUT_MS\u{1}5\u{2}"
            } else {
                ""
            },
        );
        let new = NewRecord::new(([10, 0, 0, 1], 1).into(), "Orders", body);
        NewRecord { properties, ..new }
            .encode(&mut records)
            .unwrap();
        record::stamp_queue_offset(&mut records[at..], next);
        record::stamp_store_timestamp(&mut records[at..], 1000 + next as i64);
        next += 1;
    }
    let code = match records.is_empty() {
        false => SUCCESS,
        true if from == max => PULL_NOT_FOUND,
        true => PULL_OFFSET_MOVED,
    };
    Pulled {
        code,
        next,
        min,
        max,
        records: records.freeze(),
    }
}

fn copy(from: &Progress, queue: &str, purpose: Purpose<'_>) -> (Copying, Result<bool, String>) {
    let store_host = ([10, 0, 0, 2], 1).into();
    let target = Target {
        topic: "Orders",
        queues: 4,
        purpose,
        store_host,
        body_max: 9,
        filter: &|_| true,
    };
    let (mut copying, mut outcome) = (Copying::new(from.clone()), Ok(false));
    while outcome == Ok(false) {
        outcome = copying.read(
            respond(queue, copying.offset()),
            (0, &target),
            queue.len() as u64,
        );
    }
    (copying, outcome)
}

fn shadow_of(queue: &str) -> Progress {
    copy(&Progress::default(), queue, Purpose::Shadow)
        .0
        .progress
}

fn items(issues: &[Issue]) -> Vec<&str> {
    issues.iter().map(|it| &*it.item).collect()
}

#[test]
fn a_shadow_equals_its_source() {
    let (copying, outcome) = copy(&Progress::default(), "abcdefg", Purpose::Shadow);
    assert_eq!(
        (outcome, copying.count, copying.progress.cut),
        (Ok(true), 7, 7)
    );
    let first = RecordRef::parse(&copying.records).unwrap();
    for (queue, expected) in [("a", None), ("b", Some("body"))] {
        let original = respond(queue, 0).records;
        assert_eq!(
            difference(&RecordRef::parse(&original).unwrap(), &first),
            expected
        );
    }
    let row = copying.progress.write("Orders", 3);
    let read = Progress::of_row(&row.key, &row.value.unwrap());
    assert_eq!(read, Some((("Orders".to_owned(), 3), copying.progress)));
}

#[test]
fn a_shadow_stops_at_a_rewind_or_a_gap() {
    for queue in ["", "ab", "abc", "abcX", "abcXYZ", ".....f"] {
        let (copying, outcome) = copy(&shadow_of("abcd"), queue, Purpose::Shadow);
        assert!(
            outcome.is_err() && copying.progress.cursor.diverged,
            "{queue}"
        );
        assert_eq!(
            (copying.count, copying.progress.cursor.next),
            (0, 4),
            "{queue}"
        );
        // A replica that was only behind has the same messages again.
        let (healed, outcome) = copy(&copying.progress, "abcde", Purpose::Shadow);
        assert_eq!((outcome, healed.count), (Ok(true), 1), "{queue}");
    }
    assert_eq!(
        copy(&shadow_of("abcd"), "....e", Purpose::Shadow).0.count,
        1
    );
}

#[test]
fn a_drain_counts_strays_and_gaps_and_keeps_the_cut() {
    let (
        Copying {
            progress,
            records,
            count,
            ..
        },
        _,
    ) = copy(&shadow_of("ab"), "...TeT", Purpose::Drain);
    assert_eq!(
        (
            count,
            progress.cut,
            progress.strays,
            progress.cursor.skipped
        ),
        (3, 2, 1, 1)
    );
    assert_eq!(RecordRef::parse(&records).unwrap().store_timestamp(), 0);
}

#[test]
fn no_stage_is_skipped_and_no_cut_is_undone() {
    let is_allowed = |stage, next| {
        let row = Row {
            stage,
            sources: ["old:1".to_owned()].into(),
            ..Row::default()
        };
        row.with(&Change {
            stage: Some(next),
            ..Change::default()
        })
        .is_ok()
    };
    assert!(
        is_allowed(Stage::Relaying, Stage::Draining)
            && is_allowed(Stage::Draining, Stage::Draining)
    );
    assert!(
        !is_allowed(Stage::Shadow, Stage::Draining) && !is_allowed(Stage::Relaying, Stage::Waiting)
    );
    assert!(
        !is_allowed(Stage::Draining, Stage::Returning)
            && !is_allowed(Stage::Finished, Stage::Shadow)
    );
    let mistyped = Change {
        abandoned: ["timer".to_owned()].into(),
        ..Change::default()
    };
    assert!(mistyped.check().unwrap_err().contains("timers"));
}

#[test]
fn an_absent_count_is_not_zero() {
    let queue = Bounds {
        min: 2,
        max: 5,
        last_ms: 0,
    };
    let settings = settings_of(b"timerWheelEnable=true");
    let mut pending = Pending {
        settings,
        levels: vec![queue],
        halves: queue,
        ..Pending::default()
    };
    assert_eq!(
        items(&pending.issues()),
        ["delayed", "timers", "transactions"]
    );
    pending.runtime =
        settings_of(b"scheduleMessageOffset_1=5,5\ntimerCongestNum=0\ntimerOffsetBehind=0");
    pending.offsets.insert(
        "RMQ_SYS_TRANS_HALF_TOPIC@CID_RMQ_SYS_TRANS".into(),
        [(0, 5)].into(),
    );
    assert_eq!(items(&pending.issues()), ["timers"], "they were not read");
    pending.timers = Some(0);
    assert_eq!(pending.issues(), []);
    pending.settings = settings_of(b"popConsumerKVServiceEnable=true");
    assert_eq!(items(&pending.issues()), ["pops"]);
}

#[test]
fn the_check_names_what_would_be_lost() {
    let source =
        settings_of(b"enableLmq=true\nfileReservedTime=100\nmaxMessageSize=9\naclEnable=true");
    let mut report = Report::of(
        &source,
        Some(&settings_of(b"fileReservedTime=72\nmaxMessageSize=10")),
    );
    report.add_topic(&TopicConfig::new("plain", 1, 6), false, &[4, 0]);
    report.add_topic(&TopicConfig::new("shrunk", 1, 6), false, &[4, 1]);
    report.add_topic(&TopicConfig::new("closed", 1, 2), false, &[1]);
    report.add_topic(&TopicConfig::new("%DLQ%billing", 1, 2), false, &[1]);
    report.add_topic(&TopicConfig::new("static", 1, 6), true, &[0]);
    let expected = "Setting:enableLmq Setting:fileReservedTime Setting:aclEnable Topic:shrunk \
                    Topic:closed Topic:%DLQ%billing Topic:static";
    assert_eq!(
        (items(&report.issues).join(" ").as_str(), report.messages),
        (expected, 11)
    );
}

/// Responds by a request's code, queue and offset.
struct Scripted<F>(F);

impl<F: Fn(i32, u64, u64) -> RemotingCommand + Sync> Server for Scripted<F> {
    fn exchange(&self, request: RemotingCommand) -> BoxFuture<'_, Result<RemotingCommand, String>> {
        let number = |key| {
            request
                .ext_fields
                .get(key)
                .map_or(0, |it| it.parse().unwrap())
        };
        let response = self.0(request.code, number("queueId"), number("queueOffset"));
        async { Ok(response) }.boxed()
    }
}

fn first_stored(pull: impl Fn(u64) -> RemotingCommand + Sync) -> u64 {
    let server = Scripted(|_, _, offset| pull(offset));
    let found = Topic(&server, "Orders").first_stored(0, 0..9);
    found.now_or_never().unwrap().unwrap()
}

fn stored(offset: u64) -> RemotingCommand {
    let queue = "a".repeat(offset as usize + 1);
    RemotingCommand::success().with_body(respond(&queue, offset).records)
}

#[test]
fn only_messages_that_are_proven_to_have_expired_are_passed() {
    let failure = |code| RemotingCommand::failure(code, "");
    for first in 0..=9 {
        let pull = |at| match at < first {
            true => failure(PULL_RETRY_IMMEDIATELY),
            false => stored(at),
        };
        assert_eq!(first_stored(pull), first);
        // In place of position 0, RocketMQ sends a part of another record.
        let part = || RemotingCommand::success().with_body(stored(7).body.to_bytes().slice(..50));
        let with_part = |at| if at == 0 { part() } else { pull(at) };
        assert_eq!(first_stored(with_part), first.max(1));
    }
    assert_eq!(first_stored(|_| failure(NO_PERMISSION)), 0);
    let is_reset = std::sync::atomic::AtomicBool::new(true);
    let once = |at| match is_reset.swap(false, std::sync::atomic::Ordering::Relaxed) {
        true => failure(PULL_OFFSET_MOVED),
        false => stored(at),
    };
    assert_eq!(first_stored(once), 0);
}

#[test]
fn former_queues_are_found_beyond_unused_ones() {
    for (used, count) in [(&[1, 6][..], 7), (&[1], 4), (&[67, 131], 132), (&[68], 4)] {
        let server = Scripted(|code, id, _| {
            assert_eq!(code, GET_MAX_OFFSET);
            let end = u8::from(used.contains(&id)).to_string();
            RemotingCommand::success().with_field("offset", end)
        });
        let found = Topic(&server, "Orders").used_queues(4).now_or_never();
        assert_eq!(found, Some(Ok(count)), "{used:?}");
    }
}

#[test]
fn a_repeated_recall_hides_no_other_timer() {
    let mut timers = Timers::default();
    let mut add = |due: i64, name: &str, value: &str, done_ms| {
        let properties = &format!("TIMER_OUT_MS\u{1}{due}\u{2}{name}\u{1}{value}\u{2}");
        let (new, mut record) = (
            NewRecord::new(([10, 0, 0, 1], 1).into(), "t", b"0"),
            BytesMut::new(),
        );
        NewRecord { properties, ..new }.encode(&mut record).unwrap();
        assert!(timers.add(&record, done_ms));
        timers.pending()
    };
    assert_eq!(add(50, "UNIQ_KEY", "A", 0), 1);
    assert_eq!(add(90, "UNIQ_KEY", "B", 0), 2);
    assert_eq!(add(90, "TIMER_DEL_UNIQKEY", "Orders+B", 0), 1);
    assert_eq!(add(90, "TIMER_DEL_UNIQKEY", "B", 0), 1);
    // A long timer is stored again when it rolls.
    assert_eq!(add(90, "UNIQ_KEY", "B", 50), 1);
    assert_eq!(add(10, "UNIQ_KEY", "C", 51), 0);

    let text = b"bootTimestamp=7\ntimerReadBehind=1\nruntime=[ 1,000 days, 0 hours, 1 minutes, 4 seconds ]";
    let pending = Pending {
        runtime: settings_of(text),
        ..Pending::default()
    };
    assert_eq!(pending.timers_done_ms(), Some(86_400_060_007));
}

#[test]
fn an_offset_beyond_the_end_moves_as_at_the_source() {
    let moved = |min, version| {
        Bounds {
            min,
            max: 9,
            last_ms: 0,
        }
        .corrected_offset(version)
    };
    let versions = [VERSION_4_9_4 - 1, VERSION_4_9_4];
    assert_eq!(
        versions.map(|it| [moved(0, it), moved(1, it)]),
        [[0, 9], [9, 9]]
    );
}
