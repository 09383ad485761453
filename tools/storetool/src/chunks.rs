//! Downloads chunks of the archive for a stopped member.

use anyhow::Context as _;
use raftmq_archive::pack::Chunk;
use raftmq_archive::{Bucket, Error, rows};
use raftmq_proto::archive::{ChunkRow, Settings};
use raftmq_store::State;

/// The inner error is a missing or corrupt object. The outer one may pass with a retry.
pub(crate) async fn fetch(
    state: &State,
    bucket: &Bucket,
    settings: &Settings,
    (topic, queue_id): (&str, i32),
    row: &ChunkRow,
) -> anyhow::Result<Result<Chunk, Error>> {
    let pack = rows::pack(state, row.pack)?.context("a chunk has no pack")?;
    let range = u64::from(row.at)..u64::from(row.at) + u64::from(row.stored);
    for prefix in settings.prefixes(&pack) {
        let object = row.pack.object(prefix);
        let block = match bucket.get(&object, Some(range.clone())).await {
            Err(Error::Missing(_)) => continue,
            Err(corrupt @ Error::Corrupt { .. }) => return Ok(Err(corrupt)),
            block => block?,
        };
        let chunk = Chunk::decode(&block, queue_id, row).and_then(|it| it.of_topic(topic));
        return Ok(chunk.map_err(|defect| Error::corrupt(&object, defect)));
    }
    Ok(Err(Error::Missing(row.pack.object(&pack.prefix))))
}
