//! Every key a broker configuration file may hold: its type, its default and what is done with it.

use std::sync::LazyLock;

use Kind::{Flag, Folder, In, Int, Text};
use Use::{Applied, Changeable, Later, Silent};
use raftmq_proto::units::Unit::{self, Bytes, Hours, Millis, Seconds};
pub use raftmq_server::config::Use;
use raftmq_server::config::{Table, key};

/// How a value is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A whole number.
    Int,
    /// A size or a duration. Its effective value has no suffix.
    In(Unit),
    /// `true` or `false`; as in Java everything that is not `true` (any case) is false, except in strict keys.
    Flag,
    /// The path of a folder of the store.
    Folder,
    /// Anything.
    Text,
}

impl Kind {
    /// `None` unless the value is a number.
    pub(super) fn unit(self) -> Option<Unit> {
        match self {
            Int => Some(Unit::Count),
            In(unit) => Some(unit),
            Flag | Folder | Text => None,
        }
    }
}

/// One row of the table.
pub type Key = raftmq_server::config::Key<Kind>;

/// All known keys.
pub static KEYS: LazyLock<Vec<Key>> =
    LazyLock::new(|| ROWS.iter().copied().chain(super::inert::keys()).collect());

pub(super) fn table() -> Table<Kind> {
    Table {
        keys: &KEYS,
        aliases: ALIASES,
    }
}

/// Old or mistyped spellings, and the name they stand for.
pub const ALIASES: &[(&str, &str)] = &[
    ("mapedFileSizeCommitLog", "mappedFileSizeCommitLog"),
    ("mapedFileSizeConsumeQueue", "mappedFileSizeConsumeQueue"),
    ("enableDLedgerCommitLog", "enableDLegerCommitLog"),
    ("dLedgerGroup", "dLegerGroup"),
    ("dLedgerPeers", "dLegerPeers"),
    ("dLedgerSelfId", "dLegerSelfId"),
    ("preferredLeaderIds", "preferredLeaderId"),
    ("isEnableBatchPush", "enableBatchPush"),
    ("haSlaveFallbehindMax", "haMaxGapNotInSync"),
    ("brokerIP", "brokerIP1"),
    ("logFilesMax", "logKeepFiles"),
    ("tlsTestModeEnable", "tls.test.mode.enable"),
    ("tlsCertPath", "tls.server.certPath"),
    ("tlsKeyPath", "tls.server.keyPath"),
    ("tlsKeyPassword", "tls.server.keyPassword"),
];

/// Keys of past releases that have no effect any more, accepted without a warning.
pub const REMOVED: &[&str] = &[
    "commercialEnable",
    "commercialBigCount",
    "commercialTimerCount",
    "commercialTransCount",
    "maxDelayTime",
];

/// The row of `name`, if it is a known key.
pub fn find(name: &str) -> Option<&'static Key> {
    table().find(name)
}

/// The name of the key that is meant, and whether it was found only by ignoring letter case.
pub fn resolve(written: &str) -> (&str, bool) {
    table().resolve(written)
}

/// The keys that take effect, and those whose type their default does not show.
#[rustfmt::skip]
const ROWS: &[Key] = &[
    key("brokerName", Text, "", Applied),
    key("brokerClusterName", Text, "DefaultCluster", Applied),
    key("brokerConfigPath", Text, "", Applied).own(),
    key("proxyConfigPath", Text, "", Applied).own(),
    key("rocketmqHome", Text, "", Applied).own(),
    key("namesrvAddr", Text, "", Applied).own(),
    key("listenPort", Int, "10911", Applied).own(),
    key("brokerIP1", Text, "", Changeable).own(),
    key("advertisedPort", Int, "", Changeable).own(),
    key("brokerPermission", Int, "6", Changeable),
    key("defaultTopicQueueNums", Int, "8", Changeable),
    key("autoCreateTopicEnable", Flag, "true", Changeable),
    key("clusterTopicEnable", Flag, "true", Applied),
    key("brokerTopicEnable", Flag, "true", Applied),
    key("autoCreateSubscriptionGroup", Flag, "true", Applied),
    key("msgTraceTopicName", Text, "RMQ_SYS_TRACE_TOPIC", Applied),
    key("traceTopicEnable", Flag, "false", Changeable),
    key("sendMessageThreadPoolNums", Int, "", Silent),
    key("rejectTransactionMessage", Flag, "false", Changeable),
    key("sendThreadPoolQueueCapacity", Int, "10000", Applied),
    key("pullThreadPoolQueueCapacity", Int, "100000", Applied),
    key("longPollingEnable", Flag, "true", Changeable),
    key("shortPollingTimeMills", In(Millis), "1000", Changeable),
    key("notifyConsumerIdsChangedEnable", Flag, "true", Applied),
    key("regionId", Text, "DefaultRegion", Changeable),
    key("slaveReadEnable", Flag, "false", Changeable),
    key("startAcceptSendRequestTimeStamp", Int, "0", Changeable),
    key("traceOn", Flag, "true", Changeable),
    key("rejectPullConsumerEnable", Flag, "false", Applied),
    key("filterSupportRetry", Flag, "false", Changeable),
    key("enablePropertyFilter", Flag, "false", Applied),
    key("compressedRegister", Flag, "false", Applied),
    key("registerNameServerPeriod", In(Millis), "30000", Applied),
    key("reviveQueueNum", Int, "8", Applied),
    key("litePullMessageEnable", Flag, "true", Applied),
    key("defaultMessageRequestMode", Text, "PULL", Applied),
    key("defaultPopShareQueueNum", Int, "-1", Applied),
    key("priorityOrderAsc", Flag, "true", Changeable),
    key("popFromRetryProbabilityForPriority", Int, "0", Changeable),
    key("useSeparateRetryQueue", Flag, "false", Changeable),
    key("transactionTimeOut", In(Millis), "6000", Changeable),
    key("transactionCheckMax", Int, "15", Changeable).strict(),
    key("transactionCheckInterval", In(Millis), "30000", Changeable),
    key("aclEnable", Flag, "false", Applied).strict(),
    key("accessAuditOnly", Flag, "false", Applied).strict(),
    key("accessRulesMaxAgeMillis", In(Millis), "1000", Applied),
    key("storeReplyMessageEnable", Flag, "true", Applied),
    key("validateSystemTopicWhenUpdateTopic", Flag, "true", Changeable),
    key("metricsExporterType", Text, "PROM", Applied).own(),
    key("metricsPromExporterPort", Int, "5557", Applied).own(),
    key("metricsPromExporterHost", Text, "127.0.0.1", Applied).own(),
    key("metricsOtelCardinalityLimit", Int, "50000", Applied).own(),
    key("metricsUnitSuffix", Flag, "true", Applied),
    key("metricsLabel", Text, "", Applied).own(),
    key("enableRemotingMetrics", Flag, "true", Applied).own(),
    key("enableMessageStoreMetrics", Flag, "true", Applied).own(),
    key("enableConnectionMetrics", Flag, "true", Applied).own(),
    key("enableTransactionMetrics", Flag, "true", Applied).own(),
    key("enableStatsMetrics", Flag, "true", Applied).own(),
    key("enableRequestMetrics", Flag, "true", Applied).own(),
    key("enableLagAndDlqMetrics", Flag, "true", Applied).own(),
    key("channelExpiredTimeout", In(Millis), "120000", Applied),
    key("consumerProblemAfter", In(Millis), "600000", Applied),
    key("enableMixedMessageType", Flag, "false", Changeable),
    key("configBlackList", Text, "configBlackList;brokerConfigPath", Applied),
    key("clearRetryTopicWhenDeleteTopic", Flag, "true", Later),
    key("recallMessageEnable", Flag, "false", Applied),
    key("enableCreateSysGroup", Flag, "true", Applied),
    key("fetchNameSrvAddrByDnsLookup", Flag, "false", Applied).own(),
    key("storePathRootDir", Folder, "", Applied).own(),
    key("storePathCommitLog", Folder, "", Applied).own(),
    key("storePathDLedgerCommitLog", Folder, "", Applied).own(),
    key("mappedFileSizeCommitLog", In(Bytes), "1073741824", Applied),
    key("timerMaxDelaySec", In(Seconds), "259200", Applied),
    key("timerWheelEnable", Flag, "true", Applied),
    key("flushIntervalCommitLog", In(Millis), "500", Applied),
    key("diskSpaceWarningLevelRatio", Int, "90", Changeable),
    key("diskSpaceCleanForciblyRatio", Int, "85", Changeable),
    key("cleanResourceInterval", In(Millis), "10000", Changeable),
    key("deleteCommitLogFilesInterval", In(Millis), "100", Changeable),
    key("deleteWhen", Text, "04", Changeable),
    key("diskMaxUsedSpaceRatio", Int, "75", Changeable),
    key("fileReservedTime", In(Hours), "72", Changeable).strict(),
    key("deleteFileBatchMax", Int, "10", Changeable),
    key("maxMessageSize", In(Bytes), "4194304", Changeable),
    key("maxFilterMessageSize", In(Bytes), "16000", Changeable),
    key("maxTransferBytesOnMessageInMemory", In(Bytes), "262144", Changeable),
    key("maxTransferCountOnMessageInMemory", Int, "32", Changeable),
    key("accessMessageInMemoryMaxRatio", Int, "40", Applied),
    key("messageIndexEnable", Flag, "true", Applied),
    key("flushDiskType", Text, "SYNC_FLUSH", Applied),
    key("messageDelayLevel", Text, "1s 5s 10s 30s 1m 2m 3m 4m 5m 6m 7m 8m 9m 10m 20m 30m 1h 2h", Applied),
    key("cleanFileForciblyEnable", Flag, "true", Changeable),
    key("defaultQueryMaxNum", Int, "32", Changeable),
    key("enableDLegerCommitLog", Flag, "false", Applied).strict(),
    key("dLegerGroup", Text, "", Applied),
    // A conf has only the members that formed the group. The log has those of today.
    key("dLegerPeers", Text, "", Applied).own(),
    key("dLegerSelfId", Text, "", Applied).own(),
    key("preferredLeaderId", Text, "", Applied),
    key("maxTopicLength", Int, "127", Later),
    key("enableLmq", Flag, "false", Applied),
    key("enableMultiDispatch", Flag, "false", Applied),
    key("mapperFileSizeBatchConsumeQueue", Text, "13800000", Silent),
    key("maxMsgsNumBatch", Int, "64", Changeable),
    key("enableLmqQuota", Flag, "false", Applied),
    key("maxLmqConsumeQueueNum", Int, "20000", Applied),
    key("maxLiteSubscriptionCount", Int, "1000000", Applied),
    key("minLiteTTl", In(Millis), "900000", Changeable).strict(),
    key("liteTtlCheckInterval", In(Millis), "120000", Applied),
    key("liteSubscriptionCheckTimeoutMills", In(Millis), "180000", Applied),
    key("liteActiveMax", Int, "200000", Applied),
    key("bindAddress", Text, "0.0.0.0", Applied).own(),
    key("leaderEndpoint", Text, "", Applied),
    key("leaderEndpointBindAddress", Text, "", Applied).own(),
    key("alternateAddress", Text, "", Applied).own(),
    key("alternateLeaderEndpoint", Text, "", Applied),
    key("kubernetesPods", Text, "", Applied),
    key("grpcServerPort", Int, "8081", Applied).own(),
    key("leaderEndpointGrpcPort", Int, "0", Applied),
    key("minInvisibleTimeMillsForRecv", In(Millis), "10000", Applied),
    key("defaultInvisibleTimeMills", In(Millis), "60000", Applied),
    key("enableTopicMessageTypeCheck", Flag, "true", Applied),
    key("grpcTlsCertPath", Text, "", Applied).own(),
    key("grpcTlsKeyPath", Text, "", Applied).own(),
    key("grpcTlsKeyPassword", Text, "", Applied).own(),
    key("grpcTlsClientAuth", Text, "none", Applied),
    key("serverChannelMaxIdleTimeSeconds", In(Seconds), "120", Applied),
    key("serverSocketSndBufSize", Text, "0", Silent),
    key("serverSocketRcvBufSize", Text, "0", Silent),
    key("writeBufferHighWaterMark", Text, "0", Silent),
    key("writeBufferLowWaterMark", Text, "0", Silent),
    key("authenticationEnabled", Flag, "false", Applied).strict(),
    key("authenticationWhitelist", Text, "", Applied),
    key("initAuthenticationUser", Text, "", Applied).own(),
    key("innerClientAuthenticationCredentials", Text, "", Applied),
    key("authorizationEnabled", Flag, "false", Applied).strict(),
    key("authorizationWhitelist", Text, "", Applied),
    key("migrateAuthFromV1Enabled", Flag, "false", Applied).strict(),
    key("raftHeartbeatIntervalMs", In(Millis), "60", Applied),
    key("raftElectionTimeoutMinMs", In(Millis), "200", Applied),
    key("raftElectionTimeoutMaxMs", In(Millis), "350", Applied),
    key("raftQueueCountMax", Int, "10000", Applied),
    key("raftQueueBytesMax", In(Bytes), "67108864", Applied),
    key("raftPaddingMaxPercent", Int, "0", Applied),
    key("raftForwardMax", Int, "4096", Applied),
    key("longPollsMax", Int, "250000", Applied),
    key("raftVoteDespiteLoss", Flag, "false", Applied).strict().own(),
    // A limit that is set on one member holds for the whole group.
    key("raftFeatureLevelMax", Int, "0", Applied).own(),
    key("copyMetadataFrom", Text, "", Applied),
    key("adoptBroker", Flag, "false", Applied),
    key("copyMetadataSkip", Text, "", Applied),
    key("newQueueWaitSeconds", In(Seconds), "65", Changeable),
    key("raftJoin", Flag, "false", Applied).strict().own(),
    key("raftTlsMode", Text, "disabled", Applied),
    key("raftTlsCertPath", Text, "", Applied).own(),
    key("raftTlsKeyPath", Text, "", Applied).own(),
    key("raftTlsTrustCertPath", Text, "", Applied).own(),
    key("trustedProxies", Text, "", Applied),
    key("tls.enable", Text, "", Applied),
    key("tls.config.file", Text, "", Applied).own(),
    key("tls.test.mode.enable", Text, "", Applied),
    key("tls.protocols", Text, "", Applied),
    key("tls.ciphers", Text, "", Applied),
    key("tls.server.mode", Text, "", Applied),
    key("tls.server.certPath", Text, "", Applied).own(),
    key("tls.server.keyPath", Text, "", Applied).own(),
    key("tls.server.keyPassword", Text, "", Applied).own(),
    key("tls.server.trustCertPath", Text, "", Applied).own(),
    key("tls.server.need.client.auth", Text, "", Applied),
    key("tls.server.authClient", Text, "", Applied),
    key("tls.client.certPath", Text, "", Applied).own(),
    key("tls.client.keyPath", Text, "", Applied).own(),
    key("tls.client.keyPassword", Text, "", Applied).own(),
    key("tls.client.trustCertPath", Text, "", Applied).own(),
    key("tls.client.authServer", Text, "", Applied),
    key("tls.client.verifyHost", Text, "", Applied),
    key("dedupMemoryMax", In(Bytes), "134217728", Changeable),
    // Members may reach one bucket in different ways. Its marker object identifies it.
    key("archiveUrl", Text, "", Applied).own(),
    key("archiveEndpoint", Text, "", Applied).own(),
    key("archiveRegion", Text, "", Applied).own(),
    key("archiveAddressing", Text, "auto", Applied).own(),
    key("archiveTrustCertPath", Text, "", Applied).own(),
    key("archiveAuth", Text, "keys", Applied).own(),
    key("archiveAccessKey", Text, "", Applied).own(),
    key("archiveSecretKey", Text, "", Applied).own(),
    key("archiveSecurityToken", Text, "", Applied).own(),
    key("archiveKeyPath", Text, "", Applied).own(),
    key("archiveCacheBytes", In(Bytes), "268435456", Applied).own(),
    key("archiveRateMax", In(Bytes), "0", Changeable),
    key("archiveDropWhenFull", Flag, "false", Changeable),
    key("archiveDeleteDelaySeconds", In(Seconds), "3600", Changeable).strict(),
    key("tieredStoreFileReservedTime", Text, "", Changeable),
    key("backupWindowHours", Text, "0", Changeable),
    key("storeScrubRate", In(Bytes), "20971520", Applied),
    key("seedRateMax", In(Bytes), "104857600", Applied),
    key("standbyLagMax", In(Millis), "0", Applied),
    key("flushStallMax", In(Millis), "5000", Applied),
    key("shutdownForwardMs", In(Millis), "31000", Applied),
    key("lostPullRemedy", Text, "both", Applied),
    key("logDir", Text, "", Applied).own(),
    key("logKeepFiles", Int, "10", Applied).own(),
    key("logLevel", Text, "info", Applied).own(),
];
