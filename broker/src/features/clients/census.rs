//! Lists the clients of a whole broker group, each once, for the connection metrics.
//!
//! No single member knows them: a consumer that pulls registers with every member, while a gRPC
//! client or a producer behind a load balancer registers with any one.

use std::collections::BTreeSet;

use raftmq_proto::body::ConsumeType;
use raftmq_proto::frame::RemotingCommand;
use raftmq_remoting::Session;
use serde::{Deserialize, Serialize};

use super::Clients;
use super::registry::Client;
use crate::base::request::{Outcome, Refusal};
use crate::features::cluster::peers::Peers;

/// A client in one of its groups.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Registration {
    pub(crate) group: String,
    /// `push`, `pull` or `pop`; `None` for a producer.
    pub(crate) mode: Option<String>,
    pub(crate) language: String,
    pub(crate) version: i32,
    /// The CRC of the client ID, which may be long.
    client: u32,
}

impl Registration {
    fn new(group: &str, mode: Option<&str>, client: &Client<Session>) -> Registration {
        Registration {
            group: group.to_owned(),
            mode: mode.map(str::to_owned),
            language: client.language.name().to_ascii_lowercase(),
            version: client.version,
            client: crc32fast::hash(client.client_id.as_bytes()),
        }
    }
}

impl Clients {
    /// The clients of this member, and of the others that respond in time.
    pub(crate) async fn census(&self) -> BTreeSet<Registration> {
        let listed = Peers(&self.cx.group).census::<Vec<Registration>>().await;
        let others = listed.into_iter().flatten();
        others.chain(self.own_registrations()).collect()
    }

    /// Responds to another member with this member's clients.
    pub(crate) fn report_census(&self) -> Outcome {
        let body = serde_json::to_vec(&self.own_registrations());
        let body = body.map_err(Refusal::error)?;
        Ok(RemotingCommand::success().with_body(body))
    }

    fn own_registrations(&self) -> Vec<Registration> {
        let registry = self.registry();
        let mut all = Vec::new();
        for (group, clients) in registry.producer_groups() {
            all.extend(clients.map(|client| Registration::new(group, None, client)));
        }
        for name in registry.consumer_groups() {
            let Some(group) = registry.consumer_group(&name) else {
                continue;
            };
            let mode = Some(match group.consume_type {
                ConsumeType::ConsumePassively => "push",
                ConsumeType::ConsumeActively => "pull",
                ConsumeType::ConsumePop => "pop",
            });
            let members = group.members();
            all.extend(members.map(|client| Registration::new(&name, mode, client)));
        }
        all
    }
}
