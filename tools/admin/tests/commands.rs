//! Commands against servers that answer from a table: what is asked, what is printed, what fails.

#![allow(
    clippy::unwrap_used,
    reason = "a test says what is wrong by failing here"
)]

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use bytes::BytesMut;
use raftmq_admin::{command, options};
use raftmq_client::Admin;
use raftmq_proto::body::{
    BrokerData, ClusterInfo, ConsumeStatsList, ConsumerConnection, GroupList, KvTable,
    MessageQueue, QueueData, TopicConfig, TopicList, TopicOffset, TopicRouteData, TopicStatsTable,
    to_json,
};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    CreateTopicRequestHeader, GetRouteInfoRequestHeader, Header, QueryMessageRequestHeader,
};
use raftmq_proto::message::record::NewRecord;
use raftmq_remoting::{Handler, Responder, Server, ServerOptions};

/// Nameserver and broker at one address.
struct Everything {
    address: std::sync::OnceLock<String>,
    /// How often the offsets of all groups were asked for.
    samples: AtomicUsize,
    /// Read and write queues that topics were given.
    queues: Mutex<Vec<[i32; 2]>>,
}

impl Everything {
    fn broker(&self) -> BrokerData {
        let address = self.address.get().unwrap().clone();
        BrokerData {
            // The second member is not there.
            broker_addrs: [(0, address), (2, "127.0.0.1:1".to_owned())].into(),
            broker_name: "RaftNode00".to_owned(),
            cluster: "RaftCluster".to_owned(),
            ..BrokerData::default()
        }
    }

    fn answer(&self, request: &RemotingCommand) -> RemotingCommand {
        let body = match request.code {
            request::GET_BROKER_CLUSTER_INFO => to_json(&ClusterInfo {
                broker_addr_table: [("RaftNode00".to_owned(), self.broker())].into(),
                cluster_addr_table: [("RaftCluster".to_owned(), ["RaftNode00".to_owned()].into())]
                    .into(),
            }),
            request::GET_ALL_TOPIC_LIST_FROM_NAMESERVER => to_json(&TopicList {
                topic_list: ["T".to_owned(), "%RETRY%g".to_owned()].into(),
                ..TopicList::default()
            }),
            request::GET_ROUTEINFO_BY_TOPIC => {
                let header = GetRouteInfoRequestHeader::decode(&request.ext_fields).unwrap();
                if header.topic != "T" {
                    let text = "No topic route info in name server for the topic: X";
                    return RemotingCommand::failure(response::TOPIC_NOT_EXIST, text);
                }
                to_json(&TopicRouteData {
                    broker_datas: vec![self.broker()],
                    queue_datas: vec![QueueData {
                        broker_name: "RaftNode00".to_owned(),
                        perm: 6,
                        read_queue_nums: 1,
                        write_queue_nums: 1,
                        topic_sys_flag: 0,
                    }],
                    ..TopicRouteData::default()
                })
            }
            request::GET_TOPIC_STATS_INFO => {
                let queue = MessageQueue::new("T", "RaftNode00", 0);
                let offset = TopicOffset {
                    max_offset: 42,
                    ..TopicOffset::default()
                };
                to_json(&TopicStatsTable {
                    offset_table: [(queue, offset)].into(),
                    topic_put_tps: 1.5,
                })
            }
            request::GET_BROKER_RUNTIME_INFO => to_json(&KvTable {
                table: [("brokerActive".to_owned(), "true".to_owned())].into(),
            }),
            request::UPDATE_AND_CREATE_TOPIC => {
                let header = CreateTopicRequestHeader::decode(&request.ext_fields).unwrap();
                let attributes = header.attributes.unwrap_or_default();
                if !attributes.is_empty() && !attributes.starts_with(['+', '-']) {
                    let text = "attribute is not allowed: write +key=value or -key";
                    return RemotingCommand::failure(response::SYSTEM_ERROR, text);
                }
                if header.topic == "forbidden" {
                    return RemotingCommand::failure(response::NO_PERMISSION, "not\n allowed");
                }
                let queues = [header.read_queue_nums, header.write_queue_nums];
                self.queues.lock().unwrap().push(queues);
                Vec::new()
            }
            request::GET_TOPIC_CONFIG => to_json(&TopicConfig {
                attributes: [("message.type".to_owned(), "FIFO".to_owned())].into(),
                ..TopicConfig::new("T", 8, 6)
            }),
            request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP => Vec::new(),
            request::QUERY_TOPIC_CONSUME_BY_WHO => to_json(&GroupList::default()),
            request::QUERY_MESSAGE => {
                let header = QueryMessageRequestHeader::decode(&request.ext_fields).unwrap();
                let host = "127.0.0.1:10911".parse().unwrap();
                let mut record = BytesMut::new();
                let message = NewRecord {
                    properties: &format!("UNIQ_KEY\u{1}{}\u{2}", header.key),
                    ..NewRecord::new(host, "T", b"hello")
                };
                message.encode(&mut record).unwrap();
                record.to_vec()
            }
            request::GET_CONSUMER_CONNECTION_LIST => to_json(&ConsumerConnection::default()),
            request::GET_BROKER_CONSUME_STATS => {
                // There is no leader when the second one is asked for, and from the fourth on.
                if matches!(self.samples.fetch_add(1, Ordering::SeqCst), 1 | 3..) {
                    return RemotingCommand::failure(response::SERVICE_NOT_AVAILABLE, "no leader");
                }
                to_json(&ConsumeStatsList::default())
            }
            request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG => b"{}".to_vec(),
            other => panic!("unexpected request {other}"),
        };
        RemotingCommand::success().with_body(body)
    }
}

impl Handler for Everything {
    fn handle(&self, request: RemotingCommand, responder: Responder) {
        responder.reply(self.answer(&request));
    }
}

struct Tools {
    _server: Server,
    servers: Arc<Everything>,
    address: String,
    admin: Admin,
}

fn tools() -> Tools {
    let handler = Arc::new(Everything {
        address: std::sync::OnceLock::new(),
        samples: AtomicUsize::new(0),
        queues: Mutex::default(),
    });
    let bind = (Ipv4Addr::LOCALHOST, 0).into();
    let server = Server::bind(ServerOptions::new(bind), Arc::clone(&handler) as _).unwrap();
    let address = server.local_addr().to_string();
    handler.address.set(address.clone()).unwrap();
    Tools {
        _server: server,
        servers: handler,
        admin: Admin::start(&address).unwrap(),
        address,
    }
}

impl Tools {
    async fn run(&self, line: &str) -> Result<String, String> {
        let words: Vec<String> = line.split_whitespace().map(ToOwned::to_owned).collect();
        let command = command::find(&words[0]).unwrap();
        let given = options::parse(&command.options(), &words[1..]).unwrap();
        let mut out = Vec::new();
        let outcome = command.run(&given, &self.admin, &mut out).await;
        let text = String::from_utf8(out).unwrap();
        outcome
            .map(|()| text)
            .map_err(|error| command::one_line(&error))
    }

    async fn json(&self, line: &str) -> serde_json::Value {
        serde_json::from_str(&self.run(&format!("{line} --json")).await.unwrap()).unwrap()
    }
}

#[tokio::test]
async fn topics_are_listed_and_described() {
    let tools = tools();
    assert_eq!(tools.run("topicList").await.unwrap(), "%RETRY%g\nT\n");
    assert_eq!(
        tools.json("topicList").await,
        serde_json::json!(["%RETRY%g", "T"])
    );
    let status = tools.run("topicStatus -t T").await.unwrap();
    assert!(status.ends_with("\n\nTopic Put TPS: 1.5\n"), "{status}");
    assert_eq!(
        tools.json("topicStatus -t T").await["queues"][0]["maxOffset"],
        42
    );
    assert!(
        tools
            .run("topicRoute -t T")
            .await
            .unwrap()
            .starts_with("{\n\t\"brokerDatas\":[\n")
    );
    assert_eq!(
        tools.json("topicRoute -t T").await["brokerDatas"][0]["brokerName"],
        "RaftNode00"
    );
    assert_eq!(
        tools.run("topicRoute -t X").await.unwrap_err(),
        format!(
            "CODE: 17 DESC: No topic route info in name server for the topic: X ({})",
            tools.address
        )
    );
}

/// Scripts that watch a member have its address, and may have no nameserver.
#[tokio::test]
async fn a_broker_is_asked_by_its_address_without_nameservers() {
    let tools = Tools {
        admin: Admin::start("").unwrap(),
        ..tools()
    };
    let status = format!("brokerStatus -b {}", tools.address);
    assert!(tools.run(&status).await.is_ok());
    let refused = tools.run("topicList").await.unwrap_err();
    assert!(refused.contains("no name server address"), "{refused}");
}

#[tokio::test]
async fn every_member_has_a_row_dead_or_alive() {
    let tools = tools();
    let list = tools.run("clusterList").await.unwrap();
    let rows: Vec<&str> = list.lines().skip(1).collect();
    assert_eq!(rows.len(), 2);
    assert!(
        rows[0].ends_with("true") && rows[1].ends_with("false"),
        "{list}"
    );
    let json = tools.json("clusterList").await;
    assert_eq!(json[0]["runtime"]["brokerActive"], "true");
    assert!(json[1]["runtime"].is_null());

    let status = tools.run("brokerStatus -c RaftCluster").await.unwrap();
    assert_eq!(
        status,
        format!("{:<24} {:<32}: true\n", tools.address, "brokerActive")
    );
    let status = tools
        .run(&format!("brokerStatus -b {}", tools.address))
        .await
        .unwrap();
    assert_eq!(status, format!("{:<32}: true\n", "brokerActive"));
    assert!(
        tools
            .run("brokerStatus -b 127.0.0.1:1")
            .await
            .unwrap_err()
            .contains("127.0.0.1:1")
    );
}

#[tokio::test]
async fn a_topic_with_attributes_can_be_changed() {
    let tools = tools();
    let broker = &tools.address;
    let line = format!("updateTopicPerm -b {broker} -t T -p 4");
    let changed = tools.run(&line).await.unwrap();
    assert!(changed.contains("from 6 to 4"), "{changed}");
    assert!(changed.contains("message.type=FIFO"), "{changed}");
    let line = format!("updateSubGroup -b {broker} -g g -q 2");
    tools.run(&line).await.unwrap();
}

/// The retry topic has eight queues, and messages may wait in each.
#[tokio::test]
async fn fewer_retry_queues_hide_no_message() {
    let tools = tools();
    for (queues, given) in [
        ("2", &[[8, 2]][..]),
        ("9", &[[9, 9]]),
        ("0", &[]),
        ("-1", &[]),
    ] {
        let line = format!("updateSubGroup -b {} -g g -r -5 -q {queues}", tools.address);
        tools.run(&line).await.unwrap();
        let changes = std::mem::take(&mut *tools.servers.queues.lock().unwrap());
        assert_eq!(changes, given, "-q {queues}");
    }
}

/// Scripts pass over the first line.
#[tokio::test]
async fn members_of_a_group_stand_below_rocketmq_s_header() {
    let tools = tools();
    let line = format!("consumerStatus -g g -b {}", tools.address);
    let header = format!(
        "{:<10} {:<40} {:<20} #ConsumerRunningInfoFile\n",
        "#Index", "#ClientId", "#Version"
    );
    let said = tools.run(&line).await.unwrap();
    assert!(said.starts_with(&header), "{said}");
}

/// The folder for bodies belongs to whoever used a tool first on this machine.
#[tokio::test]
async fn a_message_is_shown_though_its_body_cannot_be_saved() {
    let key = format!("TAKEN{}", std::process::id());
    let taken = std::path::Path::new("/tmp/rocketmq/msgbodys").join(&key);
    // Another user's directory prevents the save just as well.
    let created = std::fs::create_dir_all(&taken);
    let line = format!("queryMsgByUniqueKey -t T -i {key}");
    let said = tools().run(&line).await;
    if created.is_ok() {
        std::fs::remove_dir(&taken).unwrap();
    }
    let said = said.unwrap();
    assert!(said.contains("Message Body Path:   not saved: "), "{said}");
    assert!(said.ends_with("WARN: No Consumer\n"), "{said}");
}

/// As `clusterRT -i 0`. Without a pause it would keep the brokers busy.
#[tokio::test]
async fn an_interval_of_zero_lists_the_cluster_once() {
    let tools = tools();
    let list = tools.run("clusterList -i 0");
    let list = tokio::time::timeout(std::time::Duration::from_secs(20), list);
    assert_eq!(list.await.unwrap().unwrap().lines().count(), 3);
}

#[tokio::test]
async fn monitoring_goes_on_after_a_failover() {
    let tools = tools();
    let looks = "startMonitoring -i 1 -r 3";
    assert_eq!(tools.run(looks).await.unwrap(), "");
    // The fourth sample is the first of this command.
    assert!(tools.run(looks).await.is_err());
}

#[tokio::test]
async fn topics_are_created_at_leaders_and_refusals_fit_a_line() {
    let tools = tools();
    let created = tools
        .run("updateTopic -c RaftCluster -t T -r 2 -w 2")
        .await
        .unwrap();
    assert_eq!(
        created,
        format!(
            "create topic to {} success.\nTopicConfig [topicName=T, readQueueNums=2, \
             writeQueueNums=2, perm=RW-, topicFilterType=SINGLE_TAG, topicSysFlag=0, order=false, \
             attributes={{}}]\n",
            tools.address
        )
    );
    assert_eq!(
        tools
            .run("updateTopic -c RaftCluster -t forbidden")
            .await
            .unwrap_err(),
        format!("CODE: 16 DESC: not allowed ({})", tools.address)
    );
    assert_eq!(
        tools
            .run("updateTopic -c Elsewhere -t T")
            .await
            .unwrap_err(),
        "[error] Make sure the specified clusterName exists or the name server connected to is \
         correct."
    );
    assert_eq!(
        tools
            .run("updateTopic -c RaftCluster -t T -r many")
            .await
            .unwrap_err(),
        "option -r many is not a valid number"
    );
}

#[test]
fn the_benchmark_prints_its_version() {
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_benchmark"));
    let output = command.arg("--version").output().unwrap();
    let line = concat!("benchmark ", env!("CARGO_PKG_VERSION"), "\n");
    assert_eq!(output.stdout, line.as_bytes());
}
