//! The clients that are connected (requests 203, 204, 328).

use std::collections::BTreeMap;
use std::time::Instant;

use raftmq_proto::body::{
    Connection as ConnectionRow, ConsumerConnection, ProducerConnection, ProducerInfo,
    ProducerTableInfo,
};
use raftmq_proto::code::response;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    GetConsumerConnectionListRequestHeader, GetProducerConnectionListRequestHeader,
};
use raftmq_remoting::Session;

use super::Admin;
use crate::base::request::{Outcome, PendingRequest, Refusal};
use crate::base::time::now_ms;
use crate::features::clients::registry::Client;

impl Admin {
    /// Answers `GET_CONSUMER_CONNECTION_LIST` (203).
    pub(crate) fn consumer_connections(&self, pending: &PendingRequest) -> Outcome {
        let header: GetConsumerConnectionListRequestHeader = pending.header()?;
        let registry = self.clients.registry();
        let Some(group) = registry.consumer_group(&header.consumer_group) else {
            let text = format!("the consumer group[{}] not online", header.consumer_group);
            return Err(Refusal::new(response::CONSUMER_NOT_ONLINE, text));
        };
        let body = ConsumerConnection {
            connection_set: rows(group.members()),
            consume_from_where: group.consume_from_where,
            consume_type: group.consume_type,
            message_model: group.message_model,
            subscription_table: group
                .subscriptions()
                .iter()
                .map(|(topic, s)| (topic.clone(), s.clone()))
                .collect(),
        };
        Ok(RemotingCommand::success().with_body(body.to_json()))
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
        let body = ProducerConnection {
            connection_set: rows(producers.iter()),
        };
        Ok(RemotingCommand::success().with_body(body.to_json()))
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
                // Java prints an address with a slash before it, and tools show this text unchanged.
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
        let body = ProducerTableInfo {
            data: data.collect(),
        };
        Ok(RemotingCommand::success().with_body(body.to_json()))
    }
}

fn rows<'c>(clients: impl Iterator<Item = &'c Client<Session>>) -> Vec<ConnectionRow> {
    newest(clients).into_values().map(row).collect()
}

/// Each client once, by its newest connection. A client has several connections to a leader whose route names several addresses.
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
