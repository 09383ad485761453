//! A consumer of RocketMQ's protocol that does nothing but pull, with one pull in flight per queue.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use raftmq_tests::calls;
use raftmq_tests::wire::Connection;

use crate::rocket::QUEUES;
use crate::work::Outcome;

/// Reads the topics from their start, one after the other.
pub(crate) fn replay<'a>(
    leader: &str,
    topics: impl Iterator<Item = &'a String> + Clone + Send,
) -> Result<Outcome> {
    let connections = (0..QUEUES).map(|_| Connection::open(leader));
    let connections = connections.collect::<Result<Vec<_>>>()?;
    let started = Instant::now();
    let messages = std::thread::scope(|scope| {
        let start = |(queue, connection)| {
            let topics = topics.clone();
            scope.spawn(move || read(connection, topics, queue))
        };
        let readers: Vec<_> = (0..).zip(connections).map(start).collect();
        let counts = readers.into_iter().map(|reader| reader.join());
        let counts = counts.map(|count| count.map_err(|_panic| anyhow!("a reader panicked"))?);
        counts.sum::<Result<u64>>()
    })?;
    ensure!(messages > 0, "no message was replayed");
    Ok(Outcome {
        messages,
        time: started.elapsed(),
        ..Outcome::default()
    })
}

fn read<'a>(
    mut connection: Connection,
    topics: impl Iterator<Item = &'a String>,
    queue: i32,
) -> Result<u64> {
    let mut count = 0;
    for topic in topics {
        let (mut next, mut end) = (0, 1);
        while next < end {
            let pulled = calls::pull(
                &mut connection,
                "replay",
                topic,
                queue,
                next,
                Duration::ZERO,
            );
            let pulled = pulled.with_context(|| format!("pull {topic}"))?;
            ensure!(pulled.code == 0 || pulled.max == 0, "code {}", pulled.code);
            count += u64::try_from(pulled.next - next)?;
            (next, end) = (pulled.next, pulled.max);
        }
    }
    Ok(count)
}
