//! Producers of a topic with `dedup.window`, and of one without it. They repeat each send through
//! all members until it is acknowledged, and then repeat a much earlier one.

use std::collections::BTreeMap;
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
}

impl Once {
    /// Creates the topics and starts the producers.
    pub fn start(subject: &mut dyn Subject) -> Result<Once> {
        let addresses = subject.addresses();
        subject.create_topic(PLAIN, QUEUES)?;
        let create = calls::topic_request(DEDUPLICATED, QUEUES);
        let create = create.field("attributes", "+dedup.window=86400");
        let mut leader = Connection::open(&addresses[subject.leader()?])?;
        calls::call(&mut leader, &create)?;
        let stop = Arc::<AtomicBool>::default();
        let producers = [DEDUPLICATED, PLAIN].map(|topic| {
            let (addresses, stop) = (addresses.clone(), Arc::clone(&stop));
            (topic, spawn(move || produce(topic, &addresses, &stop)))
        });
        let producers = producers.into();
        Ok(Once { stop, producers })
    }

    /// Stops the producers, and compares their acknowledgements with what is stored.
    pub fn finish(mut self, subject: &mut dyn Subject, findings: &mut Findings) -> Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        for (topic, producer) in std::mem::take(&mut self.producers) {
            let acks = producer.join().ok().context("the producer panicked")?;
            let leader = &subject.addresses()[subject.leader()?];
            let stored = read_topic(leader, topic, QUEUES)?;
            let responses: usize = acks.values().map(Vec::len).sum();
            let (keys, copies) = (acks.len(), stored.len());
            say(format!(
                "  {topic}: {keys} keys, {responses} acknowledgements, {copies} stored copies"
            ));
            let outcome = match (topic, check(&acks, &stored)) {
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
        self.stop.store(true, Ordering::Relaxed);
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

/// Each key is stored at most once, and each of its acknowledgements names that copy.
fn check(acks: &Acks, stored: &Contents) -> Result<()> {
    let mut copies = BTreeMap::new();
    for (queue, contents) in &stored.queues {
        for message in &contents.messages {
            let key = message.key.as_ref().map_err(|it| anyhow!("{it:?}"))?;
            let place = (*queue, message.offset, message.physical_offset);
            let first = copies.insert(key.seq, place);
            ensure!(first.is_none(), "{key} is at {first:?} and at {place:?}");
        }
    }
    for (seq, places) in acks {
        let copy = copies.get(seq);
        let are_right = places.iter().all(|place| Some(place) == copy);
        ensure!(
            are_right,
            "{seq} was acknowledged at {places:?}, and is at {copy:?}"
        );
    }
    Ok(())
}
