//! The connections of one client process, and its choice of a member.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;

use raftmq_proto::body::HeartbeatData;
use raftmq_proto::code::request;
use raftmq_proto::code::response::SUCCESS;
use raftmq_proto::frame::RemotingCommand;
use raftmq_raft::era_of;
use tokio::sync::oneshot;

use super::{Call, Route, Site};
use crate::adopted::SOURCE;

/// It closes its connections when it is dropped.
pub(super) struct Process {
    pub(super) site: Site,
    pub(super) number: u16,
    /// The member that gets its requests, until one fails.
    member: Cell<Option<usize>>,
    /// Whether its route still names the broker that is being adopted.
    is_at_source: Cell<bool>,
    connections: RefCell<BTreeMap<SocketAddr, Route>>,
    /// The newest era that it has seen. Nameservers do not go back to an earlier history.
    pub(super) era: Cell<u64>,
}

impl Process {
    pub(super) fn start(site: &Site, era: u64) -> Process {
        site.shared().processes += 1;
        let is_at_source = Cell::new(!site.shared().is_routed);
        Process {
            is_at_source,
            site: site.clone(),
            number: site.shared().processes,
            member: Cell::default(),
            connections: RefCell::default(),
            era: Cell::new(era),
        }
    }

    /// Mostly a member that takes itself for the leader. Only leaders remain once all is healed.
    pub(super) async fn route(&self) -> Route {
        if self.is_at_source.get() {
            let is_routed = self.site.shared().is_routed;
            if !(is_routed && self.site.percent(3)) {
                return Route::SOURCE;
            }
            self.is_at_source.set(false);
        }
        loop {
            let (mut routes, is_healed) = {
                let shared = self.site.shared();
                (shared.routes.clone(), shared.is_healed)
            };
            let is_current = |it: &Route| era_of(it.term) >= self.era.get();
            if routes.iter().any(is_current) || !is_healed {
                routes.retain(is_current);
            }
            let same = routes
                .iter()
                .find(|it| Some(it.member) == self.member.get());
            if let Some(same) = same.filter(|_| !is_healed && self.site.percent(98)) {
                routes = vec![*same];
            } else if is_healed || self.site.percent(75) {
                routes.retain(|it| it.leads);
            }
            if !routes.is_empty() {
                let route = *self.site.shared().random.pick(&routes);
                self.member.set(Some(route.member));
                self.era.set(era_of(route.term));
                return route;
            }
            self.site.sleep_ms(20, 80).await;
        }
    }

    /// Sends a request without waiting for its response.
    pub(super) fn send(
        &self,
        to: Route,
        request: RemotingCommand,
    ) -> oneshot::Receiver<RemotingCommand> {
        let (reply, response) = oneshot::channel();
        if to == Route::SOURCE {
            drop(
                reply.send(
                    SOURCE
                        .lock()
                        .serve_consumer(&request, &mut self.site.shared().random),
                ),
            );
            return response;
        }
        let [high, low] = self.number.to_be_bytes();
        let port = 1_000 * (to.member as u64 + 1) + to.life;
        let from = SocketAddr::from(([10, 1, high, low], port as u16));
        self.connections.borrow_mut().insert(from, to);
        let request = Some((request, reply));
        self.site.shared().calls.push(Call { to, from, request });
        response
    }

    /// `None` if the member dies or does not respond in time.
    pub(super) async fn call(
        &self,
        to: Route,
        request: RemotingCommand,
    ) -> Option<RemotingCommand> {
        let response = tokio::select! {
            biased;
            response = self.send(to, request) => response.ok(),
            () = self.site.sleep_ms(2_000, 3_000) => None,
        };
        self.site.sleep_ms(1, 10).await;
        if response.is_none() {
            self.member.set(None);
        }
        response
    }

    /// The response, if the request has succeeded.
    pub(super) async fn invoke(&self, request: RemotingCommand) -> Option<RemotingCommand> {
        let response = self.call(self.route().await, request).await;
        let response = response.filter(|it| it.code == SUCCESS);
        if response.is_none() {
            self.back_off().await;
        }
        response
    }

    /// Every member gets them, so one that has restarted does not know the client for a while.
    pub(super) async fn send_heartbeats(&self, data: &HeartbeatData) {
        let heartbeat = RemotingCommand::request(request::HEART_BEAT).with_body(data.to_json());
        loop {
            let routes = self.site.shared().routes.clone();
            for route in routes.into_iter().filter(|_| !self.is_at_source.get()) {
                drop(self.send(route, heartbeat.clone()));
            }
            self.site.sleep_ms(500, 1_500).await;
        }
    }

    /// Pauses after a failure, and looks for another member.
    pub(super) async fn back_off(&self) {
        self.member.set(None);
        self.site.sleep_ms(50, 200).await;
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        for (from, to) in self.connections.take() {
            let request = None;
            self.site.shared().calls.push(Call { to, from, request });
        }
    }
}
