//! The consumers that a rebalance can restart, on this member and on the others.
//!
//! A member that has just started knows a consumer only after its next heartbeat, up to 30 s later.
//! So the leader lists and notifies consumers through all members.

use std::collections::{BTreeMap, BTreeSet};

use raftmq_proto::body::{ConsumeType, MessageModel};
use raftmq_proto::frame::RemotingCommand;
use raftmq_remoting::Session;
use serde::{Deserialize, Serialize};

use super::Remedy;
use crate::features::clients::Clients;
use crate::features::clients::registry::{Change, Client, ConsumerGroup};
use crate::features::cluster::peers::{Peers, Stalled};

/// The consumers of a group that can stall, and the topics that they subscribe to.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Candidates {
    pub(super) ids: BTreeSet<String>,
    pub(super) topics: BTreeSet<String>,
    pub(super) is_last_resort: bool,
}

type ByGroup = BTreeMap<String, Candidates>;

fn remedy(client: &Client<Session>) -> Remedy {
    Remedy::of(client.language, client.version)
}

/// Broadcasting consumers do not request the client list, and pull consumers may pause on purpose.
fn members(group: &ConsumerGroup<Session>) -> impl Iterator<Item = &Client<Session>> {
    let rebalances = group.consume_type == ConsumeType::ConsumePassively
        && group.message_model == MessageModel::Clustering;
    let members = group.members();
    members.filter(move |client| rebalances && remedy(client).rebalance)
}

fn list_here(clients: &Clients, only: Option<&str>) -> ByGroup {
    let registry = clients.registry();
    let names = only.map_or_else(|| registry.consumer_groups(), |name| vec![name.to_owned()]);
    let listed = names.into_iter().filter_map(|name| {
        let group = registry.consumer_group(&name)?;
        let found = Candidates {
            ids: members(group).map(|it| it.client_id.clone()).collect(),
            topics: group.subscriptions().keys().cloned().collect(),
            is_last_resort: members(group).any(|it| remedy(it).is_last_resort),
        };
        (!found.ids.is_empty()).then_some((name, found))
    });
    listed.collect()
}

fn notify_here(clients: &Clients, name: &str) {
    let change = clients.registry().consumer_group(name).map(|group| Change {
        group: name.to_owned(),
        members: members(group).map(|it| it.connection.clone()).collect(),
    });
    clients.notify(Vec::from_iter(change));
}

/// The candidates that any member knows, of one consumer group or of all.
pub(super) async fn list(clients: &Clients, only: Option<&str>) -> ByGroup {
    let reported = Peers(&clients.cx.group).stalled::<ByGroup>(only).await;
    let mut all = list_here(clients, only);
    for (name, more) in reported.into_iter().flatten() {
        let known = all.entry(name).or_default();
        known.ids.extend(more.ids);
        known.topics.extend(more.topics);
        known.is_last_resort |= more.is_last_resort;
    }
    all
}

/// Tells the candidates of a consumer group to rebalance.
pub(super) fn notify(clients: &Clients, name: &str) {
    notify_here(clients, name);
    let (group, name) = (clients.cx.group.clone(), name.to_owned());
    clients.cx.runtime.spawn(async move {
        Peers(&group).rebalance(&name).await;
    });
}

/// Responds to the leader's request; `None` for any other request.
pub(crate) fn respond(clients: &Clients, request: &RemotingCommand) -> Option<RemotingCommand> {
    match Stalled::of(request)? {
        Stalled::List(group) => {
            let body = serde_json::to_vec(&list_here(clients, group)).ok()?;
            Some(RemotingCommand::success().with_body(body))
        }
        Stalled::Notify(group) => {
            notify_here(clients, group);
            Some(RemotingCommand::success())
        }
        Stalled::Report => None,
    }
}
