//! `memberStatus`, `addMember`, `promoteMember`, `removeMember`, `replaceMember`, `updateMember`: the members of a broker group. Each
//! command prints the members as they are afterwards.

use std::time::{Duration, Instant};

use raftmq_proto::body::{GroupMember, GroupMembers};
use raftmq_proto::header::RaftChangeMembersRequestHeader;
use raftmq_proto::units::Unit;
use serde_json::json;

use super::clusters::{self, GROUP, MEMBER};
use super::{Call, Command, member_id, regions};
use crate::options::{Need, Opt};

const ID: Opt = Opt::value("i", "memberId", Need::Required, "the member, such as n3");
const ADDRESS: Opt = option! {
    "a" "address" Required "its Raft address, such as 192.168.0.4:40911"
};
const ACROSS: Opt = option! {
    "" "acrossRegions" Flag "allow promoting a member of a standby region"
};
/// How often the status of a member that catches up is asked for.
const LOOK_AGAIN: Duration = Duration::from_millis(500);
/// Entries by which a new member may be behind when it gets the vote.
const CLOSE: u64 = 500;

/// In the order in which they are used.
pub(crate) const COMMANDS: [Command; 6] = [
    command! {
        "memberStatus" as "MemberStatusCommand" => status,
        "List a broker group's members and their replication progress.",
        use MEMBER, use GROUP,
    },
    command! {
        "addMember" as "AddMemberCommand" => change("add"),
        "Add a member, started with raftJoin=true, to a broker group as a learner.",
        use MEMBER, use GROUP, use ID, use ADDRESS,
    },
    command! {
        "promoteMember" as "PromoteMemberCommand" => change("promote"),
        "Promote a learner that has caught up to a voter.",
        use MEMBER, use GROUP, use ID, use ACROSS,
    },
    command! {
        "removeMember" as "RemoveMemberCommand" => change("remove"),
        "Remove a member from its broker group.",
        use MEMBER, use GROUP, use ID,
    },
    command! {
        "replaceMember" as "ReplaceMemberCommand" => replace,
        "Replace a failed member with a new one, started with raftJoin=true.",
        use MEMBER, use GROUP,
        "i" "memberId" Required "the failed member, such as n1",
        "r" "replacement" Required "the new member, such as n3",
        "a" "address" Optional "the new member's Raft address, unless it is already a learner",
        "t" "timeoutSeconds" Optional "time limit for catching up, in seconds (default: 600)",
        use ACROSS,
    },
    command! {
        "updateMember" as "UpdateMemberCommand" => change("move"),
        "Change a member's address.",
        use MEMBER, use GROUP, use ID, use ADDRESS,
    },
];

async fn status(call: Call<'_>) -> anyhow::Result<()> {
    let address = clusters::any_member(call.admin, call.given).await?;
    let members = call.admin.member_status(&address).await?;
    print(call, &members)
}

async fn change(call: Call<'_>, change: &str) -> anyhow::Result<()> {
    let address = clusters::any_member(call.admin, call.given).await?;
    let header = RaftChangeMembersRequestHeader {
        change: change.to_owned(),
        member_id: id(&call, "i")?,
        address: call.given.value("a").map(ToOwned::to_owned),
        replacement: None,
    };
    if change == "promote" && !call.given.has("acrossRegions") {
        regions::require_primary(call.admin, &address, header.member_id).await?;
    }
    let members = call.admin.change_members(&address, &header).await?;
    print(call, &members)
}

/// Adds the new member if need be, waits until it has caught up, and then exchanges the two in one change.
async fn replace(call: Call<'_>) -> anyhow::Result<()> {
    let asked = clusters::any_member(call.admin, call.given).await?;
    let (dead, new) = (id(&call, "i")?, id(&call, "r")?);
    let patience = Duration::from_secs(call.given.amount("t", Unit::Seconds, 600)?);
    let mut members = call.admin.member_status(&asked).await?;
    let find = |members: &GroupMembers| {
        let mut all = members.members.iter();
        all.find(|member| i64::try_from(member.id) == Ok(new))
            .cloned()
    };
    if find(&members).is_none() {
        let Some(place) = call.given.value("a") else {
            anyhow::bail!("n{new} is not a member yet: specify its Raft address with -a");
        };
        let header = RaftChangeMembersRequestHeader {
            change: "add".to_owned(),
            member_id: new,
            address: Some(place.to_owned()),
            replacement: None,
        };
        members = call.admin.change_members(&asked, &header).await?;
    }
    let begin = Instant::now();
    loop {
        let member = find(&members);
        let close = |member: &GroupMember| {
            member.answers
                && !member.recovering
                && member.lag_entries.is_some_and(|lag| lag <= CLOSE)
        };
        if member.as_ref().is_some_and(close) {
            break;
        }
        if begin.elapsed() >= patience {
            let lag = member.and_then(|member| member.lag_entries);
            let lag = lag.map_or_else(|| "?".to_owned(), |lag| lag.to_string());
            anyhow::bail!(
                "n{new} has not caught up within {} s ({lag} entries behind); it remains a \
                 learner, so repeat the command later",
                patience.as_secs()
            );
        }
        tokio::time::sleep(LOOK_AGAIN).await;
        members = call.admin.member_status(&asked).await?;
    }
    if !call.given.has("acrossRegions") {
        regions::require_primary(call.admin, &asked, new).await?;
    }
    let header = RaftChangeMembersRequestHeader {
        change: "replace".to_owned(),
        member_id: dead,
        address: None,
        replacement: Some(new),
    };
    let members = call.admin.change_members(&asked, &header).await?;
    print(call, &members)
}

fn id(call: &Call<'_>, option: &str) -> anyhow::Result<i64> {
    let id = member_id(call.given.value(option).unwrap_or_default())?;
    Ok(i64::try_from(id)?)
}

fn print(mut call: Call<'_>, members: &GroupMembers) -> anyhow::Result<()> {
    if call.json(|| json!(members))? {
        return Ok(());
    }
    writeln!(
        call.out,
        "{:<6} {:<24} {:<10} {:<8} {:>12} {:>12} {:>12} {:>16} {:>10} {:>14} {:>12} {:>6}",
        "#Id",
        "#Address",
        "#Role",
        "#Term",
        "#Last",
        "#Committed",
        "#Applied",
        "#Flushed(B)",
        "#Lag",
        "#Lag(B)",
        "#Contact(ms)",
        "#Level"
    )?;
    for member in &members.members {
        writeln!(call.out, "{}", row(member))?;
    }
    Ok(())
}

fn row(member: &GroupMember) -> String {
    let number = |number: Option<u64>| number.map_or_else(|| "-".to_owned(), |n| n.to_string());
    let role = match (member.answers, member.recovering) {
        (false, _) => format!("{}?", member.role),
        (true, true) => format!("{}*", member.role),
        (true, false) => member.role.clone(),
    };
    format!(
        "{:<6} {:<24} {:<10} {:<8} {:>12} {:>12} {:>12} {:>16} {:>10} {:>14} {:>12} {:>6}",
        format!("n{}", member.id),
        member.address,
        role,
        number(member.term),
        number(member.last_index),
        number(member.committed_index),
        number(member.applied_index),
        number(member.flushed_position),
        number(member.lag_entries),
        number(member.lag_bytes),
        number(member.last_contact_ms),
        number(member.feature_level.map(u64::from)),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_member_has_dashes_and_a_question_mark() {
        let member = GroupMember {
            id: 2,
            address: "h:1".to_owned(),
            role: "voter".to_owned(),
            lag_entries: Some(7),
            ..GroupMember::default()
        };
        let row = row(&member);
        assert_eq!(
            row.split_whitespace().collect::<Vec<_>>(),
            [
                "n2", "h:1", "voter?", "-", "-", "-", "-", "-", "7", "-", "-", "-"
            ]
        );
    }
}
