//! A member fails the pulls that a dead member held, but only at the process that sent them.

use raftmq_proto::body::{ConsumerData, HeartbeatData, SubscriptionData};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::{LanguageCode, RemotingCommand};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::calls::{create_topics, pull_header, succeeds};
use crate::group::parts;
use crate::support::{Member, within};

const PULL: i32 = 77;

/// A connection of a C++ consumer, which shows responses that no request of it asked for.
struct Consumer(TcpStream);

impl Consumer {
    async fn connect(member: &Member, client_id: &str, sub_version: i64) -> Self {
        let data = HeartbeatData {
            client_id: client_id.to_owned(),
            consumer_data_set: vec![ConsumerData {
                group_name: "g".to_owned(),
                subscription_data_set: vec![
                    SubscriptionData::of_tags("T", "*", sub_version).unwrap(),
                ],
                ..ConsumerData::default()
            }],
            ..HeartbeatData::default()
        };
        let mut this = Self(
            TcpStream::connect(("127.0.0.1", member.port))
                .await
                .unwrap(),
        );
        let heartbeat = RemotingCommand::request(request::HEART_BEAT).with_body(data.to_json());
        assert_eq!(this.call(heartbeat, 1).await.code, response::SUCCESS);
        this
    }

    /// Returns the next response, whichever request it belongs to.
    async fn call(&mut self, mut request: RemotingCommand, opaque: i32) -> RemotingCommand {
        (request.opaque, request.language) = (opaque, LanguageCode::CPP);
        self.0.write_all(&request.encode()).await.unwrap();
        self.response().await
    }

    async fn response(&mut self) -> RemotingCommand {
        loop {
            let length = within("a frame", self.0.read_u32()).await.unwrap();
            let mut frame = vec![0; length as usize];
            self.0.read_exact(&mut frame).await.unwrap();
            let frame = RemotingCommand::decode(frame.into()).unwrap();
            if frame.is_response() {
                return frame;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_pull_fails_only_at_its_sender() {
    let (witness, mut others) = parts(Member::start_three().await).await;
    succeeds(&witness, create_topics(["T"], 1)).await;
    let dying = others.pop().unwrap();
    let mut sender = Consumer::connect(&witness, "unique", 100).await;
    let mut bystanders = [
        // Another process with the same ID; the sender does not reach this member.
        Consumer::connect(&witness, "shared", 201).await,
        // Two processes that nothing tells apart.
        Consumer::connect(&witness, "twins", 300).await,
        Consumer::connect(&witness, "twins", 300).await,
    ];
    let mut pulling = Vec::new();
    for (client_id, version) in [("shared", 200), ("twins", 300), ("unique", 100)] {
        let mut consumer = Consumer::connect(&dying, client_id, version).await;
        let pull = RemotingCommand::request(request::PULL_MESSAGE);
        let pull = pull.with_header(&pull_header("T", 0));
        consumer.call(pull, PULL).await;
        pulling.push(consumer);
    }
    // Reports are not observable; they follow a pull within 5 ms.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    dying.stop().await;

    let failed = sender.response().await;
    assert_eq!((failed.opaque, failed.code), (PULL, response::FLOW_CONTROL));
    tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    for bystander in &mut bystanders {
        let probe = RemotingCommand::request(request::GET_BROKER_CONFIG);
        assert_eq!(bystander.call(probe, 2).await.opaque, 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn disabled_witness_fails_no_pull() {
    let members = Member::start_three_with("lostPullRemedy=rebalance\n").await;
    let (survivor, mut others) = parts(members).await;
    succeeds(&survivor, create_topics(["T"], 1)).await;
    let dying = others.pop().unwrap();
    let mut sender = Consumer::connect(&survivor, "unique", 100).await;
    let mut pulling = Consumer::connect(&dying, "unique", 100).await;
    let pull = RemotingCommand::request(request::PULL_MESSAGE);
    pulling
        .call(pull.with_header(&pull_header("T", 0)), PULL)
        .await;
    tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    dying.stop().await;

    // A witness would fail the pull after 1.4 s.
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    let probe = RemotingCommand::request(request::GET_BROKER_CONFIG);
    assert_eq!(sender.call(probe, 2).await.opaque, 2);
}
