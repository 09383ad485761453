//! The route table: the addresses of all brokers and the topics that they have.
//!
//! Pure: the time and the number of the connection that a request came over are arguments; nothing here opens a socket
//! or reads a clock. RocketMQ: `RouteInfoManager`.
//!
//! Every entry of the live table stands for one broker address. The address is listed in its group, under the broker id
//! it registered last, until another address takes that id over or the entry goes. The other way round, every address
//! listed in a group has a live entry, and a group without addresses does not exist.
//!
//! Three rules keep requests that arrive late from overwriting newer ones:
//! - *Term fencing.* The data version's `stateVersion` is the term of a Raft group's leader. A group remembers the highest
//!   term under which broker id 0 was registered, for as long as it has members; a registration of id 0 under a lower
//!   one is ignored. Brokers that always send 0 are not affected.
//! - *Order of connections.* Connection numbers grow. A request that comes over an older connection than the broker's
//!   latest registration or heartbeat was sent before that one.
//! - *Registration versions.* RaftMQ's brokers number their registrations (field `registrationVersion` of 103 and 104).
//!   If both requests that are compared have a number, the numbers decide and not the connections. Only a leader's
//!   registration under a higher term is newer whatever the numbers are: the members of a group may share the address
//!   that they advertise while they lead.

mod alternate;
mod departed;
mod fence;
mod limits;
mod owner;
mod query;

#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod tests;

pub use limits::Limits;
pub use query::RouteQuery;

use std::collections::{BTreeMap, BTreeSet};

use raftmq_proto::absent::essential_setting;
use raftmq_proto::body::{
    BrokerData, DataVersion, MASTER_ID, QueueData, TopicConfig, TopicConfigSerializeWrapper,
    TopicQueueMappingInfo, perm,
};

use limits::{mapping_bytes, route_bytes, topic_bytes, topic_name};

/// How long a broker stays listed after its last sign of life, unless it asks for another time.
pub const HEARTBEAT_TIMEOUT_MS: u64 = 120_000;

/// A broker address within its cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BrokerKey {
    /// Cluster name.
    pub cluster: String,
    /// `host:port` as advertised to clients.
    pub address: String,
}

/// What a broker registers with (103).
#[derive(Debug, Clone, Default)]
pub struct Registration {
    /// Cluster name.
    pub cluster: String,
    /// Name of the broker group.
    pub broker_name: String,
    /// Address advertised to clients.
    pub address: String,
    /// Address advertised to clients in a second network.
    pub alternate: Option<String>,
    /// 0 for the leader.
    pub broker_id: i64,
    /// Address for RocketMQ's replication; only passed on to the followers.
    pub ha_server_addr: String,
    /// Zone, for clients that prefer near brokers.
    pub zone: Option<String>,
    /// How long the broker stays listed without a sign of life, in ms.
    pub heartbeat_timeout_ms: Option<u64>,
    /// Whether the lowest id may stand in for a missing leader. Absent from brokers before 5.0.
    pub enable_acting_master: Option<bool>,
    /// The broker's topics and the version of that table.
    pub topics: TopicConfigSerializeWrapper,
    /// Number of this registration. It grows with each registration of the address.
    pub version: Option<i64>,
    /// ID of the group's commit log. Only RaftMQ's brokers send one.
    pub log_id: Option<u64>,
}

/// What became of a registration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RegisterOutcome {
    /// The registration is in the table. A broker that is not the leader learns where the leader is.
    Accepted {
        /// The leader's replication address.
        ha_server_addr: Option<String>,
        /// The leader's address.
        master_addr: Option<String>,
    },
    /// The registration is older than what the table holds. The sender is answered as if it were accepted.
    Ignored(Stale),
    /// The registration cannot be accepted.
    Refused(Refused),
}

/// Why a request was taken for older than what the table holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Stale {
    /// The group's id was registered under a higher term.
    #[error("term {term} is lower than {held}, under which this broker id is registered")]
    LowerTerm {
        /// Term of the request.
        term: i64,
        /// Term in the table.
        held: i64,
    },
    /// The same address has been registered under a higher number.
    #[error("registration version {version} is lower than {held}, which is registered")]
    OlderVersion {
        /// Version of the request.
        version: i64,
        /// Version in the table.
        held: i64,
    },
    /// The same address has been heard over a newer connection.
    #[error("the broker is registered over a newer connection")]
    OlderConnection,
    /// The address is registered under another id by now.
    #[error("the broker is registered under id {held}")]
    OtherId {
        /// Id in the table.
        held: i64,
    },
}

/// Why a registration was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// A single topic was registered by a broker that is not in the table yet.
    #[error("register broker failed")]
    SingleTopicOfUnknownBroker,
    /// The table is full.
    #[error("register broker failed: {what} would be {value}, the limit is {limit}")]
    Full {
        /// What is counted.
        what: &'static str,
        /// How many the request needs.
        value: usize,
        /// How many are allowed.
        limit: usize,
    },
}

/// What a broker unregisters with (104).
#[derive(Debug, Clone, Default)]
pub struct Unregistration {
    /// Cluster name.
    pub cluster: String,
    /// Name of the broker group.
    pub broker_name: String,
    /// Address advertised to clients.
    pub address: String,
    /// The id the broker believes to have.
    pub broker_id: i64,
    /// The highest registration version that this request may remove.
    pub version: Option<i64>,
    /// The highest term whose registration this request may remove.
    pub state_version: Option<i64>,
}

/// What became of an unregistration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unregistered {
    /// The broker is gone.
    Removed,
    /// There was no such broker.
    Unknown,
    /// A newer registration stays.
    Ignored(Stale),
}

/// A broker that gave no sign of life for too long, and was removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expired {
    /// The broker.
    pub broker: BrokerKey,
    /// The connection over which the broker was last heard. The caller has to close it.
    pub connection: u64,
    /// How long the broker was allowed to be silent, in ms.
    pub timeout_ms: u64,
}

/// All routes. The owner of the table has to guard it by a lock.
#[derive(Debug, Default)]
pub struct RouteTable {
    limits: Limits,
    /// Always equals [`count_bytes`](Self::count_bytes), and never exceeds the limit.
    bytes: usize,
    fences: fence::Fences,
    /// topic → broker name → queues (RocketMQ: `topicQueueTable`).
    topics: BTreeMap<String, BTreeMap<String, Route>>,
    /// broker name → group (`brokerAddrTable`).
    groups: BTreeMap<String, Group>,
    /// cluster → broker names (`clusterAddrTable`).
    clusters: BTreeMap<String, BTreeSet<String>>,
    /// `brokerLiveTable`.
    live: BTreeMap<BrokerKey, Live>,
    /// topic → broker name → static topic (`topicQueueMappingInfoTable`).
    mappings: BTreeMap<String, BTreeMap<String, TopicQueueMappingInfo>>,
    /// By broker name. No route or list for clients depends on them.
    departed: BTreeMap<String, departed::Departed>,
}

/// A topic in one broker group.
#[derive(Debug, Clone)]
struct Route {
    data: QueueData,
    /// Whether the topic is known to have no [`essential_setting`].
    is_plain: bool,
}

#[derive(Debug, Default)]
struct Group {
    data: BrokerData,
    /// Highest term under which id 0 was registered since the group got its first member.
    highest_leader_term: Option<i64>,
}

#[derive(Debug)]
struct Live {
    broker_name: String,
    broker_id: i64,
    heard_ms: u64,
    timeout_ms: u64,
    data_version: DataVersion,
    /// The newest connection the broker was heard over.
    connection: u64,
    ha_server_addr: String,
    alternate: Option<String>,
    version: Option<i64>,
}

impl BrokerKey {
    pub(crate) fn new(cluster: &str, address: &str) -> BrokerKey {
        let (cluster, address) = (cluster.to_owned(), address.to_owned());
        BrokerKey { cluster, address }
    }
}

impl RouteTable {
    /// An empty table.
    pub fn new(limits: Limits) -> Self {
        Self {
            limits,
            ..Self::default()
        }
    }

    /// Registers a broker with all its topics, or with one topic more. `forget_missing` drops topics that the broker had
    /// and that are not in the registration (`deleteTopicWithBrokerRegistration`).
    pub fn register(
        &mut self,
        mut registration: Registration,
        forget_missing: bool,
        connection: u64,
        now_ms: u64,
    ) -> RegisterOutcome {
        let key = BrokerKey::new(&registration.cluster, &registration.address);
        if let Some(stale) = self.stale_registration(&key, &registration, connection) {
            return RegisterOutcome::Ignored(stale);
        }
        if let Err(refused) = self.admit_broker(&key, &registration) {
            return RegisterOutcome::Refused(refused);
        }
        let single_topic = registration.topics.topic_config_table.len() == 1;
        // A full table must not block a failover: a known group's address and existing routes are
        // updated even though its new topics are rejected.
        let full = self.admit_topics(&mut registration).err();
        if let Some(refused) = full
            && !self.groups.contains_key(&registration.broker_name)
        {
            return RegisterOutcome::Refused(refused);
        }
        self.drop_former_identities(&key, &registration.broker_name);
        let Registration {
            broker_name: name,
            broker_id: id,
            topics,
            ..
        } = &registration;
        let version = topics.data_version;

        let group = self.groups.entry(name.clone()).or_insert_with(|| {
            let mut group = Group::default();
            group.data.cluster.clone_from(&key.cluster);
            group.data.broker_name.clone_from(name);
            group
        });
        group.data.enable_acting_master = registration.enable_acting_master.unwrap_or(false);
        group.data.zone_name.clone_from(&registration.zone);
        // An address has one id: a follower that became leader gives up its old one.
        group
            .data
            .broker_addrs
            .retain(|held, address| *address != key.address || held == id);

        let fenced = self
            .fences
            .advance(&registration, self.limits.brokers_max, now_ms);
        if let Some(stale) = self.lower_term(&key, name, *id, version).or(fenced) {
            // The address has lost its former id above and gets no new one, so its live entry goes too.
            self.live.remove(&key);
            self.remove_empty_groups(BTreeSet::from([name.clone()]));
            return RegisterOutcome::Ignored(stale);
        }
        self.clusters
            .entry(key.cluster.clone())
            .or_default()
            .insert(name.clone());
        let group = self.groups.entry(name.clone()).or_default();
        let first = !group.data.broker_addrs.contains_key(id);
        if first && single_topic {
            self.live.remove(&key);
            self.remove_empty_groups(BTreeSet::from([name.clone()]));
            return RegisterOutcome::Refused(Refused::SingleTopicOfUnknownBroker);
        }
        group.data.broker_addrs.insert(*id, key.address.clone());
        if *id == MASTER_ID {
            group.highest_leader_term = group.highest_leader_term.max(Some(version.state_version));
            if let Some(departed) = self.departed.get_mut(name) {
                departed.note_return(now_ms);
            }
        }
        let lowest = group.data.broker_addrs.keys().next() == Some(id);
        let stands_in = *id != MASTER_ID && registration.enable_acting_master.is_some() && lowest;
        if *id == MASTER_ID || stands_in {
            let read_only = stands_in && group.data.enable_acting_master;
            let changed = first
                || self
                    .live
                    .get(&key)
                    .is_none_or(|live| live.data_version != version);
            self.merge_topics(name, topics, changed, read_only, forget_missing);
        }

        let entry = Live {
            broker_name: name.clone(),
            broker_id: *id,
            heard_ms: now_ms,
            timeout_ms: registration
                .heartbeat_timeout_ms
                .unwrap_or(HEARTBEAT_TIMEOUT_MS),
            data_version: version,
            connection,
            ha_server_addr: registration.ha_server_addr.clone(),
            alternate: registration.alternate.clone(),
            version: registration.version,
        };
        self.live.insert(key.clone(), entry);
        self.leave_former_clusters(name, &key.cluster);
        full.map_or_else(|| self.accepted(&key, name, *id), RegisterOutcome::Refused)
    }

    /// Why this registration is older than what the address has sent already; `None` if it is newer.
    fn stale_registration(
        &self,
        key: &BrokerKey,
        new: &Registration,
        connection: u64,
    ) -> Option<Stale> {
        let live = self.live_in(&new.broker_name, key)?;
        let (term, leads) = (
            new.topics.data_version.state_version,
            new.broker_id == MASTER_ID,
        );
        let held = live.data_version.state_version;
        // If an address follows leadership, the members of a group register it one after the other. Each of them numbers its registrations
        // by its own clock, so the term decides.
        if leads && term > held {
            return None;
        }
        if let (Some(version), Some(held)) = (new.version, live.version) {
            if version < held {
                return Some(Stale::OlderVersion { version, held });
            }
        } else if connection < live.connection {
            return Some(Stale::OlderConnection);
        }
        // This registration is from an earlier leadership: the address keeps the id that it has now.
        (leads && term < held).then_some(Stale::LowerTerm { term, held })
    }

    /// Why the address does not get this broker id: it is registered under a higher term. `None` if the address gets it.
    fn lower_term(
        &self,
        key: &BrokerKey,
        name: &str,
        id: i64,
        version: DataVersion,
    ) -> Option<Stale> {
        let group = self.groups.get(name)?;
        let term = version.state_version;
        let holder = group
            .data
            .broker_addrs
            .get(&id)
            .filter(|holder| **holder != key.address);
        let holder = holder.and_then(|address| self.live_at(&key.cluster, address));
        let highest_leader_term = group.highest_leader_term.filter(|_| id == MASTER_ID);
        let held = highest_leader_term.max(holder.map(|live| live.data_version.state_version))?;
        (term < held).then_some(Stale::LowerTerm { term, held })
    }

    /// Removes former registrations of the address under another group name, or in another cluster: an address belongs to one group, and a
    /// group to one cluster.
    fn drop_former_identities(&mut self, key: &BrokerKey, name: &str) {
        let renamed = self
            .live
            .get(key)
            .is_some_and(|live| live.broker_name != name);
        let mut former: Vec<BrokerKey> = renamed.then(|| key.clone()).into_iter().collect();
        let moved = self.live.iter().filter(|(other, live)| {
            other.address == key.address && other.cluster != key.cluster && live.broker_name == name
        });
        former.extend(moved.map(|(other, _)| other.clone()));
        for former in former {
            self.remove(&[former]);
        }
    }

    /// Takes a group out of the clusters that none of its members names any more. After a change of `brokerClusterName` the members are
    /// started again one by one, so the group is never without a member, and would otherwise be listed in both clusters for good.
    fn leave_former_clusters(&mut self, name: &str, cluster: &str) {
        let mut clusters = self.clusters.iter();
        if !clusters.any(|(other, names)| other != cluster && names.contains(name)) {
            return;
        }
        let members = self
            .live
            .iter()
            .filter(|(_, live)| live.broker_name == name);
        let named: BTreeSet<&String> = members.map(|(key, _)| &key.cluster).collect();
        self.clusters.retain(|cluster, names| {
            if !named.contains(cluster) {
                names.remove(name);
            }
            !names.is_empty()
        });
        if let Some(group) = self.groups.get_mut(name)
            && !named.contains(&group.data.cluster)
        {
            cluster.clone_into(&mut group.data.cluster);
        }
    }

    fn merge_topics(
        &mut self,
        name: &str,
        wrapper: &TopicConfigSerializeWrapper,
        changed: bool,
        read_only: bool,
        forget_missing: bool,
    ) {
        let table = &wrapper.topic_config_table;
        let mappings = wrapper.topic_queue_mapping_info_map.iter().flatten();
        if forget_missing && mappings.clone().next().is_none() {
            self.topics.retain(|topic, queues| {
                if !table.contains_key(topic) {
                    queues.remove(name);
                }
                !queues.is_empty()
            });
            self.bytes = self.count_bytes();
        }
        for (key, config) in table {
            let topic = topic_name(key, config);
            if changed || !self.has_route(topic, name) {
                let is_plain = essential_setting(config).is_none();
                self.put_route(topic, queue_data(name, config, read_only), is_plain);
            }
        }
        if changed {
            for (topic, info) in mappings {
                let name = info.bname.as_deref().unwrap_or(name);
                self.bytes += mapping_bytes(topic, name, info);
                let of_topic = self.mappings.entry(topic.clone()).or_default();
                if let Some(old) = of_topic.insert(name.to_owned(), info.clone()) {
                    self.bytes -= mapping_bytes(topic, name, &old);
                }
            }
        }
    }

    fn put_route(&mut self, topic: &str, data: QueueData, is_plain: bool) {
        let routes = self.topics.entry(topic.to_owned()).or_default();
        if routes.is_empty() {
            self.bytes += topic_bytes(topic);
        }
        let bytes = route_bytes(&data.broker_name);
        let name = data.broker_name.clone();
        if routes.insert(name, Route { data, is_plain }).is_none() {
            self.bytes += bytes;
        }
    }

    fn accepted(&self, key: &BrokerKey, name: &str, id: i64) -> RegisterOutcome {
        let group = self.groups.get(name).filter(|_| id != MASTER_ID);
        let master = group.and_then(|group| group.data.broker_addrs.get(&MASTER_ID));
        let live = master.and_then(|address| {
            let live = self.live_at(&key.cluster, address)?;
            Some((address.clone(), live.ha_server_addr.clone()))
        });
        let (master_addr, ha_server_addr) = live.unzip();
        RegisterOutcome::Accepted {
            ha_server_addr,
            master_addr,
        }
    }

    fn live_at(&self, cluster: &str, address: &str) -> Option<&Live> {
        self.live.get(&BrokerKey::new(cluster, address))
    }

    /// The broker, if it is registered as a member of the group `name`.
    fn live_in(&self, name: &str, key: &BrokerKey) -> Option<&Live> {
        self.live.get(key).filter(|live| live.broker_name == name)
    }

    /// Notes a sign of life (322, 904). Returns false if the broker is not in the table.
    pub fn heartbeat(&mut self, broker: &BrokerKey, connection: u64, now_ms: u64) -> bool {
        let Some(live) = self.live.get_mut(broker) else {
            return false;
        };
        live.heard_ms = live.heard_ms.max(now_ms);
        // A broker that reconnected may send heartbeats only; the end of its old connection must not remove it.
        live.connection = live.connection.max(connection);
        true
    }

    /// Version of the broker's topics as registered last.
    pub fn data_version(&self, broker: &BrokerKey) -> Option<DataVersion> {
        self.live.get(broker).map(|live| live.data_version)
    }

    /// Removes a broker that unregisters, unless its registration is newer than this request.
    pub fn unregister(&mut self, wish: &Unregistration, connection: u64) -> Unregistered {
        let key = BrokerKey::new(&wish.cluster, &wish.address);
        let Some(live) = self.live_in(&wish.broker_name, &key) else {
            return Unregistered::Unknown;
        };
        if let Some(stale) = stale_unregistration(live, wish, connection) {
            return Unregistered::Ignored(stale);
        }
        self.remove(&[key]);
        Unregistered::Removed
    }

    /// Removes the brokers that were last heard over this connection.
    pub fn connection_closed(&mut self, connection: u64) -> Vec<BrokerKey> {
        let gone = self
            .live
            .iter()
            .filter(|(_, live)| live.connection == connection);
        let gone: Vec<BrokerKey> = gone.map(|(key, _)| key.clone()).collect();
        self.remove(&gone);
        gone
    }

    /// Removes the brokers that gave no sign of life within their time.
    pub fn expire(&mut self, now_ms: u64) -> Vec<Expired> {
        self.fences.expire(now_ms);
        let silent = self
            .live
            .iter()
            .filter(|(_, live)| live.heard_ms.saturating_add(live.timeout_ms) < now_ms);
        let expired: Vec<Expired> = silent
            .map(|(key, live)| Expired {
                broker: key.clone(),
                connection: live.connection,
                timeout_ms: live.timeout_ms,
            })
            .collect();
        let keys: Vec<BrokerKey> = expired
            .iter()
            .map(|expired| expired.broker.clone())
            .collect();
        self.remove(&keys);
        expired
    }

    /// Adds queues to a topic (217), up to the first one whose group is not in the table.
    ///
    /// # Errors
    /// When the table is full.
    pub fn register_topic(&mut self, topic: &str, queues: Vec<QueueData>) -> Result<(), Refused> {
        let existed = self.topics.contains_key(topic);
        let known: Vec<QueueData> = queues
            .iter()
            .take_while(|data| self.groups.contains_key(&data.broker_name))
            .cloned()
            .collect();
        // A new topic is registered with all its queues or not at all.
        if known.is_empty() || (!existed && known.len() < queues.len()) {
            return Ok(());
        }
        self.admit_routes(known.iter().map(|data| (topic, &*data.broker_name)), 0)?;
        for data in known {
            self.put_route(topic, data, false);
        }
        Ok(())
    }

    /// Forgets a topic (216), in one cluster or everywhere.
    pub fn delete_topic(&mut self, topic: &str, cluster: Option<&str>) {
        self.bytes -= self.bytes_of(topic);
        if let Some(queues) = self.topics.get_mut(topic) {
            if let Some(names) = cluster.and_then(|cluster| self.clusters.get(cluster)) {
                queues.retain(|name, _| !names.contains(name));
            }
            if cluster.is_none() || queues.is_empty() {
                self.topics.remove(topic);
            }
        }
        self.bytes += self.bytes_of(topic);
    }

    /// Takes the write permission from all queues of a group (205); returns how many topics the group has. A later registration with
    /// another data version brings the permission back.
    pub fn wipe_write_perm(&mut self, broker_name: &str) -> usize {
        self.change_perm(broker_name, |held| held & !perm::WRITE)
    }

    /// Gives all queues of a group read and write permission (327); returns how many topics the group has.
    pub fn add_write_perm(&mut self, broker_name: &str) -> usize {
        self.change_perm(broker_name, |_| perm::READ | perm::WRITE)
    }

    fn change_perm(&mut self, broker_name: &str, change: impl Fn(i32) -> i32) -> usize {
        let queues = self
            .topics
            .values_mut()
            .filter_map(|queues| queues.get_mut(broker_name));
        queues.map(|it| it.data.perm = change(it.data.perm)).count()
    }

    /// Removes brokers, and the groups and queues that have no broker without them.
    fn remove(&mut self, brokers: &[BrokerKey]) {
        let mut touched = BTreeSet::new();
        for key in brokers {
            let Some(live) = self.live.remove(key) else {
                continue;
            };
            if let Some(group) = self.groups.get_mut(&live.broker_name) {
                group
                    .data
                    .broker_addrs
                    .retain(|_, address| *address != key.address);
            }
            touched.insert(live.broker_name);
        }
        self.remove_empty_groups(touched);
    }

    /// To be called after groups have lost addresses. Removes empty groups with their queues, and takes the write permission from groups
    /// without a leader that allow an acting master.
    fn remove_empty_groups(&mut self, names: BTreeSet<String>) {
        let (mut gone, mut read_only) = (BTreeSet::new(), BTreeSet::new());
        for name in names {
            let Some(group) = self.groups.get(&name) else {
                continue;
            };
            if group.data.broker_addrs.is_empty() {
                self.keep_routes_of(&name);
                gone.insert(name);
            } else if group.data.enable_acting_master
                && !group.data.broker_addrs.contains_key(&MASTER_ID)
            {
                read_only.insert(name);
            }
        }
        if !gone.is_empty() {
            self.groups.retain(|name, _| !gone.contains(name));
            self.clusters.retain(|_, names| {
                names.retain(|name| !gone.contains(name));
                !names.is_empty()
            });
            self.mappings.retain(|_, by_name| {
                by_name.retain(|name, _| self.groups.contains_key(name));
                !by_name.is_empty()
            });
        }
        if gone.is_empty() && read_only.is_empty() {
            return;
        }
        self.topics.retain(|_, queues| {
            queues.retain(|name, Route { data, .. }| {
                if read_only.contains(name) {
                    data.perm &= !perm::WRITE;
                }
                !gone.contains(name)
            });
            !queues.is_empty()
        });
        self.bytes = self.count_bytes();
    }
}

fn queue_data(name: &str, config: &TopicConfig, read_only: bool) -> QueueData {
    QueueData {
        broker_name: name.to_owned(),
        read_queue_nums: config.read_queue_nums,
        write_queue_nums: config.write_queue_nums,
        perm: if read_only {
            config.perm & !perm::WRITE
        } else {
            config.perm
        },
        topic_sys_flag: config.topic_sys_flag,
    }
}

fn stale_unregistration(live: &Live, wish: &Unregistration, connection: u64) -> Option<Stale> {
    let held = live.data_version.state_version;
    if let Some(term) = wish.state_version.filter(|term| *term < held) {
        return Some(Stale::LowerTerm { term, held });
    }
    if let (Some(version), Some(held)) = (wish.version, live.version) {
        return (version < held).then_some(Stale::OlderVersion { version, held });
    }
    if connection < live.connection {
        return Some(Stale::OlderConnection);
    }
    // Requests over one connection arrive in the order in which they were sent, so this one is newer than the registration.
    let other_id = wish.broker_id != live.broker_id && connection != live.connection;
    other_id.then_some(Stale::OtherId {
        held: live.broker_id,
    })
}
