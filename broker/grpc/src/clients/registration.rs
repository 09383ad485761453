//! Registers a client with each broker group of its topics, by heartbeats on its behalf.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use futures::future::join_all;
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_remoting::{Session, log_limited};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::push::Translator;
use super::{Client, Roles};
use crate::caller::Caller;
use crate::cluster::{Cluster, Lookup, REQUEST_WITHIN};
use crate::front::Shared;
use crate::limits::Lease;
use crate::rpc::{defining_topic, polling_info};
use crate::status::{self, Result, is_transient};
use crate::time::now_ms;

const HEARTBEAT_PERIOD: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Bounds the rate of heartbeats for a client that keeps changing.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// Routes that one client looks up at a time.
const LOOKUPS_MAX: usize = 16;

/// What a broker group should know of a client, and on whose behalf it is told.
type Wanted = (Arc<Roles>, Caller);

/// Each registration has a task, so that a silent broker group delays no other.
struct Running {
    wanted: watch::Sender<Wanted>,
    _task: AbortOnDropHandle<()>,
}

/// A client's registration with one broker group. Dropping it unregisters the client.
struct Registration {
    cluster: Arc<Cluster>,
    broker: Arc<str>,
    session: Session,
    /// A broker knows one client per connection, so these are not shared.
    pool: raftmq_remoting::Client,
    is_disconnected: Arc<AtomicBool>,
    _remote_slot: Option<Lease>,
    roles: Arc<Roles>,
    /// When `roles` last changed, in ms.
    version: i64,
    confirmed: Option<Instant>,
}

/// Keeps the registrations current. Returns when the client is gone.
pub(super) async fn maintain(client: &Arc<Client>, front: &Shared) {
    let mut registrations = HashMap::<Arc<str>, Running>::new();
    while !front.clients.remove_if_gone(client) {
        let (mut roles, caller) = {
            let state = client.state.lock();
            let mut roles = Some(&state.roles).filter(|_| state.is_alive()).cloned();
            // A broker counts a check as soon as a producer is registered.
            if let (Some(roles), None) = (&mut roles, &state.stream) {
                roles.published.clear();
            }
            (roles, state.caller.clone())
        };
        let session = &caller.session;
        let wanted = by_broker(&front.cluster, roles.get_or_insert_default()).await;
        drop(roles);
        registrations.retain(|broker, old| {
            (wanted.get(broker)).is_some_and(|it| it.covers(&old.wanted.borrow().0))
        });
        for (broker, roles) in wanted {
            if let Some(running) = registrations.get(&broker) {
                running.wanted.send_modify(|(old_roles, old_caller)| {
                    old_caller.clone_from(&caller);
                    // Unchanged roles stay shared with the task.
                    if **old_roles != roles {
                        *old_roles = Arc::new(roles);
                    }
                });
            } else if let Some(new) = Registration::new(client, front, &broker, session) {
                let (wanted, receiver) = watch::channel((Arc::new(roles), caller.clone()));
                let task = tokio::spawn(new.run(Arc::clone(client), receiver));
                let _task = AbortOnDropHandle::new(task);
                registrations.insert(broker, Running { wanted, _task });
            }
        }
        let is_open = session.is_open();
        sleep(PAUSE_MIN).await;
        tokio::select! {
            () = sleep(HEARTBEAT_PERIOD / 3) => {}
            () = client.changed.notified() => {}
            () = session.closed(), if is_open => {}
        }
    }
}

/// The roles that concern each broker group.
async fn by_broker(cluster: &Arc<Cluster>, roles: &Roles) -> BTreeMap<Arc<str>, Roles> {
    let subscribed = roles.subscribed.values().flat_map(BTreeMap::keys);
    let topics = BTreeSet::from_iter(roles.published.iter().chain(subscribed));
    let (topics, mut routes) = (Vec::from_iter(topics), HashMap::new());
    for topics in topics.chunks(LOOKUPS_MAX) {
        let mut lookups = Vec::new();
        for topic in topics {
            lookups.push(cluster.route_or_provisional(topic, Lookup::Cached));
        }
        for (topic, route) in topics.iter().zip(join_all(lookups).await) {
            routes.extend(route.ok().map(|route| (*topic, route)));
        }
    }
    let mut wanted = BTreeMap::<_, Roles>::new();
    for topic in &roles.published {
        for share in routes.get(topic).into_iter().flat_map(|it| &it.shares) {
            let roles = wanted.entry(Arc::clone(&share.broker)).or_default();
            roles.published.insert(topic.clone());
        }
    }
    for (group, filters) in &roles.subscribed {
        for (topic, filter) in filters {
            // A heartbeat would create the consumer group before its topic's type is known.
            let route = routes.get(topic).filter(|route| !route.is_provisional);
            for share in route.into_iter().flat_map(|it| &it.shares) {
                let roles = wanted.entry(Arc::clone(&share.broker)).or_default();
                let filters = roles.subscribed.entry(group.clone()).or_default();
                filters.insert(topic.clone(), filter.clone());
            }
        }
    }
    wanted
}

impl Registration {
    fn new(client: &Arc<Client>, front: &Shared, broker: &Arc<str>, of: &Session) -> Option<Self> {
        let (mut remote_slot, peer) = (None, of.peer());
        if front.cluster.member(broker).is_none() {
            remote_slot = front.limits.remote_registrations.take(1);
            if remote_slot.is_none() {
                log_limited!(warn, %peer, %broker, limit = front.limits.remote_registrations.limit(),
                    "gRPC client not registered with a remote broker group: too many registrations");
                return None;
            }
        }
        let translator = Translator {
            client: Arc::downgrade(client),
            broker: Arc::clone(broker),
            peer,
            is_disconnected: Arc::default(),
        };
        Some(Self {
            cluster: Arc::clone(&front.cluster),
            broker: Arc::clone(broker),
            is_disconnected: Arc::clone(&translator.is_disconnected),
            pool: front
                .cluster
                .new_pool()
                .with_handler(Arc::new(translator.clone())),
            session: Session::translated(peer, of.source(), translator),
            _remote_slot: remote_slot,
            roles: Arc::default(),
            version: 0,
            confirmed: None,
        })
    }

    async fn run(mut self, client: Arc<Client>, mut wanted: watch::Receiver<Wanted>) {
        loop {
            let (roles, caller) = wanted.borrow_and_update().clone();
            let has_failed = self.update(&client, &caller, roles).await.is_err();
            tokio::select! {
                changed = wanted.changed() => if changed.is_err() { return },
                () = sleep(RETRY_PAUSE), if has_failed => {}
            }
        }
    }

    async fn update(&mut self, client: &Client, caller: &Caller, roles: Arc<Roles>) -> Result<()> {
        let caller = caller.in_session(self.session.clone());
        if roles != self.roles {
            self.create_groups(&roles, &caller).await?;
            (self.roles, self.version, self.confirmed) = (roles, now_ms(), None);
        }
        let is_current = self
            .confirmed
            .is_some_and(|at| at.elapsed() < HEARTBEAT_PERIOD);
        if !self.is_disconnected.swap(false, Relaxed) && is_current {
            return Ok(());
        }
        self.confirmed = None;
        let heartbeat = self.roles.heartbeat(&client.id, self.version);
        let mut request = RemotingCommand::request(request::HEART_BEAT);
        request.language = client.language;
        let request = request.with_body(heartbeat.to_json());
        let (cluster, deadline) = (&self.cluster, Instant::now() + REQUEST_WITHIN);
        let sent = cluster.invoke_over(&self.pool, &self.broker, request, &caller, deadline);
        status::check(sent.await?)?;
        self.confirmed = Some(Instant::now());
        Ok(())
    }

    /// Has the leader create the consumer groups, and the retry topics by whose routes tools find
    /// them. A heartbeat does that only at the leader, and never creates an orderly group.
    async fn create_groups(&self, roles: &Roles, caller: &Caller) -> Result<()> {
        for (group, filters) in &roles.subscribed {
            let Some((topic, _)) = defining_topic(&self.cluster, filters).await? else {
                continue;
            };
            let created = self
                .cluster
                .request(&self.broker, polling_info(group, topic), caller);
            if let Err(status) = created.await
                && is_transient(&status)
            {
                return Err(status);
            }
        }
        Ok(())
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.session.close();
        if let Some(member) = self.cluster.member(&self.broker) {
            member.closed(&self.session);
        }
    }
}
