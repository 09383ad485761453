//! `doctor`'s findings about members that run but do not work, from what each says of itself.

use std::collections::BTreeMap;

use super::doctor::{Finding, finding};

/// A member's ID and its finding, if its runtime information reports trouble.
pub(super) fn of_member(group: &str, runtime: &BTreeMap<String, String>) -> Option<(u64, Finding)> {
    let id = runtime.get("raftMemberId")?.parse().ok()?;
    let trouble = runtime.get("raftTrouble").filter(|it| !it.is_empty())?;
    let remedy = match runtime.get("raftTroubleCause")?.as_str() {
        "blocked" | "disk" => {
            "check its disk and file system; it resumes when they do. Otherwise stop it, and \
             mqadmin replaceMember"
        }
        "sends" => {
            "check its disk, and its link to the leader's Raft port with full-size packets \
             (firewall, MTU); it recovers automatically"
        }
        "commit" => {
            "no other member can take over: check the followers' disks, and the links to them \
             with full-size packets (firewall, MTU)"
        }
        "replication" => {
            "check its disk, and the leader's link to its Raft port with full-size packets \
             (firewall, MTU); until then the group tolerates one failure less"
        }
        // The member status reports this, also for members of earlier versions.
        "recovering" => return None,
        _ => "see its log",
    };
    let what = format!("member n{id} of {group}: {trouble}");
    Some((id, finding(what, remedy)))
}
