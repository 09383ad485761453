//! Commands about nameservers, connections and exports against servers that remember what they were told.

#![allow(
    clippy::unwrap_used,
    reason = "a test says what is wrong by failing here"
)]

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, OnceLock};

use raftmq_admin::{command, options};
use raftmq_client::Admin;
use raftmq_proto::body::{
    BrokerData, ClusterInfo, Connection, KvTable, ProducerConnection, QueueData,
    SubscriptionGroupConfig, SubscriptionGroupWrapper, TopicConfig, TopicConfigSerializeWrapper,
    TopicList, TopicRouteData, to_json,
};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    DeleteKVConfigRequestHeader, GetKVConfigRequestHeader, GetKVConfigResponseHeader, Header,
    PutKVConfigRequestHeader, WipeWritePermOfBrokerResponseHeader,
};
use raftmq_proto::properties_file;
use raftmq_remoting::{Handler, Responder, Server, ServerOptions};

/// Nameserver and broker at one address.
#[derive(Default)]
struct Everything {
    address: OnceLock<String>,
    settings: Mutex<BTreeMap<String, String>>,
    kv: Mutex<BTreeMap<String, String>>,
}

impl Everything {
    fn broker(&self) -> BrokerData {
        BrokerData {
            broker_addrs: [(0, self.address.get().unwrap().clone())].into(),
            broker_name: "RaftNode00".to_owned(),
            cluster: "RaftCluster".to_owned(),
            ..BrokerData::default()
        }
    }

    fn settings_text(&self) -> Vec<u8> {
        let settings = self.settings.lock().unwrap();
        let lines = settings
            .iter()
            .map(|(key, value)| properties_file::format(key, value));
        lines.collect::<String>().into_bytes()
    }

    fn answer(&self, request: &RemotingCommand) -> RemotingCommand {
        let fields = &request.ext_fields;
        let body = match request.code {
            request::GET_BROKER_CLUSTER_INFO => to_json(&ClusterInfo {
                broker_addr_table: [("RaftNode00".to_owned(), self.broker())].into(),
                cluster_addr_table: [("RaftCluster".to_owned(), ["RaftNode00".to_owned()].into())]
                    .into(),
            }),
            request::GET_ROUTEINFO_BY_TOPIC => to_json(&TopicRouteData {
                broker_datas: vec![self.broker()],
                queue_datas: vec![QueueData {
                    broker_name: "RaftNode00".to_owned(),
                    perm: 6,
                    read_queue_nums: 2,
                    write_queue_nums: 2,
                    topic_sys_flag: 0,
                }],
                ..TopicRouteData::default()
            }),
            request::GET_NAMESRV_CONFIG | request::GET_BROKER_CONFIG => self.settings_text(),
            request::UPDATE_NAMESRV_CONFIG => {
                let parsed = properties_file::parse(&request.body.to_bytes());
                let entries = parsed.entries.into_iter();
                let mut settings = self.settings.lock().unwrap();
                settings.extend(entries.map(|entry| (entry.key, entry.value)));
                Vec::new()
            }
            request::PUT_KV_CONFIG => {
                let entry = PutKVConfigRequestHeader::decode(fields).unwrap();
                let name = format!("{}/{}", entry.namespace, entry.key);
                self.kv.lock().unwrap().insert(name, entry.value);
                Vec::new()
            }
            request::DELETE_KV_CONFIG => {
                let entry = DeleteKVConfigRequestHeader::decode(fields).unwrap();
                let name = format!("{}/{}", entry.namespace, entry.key);
                self.kv.lock().unwrap().remove(&name);
                Vec::new()
            }
            request::GET_KV_CONFIG => {
                let entry = GetKVConfigRequestHeader::decode(fields).unwrap();
                let name = format!("{}/{}", entry.namespace, entry.key);
                let Some(value) = self.kv.lock().unwrap().get(&name).cloned() else {
                    let text = "No config item";
                    return RemotingCommand::failure(response::QUERY_NOT_FOUND, text);
                };
                let header = GetKVConfigResponseHeader { value: Some(value) };
                return RemotingCommand::success().with_header(&header);
            }
            request::UPDATE_AND_CREATE_TOPIC => Vec::new(),
            request::WIPE_WRITE_PERM_OF_BROKER => {
                let header = WipeWritePermOfBrokerResponseHeader {
                    wipe_topic_count: 3,
                };
                return RemotingCommand::success().with_header(&header);
            }
            request::GET_PRODUCER_CONNECTION_LIST => {
                if fields.get("producerGroup") != Some("g") {
                    let text = "the producer group[h] not exist";
                    return RemotingCommand::failure(response::SYSTEM_ERROR, text);
                }
                to_json(&ProducerConnection {
                    connection_set: vec![Connection {
                        client_id: "10.0.0.1@7".to_owned(),
                        client_addr: "10.0.0.1:5000".to_owned(),
                        version: 475,
                        ..Connection::default()
                    }],
                })
            }
            request::GET_ALL_TOPIC_CONFIG => {
                let names = ["T", "%RETRY%g", "RMQ_SYS_TRACE_TOPIC", "RaftNode00"];
                let topic = |name: &str| TopicConfig {
                    topic_name: name.to_owned(),
                    ..TopicConfig::default()
                };
                to_json(&TopicConfigSerializeWrapper {
                    topic_config_table: names.map(|name| (name.to_owned(), topic(name))).into(),
                    ..TopicConfigSerializeWrapper::default()
                })
            }
            request::GET_SYSTEM_TOPIC_LIST_FROM_BROKER => to_json(&TopicList {
                topic_list: ["RaftNode00".to_owned()].into(),
                ..TopicList::default()
            }),
            request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG => {
                let names = ["g", "TOOLS_CONSUMER"];
                let group = |name: &str| SubscriptionGroupConfig {
                    group_name: name.to_owned(),
                    ..SubscriptionGroupConfig::default()
                };
                to_json(&SubscriptionGroupWrapper {
                    subscription_group_table: names
                        .map(|name| (name.to_owned(), group(name)))
                        .into(),
                    ..SubscriptionGroupWrapper::default()
                })
            }
            request::GET_BROKER_RUNTIME_INFO => to_json(&KvTable {
                table: [("putTps".to_owned(), "2.5 1.0 1.0".to_owned())].into(),
            }),
            other => {
                let text = format!(" request type {other} not supported");
                return RemotingCommand::failure(response::REQUEST_CODE_NOT_SUPPORTED, text);
            }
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
}

fn tools() -> Tools {
    tools_for(None)
}

/// The broker that the nameserver knows is at this address, or at the nameserver's own.
fn tools_for(broker: Option<&str>) -> Tools {
    let servers = Arc::new(Everything::default());
    let settings = [("listenPort", "9876"), ("brokerName", "RaftNode00")];
    *servers.settings.lock().unwrap() = settings
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into();
    let bind = (Ipv4Addr::LOCALHOST, 0).into();
    let server = Server::bind(ServerOptions::new(bind), Arc::clone(&servers) as _).unwrap();
    let address = server.local_addr().to_string();
    let broker = broker.unwrap_or(&address).to_owned();
    servers.address.set(broker).unwrap();
    Tools {
        _server: server,
        servers,
        address,
    }
}

impl Tools {
    async fn run(&self, line: &str) -> Result<String, String> {
        self.run_with(&self.address, line).await
    }

    async fn run_with(&self, name_servers: &str, line: &str) -> Result<String, String> {
        let admin = Admin::start(name_servers).unwrap();
        let words: Vec<String> = line.split_whitespace().map(ToOwned::to_owned).collect();
        let command = command::find(&words[0]).unwrap();
        let given = options::parse(&command.options(), &words[1..]).unwrap();
        let mut out = Vec::new();
        let outcome = command.run(&given, &admin, &mut out).await;
        let text = String::from_utf8(out).unwrap();
        outcome
            .map(|()| text)
            .map_err(|error| command::one_line(&error))
    }
}

#[tokio::test]
async fn key_values_are_set_and_removed_everywhere_or_nowhere() {
    let (one, other) = (tools(), tools());
    let both = format!("{};{}", one.address, other.address);
    let set = "updateKvConfig -s space -k key -v value";
    let said = one.run_with(&both, set).await.unwrap();
    assert_eq!(said, "create or update kv config to namespace success.\n");
    for servers in [&one.servers, &other.servers] {
        assert_eq!(servers.kv.lock().unwrap()["space/key"], "value");
    }
    let with_a_dead_one = format!("{};127.0.0.1:1", one.address);
    let delete = "deleteKvConfig -s space -k key";
    let refused = one.run_with(&with_a_dead_one, delete).await.unwrap_err();
    assert!(
        refused.contains("nameserver 127.0.0.1:1 does not respond"),
        "{refused}"
    );
    assert!(one.servers.kv.lock().unwrap().contains_key("space/key"));
    let said = one.run_with(&both, delete).await.unwrap();
    assert_eq!(said, "delete kv config from namespace success.\n");
    assert!(other.servers.kv.lock().unwrap().is_empty());
}

/// A nameserver that was started anew on an empty disk knows no list. The others' lists are not replaced by what it has.
#[tokio::test]
async fn the_queues_of_other_brokers_outlive_a_nameserver_s_settings() {
    const KEY: &str = "ORDER_TOPIC_CONFIG/T";
    let empty = tools();
    let other = tools_for(Some(&empty.address));
    let both = format!("{};{}", empty.address, other.address);
    let set = |tools: &Tools, list: &str| {
        let mut kv = tools.servers.kv.lock().unwrap();
        kv.insert(KEY.to_owned(), list.to_owned());
    };
    let list_of = |tools: &Tools| tools.servers.kv.lock().unwrap()[KEY].clone();
    let get = "updateOrderConf -m get -t T";
    let update = format!("updateTopic -b {} -t T -w 4 -o true", empty.address);

    let said = empty.run_with(&both, get).await.unwrap();
    assert!(said.contains("orderConf=[null]"), "{said}");
    set(&other, "a:8;RaftNode00:2");
    let said = empty.run_with(&both, get).await.unwrap();
    assert!(said.contains("orderConf=[a:8;RaftNode00:2]"), "{said}");
    let said = empty.run_with(&both, &update).await.unwrap();
    assert!(said.contains("orderConf=[RaftNode00:4]"), "{said}");
    for tools in [&empty, &other] {
        assert_eq!(list_of(tools), "RaftNode00:4;a:8");
    }

    // Which of the two is right, only an operator knows.
    set(&empty, "a:1");
    for line in [get, &update] {
        let refused = empty.run_with(&both, line).await.unwrap_err();
        assert!(refused.contains("the nameservers differ"), "{refused}");
    }
    assert_eq!(list_of(&empty), "a:1");

    let with_a_dead_one = format!("127.0.0.1:1;{}", other.address);
    let said = empty.run_with(&with_a_dead_one, get).await.unwrap();
    assert!(said.contains("orderConf=[RaftNode00:4;a:8]"), "{said}");
    assert!(empty.run_with("127.0.0.1:1", get).await.is_err());
    assert!(empty.run_with("", get).await.unwrap_err().contains("-n"));
}

#[tokio::test]
async fn settings_of_nameservers_are_shown_and_changed() {
    let tools = tools();
    let shown = tools.run("getNamesrvConfig").await.unwrap();
    let expected = format!("============{}============\n", tools.address);
    assert!(shown.starts_with(&expected), "{shown}");
    let line = format!("{:<50}=  9876\n", "listenPort");
    assert!(shown.ends_with(&line), "{shown}");

    let change = "updateNamesrvConfig -k listenPort -v a\\b=c";
    let said = tools.run(change).await.unwrap();
    assert_eq!(
        said,
        "update name server config success!\nlistenPort : a\\b=c\n"
    );
    assert_eq!(
        tools.servers.settings.lock().unwrap()["listenPort"],
        "a\\b=c"
    );
    for key in ["listenport", "x=1"] {
        let change = format!("updateNamesrvConfig -k {key} -v 1");
        let refused = tools.run(&change).await.unwrap_err();
        assert!(refused.contains("has no setting"), "{refused}");
    }
    assert_eq!(tools.servers.settings.lock().unwrap().len(), 2);
}

#[tokio::test]
async fn a_broker_stops_being_written_to_by_its_name() {
    let tools = tools();
    let wiped = tools.run("wipeWritePerm -b RaftNode00").await.unwrap();
    assert_eq!(
        wiped,
        format!(
            "wipe write perm of broker[RaftNode00] in name server[{}] OK, 3\n",
            tools.address
        )
    );
    let refused = tools.run("wipeWritePerm -b RaftNode").await.unwrap_err();
    assert_eq!(
        refused,
        "broker \"RaftNode\" is not registered at the nameserver; registered brokers: RaftNode00"
    );
    // This server does not support the request. The command says so and fails, so that a script
    // notices.
    let refused = tools.run("addWritePerm -b RaftNode00").await.unwrap_err();
    assert!(refused.contains("not supported"), "{refused}");
}

#[tokio::test]
async fn producers_are_listed_by_group() {
    let tools = tools();
    assert_eq!(
        tools.run("producerConnection -g g -t T").await.unwrap(),
        format!(
            "0001  {:<32} {:<22} {:<8} V5_3_1\n",
            "10.0.0.1@7", "10.0.0.1:5000", "OTHER"
        )
    );
    let refused = tools.run("producerConnection -g h -t T").await.unwrap_err();
    assert!(refused.contains("producer group[h] not exist"), "{refused}");
}

#[tokio::test]
async fn exports_hold_what_applications_made() {
    let tools = tools();
    let folder = std::env::temp_dir().join(format!("raftmq-export-{}", std::process::id()));
    let to = folder.display();
    let read = |name: &str| -> serde_json::Value {
        serde_json::from_slice(&std::fs::read(folder.join(name)).unwrap()).unwrap()
    };

    let line = format!("exportMetadata -c RaftCluster -f {to}");
    assert_eq!(
        tools.run(&line).await.unwrap(),
        format!("export {to}/metadata.json success\n")
    );
    let metadata = read("metadata.json");
    let names = |table: &str| -> Vec<String> {
        metadata[table]
            .as_object()
            .unwrap()
            .keys()
            .cloned()
            .collect()
    };
    assert_eq!(names("topicConfigTable"), ["T"]);
    assert_eq!(names("subscriptionGroupTable"), ["g"]);

    let line = format!("exportMetadata -b {} -t -s -f {to}", tools.address);
    tools.run(&line).await.unwrap();
    let exported = read("topic.json");
    let topics = &exported["topicConfigTable"];
    assert_eq!(topics.as_object().unwrap().len(), 2);

    let line = format!("exportConfigs -c RaftCluster -f {to}");
    tools.run(&line).await.unwrap();
    let configs = read("configs.json");
    assert_eq!(
        configs["brokerConfigs"]["RaftNode00"]["brokerName"],
        "RaftNode00"
    );
    assert_eq!(configs["clusterScale"]["masterBrokerSize"], 1);

    let line = format!("exportMetrics -c RaftCluster -f {to}");
    tools.run(&line).await.unwrap();
    assert_eq!(
        read("metrics.json")["totalData"]["totalTps"]["totalNormalInTps"],
        2.5
    );
    std::fs::remove_dir_all(&folder).unwrap();

    let refused = tools.run("exportConfigs -c Elsewhere").await.unwrap_err();
    assert!(refused.contains("specified clusterName"), "{refused}");
}

#[tokio::test]
async fn what_is_not_here_names_what_is() {
    let tools = tools();
    for (line, instead) in [
        ("haStatus -c C -i 3", "memberStatus"),
        ("electMaster -a h:1 -b 0 -bn b -c c", "transferLeader"),
        ("cleanBrokerMetadata -a h:1 -bn b -l", "removeMember"),
        ("dumpCompactionLog -f x", "storetool"),
    ] {
        let refused = tools.run(line).await.unwrap_err();
        assert!(
            refused.starts_with("not supported here, because "),
            "{refused}"
        );
        assert!(refused.contains(instead), "{refused}");
    }
}
