//! `balanceLeaders`: spreads the leaders of a cluster's broker groups over their hosts.

use anyhow::Context;
use raftmq_proto::body::{GroupMember, GroupMembers};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::RaftTransferLeaderRequestHeader;
use raftmq_proto::properties_file;
use raftmq_scaling::balance::{Placement, plan};
use serde_json::json;

use super::cluster::Group;
use super::{CLUSTER, DRY_RUN, visible};
use crate::command::{Call, Command};

pub(super) const COMMAND: Command = command! {
    "balanceLeaders" as "BalanceLeadersCommand" => run,
    "Spread the leaders of the broker groups evenly over their hosts.",
    use CLUSTER,
    use DRY_RUN,
};

fn host(member: &GroupMember) -> &str {
    member.address.rsplit_once(':').map_or("", |it| it.0)
}

/// The leader, and the members that may take over. A `preferredLeaderId` would undo a transfer.
async fn members(group: &Group<'_>) -> anyhow::Result<(GroupMember, Vec<GroupMember>)> {
    let status = group.query(request::RAFT_MEMBER_STATUS).await?;
    let mut members = GroupMembers::from_json(&status)?.members;
    let leader = members.iter().find(|it| it.role == "leader").cloned();
    let leader = leader.with_context(|| format!("broker group {} has no leader", group.name))?;
    let config = properties_file::parse(&group.query(request::GET_BROKER_CONFIG).await?);
    let is_pinned = config
        .entries
        .iter()
        .any(|it| it.key == "preferredLeaderId" && !it.value.is_empty());
    if is_pinned {
        eprintln!(
            "{} keeps its leader: it has a preferredLeaderId",
            visible(&group.name)
        );
    }
    members.retain(|it| it.role == "voter" && it.answers && !it.recovering && !is_pinned);
    Ok((leader, members))
}

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let mut groups = Vec::new();
    for group in Group::registered(call.admin, call.given.required("c")).await? {
        groups.push((members(&group).await?, group));
    }
    let mut placements = Vec::new();
    for ((leader, others), _) in &groups {
        placements.push(Placement {
            leader: host(leader),
            candidates: others.iter().chain([leader]).map(host).collect(),
        });
    }
    let (mut rows, is_dry) = (Vec::new(), call.given.has("dry-run"));
    for (((leader, others), group), target) in groups.iter().zip(plan(&placements)) {
        let Some(next) = others
            .iter()
            .find(|it| host(it) == target && host(leader) != target)
        else {
            continue;
        };
        if !is_dry {
            let header = RaftTransferLeaderRequestHeader {
                member_id: Some(next.id.try_into()?),
            };
            group
                .call(RemotingCommand::request(request::RAFT_TRANSFER_LEADER).with_header(&header))
                .await?;
        }
        let verb = if is_dry { "would move" } else { "moved" };
        let (name, from, to) = (visible(&group.name), leader.id, next.id);
        let host = visible(target);
        call.note(format!(
            "{verb} the leader of {name} from n{from} to n{to} on {host}"
        ))?;
        rows.push(
            json!({"brokerName": group.name, "from": leader.id, "to": next.id, "host": target}),
        );
    }
    if !call.json(|| json!(rows))? && rows.is_empty() {
        writeln!(call.out, "no transfer would spread the leaders more evenly")?;
    }
    Ok(())
}
