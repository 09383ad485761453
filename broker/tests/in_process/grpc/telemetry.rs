//! Settings, transaction checks, and what tools see of gRPC clients.

use raftmq_grpc::v2::retry_policy::Strategy;
use raftmq_grpc::v2::settings::PubSub;
use raftmq_grpc::v2::telemetry_command::Command;
use raftmq_grpc::v2::*;
use raftmq_proto::body::{
    CmResult, ConsumeMessageDirectlyResult, ConsumerConnection, ConsumerRunningInfo,
};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;

use super::client::{consumer_settings, message, producer_settings};
use super::nodes::{Cluster, Node, until};
use crate::calls::{command, send_header};

#[tokio::test]
async fn settings_follow_the_consumer_group_and_the_sdk() {
    let node = Node::single("").await;
    node.create_topic("T", "+message.type=FIFO").await;
    let client = node.client("c").await;
    for language in [Language::Java, Language::NodeJs] {
        let mut own = consumer_settings();
        own.user_agent.get_or_insert_default().language = language.into();
        let settings = client.telemetry(own).await.settings().await;
        assert!(matches!(settings.pub_sub, Some(PubSub::Subscription(it)) if it.fifo()));
        let policy = settings.backoff_policy.unwrap();
        assert_eq!(policy.max_attempts, 17);
        let is_list = matches!(policy.strategy, Some(Strategy::CustomizedBackoff(_)));
        assert_eq!(is_list, language == Language::Java);
    }
}

#[tokio::test]
async fn transactions_are_checked_by_local_and_remote_groups() {
    let cluster = Cluster::start(1, "transactionCheckInterval=200\ntransactionTimeOut=200").await;
    let client = cluster.a.client("c").await;
    let mut telemetry = client.telemetry(producer_settings()).await;
    telemetry.settings().await;
    let mut open = Vec::new();
    // One for each queue of both broker groups.
    for id in ["0", "1", "2", "3"] {
        let half = message(id, |it| it.set_message_type(MessageType::Transaction));
        open.push((id, client.send(half).await.transaction_id));
    }
    while !open.is_empty() {
        let Ok(Command::RecoverOrphanedTransactionCommand(check)) = telemetry.next().await else {
            panic!("no check");
        };
        let (id, body) = (check.transaction_id, check.message.unwrap().body);
        assert_eq!(
            client.end(&id, TransactionResolution::Commit).await,
            Code::Ok
        );
        open.retain(|sent| sent.0 != body || sent.1 != id);
    }
    client.receive_all(4).await;
}

#[tokio::test]
async fn tools_list_and_reach_the_consumers_of_all_fronts() {
    let cluster = Cluster::start(3, "").await;
    let (asked, other) = (&cluster.b[1], &cluster.b[2]);
    asked.create_topic("T", "").await;
    cluster.nameserver.until_listed("T", 1).await;
    let mut streams = Vec::new();
    for (node, id) in [(other, "member"), (&cluster.a, "remote")] {
        let mut stream = node.client(id).await.telemetry(consumer_settings()).await;
        stream.settings().await;
        streams.push((id, stream));
    }
    let listed = async || {
        let list = command(
            request::GET_CONSUMER_CONNECTION_LIST,
            &[("consumerGroup", "g")],
        );
        let list = ConsumerConnection::from_json(&asked.remoting(list).await.body.into_bytes());
        list.unwrap_or_default().connection_set.len()
    };
    until("both consumers", async || listed().await == 2).await;
    let mut send = RemotingCommand::request(request::SEND_MESSAGE_V2).with_body("m");
    send_header("T", 0).encode_v2(&mut send.ext_fields);
    let sent = cluster.b[0].remoting(send).await;
    let message_id = sent.ext_fields.get("msgId").unwrap();
    let has_applied = async || asked.broker.group().store().state.next_offset("T", 0) == 1;
    until("the message", has_applied).await;

    for (id, stream) in &mut streams {
        let fields = [
            ("consumerGroup", "g"),
            ("clientId", id),
            ("jstackEnable", "true"),
            ("msgId", message_id),
        ];
        let mut ask = async |code| {
            let respond = async {
                let result = match stream.next().await.unwrap() {
                    Command::PrintThreadStackTraceCommand(PrintThreadStackTraceCommand {
                        nonce,
                    }) => {
                        let thread_stack_trace = Some("main".to_owned());
                        Command::ThreadStackTrace(ThreadStackTrace {
                            nonce,
                            thread_stack_trace,
                        })
                    }
                    Command::VerifyMessageCommand(VerifyMessageCommand { nonce, message }) => {
                        assert_eq!(message.unwrap().body, "m");
                        Command::VerifyMessageResult(VerifyMessageResult { nonce })
                    }
                    other => panic!("{other:?}"),
                };
                stream.send(result);
            };
            let (response, ()) = tokio::join!(asked.remoting(command(code, &fields)), respond);
            response.body.into_bytes()
        };
        let info = ask(request::GET_CONSUMER_RUNNING_INFO).await;
        let info = ConsumerRunningInfo::from_json(&info).unwrap();
        assert_eq!(info.jstack.as_deref(), Some("main"));
        assert_eq!(info.subscription_set[0].topic, "T");
        let result = ask(request::CONSUME_MESSAGE_DIRECTLY).await;
        let result = ConsumeMessageDirectlyResult::from_json(&result).unwrap();
        assert_eq!(result.consume_result, CmResult::Success);
    }
    drop(streams);
    until("no consumer", async || listed().await == 0).await;
}
