//! Requests from gRPC clients, which the process's [`Front`] has translated.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use raftmq_grpc::{Acceptor, Front, Member, Options, Reply};
use raftmq_proto::body::{SubscriptionGroupConfig, TopicConfig, perm};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::message::name::AUTO_CREATE_TOPIC;
use raftmq_raft::QuorumState;
use raftmq_remoting::{ServerOptions, Session, listen};

use crate::base::request::{PendingRequest, Refusal};
use crate::config::NodeConfig;
use crate::config::grpc::{ENDPOINT_KEY, PORT_KEY};
use crate::dispatch::{Dispatch, requests};
use crate::listeners::start_error::StartError;

/// A member as the front sees it.
pub(crate) struct FrontMember {
    pub(crate) dispatch: Arc<Dispatch>,
}

impl Member for FrontMember {
    fn broker_name(&self) -> &str {
        &self.dispatch.cx.names.broker
    }

    fn cluster_name(&self) -> &str {
        &self.dispatch.cx.names.cluster
    }

    fn handle(&self, request: RemotingCommand, session: &Session, reply: Reply) {
        let counters = &self.dispatch.cx.stats.requests;
        let pending = PendingRequest::from_session(request, session.clone(), reply, counters);
        self.dispatch.handle(pending);
    }

    fn checks_access(&self) -> bool {
        self.dispatch.guard.is_on()
    }

    fn rejection(&self, request: RemotingCommand, session: &Session) -> Option<RemotingCommand> {
        let Some(row) = requests::row_of(&request) else {
            return Some(Refusal::error("unknown request code").into_response());
        };
        let (session, counters) = (session.clone(), &self.dispatch.cx.stats.requests);
        let mut pending = PendingRequest::from_session(request, session, Box::new(drop), counters);
        self.dispatch.rejection(&mut pending, row.access)
    }

    fn closed(&self, session: &Session) {
        self.dispatch.closed(session.id());
    }

    fn topic(&self, name: &str) -> Option<Arc<TopicConfig>> {
        let topic = self.dispatch.cx.state().topic(name);
        topic.filter(|_| !self.dispatch.cx.lifecycle.is_hidden())
    }

    fn retired_at(&self, broker: &str) -> Option<std::time::Instant> {
        self.dispatch.cx.lifecycle.retired_at(broker)
    }

    fn consumer_group(&self, name: &str) -> Option<Arc<SubscriptionGroupConfig>> {
        let group = self.dispatch.cx.state().group(name);
        group.filter(|_| !self.dispatch.cx.lifecycle.is_hidden())
    }

    fn creates_topics(&self) -> bool {
        let template = self.topic(AUTO_CREATE_TOPIC);
        let lifecycle = &self.dispatch.cx.lifecycle;
        self.dispatch.sends.rules.topics.get().auto_create
            && lifecycle.stage().is_none()
            && !lifecycle.is_joining()
            && template.is_none_or(|it| perm::is_inherited(it.perm))
    }

    fn is_partitioned(&self) -> bool {
        let state = self.dispatch.cx.group.quorum_state();
        matches!(*state.borrow(), QuorumState::Lost(_))
    }

    fn nameservers(&self) -> Vec<String> {
        // Those that list this member are resolved, and known to respond.
        let registered = self.dispatch.cx.registered.nameservers();
        match registered.is_empty() {
            true => self.dispatch.cx.nameservers().to_vec(),
            false => registered,
        }
    }

    fn body_max(&self) -> usize {
        self.dispatch.sends.rules.send.get().body_max
    }
}

pub(crate) fn new_front(node: &NodeConfig) -> Result<Front, StartError> {
    let options = Options {
        invisible_min: node.grpc.invisible_min,
        renewed_invisible: node.grpc.renewed_invisible,
        checks_message_type: node.grpc.checks_message_type,
        tls: Some(node.tls.grpc_acceptor().clone()),
        proxies: node.tls.proxies.clone(),
        client: node.client_options(),
        ..Options::default()
    };
    Front::new(options).map_err(StartError::Certificate)
}

/// Starts the front of a process, with the first of its configs that sets `grpcServerPort`, or
/// else with the first one.
pub(crate) fn start(nodes: &[&NodeConfig]) -> anyhow::Result<(Front, Option<Acceptor>)> {
    let given = nodes.iter().find(|node| node.grpc.is_given);
    let node = given.or_else(|| nodes.first());
    let node = node.ok_or_else(|| anyhow::anyhow!("the process has no member"))?;
    let configs: Vec<_> = nodes.iter().map(|node| &node.grpc).collect();
    let config = &node.grpc;
    // Otherwise the shared port would admit clients that a member's own ports reject.
    let is_off = config.address.is_none() && configs.iter().all(|it| it.endpoint.is_none());
    let agrees = |other: &&NodeConfig| {
        let (one, other) = (&node.tls, &other.tls);
        other.grpc_acceptor().admits_like(one.grpc_acceptor()) && other.proxies == one.proxies
    };
    anyhow::ensure!(
        is_off || nodes.iter().all(agrees),
        "the members of one process share the gRPC port, so they need the same tls.server.mode, \
         grpcTlsClientAuth, tls.server.trustCertPath and trustedProxies; or set {PORT_KEY}=0"
    );
    let front = new_front(node)?;
    if !is_off {
        tracing::info!("on gRPC ports, {}", node.tls.grpc_summary);
    }
    for other in configs.iter().filter(|other| other.is_given) {
        if let Some(unused) = other.address.filter(|it| Some(*it) != config.address) {
            tracing::warn!("{unused} is not used: the first {PORT_KEY} applies to the process");
        }
    }
    let is_endpoint = |address: &SocketAddr| {
        let mut endpoints = configs.iter().filter_map(|config| config.endpoint);
        endpoints.any(|endpoint| endpoint.port() == address.port())
    };
    let Some(address) = config.address.filter(|address| !is_endpoint(address)) else {
        return Ok((front, None));
    };
    match listen(&ServerOptions::new(address)).and_then(|listener| front.serve(listener)) {
        Ok(acceptor) => {
            tracing::info!("listening for gRPC clients on {address}");
            Ok((front, Some(acceptor)))
        }
        Err(error) if config.is_given => Err(bind_error(address, PORT_KEY, error).into()),
        Err(error) => {
            tracing::warn!(
                "gRPC is off: cannot listen on {address} ({error}); set {PORT_KEY} to a free \
                 port, or to 0"
            );
            Ok((front, None))
        }
    }
}

/// The gRPC port of the leader endpoint.
pub(crate) struct EndpointPort {
    pub(crate) front: Front,
    pub(crate) address: SocketAddr,
}

impl EndpointPort {
    pub(crate) fn bind(&self) -> Result<TcpListener, StartError> {
        let options = ServerOptions {
            shared: true,
            ..ServerOptions::new(self.address)
        };
        listen(&options).map_err(|error| self.unusable(error))
    }

    pub(crate) fn unusable(&self, source: io::Error) -> StartError {
        bind_error(self.address, ENDPOINT_KEY, source)
    }
}

fn bind_error(address: SocketAddr, key: &'static str, source: io::Error) -> StartError {
    StartError::Bind {
        address,
        key,
        below: 0,
        source,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::of_text;

    #[tokio::test]
    async fn a_port_in_use_stops_the_start_only_if_it_is_configured() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let config = |is_given| {
            let mut node = of_text("").node;
            (node.grpc.address, node.grpc.is_given) = (taken.local_addr().ok(), is_given);
            node
        };
        assert!(start(&[&config(false)]).unwrap().1.is_none());
        let error = start(&[&config(false), &config(true)]).err().unwrap();
        assert!(error.to_string().contains("(grpcServerPort)"), "{error}");

        let strict = of_text("tls.server.mode=enforcing").node;
        let error = start(&[&config(false), &strict]).err().unwrap();
        assert!(
            error.to_string().contains("same tls.server.mode"),
            "{error}"
        );
    }
}
