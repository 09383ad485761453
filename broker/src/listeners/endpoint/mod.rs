//! The leader endpoint (`leaderEndpoint`): one address that follows leadership.
//!
//! The leader listens at this address too, on the port and on the one two below, and is registered as broker 0 with it. A client
//! that loses its leader connects to the same address again and reaches the next leader, without a new route.
//!
//! Outside a [`switchover`], only one member at a time accepts connections there. Members on one
//! machine share the listening sockets ([`sockets`]), so that a client that connects during an
//! election waits for the next leader instead of being refused. Members on several machines cannot:
//! a deposed leader closes its sockets, and the next one binds its own. The sockets are bound
//! without SO_REUSEPORT: with it, connections could reach a member that does not lead any more. A
//! leader that can neither bind the sockets nor get them from another member advertises its own
//! address until it can.

mod ports;
mod sockets;
mod switchover;

use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use raftmq_raft::{Group, QuorumState, Role};
use raftmq_remoting::{Server, StopNotice};
use tokio::net::UnixListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::base::runtime::{spawn, spawn_blocking};
use crate::features::cluster::addresses::Access;
use crate::listeners::start_error::StartError;
pub(crate) use ports::Ports;
use ports::Serving;

/// First pause after the port could not be bound; it doubles up to the longest one.
const RETRY_PAUSE: Duration = Duration::from_millis(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(100);
/// A new leader that cannot listen at the endpoint within this time is advertised with its own address.
const GIVE_UP_WITHIN: Duration = Duration::from_millis(250);
/// How often a leader checks whether its lease holds.
const LOOK_PERIOD: Duration = Duration::from_millis(100);
/// After so many checks in a row without a lease a leader closes the endpoint, as its clients may reach the next leader there.
/// Checks are counted instead of time, so that a process that was frozen first learns what happened meanwhile.
const LOOKS_MAX: u32 = 10;
/// How often a follower asks its leader for the sockets at first, for how long, and how often after that: a leader that has not
/// given them by then is taken to be on another machine.
const ASK_PERIOD: Duration = Duration::from_millis(20);
const ASK_WITHIN: Duration = Duration::from_secs(1);
const ASK_RARELY: Duration = Duration::from_secs(1);

/// How long a deposed leader forwards for clients that send without a pause, over connections that it accepted while it led.
const LEAVE_WITHIN: Duration = Duration::from_secs(3);
/// For a leader without a quorum: it can answer no client, and its clients may reach the next leader.
const LEAVE_SOON: StopNotice = StopNotice {
    within: Duration::from_millis(500),
    replaced: false,
};

/// The endpoint of a running member.
pub(crate) struct Endpoint {
    keeper: Arc<Keeper>,
    tasks: [JoinHandle<()>; 3],
}

impl Endpoint {
    /// Opens the endpoint when this member becomes the leader and closes it when it is deposed; `tell` gets each change. `peers`
    /// are the members of the conf, which may have the sockets if they are on this machine.
    pub(crate) fn start(
        group: Group,
        ports: Ports,
        peers: Vec<u64>,
        tell: watch::Sender<Access>,
    ) -> Endpoint {
        let keeper = Arc::new(Keeper {
            group,
            ports,
            peers,
            tell,
            servers: Mutex::new(None),
            leaving: Mutex::default(),
            held: Mutex::new(None),
            shared: AtomicBool::new(false),
        });
        keeper.tell.send_replace(Access::Closed);
        let [run, give, hold] = [0, 1, 2].map(|_| Arc::clone(&keeper));
        let tasks = [
            spawn(async move { run.run().await }),
            spawn(async move { give.give().await }),
            spawn(async move { hold.follow_leader_sockets().await }),
        ];
        Endpoint { keeper, tasks }
    }

    /// Clients that came over the endpoint and are still connected to this member.
    pub(crate) fn connections(&self) -> usize {
        self.keeper.connections()
    }

    /// Returns a function that gives the number of [`connections`](Self::connections) without keeping the endpoint open: 0 once
    /// the endpoint is gone.
    pub(crate) fn count_connections(&self) -> impl Fn() -> usize + Send + Sync + 'static {
        let keeper = Arc::downgrade(&self.keeper);
        move || keeper.upgrade().map_or(0, |keeper| keeper.connections())
    }

    /// Closes the endpoint for good; returns once the requests in flight are answered.
    pub(crate) async fn close(self) {
        for task in self.tasks {
            task.abort();
            // A task that was cancelled returns an error, which is expected here.
            drop(task.await);
        }
        self.keeper.stop_serving(LEAVE_SOON);
        self.keeper.held.lock().take();
        let leaving = std::mem::take(&mut *self.keeper.leaving.lock());
        // `stop_serving` has told all servers to stop, so they end at the same time.
        for server in leaving.iter().flatten() {
            server.shutdown().await;
        }
    }

    /// Closes the endpoint at once, without answering the requests in flight: this member has failed.
    pub(crate) fn abandon(self) {
        for task in self.tasks {
            task.abort();
        }
        self.keeper.stop_serving(StopNotice::AT_ONCE);
        self.keeper.held.lock().take();
    }
}

struct Keeper {
    group: Group,
    ports: Ports,
    peers: Vec<u64>,
    tell: watch::Sender<Access>,
    /// The servers that accept connections; `None` unless this member leads or stands in.
    servers: Mutex<Option<Serving>>,
    /// Servers that accept no connections any more, until their clients have left.
    leaving: Mutex<Vec<Vec<Server>>>,
    /// The listening sockets. They are also held while another member leads.
    held: Mutex<Option<Vec<TcpListener>>>,
    /// Whether another member may hold the same sockets.
    shared: AtomicBool,
}

impl Keeper {
    fn port(&self) -> u16 {
        self.ports.addresses()[0].port()
    }

    fn connections(&self) -> usize {
        let (serving, leaving) = (self.servers.lock(), self.leaving.lock());
        let serving = serving.iter().map(|serving| &serving.servers);
        let servers = serving.chain(&*leaving).flatten();
        servers.map(Server::connections).sum()
    }

    async fn run(&self) {
        while let Some(term) = self.stand_in_until_leading().await {
            let over = raftmq_raft::until_role(self.group.role(), |role| !leads_in(role, term));
            tokio::select! {
                () = over => {}
                () = self.keep_open(term) => {}
            }
            if !self.stands_in() && self.stop_serving(self.notice()) {
                tracing::info!(term, port = self.port(), "leader endpoint closed");
            }
            self.tell.send_replace(Access::Closed);
        }
    }

    /// How clients are made to leave for the next leader. Until they do, this member forwards their requests.
    fn notice(&self) -> StopNotice {
        StopNotice {
            within: LEAVE_WITHIN,
            replaced: self.shared.load(Ordering::Acquire) && !self.nobody_can_lead(),
        }
    }

    /// Accepts no connections from now on, so that the next leader can, and makes clients leave. Returns whether this member
    /// accepted connections until now.
    fn stop_serving(&self, notice: StopNotice) -> bool {
        let servers = self.servers.lock().take().map(|it| it.servers);
        let served = servers.is_some();
        {
            let mut leaving = self.leaving.lock();
            leaving.retain(|pair| pair.iter().any(|server| server.connections() > 0));
            leaving.extend(servers);
            for server in leaving.iter().flatten() {
                server.stop(notice);
            }
        }
        if !self.shared.load(Ordering::Acquire) || self.nobody_can_lead() {
            // Nobody would accept the connections that wait in the queue of these sockets.
            self.held.lock().take();
        }
        served
    }

    fn nobody_can_lead(&self) -> bool {
        matches!(*self.group.quorum_state().borrow(), QuorumState::Lost(_))
    }

    /// Keeps the endpoint open for the leader of `term` whenever it is in touch with a quorum.
    async fn keep_open(&self, term: u64) {
        loop {
            if self.servers.lock().is_none() {
                let servers = self.open(term).await;
                *self.servers.lock() = Some(servers);
            }
            self.tell.send_replace(Access::Open(term));
            tracing::info!(term, port = self.port(), "leader endpoint opened");
            self.out_of_touch().await;
            self.stop_serving(LEAVE_SOON);
            // Clients can still read what this member has applied, at its own address.
            self.tell.send_replace(Access::Denied(term));
            tracing::warn!(
                term,
                "this leader has lost contact with its quorum; leader endpoint closed"
            );
            while !self.group.holds_lease() {
                sleep(LOOK_PERIOD).await;
            }
        }
    }

    /// Serves the held sockets. If there are none, binds the ports or else asks the other members for their sockets, and tries
    /// again until it has some.
    async fn open(&self, term: u64) -> Serving {
        let begun = Instant::now();
        let mut pause = RETRY_PAUSE;
        loop {
            let error = match self.try_open().await {
                Ok(servers) => return servers,
                Err(error) => error,
            };
            if begun.elapsed() >= GIVE_UP_WITHIN {
                let told = self.tell.send_replace(Access::Denied(term));
                if told != Access::Denied(term) {
                    tracing::warn!(
                        %error,
                        "cannot open the leader endpoint; retrying, and advertising this member's \
                         own address until then"
                    );
                }
            }
            sleep(pause).await;
            pause = (pause * 2).min(RETRY_PAUSE_MAX);
        }
    }

    async fn try_open(&self) -> Result<Serving, StartError> {
        if self.held.lock().is_none() {
            match self.ports.bind() {
                Ok(pair) => self.hold(pair, false),
                Err(error) => {
                    let others = self.peers.iter().filter(|id| **id != self.group.self_id());
                    for member in others {
                        if self.ask(*member).await {
                            break;
                        }
                    }
                    if self.held.lock().is_none() {
                        return Err(error);
                    }
                }
            }
        }
        let held = self.held.lock();
        self.ports.serve(held.as_deref().unwrap_or_default())
    }

    /// Returns after [`LOOKS_MAX`] checks in a row without a lease.
    async fn out_of_touch(&self) {
        let mut without = 0;
        while without < LOOKS_MAX {
            sleep(LOOK_PERIOD).await;
            without = if self.group.holds_lease() {
                0
            } else {
                without + 1
            };
        }
    }

    /// Gives the held sockets to every member on this machine that asks for them.
    async fn give(&self) {
        let name = sockets::name(self.group.name(), self.port(), self.group.self_id());
        let listener = sockets::give_at(&name).and_then(UnixListener::from_std);
        let listener = match listener {
            Ok(listener) => listener,
            Err(error) => {
                tracing::warn!(
                    %error,
                    name,
                    "members on this machine cannot share the leader endpoint"
                );
                return;
            }
        };
        loop {
            let asking = match listener.accept().await {
                Ok((asking, _)) => asking,
                Err(error) => {
                    tracing::debug!(
                        %error,
                        "cannot accept a request for the leader endpoint's sockets"
                    );
                    sleep(RETRY_PAUSE_MAX).await;
                    continue;
                }
            };
            let held = self.held.lock();
            if let Some(pair) = &*held {
                match sockets::give(&asking, pair) {
                    Ok(()) => self.shared.store(true, Ordering::Release),
                    Err(error) => {
                        tracing::debug!(
                            %error,
                            "cannot pass the leader endpoint's sockets to another member"
                        )
                    }
                }
            }
        }
    }

    /// Holds the sockets that the leader listens on, if another member leads and is on this machine. While there is no leader,
    /// the sockets stay held, so that connections wait for the next one. Once the quorum is lost they are closed, so that
    /// connections are refused at once.
    async fn follow_leader_sockets(&self) {
        let (mut role, mut contact) = (self.group.role(), self.group.quorum_state());
        // The leader that is followed, since when, and whether it has given its sockets.
        let mut followed: Option<(u64, Instant, bool)> = None;
        let mut pause = ASK_PERIOD;
        loop {
            tokio::select! {
                changed = role.changed() => if changed.is_err() {
                    return;
                },
                changed = contact.changed() => if changed.is_err() {
                    return;
                },
                () = sleep(pause) => {}
            }
            pause = ASK_RARELY;
            let leader = role.borrow_and_update().leader;
            contact.mark_unchanged();
            if self.nobody_can_lead() {
                self.let_go();
                followed = None;
                continue;
            }
            let Some(leader) = leader else {
                continue;
            };
            if leader == self.group.self_id() {
                followed = None;
                continue;
            }
            let (since, given) = match followed {
                Some((known, since, given)) if known == leader => (since, given),
                _ => (Instant::now(), false),
            };
            let given = given || self.ask(leader).await;
            followed = Some((leader, since, given));
            if given {
                continue;
            }
            if since.elapsed() < ASK_WITHIN {
                pause = ASK_PERIOD;
            } else {
                self.let_go();
            }
        }
    }

    /// Asks a member for its sockets, and holds them. Returns whether it gave them.
    async fn ask(&self, member: u64) -> bool {
        let addresses = self.ports.addresses();
        let name = sockets::name(self.group.name(), self.port(), member);
        let asked = spawn_blocking(move || sockets::ask(&name, &addresses)).await;
        match asked {
            Ok(Ok(pair)) => {
                self.hold(pair, true);
                true
            }
            Ok(Err(error)) => {
                tracing::trace!(
                    %error,
                    member,
                    "cannot get the leader endpoint's sockets from another member"
                );
                false
            }
            Err(_panicked) => false,
        }
    }

    fn hold(&self, pair: Vec<TcpListener>, shared: bool) {
        self.shared.store(shared, Ordering::Release);
        *self.held.lock() = Some(pair);
    }

    /// Closes the held sockets, unless this member serves them or is about to: it may have been elected while it asked for
    /// others.
    fn let_go(&self) {
        let serving = self.servers.lock();
        let leads = self.group.role().borrow().leader == Some(self.group.self_id());
        if serving.is_none() && (!leads || self.nobody_can_lead()) {
            self.held.lock().take();
        }
    }
}

fn leads_in(role: &Role, term: u64) -> bool {
    role.serving && role.term == term
}
