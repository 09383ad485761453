//! The keys of a nameserver's configuration.

use Kind::{Flag, Number, Text, Unused};
use raftmq_proto::units::Unit::{self, Count, Millis, Seconds};
use raftmq_server::config::Use::{Applied, Changeable, NotApplicable, Silent};
use raftmq_server::config::{Key, Table, key};

use super::Settings;

/// The type of a key's value, and the setting that takes it. [`Settings`] has the default.
pub(super) enum Kind {
    Text(fn(&mut Settings) -> &mut String),
    Flag(fn(&mut Settings) -> &mut bool),
    /// With its unit, minimum and maximum.
    Number(fn(&mut Settings) -> &mut u64, Unit, u64, u64),
    /// Only remembered and shown.
    Unused,
}

/// The key of this name or alias, in whatever letter case.
pub(super) fn find(written: &str) -> Option<&'static Key<Kind>> {
    TABLE.find(TABLE.resolve(written).0)
}

pub(super) const TABLE: Table<Kind> = Table {
    keys: KEYS,
    aliases: &[("logKeepFiles", "logFilesMax")],
};

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// All known keys, in the order in which they are shown.
#[rustfmt::skip]
pub(super) const KEYS: &[Key<Kind>] = &[
    key("rocketmqHome", Text(|s| &mut s.rocketmq_home), "", Applied),
    key("kvConfigPath", Text(|s| &mut s.kv_config_path), "", Applied),
    key("configStorePath", Text(|s| &mut s.config_store_path), "", Applied),
    key("productEnvName", Unused, "center", NotApplicable),
    key("clusterTest", Unused, "false", NotApplicable),
    key("orderMessageEnable", Flag(|s| &mut s.order_message), "", Changeable),
    key("returnOrderTopicConfigToBroker", Flag(|s| &mut s.return_order_topic_config), "", Changeable),
    key("clientRequestThreadPoolNums", Unused, "8", Silent),
    key("defaultThreadPoolNums", Unused, "16", Silent),
    key("clientRequestThreadPoolQueueCapacity", Unused, "50000", Silent),
    key("defaultThreadPoolQueueCapacity", Unused, "10000", Silent),
    key("scanNotActiveBrokerInterval", Number(|s| &mut s.scan_interval_ms, Millis, 10, DAY_MS), "", Changeable),
    // Unregistrations are applied as they come: there is no queue to bound.
    key("unRegisterBrokerQueueCapacity", Unused, "3000", Silent),
    key("supportActingMaster", Flag(|s| &mut s.support_acting_master), "", Changeable),
    key("enableAllTopicList", Flag(|s| &mut s.all_topic_list), "", Changeable),
    key("enableTopicList", Flag(|s| &mut s.topic_list), "", Changeable),
    key("notifyMinBrokerIdChanged", Unused, "false", NotApplicable),
    key("enableControllerInNamesrv", Unused, "false", NotApplicable),
    key("needWaitForService", Flag(|s| &mut s.wait_for_service), "", Changeable),
    key("waitSecondsForService", Number(|s| &mut s.wait_seconds, Seconds, 0, DAY_MS / 1000), "", Changeable),
    key("deleteTopicWithBrokerRegistration", Flag(|s| &mut s.forget_missing_topics), "", Changeable),
    key("configBlackList", Text(|s| &mut s.config_black_list), "", Applied),
    key("bindAddress", Text(|s| &mut s.bind_address), "", Applied),
    key("listenPort", Number(|s| &mut s.listen_port, Count, 0, 65_535), "", Applied),
    key("serverChannelMaxIdleTimeSeconds", Number(|s| &mut s.idle_seconds, Seconds, 1, DAY_MS / 1000), "", Applied),
    key("serverSocketBacklog", Number(|s| &mut s.backlog, Count, 1, 1_000_000), "", Applied),
    key("serverWorkerThreads", Unused, "8", Silent),
    key("serverCallbackExecutorThreads", Unused, "0", Silent),
    key("serverSelectorThreads", Unused, "3", Silent),
    key("serverOnewaySemaphoreValue", Unused, "256", Silent),
    key("serverAsyncSemaphoreValue", Unused, "64", Silent),
    key("serverSocketSndBufSize", Unused, "0", Silent),
    key("serverSocketRcvBufSize", Unused, "0", Silent),
    key("writeBufferHighWaterMark", Unused, "0", Silent),
    key("writeBufferLowWaterMark", Unused, "0", Silent),
    key("serverNettyWorkerGroupEnable", Unused, "true", Silent),
    key("serverPooledByteBufAllocatorEnable", Unused, "true", Silent),
    key("enableShutdownGracefully", Unused, "false", Silent),
    key("shutdownWaitTimeSeconds", Unused, "30", Silent),
    key("useEpollNativeSelector", Unused, "false", Silent),
    key("metricsPromExporterHost", Text(|s| &mut s.metrics_host), "", Applied),
    key("metricsPromExporterPort", Number(|s| &mut s.metrics_port, Count, 0, 65_535), "", Applied),
    key("alternateListenPort", Number(|s| &mut s.alternate_port, Count, 0, 65_535), "", Applied),
    key("namesrvAclFile", Text(|s| &mut s.acl_file), "", Applied),
    key("accessAuditOnly", Text(|s| &mut s.access_audit_only), "", Applied),
    key("trustedProxies", Text(|s| &mut s.trusted_proxies), "", Applied),
    key("logDir", Text(|s| &mut s.log_dir), "", Applied),
    key("logLevel", Text(|s| &mut s.log_level), "", Applied),
    key("logFilesMax", Number(|s| &mut s.log_files_max, Count, 1, 10_000), "", Applied),
];
