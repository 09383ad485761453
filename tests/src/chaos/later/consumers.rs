//! Consumers that follow every queue to which something comes, note when it came, and hand on what is to be given back.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::Result;

use super::story::{Arrival, Id, Notes};
use super::{DELAYED, GROUP, topics};
use crate::calls::{self, response};
use crate::clock::Nanos;
use crate::later::retry_topic;
use crate::readback::Message;
use crate::wait::pause;
use crate::wire::Connection;

/// A message that the group could not handle.
#[derive(Debug, Clone, Copy)]
pub(super) struct Failed {
    pub(super) id: Id,
    pub(super) physical_offset: i64,
}

/// Starts one consumer for each queue. The receiver gets the messages that the consumer group could not handle.
pub(super) fn start(
    addresses: &[String],
    notes: &Notes,
    stop: &Arc<AtomicBool>,
) -> (Vec<JoinHandle<()>>, Receiver<Failed>) {
    let (hand_on, failed) = channel();
    let queues = topics().into_iter();
    let queues = queues.flat_map(|(topic, queues)| (0..queues).map(move |id| (topic.clone(), id)));
    let threads = queues.map(|(topic, queue)| {
        let is_consumed = topic == DELAYED || topic == retry_topic(GROUP);
        let mut consumer = Consumer {
            addresses: addresses.to_vec(),
            topic,
            queue,
            at: 0,
            notes: notes.clone(),
            hand_on: is_consumed.then(|| hand_on.clone()),
            stop: Arc::clone(stop),
        };
        std::thread::spawn(move || consumer.run())
    });
    (threads.collect(), failed)
}

struct Consumer {
    addresses: Vec<String>,
    topic: String,
    queue: i32,
    at: i64,
    notes: Notes,
    hand_on: Option<Sender<Failed>>,
    stop: Arc<AtomicBool>,
}

impl Consumer {
    /// Follows the queue through one member after the other, followers included. Some topics exist only once a message
    /// is stored in them, so failures are normal.
    fn run(&mut self) {
        for turn in 0.. {
            if self.stop.load(Ordering::Relaxed) {
                return;
            }
            let address = self.addresses[turn % self.addresses.len()].clone();
            self.follow(&address).ok();
            pause(Duration::from_millis(100));
        }
    }

    fn follow(&mut self, address: &str) -> Result<()> {
        let mut connection = Connection::open(address)?;
        while !self.stop.load(Ordering::Relaxed) {
            let hold = Duration::from_millis(500);
            let (topic, queue) = (&self.topic, self.queue);
            let pulled = calls::pull(&mut connection, GROUP, topic, queue, self.at, hold)?;
            let seen = Nanos::now();
            let moved = pulled.code == response::PULL_OFFSET_MOVED;
            if moved && self.at < pulled.min && self.notes.open().trims {
                self.notes.open().skipped += usize::try_from(pulled.min - self.at)?;
                self.at = pulled.min;
            } else if moved {
                let (at, next) = (self.at, pulled.next);
                self.complain(format!("{address}: sent from {at} to {next}"));
                self.at = next;
            }
            for record in pulled.records()? {
                if record.queue_offset != self.at {
                    let (at, got) = (self.at, record.queue_offset);
                    self.complain(format!("{address}: asked for offset {at}, got {got}"));
                }
                self.at = record.queue_offset + 1;
                let message = Message::of(&record);
                self.note(message, record.reconsume_times, seen);
            }
        }
        Ok(())
    }

    fn note(&self, message: Message, tries: i32, seen: Nanos) {
        if let (Some(hand_on), Ok(key)) = (&self.hand_on, &message.key) {
            let failed = Failed {
                id: Id { key: *key, tries },
                physical_offset: message.physical_offset,
            };
            // The receiver is gone once the clients were stopped.
            hand_on.send(failed).ok();
        }
        self.notes.open().arrivals.push(Arrival {
            topic: self.topic.clone(),
            queue: self.queue,
            offset: message.offset,
            physical_offset: message.physical_offset,
            key: message.key,
            tries,
            intact: message.intact,
            seen,
        });
    }

    fn complain(&self, what: String) {
        let text = format!("{} queue {}: {what}", self.topic, self.queue);
        self.notes.open().complaints.push(text);
    }
}
