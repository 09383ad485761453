//! The commands for topic links. Each broker group has its own row of a link, and copies its share
//! of the source's queues.

mod change;
mod findings;
mod status;

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use raftmq_client::{Admin, Error};
use raftmq_proto::body::{BrokerData, ClusterInfo, from_json};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::link::{LinkStatus, NAME_FIELD};

use super::{Command, clusters};
pub(crate) use findings::findings;

pub(super) const COMMANDS: [Command; 4] = [
    change::UPDATE,
    status::COMMAND,
    change::RESET,
    change::DELETE,
];

const STATUS_WITHIN: Duration = Duration::from_secs(3);

/// What the broker groups say about their links.
#[derive(Default)]
pub(crate) struct Survey {
    /// For each broker group that has responded, the address that did.
    addresses: BTreeMap<String, String>,
    links: Vec<LinkStatus>,
    /// The first failure of a group.
    failure: Option<anyhow::Error>,
}

impl Survey {
    /// Asks the groups of one cluster or all, about one link with its queues or about all.
    pub(crate) async fn of(
        admin: &Admin,
        info: &ClusterInfo,
        cluster: Option<&str>,
        link: Option<&str>,
    ) -> anyhow::Result<Survey> {
        let groups = match cluster {
            Some(cluster) => clusters::groups(info, cluster)?,
            None => info.broker_addr_table.values().collect(),
        };
        let mut requests = Vec::new();
        for group in &groups {
            requests.push(ask(admin, group, link));
        }
        let mut survey = Survey::default();
        for (group, outcome) in groups.iter().zip(join_all(requests).await) {
            let name = &group.broker_name;
            match outcome {
                Ok((address, links)) => {
                    survey.addresses.insert(name.clone(), address);
                    survey.links.extend(links);
                }
                Err(error) => {
                    let error = error.context(format!("query the links of broker group {name}"));
                    survey.failure.get_or_insert(error);
                }
            }
        }
        survey
            .links
            .sort_by(|a, b| a.config.name.cmp(&b.config.name));
        Ok(survey)
    }
}

/// Any member forwards the request to its leader.
async fn ask(
    admin: &Admin,
    group: &BrokerData,
    link: Option<&str>,
) -> anyhow::Result<(String, Vec<LinkStatus>)> {
    let mut request = RemotingCommand::request(request::RAFT_LINK_STATUS);
    if let Some(link) = link {
        request = request.with_field(NAME_FIELD, link);
    }
    let mut failure = anyhow::anyhow!("it has no member");
    for address in group.broker_addrs.values() {
        let links = match admin.invoke(address, request.clone(), STATUS_WITHIN).await {
            Ok(response) => from_json(&response.body.to_bytes())?,
            Err(error) if has_none(&error) => Vec::new(),
            Err(error @ Error::Refused { .. }) => return Err(error.into()),
            Err(error) => {
                failure = error.into();
                continue;
            }
        };
        return Ok((address.clone(), links));
    }
    Err(failure)
}

/// Also true for RocketMQ and earlier versions.
fn has_none(error: &Error) -> bool {
    matches!(
        error.code(),
        Some(response::QUERY_NOT_FOUND | response::REQUEST_CODE_NOT_SUPPORTED)
    )
}
