//! What all features of a member share. It holds no feature, so none reaches it through another.

use std::sync::Arc;
use std::time::Duration;

use raftmq_archive::{Reader, Storage, Threads};
use raftmq_proto::body::TopicConfig;
use raftmq_raft::{Group, Role};
use raftmq_remoting::Client;
use raftmq_store::State;

use super::addresses::Addresses;
use super::lifecycle::Lifecycle;
use super::metadata_writer::MetadataWriter;
use super::register::KnownTopics;
use super::servers::Servers;
use super::stats::Stats;
use crate::base::memory;
use crate::base::names::Names;
use crate::base::request::Refusal;
use crate::base::runtime::Runtime;
use crate::config::running::LiveSettings;
use crate::config::{Config, NodeConfig};
use crate::queues::History;

/// See the module's description. Each feature has it in a field named `cx`.
pub(crate) struct Context {
    pub(crate) group: Group,
    pub(crate) names: Names,
    pub(crate) config: NodeConfig,
    pub(crate) metadata: MetadataWriter,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) stats: Arc<Stats>,
    pub(crate) addresses: Arc<Addresses>,
    /// Which state of the topics the nameservers know.
    pub(crate) registered: Arc<KnownTopics>,
    /// For the nameservers and the other broker groups, with TLS and the inner credentials.
    client: Client,
    pub(crate) history: History,
    /// How far behind the end of the log a message counts as recent.
    pub(crate) recent_bytes: u64,
    pub(crate) runtime: Runtime,
}

impl Context {
    pub(crate) fn new(
        group: &Group,
        config: &Config,
        metadata: MetadataWriter,
        stats: Arc<Stats>,
        addresses: Arc<Addresses>,
    ) -> Context {
        let node = &config.node;
        let storage = Storage {
            state: Arc::clone(&group.store().state),
            log: group.store().log.clone(),
            bucket: node.archive.bucket.clone(),
            threads: Threads::Pool,
        };
        let lifecycle = Lifecycle::new(group.clone(), node.copy_from.is_some(), node.adopts);
        Context {
            group: group.clone(),
            names: Names {
                cluster: config.group.cluster.clone(),
                broker: config.group.broker_name.clone(),
            },
            config: node.clone(),
            metadata,
            lifecycle: Arc::new(lifecycle),
            stats,
            addresses,
            registered: Arc::new(KnownTopics::new(node.nameservers.addresses.len())),
            client: Client::new(node.client_options()),
            history: History(Reader::new(storage, node.archive.cache_bytes)),
            recent_bytes: memory::total_bytes() / 100 * node.pull.get().recent_percent,
            runtime: Runtime::current(),
        }
    }

    /// The applied state.
    pub(crate) fn state(&self) -> &Arc<State> {
        &self.group.store().state
    }

    /// A topic's settings, or the rejection of a request for a topic that does not exist.
    pub(crate) fn existing_topic(&self, topic: &str) -> Result<Arc<TopicConfig>, Refusal> {
        let config = self.state().topic(topic);
        config.ok_or_else(|| Refusal::no_topic(topic))
    }

    /// Waits briefly until the nameservers know the topics as they are applied now.
    pub(crate) async fn await_routes(&self) {
        let version = self.state().topic_version();
        self.registered.wait_until_known(version.counter).await;
    }

    /// The owner of the settings that may change at run time.
    pub(crate) fn settings(&self) -> &Arc<LiveSettings> {
        self.config.topics.owner()
    }

    /// Other servers of this cluster.
    pub(crate) fn servers<'a>(&'a self, addresses: &'a [String], within: Duration) -> Servers<'a> {
        Servers::new(&self.client, addresses, within)
    }

    /// As configured. Without any, this broker group has no other to share with.
    pub(crate) fn nameservers(&self) -> &[String] {
        &self.config.nameservers.addresses
    }

    /// This member's role at this moment.
    pub(crate) fn role(&self) -> Role {
        *self.group.role().borrow()
    }

    /// The term in which this member serves as the leader.
    pub(crate) fn serving_term(&self) -> Result<u64, Refusal> {
        let Role { serving, term, .. } = self.role();
        serving.then_some(term).ok_or_else(Refusal::deposed)
    }

    /// The group's time, in ms since 1970.
    pub(crate) fn now_ms(&self) -> i64 {
        self.group.clock().now_ms()
    }
}
