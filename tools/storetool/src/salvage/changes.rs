//! Names the changes after a fork that are no messages, and that an operator has to repeat. Pure.
//!
//! Only what the new primary rebuilds by itself is left out, so a table or namespace that is added
//! later is listed unless it is named here.

use std::collections::BTreeSet;

use raftmq_proto::body::{SubscriptionGroupConfig, TopicConfig};
use raftmq_proto::command::{DeleteKv, Op, PutKv, Write};
use raftmq_proto::table;

/// Further changes are only counted as one.
const LISTED_MAX: usize = 10_000;
/// KV namespaces of queue locks, switchovers, consumers' positions, and the tombstones of deletions
/// that are listed themselves.
const REBUILT: [&str; 8] = [
    "deletedTopics",
    "deletedGroups",
    "orderLock",
    "raftmq.regions",
    "raftmq.offsets",
    "raftmq.forks",
    "raftmq.visits",
    "raftmq.broadcasters",
];

#[derive(Default)]
pub(super) struct Changes {
    pub(super) lines: BTreeSet<String>,
    /// Topics that got attributes, which an auto-created topic would lack.
    pub(super) configured: BTreeSet<String>,
}

impl Changes {
    pub(super) fn note(&mut self, line: String) {
        self.lines.insert(match self.lines.len() < LISTED_MAX {
            true => line,
            false => format!("further changes; only the first {LISTED_MAX} are listed"),
        });
    }

    pub(super) fn read(&mut self, op: &Op) {
        let line = match op {
            Op::Step(step) => {
                for line in step.writes.iter().filter_map(of_row) {
                    self.note(line);
                }
                return;
            }
            Op::PutTopic(put) => {
                let topic = TopicConfig::from_json(&put.config_json).unwrap_or_default();
                if !topic.attributes.is_empty() {
                    self.configured.insert(topic.topic_name.clone());
                }
                format!("topic {} was created or changed", topic.topic_name)
            }
            Op::PutGroup(put) => {
                let group = SubscriptionGroupConfig::from_json(&put.config_json);
                let name = group.map(|it| it.group_name).unwrap_or_default();
                format!("consumer group {name} was created or changed")
            }
            Op::DeleteTopic(delete) => format!("topic {} was deleted", delete.topic),
            Op::DeleteGroup(delete) => format!("consumer group {} was deleted", delete.group),
            Op::Expire(expire) => format!("messages of {} were purged or expired", expire.topic),
            Op::PutKv(PutKv { namespace, key, .. }) | Op::DeleteKv(DeleteKv { namespace, key }) => {
                if REBUILT.contains(&&**namespace) {
                    return;
                }
                format!("the setting {namespace}/{} was changed", key.escape_debug())
            }
            Op::SaveOffsets(_) | Op::TrimLog(_) | Op::StartQueue(_) => return,
        };
        self.note(line);
    }
}

fn of_row(write: &Write) -> Option<String> {
    let number = u16::try_from(write.table).ok()?;
    let maintained = [table::FEATURE_LEVEL, table::BROKER_NAME, table::LOG_ID];
    Some(match number {
        table::USERS | table::ACCOUNTS => "users were changed or deleted".to_owned(),
        table::POLICIES => "policies were changed or deleted".to_owned(),
        table::LINKS => "topic links were changed or deleted".to_owned(),
        table::QUOTAS => "quotas were changed or deleted".to_owned(),
        table::POP_MODES => "consume modes were changed or deleted".to_owned(),
        table::RESENT => write
            .value
            .as_ref()
            .map(|_| "dead letters were resent")?
            .to_owned(),
        table::RESETS => {
            write.value.as_ref()?;
            let group = write.key.split(|byte| *byte == 0).next()?;
            format!("consumer group {} was reset", group.escape_ascii())
        }
        table::GROUP if maintained.contains(&&*write.key) => return None,
        table::GROUP => format!("the setting {} was changed", write.key.escape_ascii()),
        table::GIVEN_UP
        | table::POP_CURSORS
        | table::POP_OPEN
        | table::DEDUP
        | table::SKIPS
        | table::LINK_CURSORS
        | table::ARCHIVE..=table::ARCHIVE_DEAD
        | table::LITE_IDS..=table::LITE_SUBSCRIPTIONS
        | table::TIMERS
        | table::TRANSACTIONS => return None,
        _ => format!(
            "the table {} was changed",
            table::name(number).unwrap_or("?")
        ),
    })
}

#[cfg(test)]
mod tests {
    use raftmq_proto::command::Step;

    use super::*;

    #[test]
    fn only_what_the_new_primary_rebuilds_is_left_out() {
        let put = |namespace: &str| {
            Op::PutKv(PutKv {
                namespace: namespace.to_owned(),
                key: "T@g".to_owned(),
                value: Vec::new(),
            })
        };
        let writes = vec![
            Write::put(table::QUOTAS, "topic:T", "{}"),
            Write::put(table::RESETS, "g\0T", "0"),
            Write::delete(table::RESETS, "ended\0T"),
            Write::put(table::GROUP, table::BROKER_PERMISSION, [4]),
            Write::put(table::GROUP, table::LOG_ID, "id"),
            Write::put(table::POP_OPEN, "g", ""),
            Write::put(99, "of a later version", ""),
        ];
        let step = Op::Step(Step { records: 0, writes });
        let mut changes = Changes::default();
        for op in [put("orderLock"), put("forbidden"), step] {
            changes.read(&op);
        }
        let expected = [
            "consumer group g was reset",
            "quotas were changed or deleted",
            "the setting brokerPermission was changed",
            "the setting forbidden/T@g was changed",
            "the table ? was changed",
        ];
        assert_eq!(Vec::from_iter(changes.lines), expected);
    }
}
