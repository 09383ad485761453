//! Requests to the other broker groups of the cluster, signed with the inner credentials.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use raftmq_proto::body::{ClusterInfo, KvTable};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_remoting::Client;

use super::failed;
use crate::base::names::Names;
use crate::base::request::Refusal;
use crate::config::NodeConfig;

const RESPOND_WITHIN: Duration = Duration::from_secs(5);

/// The addresses of each broker group, the leader's first.
pub(super) type Directory = BTreeMap<String, Vec<String>>;

pub(super) struct Neighbors {
    names: Names,
    nameservers: Vec<String>,
    client: Client,
}

impl Neighbors {
    pub(super) fn new(names: Names, node: &NodeConfig) -> Neighbors {
        Neighbors {
            names,
            nameservers: node.nameservers.addresses.clone(),
            client: Client::new(node.client_options()),
        }
    }

    async fn ask(
        &self,
        who: &str,
        addresses: &[String],
        request: &RemotingCommand,
    ) -> Result<Bytes, Refusal> {
        let succeeded = |it: &RemotingCommand| it.code == response::SUCCESS;
        let mut failure = Refusal::busy(format!("{who} is not registered, or does not respond"));
        for (_, outcome) in self
            .client
            .invoke_any(addresses, request, RESPOND_WITHIN, succeeded)
            .await
        {
            failure = match outcome {
                Ok(it) if succeeded(&it) => return Ok(it.body.into_bytes()),
                Ok(it) => {
                    let hint = match it.code {
                        response::NO_PERMISSION => " (check innerClientAuthenticationCredentials)",
                        response::REQUEST_CODE_NOT_SUPPORTED => " (upgrade it)",
                        _ => "",
                    };
                    Refusal::new(
                        it.code,
                        format!("{who}{hint}: {}", it.remark.unwrap_or_default()),
                    )
                }
                Err(error) => Refusal::busy(format!("{who}: {error}")),
            };
        }
        Err(failure)
    }

    /// The body of a broker group's response. The request must be safe to repeat.
    pub(super) async fn call(
        &self,
        directory: &Directory,
        name: &str,
        request: &RemotingCommand,
    ) -> Result<Bytes, Refusal> {
        let addresses = directory.get(name).map_or(&[][..], Vec::as_slice);
        self.ask(&format!("broker group {name}"), addresses, request)
            .await
    }

    /// Without a nameserver, a broker group has none.
    pub(super) fn may_exist(&self) -> bool {
        !self.nameservers.is_empty()
    }

    fn is_neighbor(&self, name: &str, cluster: &str) -> bool {
        cluster == self.names.cluster && name != self.names.broker
    }

    /// The other registered broker groups of the cluster.
    pub(super) async fn directory(&self) -> Result<Directory, Refusal> {
        let request = RemotingCommand::request(request::GET_BROKER_CLUSTER_INFO);
        let body = self
            .ask("the nameserver", &self.nameservers, &request)
            .await?;
        let groups = ClusterInfo::from_json(&body)
            .map_err(failed)?
            .broker_addr_table
            .into_iter();
        let others = groups.filter(|(name, it)| self.is_neighbor(name, &it.cluster));
        Ok(others
            .map(|(name, it)| (name, it.broker_addrs.into_values().collect()))
            .collect())
    }

    /// Succeeds if the directory has all other broker groups that the nameservers remember. What is
    /// copied depends on each of them, so one that is down must not be taken for one that does not
    /// exist.
    pub(super) async fn check_complete(&self, directory: &Directory) -> Result<(), Refusal> {
        let request = RemotingCommand::request(request::GET_KVLIST_BY_NAMESPACE)
            .with_field("namespace", "KNOWN_BROKER_GROUPS");
        let calls = self
            .nameservers
            .chunks(1)
            .map(|one| self.ask("a nameserver", one, &request));
        let mut outcomes = join_all(Vec::from_iter(calls)).await;
        let has_responded = |it: &Result<Bytes, Refusal>| !matches!(it, Err(refusal) if refusal.code != response::QUERY_NOT_FOUND);
        // Only the cluster's first broker group needs the word of all: a nameserver may be new.
        if !directory.is_empty() && outcomes.iter().any(has_responded) {
            outcomes.retain(has_responded);
        }
        for outcome in outcomes {
            let known = match outcome {
                Err(refusal) if refusal.code == response::QUERY_NOT_FOUND => continue,
                outcome => KvTable::from_json(&outcome?).map_err(failed)?.table,
            };
            if let Some((name, _)) = known.iter().find(|(name, cluster)| {
                self.is_neighbor(name, cluster) && !directory.contains_key(*name)
            }) {
                return Err(Refusal::busy(format!(
                    "broker group {name} is not registered: start it, or use forgetBrokerGroup"
                )));
            }
        }
        Ok(())
    }
}
