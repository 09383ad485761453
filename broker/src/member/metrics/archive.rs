//! The metrics of the archive and the continuous backup. A member without either has none.

use std::sync::atomic::Ordering::Relaxed;

use raftmq_archive::{Bucket, Operation};
use raftmq_proto::archive::BackupStatus;
use raftmq_server::Page;

use crate::features::messaging::archive::Archive;

pub(super) fn write_archive(page: &mut Page, archive: &Archive, is_leader: bool) {
    let storage = archive.reader.storage();
    if !storage.bucket.is_configured() && !storage.state.has_archive() {
        return;
    }
    write_requests(page, &storage.bucket);
    let Ok(status) = archive.status(false) else {
        return;
    };
    for (name, help, value) in [
        (
            "raftmq_archive_bucket_failing",
            "1 if this member cannot use its broker group's archive.",
            status.bucket_error.is_some().into(),
        ),
        (
            "raftmq_archive_upload_failing",
            "1 if this member is the leader, and its last archive upload, deletion or listing \
             failed.",
            status.upload_error.is_some().into(),
        ),
        (
            "raftmq_archive_bad_objects",
            "Objects that this member has found missing or corrupt, counted up to 32.",
            status.bad_objects.len() as u64,
        ),
        (
            "raftmq_archive_packs",
            "Objects with archived messages.",
            status.packs,
        ),
        (
            "raftmq_archive_bytes",
            "Total size of the objects with archived messages.",
            status.bytes,
        ),
        (
            "raftmq_archive_backlog_bytes",
            "Bytes of sealed segments that are not archived yet, and so cannot be trimmed.",
            status.backlog_bytes,
        ),
        (
            "raftmq_archive_backlog_seconds",
            "How long the oldest sealed segment has waited to be archived.",
            status.backlog_ms / 1000,
        ),
        (
            "raftmq_archive_cache_bytes",
            "Memory for archived messages, including fetches in flight.",
            status.cache_bytes,
        ),
    ] {
        page.gauge(name, help, &[], value);
    }
    let name = "raftmq_archive_dropped_messages_total";
    let help = "Messages that were trimmed before they were archived (archiveDropWhenFull).";
    page.counter(name, help, &[], status.dropped_messages);
    if let Some(backup) = status.backup.filter(|_| is_leader) {
        write_backup(page, &backup);
    }
}

fn write_requests(page: &mut Page, bucket: &Bucket) {
    for (operation, label) in Operation::ALL {
        let counts = bucket.counts(operation);
        for (name, help, value) in [
            (
                "raftmq_archive_requests_total",
                "Requests to the bucket, excluding immediate retries.",
                &counts.requests,
            ),
            (
                "raftmq_archive_request_errors_total",
                "Failed requests to the bucket.",
                &counts.errors,
            ),
            (
                "raftmq_archive_transferred_bytes_total",
                "Bytes uploaded or downloaded by successful requests to the bucket.",
                &counts.bytes,
            ),
        ] {
            page.counter(name, help, &[("operation", label)], value.load(Relaxed));
        }
    }
}

fn write_backup(page: &mut Page, backup: &BackupStatus) {
    let help = "1 if the continuous backup's last upload failed; from the leader.";
    page.gauge("raftmq_backup_failing", help, &[], backup.error.is_some());
    let help = "Committed bytes that are not in the backup; from the leader.";
    page.gauge(
        "raftmq_backup_backlog_bytes",
        help,
        &[],
        backup.backlog_bytes,
    );
    for (name, help, ms) in [
        (
            "raftmq_backup_earliest_timestamp_seconds",
            "The earliest time to which the group can be restored, or 0; from the leader.",
            backup.earliest_timestamp,
        ),
        (
            "raftmq_backup_latest_timestamp_seconds",
            "The latest time to which the group can be restored, or 0; from the leader.",
            backup.latest_timestamp,
        ),
    ] {
        page.gauge(name, help, &[], ms as f64 / 1000.0);
    }
}
