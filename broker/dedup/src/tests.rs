use bytes::{Bytes, BytesMut};
use raftmq_proto::dedup::Key;
use raftmq_proto::message::record::{self, NewRecord, RecordRef};
use raftmq_proto::message::{name, properties};
use raftmq_proto::table::record_key;

use crate::{Check, Claims, Copy, Identity, Next, Verdict};

/// `properties` is like `A=1,B=2`.
fn record_in(topic: &str, body: &str, properties: &str) -> BytesMut {
    let pairs = properties.split(',').filter_map(|it| it.split_once('='));
    let mut bytes = BytesMut::new();
    let record = NewRecord {
        properties: &properties::encode(pairs),
        ..NewRecord::new(([127, 0, 0, 1], 1).into(), topic, body.as_bytes())
    };
    record.encode(&mut bytes).unwrap();
    bytes
}

fn record(body: &str, properties: &str) -> BytesMut {
    record_in("T", body, properties)
}

/// A leader whose positions are indexes into `log`.
#[derive(Default)]
struct Leader {
    claims: Claims<&'static str>,
    log: Vec<Option<Bytes>>,
    index: Vec<(u64, u64)>,
    all_collide: bool,
    keys_max: Option<u64>,
    now_ms: i64,
}

impl Leader {
    const WINDOW_MS: i64 = 1000;

    fn check(&mut self, records: &[BytesMut]) -> Result<Verdict, &'static str> {
        let (records, collide) = (records.concat()[..].into(), self.all_collide);
        let fingerprint = |it: Identity<'_>| it.fingerprint() * u64::from(!collide);
        let mut check = Check::with("T".into(), records, fingerprint);
        let room = self.keys_max.unwrap_or(u64::MAX) - self.index.len() as u64;
        loop {
            let positions = |_: &str, fingerprint| {
                let keys = self.index.iter().filter(|key| key.0 == fingerprint);
                keys.map(|key| key.1).collect()
            };
            match self.claims.next(check, room, positions) {
                Next::Store(verdict) => return Ok(verdict),
                Next::Full => return Err("full"),
                Next::Wait(_, waiters) => {
                    waiters.push("waiter");
                    return Err("wait");
                }
                Next::Compare(open, reads) => {
                    check = open;
                    for (item, at) in reads {
                        let stored = self.log[at as usize].clone();
                        check.compare(item, at, stored, self.now_ms - Self::WINDOW_MS);
                    }
                }
            }
        }
    }

    /// Returns the number of stored records, and the copy of each message if any is a duplicate.
    fn send(&mut self, records: &[BytesMut]) -> (u32, Vec<Copy>) {
        let mut verdict = self.check(records).unwrap();
        for write in verdict.writes {
            let position = self.log.len() as u64 + u64::from(write.record.unwrap());
            let key = record_key(&write.key, position);
            let fingerprint = Key::decode(&key).unwrap().fingerprint;
            self.index.push((fingerprint, position));
        }
        for bytes in record::records_mut(&mut verdict.records) {
            record::stamp_store_timestamp(bytes, self.now_ms);
            self.log.push(Some(Bytes::copy_from_slice(bytes)));
        }
        self.claims.release(verdict.claim);
        let copies = verdict.duplicates.map(|it| it.copies);
        (verdict.count, copies.unwrap_or_default())
    }

    fn copy(&self, position: usize) -> Copy {
        Copy::Stored(self.log[position].clone().unwrap())
    }
}

#[test]
fn fingerprints_are_those_of_existing_logs() {
    let of = |properties| {
        let bytes = record("body", properties);
        let identity = Identity::of(RecordRef::parse(&bytes).unwrap());
        identity.map(|it| it.fingerprint())
    };
    assert_eq!(of("DEDUP_KEY=order-1"), Some(0x0FF0_6E4F_F914_F1B3));
    assert_eq!(of("UNIQ_KEY=A,TAGS=t"), Some(0xE2FE_CCFF_BBAB_B028));
    assert_eq!((of("KEYS=k"), of("DEDUP_KEY= ")), (None, None));
}

#[test]
fn retries_are_duplicates_and_nothing_else_is() {
    for all_collide in [false, true] {
        let mut leader = Leader {
            all_collide,
            ..Leader::default()
        };
        let distinct = [
            record("a", "UNIQ_KEY=1,TAGS=t"),
            record("b", "UNIQ_KEY=1,TAGS=t"),
            record("a", "UNIQ_KEY=2,TAGS=t"),
            record("a", "UNIQ_KEY=1,TAGS=u"),
            record("a", "UNIQ_KEY=1,TAGS=t,DELAY=3"),
            record("a", "UNIQ_KEY=1,TAGS=t,DEDUP_KEY=1"),
            record("a", "UNIQ_KEY=1,TAGS=t,DEDUP_KEY=2"),
            record("a", "UNIQ_KEY=3,DEDUP_KEY= "),
            record("b", "UNIQ_KEY=4,DEDUP_KEY= "),
            // These two bodies have the same CRC-32.
            record("plumless", "UNIQ_KEY=5"),
            record("buckeroo", "UNIQ_KEY=5"),
            record("a", ""),
            record("a", ""),
        ];
        for message in distinct {
            assert_eq!(leader.send(&[message]), (1, vec![]));
        }
        let waiting = "UNIQ_KEY=1,TAGS=t,DELAY=3,REAL_TOPIC=T,REAL_QID=2";
        for (retry, first) in [
            (record("a", "TAGS=t,UNIQ_KEY=1,BORN_TIMESTAMP=9"), 0),
            (record_in(name::SCHEDULE_TOPIC, "a", waiting), 4),
            (record("other", "UNIQ_KEY=9,DEDUP_KEY=2"), 6),
            (record("buckeroo", "UNIQ_KEY=5"), 10),
        ] {
            assert_eq!(leader.send(&[retry]), (0, vec![leader.copy(first)]));
        }
    }
}

#[test]
fn a_batch_stores_its_new_items_once() {
    let mut leader = Leader::default();
    let item = |key: &str, id: &str| record(id, &format!("DEDUP_KEY={key},UNIQ_KEY={id}"));
    leader.send(&[item("old", "0")]);
    let batch = [("x", "1"), ("old", "2"), ("y", "3"), ("x", "4")].map(|it| item(it.0, it.1));
    let verdict = leader.check(&batch).unwrap();
    assert_eq!(verdict.records, [&batch[0][..], &batch[2]].concat());
    let duplicates = verdict.duplicates.unwrap();
    assert_eq!((duplicates.count, duplicates.conflicts), (2, 2));
    let new = |nth, id: &str| Copy::New {
        nth,
        unique_key: Some(id.to_owned()),
    };
    let expected = [new(0, "1"), leader.copy(0), new(1, "3"), new(0, "1")];
    assert_eq!(duplicates.copies, expected);
}

#[test]
fn a_duplicate_waits_and_is_stored_if_the_first_send_fails() {
    let (mut leader, message) = (Leader::default(), [record("a", "UNIQ_KEY=1")]);
    let first = leader.check(&message).unwrap();
    assert_eq!(leader.check(&message).unwrap_err(), "wait");
    assert_eq!(leader.claims.release(first.claim), ["waiter"]);
    assert_eq!(leader.send(&message).0, 1);
}

#[test]
fn an_expired_or_trimmed_copy_is_no_match() {
    let (mut leader, message) = (Leader::default(), [record("a", "UNIQ_KEY=1")]);
    leader.send(&message);
    leader.now_ms = Leader::WINDOW_MS - 1;
    assert_eq!(leader.send(&message).0, 0);
    leader.now_ms = Leader::WINDOW_MS;
    assert_eq!(leader.send(&message).0, 1);
    assert_eq!(leader.send(&message), (0, vec![leader.copy(1)]));
    leader.log[1] = None;
    assert_eq!(leader.send(&message).0, 1);
}

#[test]
fn a_full_index_rejects_new_keys_and_still_finds_duplicates() {
    let mut leader = Leader {
        keys_max: Some(2),
        ..Leader::default()
    };
    let [a, b, c] = ["a", "b", "c"].map(|body| [record(body, "UNIQ_KEY=1")]);
    leader.send(&a);
    let _in_flight = leader.check(&b).unwrap();
    assert_eq!(leader.check(&c).unwrap_err(), "full");
    assert_eq!(leader.send(&a).0, 0);
}
