//! The commands for topic links. Each broker group has its own row of a link, and copies its share
//! of the source's queues.

mod change;
mod findings;
mod status;

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use raftmq_client::Admin;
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
        let groups = clusters::groups_or_all(info, cluster)?;
        let requests = groups.iter().map(|group| ask(admin, group, link));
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
    // RocketMQ and earlier versions have no links either.
    let empty = [
        response::QUERY_NOT_FOUND,
        response::REQUEST_CODE_NOT_SUPPORTED,
    ];
    let addresses = group.broker_addrs.values();
    let (address, response) =
        clusters::first_response(admin, addresses, &request, STATUS_WITHIN, &empty).await?;
    let links = response.map_or_else(|| Ok(Vec::new()), |it| from_json(&it.body.to_bytes()))?;
    Ok((address.clone(), links))
}
