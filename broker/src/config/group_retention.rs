//! The settings that decide which messages are deleted, and how config files change them. Pure.
//!
//! These settings belong to the broker group, and are one row of its log. A member's config file
//! may be outdated, so the rules are not symmetric:
//!
//! - `updateBrokerConfig` sets a value.
//! - A member that starts with a value that keeps more raises the group's value to it.
//! - Files lower a value only when they were edited, and all members have the same new value.
//!
//! Invariant: nothing but a command or such an edit makes the group keep less. In particular, an
//! absent key, a new member, a removed member and a restore never do.

use std::collections::BTreeMap;

use raftmq_proto::{properties_file, retention};
use serde::{Deserialize, Serialize};

use super::keys;

pub(crate) const RESERVED_TIME: &str = "fileReservedTime";
pub(crate) const DEFAULT_RETENTION: &str = "tieredStoreFileReservedTime";
pub(crate) const BACKUP_WINDOW: &str = "backupWindowHours";

/// Overruled values that are remembered for each key.
const OVERRULED_MAX: usize = 16;

/// Ranks a value: the higher, the more is kept. `None` for an invalid one.
type Rank = fn(&str) -> Option<i64>;

const KEYS: [(&str, Rank); 10] = [
    (RESERVED_TIME, number),
    ("cleanFileForciblyEnable", override_flag),
    ("diskSpaceCleanForciblyRatio", number),
    ("diskSpaceWarningLevelRatio", number),
    (DEFAULT_RETENTION, time),
    (BACKUP_WINDOW, time),
    ("archiveDeleteDelaySeconds", number),
    ("archiveDropWhenFull", override_flag),
    ("minLiteTTl", number),
    ("transactionCheckMax", number),
];

fn number(text: &str) -> Option<i64> {
    properties_file::integer(text)
}

/// A flag that permits deletions.
fn override_flag(text: &str) -> Option<i64> {
    Some(i64::from(!properties_file::boolean(text)))
}

fn time(text: &str) -> Option<i64> {
    if matches!(text, "" | "0") {
        return Some(0);
    }
    let seconds = retention::parse(text).ok()?.map_or(0, |it| it.as_secs());
    i64::try_from(seconds).ok()
}

/// Values by key.
pub(crate) type Texts = BTreeMap<String, String>;

/// The keys that belong to the broker group.
pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    KEYS.into_iter().map(|(name, _)| name)
}

/// How much a value keeps, for comparisons. `None` for an invalid value, and for any other key.
pub(crate) fn rank(key: &str, value: &str) -> Option<i64> {
    let (_, rank) = KEYS.into_iter().find(|(name, _)| *name == key)?;
    rank(value)
}

pub(crate) fn default_of(key: &str) -> &'static str {
    keys::find(key).map_or("", |it| it.default)
}

/// What a member tells the leader once after each start.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Report {
    pub(crate) member: u64,
    /// The keys that its config file or command line names.
    pub(crate) stated: Texts,
    /// The values of its start that commands have replaced since, as before an upgrade's last step.
    pub(crate) replaced: Texts,
    /// For how long it has run.
    pub(crate) uptime_ms: u64,
}

/// What the rules need to know about the group.
#[derive(Debug, Default)]
pub(crate) struct Context {
    pub(crate) log_id: String,
    /// Voters and learners, in all regions.
    pub(crate) members: Vec<u64>,
    /// The values that a version without this row has left in the rows of the archive.
    pub(crate) inherited: Texts,
}

impl Context {
    /// The value of a key that neither the row nor a file has.
    pub(crate) fn fallback(&self, key: &str) -> String {
        let inherited = self.inherited.get(key).map(String::as_str);
        let inherited = inherited.filter(|it| rank(key, it) > rank(key, default_of(key)));
        inherited.unwrap_or_else(|| default_of(key)).to_owned()
    }
}

/// The value of the row, as JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Row {
    /// The values in force.
    pub(crate) values: Texts,
    /// The log whose members `files` describes. A restored group has other files.
    log_id: String,
    /// What each member stated at its last start, and what commands have saved in its file since.
    files: BTreeMap<u64, Texts>,
    /// Whether all members have reported once. Until then, a member without a key counts with the
    /// default, which was in force whenever it led.
    is_complete: bool,
    /// The values that files had when a command replaced them. A file that has one of them again
    /// was probably regenerated from an old template, and not edited.
    overruled: BTreeMap<String, Vec<String>>,
}

impl Row {
    /// Applies an `updateBrokerConfig`.
    pub(crate) fn set(&mut self, key: &str, value: &str) {
        let stated = self.files.values().filter_map(|it| it.get(key).cloned());
        let stated = Vec::from_iter(stated.filter(|it| rank(key, it) != rank(key, value)));
        self.overrule(key, stated);
        self.values.insert(key.to_owned(), value.to_owned());
    }

    /// Records that a command has written values into a member's file. Otherwise a file that loses
    /// them before its next start would look unchanged.
    pub(crate) fn save(&mut self, member: u64, mut values: Texts) {
        values.retain(|key, value| rank(key, value).is_some());
        self.files.entry(member).and_modify(|it| it.extend(values));
    }

    fn overrule(&mut self, key: &str, values: impl IntoIterator<Item = String>) {
        let overruled = self.overruled.entry(key.to_owned()).or_default();
        for value in values {
            if !overruled.contains(&value) && overruled.len() < OVERRULED_MAX {
                overruled.push(value);
            }
        }
    }

    /// Applies a member's start. `is_outdated` selects the keys that a command has set since that
    /// start, for which the report is only recorded.
    pub(crate) fn report(
        &mut self,
        report: &Report,
        group: &Context,
        is_outdated: impl Fn(&str) -> bool,
    ) {
        if self.log_id != group.log_id {
            // Before its first message, a log may have no ID yet.
            if !self.log_id.is_empty() {
                self.files.clear();
            }
            self.log_id.clone_from(&group.log_id);
        }
        self.files.retain(|id, _| group.members.contains(id));
        let mut stated = report.stated.clone();
        stated.retain(|key, value| rank(key, value).is_some());
        let before = self.files.insert(report.member, stated.clone());
        for key in names() {
            let now = stated.get(key);
            if let Some(replaced) = report.replaced.get(key) {
                self.overrule(key, [replaced.clone()]);
            }
            if is_outdated(key) {
                self.overrule(key, now.cloned());
                continue;
            }
            let was = before.as_ref().and_then(|it| it.get(key));
            if !self.values.contains_key(key)
                && let Some(inherited) = group.inherited.get(key)
            {
                self.raise(key, inherited);
            }
            let is_founder = !self.is_complete && !self.overruled.contains_key(key);
            match now {
                Some(value) => self.raise(key, value),
                None if was.is_some() || is_founder || !self.values.contains_key(key) => {
                    self.raise(key, default_of(key));
                }
                None => {}
            }
            if let Some(value) = now
                && before.is_some()
                && rank(key, value) < self.values.get(key).and_then(|it| rank(key, it))
                && was.and_then(|it| rank(key, it)) != rank(key, value)
                && self.is_agreed(key, value, &group.members)
            {
                self.values.insert(key.to_owned(), value.clone());
                self.overruled.entry(key.to_owned()).and_modify(Vec::clear);
            }
        }
        let has_reported = |id| self.files.contains_key(id);
        self.is_complete |= !group.members.is_empty() && group.members.iter().all(has_reported);
    }

    fn raise(&mut self, key: &str, value: &str) {
        if self.values.get(key).and_then(|it| rank(key, it)) < rank(key, value) {
            self.values.insert(key.to_owned(), value.to_owned());
        }
    }

    /// Whether all members state a value that no command has overruled.
    fn is_agreed(&self, key: &str, value: &str, members: &[u64]) -> bool {
        let is_same = |other: &String| rank(key, other) == rank(key, value);
        let states = |id| (self.files.get(id).and_then(|it| it.get(key))).is_some_and(is_same);
        let mut overruled = self.overruled.get(key).into_iter().flatten();
        !members.is_empty() && members.iter().all(states) && !overruled.any(is_same)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A broker group and the key that a test is about.
    struct Group {
        row: Row,
        context: Context,
        key: &'static str,
    }

    impl Group {
        fn new(key: &'static str, files: [Option<&str>; 3]) -> Group {
            let context = Context {
                log_id: "a".to_owned(),
                members: vec![0, 1, 2],
                inherited: Texts::new(),
            };
            let row = Row::default();
            let mut group = Group { row, context, key };
            for (member, value) in (0..).zip(files) {
                group.start(member, value);
            }
            group
        }

        fn start(&mut self, member: u64, value: Option<&str>) -> &str {
            let stated = Texts::from_iter(value.map(|it| (self.key.to_owned(), it.to_owned())));
            let report = Report {
                member,
                stated,
                ..Report::default()
            };
            self.row.report(&report, &self.context, |_| false);
            &self.row.values[self.key]
        }

        fn restart_all(&mut self, value: Option<&str>) -> &str {
            for member in self.context.members.clone() {
                self.start(member, value);
            }
            &self.row.values[self.key]
        }
    }

    #[test]
    fn every_key_may_change_at_run_time_and_has_a_valid_default() {
        for key in names() {
            assert_eq!(keys::find(key).unwrap().may_change(), Ok(()), "{key}");
            assert!(rank(key, default_of(key)).is_some(), "{key}");
        }
    }

    #[test]
    fn an_upgrade_takes_the_longest_retention_of_any_member() {
        for (files, expected) in [
            ([Some("24"), Some("720"), Some("48")], "720"),
            ([Some("24"), None, Some("24")], "72"),
            ([Some("24"); 3], "24"),
        ] {
            let group = Group::new(RESERVED_TIME, files);
            assert_eq!(group.row.values[RESERVED_TIME], expected, "{files:?}");
        }
        let mut group = Group::new(DEFAULT_RETENTION, [None; 3]);
        group.row = Row::default();
        group.context.inherited = [(DEFAULT_RETENTION.to_owned(), "720".to_owned())].into();
        assert_eq!(group.restart_all(Some("2d")), "720");
    }

    #[test]
    fn one_file_lengthens_and_only_all_files_shorten() {
        let mut group = Group::new(RESERVED_TIME, [Some("48"); 3]);
        assert_eq!(group.start(2, Some("24")), "48");
        assert_eq!(group.start(1, Some("24")), "48");
        assert_eq!(group.start(0, Some("24")), "24");
        assert_eq!(group.start(1, Some("96")), "96");
        assert_eq!(group.start(0, Some("24")), "96");

        let mut group = Group::new("cleanFileForciblyEnable", [Some("false"); 3]);
        assert_eq!(group.restart_all(None), "false");
        assert_eq!(group.restart_all(Some("true")), "true");
        assert_eq!(group.start(0, Some("false")), "false");
    }

    #[test]
    fn a_command_outlives_files_that_lack_it() {
        let mut group = Group::new(DEFAULT_RETENTION, [Some("4d"); 3]);
        group.row.set(DEFAULT_RETENTION, "30d");
        // A read-only file, a rewritten one, the old template again, and no key at all.
        for file in [Some("4d"), Some("30d"), Some("96"), None, Some("long")] {
            assert_eq!(group.restart_all(file), "30d", "{file:?}");
        }
        assert_eq!(group.restart_all(Some("7d")), "7d");
    }

    #[test]
    fn a_key_that_a_command_has_saved_returns_to_its_default_when_it_is_removed() {
        let mut group = Group::new(RESERVED_TIME, [None; 3]);
        group.row.set(RESERVED_TIME, "1");
        group
            .row
            .save(0, [(RESERVED_TIME.to_owned(), "1".to_owned())].into());
        assert_eq!(group.start(1, None), "1", "this file never had the key");
        assert_eq!(group.start(0, None), "72");
    }

    #[test]
    fn a_command_from_before_the_row_outlives_a_read_only_file() {
        let mut group = Group::new(RESERVED_TIME, [None; 3]);
        group.row = Row::default();
        let texts = |value: &str| Texts::from([(RESERVED_TIME.to_owned(), value.to_owned())]);
        for member in 0..3 {
            let report = Report {
                member,
                stated: texts("720"),
                replaced: texts("48"),
                uptime_ms: 0,
            };
            group.row.report(&report, &group.context, |_| false);
        }
        assert_eq!(group.restart_all(Some("48")), "720");
    }

    #[test]
    fn a_restore_a_takeover_and_a_new_member_shorten_nothing() {
        let mut group = Group::new(RESERVED_TIME, [Some("720"); 3]);
        group.context.log_id = "restored".to_owned();
        assert_eq!(group.restart_all(Some("48")), "720");
        assert_eq!(group.restart_all(Some("48")), "720");

        let mut group = Group::new(RESERVED_TIME, [Some("720"); 3]);
        group.context.members.push(3);
        assert_eq!(group.start(3, Some("48")), "720");
        group.context.members = vec![3];
        assert_eq!(group.restart_all(Some("48")), "720");
    }

    #[test]
    fn a_new_member_without_the_key_adopts_the_value_and_a_removed_key_may_lengthen_it() {
        let mut group = Group::new(RESERVED_TIME, [Some("24"); 3]);
        group.context.members.push(3);
        assert_eq!(group.start(3, None), "24");
        assert_eq!(group.start(0, None), "72");
    }
}
