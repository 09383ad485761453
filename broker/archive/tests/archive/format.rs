//! Packs as bytes.

use bytes::{BufMut, Bytes};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;
use raftmq_archive::pack::{self, Builder, Chunk, Footer, Pack};
use raftmq_proto::archive::{ChunkRow, PackId, PackRow, QueueKey};
use raftmq_proto::message::record::{self, RecordRef};

use crate::member::{START_MS, record};

const ID: PackId = PackId {
    segment: 1 << 30,
    term: 2,
    number: 3,
};
const FIRST: u64 = 40;

/// The records of consecutive queues of the topic `T`, from their bodies.
fn queues(bodies: &[Vec<Vec<u8>>]) -> Vec<Vec<u8>> {
    let mut position = 0;
    let queue = |(queue_id, bodies): (i32, &Vec<Vec<u8>>)| {
        let mut records = Vec::new();
        for (offset, body) in (FIRST..).zip(bodies) {
            let keys = format!("KEYS\u{1}all k{offset}\u{2}UNIQ_KEY\u{1}u{position}\u{2}");
            let mut one = record(
                ("T", queue_id, offset),
                START_MS + offset as i64,
                &keys,
                body,
            );
            position += 700_001;
            record::stamp_physical_offset(&mut one, position);
            records.extend(one);
        }
        records
    };
    (0..).zip(bodies).map(queue).collect()
}

fn build(queues: &[Vec<u8>]) -> (Pack, Bytes) {
    let mut builder = Builder::new(ID);
    for (queue_id, records) in (0..).zip(queues) {
        let key = QueueKey { topic: 9, queue_id };
        builder.add("T", key, FIRST, records).unwrap();
    }
    let pack = builder.finish("prefix");
    let object = pack.parts.concat().into();
    (pack, object)
}

fn block_of(object: &Bytes, row: &ChunkRow) -> Bytes {
    object.slice(row.at as usize..(row.at + row.stored) as usize)
}

/// Requires that an object has exactly these records, and that its index finds each one.
fn require_content(object: &Bytes, queues: &[Vec<u8>]) -> Footer {
    let footer = pack::verify(object).unwrap();
    assert_eq!(footer.chunks.len(), queues.len());
    let row = PackRow {
        bytes: object.len() as u32,
        sections: footer.sections.clone(),
        ..PackRow::default()
    };
    let section = |range: Option<std::ops::Range<u32>>| {
        let range = range.unwrap();
        pack::unblock(&object.slice(range.start as usize..range.end as usize)).unwrap()
    };
    assert_eq!(
        Footer::decode(&section(pack::footer_range(&row))).unwrap(),
        footer
    );
    for (number, (described, records)) in footer.chunks.iter().zip(queues).enumerate() {
        let block = block_of(object, &described.chunk);
        let chunk = Chunk::decode(&block, described.queue_id, &described.chunk).unwrap();
        let records: Vec<RecordRef<'_>> = record::records(records).flatten().collect();
        assert_eq!(chunk.offsets(), FIRST..FIRST + records.len() as u64);
        for record in records {
            let position = chunk.units(record.queue_offset(), 1)[0].physical_offset;
            assert_eq!(chunk.record(position).unwrap(), record.as_bytes());
            let keys = record.keys().map(|key| pack::key_hash("T", key));
            let hashes: Vec<_> = keys.chain([pack::position_hash(position)]).collect();
            assert_eq!(hashes.len(), 4);
            for hash in hashes {
                let partition = section(pack::partition_range(&row, hash));
                assert!(pack::candidates(&partition, hash).contains(&number));
            }
        }
    }
    footer
}

fn bodies() -> impl Strategy<Value = Vec<Vec<Vec<u8>>>> {
    let body = prop_oneof![vec(any::<u8>(), 0..400), vec(0..2u8, 0..400)];
    vec(vec(body, 1..6), 1..4)
}

/// Gives bytes a valid checksum, so that the decoder behind it sees them.
fn with_checksum(mut bytes: Vec<u8>) -> Bytes {
    bytes.put_u32(crc32c::crc32c(&bytes));
    bytes.into()
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(48),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_pack_round_trips(bodies in bodies()) {
        let queues = queues(&bodies);
        let (pack, object) = build(&queues);
        let footer = require_content(&object, &queues);
        prop_assert_eq!((footer.chunks, footer.sections), (pack.chunks, pack.row.sections));
        prop_assert_eq!(pack.row.bytes as usize, object.len());
    }

    #[test]
    fn a_changed_or_truncated_pack_is_rejected(bodies in bodies(), at: Index, mask in 1..=255u8) {
        let (pack, object) = build(&queues(&bodies));
        let (at, mut changed) = (at.index(object.len()), object.to_vec());
        changed[at] ^= mask;
        let changed = Bytes::from(changed);
        for bad in [changed.clone(), object.slice(..at), object.slice(at + 1..)] {
            prop_assert!(pack::verify(&bad).is_err());
        }
        for it in pack.chunks {
            let block = block_of(&changed, &it.chunk);
            let is_intact = block == block_of(&object, &it.chunk);
            prop_assert_eq!(Chunk::decode(&block, it.queue_id, &it.chunk).is_ok(), is_intact);
            let short = block.slice(..at % block.len());
            prop_assert!(Chunk::decode(&short, it.queue_id, &it.chunk).is_err());
        }
    }

    #[test]
    fn a_chunk_is_not_taken_for_another(bodies in bodies()) {
        let (pack, object) = build(&queues(&bodies));
        let row = pack.chunks[0].chunk;
        let block = block_of(&object, &row);
        prop_assert!(Chunk::decode(&block, 1, &row).is_err());
        let counts = [0, row.count - 1, row.count + 1, u32::MAX].map(|count| ChunkRow { count, ..row });
        let firsts = [0, FIRST + 1, u64::MAX].map(|first| ChunkRow { first, ..row });
        for other in counts.iter().chain(&firsts) {
            prop_assert!(Chunk::decode(&block, 0, other).is_err());
        }
    }

    #[test]
    fn arbitrary_bytes_never_panic(
        bytes in vec(any::<u8>(), 0..300),
        codec in 0..3u8,
        size in prop_oneof![0..400u32, any::<u32>()],
        hash: u64,
    ) {
        let row = ChunkRow { count: 1, ..ChunkRow::default() };
        let framed = with_checksum([&[codec][..], &size.to_be_bytes(), &bytes].concat());
        if let Ok(content) = pack::unblock(&framed) {
            prop_assert_eq!(content.len(), size as usize);
        }
        for block in [bytes.clone().into(), with_checksum(bytes.clone()), pack::block(&bytes), framed] {
            prop_assert!(Chunk::decode(&block, 0, &row).is_err());
            for size in [size, block.len() as u32] {
                let object = [&block[..], &size.to_be_bytes(), b"RMQPACK1"].concat();
                prop_assert!(pack::verify(&object.into()).is_err());
            }
        }
        prop_assert!(pack::candidates(&bytes, hash).len() <= bytes.len());
    }

    #[test]
    fn a_footer_that_points_elsewhere_is_rejected(at: u32, stored: u32, sections in vec(any::<u32>(), 2..4)) {
        let (pack, object) = build(&queues(&[vec![vec![1]]]));
        let end = *pack.row.sections.last().unwrap() as usize;
        let mut moved = pack.chunks.clone();
        (moved[0].chunk.at, moved[0].chunk.stored) = (at, stored);
        for (chunks, sections) in [(moved, pack.row.sections), (pack.chunks, sections)] {
            let footer = pack::block(&serde_json::to_vec(&Footer { chunks, sections }).unwrap());
            let size = (footer.len() as u32).to_be_bytes();
            let object = [&object[..end], &footer, &size, b"RMQPACK1"].concat();
            prop_assert!(pack::verify(&object.into()).is_err());
        }
    }
}

#[test]
fn an_index_with_many_partitions_finds_every_record() {
    let queues = queues(&vec![vec![Vec::new(); 400]; 4]);
    let (pack, object) = build(&queues);
    assert!(pack.row.sections.len() > 4);
    require_content(&object, &queues);
}

/// The cache reserves memory for a partition by its stored size.
#[test]
fn a_key_that_all_messages_share_does_not_inflate_a_partition() {
    let keys = format!("KEYS\u{1}{}\u{2}", "same ".repeat(1000));
    let records = (FIRST..FIRST + 100).flat_map(|at| record(("T", 0, at), 0, &keys, b""));
    let (pack, object) = build(&[records.collect()]);
    for range in pack.row.sections.windows(2) {
        let block = object.slice(range[0] as usize..range[1] as usize);
        assert!(pack::unblock(&block).unwrap().len() <= 2 * block.len());
    }
}

/// Stored packs must stay readable, so neither the file nor these numbers may ever change.
#[test]
fn the_first_format_is_still_read() {
    let bodies = [
        vec![vec![b'a'; 300], b"short".to_vec()],
        vec![(0..=255).collect()],
    ];
    let object = Bytes::from_static(include_bytes!("format-1.pack"));
    let footer = require_content(&object, &queues(&bodies));
    let (first, row) = (&footer.chunks[0], footer.chunks[0].chunk);
    assert_eq!((&*first.topic, first.topic_id, row.pack), ("T", 9, ID));
    assert_eq!((row.first_ms, row.last_ms), (START_MS + 40, START_MS + 41));
    // All blocks of the file are compressed.
    let plain = with_checksum(b"\0\0\0\0\x02hi".to_vec());
    assert_eq!(pack::unblock(&plain).unwrap(), b"hi"[..]);

    // The file has one partition, so it does not show the upper half of a hash.
    assert_eq!(pack::key_hash("T", "order-1"), 0x2CA6_C049_8140_35B3);
    assert_eq!(pack::position_hash(0x12_3456_789A), 0x1_2345_3456_789A);
    let row = PackRow {
        sections: vec![10, 20, 30, 40],
        ..PackRow::default()
    };
    assert_eq!(pack::partition_range(&row, (5 << 32) | 1), Some(30..40));
}
