//! The broker group as a Raft group: its members and its leader (requests 41001 to 41003).

use raftmq_proto::address::is_loopback;
use raftmq_proto::body::{GroupMember, GroupMembers, LeaderTransferred};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{RaftChangeMembersRequestHeader, RaftTransferLeaderRequestHeader};
use raftmq_raft::{MemberChange, MemberError, MemberRole, MemberStatus, Peer};
use tokio::time::timeout;

use super::Admin;
use crate::base::request::{Outcome, Refusal, header, json_response};
use crate::features::messaging::offsets::SAVE_WITHIN;

impl Admin {
    /// Answers `RAFT_MEMBER_STATUS` (41001).
    pub(crate) async fn member_status(&self) -> Outcome {
        let members = self.cx.group.member_status().await;
        json_response(&GroupMembers {
            broker_name: self.cx.names.broker.clone(),
            told_by: self.cx.group.self_id(),
            members: members.into_iter().map(body_of).collect(),
        })
    }

    /// Answers `RAFT_CHANGE_MEMBERS` (41003).
    pub(crate) async fn change_members(&self, request: &RemotingCommand) -> Outcome {
        let change = change_of(request)?;
        tracing::info!(?change, "membership change requested");
        if let MemberChange::Add { id, address } = &change {
            check_reachable(&self.cx.names.broker, &self.cx.group.peers(), *id, address)?;
        }
        if let MemberChange::Promote { .. } | MemberChange::Replace { .. } = change {
            self.settings.require_protected_configs().await?;
        }
        match self.cx.group.change_members(change).await {
            Ok(()) => self.member_status().await,
            Err(error @ MemberError::NotLeader(_)) => Err(Refusal::not_leader(error.to_string())),
            Err(error) => Err(Refusal::error(error)),
        }
    }

    /// Answers `RAFT_TRANSFER_LEADER` (41002).
    pub(crate) async fn transfer_leader(&self, request: &RemotingCommand) -> Outcome {
        let header: RaftTransferLeaderRequestHeader = header(request)?;
        let to = header.member_id.map(member_id).transpose()?;
        let from = self.cx.group.self_id();
        // Consumer offsets that are only in this member's memory are saved first: the next leader
        // does not know them.
        drop(timeout(SAVE_WITHIN, self.offsets.save_all()).await);
        let transferred = self.cx.group.transfer_leader(to).await;
        let to = transferred.map_err(Refusal::error)?;
        tracing::info!(to, "leadership transferred on request");
        json_response(&LeaderTransferred {
            broker_name: self.cx.names.broker.clone(),
            from,
            to,
        })
    }
}

fn change_of(request: &RemotingCommand) -> Result<MemberChange, Refusal> {
    let header: RaftChangeMembersRequestHeader = header(request)?;
    let id = member_id(header.member_id)?;
    let missing = |what| Refusal::invalid(format!("{} needs {what}", header.change));
    let address = || header.address.clone().ok_or_else(|| missing("address"));
    Ok(match header.change.as_str() {
        "add" => address().map(|address| MemberChange::Add { id, address })?,
        "promote" => MemberChange::Promote { id },
        "remove" => MemberChange::Remove { id },
        "replace" => {
            let by = header.replacement.ok_or_else(|| missing("replacement"))?;
            let by = member_id(by)?;
            MemberChange::Replace { id, by }
        }
        "move" => address().map(|address| MemberChange::Move { id, address })?,
        other => {
            return Err(Refusal::invalid(format!(
                "change '{other}' is not allowed: add, promote, remove, replace or move"
            )));
        }
    })
}

/// Refuses a new member if it or a member of the group has a loopback address and the other one has not. They are on two machines then,
/// and on each of them a loopback address leads back to that machine. A group that was started without `dLegerPeers` has such an address.
fn check_reachable(broker: &str, members: &[Peer], id: u64, address: &str) -> Result<(), Refusal> {
    let Some((host, port)) = address.rsplit_once(':') else {
        // The group says what an address looks like.
        return Ok(());
    };
    let is_new = members.iter().all(|member| member.id != id);
    let is_local = is_loopback(host);
    let mut members = members.iter();
    let Some(member) = members.find(|member| is_new && is_loopback(&member.host) != is_local)
    else {
        return Ok(());
    };
    let (known, at) = (member.id, member.address());
    Err(Refusal::error(if is_local {
        format!(
            "{address} is a loopback address, so n{known} at {at} could not reach n{id}: use the \
             address at which other hosts reach n{id}, as in mqadmin addMember -g {broker} -i \
             n{id} -a HOST:{port}"
        )
    } else {
        format!(
            "n{known} has the loopback address {at}, so n{id} at {address} could not reach it: \
             first set the address at which other hosts reach n{known}, with mqadmin updateMember \
             -g {broker} -i n{known} -a HOST:{}",
            member.port
        )
    }))
}

fn body_of(member: MemberStatus) -> GroupMember {
    let role = match member.role {
        MemberRole::Leader => "leader",
        MemberRole::Voter => "voter",
        MemberRole::Learner => "learner",
    };
    let ms = |time: std::time::Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    GroupMember {
        id: member.id,
        address: member.address,
        role: role.to_owned(),
        answers: member.answers,
        recovering: member.recovering,
        term: member.term,
        last_index: member.last.map(|id| id.index),
        committed_index: member.committed.map(|id| id.index),
        applied_index: member.applied.map(|id| id.index),
        flushed_position: member.flushed_position,
        lag_entries: member.lag_entries,
        lag_bytes: member.lag_bytes,
        last_contact_ms: member.silent.map(ms),
        feature_level: member.feature_level,
    }
}

/// A member's id as it came over the wire.
fn member_id(id: i64) -> Result<u64, Refusal> {
    u64::try_from(id)
        .map_err(|_negative| Refusal::invalid(format!("{id} is not a valid member ID")))
}
