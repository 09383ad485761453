//! The example at the end of each command's help: a line that can be pasted and changed. Pure.

use crate::command::is_offline;
use crate::options::{Need, Opt};

/// Options of the examples that need more than the required options, or show more with others.
const SAID: &[(&str, &str)] = &[
    ("allocateMQ", "-t TopicTest -i 192.168.0.1,192.168.0.2"),
    ("alterSubGroup", "-c DefaultCluster -g GroupTest -r 5"),
    (
        "alterTopic",
        "-c DefaultCluster -t TopicTest -a +reserve.time=1d",
    ),
    ("clusterRT", "-c DefaultCluster -a 20 -i 10"),
    ("consumerProgress", "-g GroupTest"),
    ("consumerStatus", "-g GroupTest"),
    ("copyAcl", "-f 192.168.0.1:10911 -t 192.168.0.4:10911"),
    (
        "copyUser",
        "-f 192.168.0.1:10911 -t 192.168.0.4:10911 --passwords passwords.txt",
    ),
    ("deleteSubGroup", "-c DefaultCluster -g GroupTest -r true"),
    ("detachArchive", "-g broker-a"),
    ("diagnose", "-g GroupTest"),
    ("doctor", ""),
    ("getBrokerConfig", "-c DefaultCluster"),
    (
        "initSecurity",
        "-d security --hosts mq1,mq2,mq3 --install-dir /etc/raftmq/security",
    ),
    ("resetLink", "-c DefaultCluster -l east -s first"),
    (
        "resetOffsetByTime",
        "-g GroupTest -t TopicTest -s 2026-01-31#08:00:00:000",
    ),
    (
        "setConsumeMode",
        "-c DefaultCluster -t TopicTest -g GroupTest -m POP",
    ),
    ("resizeTopic", "-c DefaultCluster -t TopicTest -w 8"),
    ("retireBrokerGroup", "-g broker-a"),
    ("syncMetadata", "-f broker-a --dry-run"),
    ("startMonitoring", ""),
    ("top", "-g GroupTest"),
    (
        "updateBrokerConfig",
        "-c DefaultCluster -a true -k fileReservedTime -v 72",
    ),
    (
        "updateQuota",
        "-c DefaultCluster -s Topic:TopicTest --sendMessages 1000",
    ),
    (
        "updateLink",
        "-c DefaultCluster -l east -f 192.168.1.1:9876 -t TopicTest",
    ),
    (
        "updateNamesrvConfig",
        "-k scanNotActiveBrokerInterval -v 5000",
    ),
    ("updateOrderConf", "-m put -t TopicTest -v broker-a:4"),
    ("updateSubGroup", "-c DefaultCluster -g GroupTest"),
    ("updateTopic", "-c DefaultCluster -t TopicTest -r 8 -w 8"),
    ("updateTopicPerm", "-c DefaultCluster -t TopicTest -p 4"),
    ("updateUser", "-c DefaultCluster -u alice -s disable"),
];

/// The example of a command, as typed in a shell.
#[must_use]
pub fn of(command: &str, options: &[Opt]) -> String {
    let said = SAID.iter().find(|(name, _)| *name == command);
    let rest = said.map_or_else(|| required(options), |(_, rest)| (*rest).to_owned());
    let name_servers = if is_offline(command) {
        ""
    } else {
        "-n 127.0.0.1:9876 "
    };
    format!("mqadmin {command} {name_servers}{rest}")
        .trim_end()
        .to_owned()
}

/// All that has to be given, with values that look like real ones.
fn required(options: &[Opt]) -> String {
    let mut chosen = options.iter().filter(|option| option.need == Need::OneOf);
    // A cluster's name is shorter and stays true when another member leads.
    let one = chosen
        .clone()
        .find(|option| option.long == "clusterName")
        .or_else(|| chosen.next());
    let needed = options
        .iter()
        .filter(|option| option.need == Need::Required);
    let words = one.into_iter().chain(needed).map(|option| {
        let (dashes, name) = match option.short {
            "" => ("--", option.long),
            short => ("-", short),
        };
        format!("{dashes}{name} {}", sample(option.long))
    });
    words.collect::<Vec<_>>().join(" ")
}

/// A value of the kind that the option with this long name takes.
fn sample(long: &str) -> &'static str {
    match long {
        "topic" | "topicName" => "TopicTest",
        "cluster" | "clusterName" => "DefaultCluster",
        "brokerName" | "broker" => "broker-a",
        "brokerAddr" => "127.0.0.1:10911",
        "group" | "groupName" | "consumerGroup" | "srcGroup" => "GroupTest",
        "destGroup" => "GroupTest2",
        "producerGroup" => "ProducerTest",
        "parentTopic" => "ParentTest",
        "liteTopic" => "session-1",
        "clientId" => "host@1@0",
        "linkName" => "east",
        "region" => "west",
        "memberId" => "n2",
        "replacement" => "n3",
        "address" => "192.168.0.4:40911",
        "filename" => "list.json",
        "msgId" => "7F000001000078BF5DDA7B0B4A2D0000",
        "msgKey" | "index" | "queueId" | "queue" | "offset" => "0",
        "body" => "hello",
        "namespace" => "ORDER_TOPIC_CONFIG",
        "key" => "TopicTest",
        "value" => "broker-a:4",
        "username" => "alice",
        "accessKey" => "shop-service",
        "password" | "secretKey" => "-",
        "subject" => "User:alice",
        "resources" => "Topic:TopicTest,Group:GroupTest",
        "actions" => "Pub,Sub",
        "decision" => "Allow",
        "globalWhiteRemoteAddresses" => "192.168.0.9",
        _ => "VALUE",
    }
}

#[cfg(test)]
mod tests {
    use crate::command;
    use crate::options::parse;

    #[test]
    fn every_example_is_a_command_line() {
        for command in command::all() {
            let example = super::of(command.name, &command.options());
            let mut words = example.split_whitespace().map(ToOwned::to_owned);
            assert_eq!(words.next().as_deref(), Some("mqadmin"));
            assert_eq!(words.next().as_deref(), Some(command.name));
            let given = parse(&command.options(), &words.collect::<Vec<_>>());
            assert!(given.is_ok(), "{example}: {given:?}");
        }
    }
}
