//! Well-behaved clients, which must be served without a single failure while others misbehave.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use raftmq_tests::calls;
use raftmq_tests::figures::{ms, say};
use raftmq_tests::wait::pause;
use raftmq_tests::wire::Connection;
use tokio::task::spawn_blocking;

use crate::Stage;
use crate::load::BODY;

pub(crate) const TOPIC: &str = "Healthy";
/// The largest body that a broker accepts by default.
pub(crate) const LARGE: usize = 4 << 20;
const STEP: Duration = Duration::from_millis(50);

struct Client {
    broker: Connection,
    nameserver: Connection,
    queue: i32,
    body: Vec<u8>,
}

impl Client {
    /// Looks up the route, sends a message and pulls it, each within [`calls::PATIENCE`].
    fn round_trip(&mut self) -> Result<Duration> {
        let (started, broker) = (Instant::now(), &mut self.broker);
        calls::route_addresses(&mut self.nameserver, TOPIC).context("route")?;
        let request = calls::send_request(TOPIC, self.queue, "", &self.body);
        let offset = calls::send(broker, &request).context("send")?.offset;
        let pulled = calls::pull(broker, TOPIC, TOPIC, self.queue, offset, calls::PATIENCE);
        let pulled = pulled.context("pull")?;
        ensure!(
            pulled.body.len() > self.body.len(),
            "a pull returned no message (code {})",
            pulled.code
        );
        Ok(started.elapsed())
    }

    /// Returns the slowest round trip. The last one starts after `stop`, with the load fully built.
    fn run(mut self, stop: &AtomicBool) -> Result<Duration> {
        let mut slowest = Duration::ZERO;
        while !stop.load(Ordering::Relaxed) {
            slowest = slowest.max(self.round_trip()?);
            pause(if self.body.len() == LARGE {
                10 * STEP
            } else {
                STEP
            });
        }
        Ok(slowest.max(self.round_trip()?))
    }
}

impl Stage {
    /// Runs `load` next to clients with small and large messages, on the leader and on a follower.
    /// What `load` returns, its connections, is kept until those clients have finished.
    pub(crate) async fn with_healthy_clients<T>(
        &self,
        what: &str,
        load: impl Future<Output = Result<T>>,
    ) -> Result<()> {
        let mut clients = Vec::new();
        for size in [BODY, LARGE] {
            for address in [&self.address, &self.follower] {
                let mut client = Client {
                    broker: Connection::open(address)?,
                    nameserver: Connection::open(&self.cluster.nameserver_addresses())?,
                    queue: i32::try_from(clients.len())?,
                    body: vec![b'x'; size],
                };
                client
                    .round_trip()
                    .with_context(|| format!("before {what}"))?;
                clients.push(client);
            }
        }
        let stop = Arc::new(AtomicBool::new(false));
        let running = futures::future::try_join_all(clients.into_iter().map(|client| {
            let stop = stop.clone();
            spawn_blocking(move || client.run(&stop))
        }));
        let mut peak = 0;
        let watch = async {
            loop {
                match self.memory() {
                    Ok(bytes) => peak = peak.max(bytes),
                    Err(dead) => return dead,
                }
                tokio::time::sleep(STEP).await;
            }
        };
        let load = tokio::select! {
            load = load => load,
            dead = watch => Err(dead),
        };
        stop.store(true, Ordering::Relaxed);
        let slowest: Result<Vec<_>> = running.await?.into_iter().collect();
        load.with_context(|| what.to_owned())?;
        let slowest = slowest.with_context(|| format!("a healthy client during {what}"))?;
        say(format!(
            "{what:<44} slowest round trip {} (1 KiB), {} (4 MiB), at most {} MiB",
            ms(slowest[0].max(slowest[1])),
            ms(slowest[2].max(slowest[3])),
            peak >> 20
        ));
        Ok(())
    }
}
