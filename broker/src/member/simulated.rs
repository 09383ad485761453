//! A member as the simulation runs it: the deployed processors and services, without listeners.
//!
//! The simulation starts the Raft group, and takes the place of the nameservers, of retention and
//! of the archive's host.

use std::sync::Arc;

use futures::future::BoxFuture;
use raftmq_proto::frame::RemotingCommand;
use raftmq_raft::Group;
use raftmq_remoting::Session;
use tokio::sync::watch;

use crate::base::principal::Principal;
use crate::base::request::{PendingRequest, Reply};
use crate::base::runtime::spawn;
use crate::config::Config;
use crate::dispatch::Dispatch;
use crate::features::cluster::addresses::{Access, Addresses};
use crate::features::cluster::leader;
use crate::features::cluster::withdrawal::Withdrawal;
use crate::features::cluster::withdrawal::pods::Pods;
use crate::listeners::peers::FromPeers;
use crate::member::observer::Observer;
use crate::member::processors::assemble;

/// Its tasks end with their runtime.
pub struct SimulatedBroker(Arc<Dispatch>);

impl SimulatedBroker {
    /// Starts the services that deliver messages or withdraw pods, on the current runtime. Those
    /// for pulls are optional, because their timers slow a simulation down.
    pub fn start(
        group: Group,
        config: Config,
        pods: Box<dyn Pods>,
        serves_pulls: bool,
    ) -> BoxFuture<'static, SimulatedBroker> {
        Box::pin(async move {
            let no_endpoint = watch::Sender::new(Access::None).subscribe();
            let addresses = Arc::new(Addresses::resolve(&config.node, no_endpoint).await);
            let observer = Observer::attach(&group.store().state);
            let (dispatch, _) = assemble(&group, &config, Arc::clone(&observer.stats), addresses);
            observer.connect(&dispatch);
            let withdrawal = Withdrawal::new(&group, &config.node, |_| pods);
            let mut others = Vec::from_iter(withdrawal.map(|it| it as _));
            if serves_pulls {
                others.push(Arc::clone(&dispatch.admin.expiry) as _);
                dispatch.spawn_polling();
            }
            dispatch.spawn_delivery(others);
            SimulatedBroker(dispatch)
        })
    }

    /// Also starts the services for queue locks, transactions and relocation.
    pub fn start_services(&self) {
        spawn(Arc::clone(&self.0.admin.retention).run_accounting());
        spawn(leader::run(
            self.0.cx.group.clone(),
            self.0.pending_services().into(),
        ));
    }

    /// How often this member has moved a consumer past removed messages.
    pub fn passes(&self) -> u64 {
        self.0.offsets.redirects()[raftmq_positions::Reason::BelowMin as usize]
    }

    /// Takes the requests of other members from now on.
    pub fn serve(&self, from_peers: &FromPeers) {
        drop(from_peers.dispatch.set(Arc::downgrade(&self.0)));
    }

    /// Handles a client's request.
    pub fn handle_from(&self, session: Session, request: RemotingCommand, reply: Reply) {
        let pending =
            PendingRequest::from_session(request, session, reply, &self.0.cx.stats.requests);
        self.0.handle(pending);
    }

    /// Ends a client's session.
    pub fn close(&self, session: &Session) {
        session.close();
        self.0.closed(session.id());
    }

    /// Handles a request as if another member had forwarded it, so that a follower rejects it.
    pub fn handle(&self, request: RemotingCommand, reply: Reply) {
        let client = ([127, 0, 0, 1], 1).into();
        let pending = PendingRequest::from_peer(request, client, Principal::default(), reply);
        self.0.handle(pending);
    }
}

impl Drop for SimulatedBroker {
    fn drop(&mut self) {
        Observer::detach(&self.0.cx.group.store().state);
    }
}
