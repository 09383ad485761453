//! Commands in a cluster of which a part is down: what can be done is done, and the rest is told.

#![allow(
    clippy::unwrap_used,
    reason = "a test says what is wrong by failing here"
)]

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, OnceLock};

use raftmq_admin::{command, options};
use raftmq_client::Admin;
use raftmq_proto::absent;
use raftmq_proto::body::{
    BrokerData, ClusterInfo, GroupList, GroupMembers, KvTable, TopicConfig,
    TopicConfigSerializeWrapper, TopicList, TopicRouteData, to_json,
};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{GetRouteInfoRequestHeader, Header};
use raftmq_remoting::{Handler, Responder, Server, ServerOptions};

/// Nobody listens here. By its text this address comes before all others.
const DEAD: &str = "127.0.0.1:1";

/// Nameserver and leader of a broker group at one address. The group's other member is dead, and a second group has no leader.
#[derive(Default)]
struct HalfCluster {
    address: OnceLock<String>,
    /// Leader of a third group, which is the only one that has topics.
    other: OnceLock<String>,
    /// Codes of the requests that change something.
    changes: Mutex<Vec<i32>>,
    /// Whether the next response shows the first group without its leader.
    electing: Mutex<bool>,
    /// Whether the nameserver remembers a group of the cluster `Whole` that has no member.
    has_absent: Mutex<bool>,
    /// Requests with these codes are rejected with these remarks.
    rejected: Mutex<BTreeMap<i32, &'static str>>,
}

impl HalfCluster {
    fn group(&self, name: &str) -> BrokerData {
        let dead = (1, DEAD.to_owned());
        let leader = (0, self.address.get().unwrap().clone());
        let other = self.other.get().map(|other| (0, other.clone()));
        BrokerData {
            broker_addrs: match name {
                "led" if std::mem::take(&mut *self.electing.lock().unwrap()) => [dead].into(),
                "led" => [leader, dead].into(),
                "other" => other.into_iter().collect(),
                // Its leader has just died.
                "failing over" => [(0, DEAD.to_owned()), (1, leader.1)].into(),
                _ => [dead].into(),
            },
            broker_name: name.to_owned(),
            ..BrokerData::default()
        }
    }

    fn answer(&self, request: &RemotingCommand) -> RemotingCommand {
        if let Some(remark) = self.rejected.lock().unwrap().get(&request.code) {
            return RemotingCommand::failure(response::NO_PERMISSION, *remark);
        }
        let groups = ["led", "without", "other", "failing over"]
            .map(|name| (name.to_owned(), self.group(name)));
        let body = match request.code {
            request::GET_BROKER_CLUSTER_INFO => to_json(&ClusterInfo {
                broker_addr_table: groups.into(),
                cluster_addr_table: [
                    ("Whole".to_owned(), ["led".to_owned()].into()),
                    (
                        "Two".to_owned(),
                        ["led".to_owned(), "other".to_owned()].into(),
                    ),
                    (
                        "Half".to_owned(),
                        ["led".to_owned(), "without".to_owned()].into(),
                    ),
                ]
                .into(),
            }),
            request::GET_ALL_TOPIC_LIST_FROM_NAMESERVER => to_json(&TopicList {
                topic_list: ["%RETRY%g", "%RETRY%idle", "T"].map(str::to_owned).into(),
                ..TopicList::default()
            }),
            request::GET_ROUTEINFO_BY_TOPIC => {
                let header = GetRouteInfoRequestHeader::decode(&request.ext_fields).unwrap();
                let names = match header.topic.as_str() {
                    "%RETRY%g" => &["without"][..],
                    "Spread" => &["led", "other"],
                    _ => &["led"],
                };
                to_json(&TopicRouteData {
                    broker_datas: names.iter().map(|name| self.group(name)).collect(),
                    ..TopicRouteData::default()
                })
            }
            request::GET_CONSUME_STATS => b"{\"consumeTps\":0.0,\"offsetTable\":{}}".to_vec(),
            request::QUERY_TOPIC_CONSUME_BY_WHO => to_json(&GroupList {
                group_list: ["g", "idle"].map(str::to_owned).into(),
            }),
            request::VIEW_BROKER_STATS_DATA => {
                return RemotingCommand::failure(response::SYSTEM_ERROR, "nothing counted");
            }
            request::GET_CONSUMER_CONNECTION_LIST => {
                let text = "the consumer group not online";
                return RemotingCommand::failure(response::CONSUMER_NOT_ONLINE, text);
            }
            request::RAFT_MEMBER_STATUS => to_json(&GroupMembers::default()),
            request::GET_TOPIC_CONFIG if self.other.get().is_some() => {
                return RemotingCommand::failure(response::TOPIC_NOT_EXIST, "no such topic");
            }
            request::GET_TOPIC_CONFIG => to_json(&TopicConfig::new("T", 8, 6)),
            request::GET_BROKER_CONFIG => b"brokerName=led\n".to_vec(),
            request::GET_ALL_TOPIC_CONFIG => to_json(&TopicConfigSerializeWrapper::default()),
            request::GET_SYSTEM_TOPIC_LIST_FROM_BROKER => to_json(&TopicList::default()),
            request::RAFT_CHECK_ACCESS | request::GET_NAMESRV_CONFIG => Vec::new(),
            request::UPDATE_BROKER_CONFIG
            | request::DELETE_SUBSCRIPTIONGROUP
            | request::UPDATE_AND_CREATE_TOPIC
            | request::DELETE_TOPIC_IN_BROKER
            | request::DELETE_TOPIC_IN_NAMESRV
            | request::CLEAN_EXPIRED_CONSUMEQUEUE => {
                self.changes.lock().unwrap().push(request.code);
                Vec::new()
            }
            other => panic!("unexpected request {other}"),
        };
        let mut response = RemotingCommand::success().with_body(body);
        if request.ext_fields.get("topic") == Some("%DLQ%failing") {
            response = response.with_field(raftmq_proto::retention::PURGED_FIELD, "37");
        }
        match *self.has_absent.lock().unwrap() {
            true => response.with_field(absent::FIELD, r#"{"gone":{"cluster":"Whole"}}"#),
            false => response,
        }
    }
}

impl Handler for HalfCluster {
    fn handle(&self, request: RemotingCommand, responder: Responder) {
        responder.reply(self.answer(&request));
    }
}

struct Tools {
    _server: Server,
    cluster: Arc<HalfCluster>,
    admin: Admin,
}

fn tools() -> Tools {
    let cluster = Arc::new(HalfCluster::default());
    let bind = (Ipv4Addr::LOCALHOST, 0).into();
    let server = Server::bind(ServerOptions::new(bind), Arc::clone(&cluster) as _).unwrap();
    let address = server.local_addr().to_string();
    cluster.address.set(address.clone()).unwrap();
    Tools {
        _server: server,
        cluster,
        admin: Admin::start(&address).unwrap(),
    }
}

impl Tools {
    /// What the command prints, and the error that it ends with.
    async fn run(&self, line: &str) -> (String, Option<String>) {
        // `_` stands for a space, except in a path: a temporary directory's name may have one.
        let words = line
            .split_whitespace()
            .map(|word| match word.contains('/') {
                true => word.to_owned(),
                false => word.replace('_', " "),
            });
        let words: Vec<String> = words.collect();
        let command = command::find(&words[0]).unwrap();
        let given = options::parse(&command.options(), &words[1..]).unwrap();
        let mut out = Vec::new();
        let outcome = command.run(&given, &self.admin, &mut out).await;
        let error = outcome.err().map(|error| command::one_line(&error));
        (String::from_utf8(out).unwrap(), error)
    }

    fn reject(&self, code: i32, remark: &'static str) {
        self.cluster.rejected.lock().unwrap().insert(code, remark);
    }

    fn changes(&self) -> Vec<i32> {
        std::mem::take(&mut *self.cluster.changes.lock().unwrap())
    }
}

#[tokio::test]
async fn a_dead_member_does_not_keep_a_setting_from_the_others() {
    let tools = tools();
    let leader = tools.cluster.address.get().unwrap();
    let change = "updateBrokerConfig -c Whole -k fileReservedTime -v 72";
    let (said, error) = tools.run(change).await;
    assert_eq!(tools.changes(), [request::UPDATE_BROKER_CONFIG]);
    assert_eq!(said, format!("update broker config success, {leader}\n"));
    assert!(error.unwrap().contains(DEAD));
    let (said, error) = tools.run(&format!("{change} --json")).await;
    let said: serde_json::Value = serde_json::from_str(&said).unwrap();
    assert_eq!(said["brokers"], serde_json::json!([leader]));
    assert!(error.unwrap().contains(DEAD));
}

#[tokio::test]
async fn a_dead_member_does_not_keep_the_others_from_cleaning() {
    let tools = tools();
    let (said, error) = tools.run("cleanExpiredCQ -c Whole").await;
    assert_eq!(tools.changes(), [request::CLEAN_EXPIRED_CONSUMEQUEUE]);
    assert_eq!(said, "");
    assert!(error.unwrap().contains(DEAD));
}

#[tokio::test]
async fn a_group_without_a_leader_is_not_left_out_silently() {
    let tools = tools();
    let folder = tempfile::tempdir().unwrap();
    let export = format!("exportMetadata -c Half -t -f {}", folder.path().display());
    for (line, changes) in [
        (
            "updateTopic -c Half -t T",
            &[request::UPDATE_AND_CREATE_TOPIC][..],
        ),
        (
            "deleteTopic -c Half -t T",
            &[
                request::DELETE_TOPIC_IN_BROKER,
                request::DELETE_TOPIC_IN_NAMESRV,
            ],
        ),
        (&export, &[]),
    ] {
        let (_, error) = tools.run(line).await;
        assert_eq!(tools.changes(), changes, "{line}");
        let error = error.unwrap_or_default();
        assert!(error.contains("without has no leader"), "{line}: {error}");
        let (_, error) = tools.run(&line.replace("Half", "Whole")).await;
        assert_eq!(error, None, "{line}");
        tools.changes();
    }
}

#[tokio::test]
async fn an_unknown_lag_is_not_taken_for_none() {
    let tools = tools();
    let (said, error) = tools.run("consumerProgress").await;
    assert_eq!(said.lines().count(), 3, "{said}");
    let error = error.unwrap();
    assert!(
        error.contains("group g") && !error.contains("idle"),
        "{error}"
    );
    let (said, _) = tools.run("consumerProgress --json").await;
    let said: serde_json::Value = serde_json::from_str(&said).unwrap();
    assert_eq!(said[0]["group"], "g");
    assert!(said[0]["diffTotal"].is_null(), "{said}");
    assert_eq!(said[1]["diffTotal"], 0, "{said}");

    let (said, error) = tools.run("statsAll --json").await;
    let said: serde_json::Value = serde_json::from_str(&said).unwrap();
    assert!(said[0]["accumulation"].is_null(), "{said}");
    assert_eq!(said[1]["accumulation"], 0, "{said}");
    assert!(error.unwrap().contains("group g"));
}

#[tokio::test]
async fn a_dead_member_does_not_hide_the_settings_of_the_others() {
    let tools = tools();
    let (said, error) = tools.run("getBrokerConfig -c Whole --json").await;
    let said: serde_json::Value = serde_json::from_str(&said).unwrap();
    assert_eq!(
        said[tools.cluster.address.get().unwrap()]["brokerName"],
        "led"
    );
    assert!(error.unwrap().contains(DEAD));
}

#[tokio::test]
async fn a_topic_s_permission_changes_where_the_topic_is() {
    let (tools, other) = (tools(), tools());
    let address = other.cluster.address.get().unwrap();
    tools.cluster.other.set(address.clone()).unwrap();
    let (said, error) = tools.run("updateTopicPerm -c Two -t T -p 4").await;
    assert_eq!(error, None);
    let expected = format!("update topic perm from 6 to 4 in {address} success.\n");
    assert_eq!(said, expected);
    assert!(tools.changes().is_empty());
    assert_eq!(other.changes(), [request::UPDATE_AND_CREATE_TOPIC]);
    let (_, error) = tools.run("updateTopicPerm -c Whole -t T -p 4").await;
    assert!(error.unwrap().contains("no such topic"));
}

#[tokio::test]
async fn any_living_member_tells_how_its_group_is() {
    let (said, error) = tools().run("memberStatus -g failing_over").await;
    assert_eq!(error, None);
    assert!(said.starts_with("#Id"), "{said}");
}

#[tokio::test]
async fn a_round_of_sends_that_fail_is_a_failure() {
    let (said, error) = tools().run("clusterRT -c Whole -a 1 -i 0").await;
    assert!(said.lines().nth(1).unwrap().starts_with("Whole "), "{said}");
    assert!(error.unwrap().contains("1 send failed"));
}

/// `mqadmin updateTopic … | grep -q success` ends at the first match.
#[tokio::test(flavor = "multi_thread")]
async fn a_reader_that_has_seen_enough_does_not_keep_others_from_the_change() {
    let (tools, other) = (tools(), tools());
    let address = other.cluster.address.get().unwrap();
    tools.cluster.other.set(address.clone()).unwrap();
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_mqadmin"));
    command.args(["updateTopic", "-c", "Two", "-t", "T", "-n"]);
    command.arg(tools.cluster.address.get().unwrap());
    let ended = tokio::task::spawn_blocking(move || command.stdout(writer).status());
    assert!(ended.await.unwrap().unwrap().success());
    for tools in [tools, other] {
        assert_eq!(tools.changes(), [request::UPDATE_AND_CREATE_TOPIC]);
    }
}

#[tokio::test]
async fn a_command_waits_out_an_election() {
    let tools = tools();
    *tools.cluster.electing.lock().unwrap() = true;
    let (_, error) = tools.run("deleteTopic -c Whole -t T").await;
    assert_eq!(error, None);
    let changes = tools.cluster.changes.lock().unwrap();
    assert!(changes.contains(&request::DELETE_TOPIC_IN_BROKER));
}

/// The cluster `Two`: the nameserver with one broker group, and the other group.
fn two_groups() -> (Tools, Tools) {
    let (tools, other) = (tools(), tools());
    let address = other.cluster.address.get().unwrap();
    tools.cluster.other.set(address.clone()).unwrap();
    (tools, other)
}

#[tokio::test]
async fn nothing_is_changed_if_one_broker_group_would_deny_it() {
    let (tools, other) = two_groups();
    other.reject(
        request::RAFT_CHECK_ACCESS,
        "User:u has no permission to access it",
    );
    let mut list = tempfile::NamedTempFile::new().unwrap();
    std::io::Write::write_all(&mut list, br#"[{"topicName":"T","groupName":"g"}]"#).unwrap();
    let list = list.path().display();
    for line in [
        "deleteTopic -c Two -t T",
        "updateTopic -c Two -t T",
        "updateTopicPerm -c Two -t T -p 4",
        &format!("updateTopicList -c Two -f {list}"),
        "deleteSubGroup -c Two -g g",
        "updateSubGroup -c Two -g g",
        &format!("updateSubGroupList -c Two -f {list}"),
        "setConsumeMode -c Two -t T -g g -m POP",
        "resetOffsetByTime -t Spread -g g -s now",
        "skipAccumulatedMessage -t Spread -g g",
        "cloneGroupOffset -t Spread -s g -d h",
        "updateBrokerConfig -c Two -k fileReservedTime -v 72",
        "cleanExpiredCQ -c Two",
        "deleteUser -c Two -u u",
    ] {
        let (said, error) = tools.run(line).await;
        let error = error.unwrap();
        assert!(error.starts_with("nothing was changed"), "{line}: {error}");
        assert!(
            error.contains(other.cluster.address.get().unwrap()),
            "{error}"
        );
        assert_eq!(
            (said.as_str(), tools.changes(), other.changes()),
            ("", vec![], vec![]),
            "{line}"
        );
    }
}

#[tokio::test]
async fn the_deletion_of_a_consumer_group_counts_its_dead_letters() {
    let (said, error) = tools().run("deleteSubGroup -c Whole -g failing").await;
    assert_eq!(error, None);
    assert!(
        said.contains("removed 37 message(s) of topic %DLQ%failing at "),
        "{said}"
    );
}

#[tokio::test]
async fn no_message_is_deleted_if_the_nameserver_would_keep_the_route() {
    let tools = tools();
    tools.reject(request::GET_NAMESRV_CONFIG, "Check signature failed");
    for line in [
        "deleteTopic -c Whole -t T",
        "deleteSubGroup -c Whole -g g",
        "updateTopic -c Whole -t T -o true",
    ] {
        let error = tools.run(line).await.1.unwrap();
        assert!(error.contains("has its own accounts"), "{line}: {error}");
        assert!(tools.changes().is_empty(), "{line}");
    }
}

#[tokio::test]
async fn a_failure_midway_stops_no_other_server_and_says_what_was_done() {
    let (tools, other) = two_groups();
    other.reject(request::DELETE_TOPIC_IN_BROKER, "disk full");
    let error = tools.run("deleteTopic -c Two -t T").await.1.unwrap();
    let [good, bad] = [&tools, &other].map(|it| it.cluster.address.get().unwrap());
    assert_eq!(
        error,
        format!(
            "deletion of topic T and its messages failed at {bad}: CODE: 16 DESC: disk full; \
             already done: deletion of topic T and its messages at {good}; deletion of the route \
             of T at {good}"
        )
    );
}

/// A nameserver and three members. None reports its full disk before all have been asked.
#[derive(Default)]
struct Barrier {
    addresses: OnceLock<Vec<String>>,
    waiting: Mutex<Vec<Responder>>,
}

impl Handler for Barrier {
    fn handle(&self, request: RemotingCommand, responder: Responder) {
        let body = match request.code {
            request::GET_BROKER_CLUSTER_INFO => {
                let group = BrokerData {
                    broker_addrs: (0..).zip(self.addresses.get().unwrap().clone()).collect(),
                    ..BrokerData::default()
                };
                to_json(&ClusterInfo {
                    broker_addr_table: [("g".to_owned(), group)].into(),
                    ..ClusterInfo::default()
                })
            }
            request::RAFT_MEMBER_STATUS => to_json(&GroupMembers::default()),
            request::GET_BROKER_RUNTIME_INFO => {
                let mut waiting = self.waiting.lock().unwrap();
                waiting.push(responder);
                let table = [("storeFull".to_owned(), "no space".to_owned())].into();
                let response = RemotingCommand::success().with_body(to_json(&KvTable { table }));
                if waiting.len() == 3 {
                    waiting.drain(..).for_each(|it| it.reply(response.clone()));
                }
                return;
            }
            _ => return responder.reply(RemotingCommand::failure(3, "not supported")),
        };
        responder.reply(RemotingCommand::success().with_body(body));
    }
}

#[tokio::test]
async fn doctor_asks_all_members_at_once() {
    let barrier = Arc::new(Barrier::default());
    let servers = [(); 3].map(|()| {
        let options = ServerOptions::new((Ipv4Addr::LOCALHOST, 0).into());
        Server::bind(options, Arc::clone(&barrier) as _).unwrap()
    });
    let addresses = Vec::from_iter(servers.iter().map(|it| it.local_addr().to_string()));
    let admin = Admin::start(&addresses[0]).unwrap();
    barrier.addresses.set(addresses).unwrap();
    let (said, _) = Tools { admin, ..tools() }.run("doctor").await;
    assert_eq!(said.matches("no space").count(), 3, "{said}");
}

#[tokio::test]
async fn a_group_without_any_member_is_not_skipped_silently() {
    let tools = tools();
    *tools.cluster.has_absent.lock().unwrap() = true;
    for line in [
        "updateTopic -c Whole -t T",
        "deleteTopic -c Whole -t T",
        "updateLink -c Whole -l east -f 127.0.0.1:1 -t T",
    ] {
        let error = tools.run(line).await.1.unwrap();
        assert!(
            error.contains("broker group gone is not registered"),
            "{line}: {error}"
        );
    }
    assert!(tools.changes().contains(&request::UPDATE_AND_CREATE_TOPIC));
}
