//! The commands for the archive. All members have the same rows, but each has its own connection
//! to the bucket, so all of them are asked.

mod detach;
mod findings;
mod status;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context;
use futures::future::join_all;
use raftmq_client::Admin;
use raftmq_client::local_time::LocalTime;
use raftmq_proto::archive::ArchiveStatus;
use raftmq_proto::body::{BrokerData, from_json};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use tokio::time::timeout;

use super::standbys::Standbys;
use super::{Command, gathered};
pub(super) use findings::findings;

pub(super) const COMMANDS: [Command; 2] = [status::COMMAND, detach::COMMAND];

/// Below `doctor`'s limit, so that a silent member does not hide the others.
const STATUS_WITHIN: Duration = Duration::from_secs(2);
const TOPICS_WITHIN: Duration = Duration::from_secs(10);

/// A broker group that has an archive, or a member with `archiveUrl`.
#[derive(Debug, Default)]
struct Group {
    name: String,
    /// The leader's if it has responded.
    status: ArchiveStatus,
    is_from_leader: bool,
    feature_level: Option<u32>,
    members: Vec<Member>,
    /// The addresses of the members that have not responded.
    silent: Vec<String>,
}

#[derive(Debug, Default)]
struct Member {
    address: String,
    status: ArchiveStatus,
}

pub(super) fn status_request(with_topics: bool) -> RemotingCommand {
    let request = RemotingCommand::request(request::RAFT_ARCHIVE_STATUS);
    request.with_field("topics", with_topics.to_string())
}

/// One member's status. RocketMQ and earlier versions have no archive.
async fn ask(admin: &Admin, address: &str, with_topics: bool) -> anyhow::Result<ArchiveStatus> {
    let request = status_request(with_topics);
    let within = if with_topics {
        TOPICS_WITHIN
    } else {
        STATUS_WITHIN
    };
    match admin.invoke(address, request, within).await {
        Err(error) if error.code() == Some(response::REQUEST_CODE_NOT_SUPPORTED) => {
            Ok(ArchiveStatus::default())
        }
        response => Ok(from_json(&response?.body.to_bytes())?),
    }
}

impl Group {
    /// `None` without an archive. It fails only if no member responds.
    async fn of(admin: &Admin, data: &BrokerData, topics: bool) -> anyhow::Result<Option<Group>> {
        let requests = Vec::from_iter(data.broker_addrs.values().map(|it| ask(admin, it, false)));
        let standbys = async {
            let (found, mut requests) = (Standbys::of(admin, &[data]).await, Vec::new());
            for address in found.addresses.clone() {
                requests.push(async move { (address.clone(), ask(admin, &address, false).await) });
            }
            (found, join_all(requests).await)
        };
        let (outcomes, (found, standbys)) = tokio::join!(join_all(requests), standbys);
        // Without any response, the caller gets an error that says the same.
        if outcomes.iter().any(Result::is_ok) {
            found.warn_of_unlisted();
        }
        let (mut members, mut silent, mut failure) = (Vec::new(), Vec::new(), None);
        for (address, outcome) in data
            .broker_addrs
            .values()
            .cloned()
            .zip(outcomes)
            .chain(standbys)
        {
            match outcome {
                Ok(status) => members.push(Member { address, status }),
                Err(error) => {
                    failure = failure.or(Some(error));
                    silent.push(address);
                }
            }
        }
        if let (Some(error), []) = (failure, &*members) {
            return Err(error);
        }
        let is_off = |it: &Member| it.status.url.is_empty() && it.status.prefix.is_empty();
        if members.iter().all(is_off) {
            return Ok(None);
        }
        let mut group = Group::identified(admin, members).await;
        group.name.clone_from(&data.broker_name);
        group.silent = silent;
        if let Some(member) = group.members.first().filter(|_| topics) {
            group.status.topics = ask(admin, &member.address, true).await?.topics;
        }
        Ok(Some(group))
    }

    /// Finds the leader, and drops the leader endpoint, which leads to one of the other addresses.
    async fn identified(admin: &Admin, members: Vec<Member>) -> Group {
        let requests = members.iter().map(|it| admin.broker_runtime(&it.address));
        let requests = Vec::from_iter(requests.map(|it| timeout(STATUS_WITHIN, it)));
        let view = async {
            let view = admin.member_status(&members.first()?.address);
            timeout(STATUS_WITHIN, view).await.ok()?.ok()
        };
        let (runtimes, view) = tokio::join!(join_all(requests), view);
        let view = view.unwrap_or_default().members;
        let leader = view.iter().find(|it| it.role == "leader").map(|it| it.id);
        let mut group = Group {
            feature_level: view.iter().filter_map(|it| it.feature_level).max(),
            ..Group::default()
        };
        let mut seen = BTreeSet::new();
        for (member, runtime) in members.into_iter().zip(runtimes).rev() {
            let runtime = runtime.ok().and_then(Result::ok).unwrap_or_default().table;
            let id = runtime.get("raftMemberId").and_then(|it| it.parse().ok());
            if id.is_some_and(|id| !seen.insert(id)) {
                continue;
            }
            if !group.is_from_leader {
                group.is_from_leader = id.is_some() && id == leader;
                group.status.clone_from(&member.status);
            }
            group.members.insert(0, member);
        }
        group
    }
}

/// The groups that have an archive, and the first failure.
async fn survey(
    admin: &Admin,
    groups: &[&BrokerData],
    with_topics: bool,
) -> (Vec<Group>, anyhow::Result<()>) {
    let responses = join_all(groups.iter().map(|it| Group::of(admin, it, with_topics))).await;
    let (found, outcome) = gathered(groups.iter().zip(responses).map(|(data, response)| {
        response.with_context(|| format!("query the archive of broker group {}", data.broker_name))
    }));
    (found.into_iter().flatten().collect(), outcome)
}

/// Where a group's objects are; `None` if it has no archive.
pub(super) fn place(status: &ArchiveStatus) -> Option<String> {
    (!status.prefix.is_empty()).then(|| within(status, &status.prefix))
}

/// The URL of a prefix in a group's bucket.
fn within(status: &ArchiveStatus, prefix: &str) -> String {
    let url = match status.url.trim_end_matches('/') {
        "" => "<archiveUrl>",
        url => url,
    };
    format!("{url}/{prefix}/")
}

fn size(bytes: u64) -> String {
    match bytes {
        ..0x4000_0000 => format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20)),
        _ => format!("{:.1} GiB", bytes as f64 / f64::from(1 << 30)),
    }
}

/// 0 is no time.
fn time(ms: i64) -> String {
    match ms {
        0 => "-".to_owned(),
        _ => LocalTime::from_epoch_ms(ms).to_seconds_text(),
    }
}
