//! Heartbeats, unregistering and the client ids of a consumer group (requests 34, 35, 38), and notices to a group's consumers when
//! it changes (40).
//!
//! Every member of the broker group keeps its own registry: clients with consumers send heartbeats to all members, so a new leader
//! knows them already. A member that has just started may lack some, as may a new leader that some clients could not reach for a while:
//! these members ask the others.

pub(crate) mod census;
mod filters;
pub(crate) mod hidden;
pub(crate) mod ids;
mod registrations;
pub(crate) mod registry;
mod subscriptions;
pub(crate) mod system_topics;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use raftmq_proto::body::{
    ConsumeType, ConsumerData, ConsumerListBody, HeartbeatData, MessageModel, SubscriptionData,
    TopicConfig, perm,
};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    GetConsumerListByGroupRequestHeader, NotifyConsumerIdsChangedRequestHeader,
    SendMessageRequestHeader, UnregisterClientRequestHeader,
};
use raftmq_proto::message::name;
use raftmq_proto::message::properties::{self, PropertiesBuilder};
use raftmq_remoting::{Session, log_limited};

use crate::base::access::{Action, Resource};
use crate::base::groups::auto_created;
use crate::base::limits;
use crate::base::names::is_of_type;
use crate::base::request::{Outcome, PendingRequest, Refusal, header, json_response};
use crate::features::cluster::context::Context;
use crate::features::cluster::metadata_writer::{Change, tombstones};
use crate::features::cluster::peers::Peers;
use crate::features::security::guard::Guard;
use ids::{Source, reply_address};
use registry::{CLIENT_ID_MAX, Client, Registry};
use subscriptions::PeerSubscriptions;

/// How often expired clients are looked for.
const SCAN_PERIOD: Duration = Duration::from_secs(10);

/// Within this time every client that reaches a member has sent it a heartbeat: RocketMQ's clients send one every 30 s.
const ALL_HEARD: Duration = Duration::from_secs(40);

/// The clients of this member.
pub(crate) struct Clients {
    pub(crate) cx: Arc<Context>,
    pub(crate) listening: Mutex<Listening>,
    pub(crate) guard: Arc<Guard>,
    pub(crate) registry: Mutex<Registry<Session>>,
    /// Consumer groups without a heartbeat to this member yet, as other members report them. Emptied once every client must have
    /// sent its first heartbeat.
    pub(crate) subscriptions_from_peers: Mutex<PeerSubscriptions>,
    /// Consumers that are made to release their queues, see [`crate::features::messaging::stalled`].
    pub(crate) hidden: hidden::Hidden,
    /// By consumer group, the clients that are connected to a broker that is being adopted.
    pub(crate) at_source: Mutex<BTreeMap<String, Vec<String>>>,
    /// Set when the member stops. The connections that it then closes change no consumer group.
    pub(crate) is_stopping: AtomicBool,
}

/// What the heartbeats of a consumer group say about its message model and its subscription to one
/// topic.
#[derive(Debug, Clone)]
pub(crate) struct GroupSubscription {
    pub(crate) message_model: MessageModel,
    pub(crate) subscription: Option<SubscriptionData>,
}

/// Since when this member waits for a heartbeat from each client.
pub(crate) struct Listening {
    since: Instant,
    /// The newest term in which this member leads or has led; 0 if there is none.
    term: u64,
}

impl Listening {
    /// Begins at the start of the member.
    pub(crate) fn new(now: Instant) -> Listening {
        Listening {
            since: now,
            term: 0,
        }
    }

    /// Whether there may be clients whose heartbeat is still to come. `leads_in` is the term in which this member leads. Each
    /// leadership begins anew: clients that were cut off from a follower come back to it only with their next heartbeat.
    fn may_lack_some(&mut self, leads_in: Option<u64>, now: Instant) -> bool {
        if let Some(term) = leads_in.filter(|term| *term != self.term) {
            *self = Listening { since: now, term };
        }
        now.saturating_duration_since(self.since) < ALL_HEARD
    }
}

impl Clients {
    pub(crate) fn registry(&self) -> MutexGuard<'_, Registry<Session>> {
        self.registry.lock()
    }

    /// Answers `HEART_BEAT` (34). A leader creates missing consumer groups and retry topics before it answers, so that the client's
    /// first pull finds them.
    pub(crate) fn heartbeat(self: &Arc<Self>, pending: PendingRequest) {
        let data = match HeartbeatData::from_json(&pending.request.body.to_bytes()) {
            Ok(data) => data,
            Err(error) => {
                return pending.refuse(Refusal::error(format!("malformed heartbeat: {error}")));
            }
        };
        let Some(connection) = pending.session() else {
            return pending.refuse(Refusal::error(
                "a heartbeat cannot be forwarded to another member",
            ));
        };
        let client = Client {
            connection_id: connection.id(),
            connection: connection.clone(),
            client_id: data.client_id.clone(),
            principal: pending.principal.clone(),
            language: pending.request.language,
            version: pending.request.version,
            seen: Instant::now(),
        };
        let (changes, registered) = self
            .registry()
            .heartbeat(&client, &data, |consumer| self.accepts(consumer));
        // If the connection has closed meanwhile, its clean-up ran before the client was registered.
        if !client.connection.is_open() {
            self.closed(client.connection_id);
        }
        // To a follower that has just started, every consumer is new. The leader knows which are.
        if self.cx.group.serves() || !self.may_lack_some() {
            self.notify(changes);
        }
        let groups = data.consumer_data_set.iter();
        let groups = groups.map(|data| data.group_name.as_str());
        let (accepted, ignored): (Vec<_>, Vec<_>) =
            groups.partition(|group| self.registry().consumer_group(group).is_some());
        // The fingerprints of V2 heartbeats are not kept, so clients are asked to send whole ones.
        let mut answer = RemotingCommand::success()
            .with_field("IS_SUPPORT_HEART_BEAT_V2", "false")
            .with_field("IS_SUB_CHANGE", "true");
        // A heartbeat speaks for all groups of a process, so an unknown group does not fail it, as
        // in RocketMQ. That group's rebalances and pulls are rejected instead.
        for group in ignored {
            if let Err(Refusal { remark, .. }) = self.check_exists(group) {
                log_limited!(warn, client = %pending.client(), "consumer rejected: {remark}");
                answer.remark = Some(remark);
            }
        }
        if let Err(refusal) = registered {
            answer = refusal.into_response();
        }
        let missing = self.missing_for(accepted.into_iter());
        if missing.is_empty() || !self.cx.group.serves() {
            return pending.answer(answer);
        }
        let clients = Arc::clone(self);
        self.cx.runtime.spawn(async move {
            if let Err(refusal) = clients.cx.metadata.apply(missing).await {
                if limits::is_reached(&refusal) {
                    return pending.refuse(refusal);
                }
                log_limited!(
                    info,
                    remark = refusal.remark,
                    "cannot auto-create consumer groups; retrying at the next heartbeat"
                );
            }
            pending.answer(answer);
        });
    }

    /// If a message asks for a reply, notes the connection that the reply goes to. After a failover a producer sends to the new
    /// leader at once, and its next heartbeat comes up to 30 s later.
    pub(crate) fn note_asker(&self, pending: &mut PendingRequest) {
        let request = &pending.request;
        let field = match SendMessageRequestHeader::is_v2(request.code) {
            true => "i",
            false => "properties",
        };
        let given = request.ext_fields.get(field).unwrap_or_default();
        // Few messages ask for a reply: this search spares the others the parsing of their properties.
        if given.contains(properties::REPLY_TO_CLIENT)
            && let Some(client_id) = properties::get(given, properties::REPLY_TO_CLIENT)
            && client_id.len() <= CLIENT_ID_MAX
            && let Some(connection) = pending.session()
        {
            let address = reply_address(client_id, &pending.principal);
            let number = connection.id();
            {
                let ids = &mut self.registry().ids;
                ids.note(number, connection, &address, Source::Message);
                if !connection.is_open() {
                    ids.closed(number);
                }
            }
            if address != client_id {
                let mut marked = PropertiesBuilder::from_encoded(given);
                marked.set(properties::REPLY_TO_CLIENT, &address);
                pending.request.ext_fields.insert(field, marked.finish());
            }
        }
    }

    /// Removes consumers from the groups that they may no longer use, so that the others take over
    /// their queues.
    pub(crate) fn evict_revoked(&self) {
        let changes = self.registry().retain_consumers(|group, principal| {
            let group = Resource::Group(group.into());
            self.guard.allows(principal, Action::Register, group)
        });
        self.notify(changes);
    }

    fn accepts(&self, consumer: &ConsumerData) -> bool {
        if self.cx.config.pull.get().reject_pull_consumers
            && consumer.consume_type == ConsumeType::ConsumeActively
        {
            return false;
        }
        self.check_exists(&consumer.group_name).is_ok()
    }

    /// Rejects a consumer group that does not exist and will not be created on demand.
    fn check_exists(&self, group: &str) -> Result<(), Refusal> {
        if self.cx.state().group(group).is_some() || self.may_create(group) {
            return Ok(());
        }
        tombstones::check_group(self.cx.state(), group)?;
        let shown: String = group.escape_debug().take(2 * name::GROUP_MAX).collect();
        let why = match name::check_group(group) {
            Ok(()) => "autoCreateSubscriptionGroup=false; create it with mqadmin updateSubGroup"
                .to_owned(),
            Err(_) => format!(
                "its name is invalid: use 1 to {} of the characters a-z A-Z 0-9 % | _ -",
                name::GROUP_MAX
            ),
        };
        let remark = format!("subscription group [{shown}] does not exist, and {why}");
        Err(Refusal::new(response::SUBSCRIPTION_GROUP_NOT_EXIST, remark))
    }

    /// The changes that create what consumers of these groups need and does not exist: the group and its retry topic.
    pub(crate) fn missing_for<'a>(&self, groups: impl Iterator<Item = &'a str>) -> Vec<Change> {
        let state = self.cx.state();
        let mut missing = Vec::new();
        for group in groups {
            let config = state.group(group);
            if config.is_none() {
                if !self.may_create(group) {
                    continue;
                }
                let config = auto_created(group, self.pops_fifo(group));
                missing.push(Change::MissingGroup(config));
            }
            let queues = config.map_or(1, |config| config.retry_queue_nums);
            let retry_topic = name::retry_topic(group);
            if queues > 0 && state.topic(&retry_topic).is_none() {
                let topic = TopicConfig::new(retry_topic, queues, perm::READ | perm::WRITE);
                missing.push(Change::MissingTopic(topic));
            }
        }
        missing
    }

    /// Whether a group's consumers pop a FIFO topic.
    fn pops_fifo(&self, group: &str) -> bool {
        let (registry, state) = (self.registry(), self.cx.state());
        let known = registry.consumer_group(group);
        let known = known.filter(|it| it.consume_type == ConsumeType::ConsumePop);
        let mut topics = known.iter().flat_map(|it| it.subscriptions().keys());
        topics.any(|topic| state.topic(topic).is_some_and(|it| is_of_type(&it, "FIFO")))
    }

    /// Whether a request may create the consumer group.
    pub(crate) fn may_create(&self, group: &str) -> bool {
        (self.cx.config.topics.get().auto_create_group || name::is_system_group(group))
            && name::check_group(group).is_ok()
            && tombstones::check_group(self.cx.state(), group).is_ok()
    }

    /// Creates the missing groups and retry topics of all connected consumers. For a member that has just become the leader.
    pub(crate) async fn make_missing(&self) {
        let groups = self.registry().consumer_groups();
        let missing = self.missing_for(groups.iter().map(String::as_str));
        if !missing.is_empty()
            && let Err(refusal) = self.cx.metadata.apply(missing).await
        {
            tracing::info!(
                remark = refusal.remark,
                "cannot auto-create the groups of connected consumers"
            );
        }
    }

    /// Answers `UNREGISTER_CLIENT` (35).
    pub(crate) fn unregister(&self, pending: &PendingRequest) -> Outcome {
        let header: UnregisterClientRequestHeader = pending.header()?;
        if let Some(connection) = pending.session() {
            let (producer, consumer) = (
                header.producer_group.as_deref(),
                header.consumer_group.as_deref(),
            );
            let changes = self
                .registry()
                .unregister(connection.id(), producer, consumer);
            self.notify(changes);
        }
        Ok(RemotingCommand::success())
    }

    /// Whether there may be clients that other members know and this one does not.
    pub(crate) fn may_lack_some(&self) -> bool {
        let role = self.cx.role();
        let leads_in = role.serving.then_some(role.term);
        let mut listening = self.listening.lock();
        listening.may_lack_some(leads_in, Instant::now())
    }

    /// Answers `GET_CONSUMER_LIST_BY_GROUP` (38). Consumers divide a topic's queues among the clients in this answer. If one were
    /// missing, the others would take over its queues while it still reads from them.
    pub(crate) async fn consumer_ids(&self, request: &RemotingCommand) -> Outcome {
        let header: GetConsumerListByGroupRequestHeader = header(request)?;
        let consumer_id_list = self.ids_of(&header.consumer_group).await;
        if consumer_id_list.is_empty() {
            self.check_exists(&header.consumer_group)?;
            return Err(Refusal::error(format!(
                "no consumer for this group, {}",
                header.consumer_group
            )));
        }
        json_response(&ConsumerListBody { consumer_id_list })
    }

    /// The sorted client IDs among which a group divides its queues.
    pub(crate) async fn ids_of(&self, group: &str) -> Vec<String> {
        let mask = self.hidden.lock().get(group).cloned();
        let mut ids = self.registry().consumer_ids(group);
        if self.may_lack_some() {
            let others = Peers(&self.cx.group).consumers(group).await;
            let clients = others.into_iter().flat_map(|known| known.connection_set);
            ids.extend(clients.map(|client| client.client_id));
            ids.sort_unstable();
            ids.dedup();
        }
        if let Some(others) = self.at_source.lock().get(group) {
            ids.extend_from_slice(others);
            ids.sort_unstable();
            ids.dedup();
        }
        if let Some(mask) = mask {
            mask.apply(&mut ids);
        }
        ids
    }

    /// Whether the other members have to be asked for a consumer group's subscriptions.
    pub(crate) fn is_unheard(&self, group: &str) -> bool {
        let is_heard = self.registry().consumer_group(group).is_some();
        !is_heard
            && self.subscriptions_from_peers.lock().get(group).is_none()
            && self.may_lack_some()
    }

    /// Asks the other members for a consumer group's subscriptions, and keeps the answer.
    pub(crate) async fn learn(&self, group: &str) {
        if let Some(known) = Peers(&self.cx.group).any_consumers(group).await {
            self.subscriptions_from_peers.lock().insert(group, known);
        }
    }

    /// A consumer group's subscription to a topic: from its heartbeats to this member, or else as another member reported it.
    pub(crate) fn registered(&self, group: &str, topic: &str) -> Option<GroupSubscription> {
        if let Some(group) = self.registry().consumer_group(group) {
            return Some(GroupSubscription {
                message_model: group.message_model,
                subscription: group.subscription(topic).cloned(),
            });
        }
        let subscriptions_from_peers = self.subscriptions_from_peers.lock();
        let group = subscriptions_from_peers.get(group)?;
        Some(GroupSubscription {
            message_model: group.message_model,
            subscription: group.subscription_table.get(topic).cloned(),
        })
    }

    /// Topic and expression of each SQL92 subscription of a consumer group.
    pub(crate) fn sql_subscriptions(&self, group: &str) -> Vec<(String, String)> {
        let sql = |data: &SubscriptionData| {
            (!data.is_tag_type()).then(|| (data.topic.clone(), data.sub_string.clone()))
        };
        if let Some(group) = self.registry().consumer_group(group) {
            return group.subscriptions().values().filter_map(sql).collect();
        }
        let reported = self.subscriptions_from_peers.lock();
        let tables = reported.get(group).map(|known| &known.subscription_table);
        tables
            .iter()
            .flat_map(|table| table.values())
            .filter_map(sql)
            .collect()
    }

    /// Removes the client of a closed connection.
    pub(crate) fn closed(&self, connection_id: u64) {
        let changes = self.registry().closed(connection_id);
        self.notify(changes);
    }

    /// Drops clients that have gone silent, for as long as the member runs.
    pub(crate) async fn run_expiry(self: Arc<Self>) {
        let mut ticks = tokio::time::interval(SCAN_PERIOD);
        loop {
            ticks.tick().await;
            if !self.may_lack_some() {
                *self.subscriptions_from_peers.lock() = PeerSubscriptions::default();
            }
            let (changes, closing) = self
                .registry()
                .expire(Instant::now(), self.cx.config.clients.expiry);
            for connection in closing {
                log_limited!(
                    info,
                    peer = %connection.peer(),
                    "closing a client connection: heartbeat timed out"
                );
                connection.close();
            }
            self.notify(changes);
        }
    }

    /// Whether the consumers of a group are told to rebalance.
    pub(crate) fn notifies(&self, group: &str) -> bool {
        let config = self.cx.state().group(group);
        self.cx.config.clients.notify_changes
            && config.is_none_or(|config| config.notify_consumer_ids_changed_enable)
    }

    pub(crate) fn notify(&self, changes: Vec<registry::Change<Session>>) {
        for change in changes {
            if self.is_stopping.load(Ordering::Relaxed) || !self.notifies(&change.group) {
                continue;
            }
            let header = NotifyConsumerIdsChangedRequestHeader {
                consumer_group: change.group,
            };
            let mut command =
                RemotingCommand::request(request::NOTIFY_CONSUMER_IDS_CHANGED).with_header(&header);
            command.mark_oneway();
            for member in change.members {
                if let Err(error) = member.send_oneway(command.clone()) {
                    tracing::debug!(
                        peer = %member.peer(),
                        %error,
                        "cannot notify a client of a change in its consumer group"
                    );
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_leader_waits_for_all_heartbeats_again() {
        let start = Instant::now();
        let mut listening = Listening::new(start);
        let mut lacks = |leads_in, seconds| {
            listening.may_lack_some(leads_in, start + Duration::from_secs(seconds))
        };
        assert!(lacks(None, 39) && !lacks(None, 40));
        assert!(lacks(Some(2), 100) && lacks(Some(2), 139) && !lacks(Some(2), 140));
        assert!(!lacks(None, 141) && lacks(Some(4), 142));
    }
}
