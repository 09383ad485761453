//! The proxy's remoting port, which clients use as their nameserver. It forwards only requests for
//! routes, with the client's own signature, so it does not expose the nameservers' other commands.

use std::sync::Arc;
use std::time::Duration;

use raftmq_proto::address;
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_remoting::{Client, ClientOptions, Handler, Responder, hedge};

const RESPONSE_WITHIN: Duration = Duration::from_secs(3);

pub(super) struct Routes {
    client: Arc<Client>,
    nameservers: Arc<[String]>,
}

impl Routes {
    pub(super) fn new(nameservers: &str) -> Routes {
        Routes {
            client: Arc::new(Client::new(ClientOptions::default())),
            nameservers: address::of_list(nameservers).map(str::to_owned).collect(),
        }
    }
}

impl Handler for Routes {
    fn handle(&self, request: RemotingCommand, responder: Responder) {
        if request.code != request::GET_ROUTEINFO_BY_TOPIC {
            return responder.reply(RemotingCommand::failure(
                response::REQUEST_CODE_NOT_SUPPORTED,
                "a proxy serves only routes on this port; connect to a nameserver",
            ));
        }
        let (client, nameservers) = (Arc::clone(&self.client), Arc::clone(&self.nameservers));
        tokio::spawn(async move {
            let mut attempts = Vec::new();
            for address in &*nameservers {
                attempts.push(client.invoke(address, request.clone(), RESPONSE_WITHIN));
            }
            responder.reply(hedge::first_ok(attempts).await.unwrap_or_else(|_| {
                RemotingCommand::failure(response::SYSTEM_ERROR, "the proxy reaches no nameserver")
            }));
        });
    }
}
