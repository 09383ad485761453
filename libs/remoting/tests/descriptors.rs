//! A server in a process with few file descriptors. A test binary of its own: the limit is the process's.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod common;

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use common::*;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// More clients than the limit allows: those that are let in are served, files can still be opened, and when some have left,
/// others are let in again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_leave_descriptors_to_files() {
    let before = getrlimit(Resource::Nofile);
    let few = Rlimit {
        current: Some(256),
        ..before
    };
    setrlimit(Resource::Nofile, few).unwrap();
    let (server, _handler) = serve(options());
    let address = server.local_addr();
    let mut first = Raw::connect(address).await;
    let clients = tokio::task::spawn_blocking(move || {
        let mut clients = Vec::new();
        // Each client takes two file descriptors of this process: its own socket and the server's.
        while clients.len() < 180 {
            let Ok(mut client) = TcpStream::connect(address) else {
                break;
            };
            client
                .set_read_timeout(Some(Duration::from_millis(20)))
                .unwrap();
            // The server either closes the connection at once, or keeps it and the read times out.
            if matches!(client.read(&mut [0]), Ok(0)) {
                break;
            }
            clients.push(client);
        }
        clients
    });
    let clients = clients.await.unwrap();
    println!("{} clients were let in", clients.len());
    assert!((40..128).contains(&clients.len()), "{}", clients.len());
    let files: Vec<_> = (0..32).map(|_| File::open("/dev/null")).collect();
    assert!(files.iter().all(Result::is_ok), "{files:?}");
    drop(files);
    first.send_all(&[request(ECHO, 1, "hi")]).await;
    assert_eq!(first.receive().await.unwrap().opaque, 1);

    drop(clients);
    let deadline = Instant::now() + Duration::from_secs(10);
    while server.connections() > 1 {
        assert!(Instant::now() < deadline, "{}", server.connections());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let mut again = Raw::connect(address).await;
    again.send_all(&[request(ECHO, 2, "hi")]).await;
    assert_eq!(again.receive().await.unwrap().opaque, 2);
    setrlimit(Resource::Nofile, before).unwrap();
    std::io::stdout().flush().unwrap();
}
