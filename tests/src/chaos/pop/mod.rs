//! Consumer groups that pop during faults: one without order, one ordered by message group and one
//! ordered by queue. They share a topic, and [`checker`] checks each of them.

pub mod checker;
mod clients;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{JoinHandle, spawn};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use serde_json::json;

use super::clocks::ClockHistory;
use super::judge::Findings;
use crate::calls::{self, request};
use crate::clock::Nanos;
use crate::figures::say;
use crate::subject::Subject;
use crate::wait::{pause, wait_ok};
use crate::wire::{Connection, Request};
use checker::{History, Time};
use clients::Consumer;

const TOPIC: &str = "ChaosPop";
const QUEUES: i32 = 2;
/// Consumers in each group.
const CONSUMERS: usize = 2;
/// How long the consumers may go without progress after the faults have ended. Their backlog grows
/// with the length of the run, so the whole drain has no fixed limit.
const PROGRESS_WITHIN: Duration = Duration::from_secs(30);
const STEP: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    Unordered,
    /// Ordered by message group, as the gRPC listener pops.
    Fifo,
    /// Ordered by queue, as remoting clients pop.
    Orderly,
}

impl Mode {
    const ALL: [Mode; 3] = [Mode::Unordered, Mode::Fifo, Mode::Orderly];

    fn group(self) -> &'static str {
        match self {
            Mode::Unordered => "ChaosPop",
            Mode::Fifo => "ChaosPopFifo",
            Mode::Orderly => "ChaosPopOrderly",
        }
    }

    /// The key by which a message of `message_group` is ordered within its queue.
    fn key(self, message_group: &str) -> Option<String> {
        match self {
            Mode::Unordered => None,
            Mode::Fifo => Some(message_group.to_owned()),
            Mode::Orderly => Some(String::new()),
        }
    }

    fn mark(self, request: Request) -> Request {
        match self {
            Mode::Fifo => request.field("raftmqFront", true),
            _ => request,
        }
    }
}

#[derive(Default)]
struct Shared {
    addresses: Vec<String>,
    histories: [Mutex<History>; 3],
    /// The next attempt id.
    pops: AtomicU64,
    /// Stops the producer, and has the consumers acknowledge everything.
    draining: AtomicBool,
    stopped: AtomicBool,
}

impl Shared {
    fn history(&self, mode: Mode) -> MutexGuard<'_, History> {
        let history = self.histories[mode as usize].lock();
        history.unwrap_or_else(PoisonError::into_inner)
    }
}

fn time(at: Nanos) -> Time {
    Time::from_nanos(at.0)
}

/// The running clients.
pub struct Pop {
    shared: Arc<Shared>,
    producer: Option<JoinHandle<()>>,
    consumers: Vec<JoinHandle<()>>,
}

impl Pop {
    /// Creates the topic and the groups, and starts the clients. `pace` is the pause between sends.
    pub fn start(subject: &mut dyn Subject, pace: Duration) -> Result<Pop> {
        subject.create_topic(TOPIC, QUEUES)?;
        let addresses = subject.addresses();
        let mut connection = Connection::open(&addresses[subject.leader()?])?;
        for mode in Mode::ALL {
            let config = json!({
                "groupName": mode.group(),
                "consumeMessageOrderly": mode == Mode::Fifo,
                // A dead letter would count as missing.
                "retryMaxTimes": 1000,
            });
            let request = Request::new(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP);
            calls::call(&mut connection, &request.body(config.to_string()))?;
        }
        let shared = Arc::new(Shared {
            addresses,
            ..Shared::default()
        });
        let modes = Mode::ALL.into_iter().flat_map(|mode| [mode; CONSUMERS]);
        let consumers = modes.enumerate().map(|(number, mode)| {
            let consumer = Consumer::new(&shared, mode, number);
            spawn(move || consumer.run())
        });
        let consumers = consumers.collect();
        let of_producer = Arc::clone(&shared);
        Ok(Pop {
            producer: Some(spawn(move || clients::produce(&of_producer, pace))),
            consumers,
            shared,
        })
    }

    /// Stops the producer, waits until everything is acknowledged, and checks the histories.
    pub fn finish(mut self, clocks: &ClockHistory, findings: &mut Findings) {
        self.stop_producer();
        findings.note("pop", self.wait_drained());
        self.stop();
        let wrong_time = clocks
            .wrong
            .iter()
            .map(|(from, to)| (time(*from), time(*to)));
        let wrong_time: Vec<_> = wrong_time.collect();
        for mode in Mode::ALL {
            let (group, history) = (mode.group(), self.shared.history(mode));
            findings.note(group, summarize(group, &history));
            let mut by_kind = BTreeMap::<_, Vec<_>>::new();
            for (violation, text) in checker::check(&history, &wrong_time) {
                by_kind.entry(violation).or_default().push(text);
            }
            for (violation, texts) in by_kind {
                let finding = anyhow!("{violation:?}: {} like {}", texts.len(), texts[0]);
                findings.note(group, Err::<(), _>(finding));
            }
        }
    }

    fn wait_drained(&self) -> Result<()> {
        let began = Nanos::now();
        let mut least = usize::MAX;
        while least > 0 {
            least = wait_ok("more acks", PROGRESS_WITHIN, STEP, || {
                let open = self.open()?;
                let total: usize = open.iter().sum();
                ensure!(total < least, "{open:?} are open in {:?}", Mode::ALL);
                Ok(total)
            })?;
            // Counting locks the histories, and the consumers wait for them.
            pause(STEP * (1 + u32::try_from(least / 2000)?));
        }
        say(format!("  POP backlogs drained in {:.0?}", began.elapsed()));
        Ok(())
    }

    /// The number of unacknowledged messages of each mode.
    fn open(&self) -> Result<[usize; 3]> {
        let mut connection = Connection::open(&self.shared.addresses[0])?;
        let mut retained_from = BTreeMap::new();
        for queue in 0..QUEUES {
            retained_from.insert(queue, calls::min_offset(&mut connection, TOPIC, queue)?);
        }
        Ok(Mode::ALL.map(|mode| {
            let mut history = self.shared.history(mode);
            history.retained_from.clone_from(&retained_from);
            history.open().count()
        }))
    }

    fn stop_producer(&mut self) {
        self.shared.draining.store(true, Ordering::Relaxed);
        // A panic of a client has been printed, and its messages are reported as missing.
        self.producer.take().map(JoinHandle::join);
    }

    fn stop(&mut self) {
        self.shared.stopped.store(true, Ordering::Relaxed);
        self.stop_producer();
        for consumer in self.consumers.drain(..) {
            consumer.join().ok();
        }
    }
}

impl Drop for Pop {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Prints the counts. A history without a redelivery would pass most checks unseen.
fn summarize(group: &str, history: &History) -> Result<()> {
    let messages = history.messages.values();
    let deliveries = || messages.clone().flat_map(|message| &message.deliveries);
    let again = deliveries().filter(|one| one.attempt > 0).count();
    let repeated = deliveries().filter(|one| one.sent - one.first_sent > STEP / 2);
    let acks = deliveries().flat_map(|one| &one.acks);
    let count = |outcome| acks.clone().filter(|ack| ack.outcome == outcome).count();
    say(format!(
        "  {group}: {} messages, {again} redeliveries, {} deliveries to repeated pops; acks: {} \
         rejected, {} unknown",
        messages.len(),
        repeated.count(),
        count(checker::Outcome::Rejected),
        count(checker::Outcome::Unknown),
    ));
    ensure!(again > 0, "no message was delivered again");
    Ok(())
}
