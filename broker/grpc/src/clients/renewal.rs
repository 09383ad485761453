//! Keeps the messages of a live push consumer invisible while it works on them.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use raftmq_proto::body::{BatchAck, BatchAckMessageRequestBody, LiteRenewals};
use raftmq_proto::code::request;
use raftmq_proto::diagnosis::HOLDER_FIELD;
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
/// Receipts per renewal of lite topics, which is the broker's limit.
const LITE_RECEIPTS: usize = 1024;
/// Offsets that one bit set spans.
const SPAN: u64 = 1024;

/// The unacknowledged messages of one client.
pub(crate) struct Renewals {
    /// The pop and queue of each message.
    held: HashMap<Key, (Arc<Origin>, i32)>,
    lease: Lease,
}

/// The checksum, pop time, offset and lite topic of a handle.
type Key = (u32, i64, u64, Option<Arc<str>>);

fn key(receipt: &Receipt) -> Key {
    let (handle, name) = (&receipt.handle, receipt.lite_topic.clone());
    (receipt.checksum, handle.pop_time, handle.offset, name)
}

/// What is renewed in one broker group.
#[derive(Default)]
struct Due {
    batches: Vec<BatchAck>,
    /// By consumer group and parent topic.
    lite: BTreeMap<(String, String), LiteRenewals>,
}

impl Due {
    fn requests(&self, broker: &str) -> Vec<RemotingCommand> {
        let mut requests = Vec::new();
        for acks in self.batches.chunks(REQUEST_SIZE) {
            let body = BatchAckMessageRequestBody {
                acks: acks.to_vec(),
                broker_name: broker.to_owned(),
            };
            let request = RemotingCommand::request(request::RAFT_POP_RENEW);
            requests.push(request.with_body(body.to_json()));
        }
        for ((group, topic), all) in &self.lite {
            for receipts in all.receipts.chunks(LITE_RECEIPTS).map(<[_]>::to_vec) {
                let request = RemotingCommand::request(request::RAFT_LITE_RENEW)
                    .with_field("consumerGroup", group)
                    .with_field("topic", topic);
                requests.push(request.with_body(LiteRenewals { receipts }.to_json()));
            }
        }
        requests
    }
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
    fn due(&self, period: Duration) -> BTreeMap<Arc<str>, Due> {
        let mut due = BTreeMap::<_, Due>::new();
        let mut runs = HashMap::<_, (&Origin, Vec<u64>)>::new();
        for ((_, pop_time, offset, lite_topic), (origin, queue_id)) in &self.held {
            if origin.popped.elapsed() < period {
                continue;
            }
            if let Some(name) = lite_topic {
                let due = due.entry(Arc::clone(&origin.broker)).or_default();
                let all = due.lite.entry((origin.group.clone(), origin.topic.clone()));
                let receipt = (name.to_string(), *offset, *pop_time);
                all.or_default().receipts.push(receipt);
            } else {
                let run = runs.entry((Arc::as_ptr(origin), *queue_id, offset / SPAN));
                run.or_insert_with(|| (origin, Vec::new())).1.push(*offset);
            }
        }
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
                .batches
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
                    .map(|(to, due)| renew(cluster, to, due, &caller, &client.id)),
            )
            .await;
        }
    }
}

async fn renew(cluster: &Cluster, broker: Arc<str>, due: Due, caller: &Caller, client: &str) {
    for request in due.requests(&broker) {
        let request = request.with_field(HOLDER_FIELD, client);
        if let Err(status) = cluster.request(&broker, request, caller).await {
            tracing::debug!(
                %broker,
                cause = status.message,
                "cannot renew the invisible time; retrying"
            );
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
    for ((_, _, offset, lite_topic), (origin, queue_id)) in client.renewals.lock().held.drain() {
        let messages = by_broker.entry(Arc::clone(&origin.broker)).or_default();
        let receipt = origin.receipt(queue_id, offset, lite_topic);
        messages.push((origin, receipt));
    }
    // Concurrently, so that a silent broker group delays no other.
    let releases = Vec::from_iter(by_broker.into_values().map(|it| release_all(cluster, it)));
    join_all(releases).await;
}

async fn release_all(cluster: &Cluster, messages: Vec<(Arc<Origin>, Receipt)>) {
    for messages in messages.chunks(REQUEST_SIZE) {
        let mut releases = Vec::new();
        for (origin, receipt) in messages {
            let (group, topic) = (&origin.group, &origin.topic);
            let request = change_request(group, topic, receipt, RELEASE_AFTER_MS, false);
            releases.push(cluster.request(&origin.broker, request, &origin.caller));
        }
        join_all(releases).await;
    }
}
