//! The configuration of a member: checked once at the start, with a struct for each part.
//!
//! [`GroupConfig`] must be equal on all members of a group; [`NodeConfig`] is this member's own. Reading the file is
//! [`values`], its key table [`keys`], the command line [`cli`]. What may change later is [`running`].

pub mod access;
pub mod advertised;
pub mod agreement;
pub mod alternate;
pub mod archive;
pub mod checked;
pub mod cli;
mod conf_file;
mod directories;
mod environment;
pub(crate) mod group_retention;
pub mod grpc;
mod inert;
pub mod keys;
mod kubernetes;
pub mod later;
pub mod lite;
mod membership;
pub mod peers;
pub(crate) mod proxy;
#[cfg(test)]
mod reference;
pub mod retention;
pub mod rocketmq_metrics;
pub mod running;
mod suffixes;
pub mod tls;
pub mod together;
pub mod values;

pub(crate) use environment::routed_address;
pub use proxy::separate::SeparateProxy;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use advertised::Advertised;
use grpc::GrpcConfig;
use later::{DelayConfig, TransactionSettings};
use parking_lot::Mutex;
use peers::PeerAddress;
use raftmq_proto::body::MessageRequestMode;
use retention::RetentionSettings;
use running::Live;
use values::Values;

/// Everything a member needs to start.
#[derive(Debug, Clone)]
pub struct Config {
    /// What all members of the group share.
    pub group: GroupConfig,
    /// What is this member's own.
    pub node: NodeConfig,
    /// Every key with its effective value, for `-p` and GET_BROKER_CONFIG; also holds the warnings.
    pub values: Values,
}

/// What must be equal on all members of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupConfig {
    /// `brokerClusterName`: the cluster the group belongs to in routes.
    pub cluster: String,
    /// `brokerName`: the name of the group in routes and message queues.
    pub broker_name: String,
    /// `dLegerGroup`: the Raft group.
    pub name: String,
    /// `dLegerPeers`: the members that bootstrap the group. Not empty, ids and addresses are distinct.
    pub peers: Vec<PeerAddress>,
    /// `mappedFileSizeCommitLog`: size of one segment in bytes, 1 MiB to 2 GiB − 1, room for two of the largest entries.
    pub segment_bytes: u64,
}

/// What is one member's own.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    /// The number in `dLegerSelfId`.
    pub self_id: u64,
    /// `brokerPermission` as configured. The value in force is in [`SendSettings`].
    pub permission: i32,
    /// `preferredLeaderId`: members that shall lead when they can; empty: any.
    pub preferred_leaders: Vec<u64>,
    /// `copyMetadataFrom`: the broker group whose metadata a new group copies, or `*` for any.
    pub copy_from: Option<String>,
    /// `adoptBroker`: a new group stays out of the routes, to adopt a RocketMQ broker of its name.
    pub adopts: bool,
    /// `copyMetadataSkip`: patterns of the topics that it does not copy.
    pub copy_skip: String,
    /// `shutdownForwardMs`, up to 10 min: how long a member that stops still serves clients that do not know the new leader yet.
    /// RocketMQ's clients ask for routes every 30 s.
    pub shutdown_forward: Duration,
    /// Client ports.
    pub listen: ListenConfig,
    /// The address told to clients.
    pub advertised: Live<Advertised>,
    /// What its host last resolved to.
    pub resolved_host: ResolvedHost,
    /// `leaderEndpoint`: the address that follows leadership, if there is one.
    pub endpoint: Option<EndpointConfig>,
    /// The addresses for clients in a second network.
    pub alternate: alternate::Alternate,
    /// `kubernetesPods`: the names of the members' pods by ID; empty: none is ever withdrawn.
    pub pods: std::collections::BTreeMap<u64, String>,
    /// Where gRPC clients connect.
    pub grpc: GrpcConfig,
    /// Who may do what.
    pub access: access::AccessConfig,
    /// TLS on client ports, towards nameservers and between members.
    pub tls: tls::TlsConfig,
    /// How this member takes part in its Raft group. Clones of a config share its `fenced` flag.
    pub raft: raftmq_raft::GroupOptions,
    /// Where and how the store keeps its files.
    pub store: StoreConfig,
    /// What stays in the commit log.
    pub retention: Live<RetentionSettings>,
    /// What goes to object storage, and where.
    pub archive: archive::ArchiveConfig,
    /// The nameservers to register with.
    pub nameservers: NameserverConfig,
    /// Which topics and groups exist by themselves, and which may be made by a request.
    pub topics: Live<TopicSettings>,
    /// What a send may carry.
    pub send: Live<SendSettings>,
    /// Messages that wait for their time.
    pub delays: DelayConfig,
    /// Limits and expiry of lite topics.
    pub lite: lite::LiteConfig,
    /// When transactions are checked, and given up.
    pub transactions: Live<TransactionSettings>,
    /// What a pull may take and how long it is held.
    pub pull: Live<PullSettings>,
    /// What a query by key may find.
    pub query: Live<QuerySettings>,
    /// Producers and consumers.
    pub clients: ClientConfig,
    /// Where the log of the process goes.
    pub logging: LogConfig,
    /// Where the process exposes its metrics, if it does.
    pub metrics: Option<MetricsConfig>,
}

/// Shared by the clones of a config, so that a restart within the process does not depend on DNS.
pub type ResolvedHost = Arc<Mutex<Option<IpAddr>>>;

/// Client ports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenConfig {
    /// `bindAddress`: the interface the client ports are bound on.
    pub bind: IpAddr,
    /// `listenPort`, 3..=65535; the fast port is this minus two.
    pub port: u16,
    /// `serverChannelMaxIdleTimeSeconds`: a connection without traffic for this long is closed.
    pub idle: Duration,
}

/// The address that follows leadership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndpointConfig {
    /// The host told to clients, a name or an address. At present it may lead to another machine.
    pub host: String,
    /// The port, 3..=65535; the fast port is this minus two. None of this member's own ports.
    pub port: u16,
    /// `leaderEndpointBindAddress`, else `bindAddress`: the interface it is bound on.
    pub bind: IpAddr,
}

impl EndpointConfig {
    /// `host:port` as clients are told.
    pub fn address(&self) -> String {
        host_port(&self.host, self.port)
    }
}

pub(crate) fn host_port(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// Where and how the store keeps its files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreConfig {
    /// `storePathRootDir`.
    pub root: PathBuf,
    /// `storePathDLedgerCommitLog`, else `storePathCommitLog`, else `commitlog` below the root. One folder.
    pub commit_log: PathBuf,
    /// `flushDiskType`.
    pub flush: raftmq_store::FlushMode,
    /// `messageIndexEnable`: whether messages can be found by key.
    pub key_index: bool,
}

/// The nameservers, and how to register with them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NameserverConfig {
    /// `namesrvAddr`. Empty: the member runs unregistered.
    pub addresses: Vec<String>,
    /// `fetchNameSrvAddrByDnsLookup`: each address of a name is a nameserver of its own.
    pub all_addresses: bool,
    /// `registerNameServerPeriod`, 10 s to 60 s.
    pub period: Duration,
    /// `compressedRegister`.
    pub compressed: bool,
}

/// Which topics and groups exist by themselves, and which may be made by a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicSettings {
    /// `autoCreateTopicEnable`.
    pub auto_create: bool,
    /// `defaultTopicQueueNums`: queues of TBW102.
    pub default_queues: u32,
    /// `clusterTopicEnable`: whether the topic named like the cluster may be used.
    pub cluster_topic: bool,
    /// `brokerTopicEnable`: whether the topic named like the broker may be used.
    pub broker_topic: bool,
    /// `msgTraceTopicName`, when `traceTopicEnable`.
    pub trace_topic: Option<String>,
    /// `newQueueWaitSeconds`: for how long broadcasting consumers may take to find a new queue.
    pub new_queue_wait: Duration,
    /// `reviveQueueNum`.
    pub revive_queues: u32,
    /// `timerWheelEnable`.
    pub timer_topic: bool,
    /// `autoCreateSubscriptionGroup`.
    pub auto_create_group: bool,
    /// `enableCreateSysGroup`.
    pub system_groups: bool,
    /// `validateSystemTopicWhenUpdateTopic`.
    pub protect_system_topics: bool,
    /// `enableMixedMessageType`.
    pub mixed_message_type: bool,
}

/// What a send may carry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SendSettings {
    /// `maxMessageSize`: largest body in bytes, up to 15 MiB.
    pub body_max: usize,
    /// `brokerPermission`: bits of 4 (read) and 2 (write).
    pub permission: i32,
    /// `startAcceptSendRequestTimeStamp`, ms since 1970.
    pub accept_from_ms: i64,
    /// `rejectTransactionMessage`.
    pub reject_transactions: bool,
    /// `dedupMemoryMax`: bytes of the keys that are within their topics' `dedup.window`.
    pub dedup_bytes_max: usize,
    /// `enableLmq` or `enableMultiDispatch`: producers expect a dispatch to light message queues.
    pub expects_lmq: bool,
    /// `regionId`: up to 255 characters that may stand in a message's properties.
    pub region: String,
    /// `traceOn`.
    pub trace_on: bool,
}

/// What a pull may take and how long it is held.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PullSettings {
    /// `maxTransferCountOnMessageInMemory`: messages of one answer.
    pub messages_max: usize,
    /// The same for a pull with [`LARGE_PULL_FIELD`](raftmq_proto::header::LARGE_PULL_FIELD).
    pub large_messages_max: usize,
    /// `maxTransferBytesOnMessageInMemory`: bytes of one answer; its first message always passes.
    pub bytes_max: usize,
    /// Both limits for a link's pull.
    pub link_max: (usize, usize),
    /// `maxFilterMessageSize` in consume queue units of 20 bytes: how many one pull may examine.
    pub examine_max: usize,
    /// `longPollingEnable`.
    pub long_polling: bool,
    /// `shortPollingTimeMills`: how long a pull is held without long polling.
    pub short_polling: Duration,
    /// `longPollsMax`: pulls held at once, over all queues.
    pub held_max: usize,
    /// `litePullMessageEnable`.
    pub lite_pull: bool,
    /// `slaveReadEnable`: a follower answers pulls from what it has applied.
    pub follower_reads: bool,
    /// `defaultMessageRequestMode`.
    pub request_mode: MessageRequestMode,
    /// `defaultPopShareQueueNum`.
    pub pop_share: i32,
    /// How pops read priority topics.
    pub priority: PrioritySettings,
    /// `rejectPullConsumerEnable`.
    pub reject_pull_consumers: bool,
    /// `enablePropertyFilter`: whether consumers may choose messages by SQL92 expressions.
    pub property_filter: bool,
    /// `filterSupportRetry`: whether retries are filtered by the expression for their original topic.
    pub filter_retries: bool,
    /// `accessMessageInMemoryMaxRatio`: messages are recent if no more than this percentage of the
    /// host's or container's memory was written to the log after them.
    pub recent_percent: u64,
    /// `lostPullRemedy`.
    pub remedies: Remedies,
}

/// How the members restart the pulls that a dead member held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Remedies {
    /// Members report their pulls to each other, and fail those of a silent member.
    pub witness: bool,
    /// The leader forces stalled consumers to rebalance.
    pub rebalance: bool,
}

/// How pops read priority topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PrioritySettings {
    /// `priorityOrderAsc`: a higher number is more urgent.
    pub is_ascending: bool,
    /// `popFromRetryProbabilityForPriority`: percentage of pops that take retries first.
    pub retries_first_percent: u64,
    /// `useSeparateRetryQueue`: retries keep their priority among themselves.
    pub retries_by_queue: bool,
}

/// What a query by key may find.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuerySettings {
    /// `maxMsgsNumBatch`: maximum number of messages in one answer.
    pub max: usize,
    /// `defaultQueryMaxNum`: maximum number of messages in the answer to a query by unique key.
    pub unique_max: usize,
}

/// Producers and consumers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientConfig {
    /// `notifyConsumerIdsChangedEnable`.
    pub notify_changes: bool,
    /// `channelExpiredTimeout`: a client without heartbeat for this long is dropped.
    pub expiry: Duration,
    /// `consumerProblemAfter`: for how long a queue may stall before that is a problem.
    pub problem_after: Duration,
}

/// Where the log of the process goes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogConfig {
    /// `logDir`: a folder of daily files; standard error when absent.
    pub dir: Option<PathBuf>,
    /// `logKeepFiles`: how many daily files are kept.
    pub keep: usize,
    /// `logLevel`, if it is set: a level or a filter, instead of `$RUST_LOG`.
    pub level: Option<String>,
}

/// Where the process exposes its metrics over HTTP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetricsConfig {
    /// `metricsPromExporterHost` and `metricsPromExporterPort`; loopback unless the config asks for metrics.
    pub address: SocketAddr,
    /// Whether the conf names the port. If that port is taken, the process does not start. If the default port is taken, it
    /// starts without metrics.
    pub is_given: bool,
    /// Set if the member also exports the `rocketmq_*` metrics.
    pub rocketmq: Option<rocketmq_metrics::RocketMqMetrics>,
}

/// A configuration no member may start with: names the key, its value and what is allowed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct ConfigError {
    /// The key that it is about, if it is about one.
    key: Option<&'static str>,
    text: String,
}

impl ConfigError {
    fn about(key: &'static str, value: &str, what: &str) -> ConfigError {
        ConfigError {
            key: Some(key),
            text: format!("configuration key {key} = '{value}'{what}"),
        }
    }
}

fn refused(key: &'static str, value: &str, allowed: &str) -> ConfigError {
    ConfigError::about(key, value, &format!(" is not allowed: {allowed}"))
}

/// The items of a list, without whitespace around them. Empty ones are left out.
fn items(list: &str, separator: char) -> impl Iterator<Item = &str> {
    let items = list.split(separator).map(str::trim);
    items.filter(|item| !item.is_empty())
}

/// What a conf with this text says, for tests.
#[cfg(test)]
pub(crate) fn of_text(text: &str) -> Config {
    let environment = checked::Environment::default();
    checked::read(text.as_bytes(), &[], &environment).expect("a conf that is allowed")
}
