//! A silent member delays no work that another member can do. In each test, the timeouts of the
//! requests to it would add up to twice the test's deadline.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::sync::Arc;

use raftmq_proto::body::{HeartbeatData, ProducerData};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::SendMessageRequestHeader;
use raftmq_proto::message::properties;
use raftmq_remoting::{Client, ClientOptions, Handler, Responder};

use crate::calls::{create_topics, send_header, succeeds};
use crate::group::parts;
use crate::support::{Member, within};

/// The leader, a follower, and the port of the silent member.
async fn with_silent_member(more: &str) -> (Member, Member, TcpListener) {
    let (leader, mut others) = parts(Member::start_three_with(more).await).await;
    succeeds(&leader, create_topics(["T"], 1)).await;
    let silent = others.remove(0).fall_silent().await;
    (leader, others.remove(0), silent)
}

fn producer_heartbeat() -> RemotingCommand {
    let data = HeartbeatData {
        client_id: "c".to_owned(),
        producer_data_set: vec![ProducerData {
            group_name: "p".to_owned(),
        }],
        ..HeartbeatData::default()
    };
    RemotingCommand::request(request::HEART_BEAT).with_body(data.to_json())
}

fn message(code: i32, pairs: &[(&str, &str)]) -> RemotingCommand {
    let header = SendMessageRequestHeader {
        properties: Some(properties::encode(pairs.iter().copied())),
        ..send_header("T", 0)
    };
    let mut request = RemotingCommand::request(code).with_body(vec![0]);
    header.encode_v2(&mut request.ext_fields);
    request
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_are_checked_through_a_follower() {
    const OPEN: usize = 60;
    let settings = "transactionCheckInterval=500\ntransactionTimeOut=0\ntransactionCheckMax=1000\n";
    let (leader, follower, _silent) = with_silent_member(settings).await;
    let (producer, mut checks) = follower.client_told();
    follower.ask_by(&producer, producer_heartbeat()).await;
    for nth in 0..OPEN {
        // A group without a producer is known as such only once the silent member has timed out.
        for group in [&*format!("absent{nth}"), "p"] {
            let half = [("TRAN_MSG", "true"), ("PGROUP", group)];
            succeeds(&leader, message(request::SEND_MESSAGE_V2, &half)).await;
        }
    }
    let mut checked = BTreeSet::new();
    within("check of every transaction", async {
        while checked.len() < OPEN {
            let check = checks.recv().await.unwrap();
            checked.extend(check.ext_fields.get("commitLogOffset").map(str::to_owned));
        }
    })
    .await;
}

struct Requester;

impl Handler for Requester {
    fn handle(&self, _: RemotingCommand, responder: Responder) {
        responder.reply(RemotingCommand::success());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replies_reach_a_requester_at_another_member() {
    let (leader, follower, _silent) = with_silent_member("").await;
    let requester = Client::new(ClientOptions::default()).with_handler(Arc::new(Requester));
    follower.ask_by(&requester, producer_heartbeat()).await;
    let reply = message(
        request::SEND_REPLY_MESSAGE_V2,
        &[(properties::REPLY_TO_CLIENT, "c")],
    );
    within("delivery of every reply", async {
        for _ in 0..24 {
            assert_eq!(leader.ask(reply.clone()).await.code, response::SUCCESS);
        }
    })
    .await;
}
