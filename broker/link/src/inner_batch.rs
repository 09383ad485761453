//! RocketMQ stores a batch in a topic with `queue.type=BatchCQ` as one record that takes an offset
//! for each of its messages. Here they become ordinary records.

use bytes::{Bytes, BytesMut};
use raftmq_proto::message::batch::{BatchItem, decode_batch};
use raftmq_proto::message::record::{
    NewRecord, RecordRef, records, stamp_physical_offset, stamp_queue_offset, stamp_store_timestamp,
};

/// RocketMQ's `NEED_UNWRAP_FLAG` and `INNER_BATCH_FLAG`.
const FLAGS: i32 = 1 << 6 | 1 << 7;

fn is_batch(record: &RecordRef<'_>) -> bool {
    record.sys_flag() & FLAGS == FLAGS
}

/// The response to a pull at offset `asked`, which ends before `next`, with one record per offset.
pub(crate) fn unpacked(pulled: Bytes, asked: u64, next: u64) -> Result<Bytes, String> {
    // The reader reports a malformed record once it is the first one.
    let all = || records(&pulled).map_while(Result::ok);
    if !all().any(|it| is_batch(&it)) {
        return Ok(pulled);
    }
    let (mut out, ends) = (
        BytesMut::new(),
        all().skip(1).map(|it| it.queue_offset()).chain([next]),
    );
    for (record, end) in all().zip(ends) {
        let first = record.queue_offset();
        let items =
            is_batch(&record).then(|| decode_batch(record.body()).collect::<Result<Vec<_>, _>>());
        match items {
            // Any producer can set the flags, so the offsets have to agree with them.
            Some(Ok(items)) if (1..=end.saturating_sub(first)).contains(&(items.len() as u64)) => {
                let rejected =
                    |why: String| format!("the batch at offset {first} is rejected: {why}");
                record
                    .verify_body_crc()
                    .map_err(|it| rejected(it.to_string()))?;
                for (offset, item) in (first..end).zip(items).filter(|it| it.0 >= asked) {
                    append(&mut out, &record, offset, &item).map_err(rejected)?;
                }
            }
            _ => out.extend_from_slice(record.as_bytes()),
        }
    }
    Ok(out.freeze())
}

fn append(
    out: &mut BytesMut,
    batch: &RecordRef<'_>,
    offset: u64,
    item: &BatchItem<'_>,
) -> Result<(), String> {
    let record = NewRecord {
        queue_id: batch.queue_id(),
        flag: item.flag,
        sys_flag: batch.sys_flag() & !FLAGS,
        born_timestamp: batch.born_timestamp(),
        born_host: batch.born_host(),
        store_host: batch.store_host(),
        reconsume_times: batch.reconsume_times(),
        prepared_transaction_offset: 0,
        body: item.body,
        topic: batch.topic(),
        properties: &item.properties,
    };
    let start = out.len();
    record.encode(out).map_err(|it| it.to_string())?;
    let record = &mut out[start..];
    stamp_queue_offset(record, offset);
    // A message without a unique key is known by its position, so each gets one within the batch.
    stamp_physical_offset(
        record,
        batch
            .physical_offset()
            .saturating_add(offset - batch.queue_offset()),
    );
    stamp_store_timestamp(record, batch.store_timestamp());
    Ok(())
}
