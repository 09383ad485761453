//! `doctor`'s findings about members that run but do not work, from what each says of itself.

use std::collections::{BTreeMap, BTreeSet};

use raftmq_proto::body::GroupMember;

use crate::command::findings::{Finding, catalog};

/// What the runtime information of a group's members says.
#[derive(Default)]
pub(super) struct Troubles {
    running: BTreeSet<u64>,
    /// By member, `cause: description`.
    reports: BTreeMap<u64, String>,
}

impl Troubles {
    pub(super) fn add(&mut self, runtime: &BTreeMap<String, String>) {
        let own = runtime.get("raftMemberId");
        self.running
            .extend(own.and_then(|id| id.parse::<u64>().ok()));
        self.reports
            .extend(runtime.iter().filter_map(|(key, report)| {
                let id: u64 = key.strip_prefix("raftTrouble.n")?.parse().ok()?;
                Some((id, report.clone()))
            }));
    }

    /// `member` is as the member `told_by` sees it.
    pub(super) fn of(&self, group: &str, member: &GroupMember, told_by: u64) -> Option<Finding> {
        let (id, address) = (member.id, &member.address);
        if let Some((cause, text)) = self.reports.get(&id).and_then(|it| it.split_once(": ")) {
            let finding = match cause {
                "blocked" | "disk" => catalog::member_disk_hangs,
                "sends" => catalog::member_sends_fail,
                "commit" => catalog::member_cannot_commit,
                "replication" => catalog::member_not_replicating,
                // The member status reports this, also for members of earlier versions.
                "recovering" => return None,
                _ => catalog::member_impaired,
            };
            return Some(finding(&id, &group, &text));
        }
        (!member.answers && self.running.contains(&id))
            .then(|| catalog::member_unreached(&id, &group, &told_by, address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_member_that_runs_is_not_taken_for_dead() {
        let mut troubles = Troubles::default();
        let runtime = [("raftMemberId", "1"), ("raftTrouble.n0", "blocked: frozen")];
        troubles.add(&runtime.map(|(k, v)| (k.to_owned(), v.to_owned())).into());
        let what = |id, answers| {
            let member = GroupMember {
                id,
                answers,
                ..GroupMember::default()
            };
            troubles.of("g", &member, 2).map(|found| found.what)
        };
        assert_eq!(what(0, false).unwrap(), "member n0 of g: frozen");
        assert!(what(1, false).unwrap().contains("n2 does not reach it"));
        assert_eq!((what(1, true), what(3, false)), (None, None));
    }
}
