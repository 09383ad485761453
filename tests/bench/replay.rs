//! A consumer of RocketMQ's protocol that does nothing but pull. Like RocketMQ's own, it has one
//! connection, and one pull in flight per queue.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use raftmq_tests::calls;
use raftmq_tests::wire::Connection;

use crate::rocket::{PATIENCE, QUEUES};
use crate::work::Outcome;

/// Reads the topics from their start, one after the other.
pub(crate) fn replay<'a>(
    leader: &str,
    topics: impl Iterator<Item = &'a String>,
) -> Result<Outcome> {
    let mut connection = Connection::open(leader)?;
    let (started, mut messages) = (Instant::now(), 0);
    for topic in topics {
        messages += read(&mut connection, topic).with_context(|| format!("pull {topic}"))?;
    }
    ensure!(messages > 0, "no message was replayed");
    Ok(Outcome {
        messages,
        time: started.elapsed(),
        ..Outcome::default()
    })
}

fn read(connection: &mut Connection, topic: &str) -> Result<u64> {
    let pull = |queue, offset| calls::pull_request("replay", topic, queue, offset, Duration::ZERO);
    let (mut in_flight, mut count) = (HashMap::new(), 0);
    for queue in 0..QUEUES {
        in_flight.insert(connection.write(&pull(queue, 0))?, (queue, 0));
    }
    while !in_flight.is_empty() {
        let reply = connection.read(PATIENCE)?;
        let (queue, offset) = in_flight.remove(&reply.opaque).context("unknown opaque")?;
        let pulled = calls::pulled(reply)?;
        ensure!(pulled.code == 0 || pulled.max == 0, "code {}", pulled.code);
        count += u64::try_from(pulled.next - offset)?;
        if pulled.next < pulled.max {
            let opaque = connection.write(&pull(queue, pulled.next))?;
            in_flight.insert(opaque, (queue, pulled.next));
        }
    }
    Ok(count)
}
