//! Reads the rows of links.

use raftmq_proto::body::{from_json, to_json};
use raftmq_proto::command::Write;
use raftmq_proto::link::{Cursor, LinkConfig, SourceQueue, cursors_prefix};
use raftmq_proto::table;
use raftmq_raft::Group;
use serde::{Deserialize, Serialize};

use crate::base::request::Refusal;
use crate::base::runtime::spawn_blocking;

/// Most links of a broker group.
pub(super) const LINKS_MAX: usize = 16;
/// Most source queues that one link copies in one broker group.
pub(super) const QUEUES_MAX: usize = 4096;

/// The value of a row of [`table::LINKS`]. It has no `Debug`, because of the password.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct StoredLink {
    pub(super) config: LinkConfig,
    pub(super) secret_key: String,
    pub(super) dropped: Totals,
    /// The history in which the link got its ID; empty until it has run with one.
    pub(super) history: String,
    /// The name of this broker group when it got the link; empty in a row of 0.10.0.
    pub(super) own_name: String,
}

/// The sums over cursors. Those of dropped cursors are stored, so that no count ever falls.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Totals {
    pub(super) copied: u64,
    pub(super) skipped: u64,
    pub(super) omitted: u64,
    /// The number of cursors with [`Cursor::unchecked`].
    pub(super) unchecked: u64,
}

impl Totals {
    pub(super) fn add(&mut self, cursor: &Cursor) {
        self.copied += cursor.copied;
        self.skipped = self.skipped.saturating_add(cursor.skipped);
        self.omitted += cursor.omitted;
        self.unchecked += u64::from(cursor.unchecked);
    }
}

impl StoredLink {
    /// Which of [`LinkConfig::groups`] this broker group is. A rename, or a restore under another
    /// name, does not change its share of the queues. In an older row, any cursor shows it.
    pub(super) fn share(&self, cursors: &[(SourceQueue, Cursor)], broker: &str) -> String {
        let groups = &self.config.groups;
        let stored = Some(&*self.own_name).filter(|it| !it.is_empty());
        let shown = || raftmq_link::owner(groups, &cursors.first()?.0);
        let sole = groups
            .first()
            .filter(|_| groups.len() == 1)
            .map(String::as_str);
        let share = stored.or_else(shown).or(sole);
        share.unwrap_or(broker).to_owned()
    }

    pub(super) fn write(&self) -> Write {
        Write::put(table::LINKS, &*self.config.name, to_json(self))
    }
}

async fn read(
    group: &Group,
    table: u16,
    from: Vec<u8>,
    max: usize,
) -> Result<Vec<(Vec<u8>, Vec<u8>)>, Refusal> {
    let state = group.store().state.clone();
    Ok(spawn_blocking(move || state.rows(table, &from, max)).await??)
}

fn unreadable(key: &[u8]) -> Refusal {
    Refusal::error(format!("the link row {} is unreadable", key.escape_ascii()))
}

pub(super) async fn links(group: &Group) -> Result<Vec<StoredLink>, Refusal> {
    let rows = read(group, table::LINKS, Vec::new(), LINKS_MAX).await?;
    let parse = |(key, value): &(Vec<u8>, Vec<u8>)| {
        from_json(value).map_err(|_may_quote_password| unreadable(key))
    };
    rows.iter().map(parse).collect()
}

pub(super) async fn cursors(
    group: &Group,
    link: &str,
) -> Result<Vec<(SourceQueue, Cursor)>, Refusal> {
    let prefix = cursors_prefix(link);
    let rows = read(group, table::LINK_CURSORS, prefix.clone(), QUEUES_MAX).await?;
    let own = rows.iter().map_while(|(key, value)| {
        let queue = SourceQueue::of_key(key.strip_prefix(&*prefix)?);
        Some(
            queue
                .zip(Cursor::of_row(value))
                .ok_or_else(|| unreadable(key)),
        )
    });
    own.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renamed_group_keeps_its_share() {
        let mut link = StoredLink::default();
        link.config.groups = vec!["a".to_owned()];
        assert_eq!(link.share(&[], "new"), "a");

        link.config.groups.push("b".to_owned());
        assert_eq!(link.share(&[], "b"), "b");
        let shares = [0, 1].map(|queue_id| {
            let queue = SourceQueue {
                queue_id,
                ..SourceQueue::default()
            };
            link.share(&[(queue, Cursor::default())], "new")
        });
        assert!(shares == ["a", "b"] || shares == ["b", "a"], "{shares:?}");

        link.own_name = "b".to_owned();
        assert_eq!(link.share(&[], "a"), "b");
    }
}
