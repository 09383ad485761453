//! TLS on a member's ports and on its outgoing connections.

use std::sync::Arc;
use std::time::Duration;

use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::signature::{self, Secret};
use raftmq_remoting::{Client, ClientOptions, Handler, Responder, Server, ServerOptions};
use raftmq_tls::generate::Authority;
use raftmq_tls::{ClientSettings, Connector, Settings};
use tempfile::TempDir;
use tokio::sync::mpsc;

use crate::calls::send_header;
use crate::ports::free_ports;
use crate::support::{Member, within};

const SOON: Duration = Duration::from_secs(30);
const INNER: &str =
    r#"innerClientAuthenticationCredentials={"accessKey":"brokers","secretKey":"hunter2hunter2"}"#;

fn client(settings: Option<ClientSettings>) -> Client {
    Client::new(ClientOptions {
        tls: settings.map(|it| Connector::new(&it).unwrap()),
        ..ClientOptions::default()
    })
}

fn send(topic: &str) -> RemotingCommand {
    let request = RemotingCommand::request(request::SEND_MESSAGE);
    (request.with_header(&send_header(topic, 0))).with_body(vec![7; 100_000])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_enforces_tls_on_all_ports_and_shows_no_secret() {
    let dir = TempDir::new().unwrap();
    let path = dir.path().display();
    for name in ["server", "raft"] {
        let ca = Authority::new(name).unwrap();
        let issued = ca.issue(name, &["127.0.0.1"], 10 * SOON).unwrap();
        std::fs::write(format!("{path}/{name}"), issued.cert_pem + &issued.key_pem).unwrap();
        std::fs::write(format!("{path}/{name}-ca"), ca.pem().cert_pem).unwrap();
    }
    let endpoint = free_ports();
    let members = Member::start_three_with(&format!(
        "tls.server.mode=enforcing\ntlsCertPath={path}/server\ntlsKeyPath={path}/server\n\
         raftTlsMode=enforcing\nraftTlsCertPath={path}/raft\nraftTlsKeyPath={path}/raft\n\
         raftTlsTrustCertPath={path}/raft-ca\nleaderEndpoint=127.0.0.1:{endpoint}\n\
         tls.server.keyPassword=hunter2\n{INNER}\n"
    ))
    .await;
    let verifying = client(Some(ClientSettings {
        trust: Some(dir.path().join("server-ca")),
        identity: None,
        verify_host: true,
    }));
    let call = async |client: &Client, port: u16, request| {
        (client.invoke(&format!("127.0.0.1:{port}"), request, SOON)).await
    };
    let query = || RemotingCommand::request(request::GET_BROKER_CONFIG);
    let is_open = async { while call(&verifying, endpoint, query()).await.is_err() {} };
    within("the leader endpoint", is_open).await;
    let ports = members.iter().map(|member| member.port).chain([endpoint]);
    for port in ports.flat_map(|port| [port, port - 2]) {
        let sent = call(&verifying, port, send("T")).await.unwrap();
        assert_eq!(sent.code, response::SUCCESS, "{port}: {sent:?}");
        assert!(call(&client(None), port, query()).await.is_err());
    }
    let settings = members[0].ask_by(&verifying, query()).await.body.to_bytes();
    let settings = String::from_utf8_lossy(&settings);
    assert!(settings.contains("raftTlsMode=enforcing") && !settings.contains("hunter2"));
}

/// Plays the nameserver and the leader of another broker group.
struct Others {
    port: u16,
    requests: mpsc::UnboundedSender<RemotingCommand>,
}

impl Handler for Others {
    fn handle(&self, request: RemotingCommand, responder: Responder) {
        let cluster = format!(
            r#"{{"brokerAddrTable":{{"other":{{"brokerAddrs":{{0:"127.0.0.1:{}"}},
               "brokerName":"other","cluster":"c"}}}},"clusterAddrTable":{{"c":["other"]}}}}"#,
            self.port
        );
        responder.reply(match request.code {
            request::GET_BROKER_CLUSTER_INFO => {
                RemotingCommand::success().with_body(cluster.into_bytes())
            }
            request::GET_TOPIC_CONFIG | request::GET_ROUTEINFO_BY_TOPIC => {
                RemotingCommand::response(response::TOPIC_NOT_EXIST, None)
            }
            _ => RemotingCommand::success(),
        });
        drop(self.requests.send(request));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn registration_and_topic_propagation_are_signed_and_use_tls() {
    let (port, (requests, mut received)) = (free_ports(), mpsc::unbounded_channel());
    let enforcing = Settings::read(&[("tls.server.mode".into(), "enforcing".into())], &[]);
    let options = ServerOptions {
        tls: Some(enforcing.unwrap().acceptor().unwrap()),
        ..ServerOptions::new(([127, 0, 0, 1], port).into())
    };
    let _others = Server::bind(options, Arc::new(Others { port, requests })).unwrap();
    let more = format!("namesrvAddr=127.0.0.1:{port}\ntls.enable=true\n{INNER}\n");
    let member = Member::start(&more).await;
    let mut has_arrived = async |code| {
        let next = tokio::time::timeout(Duration::from_millis(50), received.recv());
        next.await.ok().flatten().is_some_and(|request| {
            assert!(signature::verify(&request, &Secret::new("hunter2hunter2")));
            request.code == code
        })
    };
    let registered = async { while !has_arrived(request::REGISTER_BROKER).await {} };
    within("a registration", registered).await;
    // A topic is propagated only once the member has seen the nameserver's response.
    let propagated = async {
        for nth in 0.. {
            member.ask(send(&format!("T{nth}"))).await;
            for _ in 0..10 {
                if has_arrived(request::UPDATE_AND_CREATE_TOPIC).await {
                    return;
                }
            }
        }
    };
    within("a propagated topic", propagated).await;
}
