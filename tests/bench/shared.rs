//! The workloads of a broker that many topics share. Each side's client stores, replays and sends;
//! the pauses and the state of the page cache are the same for all.

use std::fs::File;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use raftmq_tests::page_cache::{Files, evict, load};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::cost::Cost;
use crate::rocket::A_MOMENT;
use crate::work::{Client, Outcome, SHARED_RATE, SHARED_TOPICS};

/// Topics are written in turn, so neighbours share pages. Replays advance by so many topics.
pub(crate) const STRIDE: usize = 7;
/// Messages of each topic, and the same in rounds of under [`SHORT_ROUND`].
const BACKLOG: usize = 2000;
const SHORT_BACKLOG: usize = 80;
const SHORT_ROUND: Duration = Duration::from_secs(3);
/// Without this pause before a cold replay, it would profit from what a server remembers of the
/// last one, as if one consumer read the whole log.
const FORGOTTEN_AFTER: Duration = Duration::from_millis(1100);
/// Sooner than a continuous replay returns to the pages that it has loaded.
const EVICT_EVERY: Duration = Duration::from_millis(500);

/// A backlog in each of [`SHARED_TOPICS`] topics.
pub(crate) struct Backlogs {
    servers: Arc<[u32]>,
    /// Only the backlogs: the end of the log stays in the page cache, as it would in production.
    files: Arc<Files>,
    messages: usize,
    topic: usize,
}

impl Backlogs {
    /// Stores the backlogs, and replays them for `warm_up`.
    pub(crate) async fn store(
        client: &Client,
        servers: &[u32],
        round: Duration,
        warm_up: Duration,
    ) -> Result<Backlogs> {
        let messages = match round < SHORT_ROUND {
            true => SHORT_BACKLOG,
            false => BACKLOG,
        };
        let files = match client {
            Client::Rocket(client) => client.shared.store(messages, servers).await?,
            Client::Kafka(client) => client.store_shared(messages).await?,
            Client::Nats(client) => client.store_shared(messages).await?,
            Client::Grpc(_) | Client::Echo(_) => bail!("this client only sends"),
        };
        ensure!(!files.is_empty(), "the store's files were not found");
        sleep(A_MOMENT).await;
        for file in files.keys().filter_map(|path| File::open(path).ok()) {
            file.sync_data().context("flush a file of the store")?;
        }
        let mut backlogs = Backlogs {
            servers: servers.into(),
            files: Arc::new(files),
            messages,
            topic: 0,
        };
        let started = Instant::now();
        while started.elapsed() < warm_up {
            backlogs.replay_next(client).await?;
        }
        Ok(backlogs)
    }

    async fn replay_next(&mut self, client: &Client) -> Result<Outcome> {
        self.topic = (self.topic + STRIDE) % SHARED_TOPICS;
        match client {
            Client::Rocket(client) => client.shared.replay(self.topic).await,
            Client::Kafka(client) => client.replay(self.topic, self.messages).await,
            Client::Nats(client) => client.replay(self.topic, self.messages).await,
            Client::Grpc(_) | Client::Echo(_) => bail!("this client only sends"),
        }
    }

    async fn evict(&self) -> Result<()> {
        let (servers, files) = (self.servers.clone(), self.files.clone());
        spawn_blocking(move || evict(&servers, &files)).await?
    }

    /// Replays one topic after the other for `time`. Only the replays count, for time and cost.
    pub(crate) async fn sparse(
        &mut self,
        client: &Client,
        is_cold: bool,
        time: Duration,
    ) -> Result<Outcome> {
        let warm = if is_cold {
            Arc::default()
        } else {
            self.files.clone()
        };
        let _locked = spawn_blocking(move || load(&warm)).await??;
        let (mut outcome, mut cost) = (Outcome::default(), Cost::default());
        let started = Instant::now();
        while started.elapsed() < time {
            if is_cold {
                sleep(FORGOTTEN_AFTER).await;
                self.evict().await?;
            }
            let before = Cost::now(&self.servers, client.process())?;
            let replayed = self.replay_next(client).await?;
            cost = cost.plus(&Cost::now(&self.servers, client.process())?.since(&before));
            outcome.messages += replayed.messages;
            outcome.time += replayed.time;
        }
        outcome.cost = Some(cost);
        Ok(outcome)
    }

    /// The latencies of sends at a steady rate to all topics, which each have a live consumer. With
    /// `replays`, another consumer reads one cold backlog after the other as fast as it can.
    pub(crate) async fn sends(
        &self,
        client: &Client,
        replays: bool,
        time: Duration,
    ) -> Result<Outcome> {
        let replayed = if replays { self.messages } else { 0 };
        let sends = async {
            match client {
                Client::Rocket(client) => client.shared.sends(replays, time).await,
                Client::Kafka(client) => client.shared_sends(replayed, time).await,
                Client::Nats(client) => client.shared_sends(replayed, time).await,
                Client::Grpc(_) | Client::Echo(_) => bail!("this client only sends"),
            }
        };
        let evictions = async {
            loop {
                self.evict().await?;
                sleep(EVICT_EVERY).await;
            }
        };
        tokio::select! {
            outcome = sends => outcome,
            failure = evictions, if replays => failure,
        }
    }
}

/// The arguments of the request `shared` of the drivers in Go and Java.
pub(crate) fn shared_arguments(replayed: usize, time: Duration) -> Vec<u64> {
    let [topics, replayed, stride] = [SHARED_TOPICS, replayed, STRIDE].map(|it| it as u64);
    vec![topics, SHARED_RATE, time.as_secs(), replayed, stride]
}
