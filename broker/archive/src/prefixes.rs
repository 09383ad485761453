//! Finds the prefixes of a log's histories. Each is the log ID, with a random suffix after a move.

use futures::TryStreamExt;
use raftmq_proto::archive::Settings;

use crate::{Bucket, Result, marker};

/// The prefixes in the bucket that have the same log ID as `prefix`, which may be one of them.
pub async fn of_log(bucket: &Bucket, prefix: &str) -> Result<Vec<String>> {
    let mut all = bucket.directories().await?;
    all.retain(|it| it.split('-').next() == prefix.split('-').next());
    Ok(all)
}

/// The log's other prefixes that were not created in a later term than the group's own. A group
/// of version 0.10.0 kept no record of those that it left.
pub(crate) async fn earlier(bucket: &Bucket, settings: &Settings) -> Result<Vec<String>> {
    let mut found = Vec::new();
    if settings.prefix == settings.owner() {
        return Ok(found);
    }
    for prefix in of_log(bucket, &settings.prefix).await? {
        let directory = marker::directory(&prefix);
        let terms = bucket
            .list(&directory)
            .map_ok(|it| marker::term_of(&it.name));
        let terms: Vec<_> = terms.try_collect().await?;
        let own = marker::term_of(&settings.marker);
        if prefix != settings.prefix && terms.iter().all(|it| *it <= own) {
            found.push(prefix);
        }
    }
    Ok(found)
}
