//! The broker groups that nameservers remember, and which of them have no registered member.
//!
//! Nameservers do not replicate, and those of RocketMQ and of earlier versions remember nothing.
//! So every nameserver is asked: one that remembers a group is enough to expect it, and one that
//! has a member of it is enough to show that it runs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use raftmq_client::{Admin, Error};
use raftmq_proto::absent::{AbsentGroups, Listing};
use raftmq_proto::body::{ClusterInfo, JsonError, KvTable};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{DeleteKVConfigRequestHeader, GetKVListByNamespaceRequestHeader};

/// The namespace of the KV config in which a nameserver keeps them.
const NAMESPACE: &str = "KNOWN_BROKER_GROUPS";
const TIMEOUT: Duration = Duration::from_secs(5);

/// Cluster names by broker name.
pub type Groups = BTreeMap<String, String>;

/// What one nameserver knows.
#[derive(Debug)]
pub(crate) struct View {
    pub(crate) remembered: Groups,
    pub(crate) registered: BTreeSet<String>,
}

/// Each nameserver's address, and its view or why there is none.
#[derive(Debug)]
pub(crate) struct Survey<'a>(pub(crate) Vec<(&'a str, Result<View, Error>)>);

impl<'a> Survey<'a> {
    /// Asks all nameservers in parallel.
    pub(crate) async fn of(admin: &'a Admin) -> Survey<'a> {
        let addresses = admin.instance().name_servers().addresses();
        let views = join_all(addresses.iter().map(|address| view(admin, address))).await;
        Survey(addresses.iter().map(String::as_str).zip(views).collect())
    }

    /// The nameservers that have responded.
    pub(crate) fn views(&self) -> impl Iterator<Item = (&'a str, &View)> {
        let all = self.0.iter();
        all.filter_map(|(address, view)| Some((*address, view.as_ref().ok()?)))
    }

    /// A nameserver at which a member of the group is registered.
    pub(crate) fn registered_at(&self, name: &str) -> Option<&'a str> {
        let found = self.views().find(|(_, it)| it.registered.contains(name));
        found.map(|(address, _)| address)
    }

    /// The groups that some nameserver remembers, and of which none has a member.
    pub(crate) fn absent(&self) -> Groups {
        let remembered = self.views().flat_map(|(_, it)| it.remembered.clone());
        remembered
            .filter(|(name, _)| self.registered_at(name).is_none())
            .collect()
    }
}

async fn view(admin: &Admin, address: &str) -> Result<View, Error> {
    // In this order, a group that registers for the first time in between is not taken for absent.
    let remembered = remembered(admin, address).await?;
    let request = RemotingCommand::request(request::GET_BROKER_CLUSTER_INFO);
    let body = admin.invoke(address, request, TIMEOUT).await?.body;
    let info = ClusterInfo::from_json(&body.into_bytes()).map_err(|it| unreadable(address, &it))?;
    Ok(View {
        remembered,
        registered: info.broker_addr_table.into_keys().collect(),
    })
}

/// The groups that the nameserver at this address remembers, registered or not.
///
/// # Errors
/// When it does not respond, or rejects the request.
pub async fn remembered(admin: &Admin, address: &str) -> Result<Groups, Error> {
    let header = GetKVListByNamespaceRequestHeader {
        namespace: NAMESPACE.to_owned(),
    };
    let request = RemotingCommand::request(request::GET_KVLIST_BY_NAMESPACE).with_header(&header);
    match admin.invoke(address, request, TIMEOUT).await {
        Ok(response) => KvTable::from_json(&response.body.into_bytes())
            .map(|it| it.table)
            .map_err(|it| unreadable(address, &it)),
        Err(error) if error.code() == Some(response::QUERY_NOT_FOUND) => Ok(Groups::new()),
        Err(error) => Err(error),
    }
}

/// Has the nameserver at this address forget a group. It rejects that while a member is registered.
pub(crate) async fn forget(admin: &Admin, address: &str, name: &str) -> Result<(), Error> {
    let header = DeleteKVConfigRequestHeader {
        namespace: NAMESPACE.to_owned(),
        key: name.to_owned(),
    };
    let request = RemotingCommand::request(request::DELETE_KV_CONFIG).with_header(&header);
    admin.invoke(address, request, TIMEOUT).await.map(drop)
}

fn unreadable(address: &str, error: &JsonError) -> Error {
    Error::Unreadable {
        address: address.to_owned(),
        reason: error.to_string(),
    }
}

/// The broker groups that are missing from the routes, with their queues of a topic. Once a
/// nameserver has responded, a silent one delays this only briefly.
pub(crate) async fn unlisted(admin: &Admin, topic: &str) -> Result<AbsentGroups, Error> {
    const GRACE: Duration = Duration::from_millis(250);
    let mut pending = FuturesUnordered::new();
    for address in admin.instance().name_servers().addresses() {
        pending.push(admin.invoke(address, Listing::request(topic), TIMEOUT));
    }
    let (mut responses, mut outcome, mut patience) = (Vec::new(), Ok(()), 2 * TIMEOUT);
    while let Ok(Some(result)) = tokio::time::timeout(patience, pending.next()).await {
        match result {
            Ok(response) => responses.push(response),
            Err(error) if error.code() == Some(response::TOPIC_NOT_EXIST) => {}
            Err(_) if patience == GRACE => {}
            Err(error) => {
                outcome = Err(error);
                continue;
            }
        }
        (outcome, patience) = (Ok(()), GRACE);
    }
    outcome.map(|()| Listing::of(responses).unwrap_or_default().absent)
}
