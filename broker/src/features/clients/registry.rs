//! The clients that are connected: producers and consumers by group (RocketMQ: `ProducerManager`, `ConsumerManager`).
//!
//! Pure: a connection is any `C` with a number, the clock is an argument, and the clients to be told of a change are
//! returned. Entries leave with their connection, by unregistering, or when heartbeats stop.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use raftmq_proto::body::{
    ConsumeFromWhere, ConsumeType, ConsumerData, HeartbeatData, MessageModel, SubscriptionData,
};
use raftmq_proto::frame::LanguageCode;

use super::filters::Variants;
use super::ids::{ClientIds, Source, reply_address};
use super::registrations::{Kind, Registrations};
use super::subscriptions::Subscriptions;
use crate::base::limits::{self, Level, Usage, check_length};
use crate::base::principal::Principal;
use crate::base::request::Refusal;

/// Longest client id, in bytes. Some frameworks put the nameserver list into it.
pub(crate) const CLIENT_ID_MAX: usize = 1024;
/// Connections of one client ID that are compared with each other.
const PROCESSES_PER_ID_MAX: usize = 128;
/// Longest producer group name, in bytes.
const PRODUCER_GROUP_MAX: usize = 255;

/// A client on a connection.
#[derive(Debug, Clone)]
pub(crate) struct Client<C> {
    pub(crate) connection: C,
    pub(crate) connection_id: u64,
    pub(crate) client_id: String,
    /// Who sent its last heartbeat.
    pub(crate) principal: Principal,
    pub(crate) language: LanguageCode,
    pub(crate) version: i32,
    pub(crate) seen: Instant,
}

/// The clients of a group by the number of their connection.
type Members<C> = BTreeMap<u64, Client<C>>;

/// A group of consumers.
#[derive(Debug)]
pub(crate) struct ConsumerGroup<C> {
    pub(crate) consume_type: ConsumeType,
    pub(crate) message_model: MessageModel,
    pub(crate) consume_from_where: ConsumeFromWhere,
    members: Members<C>,
    /// The connections of each client ID. A client may have several: one to this member's own
    /// address, and one through the leader endpoint.
    connections: BTreeMap<String, BTreeSet<u64>>,
    /// By connection, as `members`.
    histories: HashMap<u64, History>,
    variants: Variants,
    subscriptions: Subscriptions,
}

/// What the heartbeats on one connection have said.
#[derive(Debug)]
struct History {
    first_seen: Instant,
    /// The last distinct signatures, newest first. A signature is the sum of the subscription
    /// versions. Clients take these from their clocks, so they tell apart processes that share a
    /// client ID.
    signatures: Option<[i64; 4]>,
    filters: Option<Arc<str>>,
}

/// A consumer group whose members have to rebalance, and their connections.
#[derive(Debug)]
pub(crate) struct Change<C> {
    pub(crate) group: String,
    pub(crate) members: Vec<C>,
}

/// All clients of this member.
#[derive(Debug)]
pub(crate) struct Registry<C> {
    consumers: HashMap<String, ConsumerGroup<C>>,
    producers: HashMap<String, Members<C>>,
    /// Has one entry for each member of `consumers` and `producers`.
    registrations: Registrations,
    /// The size of the subscriptions of all `consumers`.
    subscribed: Usage,
    /// Consumer groups by topic, for tools that ask about every topic. Built on demand, and
    /// dropped when subscriptions change.
    subscribers: OnceCell<HashMap<String, Vec<String>>>,
    /// Connections by client id, whatever groups the clients are in.
    pub(crate) ids: ClientIds<C>,
}

impl<C> Default for Registry<C> {
    fn default() -> Self {
        Registry {
            consumers: HashMap::new(),
            producers: HashMap::new(),
            registrations: Registrations::default(),
            subscribed: Usage::default(),
            subscribers: OnceCell::new(),
            ids: ClientIds::default(),
        }
    }
}

impl<C: Clone> Registry<C> {
    /// Takes a heartbeat in; only the consumers that `accept` picks are registered.
    ///
    /// A group that exceeds a limit does not affect the client's other groups. The first such
    /// rejection is returned with the changes.
    pub(crate) fn heartbeat(
        &mut self,
        client: &Client<C>,
        data: &HeartbeatData,
        accept: impl Fn(&ConsumerData) -> bool,
    ) -> (Vec<Change<C>>, Result<(), Refusal>) {
        let mut outcome = check_length("clientID", client.client_id.len(), CLIENT_ID_MAX);
        if outcome.is_err() {
            return (Vec::new(), outcome);
        }
        self.ids.note(
            client.connection_id,
            &client.connection,
            &reply_address(&client.client_id, &client.principal),
            Source::Heartbeat,
        );
        let mut changes = Vec::new();
        for consumer in data.consumer_data_set.iter().filter(|data| accept(data)) {
            match self.add_consumer(client, consumer, data.without_sub) {
                Ok(change) => changes.extend(change),
                Err(refusal) => outcome = outcome.and(Err(refusal)),
            }
        }
        for producer in &data.producer_data_set {
            let added = self.add_producer(client, &producer.group_name);
            outcome = outcome.and(added);
        }
        (changes, outcome)
    }

    fn add_producer(&mut self, client: &Client<C>, group: &str) -> Result<(), Refusal> {
        check_length("a producer group's name", group.len(), PRODUCER_GROUP_MAX)?;
        self.registrations.add(client, Kind::Producer, group)?;
        let members = self.producers.entry(group.to_owned()).or_default();
        members.insert(client.connection_id, client.clone());
        Ok(())
    }

    fn add_consumer(
        &mut self,
        client: &Client<C>,
        data: &ConsumerData,
        without_subscriptions: bool,
    ) -> Result<Option<Change<C>>, Refusal> {
        let name = &data.group_name;
        // A member whose new subscriptions are rejected is still alive.
        let known = self.consumers.get_mut(name);
        if let Some(member) = known.and_then(|group| group.members.get_mut(&client.connection_id)) {
            member.seen = client.seen;
        }
        let none = Subscriptions::default();
        let old = self
            .consumers
            .get(name)
            .map_or(&none, |group| &group.subscriptions);
        let new = match without_subscriptions {
            true => None,
            false => old.updated(&data.subscription_data_set, self.subscribed)?,
        };
        self.registrations.add(client, Kind::Consumer, name)?;
        let group = self.consumers.entry(name.clone());
        let group = group.or_insert_with(|| ConsumerGroup {
            consume_type: data.consume_type,
            message_model: data.message_model,
            consume_from_where: data.consume_from_where,
            members: BTreeMap::new(),
            connections: BTreeMap::new(),
            histories: HashMap::new(),
            variants: Variants::default(),
            subscriptions: none,
        });
        let mut changed = group.update(client, data);
        if let Some(new) = new {
            changed |= !new.has_same_topics(&group.subscriptions);
            self.subscribed = self.subscribed - group.subscriptions.used() + new.used();
            group.subscriptions = new;
            self.subscribers.take();
        }
        Ok(changed.then(|| group.change(name)).flatten())
    }

    /// A client leaves a group of either kind.
    pub(crate) fn unregister(
        &mut self,
        connection_id: u64,
        producer_group: Option<&str>,
        consumer_group: Option<&str>,
    ) -> Vec<Change<C>> {
        let groups = [
            (Kind::Producer, producer_group),
            (Kind::Consumer, consumer_group),
        ];
        let named =
            |(kind, group): (Kind, Option<&str>)| Some((connection_id, kind, group?.to_owned()));
        self.remove(groups.into_iter().filter_map(named).collect())
    }

    /// Removes the client of a closed connection.
    pub(crate) fn closed(&mut self, connection_id: u64) -> Vec<Change<C>> {
        self.ids.closed(connection_id);
        // By key: after a mass disconnect this runs for each client, and must not look at all others each time.
        self.remove(self.registrations.of(connection_id))
    }

    /// Drops clients not heard of for `expiry`; gives back their connections, to be closed.
    pub(crate) fn expire(&mut self, now: Instant, expiry: Duration) -> (Vec<Change<C>>, Vec<C>) {
        let stale = |client: &Client<C>| now.saturating_duration_since(client.seen) >= expiry;
        let consumers = self.consumers.iter();
        let consumers = consumers.map(|(name, group)| (Kind::Consumer, name, &group.members));
        let producers = self.producers.iter();
        let producers = producers.map(|(name, members)| (Kind::Producer, name, members));
        let (mut leaving, mut closing) = (Vec::new(), BTreeMap::new());
        for (kind, name, members) in consumers.chain(producers) {
            for client in members.values().filter(|client| stale(client)) {
                leaving.push((client.connection_id, kind, name.clone()));
                closing.insert(client.connection_id, client.connection.clone());
            }
        }
        (self.remove(leaving), closing.into_values().collect())
    }

    /// Removes the consumers that `stays` rejects, given their group and principal.
    pub(crate) fn retain_consumers(
        &mut self,
        stays: impl Fn(&str, &Principal) -> bool,
    ) -> Vec<Change<C>> {
        let mut leaving = Vec::new();
        for (name, group) in &self.consumers {
            for client in group.members().filter(|it| !stays(name, &it.principal)) {
                leaving.push((client.connection_id, Kind::Consumer, name.clone()));
            }
        }
        self.remove(leaving)
    }

    /// Client ids of a consumer group.
    pub(crate) fn consumer_ids(&self, group: &str) -> Vec<String> {
        let known = self.consumers.get(group).into_iter();
        known
            .flat_map(|it| it.connections.keys().cloned())
            .collect()
    }

    /// Whether a consumer group is connected, and subscribes only to other topics.
    pub(crate) fn has_dropped(&self, group: &str, topic: &str) -> bool {
        self.consumer_group(group)
            .is_some_and(|it| !it.subscriptions().is_empty() && it.subscription(topic).is_none())
    }

    /// Whether the group's connected consumers keep their own offsets.
    pub(crate) fn is_broadcasting(&self, group: &str) -> bool {
        self.consumer_group(group)
            .is_some_and(|it| it.message_model == MessageModel::Broadcasting)
    }

    /// A consumer group with at least one member.
    pub(crate) fn consumer_group(&self, group: &str) -> Option<&ConsumerGroup<C>> {
        self.consumers.get(group)
    }

    /// Members of a producer group.
    pub(crate) fn producers(&self, group: &str) -> Vec<Client<C>> {
        self.producers
            .get(group)
            .map(|members| members.values().cloned().collect())
            .unwrap_or_default()
    }

    /// Producer groups with their members.
    pub(crate) fn producer_groups(
        &self,
    ) -> impl Iterator<Item = (&str, impl Iterator<Item = &Client<C>>)> {
        let groups = self.producers.iter();
        groups.map(|(group, members)| (group.as_str(), members.values()))
    }

    /// Producers and consumers, each counted in every group that it is in.
    pub(crate) fn counts(&self) -> (usize, usize) {
        let consumers = self.consumers.values().map(|group| group.members.len());
        let producers = self.producers.values().map(BTreeMap::len);
        (producers.sum(), consumers.sum())
    }

    pub(crate) fn levels(&self) -> [Level; 2] {
        [
            limits::REGISTRATIONS.level("registrations", self.registrations.used),
            limits::SUBSCRIPTIONS.level("subscriptions", self.subscribed),
        ]
    }

    /// Names of the consumer groups that have members.
    pub(crate) fn consumer_groups(&self) -> Vec<String> {
        self.consumers.keys().cloned().collect()
    }

    /// Groups with a member that subscribes the topic.
    pub(crate) fn groups_of_topic(&self, topic: &str) -> BTreeSet<String> {
        let subscribers = self.subscribers.get_or_init(|| {
            let mut index = HashMap::<_, Vec<_>>::new();
            for (name, group) in &self.consumers {
                for topic in group.subscriptions().keys() {
                    index.entry(topic.clone()).or_default().push(name.clone());
                }
            }
            index
        });
        subscribers
            .get(topic)
            .into_iter()
            .flatten()
            .cloned()
            .collect()
    }

    /// Removes connections from groups, and the groups that become empty.
    fn remove(&mut self, leaving: Vec<(u64, Kind, String)>) -> Vec<Change<C>> {
        let mut changed = BTreeSet::new();
        for (connection_id, kind, name) in leaving {
            self.registrations.remove(connection_id, kind, &name);
            match kind {
                Kind::Producer => {
                    if let Some(members) = self.producers.get_mut(&name)
                        && members.remove(&connection_id).is_some()
                        && members.is_empty()
                    {
                        self.producers.remove(&name);
                    }
                }
                Kind::Consumer => {
                    if let Some(group) = self.consumers.get_mut(&name)
                        && let Some(client) = group.members.remove(&connection_id)
                    {
                        group.histories.remove(&connection_id);
                        let has_left = group.disconnect(&client);
                        if group.members.is_empty() {
                            self.subscribed -= group.subscriptions.used();
                            self.consumers.remove(&name);
                            self.subscribers.take();
                        }
                        changed.extend(has_left.then_some(name));
                    }
                }
            }
        }
        let change = |name: &String| self.consumers.get(name)?.change(name);
        changed.iter().filter_map(change).collect()
    }
}

impl<C: Clone> ConsumerGroup<C> {
    /// Records a heartbeat; `true` if that changes the client IDs of the group.
    fn update(&mut self, client: &Client<C>, data: &ConsumerData) -> bool {
        self.consume_type = data.consume_type;
        self.message_model = data.message_model;
        self.consume_from_where = data.consume_from_where;
        let history = self.histories.entry(client.connection_id);
        let history = history.or_insert(History {
            first_seen: client.seen,
            signatures: None,
            filters: None,
        });
        if !data.subscription_data_set.is_empty() {
            history.filters = None;
            history.filters = self.variants.share(&data.subscription_data_set);
        }
        let versions = data.subscription_data_set.iter().map(|it| it.sub_version);
        if let Some(signature) = versions.reduce(i64::wrapping_add).filter(|it| *it != 0) {
            let known = history.signatures.get_or_insert([signature; 4]);
            if known[0] != signature {
                known.rotate_right(1);
                known[0] = signature;
            }
        }
        let former = self.members.insert(client.connection_id, client.clone());
        let has_left = match former {
            Some(former) if former.client_id == client.client_id => return false,
            former => former.is_some_and(|former| self.disconnect(&former)),
        };
        let own = self.connections.entry(client.client_id.clone());
        let own = own.or_default();
        own.insert(client.connection_id);
        has_left || own.len() == 1
    }

    /// Forgets a client's connection; `true` if it was the last one of its ID.
    fn disconnect(&mut self, client: &Client<C>) -> bool {
        let was_last = self
            .connections
            .get_mut(&client.client_id)
            .is_some_and(|own| {
                own.remove(&client.connection_id);
                own.is_empty()
            });
        was_last && self.connections.remove(&client.client_id).is_some()
    }

    /// The members to notify of a change, each process on its newest connection. Broadcasting
    /// consumers do not rebalance.
    fn change(&self, group: &str) -> Option<Change<C>> {
        (self.message_model != MessageModel::Broadcasting).then(|| {
            let mut processes = HashSet::new();
            let newest_first = self.members.values().rev().filter(|client| {
                let signature = self.signatures(client.connection_id).first();
                processes.insert((&client.client_id, signature))
            });
            let mut members: Vec<C> = newest_first.map(|it| it.connection.clone()).collect();
            members.reverse();
            let group = group.to_owned();
            Change { group, members }
        })
    }

    /// The group's subscription to a topic.
    pub(crate) fn subscription(&self, topic: &str) -> Option<&SubscriptionData> {
        self.subscriptions().get(topic)
    }

    /// The group's subscriptions by topic.
    pub(crate) fn subscriptions(&self) -> &HashMap<String, SubscriptionData> {
        self.subscriptions.by_topic()
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = &Client<C>> {
        self.members.values()
    }

    /// The member on a connection.
    pub(crate) fn member(&self, connection_id: u64) -> Option<&Client<C>> {
        self.members.get(&connection_id)
    }

    /// The member with a client ID, unless several connections use it.
    pub(crate) fn sole_member(&self, client_id: &str) -> Option<&Client<C>> {
        let own = self.connections.get(client_id).filter(|it| it.len() == 1)?;
        self.member(*own.first()?)
    }

    /// The recent signatures of the member on a connection, newest first.
    pub(crate) fn signatures(&self, connection_id: u64) -> &[i64] {
        let history = self.histories.get(&connection_id);
        history
            .and_then(|it| it.signatures.as_ref())
            .map_or(&[], |it| it)
    }

    /// What the member on a connection subscribes to, a line for each topic.
    pub(crate) fn filters(&self, connection_id: u64) -> &str {
        let history = self.histories.get(&connection_id);
        history
            .and_then(|it| it.filters.as_deref())
            .unwrap_or_default()
    }

    /// Each process once, by its newest connection, in the order of the client IDs.
    ///
    /// One process may have several connections, and a restarted one leaves a dead connection
    /// behind. So two connections of one ID are two processes only if each has sent a heartbeat
    /// since the other's first, and neither has the other's signature.
    pub(crate) fn processes(&self) -> Vec<&Client<C>> {
        let is_apart = |one: &Client<C>, other: &Client<C>| {
            let history = self.histories.get(&other.connection_id);
            let newest = self.signatures(one.connection_id).first();
            history.is_some_and(|it| it.first_seen < one.seen)
                && newest.is_some_and(|it| !self.signatures(other.connection_id).contains(it))
        };
        let mut all = Vec::<&Client<C>>::new();
        for own in self.connections.values() {
            let mut clients = Vec::from_iter(own.iter().filter_map(|id| self.member(*id)));
            clients.sort_by_key(|it| std::cmp::Reverse(it.seen));
            let first = all.len();
            for client in clients.into_iter().take(PROCESSES_PER_ID_MAX) {
                if all[first..]
                    .iter()
                    .all(|it| is_apart(it, client) && is_apart(client, it))
                {
                    all.push(client);
                }
            }
        }
        all
    }

    /// Whether a connection is a member.
    pub(crate) fn has(&self, connection_id: u64) -> bool {
        self.members.contains_key(&connection_id)
    }
}

#[cfg(test)]
mod tests {
    use raftmq_proto::body::ProducerData;

    use super::*;

    fn client(id: u64, seen: Instant) -> Client<u64> {
        Client {
            connection: id,
            connection_id: id,
            client_id: format!("c{id}"),
            principal: Principal::default(),
            language: LanguageCode::JAVA,
            version: 479,
            seen,
        }
    }

    fn consumer(group: &str, topics: &[(&str, i64)]) -> ConsumerData {
        let of = |(topic, version): &(&str, i64)| {
            SubscriptionData::of_tags(topic, "*", *version).unwrap()
        };
        ConsumerData {
            group_name: group.to_owned(),
            subscription_data_set: topics.iter().map(of).collect(),
            ..ConsumerData::default()
        }
    }

    fn heartbeat(consumers: Vec<ConsumerData>) -> HeartbeatData {
        let producer_data_set = vec![ProducerData {
            group_name: "p".to_owned(),
        }];
        HeartbeatData {
            consumer_data_set: consumers,
            producer_data_set,
            ..HeartbeatData::default()
        }
    }

    fn accepted(
        registry: &mut Registry<u64>,
        client: &Client<u64>,
        data: &HeartbeatData,
        accept: impl Fn(&ConsumerData) -> bool,
    ) -> Vec<Change<u64>> {
        let (changes, outcome) = registry.heartbeat(client, data, accept);
        outcome.unwrap();
        changes
    }

    fn told(changes: Vec<Change<u64>>) -> Vec<(String, Vec<u64>)> {
        changes
            .into_iter()
            .map(|change| (change.group, change.members))
            .collect()
    }

    #[test]
    fn one_client_id_is_two_processes_only_with_alternating_heartbeats_and_own_versions() {
        let count = |beats: &[(u64, i64)]| {
            let (mut registry, start) = (Registry::default(), Instant::now());
            for (nth, (connection, version)) in (0..).zip(beats) {
                let mut sender = client(*connection, start + Duration::from_secs(nth));
                sender.client_id = "same".to_owned();
                let data = heartbeat(vec![consumer("g", &[("T", *version)])]);
                accepted(&mut registry, &sender, &data, |_| true);
            }
            registry.consumer_group("g").unwrap().processes().len()
        };
        assert_eq!(count(&[(1, 5), (2, 7), (1, 5)]), 2);
        // A restart, whose first connection is dead.
        assert_eq!(count(&[(1, 5), (2, 7), (2, 7)]), 1);
        // One process with two connections, in the middle of a round of heartbeats.
        assert_eq!(count(&[(1, 5), (2, 5), (1, 6)]), 1);
    }

    #[test]
    fn members_are_told_when_someone_joins_leaves_or_subscribes() {
        let now = Instant::now();
        let mut registry = Registry::default();
        let mut beat = |id, topics: &[(&str, i64)]| {
            told(accepted(
                &mut registry,
                &client(id, now),
                &heartbeat(vec![consumer("g", topics)]),
                |_| true,
            ))
        };
        assert_eq!(beat(1, &[("T", 1)]), [("g".to_owned(), vec![1])]);
        assert_eq!(beat(1, &[("T", 1)]), []);
        assert_eq!(beat(2, &[("T", 1)]), [("g".to_owned(), vec![1, 2])]);
        assert_eq!(
            beat(2, &[("T", 1), ("U", 1)]),
            [("g".to_owned(), vec![1, 2])]
        );
        assert_eq!(beat(2, &[("T", 1)]), [("g".to_owned(), vec![1, 2])]);
        assert_eq!(registry.consumer_ids("g"), ["c1", "c2"]);
        assert_eq!(registry.producers("p").len(), 2);
        assert_eq!(told(registry.closed(1)), [("g".to_owned(), vec![2])]);
        assert_eq!(told(registry.unregister(2, Some("p"), Some("g"))), []);
        assert!(registry.consumer_group("g").is_none() && registry.producers("p").is_empty());
    }

    #[test]
    fn only_a_change_of_the_client_ids_is_told_and_to_each_process_once() {
        let mut registry = Registry::default();
        let mut beat = |connection, id: &str, version| {
            let client = Client {
                client_id: id.to_owned(),
                ..client(connection, Instant::now())
            };
            let data = heartbeat(vec![consumer("g", &[("T", version)])]);
            told(accepted(&mut registry, &client, &data, |_| true))
        };
        assert_eq!(beat(1, "a", 1).len(), 1);
        assert_eq!(beat(2, "a", 1), []);
        // Another process has the same ID.
        assert_eq!(beat(3, "a", 2), []);
        assert_eq!(beat(4, "b", 3), [("g".to_owned(), vec![2, 3, 4])]);
        assert_eq!(beat(4, "c", 3).len(), 1);
        assert_eq!(registry.consumer_ids("g"), ["a", "c"]);
        assert!(registry.closed(2).is_empty() && registry.closed(3).is_empty());
        assert!(registry.consumers["g"].sole_member("a").is_some());
        assert_eq!(told(registry.closed(1)), [("g".to_owned(), vec![4])]);
    }

    #[test]
    fn the_newest_subscription_counts_and_broadcast_groups_are_left_in_peace() {
        let now = Instant::now();
        let mut registry = Registry::default();
        let mut newer = consumer("g", &[("T", 5)]);
        newer.subscription_data_set[0].sub_string = "a".to_owned();
        accepted(
            &mut registry,
            &client(1, now),
            &heartbeat(vec![newer]),
            |_| true,
        );
        accepted(
            &mut registry,
            &client(2, now),
            &heartbeat(vec![consumer("g", &[("T", 3)])]),
            |_| true,
        );
        let group = registry.consumer_group("g").unwrap();
        assert_eq!(group.subscription("T").unwrap().sub_string, "a");
        assert!(group.has(1) && !group.has(3));
        assert_eq!(
            registry
                .groups_of_topic("T")
                .into_iter()
                .collect::<Vec<_>>(),
            ["g"]
        );

        let mut broadcast = consumer("b", &[("T", 1)]);
        broadcast.message_model = MessageModel::Broadcasting;
        for id in [1, 2] {
            let heartbeat = heartbeat(vec![broadcast.clone()]);
            let changes = accepted(&mut registry, &client(id, now), &heartbeat, |_| true);
            assert_eq!(told(changes), []);
        }
        assert_eq!(told(registry.unregister(2, None, Some("b"))), []);
        assert_eq!(registry.groups_of_topic("T").len(), 2);
        registry.unregister(1, None, Some("b"));
        assert_eq!(registry.groups_of_topic("T").len(), 1);
        let without = HeartbeatData {
            without_sub: true,
            ..heartbeat(vec![consumer("g", &[])])
        };
        accepted(&mut registry, &client(1, now), &without, |_| true);
        assert!(
            registry
                .consumer_group("g")
                .unwrap()
                .subscription("T")
                .is_some()
        );
        let refused = accepted(
            &mut registry,
            &client(1, now),
            &heartbeat(vec![consumer("x", &[])]),
            |_| false,
        );
        assert!(refused.is_empty() && registry.consumer_group("x").is_none());
    }

    #[test]
    fn the_limit_of_a_connection_spans_its_heartbeats() {
        let (mut registry, now) = (Registry::default(), Instant::now());
        let mut join = |id, group: usize| {
            let data = heartbeat(vec![consumer(&group.to_string(), &[("T", 1)])]);
            registry.heartbeat(&client(id, now), &data, |_| true).1
        };
        // The producer group is one registration too.
        for group in 1..crate::base::limits::REGISTRATIONS_PER_CONNECTION.max.count {
            join(1, group).unwrap();
        }
        assert!(join(1, 0).unwrap_err().remark.contains("one connection"));
        join(1, 1).unwrap();
        join(2, 0).unwrap();
        registry.closed(1);
        registry.expire(now, Duration::ZERO);
        assert_eq!(registry.registrations, Registrations::default());
        assert_eq!((registry.subscribed, registry.counts()), Default::default());
    }

    #[test]
    fn rejected_subscriptions_leave_the_member_and_its_other_groups_intact() {
        let (mut registry, now) = (Registry::default(), Instant::now());
        let data = heartbeat(vec![consumer("g", &[("T", 1)])]);
        accepted(&mut registry, &client(1, now), &data, |_| true);
        registry.subscribed = crate::base::limits::SUBSCRIPTIONS.max;
        let expiry = Duration::from_secs(120);
        let data = heartbeat(vec![
            consumer("g", &[("T", 1), ("U", 1)]),
            consumer("h", &[]),
        ]);
        let (changes, outcome) = registry.heartbeat(&client(1, now + expiry), &data, |_| true);
        assert!(outcome.unwrap_err().remark.contains("subscriptions"));
        assert_eq!(told(changes), [("h".to_owned(), vec![1])]);
        assert!(registry.expire(now + expiry, expiry).1.is_empty());
        assert_eq!(registry.consumers["g"].subscriptions().len(), 1);
    }

    #[test]
    fn silence_ends_membership() {
        let now = Instant::now();
        let expiry = Duration::from_secs(120);
        let mut registry = Registry::default();
        accepted(
            &mut registry,
            &client(1, now),
            &heartbeat(vec![consumer("g", &[])]),
            |_| true,
        );
        accepted(
            &mut registry,
            &client(2, now + expiry / 2),
            &heartbeat(vec![consumer("g", &[])]),
            |_| true,
        );
        let (changes, closing) = registry.expire(now + expiry, expiry);
        assert_eq!(told(changes), [("g".to_owned(), vec![2])]);
        assert_eq!(closing, [1]);
        assert_eq!(registry.consumer_ids("g"), ["c2"]);
        assert_eq!(registry.producers("p").len(), 1);
    }
}
