//! Every key of the proxy's file: the fields of RocketMQ's `ProxyConfig` and `AuthConfig` in 5.5,
//! and those that earlier versions had. The compat case `proxy-config/keys` compares them with the
//! published jars.

use Class::{
    AlwaysOn, BrokerFile, Ignored, Limit, Met, Mode, Security, Setting, Shadowed, Unsupported,
};
use raftmq_proto::units::Unit;
use raftmq_remoting::mentions_secret;

/// What is done with a key: it takes effect, is ignored with a warning, or stops the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    /// Takes effect as the broker's key of that name, unless the broker's config sets that.
    Setting,
    /// Takes effect by naming the broker's config file.
    BrokerFile,
    /// Takes effect: both modes describe what a member does.
    Mode,
    /// Takes effect through `security.rs`.
    Security,
    /// Takes effect: RaftMQ is always at least as strict as any value asks.
    Met,
    /// Ignored, with a warning if this key of the broker has another value.
    Shadowed(&'static str),
    /// Ignored, with a warning that gives this reason.
    Ignored(&'static str),
    /// Stops the start above this fixed limit of the gRPC API. A lower value is ignored.
    Limit(i64, Unit),
    /// Stops the start if it is false, for this reason.
    AlwaysOn(&'static str),
    /// Stops the start, with this remedy.
    Unsupported(&'static str),
}

const INTERNAL: &str = "RaftMQ has no counterpart of these internals of the Java proxy";

/// The keys that name a Java class.
pub(super) const CLASS_KEYS: [&str; 6] = [
    "authenticationProvider",
    "authenticationMetadataProvider",
    "authenticationStrategy",
    "authorizationProvider",
    "authorizationMetadataProvider",
    "authorizationStrategy",
];

/// The names of RocketMQ 5.0.
const ALIASES: [(&str, &str); 3] = [
    ("grpcTlsTestModeEnable", "tlsTestModeEnable"),
    ("grpcTlsCertPath", "tlsCertPath"),
    ("grpcTlsKeyPath", "tlsKeyPath"),
];

#[rustfmt::skip]
pub(super) const KEYS: &[(Class, &[&str])] = &[
    (Setting, &[
        "defaultInvisibleTimeMills", "enableTopicMessageTypeCheck", "grpcServerPort",
        "minInvisibleTimeMillsForRecv", "namesrvAddr",
    ]),
    (BrokerFile, &["brokerConfigPath"]),
    (Mode, &["proxyMode"]),
    (Security, &CLASS_KEYS),
    (Security, &[
        "authenticationEnabled", "authenticationWhitelist", "authorizationEnabled",
        "authorizationWhitelist", "enableACL", "initAuthenticationUser",
        "innerClientAuthenticationCredentials", "migrateAuthFromV1Enabled", "tlsCertPath",
        "tlsKeyPassword", "tlsKeyPath", "tlsTestModeEnable",
    ]),
    // Each request is checked against the current rules, certificates reload within a second, and
    // requests to other brokers are signed.
    (Met, &[
        "aclCacheExpiredSecond", "aclCacheExpiredSeconds", "aclCacheMaxNum",
        "aclCacheRefreshSecond", "aclCacheRefreshSeconds", "enableAclRpcHookForClusterMode",
        "statefulAuthenticationCacheExpiredSecond", "statefulAuthenticationCacheMaxNum",
        "statefulAuthorizationCacheExpiredSecond", "statefulAuthorizationCacheMaxNum",
        "tlsCertWatchIntervalMs", "userCacheExpiredSecond", "userCacheExpiredSeconds",
        "userCacheMaxNum", "userCacheRefreshSecond", "userCacheRefreshSeconds",
    ]),
    (Shadowed("brokerClusterName"), &["rocketMQClusterName"]),
    (Shadowed("maxMessageSize"), &["maxMessageSize"]),
    (Shadowed("messageDelayLevel"), &["messageDelayLevel"]),
    (Ignored("the broker's maxMessageSize limits requests"), &["grpcMaxInboundMessageSize"]),
    (Ignored("messages are delivered at their time, up to the broker's timerMaxDelaySec"), &[
        "maxDelayTimeMills", "useDelayLevel",
    ]),
    (Ignored("the broker's key of that name applies"), &[
        "channelExpiredTimeout", "metricsExporterType", "metricsPromExporterHost",
        "metricsPromExporterPort", "regionId", "traceOn",
    ]),
    (Ignored("only the broker exports metrics"), &[
        "metricCollectorAddress", "metricCollectorMode", "metricGrpcExporterIntervalInMills",
        "metricGrpcExporterTimeOutInMills", "metricLoggingExporterIntervalInMills",
        "metricsGrpcExporterHeader", "metricsGrpcExporterTarget", "metricsInDelta", "metricsLabel",
    ]),
    (Ignored("nothing listens there; remoting clients connect to the nameservers"), &[
        "enableRemotingLocalProxyGrpc", "remotingAccessAddr", "remotingListenPort",
    ]),
    (Ignored("a route repeats the endpoints that the client sent"), &[
        "useEndpointPortFromRequest",
    ]),
    (Ignored("nameservers come from namesrvAddr only"), &[
        "namesrvDomain", "namesrvDomainSubgroup",
    ]),
    (Ignored("the name of a lite topic has at most 64 bytes"), &["maxLiteTopicSize"]),
    (Ignored("lite consumers are limited only by their subscriptions and the gRPC limits"), &[
        "maxLiteRenewNumPerChannel", "maxSyncLiteSubscriptionRate",
    ]),
    (Ignored("the settings for clients are fixed"), &[
        "grpcClientConsumerLongPollingBatchSize", "grpcClientConsumerLongPollingTimeoutMillis",
        "grpcClientConsumerMaxLongPollingTimeoutMillis",
        "grpcClientConsumerMinLongPollingTimeoutMillis", "grpcClientIdleTimeMills",
        "grpcClientProducerBackoffInitialMillis", "grpcClientProducerBackoffMaxMillis",
        "grpcClientProducerBackoffMultiplier", "grpcClientProducerMaxAttempts",
        "grpcMaxConcurrentCallsPerConnection",
    ]),
    (Ignored("a push consumer's messages stay invisible while it is connected, for up to 3 h"), &[
        "enableProxyAutoRenew", "invisibleTimeMillisWhenClear", "maxRenewRetryTimes",
        "renewAheadTimeMillis", "renewMaxTimeMillis", "renewSchedulePeriodMillis",
        "renewSliceTimeMillis",
    ]),
    (Limit(16 * 1024, Unit::Bytes), &["maxUserPropertySize"]),
    (Limit(128, Unit::Count), &["userPropertyMaxNum"]),
    (Limit(64, Unit::Bytes), &["maxMessageGroupSize"]),
    (Limit(12 * 3600 * 1000, Unit::Millis), &["maxInvisibleTimeMills"]),
    (Limit(3600, Unit::Seconds), &["maxTransactionRecoverySecond"]),
    (AlwaysOn("RaftMQ stores no message without a body"), &["enableMessageBodyEmptyCheck"]),
    (Unsupported("users are in the Raft log; copy them with mqadmin, and remove the key"), &[
        "authConfigPath",
    ]),
    (Ignored(INTERNAL), &[
        "channelExpiredInSeconds", "clusterName", "configName", "consumerProcessorThreadPoolNums",
        "consumerProcessorThreadPoolQueueCapacity", "contextExpiredInSeconds", "detectInterval",
        "detectTimeout", "enableBatchAck", "enableGrpcEpoll", "enablePrintJstack",
        "grpcBossLoopNum", "grpcClientManagerThreadPoolNums",
        "grpcClientManagerThreadQueueCapacity", "grpcConsumerThreadPoolNums",
        "grpcConsumerThreadQueueCapacity", "grpcProducerThreadPoolNums",
        "grpcProducerThreadQueueCapacity", "grpcProxyRelayRequestTimeoutInSeconds",
        "grpcRouteThreadPoolNums", "grpcRouteThreadQueueCapacity", "grpcShutdownTimeSeconds",
        "grpcThreadPoolNums", "grpcThreadPoolQueueCapacity", "grpcTransactionThreadPoolNums",
        "grpcTransactionThreadQueueCapacity", "grpcWorkerLoopNum", "heartbeatSyncerThreadPoolNums",
        "heartbeatSyncerThreadPoolQueueCapacity", "heartbeatSyncerTopicClusterName",
        "heartbeatSyncerTopicName", "localProxyConnectTimeoutMs", "localServeAddr",
        "lockTimeoutMsInHandleGroup", "longPollingReserveTimeInMillis", "metadataThreadPoolNums",
        "metadataThreadPoolQueueCapacity", "printJstackInMillis", "printThreadPoolStatusInMillis",
        "producerProcessorThreadPoolNums", "producerProcessorThreadPoolQueueCapacity",
        "proxyClusterName", "proxyName", "remotingDefaultThreadPoolNums",
        "remotingDefaultThreadPoolQueueCapacity", "remotingHeartbeatThreadPoolNums",
        "remotingHeartbeatThreadPoolQueueCapacity", "remotingPullMessageThreadPoolNums",
        "remotingPullThreadPoolQueueCapacity", "remotingSendMessageThreadPoolNums",
        "remotingSendThreadPoolQueueCapacity", "remotingTopicRouteThreadPoolNums",
        "remotingTopicRouteThreadPoolQueueCapacity", "remotingUpdateOffsetThreadPoolNums",
        "remotingUpdateOffsetThreadPoolQueueCapacity", "remotingWaitTimeMillsInDefaultQueue",
        "remotingWaitTimeMillsInHeartbeatQueue", "remotingWaitTimeMillsInPullQueue",
        "remotingWaitTimeMillsInSendQueue", "remotingWaitTimeMillsInTopicRouteQueue",
        "remotingWaitTimeMillsInUpdateOffsetQueue", "renewMaxThreadPoolNums", "renewThreadPoolNums",
        "renewThreadPoolQueueCapacity", "returnHandleGroupThreadPoolNums", "rocketmqMQClientNum",
        "sendLatencyEnable", "startDetectorEnable", "subscriptionGroupConfigCacheExpiredInSeconds",
        "subscriptionGroupConfigCacheExpiredSeconds", "subscriptionGroupConfigCacheMaxNum",
        "subscriptionGroupConfigCacheRefreshSeconds", "topicConfigCacheExpiredInSeconds",
        "topicConfigCacheExpiredSeconds", "topicConfigCacheMaxNum",
        "topicConfigCacheRefreshSeconds", "topicRouteServiceCacheExpiredInSeconds",
        "topicRouteServiceCacheExpiredSeconds", "topicRouteServiceCacheMaxNum",
        "topicRouteServiceCacheRefreshSeconds", "topicRouteServiceThreadPoolNums",
        "topicRouteServiceThreadPoolQueueCapacity", "transactionDataExpireMillis",
        "transactionDataExpireScanPeriodMillis", "transactionDataMaxNum",
        "transactionDataMaxWaitClearMillis", "transactionHeartbeatBatchNum",
        "transactionHeartbeatPeriodSecond", "transactionHeartbeatThreadPoolNums",
        "transactionHeartbeatThreadPoolQueueCapacity",
    ]),
];

/// The key that `written` means. As in fastjson, letter case, `_` and `-` do not matter.
pub(super) fn find(written: &str) -> Option<(&'static str, Class)> {
    let written = written.trim().replace(['_', '-'], "");
    let alias = ALIASES
        .iter()
        .find(|(old, _)| old.eq_ignore_ascii_case(&written));
    let name = alias.map_or(written.as_str(), |(_, name)| name);
    KEYS.iter().find_map(|(class, keys)| {
        let key = keys.iter().find(|key| key.eq_ignore_ascii_case(name))?;
        Some((*key, *class))
    })
}

/// Whether a key that is not known may be a misspelled or newer one that protects something.
pub(super) fn concerns_security(name: &str) -> bool {
    let lower = name.to_ascii_lowercase();
    let parts = ["auth", "acl", "tls", "white", "accesskey", "secur"];
    // Only as words of their own, unlike in `grpcBossLoopNum` and `grpcProducerThreadPoolNums`.
    let is_word = |word: &&str| name.contains(word) || lower.starts_with(&word.to_lowercase());
    mentions_secret(name)
        || parts.iter().any(|part| lower.contains(part))
        || ["Ssl", "SSL", "Cert"].iter().any(is_word)
}
