//! Producers of a topic with `dedup.window`, and of one without it. They repeat each send through
//! all members until it is acknowledged, and then repeat a much earlier one.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{JoinHandle, spawn};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};

use super::judge::Findings;
use crate::calls;
use crate::figures::say;
use crate::history::Key;
use crate::readback::{Contents, read_topic};
use crate::subject::Subject;
use crate::wait::pause;
use crate::wire::Connection;

const DEDUPLICATED: &str = "ChaosOnce";
const PLAIN: &str = "ChaosTwice";
const QUEUES: i32 = 2;
const PACE: Duration = Duration::from_millis(40);
/// An acknowledged message is sent again after so many others, which spans faults and restarts.
const REPEATED_AFTER: u32 = 100;

/// Queue, queue offset and physical offset.
type Place = (i32, i64, i64);
/// What each acknowledgement of each message has named, by sequence number.
type Acks = BTreeMap<u32, Vec<Place>>;

/// The running producers.
pub struct Once {
    stop: Arc<AtomicBool>,
    producers: Vec<(&'static str, JoinHandle<Acks>)>,
    /// The log's positions after each round, if it is trimmed.
    pub logs: Vec<Range<u64>>,
}

impl Once {
    /// Creates the topics and starts the producers. `attributes` are further ones of the topics,
    /// each after a comma.
    pub fn start(subject: &mut dyn Subject, attributes: &str) -> Result<Once> {
        let addresses = subject.addresses();
        let mut leader = Connection::open(&addresses[subject.leader()?])?;
        for (topic, own) in [
            (PLAIN, "+message.type=NORMAL"),
            (DEDUPLICATED, "+dedup.window=86400"),
        ] {
            let create = calls::topic_request(topic, QUEUES);
            calls::call(
                &mut leader,
                &create.field("attributes", own.to_owned() + attributes),
            )?;
        }
        let stop = Arc::<AtomicBool>::default();
        let producers = [DEDUPLICATED, PLAIN].map(|topic| {
            let (addresses, stop) = (addresses.clone(), Arc::clone(&stop));
            (topic, spawn(move || produce(topic, &addresses, &stop)))
        });
        let producers = producers.into();
        Ok(Once {
            stop,
            producers,
            logs: Vec::new(),
        })
    }

    /// Has the producers stop after their current send.
    pub fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    /// Stops the producers, and compares their acknowledgements with what is stored.
    pub fn finish(mut self, subject: &mut dyn Subject, findings: &mut Findings) -> Result<()> {
        self.stop();
        for (topic, producer) in std::mem::take(&mut self.producers) {
            let acks = producer.join().ok().context("the producer panicked")?;
            let leader = &subject.addresses()[subject.leader()?];
            let stored = read_topic(leader, topic, QUEUES)?;
            let responses: usize = acks.values().map(Vec::len).sum();
            let (keys, copies) = (acks.len(), stored.len());
            say(format!(
                "  {topic}: {keys} keys, {responses} acknowledgements, {copies} stored copies"
            ));
            let outcome = match (topic, check(&acks, &stored, &self.logs)) {
                (DEDUPLICATED, outcome) => outcome,
                (_, Ok(())) => Err(anyhow!("no duplicates, so the run shows nothing")),
                (_, Err(_expected)) => Ok(()),
            };
            findings.note(topic, outcome);
        }
        Ok(())
    }
}

impl Drop for Once {
    fn drop(&mut self) {
        self.stop();
    }
}

fn produce(topic: &str, addresses: &[String], stop: &AtomicBool) -> Acks {
    let (mut acks, mut turn, mut connection) = (Acks::new(), 0, None);
    let order = (0..).flat_map(|seq: u32| [seq, seq.saturating_sub(REPEATED_AFTER)]);
    for seq in order {
        let key = Key { producer: 0, seq };
        // Both kinds of identity.
        let name = ["UNIQ_KEY", "DEDUP_KEY"][seq as usize % 2];
        let properties = calls::keys_property(&key.to_string()) + &format!("{name}\u{1}{key}\u{2}");
        let place = loop {
            if stop.load(Ordering::Relaxed) {
                return acks;
            }
            pause(PACE);
            let address = &addresses[turn % addresses.len()];
            let open = connection
                .take()
                .map_or_else(|| Connection::open(address), Ok);
            let request = calls::send_request(topic, -1, &properties, &key.body(100));
            let sent = open.and_then(|mut open| Ok((calls::send(&mut open, &request)?, open)));
            if let Ok((sent, open)) = sent {
                connection = Some(open);
                let position = sent.ids.first().map_or(-1, |id| id.physical_offset);
                break (sent.queue, sent.offset, position);
            }
            turn += 1;
        };
        acks.entry(seq).or_default().push(place);
    }
    acks
}

/// Each key is stored once, and each of its acknowledgements names that copy. A window ends when
/// the first copy leaves the local log, so the key may then be stored again.
fn check(acks: &Acks, stored: &Contents, logs: &[Range<u64>]) -> Result<()> {
    let mut copies = Acks::new();
    for (queue, contents) in &stored.queues {
        for message in &contents.messages {
            let key = message.key.as_ref().map_err(|it| anyhow!("{it:?}"))?;
            let place = (*queue, message.offset, message.physical_offset);
            copies.entry(key.seq).or_default().push(place);
        }
    }
    for (seq, places) in &mut copies {
        places.sort_unstable_by_key(|place| place.2);
        for pair in places.windows(2) {
            let (first, second) = (pair[0].2.unsigned_abs(), pair[1].2.unsigned_abs());
            let log = logs.iter().find(|log| second < log.end);
            let was_trimmed = log.is_some_and(|log| first < log.start);
            ensure!(was_trimmed, "{seq} is at {places:?}");
        }
    }
    for (seq, places) in acks {
        let copies = copies.get(seq).map_or(&[][..], Vec::as_slice);
        ensure!(
            places.iter().all(|place| copies.contains(place)),
            "{seq} was acknowledged at {places:?}, and is at {copies:?}"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::readback::{Message, QueueContents};

    #[test]
    fn a_second_copy_is_allowed_only_after_a_trim_of_the_first() {
        let copy = |offset, physical_offset| Message {
            offset,
            physical_offset,
            key: Ok(Key {
                producer: 0,
                seq: 7,
            }),
            intact: true,
        };
        let queue = QueueContents {
            min: 0,
            max: 2,
            messages: vec![copy(0, 100), copy(1, 900)],
        };
        let stored = Contents {
            queues: [(0, queue)].into(),
        };
        let passes =
            |acked, logs: &[Range<u64>]| check(&[(7, vec![acked])].into(), &stored, logs).is_ok();
        assert!(!passes((0, 0, 100), &[]));
        assert!(
            !passes((0, 0, 100), &[0..1_000, 500..2_000]),
            "a later trim"
        );
        assert!(passes((0, 0, 100), &[0..800, 500..1_000]));
        assert!(!passes((0, 2, 950), &[0..800, 500..1_000]), "a lost copy");
    }
}
