//! Keeps the messages of a live push consumer invisible while it works on them.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use raftmq_proto::body::{BatchAck, BatchAckMessageRequestBody};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_remoting::log_limited;
use tokio::time::sleep;

use super::Client;
use crate::caller::Caller;
use crate::cluster::Cluster;
use crate::front::Shared;
use crate::handle::Receipt;
use crate::limits::Lease;
use crate::rpc::{Origin, change_request};
use crate::status::is_transient;

/// Renewals per invisible time. Most may fail before a message is delivered again.
const RENEWALS: u32 = 12;
const RENEW_FOR: Duration = Duration::from_secs(3 * 3600);
/// A terminating client may still be acknowledging its last messages.
const RELEASE_AFTER_MS: i64 = 1000;
/// Batches per renewal, and releases in flight.
const REQUEST_SIZE: usize = 256;
/// Offsets that one bit set spans.
const SPAN: u64 = 1024;

/// The unacknowledged messages of one client.
pub(crate) struct Renewals {
    /// The queue of each message, by the checksum, pop time and offset of its handle.
    held: HashMap<(u32, i64, u64), (Arc<Origin>, i32)>,
    lease: Lease,
}

fn key(receipt: &Receipt) -> (u32, i64, u64) {
    let handle = &receipt.handle;
    (receipt.checksum, handle.pop_time, handle.offset)
}

impl Renewals {
    pub(super) fn new(lease: Lease) -> Self {
        let held = HashMap::new();
        Self { held, lease }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    pub(crate) fn add(&mut self, origin: &Arc<Origin>, receipts: &[Receipt]) {
        if !self.lease.resize(self.held.len() + receipts.len()) {
            return log_limited!(
                warn,
                group = origin.group,
                topic = origin.topic,
                "too many unacknowledged messages: the invisible time of new ones is not renewed"
            );
        }
        for receipt in receipts {
            let queue = (Arc::clone(origin), receipt.handle.queue_id);
            self.held.insert(key(receipt), queue);
        }
    }

    pub(crate) fn remove(&mut self, receipt: &Receipt) {
        self.held.remove(&key(receipt));
        self.lease.resize(self.held.len());
    }

    fn expire(&mut self) {
        self.held
            .retain(|_, (origin, _)| origin.popped.elapsed() < RENEW_FOR);
        self.held.shrink_to(2 * self.held.len());
        self.lease.resize(self.held.len());
    }

    /// The messages to renew, by broker group. Most are acknowledged before they are due.
    fn due(&self, period: Duration) -> BTreeMap<Arc<str>, Vec<BatchAck>> {
        let mut runs = HashMap::<_, (&Origin, Vec<u64>)>::new();
        for ((_, _, offset), (origin, queue_id)) in &self.held {
            if origin.popped.elapsed() >= period {
                let run = runs.entry((Arc::as_ptr(origin), *queue_id, offset / SPAN));
                run.or_insert_with(|| (origin, Vec::new())).1.push(*offset);
            }
        }
        let mut due = BTreeMap::<_, Vec<_>>::new();
        for ((_, queue_id, _), (origin, offsets)) in runs {
            let mut batch = BatchAck {
                consumer_group: origin.group.clone(),
                topic: origin.topic.clone(),
                queue_id,
                pop_time: origin.pop_time,
                invisible_time: origin.invisible_time,
                retry: "0".to_owned(),
                ..BatchAck::default()
            };
            batch.set_offsets(&offsets);
            due.entry(Arc::clone(&origin.broker))
                .or_default()
                .push(batch);
        }
        due
    }
}

/// Never returns.
pub(super) async fn renew_periodically(client: &Client, front: &Shared) {
    let (cluster, period) = (&front.cluster, front.options.renewed_invisible / RENEWALS);
    loop {
        sleep(period).await;
        client.renewals.lock().expire();
        if client.state.lock().is_alive() {
            let due = client.renewals.lock().due(period);
            let caller = client.state.lock().caller.clone();
            join_all(
                due.into_iter()
                    .map(|(to, batches)| renew(cluster, to, batches, &caller)),
            )
            .await;
        }
    }
}

async fn renew(cluster: &Cluster, broker: Arc<str>, batches: Vec<BatchAck>, caller: &Caller) {
    for acks in batches.chunks(REQUEST_SIZE) {
        let body = BatchAckMessageRequestBody {
            acks: acks.to_vec(),
            broker_name: broker.to_string(),
        };
        let request = RemotingCommand::request(request::RAFT_POP_RENEW).with_body(body.to_json());
        if let Err(status) = cluster.request(&broker, request, caller).await {
            tracing::debug!(%broker, cause = status.message, "renewal failed; it is repeated");
            // Further timeouts would delay the next renewal in the other broker groups.
            if is_transient(&status) {
                return;
            }
        }
    }
}

/// Returns the messages of a client that has terminated to its consumer group.
pub(super) async fn release(client: &Client, cluster: &Cluster) {
    let mut by_broker = BTreeMap::<_, Vec<_>>::new();
    for ((_, _, offset), (origin, queue_id)) in client.renewals.lock().held.drain() {
        let messages = by_broker.entry(Arc::clone(&origin.broker)).or_default();
        messages.push((origin, queue_id, offset));
    }
    // Concurrently, so that a silent broker group delays no other.
    let releases = Vec::from_iter(by_broker.into_values().map(|it| release_all(cluster, it)));
    join_all(releases).await;
}

async fn release_all(cluster: &Cluster, messages: Vec<(Arc<Origin>, i32, u64)>) {
    for messages in messages.chunks(REQUEST_SIZE) {
        let mut releases = Vec::new();
        for (origin, queue_id, offset) in messages {
            let (group, topic) = (&origin.group, &origin.topic);
            let handle = origin.handle(*queue_id, *offset);
            let request = change_request(group, topic, &handle, RELEASE_AFTER_MS, false);
            releases.push(cluster.request(&origin.broker, request, &origin.caller));
        }
        join_all(releases).await;
    }
}
