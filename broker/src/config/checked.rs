//! From key texts to checked structs: every default, bound and combination that matters is decided here.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use raftmq_proto::body::MessageRequestMode;
use raftmq_proto::link::{PULL_BYTES_MAX, PULL_MESSAGES_MAX};
use raftmq_proto::{address, properties_file, table};
use raftmq_raft::{GroupOptions, Peer};
use raftmq_store::FlushMode;
use raftmq_store::inspect::Marks;

use super::advertised::advertised;
use super::archive::{self, ArchiveConfig};
pub use super::environment::Environment;
use super::grpc::grpc;
use super::keys;
use super::later::{delays, transactions};
use super::membership::{listed_host, membership, own_entry, preferred_leaders};
use super::peers::PeerAddress;
use super::retention::retention;
use super::running::{Changeable, Live, LiveSettings};
use super::values::Values;
use super::{
    ClientConfig, Config, ConfigError, EndpointConfig, GroupConfig, ListenConfig, LogConfig,
    MetricsConfig, NameserverConfig, NodeConfig, PullSettings, QuerySettings, Remedies,
    SendSettings, StoreConfig, TopicSettings, refused,
};

const MIB: i64 = 1024 * 1024;
const GIB: i64 = 1024 * MIB;
/// Longest `regionId`: it is a property of every message.
const REGION_MAX: usize = 255;
/// Longest name of a cluster or broker: it is a topic's name too.
const NAME_MAX: usize = raftmq_proto::message::name::TOPIC_MAX;

/// Reads a configuration from the text of a properties file; `settings` are keys and values of the command line, which override
/// those of the file.
///
/// # Errors
/// A value with which the member must not start.
pub fn read(
    file: &[u8],
    settings: &[(String, String)],
    environment: &Environment,
) -> Result<Config, ConfigError> {
    from_values(given(file, settings)?, environment)
}

/// What the file and the command line say.
pub(super) fn given(file: &[u8], settings: &[(String, String)]) -> Result<Values, ConfigError> {
    let parsed = properties_file::parse(file);
    let mut values = Values::from_file(&parsed)?;
    for (key, value) in settings {
        values.take_from_command_line(key, value)?;
    }
    super::access::keep_json(&mut values, &parsed, settings);
    // `brokerConfigPath` comes from the option `-c` only: settings that change at run time are written to that file.
    values.set("brokerConfigPath", "");
    Ok(values)
}

pub(super) fn from_values(
    mut values: Values,
    environment: &Environment,
) -> Result<Config, ConfigError> {
    match check(&mut values, environment) {
        Ok((group, node)) => Ok(Config {
            group,
            node,
            values,
        }),
        Err(error) => Err(values.locate(error)),
    }
}

fn check(
    values: &mut Values,
    environment: &Environment,
) -> Result<(GroupConfig, NodeConfig), ConfigError> {
    let is_named = values.optional("brokerName").is_some();
    fill_computed(values, environment);
    // The default is the host name, which changes when a container is created again.
    if !is_named
        && values.optional("dLegerGroup").is_none()
        && let Some(stored) = stored_group(Path::new(values.text("storePathRootDir")))
    {
        values.set("dLegerGroup", stored);
    }
    let broker_name = values.text("brokerName").to_owned();
    let listen = listen(values)?;
    let (self_id, peers) = membership(values, &listen)?;
    let me = own_entry(&peers, self_id)?.clone();
    let group_name = values.optional("dLegerGroup");
    let group_name = group_name.unwrap_or(&broker_name).to_owned();
    values.set("dLegerGroup", group_name.as_str());
    let endpoint = endpoint(values, &listen, &me)?;
    let mut taken = vec![listen.port, listen.port - 2, me.port];
    taken.extend(endpoint.iter().flat_map(|it| [it.port, it.port - 2]));
    let grpc = grpc(values, &listen, &taken)?;
    let access = super::access::access(values, environment)?;
    let tls = super::tls::tls(values, environment, grpc.is_on())?;
    super::suffixes::reconcile(values)?;
    let changeable = changeable(values)?;
    let group = GroupConfig {
        cluster: values.text("brokerClusterName").to_owned(),
        broker_name,
        name: group_name,
        segment_bytes: segment_bytes(values, changeable.send.body_max)?,
        peers,
    };
    check_name("brokerClusterName", &group.cluster)?;
    check_name("brokerName", &group.broker_name)?;
    let preferred_leaders = preferred_leaders(values, &group.peers)?;
    let shutdown_forward = values.millis("shutdownForwardMs", 0, 600_000);
    let bind = SocketAddr::new(listen.bind, me.port);
    let raft = GroupOptions {
        tls: tls.members.clone(),
        cut_marker: environment.cut_marker.clone(),
        ..raft(values, &group, self_id, bind)?
    };
    let store = store(values)?;
    let nameservers = nameservers(values)?;
    let copy_from = values.optional("copyMetadataFrom").map(str::to_owned);
    if let Some(name) = &copy_from {
        check_name("copyMetadataFrom", name)?;
        if values.flag("adoptBroker") {
            let allowed = "remove this key or adoptBroker=true, which copies the metadata itself";
            return Err(refused("copyMetadataFrom", name, allowed));
        }
        if *name == group.broker_name || nameservers.addresses.is_empty() {
            let allowed = "* or the brokerName of another group, together with namesrvAddr";
            return Err(refused("copyMetadataFrom", name, allowed));
        }
    }
    let copy_skip = values.text("copyMetadataSkip").to_owned();
    let delays = delays(values)?;
    let lite = super::lite::read(values);
    let clients = ClientConfig {
        notify_changes: values.flag("notifyConsumerIdsChangedEnable"),
        expiry: values.millis("channelExpiredTimeout", 10_000, 3_600_000),
        problem_after: values.millis("consumerProblemAfter", 30_000, 86_400_000),
    };
    let logging = LogConfig {
        dir: values.optional("logDir").map(PathBuf::from),
        keep: values.count("logKeepFiles", 1, 1000),
        level: values.stated("logLevel").map(str::to_owned),
    };
    let metrics = metrics(values, listen.bind)?;
    let (location, bucket) = archive::connection(values)?;
    let cache_bytes = values.count("archiveCacheBytes", MIB, 1024 * GIB);
    let permission = changeable.send.permission;
    let running = LiveSettings::new(changeable, values.clone());
    let node = NodeConfig {
        self_id,
        permission,
        preferred_leaders,
        copy_from,
        adopts: values.flag("adoptBroker"),
        copy_skip,
        shutdown_forward,
        listen,
        advertised: Live::new(&running, |settings| &settings.advertised),
        alternate: super::alternate::read(values)?,
        pods: super::kubernetes::pods(values, self_id)?,
        resolved_host: Arc::default(),
        endpoint,
        grpc,
        access,
        tls,
        raft,
        store,
        retention: Live::new(&running, |settings| &settings.retention),
        archive: ArchiveConfig {
            location,
            bucket,
            cache_bytes,
            options: Live::new(&running, |settings| &settings.archive),
        },
        nameservers,
        topics: Live::new(&running, |settings| &settings.topics),
        send: Live::new(&running, |settings| &settings.send),
        delays,
        lite,
        transactions: Live::new(&running, |settings| &settings.transactions),
        pull: Live::new(&running, |settings| &settings.pull),
        query: Live::new(&running, |settings| &settings.query),
        clients,
        logging,
        metrics,
    };
    Ok((group, node))
}

/// The `dLegerGroup` of an existing store. Opening the store reports an unreadable identity file.
fn stored_group(root: &Path) -> Option<String> {
    let marks = Marks {
        root,
        commit_log: root,
    };
    let mut lines = marks.identity().ok()??.into_iter();
    lines.find_map(|(key, value)| (key == "dLegerGroup").then_some(value))
}

/// What may change while the member runs: checked here at the start and at each change.
pub(super) fn changeable(values: &mut Values) -> Result<Changeable, ConfigError> {
    let send = send(values);
    segment_bytes(values, send.body_max)?;
    let retention = retention(values);
    Ok(Changeable {
        advertised: advertised(values)?,
        send,
        topics: topics(values),
        pull: pull(values)?,
        query: QuerySettings {
            max: values.count("maxMsgsNumBatch", 1, 1000),
            unique_max: values.count("defaultQueryMaxNum", 1, 1000),
        },
        archive: archive::options(values, retention.options.reserved)?,
        retention,
        transactions: transactions(values),
    })
}

/// Defaults that are not constants.
fn fill_computed(values: &mut Values, environment: &Environment) {
    if let (None, Some(address)) = (values.optional("namesrvAddr"), &environment.namesrv_addr) {
        // Docker's env files keep the quotes around a value.
        values.set("namesrvAddr", properties_file::clean_value(address));
    }
    if let Some(problem) = &environment.time_zone {
        values.warnings.push(problem.clone());
    }
    if values.optional("brokerName").is_none() {
        let host_name = environment.host_name.as_deref();
        values.set("brokerName", host_name.unwrap_or("DEFAULT_BROKER"));
    }
    if values.optional("brokerClusterName").is_none() {
        values.set("brokerClusterName", "DefaultCluster");
    }
    if values.optional("brokerIP1").is_none() {
        let address = environment.address.map(|address| address.to_string());
        let address = address.or_else(|| listed_host(values));
        let address = address.unwrap_or_else(|| {
            values.warnings.push(
                "brokerIP1 is not set, and this host has no external address: advertising 127.0.0.1"
                    .to_owned(),
            );
            Ipv4Addr::LOCALHOST.to_string()
        });
        values.set("brokerIP1", address);
    }
    super::directories::resolve(values, environment);
    if !values.is_given("flushDiskType") {
        values.set("flushDiskType", "SYNC_FLUSH");
    }
}

fn listen(values: &mut Values) -> Result<ListenConfig, ConfigError> {
    Ok(ListenConfig {
        port: port_of(values)?,
        bind: ip_of(values, "bindAddress")?,
        idle: values.seconds("serverChannelMaxIdleTimeSeconds", 1, 86_400),
    })
}

pub(super) fn ip_of(values: &Values, key: &'static str) -> Result<IpAddr, ConfigError> {
    let default = || keys::find(key).map_or("", |key| key.default);
    let text = values.optional(key).unwrap_or_else(default);
    text.parse()
        .map_err(|_not_an_address| refused(key, text, "an IP address such as 0.0.0.0"))
}

/// `leaderEndpoint`. Its host is not resolved: a Service's name may be known later than its members start.
fn endpoint(
    values: &Values,
    listen: &ListenConfig,
    me: &PeerAddress,
) -> Result<Option<EndpointConfig>, ConfigError> {
    let Some(text) = values.optional("leaderEndpoint") else {
        return Ok(None);
    };
    let Some((host, port)) = endpoint_address(text) else {
        let allowed = "host:port that clients can connect to, port 3 to 65535 (the VIP channel \
                       uses the port two below)";
        return Err(refused("leaderEndpoint", text, allowed));
    };
    let own @ [main, fast, raft] = [listen.port, listen.port - 2, me.port];
    let below = port - 2;
    if own.contains(&port) || own.contains(&below) {
        let allowed = format!(
            "the leader listens on it in addition to its own ports, so neither {port} nor {below} \
             (two below) may be listenPort = {main}, listenPort - 2 = {fast} or the Raft port \
             {raft}"
        );
        return Err(refused("leaderEndpoint", text, &allowed));
    }
    let bind = match values.optional("leaderEndpointBindAddress") {
        Some(_) => ip_of(values, "leaderEndpointBindAddress")?,
        // The endpoint's socket is not dual-stack by itself.
        None if listen.bind.is_unspecified() && host.contains(':') => Ipv6Addr::UNSPECIFIED.into(),
        None => listen.bind,
    };
    Ok(Some(EndpointConfig { host, port, bind }))
}

/// The host and port of a valid `leaderEndpoint`.
pub(super) fn endpoint_address(text: &str) -> Option<(String, u16)> {
    let (host, port) = text.rsplit_once(':')?;
    let host = host.trim_matches(['[', ']']);
    let port = port.parse().ok().filter(|port| *port >= 3)?;
    is_host(host).then(|| (host.to_owned(), port))
}

/// Whether clients can connect to this host. Java clients split addresses at `;` and at the last `:`.
pub(super) fn is_host(host: &str) -> bool {
    match host.parse::<IpAddr>() {
        Ok(ip) => !ip.is_unspecified(),
        Err(_) => {
            let is_part = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
            !host.is_empty() && host.chars().all(is_part)
        }
    }
}

fn port_of(values: &Values) -> Result<u16, ConfigError> {
    let allowed = "3 to 65534 (the VIP channel uses the port two below, and the advertised HA port \
                   is one above)";
    match values.text("listenPort").parse() {
        Ok(port @ 3..=65_534) => Ok(port),
        _ => Err(values.rejected("listenPort", allowed)),
    }
}

fn raft(
    values: &mut Values,
    group: &GroupConfig,
    self_id: u64,
    bind: SocketAddr,
) -> Result<GroupOptions, ConfigError> {
    let heartbeat = values.millis("raftHeartbeatIntervalMs", 10, 10_000);
    let election_min = values.millis("raftElectionTimeoutMinMs", 50, 60_000);
    let election_max = values.millis("raftElectionTimeoutMaxMs", 60, 120_000);
    if election_min < heartbeat * 3 {
        let ms = heartbeat.as_millis();
        let allowed = format!("at least three times raftHeartbeatIntervalMs ({ms} ms)");
        return Err(values.rejected("raftElectionTimeoutMinMs", &allowed));
    }
    if election_max <= election_min {
        let ms = election_min.as_millis();
        let allowed = format!("more than raftElectionTimeoutMinMs ({ms} ms)");
        return Err(values.rejected("raftElectionTimeoutMaxMs", &allowed));
    }
    let peers = group.peers.iter().map(|peer| Peer {
        id: peer.id,
        host: peer.host.clone(),
        port: peer.port,
    });
    Ok(GroupOptions {
        heartbeat,
        election_min,
        election_max,
        queue_count_max: queue_count_max(values),
        queue_bytes_max: values.count("raftQueueBytesMax", MIB, 64 * 1024 * MIB),
        padding_percent: values.count("raftPaddingMaxPercent", 0, 1000),
        forward_max: values.count("raftForwardMax", 1, 1_000_000),
        held_max: long_polls_max(values),
        join: values.flag("raftJoin"),
        vote_despite_loss: values.flag("raftVoteDespiteLoss"),
        feature_level_max: feature_level_max(values),
        seed_rate_max: values.unsigned("seedRateMax", 64 * 1024, 10 * GIB),
        standby_lag_max: standby_lag_max(values)?,
        scrub_rate: values.unsigned("storeScrubRate", 0, 10 * GIB),
        flush_stall_max: values.millis("flushStallMax", 200, 600_000),
        ..GroupOptions::new(&group.name, self_id, peers.collect(), bind)
    })
}

/// A value out of range is not adjusted: someone who means seconds would stop all sends.
fn standby_lag_max(values: &mut Values) -> Result<Option<Duration>, ConfigError> {
    let key = "standbyLagMax";
    match values.number(key, i64::MIN, i64::MAX) {
        0 => Ok(None),
        ms @ 2000..=86_400_000 => Ok(Some(Duration::from_millis(ms.unsigned_abs()))),
        _ => {
            let allowed = "0 for no limit, or 2000 to 86400000 milliseconds";
            Err(values.rejected(key, allowed))
        }
    }
}

/// `raftQueueCountMax`. If it is not given, RocketMQ's limit for waiting sends holds: `sendThreadPoolQueueCapacity`.
fn queue_count_max(values: &mut Values) -> usize {
    if !values.is_given("raftQueueCountMax") {
        let waiting = values.text("sendThreadPoolQueueCapacity").to_owned();
        values.set("raftQueueCountMax", waiting);
    }
    values.count("raftQueueCountMax", 1, 10_000_000)
}

/// `longPollsMax`, or else `pullThreadPoolQueueCapacity` if that is given. The default of the latter
/// is too low: RocketMQ does not count long polls against it.
fn long_polls_max(values: &mut Values) -> usize {
    let older = "pullThreadPoolQueueCapacity";
    if !values.is_given("longPollsMax") && values.is_given(older) {
        let given = values.count(older, 1, 10_000_000);
        values.set("longPollsMax", given.to_string());
    }
    values.count("longPollsMax", 1, 10_000_000)
}

/// `raftFeatureLevelMax`; 0 is the newest level there is.
fn feature_level_max(values: &mut Values) -> u32 {
    let newest = table::FEATURE_LEVEL_NEWEST;
    match values.number("raftFeatureLevelMax", 0, newest.into()) {
        0 => newest,
        level => u32::try_from(level).unwrap_or(newest),
    }
}

/// The size of a segment. It must have room for two of the largest entries, each with a body of `body_max` bytes and up to 1 MiB of
/// frame and properties.
fn segment_bytes(values: &mut Values, body_max: usize) -> Result<u64, ConfigError> {
    let given = values.text("mappedFileSizeCommitLog").to_owned();
    let bytes = values.unsigned("mappedFileSizeCommitLog", MIB, i64::from(i32::MAX));
    let needed = (body_max as u64 + MIB.unsigned_abs()) * 2;
    if bytes < needed {
        let allowed =
            format!("at least {needed}, to hold two entries of maxMessageSize = {body_max}");
        return Err(refused("mappedFileSizeCommitLog", &given, &allowed));
    }
    Ok(bytes)
}

fn store(values: &mut Values) -> Result<StoreConfig, ConfigError> {
    let root = PathBuf::from(values.text("storePathRootDir"));
    let given = ["storePathDLedgerCommitLog", "storePathCommitLog"]
        .into_iter()
        .find_map(|key| Some((key, values.optional(key)?)));
    let commit_log = given.map_or_else(|| root.join("commitlog"), |(_, path)| PathBuf::from(path));
    if let Some((key, path)) = given.filter(|(_, path)| path.contains(','))
        && !commit_log.is_dir()
    {
        let allowed = "one directory, because the commit log is on one file system; combine the \
                       disks with LVM or RAID, or run more broker groups";
        return Err(refused(key, path, allowed));
    }
    let interval = values.millis("flushIntervalCommitLog", 1, 60_000);
    let flush = match values.text("flushDiskType").to_ascii_uppercase().as_str() {
        "SYNC_FLUSH" => FlushMode::Sync,
        "ASYNC_FLUSH" => {
            values.warnings.push(format!(
                "flushDiskType = ASYNC_FLUSH: a send is acknowledged before it is flushed; a power failure on a \
                 majority of the members loses up to {} ms of acknowledged messages",
                interval.as_millis()
            ));
            FlushMode::Async { interval }
        }
        _ => return Err(values.rejected("flushDiskType", "SYNC_FLUSH or ASYNC_FLUSH")),
    };
    Ok(StoreConfig {
        root,
        commit_log,
        flush,
        key_index: values.flag("messageIndexEnable"),
    })
}

fn nameservers(values: &mut Values) -> Result<NameserverConfig, ConfigError> {
    let text = values.text("namesrvAddr").to_owned();
    let addresses: Vec<String> = address::of_list(&text).map(str::to_owned).collect();
    for address in &addresses {
        let (host, port) = address.rsplit_once(':').unwrap_or_default();
        if host.is_empty() || !matches!(port.parse::<u16>(), Ok(1..)) {
            return Err(refused("namesrvAddr", &text, "host:port;host:port"));
        }
    }
    if addresses.is_empty() {
        values.warnings.push(
            "namesrvAddr is not set: this member registers with no nameserver, so clients cannot find it"
                .to_owned(),
        );
    }
    Ok(NameserverConfig {
        addresses,
        all_addresses: values.flag("fetchNameSrvAddrByDnsLookup"),
        period: values.millis("registerNameServerPeriod", 10_000, 60_000),
        compressed: values.flag("compressedRegister"),
    })
}

fn topics(values: &mut Values) -> TopicSettings {
    let trace_topic = values.optional("msgTraceTopicName").map(str::to_owned);
    TopicSettings {
        auto_create: values.flag("autoCreateTopicEnable"),
        default_queues: u32::try_from(values.number("defaultTopicQueueNums", 1, 65_536))
            .unwrap_or(8),
        cluster_topic: values.flag("clusterTopicEnable"),
        broker_topic: values.flag("brokerTopicEnable"),
        trace_topic: trace_topic.filter(|_| values.flag("traceTopicEnable")),
        new_queue_wait: values.seconds("newQueueWaitSeconds", 0, 86_400),
        revive_queues: u32::try_from(values.number("reviveQueueNum", 1, 998)).unwrap_or(8),
        timer_topic: values.flag("timerWheelEnable"),
        auto_create_group: values.flag("autoCreateSubscriptionGroup"),
        system_groups: values.flag("enableCreateSysGroup"),
        protect_system_topics: values.flag("validateSystemTopicWhenUpdateTopic"),
        mixed_message_type: values.flag("enableMixedMessageType"),
    }
}

fn send(values: &mut Values) -> SendSettings {
    let mut lmq = ["enableLmq", "enableMultiDispatch"].into_iter();
    let lmq = lmq.find(|key| values.flag(key));
    values.warnings.extend(lmq.map(|key| {
        format!(
            "configuration key {key} = 'true': light message queues are not supported; sends with \
             the property INNER_MULTI_DISPATCH are rejected. Lite topics work without this key"
        )
    }));
    SendSettings {
        expects_lmq: lmq.is_some(),
        // A frame of 16 MiB must hold the body, the header and the properties.
        body_max: values.count("maxMessageSize", 1, 15 * MIB),
        permission: i32::try_from(values.number("brokerPermission", 0, 7)).unwrap_or(6),
        accept_from_ms: values.number("startAcceptSendRequestTimeStamp", 0, i64::MAX),
        reject_transactions: values.flag("rejectTransactionMessage"),
        dedup_bytes_max: values.count("dedupMemoryMax", 4096, 64 * 1024 * MIB),
        region: region(values),
        trace_on: values.flag("traceOn"),
    }
}

/// `regionId` is written into each message's properties, where a control character would end it and begin another property.
fn region(values: &mut Values) -> String {
    let region = values.text("regionId").to_owned();
    if region.contains(char::is_control) || region.chars().count() > REGION_MAX {
        let allowed = format!("up to {REGION_MAX} characters, none of them a control character");
        let shown = region.escape_debug().take(REGION_MAX).collect::<String>();
        let what = format!("configuration key regionId = '{shown}' is not allowed: {allowed}");
        values.mistake(what, "using the default: DefaultRegion");
        values.set("regionId", "DefaultRegion");
    }
    values.text("regionId").to_owned()
}

fn pull(values: &mut Values) -> Result<PullSettings, ConfigError> {
    let mode = values.text("defaultMessageRequestMode");
    let request_mode = MessageRequestMode::from_name(&mode.to_ascii_uppercase());
    let request_mode =
        request_mode.ok_or_else(|| refused("defaultMessageRequestMode", mode, "PULL or POP"))?;
    let pop_share = values.number("defaultPopShareQueueNum", -1, i32::MAX.into());
    let messages_max = values.count("maxTransferCountOnMessageInMemory", 1, 10_000);
    let bytes_max = values.count("maxTransferBytesOnMessageInMemory", 1, 8 * MIB);
    let is_count_given = values.is_given("maxTransferCountOnMessageInMemory");
    let is_size_given = values.is_given("maxTransferBytesOnMessageInMemory");
    let given_or = |is_given, given, larger| if is_given { given } else { larger };
    Ok(PullSettings {
        request_mode,
        pop_share: i32::try_from(pop_share).unwrap_or(-1),
        priority: super::PrioritySettings {
            is_ascending: values.flag("priorityOrderAsc"),
            retries_first_percent: values.unsigned("popFromRetryProbabilityForPriority", 0, 100),
            retries_by_queue: values.flag("useSeparateRetryQueue"),
        },
        messages_max,
        large_messages_max: given_or(is_count_given, messages_max, 256),
        bytes_max,
        link_max: (
            given_or(is_count_given, messages_max, PULL_MESSAGES_MAX),
            given_or(is_size_given, bytes_max, PULL_BYTES_MAX),
        ),
        examine_max: values.count("maxFilterMessageSize", 20, 20 * 100_000) / 20,
        long_polling: values.flag("longPollingEnable"),
        short_polling: values.millis("shortPollingTimeMills", 1, 60_000),
        held_max: long_polls_max(values),
        lite_pull: values.flag("litePullMessageEnable"),
        follower_reads: values.flag("slaveReadEnable"),
        reject_pull_consumers: values.flag("rejectPullConsumerEnable"),
        property_filter: values.flag("enablePropertyFilter"),
        filter_retries: values.flag("filterSupportRetry"),
        recent_percent: values.unsigned("accessMessageInMemoryMaxRatio", 0, 100),
        remedies: remedies(values)?,
    })
}

fn remedies(values: &Values) -> Result<Remedies, ConfigError> {
    let (key, allowed) = ("lostPullRemedy", "both, witness, rebalance or none");
    let (witness, rebalance) = match values.text(key).to_ascii_lowercase().as_str() {
        "both" | "" => (true, true),
        "witness" => (true, false),
        "rebalance" => (false, true),
        "none" => (false, false),
        _ => return Err(values.rejected(key, allowed)),
    };
    Ok(Remedies { witness, rebalance })
}

/// Where the process exposes its metrics.
fn metrics(values: &mut Values, bind: IpAddr) -> Result<Option<MetricsConfig>, ConfigError> {
    let kind = values.text("metricsExporterType").to_ascii_uppercase();
    match kind.as_str() {
        // RocketMQ accepts each exporter type by its number, too.
        "PROM" | "2" => {}
        "DISABLE" | "0" => return Ok(None),
        "OTLP_GRPC" | "1" | "LOG" | "3" => {
            values.warnings.push(format!(
                "configuration key metricsExporterType = '{kind}': metrics are not exported; PROM exposes them over HTTP"
            ));
            return Ok(None);
        }
        _ => return Err(values.rejected("metricsExporterType", "PROM or DISABLE")),
    }
    let is_given = values.is_given("metricsPromExporterPort");
    let port = u16::try_from(values.number("metricsPromExporterPort", 1, 65_535));
    Ok(Some(MetricsConfig {
        address: SocketAddr::new(metrics_host(values, bind)?, port.unwrap_or_default()),
        is_given,
        rocketmq: super::rocketmq_metrics::read(values),
    }))
}

/// A config that asks for the exporter expects it at `brokerIP1`, as in RocketMQ. `bindAddress`
/// includes that, and works behind NAT too. Metrics that nobody asked for stay on loopback.
fn metrics_host(values: &mut Values, bind: IpAddr) -> Result<IpAddr, ConfigError> {
    const KEY: &str = "metricsPromExporterHost";
    let Some(host) = values.stated(KEY) else {
        let is_wanted = values.is_given("metricsExporterType");
        let loopback = Ipv4Addr::LOCALHOST.into();
        let ip = if is_wanted { bind } else { loopback };
        values.set(KEY, ip.to_string());
        return Ok(ip);
    };
    let resolved = (host.trim_matches(['[', ']']), 0).to_socket_addrs().ok();
    let address = resolved.and_then(|found| found.min_by_key(SocketAddr::is_ipv6));
    let allowed = "an IP address such as 0.0.0.0, or a name that resolves";
    address
        .map(|address| address.ip())
        .ok_or_else(|| refused(KEY, host, allowed))
}

/// Cluster and broker names travel in routes that Go clients take apart at `,`, `:` and quotes. Anything else may be in them, as in
/// RocketMQ; a host's name is the default.
fn check_name(key: &'static str, name: &str) -> Result<(), ConfigError> {
    let breaks = |c: char| c.is_control() || matches!(c, ',' | ':' | ';' | '"' | '\\' | '{' | '}');
    if name.chars().count() > NAME_MAX || name.contains(breaks) {
        let allowed = format!("up to {NAME_MAX} characters without , : ; \" \\ {{ }}");
        return Err(refused(key, name, &allowed));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
