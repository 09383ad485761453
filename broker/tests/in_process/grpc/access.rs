//! Access control for every RPC: on the leader, through a follower, and relayed to another group.

use raftmq_grpc::v2::*;
use raftmq_proto::code::request;
use raftmq_proto::signature::Credentials;
use raftmq_proto::table::FEATURE_LEVEL_ACCESS;

use super::client::*;
use super::lite::change;
use super::nodes::{Cluster, Node, group, until};
use crate::access::{ENFORCED, credentials, policy, signed, user_requests};
use crate::calls::{command, create_topics};

const PRODUCER: [&str; 1] = ["Allow Pub Topic:T"];
const CONSUMER: [&str; 2] = ["Allow Sub Topic:T", "Allow Sub Group:g"];

async fn prepare(node: &Node, users: &[(&str, &[&str])]) {
    let level = || node.broker.group().store().state.feature_level();
    until("feature level 5", async || level() >= FEATURE_LEVEL_ACCESS).await;
    let users = users.iter().map(|(user, it)| user_requests(user, it));
    for request in users.flatten() {
        let response = node.remoting(request).await;
        assert_eq!(response.code, 0, "{:?}", response.remark);
    }
}

async fn client(node: &Node, user: &str) -> Client {
    node.client("id").await.signing(credentials(user))
}

/// What the calls refer to.
struct Handles {
    received: Message,
    transaction: String,
    recall: String,
}

/// The status of a call; `None` for an RPC that is not implemented.
async fn call(client: &Client, rpc: &str, handles: &Handles) -> Option<Code> {
    let (topic, group, mut api) = (resource("T"), resource("g"), client.api());
    macro_rules! unary {
        ($method:ident, $request:expr) => {
            code(
                &api.$method(client.request($request))
                    .await
                    .unwrap()
                    .get_ref()
                    .status,
            )
        };
    }
    Some(match rpc {
        "QueryRoute" => code(&client.route("T").await.status),
        "SendMessage" => code(&client.try_send(vec![plain("m")]).await.status),
        "EndTransaction" => {
            client
                .end(&handles.transaction, TransactionResolution::Rollback)
                .await
        }
        "RecallMessage" => code(&client.recall(&handles.recall).await.status),
        "ReceiveMessage" => client.try_receive(client.request(poll(0))).await.0,
        "AckMessage" => client.ack(&handles.received).await,
        "ChangeInvisibleDuration" => client.change(&handles.received, 60_000).await.0,
        "Heartbeat" => unary!(
            heartbeat,
            HeartbeatRequest {
                group,
                ..Default::default()
            }
        ),
        "NotifyClientTermination" => {
            unary!(
                notify_client_termination,
                NotifyClientTerminationRequest { group }
            )
        }
        "QueryAssignment" => {
            let endpoints = mapped_endpoints();
            unary!(
                query_assignment,
                QueryAssignmentRequest {
                    topic,
                    group,
                    endpoints
                }
            )
        }
        "ForwardMessageToDeadLetterQueue" => {
            let receipt_handle = system(&handles.received).receipt_handle().to_owned();
            let request = ForwardMessageToDeadLetterQueueRequest {
                topic,
                group,
                receipt_handle,
                ..Default::default()
            };
            unary!(forward_message_to_dead_letter_queue, request)
        }
        "Telemetry" => {
            let command = TelemetryCommand {
                command: Some(telemetry_command::Command::Settings(consumer_settings())),
                status: None,
            };
            let commands = client.request(futures::stream::iter([command]));
            match async { api.telemetry(commands).await?.get_mut().message().await }.await {
                Ok(_) => Code::Ok,
                Err(it) if it.code() == tonic::Code::PermissionDenied => Code::Unauthorized,
                Err(other) => panic!("{other:?}"),
            }
        }
        "SyncLiteSubscription" => {
            client
                .sync(change(LiteSubscriptionAction::PartialAdd, &["a"]))
                .await
        }
        "PullMessage" | "UpdateOffset" | "GetOffset" | "QueryOffset" => {
            return None;
        }
        _ => panic!("{rpc} lacks a line in this test"),
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn every_rpc_needs_its_permissions() {
    let nodes = group("a", 3, &format!("{ENFORCED}recallMessageEnable=true")).await;
    let users: [(&str, &[&str]); 5] = [
        ("nobody", &[]),
        ("producer", &PRODUCER),
        ("consumer", &CONSUMER),
        ("topic", &CONSUMER[..1]),
        ("group", &CONSUMER[1..]),
    ];
    prepare(&nodes[0], &users).await;
    let root = client(&nodes[0], "root").await;
    root.send(plain("first")).await;
    let half = message("half", |it| it.set_message_type(MessageType::Transaction));
    let delayed = message("delayed", |it| {
        it.set_message_type(MessageType::Delay);
        let due = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() + 3600;
        it.delivery_timestamp.get_or_insert_default().seconds = due.cast_signed();
    });
    let handles = Handles {
        received: root.receive_all(1).await.remove(0),
        transaction: root.send(half).await.transaction_id,
        recall: root.send(delayed).await.recall_handle,
    };
    let service = include_str!("../../../grpc/proto/messaging.proto");
    let rpcs = service.split("\n  rpc ").skip(1);
    let rpcs: Vec<_> = rpcs.filter_map(|it| it.split('(').next()).collect();
    assert!(rpcs.len() >= 17, "{rpcs:?}");
    for (node, rpc) in nodes[..2]
        .iter()
        .flat_map(|it| rpcs.iter().map(move |rpc| (it, *rpc)))
    {
        let allowed: &[&str] = match rpc {
            "QueryRoute" => &["producer", "consumer", "topic"],
            "SendMessage" | "EndTransaction" | "RecallMessage" => &["producer"],
            "Heartbeat" | "NotifyClientTermination" => &["consumer", "group"],
            _ => &["consumer"],
        };
        let anonymous = node.client("id").await;
        let forged = anonymous
            .clone()
            .signing(Credentials::new("root", "a guess"));
        let mut clients = vec![("anonymous", anonymous), ("forged", forged)];
        for (user, _) in users {
            clients.push((user, client(node, user).await));
        }
        for (who, client) in clients {
            if let Some(code) = call(&client, rpc, &handles).await {
                let is_denied = code == Code::Unauthorized;
                assert_eq!(
                    is_denied,
                    !allowed.contains(&who),
                    "{rpc} as {who}: {code:?}"
                );
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_remote_group_checks_the_client_and_not_the_front() {
    let inner =
        r#"innerClientAuthenticationCredentials={"accessKey":"inner","secretKey":"12345678x"}"#;
    let cluster = Cluster::start(1, &format!("{ENFORCED}{inner}")).await;
    let (front, remote) = (&cluster.a, &cluster.b[0]);
    let both = ["Allow Pub,Sub Topic:T", "Allow Sub Group:g"];
    prepare(front, &[("app", &both), ("eve", &both)]).await;
    prepare(remote, &[("app", &both), ("eve", &[])]).await;
    remote
        .remoting(signed("root", create_topics(["T"], 1)))
        .await;
    cluster.nameserver.until_listed("T", 1).await;
    let (app, eve) = (client(front, "app").await, client(front, "eve").await);
    let rejected = eve.try_send(vec![plain("m")]).await;
    assert_eq!(code(&rejected.status), Code::Unauthorized);
    app.send(plain("m")).await;
    assert_eq!(
        eve.try_receive(eve.request(poll(0))).await.0,
        Code::Unauthorized
    );
    let message = app.receive_all(1).await.remove(0);
    assert_eq!(eve.ack(&message).await, Code::Unauthorized);
    assert_eq!(app.ack(&message).await, Code::Ok);

    let revoke = async {
        until("a long poll", async || front.used("pops") > 0).await;
        remote.remoting(policy("app", &["Deny Sub Group:g"])).await
    };
    let ((status, _), _) = tokio::join!(app.try_receive(app.request(poll(60_000))), revoke);
    assert_eq!(status, Code::Unauthorized);
}

#[tokio::test(flavor = "multi_thread")]
async fn another_user_cannot_end_the_calls_of_a_client_id() {
    let node = Node::single(ENFORCED).await;
    prepare(&node, &[("app", &CONSUMER), ("eve", &[])]).await;
    let [root, app, eve] = [
        client(&node, "root").await,
        client(&node, "app").await,
        client(&node, "eve").await,
    ];
    node.remoting(signed("root", create_topics(["T"], 1))).await;
    let interfere = async {
        until("a long poll", async || node.used("pops") > 0).await;
        let terminate = eve.request(NotifyClientTerminationRequest::default());
        eve.api()
            .notify_client_termination(terminate)
            .await
            .unwrap();
        root.send(plain("m")).await
    };
    let (received, _) = tokio::join!(app.receive(poll(60_000)), interfere);
    assert_eq!(received.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_receive_gets_no_message_after_a_revocation() {
    let nodes = group("a", 3, ENFORCED).await;
    prepare(&nodes[0], &[]).await;
    let root = client(&nodes[0], "root").await;
    root.send(plain("first")).await;
    root.receive_all(1).await;
    let fields = [("consumerGroup", "g"), ("topic", "T"), ("queueId", "-1")];
    let info = signed("root", command(request::POLLING_INFO, &fields));
    let until_held = async |count: &str| {
        until("the long polls", async || {
            let response = nodes[0].remoting(info.clone()).await;
            response.ext_fields.get("pollingNum") == Some(count)
        })
        .await;
    };
    // Through the leader and through a follower.
    for (user, node) in [("a", 0), ("b", 1), ("c", 0), ("d", 1)] {
        prepare(&nodes[0], &[(user, &CONSUMER)]).await;
        let delete = command(request::AUTH_DELETE_USER, &[("username", user)]);
        let revocation = match user < "c" {
            true => policy(user, &["Deny Sub Topic:T"]),
            false => signed("root", delete),
        };
        let revoke = async {
            until_held("1").await;
            assert_eq!(nodes[2].remoting(revocation).await.code, 0);
            root.send(plain("secret")).await;
        };
        let app = client(&nodes[node], user).await;
        let (received, ()) = tokio::join!(app.try_receive(app.request(poll(60_000))), revoke);
        assert_eq!(received, (Code::Unauthorized, Vec::new()), "{user}");
        assert_eq!(root.receive_all(1).await[0].body, "secret");
        until_held("0").await;
    }
}
