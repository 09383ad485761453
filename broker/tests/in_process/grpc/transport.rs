//! The port: TLS, PROXY headers, other protocols, and how clients are sent away.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use hyper_util::rt::TokioIo;
use raftmq_grpc::v2::Code;
use raftmq_proto::frame::RemotingCommand;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};

use super::client::{Client, endpoint, plain, poll, producer_settings, system};
use super::nodes::{Node, group, until};
use crate::ports::free_ports;
use crate::support::within;

/// Accepts any certificate, as the SDKs do that default to TLS.
#[derive(Debug)]
struct Unverified;

impl ServerCertVerifier for Unverified {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ECDSA_NISTP256_SHA256]
    }
}

#[tokio::test]
async fn tls_behind_a_proxy_header_shares_the_port_with_plaintext() {
    let node = Node::single("").await;
    let port = node.grpc_port;
    let connect = move |_| async move {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream
            .write_all(b"PROXY TCP4 192.0.2.1 192.0.2.2 5 6\r\n")
            .await?;
        #[allow(deprecated, reason = "there is only one provider")]
        let mut config = ClientConfig::builder()
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(Unverified))
            .with_no_client_auth();
        config.alpn_protocols = vec![b"h2".to_vec()];
        let name = ServerName::try_from("localhost").unwrap();
        let tls = TlsConnector::from(Arc::new(config))
            .connect(name, stream)
            .await?;
        assert_eq!(tls.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
        std::io::Result::Ok(TokioIo::new(tls))
    };
    let channel = endpoint(port)
        .connect_with_connector(tower::service_fn(connect))
        .await;
    Client::over(channel.unwrap(), "c").send(plain("m")).await;
    let received = node.client("d").await.receive_all(1).await;
    assert_eq!(system(&received[0]).born_host, "192.0.2.1:5");
}

#[tokio::test]
async fn a_stop_completes_long_polls_and_ends_telemetry() {
    let node = Node::single("").await;
    let client = node.client("c").await;
    node.create_topic("T", "").await;
    let mut telemetry = client.telemetry(producer_settings()).await;
    telemetry.settings().await;
    let stop = async {
        until("a long poll", async || node.used("pops") == 1).await;
        node.stop().await;
    };
    let (received, ()) = tokio::join!(within("a response", client.receive(poll(60_000))), stop);
    assert_eq!(received, []);
    let ended = telemetry.next().await.unwrap_err();
    assert!(ended.message().contains("stopping"), "{ended}");
}

#[tokio::test]
async fn the_endpoint_port_follows_the_leader_and_a_partitioned_front_sends_clients_away() {
    let port = free_ports();
    let mut nodes = group("a", 3, &format!("leaderEndpointGrpcPort={port}")).await;
    let serves = async |nodes: &[Node]| {
        let client = Client::over(endpoint(port).connect_lazy(), "c");
        let is_ok = client.heartbeat().await.is_ok();
        let is_connected = |node: &Node| node.used("connections") > 0;
        is_ok && nodes.iter().all(|node| is_connected(node) == node.leads())
    };
    until("the first leader", async || serves(&nodes).await).await;
    nodes.remove(0).broker.abandon().await;
    until("the next leader", async || serves(&nodes).await).await;

    let client = nodes[0].client("c").await;
    let mut telemetry = client.telemetry(producer_settings()).await;
    telemetry.settings().await;
    nodes.remove(1).broker.abandon().await;
    let ended = telemetry.next().await.unwrap_err();
    assert_eq!(ended.code(), tonic::Code::Unavailable);
    assert!(client.heartbeat().await.is_err());
}

struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

#[tokio::test]
async fn the_binary_serves_grpc_and_explains_a_client_on_the_wrong_port() {
    let (port, directory) = (free_ports(), tempfile::TempDir::new().unwrap());
    let mut process = Command::new(env!("CARGO_BIN_EXE_mqbroker"))
        .args([
            "--enable-proxy",
            "bindAddress=127.0.0.1",
            "brokerIP1=127.0.0.1",
        ])
        .args([
            "metricsExporterType=DISABLE",
            "mappedFileSizeCommitLog=16777216",
        ])
        .args([
            format!("listenPort={port}"),
            format!("grpcServerPort={}", port - 1),
        ])
        .args(["enableDLegerCommitLog=true", "dLegerSelfId=n0"])
        .arg(format!("dLegerPeers=n0-127.0.0.1:{}", port + 1))
        .arg(format!("storePathRootDir={}", directory.path().display()))
        .env_remove("NAMESRV_ADDR")
        .env_remove("RUST_LOG")
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map(Process)
        .unwrap();
    let (sender, mut lines) = tokio::sync::mpsc::unbounded_channel();
    let log = BufReader::new(process.0.stderr.take().unwrap()).lines();
    std::thread::spawn(move || {
        log.map_while(Result::ok)
            .try_for_each(|line| sender.send(line))
    });
    let mut logs = async |text: &str| {
        let found = async { while !lines.recv().await.unwrap().contains(text) {} };
        within(text, found).await;
    };
    logs("boot success").await;
    let client = Client::connect(port - 1, "c").await;
    assert_eq!(client.heartbeat().await.unwrap(), Code::Ok);

    let mut remoting = std::net::TcpStream::connect(("127.0.0.1", port - 1)).unwrap();
    remoting
        .write_all(&RemotingCommand::request(105).encode())
        .unwrap();
    logs("connect to a nameserver").await;
    let misdirected = Client::over(endpoint(port).connect_lazy(), "c");
    assert!(misdirected.heartbeat().await.is_err());
    logs("connect to a broker's grpcServerPort").await;
}
