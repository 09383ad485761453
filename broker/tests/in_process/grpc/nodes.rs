//! Members with a front each, as if every one were a process of its own.

use std::net::TcpListener;
use std::time::Duration;

use futures::future::join_all;
use raftmq_broker::Broker;
use raftmq_broker::config::checked::{self, Environment};
use raftmq_grpc::{Acceptor, Front, Options};
use raftmq_namesrv::NameServer;
use raftmq_proto::absent::KNOWN_GROUPS;
use raftmq_proto::body::{RegisterBrokerBody, TopicConfig, TopicRouteData};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_remoting::ClientOptions;
use tempfile::TempDir;

use super::client::Client;
use crate::calls::command;
use crate::ports::free_ports;
use crate::support::within;

pub(super) const RENEWED_INVISIBLE: Duration = Duration::from_secs(3);
/// The first feature level with POP.
const POP_LEVEL: u32 = 4;

pub(super) struct Node {
    pub(super) broker: Broker,
    pub(super) front: Front,
    pub(super) grpc_port: u16,
    _acceptor: Acceptor,
    _directory: TempDir,
}

impl Node {
    /// A broker group `a` of one member, without a nameserver.
    pub(super) async fn single(more: &str) -> Node {
        group("a", 1, more).await.remove(0)
    }

    pub(super) async fn client(&self, id: &str) -> Client {
        Client::connect(self.grpc_port, id).await
    }

    pub(super) async fn remoting(&self, request: RemotingCommand) -> RemotingCommand {
        invoke(&self.broker.address().to_string(), request).await
    }

    pub(super) async fn create_topic(&self, topic: &str, attributes: &str) {
        let fields = [
            ("topic", topic),
            ("defaultTopic", "TBW102"),
            ("readQueueNums", "1"),
            ("writeQueueNums", "1"),
            ("perm", "6"),
            ("topicFilterType", "SINGLE_TAG"),
            ("attributes", attributes),
        ];
        let request = command(request::UPDATE_AND_CREATE_TOPIC, &fields);
        let response = self.remoting(request).await;
        assert_eq!(response.code, 0, "{:?}", response.remark);
    }

    pub(super) fn leads(&self) -> bool {
        self.broker.group().serves()
    }

    /// The usage of one of the front's quotas.
    pub(super) fn used(&self, quota: &str) -> usize {
        let mut usage = self.front.usage().into_iter();
        usage.find(|(name, ..)| *name == quota).unwrap().1
    }

    pub(super) async fn stop(self) {
        within("a stop", self.broker.shutdown(Box::pin(async {}))).await;
    }
}

async fn invoke(address: &str, request: RemotingCommand) -> RemotingCommand {
    let client = raftmq_remoting::Client::new(ClientOptions::default());
    let response = client.invoke(address, request, Duration::from_secs(30));
    response.await.unwrap()
}

/// Starts a broker group, and returns its leader first.
pub(super) async fn group(name: &str, members: usize, more: &str) -> Vec<Node> {
    let ports = Vec::from_iter((0..members).map(|_| free_ports()));
    let peers = ports.iter().enumerate();
    let peers = peers.map(|(id, port)| format!("n{id}-127.0.0.1:{}", port + 1));
    let peers = peers.collect::<Vec<_>>().join(";");
    let starts = ports.iter().enumerate().map(|(id, port)| {
        let config = format!(
            "brokerName={name}\nbrokerIP1=127.0.0.1\nbindAddress=127.0.0.1\nlistenPort={port}\n\
             enableDLegerCommitLog=true\ndLegerSelfId=n{id}\ndLegerPeers={peers}\n\
             mappedFileSizeCommitLog=16777216\ndefaultTopicQueueNums=2\n\
             raftElectionTimeoutMinMs=700\nraftElectionTimeoutMaxMs=1000\n{more}\n"
        );
        start(config, port - 1)
    });
    let mut nodes = join_all(starts).await;
    let has_pop = |node: &Node| node.broker.group().store().state.feature_level() >= POP_LEVEL;
    let is_ready = async || nodes.iter().all(has_pop) && nodes.iter().any(Node::leads);
    until("a leader with POP", is_ready).await;
    nodes.sort_by_cached_key(|node| !node.leads());
    nodes
}

async fn start(config: String, grpc_port: u16) -> Node {
    let directory = TempDir::new().unwrap();
    let text = format!("{config}storePathRootDir={}", directory.path().display());
    let config = checked::read(text.as_bytes(), &[], &Environment::default()).unwrap();
    let front = Front::new(Options {
        invisible_min: Duration::from_millis(100),
        renewed_invisible: RENEWED_INVISIBLE,
        checks_message_type: config.node.grpc.checks_message_type,
        write_timeout: Duration::from_secs(5),
        ..Options::default()
    })
    .unwrap();
    let listener = TcpListener::bind(("127.0.0.1", grpc_port)).unwrap();
    let broker = Broker::start_with(config, front.clone()).await.unwrap();
    within("a role", broker.role_known()).await;
    Node {
        broker,
        grpc_port,
        _acceptor: front.serve(listener).unwrap(),
        front,
        _directory: directory,
    }
}

/// A nameserver and the broker groups `a` and `b`. `a` has one member.
pub(super) struct Cluster {
    pub(super) a: Node,
    /// The leader first.
    pub(super) b: Vec<Node>,
    pub(super) nameserver: Nameserver,
}

pub(super) struct Nameserver(
    NameServer,
    #[expect(dead_code, reason = "its files")] TempDir,
);

impl Nameserver {
    /// Makes it remember a broker group that has not registered since its start.
    pub(super) async fn remember(&self, name: &str, cluster: &str) {
        let fields = [
            ("namespace", KNOWN_GROUPS),
            ("key", name),
            ("value", cluster),
        ];
        let put = command(request::PUT_KV_CONFIG, &fields);
        assert_eq!(invoke(&self.0.local_addr().to_string(), put).await.code, 0);
    }

    pub(super) async fn forget(&self, name: &str) {
        let delete = command(
            request::DELETE_KV_CONFIG,
            &[("namespace", KNOWN_GROUPS), ("key", name)],
        );
        assert_eq!(
            invoke(&self.0.local_addr().to_string(), delete).await.code,
            0
        );
    }

    /// Lists a broker group with topic `T` at a local port, until the result is dropped.
    pub(super) async fn register(&self, name: &str, port: u16) -> raftmq_remoting::Client {
        let address = format!("127.0.0.1:{port}");
        let fields = [
            ("brokerName", name),
            ("brokerAddr", &address),
            ("clusterName", "DefaultCluster"),
            ("haServerAddr", &address),
            ("brokerId", "0"),
        ];
        let mut body = RegisterBrokerBody::default();
        let topics = ["T", "U"].map(|it| (it.to_owned(), TopicConfig::new(it, 1, 6)));
        body.topic_config_serialize_wrapper.topic_config_table = topics.into();
        let request = command(request::REGISTER_BROKER, &fields).with_body(body.to_json());
        let client = raftmq_remoting::Client::new(ClientOptions::default());
        let nameserver = self.0.local_addr().to_string();
        let response = client.invoke(&nameserver, request, Duration::from_secs(30));
        assert_eq!(response.await.unwrap().code, 0);
        client
    }

    pub(super) async fn until_listed(&self, topic: &str, groups: usize) {
        let is_listed = async || {
            let request = command(request::GET_ROUTEINFO_BY_TOPIC, &[("topic", topic)]);
            let response = invoke(&self.0.local_addr().to_string(), request).await;
            let route = TopicRouteData::from_json(&response.body.into_bytes());
            route.is_ok_and(|route| route.queue_datas.len() == groups)
        };
        until("a route", is_listed).await;
    }
}

impl Cluster {
    pub(super) async fn start(members_of_b: usize, more: &str) -> Cluster {
        let (directory, port) = (TempDir::new().unwrap(), free_ports());
        let text = format!(
            "bindAddress=127.0.0.1\nlistenPort={port}\nmetricsExporterType=DISABLE\n\
             kvConfigPath={}/kv.json",
            directory.path().display()
        );
        let (config, _) = raftmq_namesrv::Config::from_properties(text.as_bytes());
        let nameserver = Nameserver(NameServer::start(config).unwrap(), directory);
        let more = format!("namesrvAddr=127.0.0.1:{port}\n{more}");
        let (a, b) = tokio::join!(Node::single(&more), group("b", members_of_b, &more));
        nameserver.until_listed("TBW102", 2).await;
        Cluster { a, b, nameserver }
    }
}

pub(super) async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    within(what, wait).await;
}
