//! Reaches every broker group: through a member of this process, or else over remoting.

mod discovery;
mod groups;
mod remote;
mod route;
mod routes;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::RwLock;
use raftmq_proto::code::response;
use raftmq_proto::frame::{RemotingCommand, SerializeType};
use raftmq_proto::header::FRONT_FIELD;
use raftmq_proto::signature::RELAYED_FOR;
use raftmq_remoting::{Client, ClientError, ClientOptions, Push, Pushed, Session};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::call::Call;
use crate::caller::Caller;
use crate::limits::MIB;
use crate::member::Member;
use crate::status::{self, Result};
use crate::v2::{Code, Status};
use remote::Directory;
pub(crate) use route::{Route, Share};
pub(crate) use routes::Lookup;

/// For the front's own requests. Longer than a member waits for an election.
pub(crate) const REQUEST_WITHIN: Duration = Duration::from_secs(3);

pub(crate) struct Cluster {
    members: RwLock<Vec<Arc<dyn Member>>>,
    directory: Directory,
    routes: RwLock<HashMap<String, Arc<routes::Entry>>>,
    refreshes: Arc<Semaphore>,
    body_max: AtomicUsize,
    /// For the front's own requests: routes and topics. It signs with the broker's credentials.
    own: Client,
    /// For requests on behalf of clients. Invariant: it never signs with those credentials.
    relay: Client,
    relay_options: ClientOptions,
}

/// Why a request has no response.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) status: Status,
    /// The request certainly had no effect.
    pub(crate) is_unsent: bool,
}

impl From<Failure> for Status {
    fn from(failure: Failure) -> Self {
        failure.status
    }
}

impl Failure {
    fn timeout(broker: &str) -> Self {
        let text = format!("outcome unknown: broker group {broker} did not respond in time");
        Self {
            status: Code::ProxyTimeout.because(text),
            is_unsent: false,
        }
    }
}

pub(crate) type Response = std::result::Result<RemotingCommand, Failure>;

impl Cluster {
    pub(crate) fn new(options: &ClientOptions) -> Self {
        let own = ClientOptions {
            // Leaves time for another member within the 3 s of an SDK's call.
            connect_timeout: Duration::from_secs(1),
            ..options.clone()
        };
        let relay_options = ClientOptions {
            credentials: None,
            ..own.clone()
        };
        Self {
            members: RwLock::default(),
            directory: Directory::default(),
            routes: RwLock::default(),
            refreshes: Arc::new(Semaphore::new(routes::REFRESHES_MAX)),
            body_max: AtomicUsize::new(4 * MIB),
            own: Client::new(own),
            relay: Client::new(relay_options.clone()),
            relay_options,
        }
    }

    /// Connections for one client.
    pub(crate) fn new_pool(&self) -> Client {
        Client::new(self.relay_options.clone())
    }

    /// Succeeds if a member of this process allows a request. A member that checks nothing does
    /// not count, unless none does.
    pub(crate) fn check_access(
        &self,
        caller: &Caller,
        request: impl Fn() -> RemotingCommand,
    ) -> Result<()> {
        let members = self.members.read();
        if members.is_empty() {
            return Err(Code::InternalServerError.because("this server is starting or stopping"));
        }
        let mut outcome = Ok(());
        for member in members.iter().filter(|member| member.checks_access()) {
            let mut request = request();
            caller.sign(&mut request);
            match member.rejection(request, &caller.session) {
                Some(rejection) => outcome = status::check(rejection).map(drop),
                None => return Ok(()),
            }
        }
        outcome
    }

    pub(crate) fn attach(&self, member: Arc<dyn Member>) {
        self.members.write().push(member);
    }

    pub(crate) fn detach(&self, broker: &str) {
        self.body_max.store(self.body_max(), Relaxed);
        let mut members = self.members.write();
        members.retain(|member| member.broker_name() != broker);
    }

    pub(crate) fn members(&self) -> Vec<Arc<dyn Member>> {
        self.members.read().clone()
    }

    pub(crate) fn member(&self, broker: &str) -> Option<Arc<dyn Member>> {
        let members = self.members.read();
        let member = members.iter().find(|it| it.broker_name() == broker);
        member.cloned()
    }

    /// The largest body that a member of this process accepts.
    pub(crate) fn body_max(&self) -> usize {
        let max = self.members.read().iter().map(|it| it.body_max()).max();
        max.unwrap_or_else(|| self.body_max.load(Relaxed))
    }

    /// Sends a request to a broker group.
    pub(crate) async fn invoke(
        &self,
        broker: &str,
        request: RemotingCommand,
        caller: &Caller,
        deadline: Instant,
    ) -> Response {
        self.invoke_over(&self.relay, broker, request, caller, deadline)
            .await
    }

    /// As [`invoke`](Self::invoke), over the caller's connections if the broker group is remote.
    pub(crate) async fn invoke_over(
        &self,
        pool: &Client,
        broker: &str,
        mut request: RemotingCommand,
        caller: &Caller,
        deadline: Instant,
    ) -> Response {
        request.ext_fields.insert(FRONT_FIELD, "true");
        request.serialize = SerializeType::RocketMq;
        caller.sign(&mut request);
        let Some(member) = self.member(broker) else {
            let source = caller.source().ip();
            request.ext_fields.insert_display(RELAYED_FOR, source);
            // Boxed, so that the futures of local calls stay small.
            return Box::pin(self.directory.invoke(pool, broker, request, deadline)).await;
        };
        let (sender, response) = oneshot::channel();
        let reply = Box::new(move |response| drop(sender.send(response)));
        member.handle(request, &caller.session, reply);
        drop(member);
        match timeout_at(deadline, response).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(_dropped)) => {
                let text = "outcome unknown: the member has stopped";
                Ok(RemotingCommand::failure(response::SYSTEM_ERROR, text))
            }
            Err(_elapsed) => Err(Failure::timeout(broker)),
        }
    }

    /// Sends a request that no call waits for, and checks that it succeeded.
    pub(crate) async fn request(
        &self,
        broker: &str,
        request: RemotingCommand,
        caller: &Caller,
    ) -> Result<RemotingCommand> {
        let deadline = Instant::now() + REQUEST_WITHIN;
        status::check(self.invoke(broker, request, caller, deadline).await?)
    }
}

impl Call {
    /// Sends a request to the broker group that a client's handle names, and checks that it
    /// succeeded. `invalid` is the code for a handle whose broker group lacks the topic.
    pub(crate) async fn relay(
        &self,
        topic: &str,
        broker: &str,
        request: RemotingCommand,
        invalid: Code,
    ) -> Result<RemotingCommand> {
        let cluster = &self.front.cluster;
        if cluster.member(broker).is_none() {
            // Routes supply the addresses, and keep them current.
            let mut route = cluster.route(topic, Lookup::Cached).await?;
            if route.share(broker).is_none() {
                route = cluster.route(topic, Lookup::Fresh).await?;
            }
            if route.share(broker).is_none() && route.has_all_groups() {
                let broker = status::quoted(broker);
                return Err(invalid.because(format!(
                    "broker group {broker} is not in the route of topic {topic}"
                )));
            }
        }
        let response = cluster.invoke(broker, request, &self.caller, self.deadline);
        status::check(response.await?)
    }
}

/// A session that receives no pushed requests.
pub(crate) fn plain_session(peer: SocketAddr, source: SocketAddr) -> Session {
    Session::translated(peer, source, NoPush(peer))
}

struct NoPush(SocketAddr);

impl Push for NoPush {
    fn send_oneway(&self, _: RemotingCommand) -> std::result::Result<(), ClientError> {
        Err(ClientError::Closed { peer: self.0 })
    }

    fn request(&self, _: RemotingCommand, _: Duration) -> Pushed<'_> {
        Box::pin(std::future::ready(Err(ClientError::Closed {
            peer: self.0,
        })))
    }
}
