//! Requests to the other broker groups of the cluster, signed with the inner credentials.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use raftmq_proto::absent;
use raftmq_proto::body::KvTable;
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;

use super::Scaling;
use crate::base::request::Refusal;
use crate::features::cluster::servers::Failure;

const RESPOND_WITHIN: Duration = Duration::from_secs(5);

/// The addresses of each broker group, the leader's first.
pub(super) type Directory = BTreeMap<String, Vec<String>>;

fn refusal(who: &str, failure: Failure) -> Refusal {
    let Failure::Rejected(_, code, remark) = failure else {
        return Refusal::busy(format!("{who}: {failure}"));
    };
    let hint = match code {
        response::NO_PERMISSION => " (check innerClientAuthenticationCredentials)",
        response::REQUEST_CODE_NOT_SUPPORTED => " (upgrade it)",
        _ => "",
    };
    Refusal::new(code, format!("{who}{hint}: {remark}"))
}

impl Scaling {
    /// The body of a broker group's response. The request must be safe to repeat.
    pub(super) async fn call(
        &self,
        directory: &Directory,
        name: &str,
        request: &RemotingCommand,
    ) -> Result<Bytes, Refusal> {
        let who = format!("broker group {name}");
        let absent = || Refusal::busy(format!("{who} is not registered, or does not respond"));
        let addresses = directory.get(name).ok_or_else(absent)?;
        let members = self.cx.servers(addresses, RESPOND_WITHIN);
        let response = members.call(request.clone()).await;
        Ok(response.map_err(|it| refusal(&who, it))?.body.into_bytes())
    }

    fn is_neighbor(&self, name: &str, cluster: &str) -> bool {
        cluster == self.cx.names.cluster && name != self.cx.names.broker
    }

    /// The other registered broker groups of the cluster.
    pub(super) async fn directory(&self) -> Result<Directory, Refusal> {
        let nameservers = self.cx.servers(self.cx.nameservers(), RESPOND_WITHIN);
        let info = nameservers.cluster().await;
        let info = info.map_err(|it| refusal("the nameserver", it))?;
        let groups = info.broker_addr_table.into_iter();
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
            .with_field("namespace", absent::KNOWN_GROUPS);
        let calls = self.cx.nameservers().chunks(1).map(|one| {
            let nameserver = self.cx.servers(one, RESPOND_WITHIN);
            nameserver.get_unless::<KvTable>(request.clone(), &[response::QUERY_NOT_FOUND])
        });
        let mut outcomes = join_all(Vec::from_iter(calls)).await;
        // Only the cluster's first broker group needs the word of all: a nameserver may be new.
        if !directory.is_empty() && outcomes.iter().any(Result::is_ok) {
            outcomes.retain(Result::is_ok);
        }
        for outcome in outcomes {
            let known = outcome.map_err(|it| refusal("a nameserver", it))?;
            let known = known.unwrap_or_default().table;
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
