//! Receiving with acks, over POP.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use raftmq_client::{ConsumeFrom, SimpleConsumer, SimpleConsumerOptions, Subscription};
use tokio::task::JoinSet;

use crate::work::{Acks, BATCH, Outcome, RECEIVERS};

/// Longer than any run, so that no message is delivered twice.
const INVISIBLE: Duration = Duration::from_secs(600);

/// A new group receives and acknowledges the topic's first messages. Each receiver waits for the
/// responses to its acks before it receives again.
pub(crate) async fn receive(
    nameservers: &str,
    group: String,
    topic: &str,
    acks: Acks,
) -> Result<Outcome> {
    let mut options = SimpleConsumerOptions::new(group, Subscription::tags(topic, "*"));
    options.from = ConsumeFrom::FirstOffset;
    let consumer = SimpleConsumer::start(nameservers, options).await?;
    let (claimed, started) = (Arc::new(AtomicUsize::new(0)), Instant::now());
    let mut receivers = JoinSet::new();
    for _ in 0..RECEIVERS {
        let (consumer, claimed) = (consumer.clone(), Arc::clone(&claimed));
        receivers.spawn(async move {
            let mut count = 0;
            while claimed.fetch_add(BATCH, Ordering::Relaxed) < acks.messages() {
                let batch = consumer.receive(BATCH as i32, INVISIBLE).await?;
                ensure!(!batch.is_empty(), "the backlog ended early");
                let receipts = batch.iter().map(|received| &received.receipt);
                match acks {
                    Acks::Batch => consumer.ack_batch(receipts).await?,
                    Acks::Concurrent => {
                        try_join_all(receipts.map(|receipt| consumer.ack(receipt))).await?;
                    }
                    Acks::Sequential => {
                        for received in &batch {
                            consumer.ack(&received.receipt).await?;
                        }
                    }
                }
                count += batch.len() as u64;
            }
            Ok(count)
        });
    }
    let messages = receivers
        .join_all()
        .await
        .into_iter()
        .sum::<Result<u64>>()?;
    let time = started.elapsed();
    consumer.shutdown().await;
    Ok(Outcome {
        messages,
        time,
        ..Outcome::default()
    })
}
