//! Access control and TLS.

use std::path::PathBuf;

use raftmq_proto::body::SecurityStatus;
use raftmq_proto::signature::{ACCESS_KEY, Credentials, SIGNATURE, SIGNED_TIME};
use raftmq_tls::generate::Authority;
use raftmq_tls::{ClientSettings, Connector};
use tempfile::TempDir;

use super::*;

const ACCOUNTS: &str = "accounts:
- {accessKey: brokers, secretKey: broker-secret, admin: true}
- {accessKey: watcher, secretKey: watch-secret}
";

fn write(directory: &TempDir, name: &str, text: &str) -> PathBuf {
    let path = directory.path().join(name);
    std::fs::write(&path, text).unwrap();
    path
}

fn secured(more: &str) -> (Fixture, TempDir) {
    let directory = TempDir::new().unwrap();
    let file = write(&directory, "acl.yml", ACCOUNTS);
    let conf = format!("namesrvAclFile={}\n{more}", file.display());
    (start(&conf), directory)
}

fn signing(name: &str, secret: &str) -> Client {
    Client::new(ClientOptions {
        credentials: Some(Credentials::new(name, secret)),
        ..ClientOptions::default()
    })
}

async fn status(fixture: &Fixture, client: &Client) -> SecurityStatus {
    let request = command(code::RAFT_SECURITY_STATUS, &[]);
    let response = fixture.ask_by(client, request).await;
    assert_eq!(response.code, response::SUCCESS, "{:?}", response.remark);
    SecurityStatus::from_json(&response.body.to_bytes()).unwrap()
}

#[tokio::test]
async fn only_admins_register_and_change_anything() {
    let (fixture, _directory) = secured("");
    let broker = signing("brokers", "broker-secret");
    fixture.register(&broker, "a:1", "0", 1).await;
    let names = [
        ("clusterName", "c"),
        ("brokerName", "b"),
        ("brokerAddr", "a:1"),
    ];
    let codes = [100, 102, 205, 216, 217, 318, 319, 322, 327, 904, 29_999];
    let mut requests = codes.map(|code| command(code, &names)).to_vec();
    requests.extend([registration("a:2", "0", 2), unregistration("a:1", "0")]);
    let watcher = signing("watcher", "watch-secret");
    assert_eq!(status(&fixture, &watcher).await.access, "enforce");
    for (client, remark) in [
        (client(), "No accessKey"),
        (
            signing("brokers", "wrong"),
            "the key or the secret is wrong",
        ),
        (signing("unknown", ""), "the key or the secret is wrong"),
        (watcher, "Need admin permission"),
    ] {
        for request in &requests {
            let response = fixture.ask_by(&client, request.clone()).await;
            assert_eq!(response.code, response::NO_PERMISSION, "{}", request.code);
            assert!(response.remark.unwrap().contains(remark), "{remark}");
        }
        let read = command(code::GET_BROKER_CLUSTER_INFO, &[]);
        assert_eq!(fixture.ask_by(&client, read).await.code, response::SUCCESS);
    }
    let time = "20260101T000000Z";
    let hex = Credentials::new("brokers", "broker-secret").sign_time(time);
    let fields = [
        (ACCESS_KEY, "brokers"),
        (SIGNED_TIME, time),
        (SIGNATURE, &hex),
    ];
    for (code, fields) in [(319, &fields[..]), (code::RAFT_SECURITY_STATUS, &[])] {
        assert_eq!(
            fixture.ask(code, fields).await.code,
            response::NO_PERMISSION
        );
    }
    // The broker is still bound to its own connection, whatever the others have sent.
    assert_eq!(fixture.members().await, [(0, "a:1".to_owned())]);
    fixture.ask(code::BROKER_HEARTBEAT, &names).await;
    drop(broker);
    fixture.eventually_members(&[]).await;
}

#[tokio::test]
async fn the_file_is_reloaded_unless_it_is_broken() {
    let (fixture, directory) = secured("");
    let broker = signing("brokers", "broker-secret");
    write(&directory, "acl.yml", "accounts: [");
    let reloads = async {
        while status(&fixture, &broker).await.warnings.is_empty() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        fixture.register(&broker, "a:1", "0", 1).await;
        write(&directory, "acl.yml", &ACCOUNTS.replace("true", "false"));
        while fixture.ask_by(&broker, command(319, &[])).await.code != response::NO_PERMISSION {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(SOON, reloads).await.unwrap();
}

#[tokio::test]
async fn audit_mode_counts_and_allows() {
    let (fixture, _directory) = secured("accessAuditOnly=TRUE\n");
    fixture.register(&client(), "a:1", "0", 1).await;
    let status = status(&fixture, &signing("watcher", "watch-secret")).await;
    assert_eq!((&*status.access, status.would_reject), ("audit", 1));
}

#[tokio::test]
async fn bad_security_settings_stop_the_start() {
    let directory = TempDir::new().unwrap();
    let file = |text| format!("namesrvAclFile={}", write(&directory, text, text).display());
    for (text, part) in [
        (file("accounts: x"), "line 1"),
        (file("x") + ".gone", "missing or empty"),
        ("accessAuditOnly=no".to_owned(), "true or false"),
        ("trustedProxies=lb.example".to_owned(), "trustedProxies"),
        ("tls.server.mode=strict".to_owned(), "enforcing"),
    ] {
        let text = format!("{text}\nbindAddress=127.0.0.1\nlistenPort=0");
        let error = NameServer::start(Config::from_properties(text.as_bytes()).0).unwrap_err();
        assert!(error.to_string().contains(part), "{part} in {error}");
    }
}

#[tokio::test]
async fn enforced_tls_serves_verifying_clients_and_shows_no_password() {
    let (directory, authority) = (TempDir::new().unwrap(), Authority::new("ca").unwrap());
    let issued = authority.issue("ns", &["127.0.0.1"], Duration::from_secs(86_400));
    let issued = issued.unwrap();
    let fixture = start(&format!(
        "tls.server.mode=enforcing\ntlsCertPath={}\ntls.server.keyPath={}\n\
         tls.client.keyPassword=s3cret\n",
        write(&directory, "server.pem", &issued.cert_pem).display(),
        write(&directory, "server.key", &issued.key_pem).display(),
    ));
    let settings = ClientSettings {
        trust: Some(write(&directory, "ca.pem", &authority.pem().cert_pem)),
        identity: None,
        verify_host: true,
    };
    let secure = Client::new(ClientOptions {
        tls: Some(Connector::new(&settings).unwrap()),
        ..ClientOptions::default()
    });
    let status = status(&fixture, &secure).await;
    assert_eq!((&*status.access, &*status.tls_mode), ("off", "enforcing"));
    assert_eq!(status.certificates.len(), 1);
    let shown = fixture.ask_by(&secure, command(319, &[])).await.body;
    let shown = String::from_utf8(shown.to_bytes().to_vec()).unwrap();
    assert!(shown.contains("tls.server.mode=enforcing") && !shown.contains("s3cret"));
    let address = fixture.server.local_addr().to_string();
    let plain = fixture.client.invoke(&address, command(106, &[]), SOON);
    assert!(plain.await.is_err());
}
