//! Reads and searches, compared with the list of the messages that were sent.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftmq_archive::{Error, Operation, Query, Reader, pack};
use raftmq_proto::message::record::RecordRef;

use crate::member::{Member, START_MS};

const TOPICS: [(&str, &str); 3] = [("day", "1d"), ("alike", "25h"), ("month", "30d")];
const QUEUES: i32 = 2;

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, choices: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (z ^ (z >> 31)) % choices
    }

    fn bytes(&mut self, count: u64) -> Vec<u8> {
        (0..count).map(|_| self.below(256) as u8).collect()
    }
}

fn parse(record: &Bytes) -> RecordRef<'_> {
    RecordRef::parse(record).unwrap()
}

fn query(member: &Member, topic: &str, key: &str) -> Query {
    Query {
        topic: topic.to_owned(),
        key: key.to_owned(),
        times: 0..=i64::MAX,
        below: member.state().log_start(),
        max: usize::MAX,
        bytes_max: usize::MAX,
        is_oldest_first: false,
    }
}

/// Fills segments, and returns the messages that stay readable and those that do not, by position.
/// In some segments no topic is archived, which leaves gaps.
async fn make_history(member: &Arc<Member>, random: &mut Random) -> (Vec<Bytes>, Vec<Bytes>) {
    let mut gone = BTreeSet::new();
    member.options.lock().local_retention = Duration::from_secs(3600);
    for segment in 0..8 {
        let is_gap = segment % 4 == 2;
        for (topic, time) in TOPICS {
            member.put_topic(topic, if is_gap { "1h" } else { time });
        }
        for _ in 0..random.below(40) + 5 {
            let (topic, queue) = (TOPICS[random.below(3) as usize].0, random.below(2) as i32);
            let (one, two) = (random.below(6), random.below(6));
            let keys = format!("KEYS\u{1}k{one} k{two}\u{2}UNIQ_KEY\u{1}u{}\u{2}", random.0);
            let size = random.below(500);
            member.now_ms.fetch_add(random.below(3) as i64, SeqCst);
            member.send(topic, queue, &keys, &random.bytes(size));
            let sent = member.sent(topic, queue);
            gone.extend(sent.last().filter(|_| is_gap).cloned());
            if random.below(40) == 0 {
                let min = random.below(sent.len() as u64 + 1);
                member.purge(topic, queue, min);
                gone.extend(sent.into_iter().take(min as usize));
            }
        }
        member.seal();
        member.archive().await;
    }
    let mut all: Vec<_> = member.sent.lock().values().flatten().cloned().collect();
    all.sort_by_key(|it| parse(it).physical_offset());
    all.into_iter().partition(|it| !gone.contains(it))
}

async fn check_queue(member: &Member, reader: &Arc<Reader>, live: &[Bytes], topic: &str, id: i32) {
    let is_own = |it: &&Bytes| (parse(it).topic(), parse(it).queue_id()) == (topic, id);
    let own: Vec<_> = live.iter().filter(is_own).cloned().collect();
    assert_eq!(member.replay(reader, topic, id).await.unwrap(), own);
    let Some(archived) = member.state().archived(topic, id) else {
        return;
    };
    for time_ms in START_MS - 1..member.now_ms.load(SeqCst) + 2 {
        let first = own
            .iter()
            .map(parse)
            .find(|it| it.store_timestamp() >= time_ms);
        for end in [u64::MAX, archived.offsets.end / 2] {
            let expected = first
                .as_ref()
                .map(|it| it.queue_offset())
                .filter(|it| *it < end);
            let found = reader.offset_by_time(&archived, end, time_ms).await;
            assert_eq!(found, Ok(expected), "{topic}/{id} at {time_ms} below {end}");
        }
    }
}

async fn check_query(reader: &Arc<Reader>, live: &[Bytes], query: &Query) {
    let is_match = |it: &&Bytes| {
        let record = parse(it);
        record.topic() == query.topic
            && query.times.contains(&record.store_timestamp())
            && record.keys().any(|key| key == query.key)
    };
    let mut expected: Vec<_> = live.iter().filter(is_match).cloned().collect();
    match query.is_oldest_first {
        true => expected.truncate(query.max),
        false => drop(expected.drain(..expected.len().saturating_sub(query.max))),
    }
    let found = reader.query(query).await.unwrap();
    assert_eq!(
        (found.records, found.is_partial),
        (expected, false),
        "{query:?}"
    );
}

#[tokio::test]
async fn searches_agree_with_the_messages_that_were_sent() {
    for seed in 0..6 {
        println!("seed {seed}");
        let (member, mut random) = (Member::new(64 << 10), Random(seed));
        TOPICS
            .iter()
            .for_each(|(topic, time)| member.put_topic(topic, time));
        let (live, gone) = make_history(&member, &mut random).await;
        assert!(member.packs().len() > 6 && !gone.is_empty());
        let reader = member.reader(1 << 20);
        for (topic, _) in TOPICS {
            for id in 0..QUEUES {
                check_queue(&member, &reader, &live, topic, id).await;
            }
        }
        for record in live.iter().chain(&gone) {
            let (parsed, expected) = (parse(record), live.iter().find(|it| *it == record));
            let position = parsed.physical_offset();
            assert_eq!(reader.fetch_record(position).await, Ok(expected.cloned()));
            assert_eq!(reader.fetch_record(position + 1).await, Ok(None));
            let unique = parsed.property("UNIQ_KEY").unwrap();
            check_query(&reader, &live, &query(&member, parsed.topic(), unique)).await;
            let from = START_MS + random.below(100) as i64;
            let limited = Query {
                times: from..=from + random.below(200) as i64,
                max: random.below(12) as usize + 1,
                is_oldest_first: random.below(2) == 0,
                ..query(&member, parsed.topic(), &format!("k{}", random.below(7)))
            };
            check_query(&reader, &live, &limited).await;
        }
    }
}

#[tokio::test]
async fn large_messages_and_many_queues_take_several_chunks_and_packs() {
    let (member, mut random) = (Member::new(8 << 20), Random(1));
    member.put_topic("T", "1d");
    for size in [10, 600_000, 600_000, pack::CHUNK_BYTES as u64 + 1, 10] {
        member.send("T", 0, "KEYS\u{1}k\u{2}", &random.bytes(size));
    }
    (1..1100).for_each(|id| member.send("T", id, "KEYS\u{1}k\u{2}", b"small"));
    member.seal();
    member.archive().await;
    assert_eq!(
        member
            .packs()
            .values()
            .map(|it| it.live)
            .collect::<Vec<_>>(),
        [1024, 79]
    );
    // The largest chunk exceeds this cache, and is fetched alone.
    assert_eq!(member.history("T").await, member.sent("T", 0));

    let (reader, last) = (member.reader(64 << 20), member.sent("T", 1099));
    let position = parse(&last[0]).physical_offset();
    assert_eq!(
        reader.fetch_record(position).await,
        Ok(last.first().cloned())
    );
    let newest = Query {
        max: 1,
        ..query(&member, "T", "k")
    };
    assert_eq!(reader.query(&newest).await.unwrap().records, last);
}

#[tokio::test]
async fn the_cache_keeps_its_limit_and_merges_fetches() {
    const LIMIT: usize = 300 << 10;
    let (member, mut random) = (Member::new(64 << 10), Random(2));
    member.put_topic("T", "1d");
    (0..40).for_each(|_| member.send("T", 0, "", &random.bytes(40_000)));
    member.seal();
    member.archive().await;
    let (reader, key) = (
        member.reader(LIMIT),
        member.state().archive_key("T", 0).unwrap(),
    );
    let gets = || {
        reader
            .storage()
            .bucket
            .counts(Operation::Get)
            .requests
            .load(SeqCst)
    };

    // No fetch ends before the first `await`.
    let offsets = (0..40).flat_map(|offset| [offset, offset]);
    let requests: Vec<_> = offsets.map(|at| reader.request(key, at, false)).collect();
    assert!((LIMIT / 2..=LIMIT).contains(&reader.cache_bytes()));
    let mut served = 0;
    for request in requests {
        match request.wait().await {
            Ok(_) => served += 1,
            Err(error) => assert_eq!(error, Error::Busy),
        }
    }
    assert_eq!((served, gets()), (6, 3));

    assert_eq!(
        member.replay(&reader, "T", 0).await,
        Ok(member.sent("T", 0))
    );
    assert!(reader.cache_bytes() <= LIMIT);
    assert!(gets() <= 3 + 40, "a prefetch has displaced an unread chunk");
}

#[tokio::test]
async fn a_fast_reader_gets_adjacent_chunks_together_and_each_is_verified() {
    let (member, mut random) = (Member::new(16 << 20), Random(3));
    member.put_topic("T", "1d");
    (0..12).for_each(|_| member.send("T", 0, "", &random.bytes(1_000_000)));
    member.seal();
    member.archive().await;
    let key = member.state().archive_key("T", 0).unwrap();
    // Two chunks show the speed. A stall between them would make it a slow reader.
    let fast_reader = || loop {
        let (reader, started) = (member.reader(256 << 20), Instant::now());
        (0..2).for_each(|offset| drop(reader.request(key, offset, true)));
        if started.elapsed() < Duration::from_millis(50) {
            return reader;
        }
    };
    let reader = fast_reader();
    assert!(member.replay(&reader, "T", 0).await == Ok(member.sent("T", 0)));
    let gets = &reader.storage().bucket.counts(Operation::Get).requests;
    // The other ten take two requests.
    assert_eq!(gets.load(SeqCst), 4);

    let name = member.stored().pop_first().unwrap();
    let mut pack = member.objects.0.lock()[&name].to_vec();
    pack[4_500_000] ^= 1;
    member.objects.0.lock().insert(name, pack.into());
    let reader = fast_reader();
    for offset in 0..12 {
        let error = reader.request(key, offset, true).wait().await.err();
        let is_corrupt = error.map(|it| matches!(it, Error::Corrupt { .. }));
        assert_eq!(is_corrupt, (offset == 4).then_some(true), "{offset}");
    }
}

#[tokio::test]
async fn a_missing_or_corrupt_pack_is_an_error_that_names_it() {
    let member = Member::new(64 << 10);
    member.put_topic("T", "1d");
    for _ in 0..2 {
        member.send("T", 0, "KEYS\u{1}k\u{2}", b"body");
        member.seal();
    }
    member.archive().await;
    let (name, sent) = (member.stored().pop_first().unwrap(), member.sent("T", 0));
    let intact = member.objects.0.lock().remove(&name).unwrap();
    let zeros = Bytes::from(vec![0; intact.len()]);
    for content in [None, Some(intact.slice(..20)), Some(zeros)] {
        member
            .objects
            .0
            .lock()
            .extend(content.map(|it| (name.clone(), it)));
        let (reader, all) = (member.reader(1 << 20), query(&member, "T", "k"));
        let errors = [
            member.replay(&reader, "T", 0).await.unwrap_err(),
            reader
                .fetch_record(parse(&sent[0]).physical_offset())
                .await
                .unwrap_err(),
            reader.query(&all).await.unwrap_err(),
        ];
        assert!(
            errors.iter().all(|it| it.to_string().contains(&name)),
            "{errors:?}"
        );
        assert!(reader.bad_objects()[0].contains(&name));
        // This query is complete before it reaches that pack.
        let newest = reader.query(&Query { max: 1, ..all }).await;
        assert_eq!(newest.unwrap().records, sent[1..]);
    }
    member.purge("T", 0, 1);
    assert_eq!(member.history("T").await, sent[1..]);
}

#[tokio::test]
async fn the_cache_returns_no_purged_or_deleted_record() {
    let member = Member::new(64 << 10);
    member.put_topic("T", "1d");
    member.fill("T", 2);
    member.archive().await;
    let (reader, sent) = (member.reader(1 << 20), member.sent("T", 0));
    let positions = [0, 1].map(|nth| parse(&sent[nth]).physical_offset());
    for position in positions {
        reader.fetch_record(position).await.unwrap();
    }
    member.purge("T", 0, 1);
    assert_eq!(
        positions.map(|it| reader.cached_record(it)),
        [None, Some(sent[1].clone())]
    );

    member.delete_topic("T");
    member.put_topic("T", "1d");
    member.fill("T", 2);
    member.archive().await;
    for position in positions {
        assert_eq!(reader.cached_record(position), None);
        assert_eq!(reader.fetch_record(position).await, Ok(None));
    }
}
