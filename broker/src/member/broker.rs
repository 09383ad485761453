//! Starts a member and stops it again.
//!
//! Starting and stopping return boxed futures, so that their code, nearly all of this crate, is compiled here and not in each
//! program that awaits them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, LocalBoxFuture};
use raftmq_grpc::Front;
use raftmq_raft::{Group, open_store};
use raftmq_remoting::{Client, Server, ServerOptions, StopNotice};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use crate::base::runtime::spawn;
use crate::config::{Config, EndpointConfig};
use crate::features::cluster::addresses::{Access, Addresses};
use crate::features::cluster::register::{BrokerInfo, Changes, Registrar};
use crate::features::messaging::offsets::{self, Offsets};
use crate::listeners::endpoint::{Endpoint, Ports};
use crate::listeners::grpc::{self, EndpointPort, FrontMember};
use crate::listeners::peers::FromPeers;
use crate::listeners::ports::{ClientPorts, ENDPOINT_KEY};
use crate::listeners::start_error::StartError;
use crate::member::metrics::MemberFigures;
use crate::member::observer::Observer;
use crate::member::options::{group_options, prepare_store, restrict_store, store_options};
use crate::member::processors::assemble;

/// A member that stops waits this long for a leader that does not answer.
const LEADER_SILENT: Duration = Duration::from_secs(2);
/// How often a member that stops checks whether clients are still connected and the leader answers.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// How long a deposed leader waits for the last answers over the leader endpoint. It is short, as a client that waits for one is
/// not yet connected to the new leader.
const ENDPOINT_DRAIN: Duration = Duration::from_millis(500);

/// A running member.
pub struct Broker {
    group: Group,
    servers: Arc<[Server; 2]>,
    endpoint: Option<Endpoint>,
    grpc: Grpc,
    figures: MemberFigures,
    registrar: Registrar,
    offsets: Arc<Offsets>,
    tasks: Vec<JoinHandle<()>>,
    /// Becomes true once this member has led and created the system topics.
    made: watch::Receiver<bool>,
}

/// A member's part in the gRPC API.
struct Grpc {
    front: Front,
    broker_name: String,
    endpoint: Option<Endpoint>,
}

impl Grpc {
    async fn stop(self) {
        if let Some(endpoint) = self.endpoint {
            endpoint.close().await;
        }
        self.front.detach(&self.broker_name).await;
    }
}

impl Broker {
    /// Waits until `brokerIP1` resolves, opens the store, joins the group and listens for clients,
    /// on the current tokio runtime. Requests that need a leader wait until there is one; see
    /// [`role_known`](Self::role_known). `grpcServerPort` belongs to the process, and is not
    /// opened.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start(config: Config) -> BoxFuture<'static, Result<Broker, StartError>> {
        Box::pin(async move {
            let front = grpc::new_front(&config.node)?;
            Self::start_with(config, front).await
        })
    }

    /// As [`start`](Self::start), and serves the gRPC clients of `front`.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start_with(
        config: Config,
        front: Front,
    ) -> BoxFuture<'static, Result<Broker, StartError>> {
        Box::pin(async move {
            let (group_config, node) = (&config.group, &config.node);
            let (access_tx, access) = watch::channel(Access::None);
            let addresses = Arc::new(Addresses::resolve(node, access.clone()).await);
            let options = group_options(node);
            let directories = store_options(group_config, node);
            prepare_store(&directories);
            let store = open_store(&options, directories.clone()).await?;
            // Version 0.10.0 wrote it, and would take the store for a copy if it were outdated.
            drop(std::fs::remove_file(store.root().join("birth")));
            for warning in restrict_store(&directories) {
                tracing::warn!("{warning}");
            }
            // The observer is set before the group starts: the start applies what the last process had applied and not persisted.
            let observer = Observer::attach(&store.state);
            let from_peers = Arc::new(FromPeers::default());
            let forward = Arc::clone(&from_peers) as Arc<dyn raftmq_raft::ForwardHandler>;
            let group = Group::start(options, store, forward).await?;
            let stats = Arc::clone(&observer.stats);
            let (dispatch, creating) = assemble(&group, &config, stats, Arc::clone(&addresses));
            dispatch.follow_settings();
            observer.connect(&dispatch);
            // The dispatch exists before any request can come: from peers, then from clients.
            drop(from_peers.dispatch.set(Arc::downgrade(&dispatch)));
            let own = ServerOptions::new(SocketAddr::new(node.listen.bind, node.listen.port));
            let ports = ClientPorts::new(node, own, "listenPort", &dispatch);
            let servers = match ports.bind().and_then(|pair| ports.serve(pair)) {
                Ok(servers) => Arc::new(servers),
                Err(error) => {
                    Observer::detach(&group.store().state);
                    group.shutdown().await;
                    return Err(error);
                }
            };
            let card = BrokerInfo {
                names: dispatch.cx.names.clone(),
                address: node.advertised.get().address(),
                ha_address: node.advertised.get().ha_address(),
                endpoint: node.endpoint.as_ref().map(EndpointConfig::address),
                alternate: node.alternate.clone(),
                self_id: node.self_id,
                permission: node.permission,
            };
            let peers = || group_config.peers.iter().map(|peer| peer.id).collect();
            let endpoint = node.endpoint.clone().map(|endpoint| {
                let options = ServerOptions {
                    drain: ENDPOINT_DRAIN,
                    shared: true,
                    ..ServerOptions::new(SocketAddr::new(endpoint.bind, endpoint.port))
                };
                let ports = ClientPorts::new(node, options, ENDPOINT_KEY, &dispatch);
                let ports = Ports::Remoting(Box::new(ports));
                Endpoint::start(group.clone(), ports, peers(), access_tx)
            });
            dispatch.front.get_or_init(|| front.clone());
            front.attach(Arc::new(FrontMember {
                dispatch: Arc::clone(&dispatch),
            }));
            let grpc = Grpc {
                endpoint: node.grpc.endpoint.map(|address| {
                    let front = front.clone();
                    let ports = Ports::Grpc(EndpointPort { front, address });
                    // Routes never name this port, so nobody follows its state.
                    let unwatched = watch::Sender::new(Access::None);
                    Endpoint::start(group.clone(), ports, peers(), unwatched)
                }),
                broker_name: group_config.broker_name.clone(),
                front,
            };
            let figures = MemberFigures::new(&dispatch, &servers, endpoint.as_ref());
            let client = Arc::new(Client::new(node.client_options()));
            let registrar = Registrar::start(
                card,
                node.nameservers.clone(),
                group.clone(),
                client,
                Changes {
                    topics: Arc::clone(&observer.topics_changed),
                    lifecycle: Arc::clone(&dispatch.cx.lifecycle),
                    access,
                    advertised: addresses.route(),
                },
                Arc::clone(&dispatch.cx.registered),
            );
            let (made_tx, made) = watch::channel(false);
            let mut tasks = dispatch.spawn_tasks(made_tx);
            tasks.extend([creating, spawn(addresses.follow_dns())]);
            Ok(Broker {
                group,
                servers,
                endpoint,
                grpc,
                figures,
                registrar,
                offsets: Arc::clone(&dispatch.offsets),
                tasks,
                made,
            })
        })
    }

    /// Where this member listens for clients.
    pub fn address(&self) -> SocketAddr {
        self.servers[0].local_addr()
    }

    /// The member's part in its group.
    pub fn group(&self) -> &Group {
        &self.group
    }

    /// The member's figures. They do not keep it running.
    pub fn figures(&self) -> MemberFigures {
        self.figures.clone()
    }

    /// Returns once this member follows a leader, or leads and has created the system topics.
    pub async fn role_known(&self) {
        let mut role = self.group.role();
        let self_id = self.group.self_id();
        let follows = role.wait_for(|role| role.leader.is_some_and(|leader| leader != self_id));
        let mut made = self.made.clone();
        let ended = tokio::select! {
            follows = follows => follows.is_err(),
            made = made.wait_for(|made| *made) => made.is_err(),
        };
        if ended {
            // The member has ended: [`failed`](Self::failed) says why.
            std::future::pending::<()>().await;
        }
    }

    /// Waits for a nameserver's first decision. `Some` if the broker name belongs to another log.
    pub(super) async fn name_conflict(&self) -> Option<String> {
        self.registrar.known.first_conflict().await
    }

    /// Returns once a nameserver lists this member.
    pub(super) async fn registered(&self) {
        self.registrar.known.wait_until_listed().await;
    }

    /// Returns why this member cannot go on, once it cannot: the process must end then.
    pub async fn failed(&self) -> Arc<str> {
        let failure = reason(self.group.fatal()).await;
        // A write that meets a corrupt state database also fails the store. A restart repairs both.
        if self.group.restart_wanted().borrow().is_some() {
            std::future::pending::<()>().await;
        }
        failure
    }

    /// Returns why this member has to be taken down and started again, once it has.
    pub async fn restart_wanted(&self) -> Arc<str> {
        reason(self.group.restart_wanted()).await
    }

    /// Stops so that no client notices: saves offsets, hands leadership over, leaves the routes, forwards what clients
    /// with older routes send until none is left or `enough` returns, closes each connection once it is silent, flushes.
    pub fn shutdown<'a>(self, enough: LocalBoxFuture<'a, ()>) -> LocalBoxFuture<'a, ()> {
        Box::pin(async move {
            let (group, offsets) = (&self.group, &self.offsets);
            group.prepare_to_leave();
            if hand_over(group, offsets).await {
                // Passes on the offsets that consumers have saved since `hand_over` began.
                offsets.leave_to_next_leader();
            }
            let is_stopping = &offsets.clients.is_stopping;
            is_stopping.store(true, std::sync::atomic::Ordering::Relaxed);
            tokio::join!(self.registrar.leave(), self.grpc.stop());
            tokio::select! {
                () = enough => {}
                () = until_unneeded(group, offsets, &self.servers, self.endpoint.as_ref()) => {}
            }
            if let Some(endpoint) = self.endpoint {
                endpoint.close().await;
            }
            let [main, fast] = &*self.servers;
            tokio::join!(main.shutdown(), fast.shutdown());
            for task in self.tasks {
                task.abort();
                // A task that has ended has dropped its handle of the group: the store's lock is released with the last handle.
                drop(task.await);
            }
            Observer::detach(&group.store().state);
            group.shutdown().await;
        })
    }

    /// Takes down a member that has failed while other members of its process still run: it cannot be reached any more, and the
    /// nameservers that answer remove it from their routes.
    pub fn abandon(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.group.abort();
            for server in &*self.servers {
                server.stop(StopNotice::AT_ONCE);
            }
            self.tasks.iter().for_each(JoinHandle::abort);
            if let Some(endpoint) = self.endpoint {
                endpoint.abandon();
            }
            tokio::join!(self.registrar.leave(), self.grpc.stop());
        })
    }
}

/// Returns the reason once there is one.
async fn reason(mut told: watch::Receiver<Option<Arc<str>>>) -> Arc<str> {
    let reason = told.wait_for(Option::is_some).await;
    match reason.ok().and_then(|reason| reason.clone()) {
        Some(reason) => reason,
        None => std::future::pending().await,
    }
}

/// Hands leadership over; true if another member leads then.
async fn hand_over(group: &Group, offsets: &Offsets) -> bool {
    if !group.role().borrow().serving {
        return false;
    }
    // Without a quorum the offsets could never be saved, so this wait has a limit.
    drop(timeout(offsets::SAVE_WITHIN, offsets.save_all()).await);
    match group.transfer_leader(None).await {
        Ok(leader) => {
            tracing::info!(leader, "leadership transferred");
            true
        }
        Err(error) => {
            tracing::info!(%error, "cannot transfer leadership");
            false
        }
    }
}

/// Returns once no client is connected any more, or there is no leader to forward to.
async fn until_unneeded(
    group: &Group,
    offsets: &Offsets,
    servers: &[Server; 2],
    endpoint: Option<&Endpoint>,
) {
    let connected = || {
        servers.iter().any(|server| server.connections() > 0)
            || endpoint.is_some_and(|endpoint| endpoint.connections() > 0)
    };
    let mut answered = Instant::now();
    while connected() && answered.elapsed() < LEADER_SILENT {
        if group.role().borrow().serving && !hand_over(group, offsets).await {
            return;
        }
        if group.leader_answers().await {
            answered = Instant::now();
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}
