//! The broker of a simulated member, and the remoting requests that its clients send to it.

mod adopt;
pub mod dedup;
pub mod lite;
pub mod pop;
pub mod receive;
mod setup;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raftmq_broker::config::checked::{self, Environment};
use raftmq_broker::{FromPeers, SimulatedBroker};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_raft::Group;
use raftmq_remoting::{ClientError, Push, Pushed, Session};
use tokio::sync::oneshot;

use crate::api_server::ApiServer;
use crate::faults::Plan;
use crate::pulling::transactions::CHECKS;
use crate::run::Flaw;

/// The topic that POP and lite consumers read.
pub const TOPIC: &str = "T";

/// What a run uses apart from timers.
#[derive(Debug, Clone, Copy)]
pub struct Features {
    pull: bool,
    services: bool,
    follower_reads: bool,
    pop: bool,
    lite: bool,
    dedup: bool,
    link: bool,
    adopt: bool,
    pods: bool,
    flaw: Option<Flaw>,
}

impl Features {
    /// `None` for a run that needs no broker.
    pub fn of(plan: &Plan) -> Option<Features> {
        let is_needed = plan.timers
            || plan.pull
            || plan.pop
            || plan.lite
            || plan.dedup
            || plan.link
            || plan.adopt
            || plan.pods;
        is_needed.then_some(Features {
            pull: plan.pull,
            services: plan.services,
            follower_reads: plan.width.is_multiple_of(2),
            pop: plan.pop,
            lite: plan.lite,
            dedup: plan.dedup,
            link: plan.link,
            adopt: plan.adopt,
            pods: plan.pods,
            flaw: plan.flaw,
        })
    }
}

#[derive(Clone)]
pub struct Broker {
    member: Arc<SimulatedBroker>,
    features: Features,
    sessions: Arc<Mutex<BTreeMap<SocketAddr, Session>>>,
}

/// A client that ignores the broker's requests, except for transaction checks.
struct Client;

impl Push for Client {
    fn send_oneway(&self, request: RemotingCommand) -> Result<(), ClientError> {
        if request.code == request::CHECK_TRANSACTION_STATE {
            CHECKS.lock().push(request);
        }
        Ok(())
    }

    fn request(&self, _: RemotingCommand, _: Duration) -> Pushed<'_> {
        Box::pin(std::future::pending())
    }
}

impl Broker {
    pub async fn start(group: &Group, features: Features, from_peers: &FromPeers) -> Broker {
        // Every other member cannot keep all lite topics in memory.
        let active_max = lite::GROUPS.len() * (lite::NAMES.len() - group.self_id() as usize % 2);
        let mut file = format!(
            "brokerClusterName=west\nbrokerName=sim\nbrokerIP1=127.0.0.1\nstorePathRootDir=unused\n\
             enableDLegerCommitLog=true\ndLegerGroup=sim\ndLegerSelfId=n0\n\
             dLegerPeers=n0-127.0.0.1:40911\nliteActiveMax={active_max}\nadoptBroker={}\n",
            features.adopt
        );
        if features.pods {
            // These timeouts only decide when a member counts as silent. Most faults are short.
            file += "kubernetesPods=n0-a;n1-b;n2-c\nraftHeartbeatIntervalMs=20\n\
                     raftElectionTimeoutMinMs=60\nraftElectionTimeoutMaxMs=100\n";
        }
        if features.pull {
            // No queue with a message counts as recent, and new queues are writable at once.
            file += "accessMessageInMemoryMaxRatio=0\nnewQueueWaitSeconds=0\n";
            file += &format!("slaveReadEnable={}\n", features.follower_reads);
        }
        if features.services {
            file += "transactionTimeOut=200\ntransactionCheckInterval=300\ntransactionCheckMax=100000\n";
        }
        let config = checked::read(file.as_bytes(), &[], &Environment::default());
        let mut config = config.expect("a valid config file");
        // A run is shorter than the least value that a config file allows.
        config.node.clients.problem_after = Duration::from_secs(3);
        *config.node.resolved_host.lock() = Some([127, 0, 0, 1].into());
        let pods = Box::new(ApiServer);
        let member = SimulatedBroker::start(group.clone(), config, pods, features.pull).await;
        if features.services {
            member.start_services();
        }
        member.serve(from_peers);
        let broker = Broker {
            member: Arc::new(member),
            features,
            sessions: Arc::default(),
        };
        tokio::spawn(setup::run(broker.clone(), group.clone()));
        if features.adopt {
            tokio::spawn(adopt::run(broker.clone(), group.clone()));
        }
        broker
    }

    /// `None` if the broker drops the request.
    pub async fn invoke(&self, request: RemotingCommand) -> Option<RemotingCommand> {
        let (reply, response) = oneshot::channel();
        let code = request.code;
        self.member
            .handle(request, Box::new(move |it| drop(reply.send(it))));
        let response = response.await.ok()?;
        tracing::debug!(
            code,
            response.code,
            response.remark,
            "a request has its response"
        );
        Some(response)
    }

    /// Handles a request on the connection from this address, which its first request opens.
    pub fn handle_from(
        &self,
        client: SocketAddr,
        request: RemotingCommand,
        reply: Box<dyn FnOnce(RemotingCommand) + Send>,
    ) {
        let open = || Session::translated(client, client, Client);
        let session = self
            .sessions
            .lock()
            .entry(client)
            .or_insert_with(open)
            .clone();
        self.member.handle_from(session, request, reply);
    }

    /// How often this member has moved a consumer past removed messages.
    pub fn passes(&self) -> u64 {
        self.member.passes()
    }

    pub fn disconnect(&self, client: SocketAddr) {
        if let Some(session) = self.sessions.lock().remove(&client) {
            self.member.close(&session);
        }
    }

    fn has_flaw(&self, flaw: Flaw) -> bool {
        self.features.flaw == Some(flaw)
    }
}
