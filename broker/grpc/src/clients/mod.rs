//! The clients of this front. No call depends on this state: it serves tools, pushed commands and
//! the renewal of invisible times, and any call rebuilds its part of it.

mod lite;
mod push;
mod registration;
mod renewal;
mod roles;
mod stream;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use raftmq_proto::frame::LanguageCode;
use raftmq_remoting::log_limited;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::call::Call;
use crate::caller::Caller;
use crate::front::Shared;
use crate::limits::Lease;
use crate::rpc::Filter;
use crate::status::{Result, exhausted};
use crate::time::now_ms;
use crate::transport::Connection;
use crate::v2::Settings;
use crate::v2::settings::PubSub;
use renewal::Renewals;
pub(crate) use roles::Roles;
pub(crate) use stream::Stream;

/// A client without a Telemetry stream is gone after this long without a call.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// User and client ID. With the ID alone, one user could take over the stream of another.
type Key = (String, String);

#[derive(Default)]
pub(crate) struct Clients(RwLock<HashMap<Key, Arc<Client>>>);

pub(crate) struct Client {
    id: String,
    user: String,
    language: LanguageCode,
    since_ms: i64,
    state: Mutex<State>,
    /// Wakes the task that registers the client.
    changed: Notify,
    pub(crate) renewals: Mutex<Renewals>,
    pub(crate) terminated: CancellationToken,
    _slot: Lease,
}

struct State {
    /// Of the last call.
    connection: Arc<Connection>,
    caller: Caller,
    seen: Instant,
    stream: Option<Arc<Stream>>,
    roles: Roles,
    role_bytes: Lease,
    sdk_version: String,
    is_fifo: bool,
    /// The group and parent topic of a lite consumer.
    binding: Option<(String, String)>,
}

impl Call {
    fn key(&self) -> Key {
        (self.caller.user().to_owned(), self.client_id.clone())
    }

    /// The caller, which counts as alive from now on.
    pub(crate) fn client(&self) -> Result<Arc<Client>> {
        let (clients, limits) = (&self.front.clients.0, &self.front.limits);
        let key = self.key();
        // Under the lock, so that the client is not removed in between.
        if let Some(client) = clients.read().get(&key) {
            client.touch(self);
            return Ok(Arc::clone(client));
        }
        let mut clients = clients.write();
        if let Some(client) = clients.get(&key) {
            return Ok(Arc::clone(client));
        }
        let client = Arc::new(Client {
            id: self.client_id.clone(),
            user: key.0.clone(),
            language: self.language,
            since_ms: now_ms(),
            state: Mutex::new(State {
                connection: Arc::clone(&self.connection),
                caller: self.caller.clone(),
                seen: Instant::now(),
                stream: None,
                roles: Roles::default(),
                role_bytes: limits.subscriptions.empty_lease(),
                sdk_version: String::new(),
                is_fifo: false,
                binding: None,
            }),
            changed: Notify::new(),
            renewals: Mutex::new(Renewals::new(limits.renewals.empty_lease())),
            terminated: CancellationToken::new(),
            _slot: limits.clients.take(1).ok_or_else(|| exhausted("clients"))?,
        });
        clients.insert(key, Arc::clone(&client));
        tokio::spawn(Arc::clone(&client).run(Arc::clone(&self.front)));
        Ok(client)
    }
}

impl Clients {
    pub(crate) fn get(&self, call: &Call) -> Option<Arc<Client>> {
        self.0.read().get(&call.key()).cloned()
    }

    pub(crate) fn terminate(&self, call: &Call) {
        if let Some(client) = self.0.write().remove(&call.key()) {
            client.terminated.cancel();
        }
    }

    /// Removes a client that is gone, unless it may reconnect and still be working on messages.
    fn remove_if_gone(&self, client: &Client) -> bool {
        let is_gone = || {
            let holds_messages = !client.renewals.lock().is_empty();
            let state = client.state.lock();
            !state.is_alive() && (!holds_messages || state.seen.elapsed() > 2 * SILENCE_MAX)
        };
        if !is_gone() {
            return false;
        }
        let key = (client.user.clone(), client.id.clone());
        let mut clients = self.0.write();
        is_gone() && !client.terminated.is_cancelled() && clients.remove(&key).is_some()
    }
}

impl State {
    fn is_alive(&self) -> bool {
        self.stream.is_some()
            || self.connection.session.is_open() && self.seen.elapsed() < SILENCE_MAX
    }

    /// Accounts for `bytes` more of topics and subscriptions.
    fn reserve(&mut self, bytes: usize) -> bool {
        let total = self.role_bytes.amount() + bytes;
        let fits = total <= roles::BYTES_MAX && self.role_bytes.resize(total);
        if !fits {
            let peer = self.connection.session.peer();
            log_limited!(warn, %peer, "gRPC client not registered for a topic: too many topics");
        }
        fits
    }
}

impl Client {
    async fn run(self: Arc<Self>, front: Arc<Shared>) {
        tokio::select! {
            () = registration::maintain(&self, &front) => {}
            () = renewal::renew_periodically(&self, &front) => {}
            () = self.terminated.cancelled() => {}
        }
        // A lost connection releases nothing: its client may be working on through another front.
        if self.terminated.is_cancelled() {
            let cluster = Arc::clone(&front.cluster);
            front.spawn_delivery(async move { renewal::release(&self, &cluster).await });
        }
    }

    fn touch(&self, call: &Call) {
        let mut state = self.state.lock();
        if !state.is_alive() {
            self.changed.notify_one();
        }
        state.seen = Instant::now();
        state.connection = Arc::clone(&call.connection);
        state.caller = call.caller.clone();
    }

    pub(crate) fn open_stream(&self, stream: &Arc<Stream>) {
        self.state.lock().stream = Some(Arc::clone(stream));
        self.changed.notify_one();
    }

    pub(crate) fn close_stream(&self, stream: &Arc<Stream>) {
        let mut state = self.state.lock();
        state.stream.take_if(|open| Arc::ptr_eq(open, stream));
        self.changed.notify_one();
    }

    /// Replaces the subscriptions. Published topics are kept: settings may omit them.
    pub(crate) fn configure(&self, mut roles: Roles, settings: &Settings) -> Result<()> {
        let mut state = self.state.lock();
        roles
            .published
            .extend(state.roles.published.iter().cloned());
        if roles.bytes() > roles::BYTES_MAX || !state.role_bytes.resize(roles.bytes()) {
            return Err(exhausted("topics and subscriptions"));
        }
        state.roles = roles;
        let version = settings.user_agent.iter().flat_map(|it| it.version.chars());
        state.sdk_version = version.take(64).collect();
        state.is_fifo = matches!(&settings.pub_sub, Some(PubSub::Subscription(it)) if it.fifo());
        self.changed.notify_one();
        Ok(())
    }

    pub(crate) fn publishes(&self, topic: &str) {
        let mut state = self.state.lock();
        if !state.roles.published.contains(topic) && state.reserve(roles::entry_bytes(&[topic])) {
            state.roles.published.insert(topic.to_owned());
            self.changed.notify_one();
        }
    }

    pub(crate) fn subscribes(&self, group: &str, topic: &str, filter: &Filter) {
        let mut state = self.state.lock();
        let known = state.roles.subscribed.get(group);
        let known = known.and_then(|filters| filters.get(topic));
        if known == Some(filter) {
            return;
        }
        let bytes = |filter: &Filter| roles::entry_bytes(&[group, topic, &filter.expression]);
        let growth = bytes(filter).saturating_sub(known.map_or(0, bytes));
        if state.reserve(growth) {
            let filters = state.roles.subscribed.entry(group.to_owned()).or_default();
            filters.insert(topic.to_owned(), filter.clone());
            self.changed.notify_one();
        }
    }
}
