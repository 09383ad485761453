//! Reads the [group's retention](crate::config::group_retention) from the applied state, and puts
//! it in force on this member.

use raftmq_proto::archive::{self, BackupRow};
use raftmq_proto::table;
use raftmq_raft::Group;

use crate::base::request::Refusal;
use crate::config::group_retention::{
    self, BACKUP_WINDOW, Context, DEFAULT_RETENTION, RESERVED_TIME, Report, Row, Texts,
};
use crate::config::running::LiveSettings;
use crate::features::cluster::leader::broker_name;

fn unreadable(error: impl std::fmt::Display) -> Refusal {
    Refusal::error(format!("cannot read the broker group's retention: {error}"))
}

/// Whether the log may hold the retention. Until then, each member has its own.
pub(crate) fn is_replicated(group: &Group) -> bool {
    group.store().state.feature_level() >= table::FEATURE_LEVEL_SAFEGUARDS
}

/// The applied row; an empty one if there is none yet.
pub(crate) fn row(group: &Group) -> Result<Row, Refusal> {
    let row = group.store().state.row(table::GROUP, table::RETENTION);
    match row.map_err(unreadable)? {
        Some(json) => serde_json::from_slice(&json).map_err(unreadable),
        None => Ok(Row::default()),
    }
}

/// `window` is the backup's window in force on this member. It stands in for the backup's row,
/// which a restored group deletes before it begins a backup of its own.
pub(crate) fn context(group: &Group, window: &str) -> Result<Context, Refusal> {
    let state = &group.store().state;
    let settings = raftmq_archive::rows::settings(state).map_err(unreadable)?;
    let backup: Option<BackupRow> = state.archive_row(archive::BACKUP).map_err(unreadable)?;
    let mut seconds = Vec::from_iter(backup.map(|it| (BACKUP_WINDOW, it.window_seconds)));
    if let Some(it) = settings {
        seconds.push((RESERVED_TIME, it.local_seconds));
        seconds.push((DEFAULT_RETENTION, it.default_seconds));
    }
    let text = |(key, seconds): (&str, u64)| match seconds % 3600 {
        0 => (key.to_owned(), (seconds / 3600).to_string()),
        _ => (key.to_owned(), format!("{seconds}s")),
    };
    let mut inherited = Texts::from([(BACKUP_WINDOW.to_owned(), window.to_owned())]);
    inherited.retain(|key, value| group_retention::rank(key, value).is_some());
    inherited.extend(seconds.into_iter().map(text));
    Ok(Context {
        log_id: broker_name::log_id(group).unwrap_or_default(),
        members: group.peers().iter().map(|peer| peer.id).collect(),
        inherited,
    })
}

/// Puts the applied values in force. Whatever deletes messages calls this first: after a start, a
/// restore or an election, the settings may still be those of an earlier part of the log.
///
/// # Errors
/// The state cannot be read. Nothing may be deleted then.
pub(crate) fn adopt(group: &Group, settings: &LiveSettings) -> Result<(), Refusal> {
    settings.follow_group(|stated, is_reported, window| {
        let mut row = row(group)?;
        if is_reported {
            return Ok(row.values);
        }
        let context = context(group, window)?;
        if !is_replicated(group) {
            let absent = group_retention::names().filter(|key| !stated.contains_key(*key));
            let fallbacks = absent.map(|key| (key.to_owned(), context.fallback(key)));
            return Ok(Texts::from_iter(fallbacks));
        }
        // The file counts from the first moment, not only once the leader has stored its report.
        let report = Report {
            member: group.self_id(),
            stated,
            ..Report::default()
        };
        row.report(&report, &context, |_| false);
        Ok(row.values)
    })
}
