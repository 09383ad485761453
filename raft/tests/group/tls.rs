//! Mutual TLS between members.

use std::path::Path;
use std::time::Duration;

use raftmq_raft::SeedClient;
use raftmq_tls::generate::Authority;
use raftmq_tls::{MemberFiles, MemberMode, MemberTls};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpSocket;

use crate::support::{Cluster, logs, until};

/// A certificate from `ca`, for a member that trusts `trusted`.
fn files(dir: &Path, ca: &Authority, trusted: &[&Authority]) -> MemberFiles {
    let issued = ca
        .issue("member", &[], Duration::from_secs(1 << 25))
        .unwrap();
    let write = |name: &str, text: String| {
        std::fs::write(dir.join(name), text).unwrap();
        dir.join(name)
    };
    MemberFiles {
        certificate: write("raft.pem", issued.cert_pem),
        key: write("raft.key", issued.key_pem),
        trust: write(
            "ca.pem",
            trusted.iter().map(|it| it.pem().cert_pem).collect(),
        ),
        client_trust: None,
    }
}

async fn enforcing(name: &str, ca: &Authority) -> Cluster {
    let mut cluster = Cluster::new(name, 3);
    let files = files(cluster.root.path(), ca, &[ca]);
    cluster.tls = MemberTls::new(MemberMode::Enforcing, &files).unwrap();
    cluster.start_all().await;
    cluster.store("T", 0, &[7; 200_000]).await;
    cluster.settled().await;
    cluster
}

/// Whether a backup could read the group.
async fn is_admitted(cluster: &Cluster, tls: MemberTls) -> bool {
    let (name, peers) = (cluster.name.clone(), cluster.peers.clone());
    let barrier = move || SeedClient::new(&name, &peers, 0, tls).unwrap().barrier();
    let outcome = tokio::task::spawn_blocking(barrier).await.unwrap();
    outcome.inspect_err(|why| println!("{why}")).is_ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_group_is_secured_member_by_member() {
    let mut cluster = Cluster::started("tls-rolling", 3).await;
    cluster.store("T", 0, b"plain").await;
    cluster.settled().await;
    let ca = Authority::new("members").unwrap();
    let files = files(cluster.root.path(), &ca, &[&ca]);
    for mode in [
        MemberMode::Permissive,
        MemberMode::Preferred,
        MemberMode::Enforcing,
    ] {
        assert!(
            is_admitted(&cluster, MemberTls::default()).await,
            "before {mode}"
        );
        cluster.tls = MemberTls::new(mode, &files).unwrap();
        for id in 0..3 {
            cluster.put_down(id).await;
            cluster.start(id).await;
            cluster.store("T", 0, &[7; 200_000]).await;
            cluster.settled().await;
        }
    }
    cluster.assert_equal().await;
    assert!(!is_admitted(&cluster, MemberTls::default()).await);
    assert!(is_admitted(&cluster, cluster.tls.clone()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strangers_are_rejected_and_cannot_lock_out_members() {
    let [ca, other] = ["members", "other"].map(|name| Authority::new(name).unwrap());
    let mut cluster = enforcing("tls-strangers", &ca).await;
    let dir = tempfile::tempdir().unwrap();
    let stranger = files(dir.path(), &other, &[&ca, &other]);
    let stranger = MemberTls::new(MemberMode::Enforcing, &stranger).unwrap();
    assert!(!is_admitted(&cluster, stranger).await);
    for cause in [
        "not signed by a CA in raftTlsTrustCertPath",
        "does not trust the CA",
    ] {
        until(cause, || logs::contains(cause).then_some(())).await;
    }

    // More half-open handshakes than a member has places for connections. They come from another
    // host, because those that are processed late would evict a handshake of their own host.
    let mut stalled = Vec::new();
    for _ in 0..300 {
        let address = cluster.peers[0].address().parse().unwrap();
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 2], 0).into()).unwrap();
        let mut socket = socket.connect(address).await.unwrap();
        drop(socket.write_all(b"\x16\x03\x01\x02\0\x01\0\0").await);
        stalled.push(socket);
    }
    cluster.kill(1);
    assert!(is_admitted(&cluster, cluster.tls.clone()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failover_is_prompt_and_a_wiped_member_is_seeded() {
    let mut cluster = enforcing("tls-seed", &Authority::new("members").unwrap()).await;
    // Followers probe the port for 90 ms. On a busy machine it may close later, and the election
    // then waits for the lease.
    let mut kills = 0..10;
    let leader = loop {
        assert!(kills.next().is_some(), "no election was prompt");
        let leader = cluster.leader().await;
        cluster.settled().await;
        cluster.kill(leader);
        cluster.store("T", 0, b"after").await;
        if logs::contains("the leader's port refuses connections") {
            break leader;
        }
        cluster.start_all().await;
    };
    cluster.tune = |options| options.seed_from = 1;
    drop(crate::support::open_store(&cluster.options(leader), cluster.folder(leader)).await);
    std::fs::remove_dir_all(cluster.folder(leader)).unwrap();
    cluster.start_all().await;
    assert_eq!(logs::said("tls-seed", "has a log of more than").len(), 1);
    cluster.store("T", 0, b"seeded").await;
    cluster.assert_equal().await;
}
