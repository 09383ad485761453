//! Signatures, TLS, and rejections by access control.

use std::path::Path;
use std::time::Duration;

use raftmq_client::{
    Admin, ConsumeFrom, ConsumeStatus, Instance, InstanceOptions, KeyQuery, Message, MessageExt,
    MessageQueue, Producer, ProducerOptions, PullConsumer, PushConsumer, PushConsumerOptions,
    Result, Security, SendResult, SimpleConsumer, SimpleConsumerOptions, Subscription, Tls,
};
use raftmq_proto::code::request;
use raftmq_tls::Settings;
use raftmq_tls::generate::Authority;
use tokio::sync::mpsc;

use crate::fake::{Cluster, GROUP, Mood};

fn instance(cluster: &Cluster, security: &Security) -> Instance {
    Instance::start_secure(&InstanceOptions::new(cluster.name_server()), security).unwrap()
}

async fn send(cluster: &Cluster, security: &Security) -> Result<SendResult> {
    let producer = Producer::within(instance(cluster, security), ProducerOptions::new("p"));
    producer.unwrap().send(Message::new("T", "m")).await
}

fn push_options() -> PushConsumerOptions {
    PushConsumerOptions {
        subscriptions: vec![Subscription::tags("T", "*")],
        from: ConsumeFrom::FirstOffset,
        ..PushConsumerOptions::new("g")
    }
}

/// A cluster that requires TLS and client certificates, and whose certificate names `host`. Writes
/// `ca.pem`, `cert.pem` and `cert.key`.
fn tls_cluster(directory: &Path, host: &str) -> Cluster {
    let authority = Authority::new("test").unwrap();
    let issued = authority.issue(host, &[host], Duration::from_secs(86_400));
    let issued = issued.unwrap();
    let write = |name: &str, text: &str| {
        std::fs::write(directory.join(name), text).unwrap();
        directory.join(name).display().to_string()
    };
    let own = [
        ("mode", "enforcing".to_owned()),
        ("need.client.auth", "require".to_owned()),
        ("authClient", "true".to_owned()),
        ("trustCertPath", write("ca.pem", &authority.pem().cert_pem)),
        ("certPath", write("cert.pem", &issued.cert_pem)),
        ("keyPath", write("cert.key", &issued.key_pem)),
    ];
    let own = own.map(|(key, value)| (format!("tls.server.{key}"), value));
    let acceptor = Settings::read(&[], &own).unwrap().acceptor().unwrap();
    Cluster::start_with(1, "T", Some(acceptor))
}

fn with_certificate(tls: Tls, directory: &Path) -> Security {
    let tls = tls.with_client_certificate(directory.join("cert.pem"), directory.join("cert.key"));
    Security::new().with_tls(tls).unwrap()
}

#[tokio::test]
async fn producers_and_consumers_sign_and_use_tls() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = tls_cluster(directory.path(), "127.0.0.1");
    cluster.require_secret("12345678");
    let tls = Tls::trusting(directory.path().join("ca.pem"));
    let anonymous = with_certificate(tls, directory.path());
    let wrong = anonymous.clone().with_credentials("alice", "87654321");
    for security in [&anonymous, &wrong] {
        // Not `NoRoute`, although it is the nameserver that rejects.
        let error = send(&cluster, security).await.unwrap_err();
        assert!(error.is_access_denied(), "{error}");
    }
    let security = anonymous.with_credentials("alice", "12345678");
    send(&cluster, &security).await.unwrap();
    let (sender, mut received) = mpsc::unbounded_channel();
    let listener = move |messages: Vec<MessageExt>| {
        drop(sender.send(messages));
        std::future::ready(ConsumeStatus::Success)
    };
    let instance = instance(&cluster, &security);
    assert!(!format!("{instance:?}").contains("12345678"));
    let consumer = PushConsumer::within(instance, push_options(), listener);
    let _consumer = consumer.await.unwrap();
    let messages = tokio::time::timeout(Duration::from_secs(10), received.recv()).await;
    assert_eq!(messages.unwrap().unwrap()[0].body, "m");
}

#[tokio::test]
async fn servers_are_verified_unless_that_is_turned_off() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let cluster = tls_cluster(directory, "other.test");
    let trusting = || Tls::trusting(directory.join("ca.pem"));
    let foreign = directory.join("foreign.pem");
    std::fs::write(&foreign, Authority::new("x").unwrap().pem().cert_pem).unwrap();
    for (tls, is_accepted) in [
        (trusting(), false),
        (trusting().without_host_verification(), true),
        (Tls::trusting(foreign).without_host_verification(), false),
        (Tls::unverified(), true),
    ] {
        let outcome = send(&cluster, &with_certificate(tls.clone(), directory)).await;
        assert_eq!(outcome.is_ok(), is_accepted, "{tls:?}: {outcome:?}");
    }
    send(&cluster, &Security::new()).await.unwrap_err();
    let missing = Security::new().with_tls(Tls::trusting(directory.join("missing.pem")));
    assert!(missing.unwrap_err().to_string().contains("missing.pem"));
}

#[tokio::test]
async fn a_denied_request_is_reported_with_its_cause_and_not_retried() {
    for (code, remark) in [
        (16, "User:a has no permission to access Topic:T from ::1"),
        (16, "User:a is disabled."),
        (1, "No default permission for topic:T"),
    ] {
        let cluster = Cluster::start(1, "T");
        cluster.add_group();
        cluster.set_mood(0, Mood::Denies(code, remark));
        let client = instance(&cluster, &Security::new());
        let reader = PullConsumer::within(client.clone(), "reader").unwrap();
        let listener = |_: Vec<MessageExt>| std::future::ready(ConsumeStatus::Success);
        let push = PushConsumer::within(client.clone(), push_options(), listener);
        let simple = SimpleConsumerOptions::new("s", Subscription::tags("T", "*"));
        let simple = SimpleConsumer::within(client.clone(), simple);
        let queue = MessageQueue::new("T", GROUP, 0);
        let query = KeyQuery {
            topic: "T".to_owned(),
            key: "k".to_owned(),
            is_unique: false,
            max: 1,
            begin_ms: 0,
            end_ms: i64::MAX,
            cluster: None,
        };
        for error in [
            send(&cluster, &Security::new()).await.unwrap_err(),
            reader.consumer_offset(&queue).await.unwrap_err(),
            push.await.unwrap_err(),
            simple.await.unwrap_err(),
            Admin::within(client)
                .messages_by_key(&query)
                .await
                .unwrap_err(),
        ] {
            assert!(error.is_access_denied(), "{error}");
            assert_eq!(error.to_string(), format!("CODE: {code}  DESC: {remark}"));
        }
        for code in [request::SEND_MESSAGE_V2, request::QUERY_CONSUMER_OFFSET] {
            assert_eq!(cluster.asked(code, 0), 1, "{code}");
        }
    }
}
