//! Remoting over TLS, trusted proxies, and signatures.

use std::time::Duration;

use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::signature::{self, Credentials};
use raftmq_remoting::{Client, ClientError, ClientOptions, Server, ServerOptions};
use raftmq_tls::generate::Authority;
use raftmq_tls::{Acceptor, ClientSettings, Connector, Settings, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::common::{ECHO, KEEP, LARGE, Raw, SOON, eventually, options, request, serve};

pub(crate) fn settings(pairs: &[(&str, &str)]) -> Settings {
    let pairs = pairs.iter().map(|(k, v)| (k.to_string(), v.to_string()));
    Settings::read(&[], &pairs.collect::<Vec<_>>()).unwrap()
}

pub(crate) fn with_tls(acceptor: &Acceptor) -> ServerOptions {
    let tls = Some(acceptor.clone());
    ServerOptions { tls, ..options() }
}

pub(crate) fn unverified() -> Connector {
    Connector::new(&ClientSettings::default()).unwrap()
}

pub(crate) fn client(tls: Option<Connector>) -> Client {
    Client::new(ClientOptions {
        tls,
        ..ClientOptions::default()
    })
}

async fn echo(client: &Client, server: &Server, body: Vec<u8>) -> Result<(), ClientError> {
    let address = server.local_addr().to_string();
    let response = client.invoke(&address, request(ECHO, 0, body.clone()), SOON);
    assert!(response.await?.body.to_bytes() == body);
    Ok(())
}

async fn raw_tls(server: &Server, before: &[u8]) -> Stream<TcpStream> {
    let mut socket = TcpStream::connect(server.local_addr()).await.unwrap();
    socket.write_all(before).await.unwrap();
    let connector = unverified();
    let stream = connector.connect(socket, "localhost", server.local_addr());
    stream.await.unwrap()
}

#[tokio::test]
async fn the_mode_decides_who_is_served() {
    for (mode, served) in [
        ("disabled", [true, false]),
        ("permissive", [true, true]),
        ("enforcing", [false, true]),
    ] {
        let acceptor = settings(&[("tls.server.mode", mode)]).acceptor().unwrap();
        let (server, _handler) = serve(with_tls(&acceptor));
        let clients = [client(None), client(Some(unverified()))];
        for (client, is_served) in clients.iter().zip(served) {
            assert_eq!(
                echo(client, &server, vec![1]).await.is_ok(),
                is_served,
                "{mode}"
            );
        }
        assert_eq!(acceptor.plain_connections(), u64::from(served[0]));
        drop(clients);
        eventually("none is counted", || acceptor.plain_connections() == 0).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frames_of_all_sizes_are_pipelined() {
    let (server, _handler) = serve(with_tls(&Acceptor::self_signed().unwrap()));
    let (server, client) = (std::sync::Arc::new(server), client(Some(unverified())));
    let mut calls = JoinSet::new();
    for size in (0..300).map(|n| n * n).chain([8 << 20, 1]) {
        let (server, client) = (server.clone(), client.clone());
        let body = (0..size).map(|at| (at % 251) as u8).collect();
        calls.spawn(async move { echo(&client, &server, body).await.unwrap() });
    }
    calls.join_all().await;
}

#[tokio::test]
async fn small_responses_share_records() {
    const COUNT: usize = 64;
    let (server, handler) = serve(with_tls(&Acceptor::self_signed().unwrap()));
    let mut stream = raw_tls(&server, b"").await;
    let requests = request(KEEP, 1, "").encode().repeat(COUNT);
    stream.write_all(&requests).await.unwrap();
    eventually("all arrive", || handler.kept.lock().len() == COUNT).await;
    for (_, responder) in handler.kept.lock().drain(..) {
        responder.reply(RemotingCommand::success());
    }
    let mut header = [0; 5];
    stream.socket().peek(&mut header).await.unwrap();
    let record = usize::from(u16::from_be_bytes([header[3], header[4]]));
    let frame = 4 + stream.read_u32().await.unwrap() as usize;
    assert!(
        record >= COUNT * frame,
        "{record} bytes for frames of {frame}"
    );
}

#[tokio::test]
async fn peers_that_stall_are_disconnected() {
    let stall = Duration::from_millis(100);
    let (server, handler) = serve(ServerOptions {
        read_stall: stall,
        write_stall: stall,
        ..with_tls(&Acceptor::self_signed().unwrap())
    });
    let unread = request(LARGE, 1, "").encode().repeat(500);
    for (bytes, closed) in [(&unread[..], 1), (&unread[..10], 2)] {
        let mut stream = raw_tls(&server, b"").await;
        stream.write_all(bytes).await.unwrap();
        eventually("it is closed", || handler.closed.lock().len() == closed).await;
    }
}

#[tokio::test]
async fn a_stop_delivers_the_last_responses() {
    let (server, handler) = serve(with_tls(&Acceptor::self_signed().unwrap()));
    let mut stream = raw_tls(&server, b"").await;
    let requests = request(LARGE, 1, "").encode().repeat(50);
    stream.write_all(&requests).await.unwrap();
    eventually("all arrive", || handler.handled.lock().len() == 50).await;
    let mut received = Vec::new();
    let ((), read) = tokio::join!(server.shutdown(), stream.read_to_end(&mut received));
    assert!(read.unwrap() > 50 * 64 * 1024);
}

#[tokio::test]
async fn client_certificates_follow_a_reloaded_ca() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        std::fs::write(dir.path().join(name), text).unwrap();
        dir.path().join(name)
    };
    let cas = ["old", "new"].map(|name| (name, Authority::new(name).unwrap()));
    let connectors = cas.each_ref().map(|(name, ca)| {
        let issued = ca.issue("client", &[], 10 * SOON).unwrap();
        let both = write(name, &(issued.cert_pem + &issued.key_pem));
        let identity = Some((both.clone(), both));
        Connector::new(&ClientSettings {
            identity,
            ..ClientSettings::default()
        })
        .ok()
    });
    let trust = write("ca.pem", &cas[0].1.pem().cert_pem);
    let acceptor = settings(&[
        ("tls.server.need.client.auth", "require"),
        ("tls.server.authClient", "true"),
        ("tls.server.trustCertPath", trust.to_str().unwrap()),
    ]);
    let acceptor = acceptor.acceptor().unwrap();
    let (server, _handler) = serve(with_tls(&acceptor));
    let is_served = async |tls| echo(&client(tls), &server, vec![1]).await.is_ok();
    let [old, new] = connectors;
    assert!(is_served(old.clone()).await && !is_served(new.clone()).await);
    assert!(!is_served(Some(unverified())).await);
    write("ca.pem", &cas[1].1.pem().cert_pem);
    eventually("the reload", || {
        acceptor.certificates()[0].subject == "CN=new"
    })
    .await;
    assert!(!is_served(old).await && is_served(new).await);
}

#[tokio::test]
async fn only_trusted_proxies_name_the_source() {
    let header = b"PROXY TCP4 192.0.2.1 192.0.2.2 5 6\r\n";
    for (proxies, source, is_trusted) in [
        ("127.0.0.0/8", "192.0.2.1", true),
        ("192.0.2.1", "127.0.0.1", false),
    ] {
        let (server, handler) = serve(ServerOptions {
            proxies: proxies.parse().unwrap(),
            ..with_tls(&Acceptor::self_signed().unwrap())
        });
        let _stream = raw_tls(&server, header).await;
        eventually("it is open", || handler.opened.lock().len() == 1).await;
        let mut direct = Raw::connect(server.local_addr()).await;
        direct.send_all(&[request(ECHO, 1, "")]).await;
        direct.receive().await.unwrap();
        let opened = handler.opened.lock();
        assert_eq!(opened[0].peer().to_string(), "192.0.2.1:5");
        assert_eq!(opened[0].source().ip().to_string(), source);
        assert!(!opened[0].is_trusted_proxy());
        assert_eq!(opened[1].is_trusted_proxy(), is_trusted);
    }
}

#[tokio::test]
async fn credentials_sign_every_request() {
    let (server, handler) = serve(options());
    let credentials = Credentials::new("user", "password");
    let client = Client::new(ClientOptions {
        credentials: Some(credentials.clone()),
        ..ClientOptions::default()
    });
    let address = server.local_addr().to_string();
    let connection = client.connection(&address).await.unwrap();
    connection.send_oneway(request(ECHO, 0, "a")).unwrap();
    echo(&client, &server, vec![1]).await.unwrap();
    let handled = handler.handled.lock();
    let signed = (handled.iter()).filter(|it| signature::verify(it, &credentials.secret));
    assert_eq!(signed.count(), 2);
}
