//! Settings, files and handshakes, over connections in memory.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use rcgen::{KeyPair, SigningKey as _};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};

use crate::generate::{Authority, Issued};
use crate::pem::{self, File};
use crate::verify::{Trust, Verifier};
use crate::*;

const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
const PEER: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);
const SERVER: &str = "tls.server.certPath=DIR/server.pem tls.server.keyPath=DIR/server.key";
const CLIENT: &str = "tls.client.certPath=DIR/client.pem tls.client.keyPath=DIR/client.key";
const VERIFY_SERVER: &str = "tls.client.authServer=true tls.client.trustCertPath=DIR/ca.pem";
const VERIFY_CLIENT: &str = "tls.server.need.client.auth=require tls.server.authClient=true \
    tls.server.trustCertPath=DIR/ca.pem";

/// A directory with `ca`, `server` and `client`, each as `.pem` and `.key`.
struct Files {
    dir: TempDir,
    ca: Authority,
}

impl Files {
    fn new() -> Self {
        let (dir, ca) = (TempDir::new().unwrap(), Authority::new("CA").unwrap());
        let files = Self { dir, ca };
        files.put("ca", &files.ca.pem());
        for name in ["server", "client"] {
            files.put(name, &files.ca.issue(name, &["broker"], YEAR).unwrap());
        }
        files
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        std::fs::write(self.path(name), bytes).unwrap();
    }

    fn put(&self, name: &str, issued: &Issued) {
        self.write(&format!("{name}.pem"), &issued.cert_pem);
        self.write(&format!("{name}.key"), &issued.key_pem);
    }

    fn pairs(&self, text: &str) -> Vec<(String, String)> {
        let text = text.replace("DIR", self.dir.path().to_str().unwrap());
        let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
        pairs.map(|(k, v)| (k.to_owned(), v.to_owned())).collect()
    }

    fn settings(&self, parts: &[&str]) -> Result<Settings, Error> {
        Settings::read(
            &self.pairs("tls.enable=true"),
            &self.pairs(&parts.join(" ")),
        )
    }

    fn sides(&self, parts: &[&str]) -> (Acceptor, Connector) {
        let settings = self.settings(parts).unwrap();
        let connector = settings.connector().unwrap().unwrap();
        (settings.acceptor().unwrap(), connector)
    }

    async fn talk(&self, parts: &[&str]) -> Outcome {
        let (acceptor, connector) = self.sides(parts);
        talk(&acceptor, &connector, "broker").await
    }

    fn member(&self, name: &str) -> MemberFiles {
        MemberFiles {
            certificate: self.path(&format!("{name}.pem")),
            key: self.path(&format!("{name}.key")),
            trust: self.path("ca.pem"),
            client_trust: None,
        }
    }
}

/// The errors of the server and of the client.
type Outcome = Result<(), [String; 2]>;

async fn exchange(
    accept: impl AsyncFnOnce(DuplexStream, Vec<u8>) -> io::Result<Stream<DuplexStream>>,
    connect: impl AsyncFnOnce(DuplexStream) -> io::Result<Stream<DuplexStream>>,
) -> Outcome {
    let (mut near, far) = duplex(64 * 1024);
    let server = async move {
        let first = vec![near.read_u8().await?];
        let mut stream = accept(near, first).await?;
        let byte = stream.read_u8().await?;
        stream.write_u8(byte).await
    };
    let client = async move {
        let mut stream = connect(far).await?;
        stream.write_u8(7).await?;
        stream.read_u8().await.map(|byte| assert_eq!(byte, 7))
    };
    match tokio::join!(Box::pin(server), Box::pin(client)) {
        (Ok(()), Ok(())) => Ok(()),
        (server, client) => Err([server, client].map(|it| format!("{it:?}"))),
    }
}

async fn talk(acceptor: &Acceptor, connector: &Connector, host: &str) -> Outcome {
    let accept = async |socket, first| acceptor.accept(socket, first, PEER, false).await;
    exchange(accept, async |it| connector.connect(it, host, PEER).await).await
}

async fn meet(server: &MemberTls, client: &MemberTls) -> Outcome {
    let accept = async |socket, first| server.accept(socket, first, PEER).await;
    exchange(accept, async |it| client.connect(it, PEER).await).await
}

#[track_caller]
fn assert_fails(outcome: Outcome, expected: [&str; 2]) {
    let errors = outcome.unwrap_err();
    let fits = errors[0].contains(expected[0]) && errors[1].contains(expected[1]);
    assert!(fits, "{errors:?}");
}

async fn until(condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let waited = tokio::time::timeout(Duration::from_secs(30), wait).await;
    waited.unwrap();
}

/// Signs the certificate again without its version and extensions.
fn version_1(issued: &Issued, ca: &Authority) -> Issued {
    let der = |tag: u8, content: &[u8]| {
        let length = match u16::try_from(content.len()).unwrap().to_be_bytes() {
            [0, short @ 0..128] => vec![short],
            [0, low] => vec![0x81, low],
            [high, low] => vec![0x82, high, low],
        };
        [&[tag], &length[..], content].concat()
    };
    let original = CertificateDer::from_pem_slice(issued.cert_pem.as_bytes()).unwrap();
    let parsed = pem::parse(&original).unwrap();
    let (tbs, key) = (parsed.tbs_certificate.as_ref(), parsed.public_key().raw);
    let after =
        |part: &[u8]| tbs.windows(part.len()).position(|it| it == part).unwrap() + part.len();
    let tbs = der(0x30, &tbs[after(&[0xa0, 3, 2, 1, 2])..after(key)]);
    let signature = KeyPair::from_pem(&ca.pem().key_pem).unwrap().sign(&tbs);
    let signature = der(3, &[&[0], &signature.unwrap()[..]].concat());
    let ecdsa_sha256 = der(0x30, &der(6, &[0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2]));
    let certificate = der(0x30, &[tbs, ecdsa_sha256, signature].concat());
    let text = base64::Engine::encode(&base64::prelude::BASE64_STANDARD, certificate);
    Issued {
        cert_pem: format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n"),
        key_pem: issued.key_pem.clone(),
    }
}

#[test]
fn later_sources_win_however_the_file_is_saved() {
    let files = Files::new();
    let text = "\u{feff}tls.server.mode = Enforcing \t\r\ntls.server.mod=x\r\ntls.server.keyPassword=pw\r\n";
    files.write("tls.properties", text);
    let java = files.pairs("tls.server.mode=disabled tls.config.file=DIR/tls.properties");
    let read = |own| Settings::read(&java, &files.pairs(own)).unwrap();
    let settings = read("tls.server.mode=");
    assert_eq!(settings.acceptor().unwrap().mode(), Mode::Enforcing);
    assert!(settings.warnings()[0].contains("line 2: tls.server.mod is not known"));
    assert!(!format!("{settings:?}").contains("\"pw\""));
    assert!(settings.connector().unwrap().is_none());
    assert!(settings.for_broker().connector().unwrap().is_some());
    let own = read("tls.server.mode=permissive").acceptor().unwrap();
    assert_eq!(own.mode(), Mode::Permissive);
}

#[test]
fn unusable_settings_and_files_are_errors() {
    let files = Files::new();
    files.write("empty", "\r\n");
    files.write("bad.properties", "\ntls.enable=yes");
    files.write("encrypted", "-----BEGIN ENCRYPTED PRIVATE KEY-----\n");
    files.write("traditional", "Proc-Type: 4,ENCRYPTED\n");
    files.write("half", &files.ca.pem().cert_pem[..200]);
    files.write("key.half", &files.ca.pem().key_pem[..100]);
    for (setting, expected) in [
        ("tls.server.mode=enforce", "disabled, permissive, enforcing"),
        ("tls.server.need.client.auth=1", "none, optional, require"),
        ("tls.config.file=DIR/missing", "cannot be read"),
        ("tls.config.file=DIR/empty", "is empty"),
        ("tls.protocols=TLSv1.1", "TLSv1.3, TLSv1.2"),
        ("tls.ciphers=RC4", "TLS_AES_128_GCM_SHA256"),
        ("tlsCertPath=DIR/empty", "has no certificate"),
        ("tlsCertPath=DIR/half", "truncated"),
        ("tlsCertPath=DIR", "not a regular file"),
        ("tlsKeyPath=DIR/key.half", "no complete private key"),
        ("tlsKeyPath=DIR/encrypted", "truncated or corrupt"),
        ("tlsKeyPath=DIR/traditional", "openssl pkey"),
        ("tlsKeyPath=DIR/client.key", "does not match"),
        (
            "tls.client.keyPath=DIR/client.key",
            "without tls.client.certPath",
        ),
        ("tls.client.verifyHost=true", "trustCertPath is required"),
        (
            "tls.server.need.client.auth=optional tls.server.authClient=true",
            "trustCertPath is required",
        ),
    ] {
        let settings = files.settings(&[SERVER, setting]);
        let made = settings.and_then(|it| it.acceptor().and_then(|_| it.connector()));
        let error = made.unwrap_err().to_string();
        assert!(error.contains(expected), "{setting}: {error}");
    }
    let error = Settings::read(&files.pairs("tls.config.file=DIR/bad.properties"), &[]);
    assert!(
        (error.unwrap_err().to_string()).contains("bad.properties: line 2: tls.enable = 'yes'")
    );
    let real = files.settings(&["tls.test.mode.enable=false"]).unwrap();
    assert_eq!(
        real.acceptor().unwrap_err().setting(),
        Some("tls.server.certPath")
    );
}

#[tokio::test]
async fn encrypted_keys_work_on_both_sides() {
    let files = Files::new();
    let mut samples = include_str!("encrypted-keys.txt").lines();
    let [plain, encrypted] = ["", "ENCRYPTED "].map(|kind| {
        let (_, key) = samples.next().unwrap().split_once(": ").unwrap();
        format!("-----BEGIN {kind}PRIVATE KEY-----\r\n{key}\r\n-----END {kind}PRIVATE KEY-----\r\n")
    });
    let certificate = rcgen::CertificateParams::default();
    let certificate = certificate.self_signed(&KeyPair::from_pem(&plain).unwrap());
    let issued = Issued {
        cert_pem: certificate.unwrap().pem(),
        key_pem: encrypted,
    };
    files.put("server", &issued);
    files.put("client", &issued);
    let file = "tls.config.file=DIR/tls.properties tls.server.need.client.auth=require";
    let passwords = "tls.server.keyPassword=größe #1  \ntls.client.keyPassword='größe #1' # old";
    files.write("tls.properties", passwords);
    files.talk(&[SERVER, CLIENT, file]).await.unwrap();
    for (password, expected) in [
        ("", "tls.server.keyPassword is not set"),
        ("tlsKeyPassword=hunter2", "keyPassword does not decrypt"),
    ] {
        let settings = files.settings(&[SERVER, password]).unwrap();
        let error = settings.acceptor().unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        assert!(!format!("{error} {settings:?}").contains("hunter2"));
    }
}

#[tokio::test]
async fn the_grpc_port_has_its_own_certificate_and_client_auth() {
    let files = Files::new();
    let grpc = async |own: &str| {
        let settings = files
            .settings(&[SERVER, VERIFY_CLIENT, VERIFY_SERVER])
            .unwrap();
        let own = files.pairs(own);
        let value = |key: &str| own.iter().find(|it| it.0 == key).map(|it| it.1.as_str());
        let acceptor = settings.for_grpc(value).unwrap().acceptor().unwrap();
        talk(&acceptor, &settings.connector().unwrap().unwrap(), "broker").await
    };
    grpc("").await.unwrap();
    assert!(grpc("grpcTlsClientAuth=require").await.is_err());
    let other = Authority::new("other").unwrap();
    files.put("grpc", &other.issue("grpc", &["broker"], YEAR).unwrap());
    assert_fails(
        grpc("grpcTlsCertPath=DIR/grpc.pem grpcTlsKeyPath=DIR/grpc.key").await,
        ["grpcTlsCertPath", "not signed by a CA"],
    );
}

#[tokio::test]
async fn servers_are_verified_as_configured() {
    let files = Files::new();
    files.talk(&[]).await.unwrap();
    assert_fails(
        files.talk(&[VERIFY_SERVER]).await,
        ["rejected", "not signed by a CA"],
    );
    for (verify_host, other_name_passes) in [("", true), ("tls.client.verifyHost=true", false)] {
        let (acceptor, connector) = files.sides(&[SERVER, VERIFY_SERVER, verify_host]);
        talk(&acceptor, &connector, "broker").await.unwrap();
        let other = talk(&acceptor, &connector, "[::1]").await;
        assert_eq!(other.is_ok(), other_name_passes);
    }
    let pinned = "tls.client.trustCertPath=DIR/server.pem";
    files.talk(&[SERVER, VERIFY_SERVER, pinned]).await.unwrap();
    files.put(
        "server",
        &files.ca.issue("old", &[], Duration::ZERO).unwrap(),
    );
    for trust in ["", pinned] {
        let outcome = files.talk(&[SERVER, VERIFY_SERVER, trust]).await;
        assert_fails(outcome, ["has expired", "the local time is"]);
    }
}

#[tokio::test]
async fn clients_are_verified_as_configured() {
    let files = Files::new();
    files.talk(&[VERIFY_CLIENT, CLIENT]).await.unwrap();
    assert_fails(
        files.talk(&[VERIFY_CLIENT]).await,
        ["sent no certificate", "set tls.client.certPath"],
    );
    let optional = "tls.server.need.client.auth=optional";
    files.talk(&[VERIFY_CLIENT, optional]).await.unwrap();
    files.put(
        "client",
        &Authority::new("other")
            .unwrap()
            .issue("client", &[], YEAR)
            .unwrap(),
    );
    let outcome = files.talk(&[VERIFY_CLIENT, optional, CLIENT]).await;
    assert_fails(outcome, ["tls.server.trustCertPath", "does not trust"]);
    let unverified = [VERIFY_CLIENT, "tls.server.authClient=false", CLIENT];
    files.talk(&unverified).await.unwrap();
    assert!(files.settings(&unverified).unwrap().warnings()[0].contains("accepts any"));
}

#[tokio::test]
async fn version_1_certificates_work_and_are_verified() {
    let files = Files::new();
    let issue = |ca: &Authority, valid| version_1(&ca.issue("v1", &[], valid).unwrap(), ca);
    for protocol in ["tls.protocols=TLSv1.2", "tls.protocols=TLSv1.3"] {
        let all = [SERVER, CLIENT, VERIFY_SERVER, VERIFY_CLIENT, protocol];
        files.put("server", &issue(&files.ca, YEAR));
        files.put("client", &issue(&files.ca, YEAR));
        files.talk(&all).await.unwrap();
        files.put("client", &issue(&files.ca, Duration::ZERO));
        assert_fails(files.talk(&all).await, ["expired at", "has expired"]);
        files.put("client", &issue(&Authority::new("CA").unwrap(), YEAR));
        assert_fails(files.talk(&all).await, ["not signed by", "does not trust"]);
    }
}

#[tokio::test]
async fn pem_files_work_however_they_are_saved() {
    let files = Files::new();
    let issued = files.ca.issue("server", &[], YEAR).unwrap();
    let windows = |text: &str| format!("\u{feff}{}", text.trim_end().replace('\n', " \t\r\n"));
    let utf16 = windows(&issued.key_pem)
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect::<Vec<_>>();
    files.write("server.key", utf16);
    let ca = files.ca.pem();
    files.write(
        "server.pem",
        windows(&issued.cert_pem) + &windows(&ca.cert_pem),
    );
    files.talk(&[SERVER, VERIFY_SERVER]).await.unwrap();
    assert_eq!(files.sides(&[SERVER]).0.certificates().len(), 2);

    let loaded = Authority::load(&windows(&ca.cert_pem), &windows(&ca.key_pem)).unwrap();
    files.put("server", &loaded.issue("again", &[], YEAR).unwrap());
    files.talk(&[SERVER, VERIFY_SERVER]).await.unwrap();
    assert!(Authority::load(&ca.cert_pem, &issued.key_pem).is_err());
}

#[tokio::test]
async fn a_bad_reload_keeps_the_old_state_and_a_good_one_replaces_it() {
    let files = Files::new();
    let (acceptor, connector) = files.sides(&[SERVER, VERIFY_SERVER]);
    assert_eq!(acceptor.warnings(), [""; 0]);
    let next = Authority::new("next").unwrap();
    let issued = next.issue("soon", &[], YEAR / 20).unwrap();
    files.write("server.pem", &issued.cert_pem);
    until(|| acceptor.warnings().concat().contains("does not match")).await;
    talk(&acceptor, &connector, "broker").await.unwrap();

    files.put("server", &issued);
    files.put("ca", &next.pem());
    until(|| connector.certificates()[0].subject == "CN=next").await;
    until(|| acceptor.certificates()[0].subject == "CN=soon").await;
    talk(&acceptor, &connector, "broker").await.unwrap();
    let warnings = acceptor.warnings();
    assert!(matches!(&warnings[..], [only] if only.contains("'CN=soon' expires at")));

    files.put("server", &next.issue("old", &[], Duration::ZERO).unwrap());
    until(|| acceptor.warnings()[0].contains("reload failed")).await;
    talk(&acceptor, &connector, "broker").await.unwrap();
}

#[tokio::test]
async fn members_in_adjacent_modes_meet() {
    let files = Files::new();
    let modes = ["disabled", "permissive", "preferred", "Enforcing"];
    let members =
        modes.map(|it| MemberTls::new(it.parse().unwrap(), &files.member("server")).unwrap());
    for (server, admits) in members.iter().zip([0..2, 0..4, 0..4, 2..4]) {
        for (nth, client) in members.iter().enumerate() {
            match admits.contains(&nth) {
                true => meet(server, client).await.unwrap(),
                false => assert_fails(meet(server, client).await, ["raftTlsMode is", "Err"]),
            }
        }
    }
    assert!("require".parse::<MemberMode>().is_err());
}

#[tokio::test]
async fn an_expired_member_recovers_without_a_restart() {
    let files = Files::new();
    files.put(
        "client",
        &files.ca.issue("n1", &[], Duration::ZERO).unwrap(),
    );
    let member = |name| MemberTls::new(MemberMode::Enforcing, &files.member(name)).unwrap();
    let (valid, expired) = (member("server"), member("client"));
    assert_fails(
        meet(&valid, &expired).await,
        ["expired at", "raftTlsCertPath: it has expired"],
    );
    assert!(expired.warnings()[0].contains("'CN=n1' expired at"));
    files.put("client", &files.ca.issue("n1", &[], YEAR).unwrap());
    until(|| expired.warnings().is_empty()).await;
    meet(&valid, &expired).await.unwrap();
}

#[test]
fn members_need_a_ca_of_their_own() {
    let (files, others) = (Files::new(), Files::new());
    let with = |change: &dyn Fn(&mut MemberFiles)| {
        let mut member = files.member("server");
        change(&mut member);
        MemberTls::new(MemberMode::Permissive, &member).map_err(|error| error.to_string())
    };
    with(&|it| it.client_trust = Some(others.path("ca.pem"))).unwrap();
    let shared = with(&|it| it.client_trust = Some(files.path("ca.pem")));
    assert!(shared.unwrap_err().contains("use a separate CA"));
    let foreign = with(&|it| it.trust = others.path("ca.pem"));
    assert!(foreign.unwrap_err().contains("must be signed by a CA in"));
}

#[test]
fn a_slow_clock_can_be_tolerated() {
    let files = Files::new();
    let file = |name| File::new("test", files.path(name));
    let chain = file("server.pem").certificates(&mut Vec::new()).unwrap();
    let mut verifier = Verifier::new(Trust::load(&file("ca.pem"), &mut Vec::new()).ok());
    let in_1971 = UnixTime::since_unix_epoch(YEAR);
    assert!(verifier.client_chain(&chain[0], &[], in_1971).is_err());
    verifier.tolerates_slow_clock = true;
    verifier.client_chain(&chain[0], &[], in_1971).unwrap();
}
