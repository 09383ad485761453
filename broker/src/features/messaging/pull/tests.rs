//! Held pulls of members in this process, asked over real connections.

use std::future::Future;
use std::sync::mpsc;
use std::time::Duration;

use raftmq_proto::body::{ConsumerData, HeartbeatData, SubscriptionData};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{PullMessageRequestHeader, SendMessageRequestHeader};
use raftmq_proto::message::pull_sys_flag::{SUBSCRIPTION, SUSPEND};
use raftmq_raft::Group;
use raftmq_remoting::{Client, ClientOptions};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::Broker;
use crate::config::checked::{self, Environment};

#[path = "../../../../../raft/tests/group/support/ports.rs"]
mod ports;
use ports::free_ports;

/// Longer than anything here should take, also on a busy machine.
const PATIENCE: Duration = Duration::from_secs(30);

/// Waits for a future, and fails the test if that takes longer than [`PATIENCE`].
pub(crate) async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    let outcome = tokio::time::timeout(PATIENCE, future).await;
    outcome.unwrap_or_else(|_elapsed| panic!("no {what} within {PATIENCE:?}"))
}

/// A member with one thread of its own for client work, so that a test can freeze it.
pub(crate) struct Member {
    broker: Option<Broker>,
    client: Client,
    address: String,
    runtime: Option<Runtime>,
    _folder: TempDir,
}

impl Member {
    /// Starts a member that is a group of its own, with further configuration lines, and waits until it leads.
    pub(crate) async fn alone(more: &str) -> Member {
        Member::start(0, &[free_ports()], more).await
    }

    /// Starts the member with this number of a group on these ports, and waits until it knows its part.
    async fn start(id: usize, ports: &[u16], more: &str) -> Member {
        let folder = TempDir::new().unwrap();
        let peers = ports.iter().enumerate();
        let peers = peers.map(|(id, port)| format!("n{id}-127.0.0.1:{}", port + 1));
        let conf = format!(
            "brokerName=b\nbrokerClusterName=c\nbrokerIP1=127.0.0.1\nbindAddress=127.0.0.1\n\
             listenPort={}\nenableDLegerCommitLog=true\ndLegerGroup=b\ndLegerSelfId=n{id}\n\
             dLegerPeers={}\nmappedFileSizeCommitLog=16777216\nenablePropertyFilter=true\n\
             raftElectionTimeoutMinMs=700\nraftElectionTimeoutMaxMs=1000\nstorePathRootDir={}\n{more}",
            ports[id],
            peers.collect::<Vec<_>>().join(";"),
            folder.path().display(),
        );
        let config = checked::read(conf.as_bytes(), &[], &Environment::default()).unwrap();
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build().unwrap();
        let starting = runtime.spawn(async move { Broker::start(config).await.unwrap() });
        let broker = within("a start", starting).await.unwrap();
        within("a role", broker.role_known()).await;
        Member {
            broker: Some(broker),
            client: Client::new(ClientOptions::default()),
            address: format!("127.0.0.1:{}", ports[id]),
            runtime: Some(runtime),
            _folder: folder,
        }
    }

    /// This member's part in its group.
    pub(crate) fn group(&self) -> &Group {
        self.broker.as_ref().unwrap().group()
    }

    fn leads(&self) -> bool {
        self.group().role().borrow().serving
    }

    pub(crate) async fn ask(&self, command: RemotingCommand) -> RemotingCommand {
        let answer = self.client.invoke(&self.address, command, PATIENCE * 3);
        answer.await.unwrap()
    }

    /// Has group g pull from queue 0 of topic T, and returns the code of the answer.
    pub(crate) async fn pull(&self, offset: i64) -> i32 {
        let header = PullMessageRequestHeader {
            sys_flag: SUBSCRIPTION,
            subscription: Some("*".to_owned()),
            ..pull(offset)
        };
        within("an answer", self.ask(request_of(&header)))
            .await
            .code
    }

    pub(crate) async fn send(&self, topic: &str, properties: &str) {
        let header = SendMessageRequestHeader {
            producer_group: "p".to_owned(),
            topic: topic.to_owned(),
            default_topic: "TBW102".to_owned(),
            default_topic_queue_nums: 1,
            properties: Some(properties.to_owned()),
            ..SendMessageRequestHeader::default()
        };
        let command = RemotingCommand::request(request::SEND_MESSAGE).with_body(vec![1]);
        let answer = within("an answer", self.ask(command.with_header(&header))).await;
        assert_eq!(answer.code, response::SUCCESS, "{:?}", answer.remark);
    }

    /// Waits until this member holds a pull.
    async fn until_it_holds(&self) {
        let holds = async {
            loop {
                let info = RemotingCommand::request(request::GET_BROKER_RUNTIME_INFO);
                let info = self.ask(info).await.body.into_bytes();
                let info = raftmq_proto::body::KvTable::from_json(&info).unwrap();
                if info.table["pullsHeld"] == "1" {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        within("held pull", holds).await;
    }

    /// Stops all client work of this member until the returned sender is dropped. Its part in Raft goes on.
    fn freeze(&self) -> mpsc::Sender<()> {
        let (thaw, thawed) = mpsc::channel();
        let runtime = self.runtime.as_ref().unwrap();
        runtime.spawn(async move {
            let _dropped = thawed.recv();
        });
        thaw
    }

    pub(crate) async fn stop(mut self) {
        drop(self.client);
        let broker = self.broker.take().unwrap();
        within("an end", broker.abandon()).await;
        self.runtime.take().unwrap().shutdown_background();
    }
}

fn pull(offset: i64) -> PullMessageRequestHeader {
    PullMessageRequestHeader {
        consumer_group: "g".to_owned(),
        topic: "T".to_owned(),
        queue_offset: offset,
        max_msg_nums: 32,
        sys_flag: SUSPEND,
        suspend_timeout_millis: 60_000,
        ..PullMessageRequestHeader::default()
    }
}

fn request_of(header: &PullMessageRequestHeader) -> RemotingCommand {
    RemotingCommand::request(request::PULL_MESSAGE).with_header(header)
}

/// The heartbeat of a consumer that chooses messages by an SQL92 expression.
fn heartbeat(expression: &str, version: i64) -> RemotingCommand {
    let subscription = SubscriptionData {
        topic: "T".to_owned(),
        sub_string: expression.to_owned(),
        expression_type: "SQL92".to_owned(),
        sub_version: version,
        ..SubscriptionData::default()
    };
    let data = HeartbeatData {
        client_id: "c".to_owned(),
        consumer_data_set: vec![ConsumerData {
            group_name: "g".to_owned(),
            subscription_data_set: vec![subscription],
            ..ConsumerData::default()
        }],
        ..HeartbeatData::default()
    };
    RemotingCommand::request(request::HEART_BEAT).with_body(data.to_json())
}

/// A consumer that subscribes anew while its pull is held gets what its new expression chooses. With the old one the
/// pull would pass the message by, and no later pull comes back to it.
#[tokio::test(flavor = "multi_thread")]
async fn a_held_pull_follows_its_group_s_subscription() {
    let member = Member::alone("").await;
    member.send("T", "a\u{1}1\u{2}").await;
    assert_eq!(member.ask(heartbeat("a = 1", 1)).await.code, 0);
    let header = PullMessageRequestHeader {
        sub_version: 1,
        ..pull(1)
    };
    let held = member.ask(request_of(&header));
    let (answer, ()) = tokio::join!(within("an answer", held), async {
        member.until_it_holds().await;
        assert_eq!(member.ask(heartbeat("a = 2", 2)).await.code, 0);
        member.send("T", "a\u{1}2\u{2}").await;
    });
    assert_eq!(answer.code, response::SUCCESS, "{:?}", answer.remark);
    member.stop().await;
}

/// A message that a consumer's SQL92 expression excludes does not end the wait of its pull. Otherwise the consumer would pull again for
/// every message that others send.
#[tokio::test(flavor = "multi_thread")]
async fn a_held_pull_waits_for_a_message_that_its_expression_chooses() {
    let member = Member::alone("").await;
    assert_eq!(member.ask(heartbeat("a = 1", 1)).await.code, 0);
    member.send("T", "a\u{1}1\u{2}").await;
    let held = member.ask(request_of(&pull(1)));
    let (answer, ()) = tokio::join!(within("an answer", held), async {
        member.until_it_holds().await;
        for _ in 0..10 {
            member.send("T", "a\u{1}2\u{2}").await;
        }
        member.send("T", "a\u{1}1\u{2}").await;
    });
    assert_eq!(answer.code, response::SUCCESS, "{:?}", answer.remark);
    assert_eq!(answer.ext_fields.get("nextBeginOffset"), Some("12"));
    member.stop().await;
}

/// With `rejectPullConsumerEnable`, push consumers are served at once after they have connected anew, as they are when another member
/// has taken the leader endpoint over: their next heartbeat may come half a minute later.
#[tokio::test(flavor = "multi_thread")]
async fn a_push_consumer_that_connects_anew_is_not_rejected() {
    let mut member = Member::alone("rejectPullConsumerEnable=true\n").await;
    member.send("T", "").await;
    assert_eq!(member.pull(0).await, response::SUBSCRIPTION_NOT_EXIST);
    assert_eq!(member.ask(heartbeat("a = 1", 1)).await.code, 0);
    let registered = std::mem::replace(&mut member.client, Client::new(ClientOptions::default()));
    assert_eq!(member.pull(0).await, response::SUCCESS);
    drop(registered);
    member.stop().await;
}

/// A follower that has forwarded a pull does not wait for a frozen leader once another member leads: the consumer would
/// get no message for as long as the pull may be held.
#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_pull_outlives_a_frozen_leader() {
    let ports = loop {
        let ports = [(); 3].map(|()| free_ports());
        let apart = |a: u16, b: u16| a.abs_diff(b) > 3;
        if apart(ports[0], ports[1]) && apart(ports[1], ports[2]) && apart(ports[0], ports[2]) {
            break ports;
        }
    };
    let (first, second, third) = tokio::join!(
        Member::start(0, &ports, ""),
        Member::start(1, &ports, ""),
        Member::start(2, &ports, "")
    );
    let mut members = vec![first, second, third];
    let led = async {
        while !members.iter().any(Member::leads) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    within("a leader", led).await;
    members.sort_by_key(|member| !member.leads());
    let [leader, next, follower] = <[Member; 3]>::try_from(members).ok().unwrap();
    leader.send("T", "").await;
    let header = PullMessageRequestHeader {
        sys_flag: SUBSCRIPTION | SUSPEND,
        subscription: Some("*".to_owned()),
        ..pull(1)
    };
    let held = follower.ask(request_of(&header));
    let (answer, thaw) = tokio::join!(within("an answer", held), async {
        leader.until_it_holds().await;
        let thaw = leader.freeze();
        let to = next.group().self_id();
        let given = async {
            while !next.leads() {
                drop(leader.group().transfer_leader(Some(to)).await);
            }
        };
        within("a new leader", given).await;
        next.send("T", "").await;
        thaw
    });
    assert_eq!(answer.code, response::SUCCESS, "{:?}", answer.remark);
    drop(thaw);
    for member in [leader, next, follower] {
        member.stop().await;
    }
}
