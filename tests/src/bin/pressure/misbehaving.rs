//! Clients that make a server keep memory: they do not read, stop inside a frame, or poll en masse.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use raftmq_tests::calls::{self, response};
use raftmq_tests::wire::Connection;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::Stage;
use crate::healthy::LARGE;
use crate::load::{PATIENCE, first};

pub(crate) const TOPIC: &str = "Misbehaving";
const POLLS_PER_CONNECTION: usize = 500;

impl Stage {
    /// Consumers request 1.6 GiB through a follower, and as much from the leader, and read nothing.
    pub(crate) async fn slow_readers(&self) -> Result<()> {
        let mut producer = Connection::open(&self.address)?;
        let message = calls::send_request(TOPIC, 0, "", &vec![b'x'; LARGE]);
        let mut pulls = Vec::new();
        for opaque in 0..4 {
            let offset = calls::send(&mut producer, &message)?.offset;
            let pull = calls::pull_request(TOPIC, TOPIC, 0, offset, Duration::ZERO);
            pulls.extend(pull.to_frame(opaque));
        }
        let addresses = [&self.follower, &self.address];
        let load = self.stall(&addresses, 100, pulls);
        self.with_healthy_clients("2 x 100 consumers that do not read", load)
            .await
    }

    /// Connections to the leader and to the nameserver stop just before the end of a 4 MiB frame.
    pub(crate) async fn half_frames(&self) -> Result<()> {
        let mut frame = calls::send_request(TOPIC, 0, "", &vec![b'x'; LARGE]).to_frame(0);
        frame.pop();
        let addresses = [&self.address, &self.cluster.nameserver_addresses()];
        let load = self.stall(&addresses, 300, frame);
        self.with_healthy_clients("2 x 300 connections stalled in a frame", load)
            .await
    }

    /// Opens `count` connections to each address, which write `bytes` and then do nothing.
    async fn stall(
        &self,
        addresses: &[&String],
        count: usize,
        bytes: Vec<u8>,
    ) -> Result<JoinSet<TcpStream>> {
        let (bytes, mut stalled) = (Arc::new(bytes), JoinSet::new());
        for address in addresses {
            for _ in 0..count {
                let socket = TcpSocket::new_v4()?;
                // Otherwise this machine's TCP memory fills with what the server does not read.
                socket.set_send_buffer_size(128 * 1024)?;
                let (mut stream, bytes) = (socket.connect(address.parse()?).await?, bytes.clone());
                stalled.spawn(async move {
                    // The server may close the connection.
                    drop(stream.write_all(&bytes).await);
                    stream
                });
            }
        }
        sleep(self.time).await;
        Ok(stalled)
    }

    /// One message wakes all long polls. A tenth go through a follower, more than it may forward.
    pub(crate) async fn held_pulls(&self) -> Result<()> {
        let count = if self.time.as_secs() > 1 {
            100_000
        } else {
            50_000
        };
        let mut leader = Connection::open(&self.address)?;
        let mut follower = Connection::open(&self.follower)?;
        let end = calls::pull(&mut leader, TOPIC, TOPIC, 1, 0, Duration::ZERO)?.max;
        let poll = calls::pull_request(TOPIC, TOPIC, 1, end, 2 * PATIENCE);
        let polls = (0..).take(POLLS_PER_CONNECTION);
        let polls: Vec<u8> = polls.flat_map(|opaque| poll.to_frame(opaque)).collect();
        let load = async {
            let mut consumers = Vec::new();
            for nth in 0..count / POLLS_PER_CONNECTION {
                let address = if nth % 10 == 0 {
                    &self.follower
                } else {
                    &self.address
                };
                let mut stream = TcpStream::connect(address).await?;
                timeout(PATIENCE, stream.write_all(&polls)).await??;
                consumers.push(stream);
            }
            let deadline = Instant::now() + PATIENCE;
            while held(&mut leader)? + held(&mut follower)? < count {
                ensure!(Instant::now() < deadline, "not all polls are held");
                sleep(Duration::from_millis(50)).await;
            }
            calls::send(&mut leader, &calls::send_request(TOPIC, 1, "", b"wake"))?;
            let woken = try_join_all(consumers.into_iter().map(expect_messages));
            timeout(PATIENCE, woken)
                .await
                .context("not all are woken")?
        };
        self.with_healthy_clients(&format!("{count} long polls woken at once"), load)
            .await
    }
}

fn held(member: &mut Connection) -> Result<usize> {
    Ok(calls::runtime_info(member, "pullsHeld")?.parse()?)
}

async fn expect_messages(mut stream: TcpStream) -> Result<()> {
    let (mut bytes, mut used, mut found) = (Vec::new(), 0, 0);
    while found < POLLS_PER_CONNECTION {
        ensure!(stream.read_buf(&mut bytes).await? > 0, "connection closed");
        while let Some((header, rest)) = first(&bytes[used..]) {
            ensure!(header["code"] == response::SUCCESS, "a poll got {header}");
            used = bytes.len() - rest.len();
            found += 1;
        }
    }
    Ok(())
}
