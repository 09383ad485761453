//! Replays the backlogs of single topics out of a log in which many are interleaved.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use raftmq_tests::calls;
use raftmq_tests::page_cache::evict;
use raftmq_tests::wire::Connection;

use crate::rocket::QUEUES;
use crate::work::Outcome;

/// Topics are written in turn, so the messages of neighbours share pages. A cold pass reads only
/// every so many topics.
const STRIDE: usize = 10;

/// A consumer with one pull in flight for each queue.
#[derive(Clone)]
pub(crate) struct Replay {
    pub(crate) leader: String,
    pub(crate) topics: Vec<String>,
    /// The servers whose page cache is dropped before each pass; none for a warm replay.
    pub(crate) evicted: Vec<u32>,
}

impl Replay {
    /// Reads topic after topic for `time` or until it is stopped. Evictions do not count as time.
    pub(crate) fn run(&self, time: Duration, stop: &AtomicBool) -> Result<Outcome> {
        let mut outcome = Outcome::default();
        for first in (0..STRIDE).cycle() {
            if outcome.time >= time || stop.load(Relaxed) {
                break;
            }
            self.evicted
                .iter()
                .try_for_each(|process| evict(*process))?;
            let started = Instant::now();
            let goes_on = || started.elapsed() + outcome.time < time && !stop.load(Relaxed);
            let topics = self.topics.iter().skip(first).step_by(STRIDE);
            let topics = topics.take_while(|_| goes_on());
            let messages = std::thread::scope(|scope| {
                let start = |queue| {
                    let topics = topics.clone();
                    scope.spawn(move || self.read(topics, queue))
                };
                let readers: Vec<_> = (0..QUEUES).map(start).collect();
                let counts = readers.into_iter().map(|reader| reader.join());
                let counts = counts.map(|count| count.map_err(|_| anyhow!("a reader panicked"))?);
                counts.sum::<Result<u64>>()
            })?;
            outcome.messages += messages;
            outcome.time += started.elapsed();
        }
        ensure!(outcome.messages > 0, "no message was replayed");
        Ok(outcome)
    }

    fn read<'a>(&self, topics: impl Iterator<Item = &'a String>, queue: i32) -> Result<u64> {
        let (mut connection, mut count) = (Connection::open(&self.leader)?, 0);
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
}
