//! The metrics of the archive and the continuous backup. A member without either has none.

use std::sync::atomic::Ordering::Relaxed;

use raftmq_archive::{Bucket, Operation};
use raftmq_proto::archive::BackupStatus;
use raftmq_server::Page;

use crate::features::messaging::archive::Archive;

pub(super) fn write_archive(page: &mut Page, archive: &Archive, is_leader: bool) {
    let storage = archive.cx.history.0.storage();
    if !storage.bucket.is_configured() && !storage.state.has_archive() {
        return;
    }
    write_requests(page, &storage.bucket);
    let Ok(status) = archive.status(false) else {
        return;
    };
    metrics! { page, &[];
        gauge "raftmq_archive_bucket_failing" = status.bucket_error.is_some(),
            "1 if this member cannot use its broker group's archive.";
        gauge "raftmq_archive_upload_failing" = status.upload_error.is_some(),
            "1 if this member is the leader, and its last archive upload, deletion or listing \
             failed.";
        gauge "raftmq_archive_bad_objects" = status.bad_objects.len(),
            "Objects that this member has found missing or corrupt, counted up to 32.";
        gauge "raftmq_archive_packs" = status.packs, "Objects with archived messages.";
        gauge "raftmq_archive_bytes" = status.bytes,
            "Total size of the objects with archived messages.";
        gauge "raftmq_archive_backlog_bytes" = status.backlog_bytes,
            "Bytes of sealed segments that are not archived yet, and so cannot be trimmed.";
        gauge "raftmq_archive_backlog_seconds" = status.backlog_ms / 1000,
            "How long the oldest sealed segment has waited to be archived.";
        gauge "raftmq_archive_cache_bytes" = status.cache_bytes,
            "Memory for archived messages, including fetches in flight.";
        counter "raftmq_archive_dropped_messages_total" = status.dropped_messages,
            "Messages that were trimmed before they were archived (archiveDropWhenFull).";
    }
    if let Some(backup) = status.backup.filter(|_| is_leader) {
        write_backup(page, &backup);
    }
}

fn write_requests(page: &mut Page, bucket: &Bucket) {
    for (operation, label) in Operation::ALL {
        let counts = bucket.counts(operation);
        metrics! { page, &[("operation", label)];
            counter "raftmq_archive_requests_total" = counts.requests.load(Relaxed),
                "Requests to the bucket, excluding immediate retries.";
            counter "raftmq_archive_request_errors_total" = counts.errors.load(Relaxed),
                "Failed requests to the bucket.";
            counter "raftmq_archive_transferred_bytes_total" = counts.bytes.load(Relaxed),
                "Bytes uploaded or downloaded by successful requests to the bucket.";
        }
    }
}

fn write_backup(page: &mut Page, backup: &BackupStatus) {
    metrics! { page, &[];
        gauge "raftmq_backup_failing" = backup.error.is_some(),
            "1 if the continuous backup's last upload failed; from the leader.";
        gauge "raftmq_backup_backlog_bytes" = backup.backlog_bytes,
            "Committed bytes that are not in the backup; from the leader.";
        gauge "raftmq_backup_earliest_timestamp_seconds" =
            backup.earliest_timestamp as f64 / 1000.0,
            "The earliest time to which the group can be restored, or 0; from the leader.";
        gauge "raftmq_backup_latest_timestamp_seconds" = backup.latest_timestamp as f64 / 1000.0,
            "The latest time to which the group can be restored, or 0; from the leader.";
    }
}
