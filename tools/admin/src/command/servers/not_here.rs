//! Commands of RocketMQ for parts that RaftMQ does without. Each answers in one line why, and what there is instead,
//! whatever options it is given, and fails: a script must not take it for done.

use super::{Command, Running};
use crate::options::{Need, Opt};

/// Each line is a command: its name, RocketMQ's class, its options (behind a semicolon one without a value), and the reason.
macro_rules! not_here {
    ($($name:literal $class:literal ($($short:ident $long:ident),* $(; $flag:ident $long_flag:ident)?) $reason:expr;)*) => {
        pub(crate) const COMMANDS: &[Command] = &[$(Command {
            name: $name,
            class: $class,
            description: "Not supported; prints the alternative.",
            own_options: &[
                $(Opt::value(stringify!($short), stringify!($long), Need::Optional, "ignored"),)*
                $(Opt::flag(stringify!($flag), stringify!($long_flag), "ignored"),)?
            ],
            run: |_| -> Running<'_> {
                Box::pin(async { anyhow::bail!("not supported here, because {}", $reason) })
            },
        }),*];
    };
}

const NO_CONTROLLER: &str = "members elect their leader themselves, without a controller: memberStatus shows the leader, \
     getBrokerConfig and updateBrokerConfig are for settings";
const NO_CONTAINER: &str = "there is no container: mqbroker -c ONE.conf -c OTHER.conf runs members of several groups in \
                            one process";
const NO_MAPPING: &str = "queues are not mapped to brokers: a queue stays with its broker group, whichever member leads, and \
                          updateTopic sets how many there are";
const NO_COLD_READS: &str = "reads of old messages are not throttled: alterSubGroup -s false stops a group that reads \
     too many";
const NO_ROCKSDB_CONFIG: &str =
    "topics and groups are part of the replicated state: exportMetadata writes them as JSON";

not_here! {
    "resetMasterFlushOffset" "ResetMasterFlushOffsetSubCommand" (b brokerAddr, o offset) "a quorum decides what is kept: memberStatus shows what each member has flushed";
    "haStatus" "HAStatusSubCommand" (c clusterName, b brokerAddr, i interval) "members replicate by Raft: memberStatus shows their progress";
    "getSyncStateSet" "GetSyncStateSetSubCommand" (a controllerAddress, c clusterName, b brokerName, i interval) "members replicate by Raft: memberStatus shows their progress";
    "getBrokerEpoch" "GetBrokerEpochSubCommand" (c clusterName, b brokerName, i interval) "epochs are Raft terms: memberStatus shows them";
    "getControllerMetaData" "GetControllerMetaDataSubCommand" (a controllerAddress) NO_CONTROLLER;
    "getControllerConfig" "GetControllerConfigSubCommand" (a controllerAddress) NO_CONTROLLER;
    "updateControllerConfig" "UpdateControllerConfigSubCommand" (a controllerAddress, k key, v value) NO_CONTROLLER;
    "electMaster" "ReElectMasterSubCommand" (a controllerAddress, b brokerId, bn brokerName, c clusterName) "members elect their leader themselves: transferLeader moves the leadership";
    "cleanBrokerMetadata" "CleanControllerBrokerMetaSubCommand" (a controllerAddress, b brokerControllerIdsToClean, bn brokerName, c clusterName; l cleanLivingBroker) "each broker group stores its own membership: removeMember removes one";
    "addBroker" "AddBrokerSubCommand" (c brokerContainerAddr, b brokerConfigPath) NO_CONTAINER;
    "removeBroker" "RemoveBrokerSubCommand" (c brokerContainerAddr, b brokerIdentity) NO_CONTAINER;
    "updateStaticTopic" "UpdateStaticTopicSubCommand" (b brokers, c clusters, t topic, qn totalQueueNum, mf mapFile, fr forceReplace) NO_MAPPING;
    "remappingStaticTopic" "RemappingStaticTopicSubCommand" (b brokers, c clusters, t topic, mf mapFile, fr forceReplace) NO_MAPPING;
    "dumpCompactionLog" "DumpCompactionLogCommand" (f file) "topics are not compacted: storetool dump shows what a segment of the commit log holds";
    "checkRocksdbCqWriteProgress" "CheckRocksdbCqWriteProgressCommand" (c cluster, t topic, cf checkFrom) "there is one copy of the consume queues, and none in files to compare it with: queryCq shows it";
    "exportMetadataInRocksDB" "ExportMetadataInRocksDBCommand" (p path, t configType, j jsonEnable) NO_ROCKSDB_CONFIG;
    "rocksDBConfigToJson" "RocksDBConfigToJsonCommand" (t configType, p configPath, e exportFile, j jsonEnable, c cluster, b brokerAddr) NO_ROCKSDB_CONFIG;
    "exportPopRecord" "ExportPopRecordCommand" (c clusterName, b brokerAddr, d dryRun) "no records of POP are kept apart from the replicated state: consumerProgress shows each \
         consumer group's progress";
    "getColdDataFlowCtrInfo" "GetColdDataFlowCtrInfoSubCommand" (b brokerAddr, c clusterName) NO_COLD_READS;
    "updateColdDataFlowCtrGroupConfig" "UpdateColdDataFlowCtrGroupConfigSubCommand" (b brokerAddr, c clusterName, g consumerGroup, v threshold) NO_COLD_READS;
    "removeColdDataFlowCtrGroupConfig" "RemoveColdDataFlowCtrGroupConfigSubCommand" (b brokerAddr, c clusterName, g consumerGroup) NO_COLD_READS;
    "setCommitLogReadAheadMode" "CommitLogSetReadAheadSubCommand" (b brokerAddr, c clusterName, m commitLogReadAheadMode) "the kernel decides how far to read ahead: blockdev --setra sets it for a disk";
    "switchTimerEngine" "SwitchTimerEngineSubCommand" (b brokerAddr, c clusterName, e engineType) "delayed messages wait in the replicated state, and there is no other engine to switch to";
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    /// A command that is written later must not be hidden by the line that says it is missing.
    #[test]
    fn no_command_is_there_twice() {
        let mut names = BTreeSet::new();
        for command in crate::command::all() {
            assert!(
                names.insert(command.name.to_lowercase()),
                "{}",
                command.name
            );
        }
    }
}
