//! What a member's rows say about the archive, for operators.

use raftmq_proto::archive::{self, ArchiveStatus, ArchivedTopic, BackupRow, BackupStatus};
use raftmq_proto::table;

use crate::archiver::sealed_end;
use crate::{Reader, Result, Storage, rows};

/// The status without its errors and the backup's progress. It reads rows and units.
pub fn status(reader: &Reader, now_ms: i64, with_topics: bool) -> Result<ArchiveStatus> {
    let Storage {
        state, log, bucket, ..
    } = reader.storage();
    let mut status = ArchiveStatus {
        url: bucket.url().to_owned(),
        is_versioned: bucket.is_versioned(),
        cache_bytes: reader.cache_bytes() as u64,
        ..ArchiveStatus::default()
    };
    let Some(settings) = rows::settings(state)? else {
        return Ok(status);
    };
    let totals = rows::totals(state)?;
    (status.packs, status.bytes) = (totals.packs, totals.bytes);
    status.dropped_messages = totals.dropped;
    let log_id = state.row(table::GROUP, table::LOG_ID)?.unwrap_or_default();
    let is_restored = settings.owner().as_bytes() != log_id;
    if !settings.origins.is_empty() || is_restored {
        rows::packs(state, 0, |_, pack| {
            let is_inherited = is_restored || pack.prefix != settings.prefix;
            status.inherited_packs += u64::from(pack.live > 0 && is_inherited);
            true
        })?;
    }
    status.bad_objects = reader.bad_objects();
    let backup: Option<BackupRow> = state.archive_row(archive::BACKUP)?;
    status.backup = backup.map(|row| BackupStatus {
        window_seconds: row.window_seconds,
        ..BackupStatus::default()
    });
    if let Some(oldest) = state.unarchived()?.iter().map(|it| it.position).min()
        && let Some(end) = sealed_end(log, state, oldest)?
    {
        let last = log.segment_start(state.applied_position().saturating_sub(1));
        status.backlog_bytes = last.saturating_sub(log.segment_start(oldest));
        let next = log.segments()?.into_iter().find(|it| it.position == end);
        let sealed_ms = next.and_then(|it| it.time_ms).unwrap_or(now_ms);
        status.backlog_ms = now_ms.saturating_sub(sealed_ms).max(0).cast_unsigned();
    }
    for topic in state.topics().iter().filter(|_| with_topics) {
        let name = &topic.topic_name;
        let mut summary = ArchivedTopic {
            topic: name.clone(),
            retention_seconds: settings.retention(topic).as_secs(),
            ..ArchivedTopic::default()
        };
        let mut oldest = Vec::new();
        for queue_id in 0..=state.last_queue_id(name).unwrap_or(-1) {
            summary.queues += 1;
            if let Some(it) = state.archived(name, queue_id) {
                summary.messages += it.offsets.end - it.offsets.start;
                let first = state.chunks(it.key, it.offsets.start, 1)?;
                oldest.extend(first.first().map(|it| it.first_ms));
            }
        }
        summary.oldest_timestamp = oldest.into_iter().min().unwrap_or(0);
        summary.has_ended = !state.archives(&settings, topic);
        if summary.messages > 0 || !summary.has_ended {
            status.topics.push(summary);
        }
    }
    status.former_prefixes = [settings.former, settings.origins].concat();
    status.prefix = settings.prefix;
    Ok(status)
}
