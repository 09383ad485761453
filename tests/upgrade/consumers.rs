//! A push group that consumes while members change their version.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_client::{
    ConsumeFrom, ConsumeStatus, MessageExt, PushConsumer, PushConsumerOptions, Subscription,
};
use raftmq_tests::calls;
use raftmq_tests::clock::wall_ms;
use raftmq_tests::cluster::Cluster;
use raftmq_tests::figures::say;
use raftmq_tests::history::{FoundKey, History, Key, found_key};
use raftmq_tests::trial::{QUEUES, TOPIC};
use raftmq_tests::wait::wait_ok;
use raftmq_tests::wire::Connection;
use tokio::runtime::Runtime;

const GROUP: &str = "Upgrade_Consumers";

const WITHIN: Duration = Duration::from_secs(60);
const STEP: Duration = Duration::from_millis(50);

/// Queue and offset.
type Place = (i32, i64);

#[derive(Debug, Default)]
struct Got {
    keys: HashMap<Place, FoundKey>,
    /// When the members had divided the queues. Until then, a queue may change its reader.
    divided_ms: Option<i64>,
    /// Messages that were stored after that time, and were delivered again.
    replayed: Vec<Place>,
}

/// Two members of the group, which began with the first message.
pub(crate) struct Consumers {
    runtime: Runtime,
    members: Vec<PushConsumer>,
    got: Arc<Mutex<Got>>,
}

impl Consumers {
    pub(crate) fn start(cluster: &Cluster) -> Result<Consumers> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .context("start a runtime for the consumers")?;
        let got = Arc::new(Mutex::new(Got::default()));
        let nameservers = cluster.nameserver_addresses();
        let mut members = Vec::new();
        for _ in 0..2 {
            let options = PushConsumerOptions {
                subscriptions: vec![Subscription::tags(TOPIC, "*")],
                from: ConsumeFrom::FirstOffset,
                consume_batch: 32,
                ..PushConsumerOptions::new(GROUP)
            };
            let got = Arc::clone(&got);
            let listener = move |messages: Vec<MessageExt>| {
                take(&got, &messages);
                std::future::ready(ConsumeStatus::Success)
            };
            let start = PushConsumer::start(&nameservers, options, listener);
            members.push(runtime.block_on(start).context("start a push consumer")?);
        }
        wait_ok("the consumers to divide the queues", WITHIN, STEP, || {
            let (first, second) = (members[0].assigned(), members[1].assigned());
            let is_shared = first.iter().any(|queue| second.contains(queue));
            let read = first.iter().chain(&second).filter(|it| it.topic == TOPIC);
            let is_complete = read.count() == QUEUES as usize;
            let is_divided = is_complete && !is_shared && !first.is_empty() && !second.is_empty();
            ensure!(is_divided, "they read {first:?} and {second:?}");
            Ok(())
        })?;
        let mut so_far = got.lock().unwrap_or_else(PoisonError::into_inner);
        so_far.divided_ms = Some(wall_ms());
        drop(so_far);
        Ok(Consumers {
            runtime,
            members,
            got,
        })
    }

    /// Waits until the group has had every message that was acknowledged so far, and ends it. Requires that each of them
    /// came with the queue and offset of its acknowledgement, and that the group's saved offsets are behind them.
    pub(crate) fn finish(self, history: &History, cluster: &Cluster) -> Result<()> {
        let acked: HashMap<Place, Key> = history.with(|sends| {
            let acks = sends
                .iter()
                .filter_map(|send| Some((send.ack()?, send.key)));
            acks.map(|(ack, key)| ((ack.queue, ack.offset), key))
                .collect()
        });
        wait_ok(
            "the push group to have had everything",
            WITHIN,
            STEP,
            || {
                let got = self.got.lock().unwrap_or_else(PoisonError::into_inner);
                let missing = acked.keys().filter(|place| !got.keys.contains_key(place));
                let missing = missing.count();
                ensure!(missing == 0, "{missing} of {} are missing", acked.len());
                Ok(())
            },
        )?;
        for member in self.members {
            self.runtime.block_on(member.shutdown());
        }
        self.runtime.shutdown_timeout(Duration::from_secs(1));

        let got = self.got.lock().unwrap_or_else(PoisonError::into_inner);
        for (place, key) in &acked {
            let found = &got.keys[place];
            ensure!(
                found.as_ref() == Ok(key),
                "the push group was given {found:?} at (queue, offset) {place:?}, where {key} was acknowledged"
            );
        }
        ensure!(
            got.replayed.is_empty(),
            "the push group was given these messages again, as (queue, offset): {:?}",
            got.replayed
        );
        say(format!(
            "a push group consumed {} messages meanwhile, and none was replayed",
            got.keys.len()
        ));
        // A consumer that ends does not wait until its offsets are saved.
        wait_ok("the push group's offsets", WITHIN, STEP, || {
            let mut connection = Connection::open(&cluster.members[0].address())?;
            for queue in 0..QUEUES {
                let places = acked.keys().filter(|place| place.0 == queue);
                let last = places.map(|place| place.1).max();
                let saved = calls::query_offset(&mut connection, GROUP, TOPIC, queue)?;
                ensure!(saved > last, "queue {queue}: {saved:?}, had {last:?}");
            }
            Ok(())
        })
    }
}

fn take(got: &Mutex<Got>, messages: &[MessageExt]) {
    let mut got = got.lock().unwrap_or_else(PoisonError::into_inner);
    for message in messages {
        let key = found_key(message.keys().unwrap_or_default());
        let place = (message.queue_id, message.queue_offset);
        let has_one_reader = got
            .divided_ms
            .is_some_and(|at| message.store_timestamp > at);
        if got.keys.insert(place, key).is_some() && has_one_reader {
            got.replayed.push(place);
        }
    }
}
