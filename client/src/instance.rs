//! What the producers, consumers and admin calls of one process share: connections, routes,
//! heartbeats (RocketMQ: `MQClientInstance`).

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use raftmq_proto::body::{
    ConsumerData, ConsumerRunningInfo, HeartbeatData, ProcessQueueInfo, ProducerData,
};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::UnregisterClientRequestHeader;
use raftmq_remoting::{Client, ClientOptions, log_limited};
use tokio::sync::{Notify, RwLock, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::callbacks::Callbacks;
use crate::error::{Error, Result};
use crate::identity::new_client_id;
use crate::members::MemberHealth;
use crate::nameservers::{NameServers, expect_success};
use crate::progress::Progress;
use crate::reader::until_stopped;
use crate::routes::Routes;
use crate::security::Security;
use crate::unique_key::UniqueKeys;

const HEARTBEAT_EVERY: Duration = Duration::from_secs(30);
/// Pause after each round of heartbeats. A lost connection asks for the next round, and a server that
/// accepts and closes at once would have them follow each other without end.
const HEARTBEAT_PAUSE: Duration = Duration::from_millis(100);
const HEARTBEAT_DENIED_PAUSE: Duration = Duration::from_secs(1);
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a heartbeat waits for followers once the leaders have responded.
const FOLLOWERS_WITHIN: Duration = Duration::from_millis(200);
const ROUTES_EVERY: Duration = Duration::from_secs(30);
/// Pause between requests for the route of a topic that has none yet: it is about to be created,
/// and its consumers wait for the route.
const ROUTES_SOON: Duration = Duration::from_secs(1);

/// Settings of an [`Instance`].
#[derive(Clone, Debug)]
pub struct InstanceOptions {
    /// Nameserver addresses, `host:port`, separated by `;`.
    pub name_servers: String,
    /// Wait for a connection to a broker. Default 1 s: a member that needs longer is passed over for
    /// another one.
    pub connect_timeout: Duration,
    /// Most queues, in each broker group, of a topic that is created by the first send. Default 4.
    pub default_topic_queues: i32,
}

impl InstanceOptions {
    /// The defaults, with these nameservers.
    #[must_use]
    pub fn new(name_servers: impl Into<String>) -> InstanceOptions {
        InstanceOptions {
            name_servers: name_servers.into(),
            connect_timeout: Duration::from_secs(1),
            default_topic_queues: 4,
        }
    }
}

/// A client of a cluster. Cheap to clone; the clones are the same client. Ends when
/// [`shutdown`](Instance::shutdown) is called or the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Instance {
    pub(crate) inner: Arc<Inner>,
}

#[derive(Debug)]
pub(crate) struct Inner {
    pub(crate) client_id: String,
    pub(crate) remoting: Client,
    security: Security,
    pub(crate) name_servers: NameServers,
    pub(crate) routes: Arc<Routes>,
    pub(crate) unique_keys: UniqueKeys,
    pub(crate) member_health: MemberHealth,
    registered: Mutex<LocalGroups>,
    /// A readers-writer lock that keeps heartbeats (readers) and unregistrations (writers) apart. If
    /// they overlapped, a broker could get them in the wrong order, and forget a consumer that runs.
    announcing: Arc<RwLock<()>>,
    heartbeat_now: Arc<Notify>,
    closed: watch::Sender<bool>,
}

#[derive(Debug, Default)]
struct LocalGroups {
    producer_groups: HashSet<String>,
    consumers: HashMap<String, Consumer>,
    /// Consumer groups that this client has left, as long as brokers may not know that.
    left: HashSet<String>,
}

/// What the instance needs to know about a push or simple consumer that uses it.
#[derive(Clone, Debug)]
pub(crate) struct Consumer {
    pub(crate) data: ConsumerData,
    pub(crate) rebalance: Arc<Notify>,
    pub(crate) progress: Arc<Progress>,
}

impl Instance {
    /// Starts a client. Connects to nothing yet.
    ///
    /// # Errors
    /// [`Error::Invalid`] when the nameserver list is not usable.
    pub fn start(options: &InstanceOptions) -> Result<Instance> {
        Instance::start_secure(options, &Security::new())
    }

    /// As [`start`](Instance::start), with credentials or TLS. They apply to every producer,
    /// consumer and admin call `within` this instance.
    ///
    /// # Errors
    /// As for [`start`](Instance::start).
    pub fn start_secure(options: &InstanceOptions, security: &Security) -> Result<Instance> {
        let instance = Instance::start_for_brokers(options, security)?;
        instance.name_servers().require_any()?;
        Ok(instance)
    }

    /// As [`start`](Instance::start), but the nameserver list may be empty: for callers that send
    /// to brokers' addresses only.
    pub(crate) fn start_for_brokers(
        options: &InstanceOptions,
        security: &Security,
    ) -> Result<Instance> {
        let name_servers = NameServers::new_secure(&options.name_servers, security)?;
        let routes = Routes::new(name_servers.clone(), options.default_topic_queues);
        let remoting = Client::new(ClientOptions {
            connect_timeout: options.connect_timeout,
            ..security.client_options()
        });
        let inner = Arc::new_cyclic(|instance| Inner {
            client_id: new_client_id(),
            remoting: remoting.with_handler(Arc::new(Callbacks {
                instance: Weak::clone(instance),
            })),
            security: security.clone(),
            name_servers,
            routes: Arc::new(routes),
            unique_keys: UniqueKeys::new(),
            member_health: MemberHealth::default(),
            registered: Mutex::new(LocalGroups::default()),
            announcing: Arc::default(),
            heartbeat_now: Arc::new(Notify::new()),
            closed: watch::Sender::new(false),
        });
        tokio::spawn(keep_routes(inner.routes.clone(), inner.closed.subscribe()));
        tokio::spawn(keep_heartbeats(
            Arc::downgrade(&inner),
            inner.closed.subscribe(),
        ));
        Ok(Instance { inner })
    }

    /// The id under which brokers register this client.
    #[must_use]
    pub fn client_id(&self) -> &str {
        &self.inner.client_id
    }

    /// The nameservers that this client uses.
    #[must_use]
    pub fn name_servers(&self) -> &NameServers {
        &self.inner.name_servers
    }

    /// The credentials and TLS settings that this client was started with.
    #[must_use]
    pub fn security(&self) -> &Security {
        &self.inner.security
    }

    /// Ends the background work and tells the brokers to forget this client. Calls under way fail.
    pub async fn shutdown(&self) {
        if self.inner.closed.send_replace(true) {
            return;
        }
        let registered = std::mem::take(&mut *self.inner.registered.lock());
        let mut headers = Vec::new();
        for group in registered.producer_groups {
            headers.push(self.inner.unregister_header(Some(group), None));
        }
        for group in registered.consumers.into_keys() {
            headers.push(self.inner.unregister_header(None, Some(group)));
        }
        // An error does no harm: the broker forgets the client when the connection ends.
        self.inner.unregister(&headers).await;
        self.inner.remoting.close_all();
    }
}

impl Inner {
    pub(crate) fn is_closed(&self) -> bool {
        *self.closed.borrow()
    }

    fn unregister_header(
        &self,
        producer_group: Option<String>,
        consumer_group: Option<String>,
    ) -> UnregisterClientRequestHeader {
        UnregisterClientRequestHeader {
            client_id: self.client_id.clone(),
            producer_group,
            consumer_group,
        }
    }

    pub(crate) fn add_producer(&self, group: &str) {
        self.registered
            .lock()
            .producer_groups
            .insert(group.to_owned());
        self.heartbeat_now.notify_one();
    }

    /// Registers a consumer group.
    ///
    /// Fails when the instance already runs a consumer of this group: both would share a client id
    /// and read the same queues. Fails, too, when the instance is shut down.
    pub(crate) fn add_consumer(&self, consumer: Consumer) -> Result<()> {
        let mut registered = self.registered.lock();
        if self.is_closed() {
            return Err(Error::Closed);
        }
        let group = consumer.data.group_name.clone();
        if registered.consumers.contains_key(&group) {
            return Err(Error::Invalid(format!(
                "consumer group {group} is already running in this client instance"
            )));
        }
        registered.consumers.insert(group, consumer);
        Ok(())
    }

    /// Leaves the consumer with this progress out of the heartbeats. Its group may have a newer one by
    /// now, which stays. Brokers are not told.
    pub(crate) fn forget_consumer(&self, group: &str, progress: &Arc<Progress>) {
        let consumers = &mut self.registered.lock().consumers;
        let current = consumers.get(group);
        if current.is_some_and(|consumer| Arc::ptr_eq(&consumer.progress, progress)) {
            consumers.remove(group);
        }
    }

    /// Leaves the consumer with this progress out of the heartbeats and tells the brokers.
    pub(crate) async fn remove_consumer(self: &Arc<Self>, group: &str, progress: &Arc<Progress>) {
        self.forget_consumer(group, progress);
        self.registered.lock().left.insert(group.to_owned());
        self.say_goodbye().await;
    }

    /// Has the brokers told soon, in the background, that no consumer of the group runs here any more,
    /// unless one does by then. A broker does not conclude that from heartbeats that leave the group
    /// out.
    pub(crate) fn leave_soon(&self, group: &str) {
        self.registered.lock().left.insert(group.to_owned());
        self.heartbeat_now.notify_one();
    }

    /// Tells the brokers which consumer groups this client has left.
    async fn say_goodbye(self: &Arc<Self>) {
        let _alone = self.announcing.write().await;
        let left: Vec<String> = {
            let mut registered = self.registered.lock();
            let LocalGroups {
                consumers, left, ..
            } = &mut *registered;
            // The next heartbeat tells all there is to tell about a group that runs again.
            left.retain(|group| !consumers.contains_key(group));
            left.iter().cloned().collect()
        };
        let header = |group: &String| self.unregister_header(None, Some(group.clone()));
        let headers: Vec<_> = left.iter().map(header).collect();
        self.unregister(&headers).await;
        let still_left = &mut self.registered.lock().left;
        still_left.retain(|group| !left.contains(group));
    }

    /// Sends these unregistrations to every broker and waits for the answers, 1 s at most.
    async fn unregister(self: &Arc<Self>, headers: &[UnregisterClientRequestHeader]) {
        let mut sends = JoinSet::new();
        for address in self.heartbeat_addresses(true) {
            for header in headers {
                let request =
                    RemotingCommand::request(request::UNREGISTER_CLIENT).with_header(header);
                let (inner, address) = (Arc::clone(self), address.clone());
                sends.spawn(async move {
                    let within = Duration::from_secs(1);
                    if let Err(error) = inner.remoting.invoke(&address, request, within).await {
                        tracing::debug!(address, %error, "unregister failed");
                    }
                });
            }
        }
        while sends.join_next().await.is_some() {}
    }

    /// Has the group's consumer determine its share of the queues again.
    pub(crate) fn rebalance(&self, group: &str) {
        if let Some(consumer) = self.registered.lock().consumers.get(group) {
            consumer.rebalance.notify_one();
        }
    }

    /// The queues and offsets of the group's consumer in this instance, `None` if there is none.
    pub(crate) fn running_info(&self, group: &str) -> Option<ConsumerRunningInfo> {
        let registered = self.registered.lock();
        let consumer = registered.consumers.get(group)?;
        let queue_info = |offset| ProcessQueueInfo {
            commit_offset: offset,
            ..Default::default()
        };
        let queues = consumer.progress.all().into_iter();
        Some(ConsumerRunningInfo {
            mq_table: queues
                .map(|(queue, offset)| (queue, queue_info(offset)))
                .collect(),
            properties: [
                (
                    "PROP_NAMESERVER_ADDR".to_owned(),
                    self.name_servers.addresses().join(";"),
                ),
                (
                    "PROP_CONSUME_TYPE".to_owned(),
                    consumer.data.consume_type.name().to_owned(),
                ),
            ]
            .into(),
            subscription_set: consumer.data.subscription_data_set.clone(),
            ..ConsumerRunningInfo::default()
        })
    }

    /// Has the next heartbeat sent at once instead of after the usual pause.
    pub(crate) fn heartbeat_soon(&self) {
        self.heartbeat_now.notify_one();
    }

    /// The addresses of all leaders, or of all members if `everyone` is set. Producers register at
    /// the leaders only, consumers at every member, so that a follower that becomes leader already
    /// knows them.
    fn heartbeat_addresses(&self, everyone: bool) -> BTreeSet<String> {
        let routes = self.routes.all();
        let groups = routes.iter().flat_map(|route| &route.groups);
        let members = groups.flat_map(|group| &group.members);
        let wanted = members.filter(|(id, _)| everyone || *id == 0);
        wanted.map(|(_, address)| address.clone()).collect()
    }

    /// Sends one heartbeat to every broker that should know this client. Waits for the leaders, and
    /// briefly for the followers.
    /// Fails only if access control rejected it and no broker accepted it.
    pub(crate) async fn heartbeat(self: &Arc<Self>) -> Result<()> {
        if !self.registered.lock().left.is_empty() {
            self.say_goodbye().await;
        }
        let announcing = Arc::clone(&self.announcing).read_owned().await;
        let (body, everyone) = {
            let registered = self.registered.lock();
            if registered.producer_groups.is_empty() && registered.consumers.is_empty() {
                return Ok(());
            }
            let data = HeartbeatData {
                client_id: self.client_id.clone(),
                producer_data_set: registered
                    .producer_groups
                    .iter()
                    .map(|group| ProducerData {
                        group_name: group.clone(),
                    })
                    .collect(),
                consumer_data_set: registered
                    .consumers
                    .values()
                    .map(|consumer| consumer.data.clone())
                    .collect(),
                ..HeartbeatData::default()
            };
            (
                raftmq_proto::body::to_json(&data),
                !registered.consumers.is_empty(),
            )
        };
        let (mut leaders, mut followers) = (JoinSet::new(), JoinSet::new());
        let leading = self.heartbeat_addresses(false);
        for address in self.heartbeat_addresses(everyone) {
            let sends = match leading.contains(&address) {
                true => &mut leaders,
                false => &mut followers,
            };
            let request = RemotingCommand::request(request::HEART_BEAT).with_body(body.clone());
            let inner = Arc::clone(self);
            sends.spawn(async move {
                let answer = inner
                    .remoting
                    .invoke(&address, request, HEARTBEAT_TIMEOUT)
                    .await;
                let outcome = answer
                    .map_err(|cause| Error::Connection {
                        address: address.clone(),
                        cause,
                    })
                    .and_then(|reply| expect_success(&address, reply));
                outcome.inspect_err(|error| {
                    let is_rejected = matches!(
                        error.code(),
                        Some(response::NO_PERMISSION | response::INVALID_PARAMETER)
                    );
                    if is_rejected || error.is_access_denied() {
                        log_limited!(warn, address, %error, "heartbeat rejected");
                    } else {
                        tracing::debug!(address, %error, "heartbeat failed");
                    }
                })
            });
        }
        let mut outcomes = Vec::new();
        while let Some(outcome) = leaders.join_next().await {
            outcomes.extend(outcome);
        }
        while let Some(outcome) = match outcomes.iter().any(Result::is_ok) {
            true => tokio::time::timeout(FOLLOWERS_WITHIN, followers.join_next())
                .await
                .ok()
                .flatten(),
            false => followers.join_next().await,
        } {
            outcomes.extend(outcome);
        }
        // A slow follower still gets its heartbeat, and gets it before any unregistration.
        tokio::spawn(async move {
            while followers.join_next().await.is_some() {}
            drop(announcing);
        });
        let is_accepted = outcomes.iter().any(Result::is_ok);
        let mut errors = outcomes.into_iter().filter_map(Result::err);
        let denied = errors.find(Error::is_access_denied);
        denied.filter(|_| !is_accepted).map_or(Ok(()), Err)
    }
}

async fn keep_routes(routes: Arc<Routes>, mut closed: watch::Receiver<bool>) {
    let mut refreshed = Instant::now();
    loop {
        tokio::select! {
            () = tokio::time::sleep(ROUTES_SOON) => {}
            () = until_stopped(&mut closed) => return,
        }
        let all = refreshed.elapsed() >= ROUTES_EVERY;
        if all {
            refreshed = Instant::now();
        }
        routes.refresh_known(all).await;
    }
}

async fn keep_heartbeats(inner: Weak<Inner>, mut closed: watch::Receiver<bool>) {
    let Some((mut changes, now)) = inner
        .upgrade()
        .map(|inner| (inner.routes.changes(), Arc::clone(&inner.heartbeat_now)))
    else {
        return;
    };
    loop {
        tokio::select! {
            () = tokio::time::sleep(HEARTBEAT_EVERY) => {}
            () = now.notified() => {}
            changed = changes.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            () = until_stopped(&mut closed) => return,
        }
        let Some(inner) = inner.upgrade() else { return };
        let pause = match inner.heartbeat().await {
            Ok(()) => HEARTBEAT_PAUSE,
            Err(_denied) => HEARTBEAT_DENIED_PAUSE,
        };
        drop(inner);
        tokio::time::sleep(pause).await;
    }
}
