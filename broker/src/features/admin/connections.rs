//! The clients that are connected (requests 203, 204, 328).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use raftmq_proto::body::{
    Connection as ConnectionRow, ConsumeType, ConsumerConnection, ProducerConnection, ProducerInfo,
    ProducerTableInfo,
};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    GetConsumerConnectionListRequestHeader, GetProducerConnectionListRequestHeader,
};
use raftmq_remoting::Session;

use super::Admin;
use crate::base::request::{Outcome, PendingRequest, Refusal, json_response};
use crate::base::runtime::spawn;
use crate::base::time::now_ms;
use crate::features::clients::registry::Client;
use crate::features::cluster::peers::Peers;

impl Admin {
    /// Handles requests 203, 204 and 328. A tool gets the clients of all members, because a gRPC
    /// client connects to only one. Another member gets this member's own.
    pub(crate) fn list_clients(self: &Arc<Self>, pending: PendingRequest) {
        let own = match pending.request.code {
            request::GET_CONSUMER_CONNECTION_LIST => self.consumer_connections(&pending),
            request::GET_PRODUCER_CONNECTION_LIST => self.producer_connections(&pending),
            _ => self.all_producers(),
        };
        if pending.is_forwarded() {
            return pending.finish(own);
        }
        let admin = Arc::clone(self);
        spawn(async move {
            let others = Peers(&admin.cx.group).client_lists(&pending.request).await;
            let merged = merge(pending.request.code, own.as_ref().ok(), &others);
            let merged = merged.map(|body| RemotingCommand::success().with_body(body));
            pending.finish(merged.map_or(own, Ok));
        });
    }

    /// Answers `GET_CONSUMER_CONNECTION_LIST` (203).
    pub(crate) fn consumer_connections(&self, pending: &PendingRequest) -> Outcome {
        let header: GetConsumerConnectionListRequestHeader = pending.header()?;
        let registry = self.clients.registry();
        let Some(group) = registry.consumer_group(&header.consumer_group) else {
            let text = format!("the consumer group[{}] not online", header.consumer_group);
            return Err(Refusal::new(response::CONSUMER_NOT_ONLINE, text));
        };
        json_response(&ConsumerConnection {
            connection_set: group.processes().into_iter().map(row).collect(),
            consume_from_where: group.consume_from_where,
            consume_type: group.consume_type,
            message_model: group.message_model,
            subscription_table: group.subscriptions().clone().into_iter().collect(),
        })
    }

    /// Answers `GET_PRODUCER_CONNECTION_LIST` (204).
    pub(crate) fn producer_connections(&self, pending: &PendingRequest) -> Outcome {
        let header: GetProducerConnectionListRequestHeader = pending.header()?;
        let producers = self.clients.registry().producers(&header.producer_group);
        if producers.is_empty() {
            return Err(Refusal::error(format!(
                "the producer group[{}] not exist",
                header.producer_group
            )));
        }
        json_response(&ProducerConnection {
            connection_set: newest(producers.iter()).into_values().map(row).collect(),
        })
    }

    /// Answers `GET_ALL_PRODUCER_INFO` (328).
    pub(crate) fn all_producers(&self) -> Outcome {
        let (now, now_ms) = (Instant::now(), now_ms());
        let info = |client: &Client<Session>| {
            let silent = now.saturating_duration_since(client.seen).as_millis();
            ProducerInfo {
                client_id: client.client_id.clone(),
                language: client.language,
                last_update_timestamp: now_ms - i64::try_from(silent).unwrap_or(i64::MAX),
                // Java prints an address with a slash before it, and tools show this text
                // unchanged.
                remote_ip: format!("/{}", client.connection.peer()),
                version: client.version,
            }
        };
        let registry = self.clients.registry();
        let groups = registry.producer_groups();
        let data = groups.map(|(group, clients)| {
            let producers = newest(clients).into_values().map(info);
            (group.to_owned(), producers.collect())
        });
        json_response(&ProducerTableInfo {
            data: data.collect(),
        })
    }
}

/// The body that lists each client once; `None` if no member has a list.
fn merge(code: i32, own: Option<&RemotingCommand>, others: &[RemotingCommand]) -> Option<Vec<u8>> {
    let id_of: fn(&ConnectionRow) -> &String = |it| &it.client_id;
    let listed = others.iter().filter(|it| it.code == response::SUCCESS);
    let bodies = own.into_iter().chain(listed).map(|it| it.body.to_bytes());
    match code {
        request::GET_CONSUMER_CONNECTION_LIST => {
            let lists = bodies.filter_map(|body| ConsumerConnection::from_json(&body).ok());
            // Consumers that pull register with every member, so this one's view of them counts.
            let mut lists = lists.enumerate().filter_map(|(nth, list)| {
                let is_own = nth == 0 && own.is_some();
                (is_own || list.consume_type == ConsumeType::ConsumePop).then_some(list)
            });
            let mut all = lists.next()?;
            for list in lists {
                add(&mut all.connection_set, list.connection_set, id_of);
                for (topic, subscription) in list.subscription_table {
                    all.subscription_table.entry(topic).or_insert(subscription);
                }
            }
            Some(all.to_json())
        }
        request::GET_PRODUCER_CONNECTION_LIST => {
            let mut lists = bodies.filter_map(|body| ProducerConnection::from_json(&body).ok());
            let mut all = lists.next()?;
            for list in lists {
                add(&mut all.connection_set, list.connection_set, id_of);
            }
            Some(all.to_json())
        }
        _ => {
            let mut all = ProducerTableInfo::default();
            let tables = bodies.filter_map(|body| ProducerTableInfo::from_json(&body).ok());
            for (group, producers) in tables.flat_map(|table| table.data) {
                let known = all.data.entry(group).or_default();
                add(known, producers, |it| &it.client_id);
            }
            Some(all.to_json())
        }
    }
}

/// Adds the clients whose IDs are new.
fn add<T>(all: &mut Vec<T>, more: Vec<T>, id: impl Fn(&T) -> &String) {
    let known = BTreeSet::from_iter(all.iter().map(|it| id(it).clone()));
    all.extend(more.into_iter().filter(|it| !known.contains(id(it))));
    all.sort_by(|a, b| id(a).cmp(id(b)));
}

/// Each client once, by its newest connection. A client has several connections to a leader whose
/// route names several addresses.
fn newest<'c>(
    clients: impl Iterator<Item = &'c Client<Session>>,
) -> BTreeMap<&'c str, &'c Client<Session>> {
    let mut newest: BTreeMap<&str, &Client<Session>> = BTreeMap::new();
    for client in clients {
        let known = newest.entry(&client.client_id).or_insert(client);
        if known.seen < client.seen {
            *known = client;
        }
    }
    newest
}

fn row(client: &Client<Session>) -> ConnectionRow {
    ConnectionRow {
        client_addr: client.connection.peer().to_string(),
        client_id: client.client_id.clone(),
        language: client.language,
        version: client.version,
    }
}
