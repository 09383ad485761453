//! What `doctor` says about archives and continuous backups.

use std::collections::BTreeSet;

use raftmq_client::Admin;
use raftmq_client::local_time::now_ms;
use raftmq_proto::body::ClusterInfo;
use raftmq_proto::table::FEATURE_LEVEL_ARCHIVE;

use super::{Group, Member, survey, within};
use crate::command::findings::{Finding, catalog};
use crate::command::live::unchecked::Unchecked;

/// A sealed segment that waits for longer is no ordinary upload.
const BACKLOG_SECONDS_MAX: u64 = 900;
const BACKUP_SECONDS_MAX: i64 = 120;
/// Each queue adds a row for every segment in which it has a message.
const QUEUES_MAX: u64 = 10_000;

/// Problems, and advice.
pub(crate) async fn findings(
    admin: &Admin,
    info: &ClusterInfo,
    gaps: &Unchecked,
) -> (Vec<Finding>, Vec<Finding>) {
    let groups = Vec::from_iter(info.broker_addr_table.values());
    let (groups, outcome) = survey(admin, &groups, true).await;
    let problems = groups.iter().flat_map(|it| problems(it, now_ms()));
    gaps.ok("archives", outcome);
    (
        problems.collect(),
        groups
            .iter()
            .flat_map(|it| advice(it).into_iter().chain(versions(it)))
            .chain(former_prefixes(&groups))
            .collect(),
    )
}

fn problems(group: &Group, now_ms: i64) -> Vec<Finding> {
    let (name, status, mut found) = (&group.name, &group.status, Vec::new());
    if status.prefix.is_empty() {
        found.extend(not_created(group));
    } else {
        found.extend(group.members.iter().filter_map(|it| unusable(name, it)));
    }
    if !group.is_from_leader {
        found.push(catalog::archive_unchecked(name));
    }
    let seconds = status.backlog_ms / 1000;
    match &status.upload_error {
        // The leader's own finding has the cause.
        Some(_) if status.bucket_error.is_some() => {}
        Some(error) => found.push(catalog::archive_upload_fails(name, error)),
        None if seconds > BACKLOG_SECONDS_MAX => {
            found.push(catalog::archive_behind(name, &seconds))
        }
        None => {}
    }
    // With the wrong bucket every object seems missing, and nothing must be skipped for that.
    let usable = group
        .members
        .iter()
        .filter(|it| it.status.bucket_error.is_none());
    let bad = BTreeSet::from_iter(usable.flat_map(|it| &it.status.bad_objects));
    found.extend(
        bad.first()
            .map(|first| catalog::archive_bad_objects(name, &bad.len(), first)),
    );
    let queues: u64 = status.topics.iter().map(|it| it.queues).sum();
    if queues > QUEUES_MAX {
        found.push(catalog::archive_many_queues(name, &queues, &QUEUES_MAX));
    }
    if let Some(backup) = &status.backup {
        let seconds = now_ms.saturating_sub(backup.latest_timestamp) / 1000;
        let is_behind = backup.latest_timestamp > 0 && backup.backlog_bytes > 0;
        match &backup.error {
            Some(error) => found.push(catalog::backup_fails(name, error)),
            None if is_behind && seconds > BACKUP_SECONDS_MAX => {
                found.push(catalog::backup_behind(name, &seconds))
            }
            None => {}
        }
    }
    found
}

fn not_created(group: &Group) -> Option<Finding> {
    let name = &group.name;
    if let Some(level) = group.feature_level.filter(|it| *it < FEATURE_LEVEL_ARCHIVE) {
        return Some(catalog::archive_feature_level(
            name,
            &level,
            &FEATURE_LEVEL_ARCHIVE,
        ));
    }
    group
        .status
        .url
        .is_empty()
        .then(|| catalog::archive_partly_configured(name))
}

fn unusable(name: &str, Member { address, status }: &Member) -> Option<Finding> {
    if status.url.is_empty() {
        return Some(catalog::archive_url_missing(&name, address));
    }
    let error = status.bucket_error.as_ref()?;
    Some(catalog::archive_unusable(&name, address, error))
}

/// The count never falls, so it is not a problem that could be solved.
fn advice(group: &Group) -> Option<Finding> {
    let (name, count) = (&group.name, group.status.dropped_messages);
    (count > 0).then(|| catalog::archive_dropped(name, &count))
}

/// Advice, because the original of a restore may go on using its prefix, in a cluster that this one
/// cannot see. A prefix that a known group uses is left out.
fn former_prefixes(groups: &[Group]) -> Vec<Finding> {
    let mut found = Vec::new();
    for Group { name, status, .. } in groups {
        let is_unused = |prefix: &&String| groups.iter().all(|it| it.status.prefix != **prefix);
        let unused = status.former_prefixes.iter().filter(is_unused);
        found.extend(unused.map(|it| catalog::archive_former_prefix(name, &within(status, it))));
    }
    found
}

/// The bucket's lifecycle rules cannot be read, so this is advice too.
fn versions(group: &Group) -> Option<Finding> {
    group
        .status
        .is_versioned
        .then(|| catalog::archive_versioned(&group.name))
}

#[cfg(test)]
mod tests {
    use raftmq_proto::archive::{ArchiveStatus, ArchivedTopic, BackupStatus};

    use super::*;

    /// The problems of a group whose only member has a healthy status with one change.
    fn found(level: u32, change: impl Fn(&mut ArchiveStatus)) -> Vec<String> {
        let mut status = ArchiveStatus {
            url: "s3://b".to_owned(),
            prefix: "id".to_owned(),
            ..ArchiveStatus::default()
        };
        change(&mut status);
        let group = Group {
            name: "g".to_owned(),
            status: status.clone(),
            is_from_leader: true,
            feature_level: Some(level),
            members: vec![Member {
                address: "h:1".to_owned(),
                status,
            }],
            silent: Vec::new(),
        };
        Vec::from_iter(problems(&group, 1_000_000).into_iter().map(|it| it.what))
    }

    #[track_caller]
    fn finds(part: &str, change: impl Fn(&mut ArchiveStatus)) {
        let found = found(FEATURE_LEVEL_ARCHIVE, change);
        assert!(found.len() == 1 && found[0].contains(part), "{found:?}");
    }

    fn backup(backlog_bytes: u64, error: Option<&str>) -> Option<BackupStatus> {
        Some(BackupStatus {
            latest_timestamp: 1000,
            backlog_bytes,
            error: error.map(str::to_owned),
            ..BackupStatus::default()
        })
    }

    #[test]
    fn each_problem_has_one_finding() {
        finds("h:1 has no archiveUrl", |it| it.url.clear());
        finds("the archive: denied", |it| {
            it.upload_error = Some("denied".into())
        });
        finds("waited 901 s", |it| it.backlog_ms = 901_000);
        finds("1 archived object(s): x", |it| {
            it.bad_objects = vec!["x".into()]
        });
        finds("fails: denied", |it| it.backup = backup(1, Some("denied")));
        finds("999 s behind", |it| it.backup = backup(1, None));
        finds("only some members", |it| *it = ArchiveStatus::default());
        finds("10001 queues", |it| {
            it.topics = vec![ArchivedTopic {
                queues: 10_001,
                ..ArchivedTopic::default()
            }];
        });
        assert!(found(11, |it| it.prefix.clear())[0].contains("at feature level 11"));
    }

    #[test]
    fn the_wrong_bucket_is_no_reason_to_skip_messages() {
        finds("cannot use the archive: other", |it| {
            it.bucket_error = Some("other".into());
            it.upload_error = Some("other".into());
            it.bad_objects = vec!["x".into()];
        });
    }

    #[test]
    fn a_former_prefix_is_named_unless_another_group_uses_it() {
        let mut groups = [Group::default(), Group::default()];
        groups[0].status.prefix = "original".into();
        groups[1].status.url = "s3://b".into();
        groups[1].status.former_prefixes = vec!["original".into(), "left".into()];
        let found = former_prefixes(&groups);
        assert!(found.len() == 1 && found[0].what.contains("s3://b/left/"));
    }

    #[test]
    fn an_idle_backup_and_a_new_archive_are_healthy() {
        let level = FEATURE_LEVEL_ARCHIVE;
        assert_eq!(found(level, |it| it.backup = backup(0, None)), [""; 0]);
        assert_eq!(found(level, |it| it.prefix.clear()), [""; 0]);
    }
}
