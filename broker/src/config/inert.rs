//! RocketMQ's keys that have no effect here, as `name=default`. Tools are shown these defaults, and
//! the form of a default gives its key's type.

use super::keys::{Key, Kind, Use};

/// They belong to something that a Raft group does in another way, so a changed value warns.
const NOT_APPLICABLE: &str = "
    allAckInSyncStateSet=false asyncLearner=false authConfigPath= brokerId=0 brokerIP2=
    brokerRole=ASYNC_MASTER checkCRCOnRecover=true coldCtrStrategyEnable=false
    coldDataFlowControlEnable=false coldDataScanEnable=false configManagerVersion=v1
    controllerAddr= duplicationEnable=false enableAcceleratedRecovery=false
    enableAutoInSyncReplicas=false enableCompaction=true enableControllerMode=false
    enableRemoteEscape=false enableSlaveActingMaster=false fetchControllerAddrByDnsLookup=false
    fetchNamesrvAddrByAddressServer=false filterServerNums=0 haHousekeepingInterval=20000
    haListenPort=10912 haMasterAddress= haMaxGapNotInSync=268435456 haSendHeartbeatInterval=5000
    haTransferBatchSize=32768 inSyncReplicas=1 lockInStrictMode=false messageStorePlugIn=
    minInSyncReplicas=1 offsetCheckInSlave=false readOnlyCommitLogStorePaths=
    rocksdbCQDoubleWriteEnable=false slaveTimeout=3000 storePathBrokerIdentity= storePathEpochFile=
    storeType=default syncFromLastFile=false totalReplicas=1 transientStorePoolEnable=false
    transientStorePoolSize=5 useServerSideResetOffset=true warmMapedFileEnable=false
    writeWithoutMmap=false";

/// They tune RocketMQ's Java internals.
const SILENT: &str = "
    accessMessageInMemoryHotRatio=26 accountStatsEnable=true accountStatsPrintZeroValues=true
    ackMessageThreadPoolNums=16 ackThreadPoolQueueCapacity=100000 aclCacheExpiredSecond=600
    aclCacheMaxNum=1000 aclCacheRefreshSecond=60 adminBrokerThreadPoolNums=16
    adminBrokerThreadPoolQueueCapacity=10000 allowRecallWhenBrokerNotWriteable=true
    appendAckAsync=false appendCkAsync=false asyncSendEnable=true authenticationMetadataProvider=
    authenticationProvider= authenticationStrategy= authorizationMetadataProvider=
    authorizationProvider= authorizationStrategy= autoDeleteUnusedStats=true
    autoMessageVersionOnTopicLen=true batchDispatchRequestThreadPoolNums=16
    bitMapLengthConsumeQueueExt=64 bottomMostCompressionTypeForConsumeQueueStore=zstd
    broadcastOffsetExpireMaxSecond=300 broadcastOffsetExpireSecond=120
    brokerElectionPriority=2147483647 brokerFastFailureEnable=true brokerHeartbeatInterval=1000
    brokerNotActiveTimeoutMillis=10000 cgColdReadThreshold=3145728 checkSyncStateSetPeriod=5000
    cleanOfflineBrokerInterval=30000 cleanRocksDBDirtyCQIntervalMin=60
    cleanSwapedMapInterval=300000 clientManagerThreadPoolQueueCapacity=1000000
    clientManageThreadPoolNums=32 clusterName= combineAssignOffsetCQType=default
    combineCQEnableCheckSelf=false combineCQLoadingCQTypes=default;defaultRocksDB
    combineCQMaxExtraSearchCommitLogFiles=3 combineCQPreferCQType=default commercialBaseCount=1
    commercialSizePerMsg=4096 commitCommitLogLeastPages=4 commitCommitLogThoroughInterval=200
    commitIntervalCommitLog=200 commitLogForceSwapMapInterval=43200000
    commitLogSwapMapInterval=3600000 commitLogSwapMapReserveFileNum=100
    compactionCqMappedFileSize=10485760 compactionMappedFileSize=104857600
    compactionScheduleInternal=900000 compactionThreadNum=6 compatibleWithOldNameSrv=true
    configName= consumerFallbehindThreshold=17179869184
    consumerManagerThreadPoolQueueCapacity=1000000 consumerManageThreadPoolNums=32
    consumerOffsetUpdateVersionStep=500 controllerHeartBeatTimeoutMills=10000
    correctLogicMinOffsetForceInterval=300000 correctLogicMinOffsetSleepInterval=1
    dataReadAheadEnable=true debugLockEnable=false delayOffsetUpdateVersionStep=200
    deleteConsumeQueueFilesInterval=100 destroyMapedFileIntervalForcibly=120000
    disableConsumeIfConsumerReadSlowly=false disappearTimeAfterStart=-1 diskFallRecorded=true
    dispatchCqCacheNum=4096 dispatchCqThreads=10 dispatchFromSenderThread=false
    enableAsyncReput=true enableBatchPush=false enableBroadcastOffsetStore=true
    enableBuildConsumeQueueConcurrently=false enableCalcFilterBitMap=false
    enableCleanExpiredOffset=false enableConsumeQueueExt=false enabledAppendPropCRC=false
    enableDetailStat=true enableFastChannelEventProcess=false enableLiteEventMode=true
    enableLmqStats=false enableLogConsumeQueueRepeatedlyBuildWhenRecover=false
    enableNetWorkFlowControl=false enableNotifyAfterPopOrderLockRelease=true
    enableNotifyBeforePopCalculateLag=true enablePopBatchAck=false enablePopBufferMerge=false
    enablePopLog=false enablePopMessageThreshold=false enablePopMetrics=true
    enableRegisterProducer=true enableRetryTopicV2=false enableRocksDBLog=false
    enableRunningFlagsInFlush=false enableScheduleAsyncDeliver=false
    enableScheduleMessageStats=true enableShutdownGracefully=false enableSingleTopicRegister=false
    enableSkipLongAwaitingAck=false enableSplitMetadata=true enableSplitRegistration=false
    endTransactionPoolQueueCapacity=100000 endTransactionThreadPoolNums= estimateAccumulation=true
    expectConsumerNumUseFilter=32 fastFailIfNoBufferInStorePool=false
    fetchNamesrvAddrInterval=10000 filterDataCleanTimeSpan=86400000 flushCommitLogLeastPages=4
    flushCommitLogThoroughInterval=10000 flushCommitLogTimed=true flushConsumeQueueLeastPages=2
    flushConsumeQueueThoroughInterval=60000 flushConsumerOffsetHistoryInterval=60000
    flushConsumerOffsetInterval=5000 flushDelayOffsetInterval=10000 flushIntervalConsumeQueue=1000
    flushLeastPagesWhenWarmMapedFile=4096 forceRegister=true forceVerifyPropCRC=false
    forwardTimeout=3000 globalColdReadThreshold=104857600 haFlowControlEnable=false
    haMaxTimeSlaveNotCatchup=15000 heartbeatThreadPoolNums= heartbeatThreadPoolQueueCapacity=50000
    highSpeedMode=false initPopOffsetByCheckMsgInMem=true isolateLogEnable=false
    liteEventCheckInterval=10000 liteEventFullDispatchDelayTime=10000
    liteEventFullDispatchDelayTimeForWildcardGroup=10000 litePullMessageThreadPoolNums=
    litePullThreadPoolQueueCapacity=100000 liteSubscriptionCheckInterval=120000
    loadBalancePollNameServerInterval=30000 loadBalanceProcessorThreadPoolNums=32
    loadBalanceThreadPoolQueueCapacity=100000 logicalDiskSpaceCleanForciblyThreshold=0.8
    logicQueueForceSwapMapInterval=43200000 logicQueueSwapMapInterval=3600000
    logicQueueSwapMapReserveFileNum=20 mappedFileSizeConsumeQueue=6000000
    mappedFileSizeConsumeQueueExt=50331648 mappedFileSizeTimerLog=104857600
    mappedFileSwapEnable=true maxAsyncPutMessageRequests=5000 maxBatchDeleteFilesNum=50
    maxChecksumRange=1073741824 maxConsumeQueueScan=20000 maxErrorRateOfBloomFilter=20
    maxHashSlotNum=5000000 maxHaTransferByteInSecond=104857600 maxIndexNum=20000000
    maxOffsetMapSize=104857600 maxPopPollingSize=100000 maxRecoveryCommitlogFiles=30
    maxSlaveResendLength=268435456 maxStatsIdleTimeInMinutes=-1
    maxTransferBytesOnMessageInDisk=65536 maxTransferCountOnMessageInDisk=8
    memTableFlushIntervalMs=3600000 messageIndexSafe=false metricGrpcExporterIntervalInMills=60000
    metricGrpcExporterTimeOutInMills=3000 metricLoggingExporterIntervalInMills=10000
    metricsGrpcExporterHeader= metricsGrpcExporterTarget= metricsInDelta=false
    osPageCacheBusyTimeOutMills=1000 popCkMaxBufferSize=200000 popCkOffsetMaxQueueSize=20000
    popCkStayBufferTime=10000 popCkStayBufferTimeOut=3000 popConsumerFSServiceInit=true
    popConsumerKVServiceEnable=false popConsumerKVServiceInit=false popConsumerKVServiceLog=false
    popFromRetryProbability=20 popInflightMessageThreshold=10000
    popLongPollingForceNotifyInterval=800 popPollingMapExpireTimeSeconds=600
    popPollingMapSize=100000 popPollingSize=1024 popResponseReturnActualRetryTopic=false
    popReviveMaxAttemptTimes=16 popReviveMaxReturnSizePerRead=16384 printChannelGroups=false
    printChannelGroupsMinNum=5 processReplyMessageThreadPoolNums= pullBatchMaxMessageCount=160
    pullMessageThreadPoolNums= putConsumeQueueDataByFileChannel=true
    putMessageFutureThreadPoolNums= putMessageTimeout=8000 putMsgIndexHightWater=600000
    putThreadPoolQueueCapacity=10000 queryMessageThreadPoolNums= queryThreadPoolQueueCapacity=20000
    readUnCommitted=false realTimeNotifyConsumerChange=true realTimePersistRocksDBConfig=true
    recheckReputOffsetFromCq=false recoverConcurrently=false recoverThreadPoolNums=32
    redeleteHangedFileInterval=120000 registerBrokerTimeoutMills=24000 replicasPerDiskPartition=1
    replyThreadPoolQueueCapacity=10000 retrieveMessageFromPopRetryTopicV1=true
    reviveAckWaitMs=180000 reviveInterval=1000 reviveMaxSlow=3 reviveScanTime=10000
    rocksdbCompressionType=lz4 rocksdbFlushWalFrequency=1024
    rocksdbWalFileRollingThreshold=1073741824 sampleCountThreshold=5000 sampleSteps=32
    scheduleAsyncDeliverMaxPendingLimit=2000 scheduleAsyncDeliverMaxResendNum2Blocked=3
    searchBcqByCacheEnable=true sendHeartbeatTimeoutMillis=1000 serverAsyncSemaphoreValue=64
    serverCallbackExecutorThreads=0 serverLoadBalancerEnable=true serverNettyWorkerGroupEnable=true
    serverOnewaySemaphoreValue=256 serverPooledByteBufAllocatorEnable=true serverSelectorThreads=3
    serverSocketBacklog=1024 serverWorkerThreads=8 shutdownWaitTimeSeconds=30 skipPreOnline=false
    skipWhenCKRePutReachMaxTimes=false spinLockCollisionRetreatOptimalDegree=1000
    splitMetadataSize=2000 splitRegistrationSize=800 statefulAuthenticationCacheExpiredSecond=60
    statefulAuthenticationCacheMaxNum=10000 statefulAuthorizationCacheExpiredSecond=60
    statefulAuthorizationCacheMaxNum=10000 statRocksDBCQIntervalSec=10
    subscriptionExpiredTimeout=600000 syncBrokerMemberGroupPeriod=1000
    syncBrokerMetadataPeriod=5000 syncControllerMetadataPeriod=10000 syncFlushTimeout=5000
    syncMasterFlushOffsetWhenStartup=false timerCheckMetricsWhen=05
    timerColdDataCheckIntervalMs=60000 timerCongestNumEachSlot=2147483647
    timerEnableCheckMetrics=true timerEnableDisruptor=false timerEnableRetryUntilSuccess=false
    timerFlushIntervalMs=1000 timerGetMessageThreadNum=3 timerInterceptDelayLevel=false
    timerMetricSmallThreshold=1000000 timerPrecisionMs=1000 timerProgressLogIntervalMs=10000
    timerPutMessageThreadNum=3 timerRollWindowSlot=172800 timerSkipUnknownError=false
    timerStopDequeue=false timerStopEnqueue=false timerWarmEnable=false topicQueueLockNum=32
    transactionMetricFlushInterval=10000 transactionOpBatchInterval=3000
    transactionOpMsgMaxSize=4096 transferMsgByHeap=true travelCqFileNumWhenGetMessage=1
    updateNameServerAddrPeriod=120000 useABSLock=false useEpollNativeSelector=false
    usePIDColdCtrStrategy=true userCacheExpiredSecond=600 userCacheMaxNum=1000
    userCacheRefreshSecond=60 useReentrantLockWhenPutMessage=true useStaticSubscription=false
    waitTimeMillsInAckQueue=3000 waitTimeMillsInAdminBrokerQueue=5000
    waitTimeMillsInHeartbeatQueue=31000 waitTimeMillsInLitePullQueue=5000
    waitTimeMillsInPullQueue=5000 waitTimeMillsInSendQueue=200 waitTimeMillsInTransactionQueue=3000
    wakeCommitWhenPutMessage=true wakeFlushWhenPutMessage=false";

pub(super) fn keys() -> impl Iterator<Item = Key> {
    let lists = [(NOT_APPLICABLE, Use::NotApplicable), (SILENT, Use::Silent)];
    lists.into_iter().flat_map(|(list, usage)| {
        list.split_whitespace().map(move |entry| {
            let (name, default) = entry.split_once('=').unwrap_or((entry, ""));
            let kind = match default {
                "true" | "false" => Kind::Flag,
                _ if default.parse::<i64>().is_ok() => Kind::Int,
                _ => Kind::Text,
            };
            raftmq_server::config::key(name, kind, default, usage)
        })
    })
}
