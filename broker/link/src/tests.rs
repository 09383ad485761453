//! A reader against a model of a source that grows, is trimmed, rewound, and has stale followers.

use bytes::{Bytes, BytesMut};
use proptest::collection::vec;
use proptest::prelude::*;
use raftmq_proto::code::response::{
    PULL_NOT_FOUND, PULL_OFFSET_MOVED, PULL_RETRY_IMMEDIATELY, SUCCESS,
};
use raftmq_proto::link::{Cursor, LinkChange, LinkConfig, SourceQueue};
use raftmq_proto::message::record::{self, NewRecord};

use super::*;

#[derive(Default)]
struct World {
    /// The ID of each message of the source. Multiples of 5 are marked, and of 7 filtered.
    source: Vec<u32>,
    min: u64,
    ids: u32,
    stored: Cursor,
    copies: Vec<u32>,
}

fn is_wanted(id: &u32) -> bool {
    !id.is_multiple_of(5) && !id.is_multiple_of(7)
}

fn encode(offset: u64, id: u32, out: &mut BytesMut) {
    let properties = match id {
        _ if id.is_multiple_of(5) => "LINK_SOURCE\u{1}other\u{2}",
        _ if id.is_multiple_of(7) => "TAGS\u{1}unwanted\u{2}",
        _ => "POP_CK\u{1}x\u{2}",
    };
    let (at, body) = (out.len(), id.to_be_bytes());
    let new = NewRecord::new("10.0.0.1:1".parse().unwrap(), "T", &body);
    NewRecord { properties, ..new }.encode(out).unwrap();
    record::stamp_queue_offset(&mut out[at..], offset);
}

fn target(body_max: usize) -> Target<'static> {
    Target {
        topic: "Copy",
        queues: 2,
        purpose: crate::Purpose::Link("east"),
        store_host: "10.0.0.2:1".parse().unwrap(),
        body_max,
        filter: &|properties| !properties.contains("unwanted"),
    }
}

impl World {
    fn append(&mut self, count: u32) {
        self.source.extend(self.ids + 1..=self.ids + count);
        self.ids += count;
    }

    /// A follower lacks the last `behind` messages.
    fn serve(&self, pull: Pull, limit: u64, behind: u64) -> Pulled {
        let (Pull::Fetch(from) | Pull::Poll(from)) = pull;
        let (min, max) = (self.min, (self.source.len() as u64).saturating_sub(behind));
        let (min, mut records) = (min.min(max), BytesMut::new());
        let (code, next) = match from {
            _ if from < min && behind > 0 => (PULL_RETRY_IMMEDIATELY, min),
            _ if from < min => (PULL_OFFSET_MOVED, min),
            _ if from > max && behind == 0 => (PULL_OFFSET_MOVED, max),
            _ if from >= max => (PULL_NOT_FOUND, from),
            _ => (SUCCESS, max.min(from + limit)),
        };
        for offset in (from..next).filter(|_| code == SUCCESS) {
            encode(offset, self.source[offset as usize], &mut records);
        }
        let records = records.freeze();
        Pulled {
            code,
            next,
            min,
            max,
            records,
        }
    }

    /// One pull. The leader changes after `steps` steps.
    fn turn(&mut self, reader: &mut Reader, (limit, behind): (u64, u64), steps: usize) {
        let pulled = self.serve(reader.plan(), limit, behind);
        let mut records = match reader.read(pulled, 1).unwrap() {
            Reading::Nothing => return,
            Reading::Moved(cursor) => {
                self.stored = cursor.clone();
                return reader.stored(cursor);
            }
            Reading::Records(records) => records,
        };
        for _ in 0..steps {
            let batch = reader.batch(&mut records, (3, &target(4)), 300).unwrap();
            for copy in record::records(&batch.records).map(Result::unwrap) {
                assert_eq!((copy.topic(), copy.queue_id()), ("Copy", 1));
                assert_eq!(copy.property("LINK_SOURCE"), Some("east"));
                assert!(copy.property("UNIQ_KEY").is_some() && copy.property("POP_CK").is_none());
                self.copies
                    .push(u32::from_be_bytes(copy.body().try_into().unwrap()));
            }
            self.stored = batch.cursor.clone();
            reader.stored(batch.cursor);
            if records.is_empty() {
                return;
            }
        }
        *reader = Reader::new(self.stored.clone());
    }

    fn settle(&mut self, reader: &mut Reader, limit: u64) {
        for _ in 0..3 * self.source.len() + 9 {
            self.turn(reader, (limit, 0), usize::MAX);
        }
    }
}

proptest! {
    #[test]
    fn every_offset_is_copied_once_or_counted(
        events in vec((0..6, 1..9u32, 0..3usize), 0..80),
        limit in 1..9u64,
    ) {
        let (mut world, mut reader) = (World::default(), Reader::new(Cursor::default()));
        let mut lost = Vec::new();
        for (what, number, steps) in events {
            match what {
                0 => world.append(number),
                1 => {
                    let min = (world.min + u64::from(number)).min(world.source.len() as u64);
                    let unread = world.stored.next.max(world.min)..min;
                    lost.extend(unread.map(|offset| world.source[offset as usize]));
                    world.min = min;
                }
                2 => world.turn(&mut reader, (limit, number.into()), steps),
                _ => world.turn(&mut reader, (limit, 0), steps),
            }
        }
        world.settle(&mut reader, limit);
        let expected = world.source.iter().filter(|id| is_wanted(id) && !lost.contains(id));
        prop_assert_eq!(&world.copies, &expected.copied().collect::<Vec<_>>());
        let Cursor { skipped, copied, diverged, .. } = world.stored;
        prop_assert_eq!((skipped, diverged), (lost.len() as u64, false));
        prop_assert_eq!((copied, reader.backlog()), (world.copies.len() as u64, 0));
        prop_assert_eq!(reader.plan(), Pull::Poll(world.source.len() as u64));
    }

    #[test]
    fn a_rewound_source_stops_the_queue_however_far_it_has_grown_again(
        (before, lost) in (1..20u32).prop_flat_map(|before| (Just(before), 1..=before)),
        after in 0..30u32,
        (is_seen_short, restarts) in any::<(bool, bool)>(),
        limit in 1..9u64,
    ) {
        let (mut world, mut reader) = (World::default(), Reader::new(Cursor::default()));
        world.append(before);
        world.settle(&mut reader, limit);
        let copies = world.copies.clone();
        world.source.truncate((before - lost) as usize);
        if is_seen_short {
            world.settle(&mut reader, limit);
        }
        // A queue of the same length is compared when its next message arrives.
        world.append(after + u32::from(after == lost));
        if restarts {
            reader = Reader::new(world.stored.clone());
        }
        world.settle(&mut reader, limit);
        prop_assert!(world.stored.diverged);
        prop_assert_eq!(&world.copies, &copies);

        let cursor = Reader::new(reset(world.stored.clone(), Some(0))).sought(0);
        (world.stored, reader) = (cursor.clone(), Reader::new(cursor));
        world.settle(&mut reader, limit);
        prop_assert!(!world.stored.diverged);
        let again = world.source.iter().filter(|id| is_wanted(id));
        prop_assert!(world.copies[copies.len()..].iter().eq(again));
    }

    #[test]
    fn no_response_moves_a_cursor_back(
        (code, next, min, max, at) in any::<(u8, u64, u64, u64, u8)>(),
        noise in vec(any::<u8>(), 0..120),
        offsets in vec(0..300u64, 0..4),
    ) {
        let mut records = BytesMut::new();
        offsets.iter().for_each(|offset| encode(*offset, 1, &mut records));
        records.extend(noise);
        let mut reader = Reader::new(Cursor { next: at.into(), ..Cursor::default() });
        let pulled = Pulled { code: code.into(), next, min, max, records: records.freeze() };
        let moved = match reader.read(pulled, 0) {
            Ok(Reading::Moved(cursor)) => Some(cursor),
            Ok(Reading::Records(mut records)) => {
                reader.batch(&mut records, (-1, &target(9)), 999).ok().map(|it| it.cursor)
            }
            Ok(Reading::Nothing) | Err(_) => None,
        };
        prop_assert!(moved.is_none_or(|cursor| cursor.next >= at.into()));
    }
}

#[test]
fn a_source_that_was_only_behind_resumes_by_itself() {
    let (mut world, mut reader) = (World::default(), Reader::new(Cursor::default()));
    world.append(4);
    world.settle(&mut reader, 9);
    let tail = world.source.split_off(2);
    world.settle(&mut reader, 9);
    assert!(world.stored.diverged);
    world.source.extend(tail);
    world.append(2);
    world.settle(&mut reader, 9);
    assert_eq!(
        (world.stored.diverged, &*world.copies),
        (false, &[1, 2, 3, 4, 6][..])
    );
}

#[test]
fn a_message_that_cannot_be_stored_waits_until_it_is_skipped() {
    let mut records = BytesMut::new();
    encode(0, 1, &mut records);
    let reader = Reader::new(Cursor::default());
    let error = reader
        .batch(&mut records.freeze(), (0, &target(3)), 99)
        .unwrap_err();
    assert!(
        error.contains("offset 0") && error.contains("maxMessageSize = 3"),
        "{error}"
    );
    let cursor = reset(Cursor::default(), None);
    assert_eq!((cursor.next, cursor.skipped, cursor.skipped_to), (1, 1, 1));
}

#[test]
fn a_copy_in_the_source_is_copied_or_counted() {
    for (marked, expected) in [
        (Marked::Copied, (1, 0, 0)),
        (Marked::Omitted, (0, 1, 0)),
        (Marked::Skipped, (0, 1, 1)),
    ] {
        let (mut records, mut reader) = (BytesMut::new(), Reader::new(Cursor::default()));
        encode(0, 5, &mut records);
        reader.marked = marked;
        let batch = reader.batch(&mut records.freeze(), (0, &target(4)), 99);
        let cursor = batch.unwrap().cursor;
        assert_eq!((cursor.copied, cursor.omitted, cursor.skipped), expected);
    }
}

#[test]
fn a_reset_and_a_deletion_count_the_messages_that_they_give_up() {
    let at = |next| Cursor {
        next,
        ..Cursor::default()
    };
    let skipped = |cursor| Reader::new(reset(cursor, Some(1))).sought(9).skipped;
    assert_eq!((skipped(at(5)), skipped(at(12))), (4, 0));
    let new = Cursor {
        seek_ms: Some(0),
        ..at(0)
    };
    assert_eq!(skipped(new), 0);

    let mut reader = Reader::new(at(5));
    reader.observed(8, 0);
    let cursor = reader.deleted(true);
    assert_eq!(
        (cursor.next, cursor.skipped, cursor.unchecked),
        (5, 3, false)
    );
    assert!(reader.deleted(false).unchecked);
}

#[test]
fn a_queue_is_complete_as_of_the_response_whose_end_it_has_reached() {
    let (mut world, mut reader) = (World::default(), Reader::new(Cursor::default()));
    let mut complete = Vec::new();
    for now_ms in 1..=4 {
        world.append(if now_ms == 1 { 5 } else { 1 });
        let pulled = world.serve(reader.plan(), 3, 0);
        if let Reading::Records(mut records) = reader.read(pulled, now_ms).unwrap() {
            let batch = reader.batch(&mut records, (0, &target(4)), 9999).unwrap();
            reader.stored(batch.cursor);
        }
        complete.push(reader.cursor().complete_ms);
    }
    assert_eq!(complete, [0, 1, 3, 3]);
}

#[test]
fn a_reset_of_the_consumer_group_is_acknowledged_and_ignored() {
    let mut reader = Reader::new(Cursor {
        next: 5,
        ..Cursor::default()
    });
    let pulled = |code, next| Pulled {
        code,
        next,
        min: 0,
        max: 9,
        records: Bytes::new(),
    };
    assert_eq!(
        reader.read(pulled(PULL_OFFSET_MOVED, 8), 0),
        Ok(Reading::Nothing)
    );
    assert_eq!(reader.plan(), Pull::Poll(8));
    assert_eq!(reader.read(pulled(SUCCESS, 9), 0), Ok(Reading::Nothing));
    assert_eq!(reader.plan(), Pull::Fetch(4));
}

fn list(items: &str) -> Vec<String> {
    items.split(',').map(str::to_owned).collect()
}

#[test]
fn rules_rename_and_leave_out_the_brokers_topics() {
    let rules = Rules::parse(&list("A = B,%DLQ%g=Dead,Log*=east-*,*")).unwrap();
    let target = |topic: &str| rules.target(topic).map(Result::unwrap);
    for (from, to) in [
        ("A", "B"),
        ("%DLQ%g", "Dead"),
        ("Logs", "east-s"),
        ("AA", "AA"),
    ] {
        assert_eq!(target(from).as_deref(), Some(to));
    }
    for topic in [
        "TBW102",
        "%RETRY%g",
        "%DLQ%h",
        "rmq_sys_x",
        "C_REPLY_TOPIC",
        "a\0b",
    ] {
        assert_eq!(target(topic), None, "{topic}");
    }
    assert!(
        rules
            .target(&format!("Log{}", "x".repeat(124)))
            .unwrap()
            .is_err()
    );
    for bad in [
        "",
        "A*=B",
        "A=B*",
        "A*B",
        "A=",
        "A=%RETRY%g",
        "TBW102",
        "A*,AB=C",
        "A=B,A=C",
    ] {
        assert!(Rules::parse(&list(bad)).is_err(), "{bad}");
    }
}

#[test]
fn a_link_keeps_its_groups_and_what_a_change_does_not_name() {
    let named = |name: &str| LinkConfig {
        name: name.to_owned(),
        ..LinkConfig::default()
    };
    let change = LinkChange {
        source: Some(list("ns:9876")),
        topics: Some(list("T")),
        groups: Some(list("b,a")),
        ..LinkChange::default()
    };
    let link = updated(named("east"), change.clone(), "a").unwrap();
    let pause = LinkChange {
        paused: Some(true),
        groups: Some(list("a,b,c")),
        ..Default::default()
    };
    let paused = updated(link.clone(), pause.clone(), "a").unwrap();
    assert_eq!(
        paused,
        LinkConfig {
            paused: true,
            ..link.clone()
        }
    );
    let error = |old, change, own| updated(old, change, own).unwrap_err();
    assert!(error(named("east"), pause, "a").contains("source nameservers, not 0"));
    assert!(error(named("a b"), change.clone(), "a").contains("\"a b\""));
    assert!(error(named("east"), change.clone(), "c").contains("groups a, b"));
    let source = Some(list("http://ns:9876"));
    assert!(error(link.clone(), LinkChange { source, ..change }, "a").contains("HOST:PORT"));

    let queue = |queue_id| SourceQueue {
        topic: "T".into(),
        broker_name: "x".into(),
        queue_id,
    };
    let owners = [0, 1, 2].map(|id| owner(&link.groups, &queue(id)).unwrap());
    assert_eq!(owners, ["b", "a", "b"]);
}

#[test]
fn stored_hashes_stay_valid() {
    let mut records = BytesMut::new();
    encode(0, 1, &mut records);
    let reader = Reader::new(Cursor::default());
    let batch = reader
        .batch(&mut records.freeze(), (0, &target(4)), 99)
        .unwrap();
    assert_eq!(batch.cursor.anchor, Some(0xCB9B_4038_9049_210F));
}

#[test]
fn all_broker_groups_adopt_the_newest_id() {
    let first = crate::next_id("ffffffff", u64::MAX);
    let second = crate::next_id(&first, 0);
    assert_eq!([&*first, &*second], ["r0001ffffffff", "r000200000000"]);
    let after = |old: &str, given: &str| {
        let old = LinkConfig {
            name: "east".to_owned(),
            id: old.to_owned(),
            ..LinkConfig::default()
        };
        let change = LinkChange {
            source: Some(vec!["ns:9876".to_owned()]),
            topics: Some(vec!["T".to_owned()]),
            id: Some(given.to_owned()),
            ..LinkChange::default()
        };
        updated(old, change, "a").unwrap().id
    };
    assert_eq!(after("ffffffff", &first), first);
    assert_eq!(after(&second, &first), second);
}

#[test]
fn a_batch_record_is_copied_as_its_messages_also_from_its_middle() {
    use raftmq_proto::message::batch::{BatchItem, encode_batch};

    let mut stored = BytesMut::new();
    for (offset, bodies) in [(0, b"abc"), (3, b"def")] {
        let items = bodies.chunks(1).map(|body| BatchItem {
            flag: 0,
            body,
            properties: "".into(),
        });
        let (at, body) = (stored.len(), encode_batch(&Vec::from_iter(items)).unwrap());
        let new = NewRecord::new("10.0.0.1:1".parse().unwrap(), "T", &body);
        NewRecord {
            sys_flag: 0xc0,
            ..new
        }
        .encode(&mut stored)
        .unwrap();
        record::stamp_queue_offset(&mut stored[at..], offset);
    }
    let pulled = Pulled {
        next: 6,
        max: 6,
        records: stored.freeze(),
        ..Pulled::default()
    };
    let (mut reader, mut copies) = (Reader::new(Cursor::default()), Vec::new());
    while let Reading::Records(mut records) = reader.read(pulled.clone(), 1).unwrap() {
        let batch = reader.batch(&mut records, (0, &target(1)), 1).unwrap();
        let copy = record::RecordRef::parse(&batch.records).unwrap();
        assert_eq!(copy.sys_flag(), 0);
        copies.extend_from_slice(copy.body());
        reader = Reader::new(batch.cursor);
    }
    assert_eq!(copies, b"abcdef");
    assert_eq!((reader.cursor().skipped, reader.plan()), (0, Pull::Poll(6)));
}
