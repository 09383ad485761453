//! The gRPC server of one process: its members, and whether it takes clients.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftmq_remoting::{ClientOptions, Proxies};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::clients::Clients;
use crate::cluster::Cluster;
use crate::limits::Limits;
use crate::member::Member;
use crate::rpc::{Attempts, Notifications};
use crate::transport::Acceptor;

const HEALTH_PERIOD: Duration = Duration::from_millis(250);
/// Shorter partitions do not close connections: some SDKs take minutes to reopen Telemetry.
const PARTITION_GRACE: Duration = Duration::from_secs(3);
/// How long a stop waits for the release of messages that were not delivered.
const RELEASE_WITHIN: Duration = Duration::from_secs(1);

/// The settings of a [`Front`].
#[derive(Debug, Clone)]
pub struct Options {
    /// The shortest invisible time of a receive.
    pub invisible_min: Duration,
    /// How long a push consumer's message stays invisible after its last renewal.
    pub renewed_invisible: Duration,
    /// Whether a message has to be of its topic's `message.type`.
    pub checks_message_type: bool,
    /// A connection is closed if a response stays unsent for this long.
    pub write_timeout: Duration,
    /// Which clients may or must use TLS. `None` admits all, with a self-signed certificate.
    pub tls: Option<raftmq_tls::Acceptor>,
    /// Whose PROXY headers count for address rules and the audit.
    pub proxies: Proxies,
    /// TLS and the broker's own credentials, for connections to nameservers and other brokers.
    pub client: ClientOptions,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            invisible_min: Duration::from_secs(10),
            renewed_invisible: Duration::from_secs(60),
            checks_message_type: true,
            write_timeout: Duration::from_secs(30),
            tls: None,
            proxies: Proxies::default(),
            client: ClientOptions::default(),
        }
    }
}

/// Serves gRPC clients while it has a member that is not partitioned. Clones share everything.
#[derive(Clone)]
pub struct Front(Arc<Shared>);

pub(crate) struct Shared {
    pub(crate) options: Options,
    pub(crate) limits: Limits,
    pub(crate) tls: raftmq_tls::Acceptor,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) clients: Clients,
    pub(crate) notifications: Notifications,
    pub(crate) attempts: Arc<Attempts>,
    pub(crate) connections: TaskTracker,
    /// Pops and releases, which outlast their calls.
    deliveries: TaskTracker,
    runtime: Handle,
    health: Mutex<Health>,
}

struct Health {
    /// Cancelled to drain the connections. Replaced when the front takes clients again.
    serving: CancellationToken,
    /// The broker groups of the members that are not stopping.
    staying: Vec<String>,
    partitioned_since: Option<Instant>,
}

impl Front {
    /// A front without members and ports, on the current tokio runtime.
    ///
    /// # Errors
    /// When the TLS certificate cannot be generated.
    pub fn new(options: Options) -> io::Result<Self> {
        let tls = options
            .tls
            .clone()
            .map_or_else(raftmq_tls::Acceptor::self_signed, Ok);
        let tls = tls.map_err(io::Error::other)?;
        let serving = CancellationToken::new();
        serving.cancel();
        let cluster = Arc::new(Cluster::new(&options.client));
        let shared = Arc::new(Shared {
            options,
            limits: Limits::new(),
            tls,
            cluster,
            clients: Clients::default(),
            notifications: Notifications::default(),
            attempts: Arc::default(),
            connections: TaskTracker::new(),
            deliveries: TaskTracker::new(),
            runtime: Handle::current(),
            health: Mutex::new(Health {
                serving,
                staying: Vec::new(),
                partitioned_since: None,
            }),
        });
        // Closed trackers still take tasks, and can be waited for at any time.
        shared.connections.close();
        shared.deliveries.close();
        tokio::spawn(watch_health(Arc::downgrade(&shared)));
        Ok(Self(shared))
    }

    /// Accepts clients until the result is dropped. Their connections outlast it.
    ///
    /// # Errors
    /// When the runtime cannot watch the socket.
    pub fn serve(&self, listener: std::net::TcpListener) -> io::Result<Acceptor> {
        Acceptor::start(Arc::clone(&self.0), listener)
    }

    /// Sends the requests for the member's broker group to it.
    pub fn attach(&self, member: Arc<dyn Member>) {
        let name = member.broker_name().to_owned();
        self.0.cluster.attach(member);
        self.0.health.lock().staying.push(name);
        self.0.check_health();
    }

    /// Stops using the member of a broker group. If it is the last one, first ends long polls and
    /// Telemetry streams, sends GOAWAY, and waits a few seconds at most for the calls in flight.
    pub fn detach<'a>(&'a self, broker_name: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let front = &self.0;
            let is_last = {
                let mut health = front.health.lock();
                health.staying.retain(|name| name != broker_name);
                health.staying.is_empty()
            };
            front.check_health();
            if is_last {
                // Another member may start meanwhile, and with it new connections.
                let drain = crate::transport::DRAIN_WITHIN;
                drop(timeout(drain, front.connections.wait()).await);
                drop(timeout(RELEASE_WITHIN, front.deliveries.wait()).await);
            }
            front.cluster.detach(broker_name);
        })
    }

    /// Name, usage and limit of each quota.
    pub fn usage(&self) -> [(&'static str, usize, usize); 10] {
        self.0.limits.usage()
    }
}

impl Shared {
    /// Cancelled when a new connection has to drain; `None` if the front takes no clients.
    pub(crate) fn admit(&self) -> Option<CancellationToken> {
        let serving = &self.health.lock().serving;
        (!serving.is_cancelled()).then(|| serving.child_token())
    }

    /// Runs a pop or a release. Safe to call from a destructor on any thread.
    pub(crate) fn spawn_delivery(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.deliveries.spawn_on(task, &self.runtime);
    }

    fn check_health(&self) {
        let members = self.cluster.members();
        let mut health = self.health.lock();
        if members.is_empty() || members.iter().any(|member| !member.is_partitioned()) {
            health.partitioned_since = None;
        } else {
            health.partitioned_since.get_or_insert_with(Instant::now);
        }
        let since = health.partitioned_since;
        let is_partitioned = since.is_some_and(|since| since.elapsed() >= PARTITION_GRACE);
        let serves = !health.staying.is_empty() && !is_partitioned;
        if serves && health.serving.is_cancelled() {
            health.serving = CancellationToken::new();
        } else if !serves && !health.serving.is_cancelled() {
            if is_partitioned && !self.connections.is_empty() {
                tracing::warn!("no quorum: closing gRPC connections, so that clients fail over");
            }
            health.serving.cancel();
        }
    }
}

async fn watch_health(front: Weak<Shared>) {
    loop {
        sleep(HEALTH_PERIOD).await;
        match front.upgrade() {
            Some(front) => front.check_health(),
            None => return,
        }
    }
}
