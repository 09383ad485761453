//! Message traces for gRPC clients, which write none themselves.
//!
//! A request only queues an event. One task reads the messages and stores the entries in batches.
//! Traces are best effort, as those of remoting clients are: no request waits or fails for one.

mod entries;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use raftmq_pop::{Receipt, rows};
use raftmq_proto::body::{TopicConfig, perm};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::message::name;
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::signature::RELAYED_FOR;
use raftmq_proto::trace;
use raftmq_remoting::log_limited;
use tokio::sync::Notify;

use crate::base::request::{PendingRequest, Refusal, is_from_front};
use crate::base::runtime::spawn_blocking;
use crate::features::cluster::context::Context;
use crate::features::cluster::metadata_writer::Change;
use crate::queues;
pub(crate) use entries::Consumed;
use entries::{Batch, Event, What};

/// Events that wait, of at most 0.5 KiB each. Further ones are dropped.
const QUEUED_MAX: usize = 32_768;
/// Events in one Raft entry.
const BATCH_MAX: usize = 256;
const GATHER: Duration = Duration::from_millis(100);
const STORED_WITHIN: Duration = Duration::from_secs(3);

pub(crate) struct Traces {
    pub(crate) cx: Arc<Context>,
    pub(crate) queue: Queue,
}

#[derive(Default)]
pub(crate) struct Queue {
    events: Mutex<Vec<Event>>,
    filled: Notify,
    pub(crate) stored: AtomicU64,
    pub(crate) dropped: AtomicU64,
}

pub(crate) fn is_on(topic: &TopicConfig, request: &RemotingCommand) -> bool {
    topic
        .attributes
        .get(trace::ATTRIBUTE)
        .is_some_and(|it| it == "true")
        && is_from_front(request)
}

impl Traces {
    pub(crate) fn sent(&self, send: &PendingRequest, positions: &[u64]) {
        let took = send.arrived().elapsed();
        self.push(
            &send.request,
            send.client(),
            positions.iter().map(|at| What::Sent(*at, took)),
        );
    }

    pub(crate) fn consumed(
        &self,
        request: &RemotingCommand,
        client: SocketAddr,
        (group, topic): (&str, &str),
        messages: impl IntoIterator<Item = (Receipt, Consumed)>,
    ) {
        if self
            .cx
            .state()
            .topic(topic)
            .is_some_and(|it| is_on(&it, request))
        {
            let names = Arc::new((group.to_owned(), topic.to_owned()));
            let what = |(receipt, how)| What::Consumed(Arc::clone(&names), receipt, how);
            self.push(request, client, messages.into_iter().map(what));
        }
    }

    fn push(&self, request: &RemotingCommand, client: SocketAddr, all: impl Iterator<Item = What>) {
        let relayed = request
            .ext_fields
            .get(RELAYED_FOR)
            .and_then(|it| it.parse().ok());
        let (client, time_ms) = (relayed.unwrap_or_else(|| client.ip()), self.cx.now_ms());
        let mut events = self.queue.events.lock();
        for what in all {
            if events.len() < QUEUED_MAX {
                events.push(Event {
                    client,
                    time_ms,
                    what,
                });
            } else {
                self.queue.dropped.fetch_add(1, Relaxed);
            }
        }
        self.queue.filled.notify_one();
    }

    /// Stores the events, for as long as the member runs.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            self.queue.filled.notified().await;
            tokio::time::sleep(GATHER).await;
            let events = std::mem::take(&mut *self.queue.events.lock());
            for events in events.chunks(BATCH_MAX) {
                let stored = self.store(events.to_vec()).await.unwrap_or_else(|refusal| {
                    log_limited!(
                        warn,
                        cause = refusal.remark,
                        "cannot store message traces; dropping them"
                    );
                    0
                });
                self.queue.stored.fetch_add(stored, Relaxed);
                self.queue
                    .dropped
                    .fetch_add(events.len() as u64 - stored, Relaxed);
            }
        }
    }

    /// Returns for how many events the message still existed.
    async fn store(self: &Arc<Self>, events: Vec<Event>) -> Result<u64, Refusal> {
        let topic = Arc::<str>::from(
            self.cx
                .config
                .topics
                .get()
                .trace_topic
                .as_deref()
                .unwrap_or(name::TRACE_TOPIC),
        );
        if self.cx.state().topic(&topic).is_none() {
            let missing = TopicConfig::new(&*topic, 1, perm::READ | perm::WRITE);
            self.cx
                .metadata
                .apply(vec![Change::MissingTopic(missing)])
                .await?;
        }
        let this = Arc::clone(self);
        let batch = spawn_blocking(move || {
            let mut batch = Batch::default();
            for event in &events {
                if let Some(Ok(record)) = this.message(&event.what).as_deref().map(RecordRef::parse)
                {
                    batch.add(event, &record, &this.cx.config.send.get().region);
                }
            }
            batch
        });
        let batch = batch.await?;
        let records = batch.records(&topic, self.cx.addresses.leader());
        let (records, count) = records.map_err(Refusal::illegal)?;
        if count > 0 {
            let batch = queues::batch(topic, 0, records, count);
            self.cx.group.propose(batch, STORED_WITHIN).await?;
        }
        Ok(batch.events)
    }

    fn message(&self, what: &What) -> Option<Bytes> {
        let state = self.cx.state();
        match what {
            What::Sent(position, _) => queues::record_at(state, *position).ok(),
            What::Consumed(names, receipt, _) => {
                let (topic, queue_id) = rows::source(&names.0, &names.1, receipt.queue);
                let units = queues::units(state, &topic, queue_id, receipt.offset, 1).ok()?;
                queues::record(state, units.first()?, [].iter()).ok()?
            }
        }
    }
}
