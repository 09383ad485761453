//! Messages that come later than they are sent, while faults happen: delay levels, timers, retries of consumers, transactions,
//! recalls.
//!
//! ```text
//! producers ─▶ delayed ─────────▶ ChaosDelayed ─▶ consumers ─▶ some are given back ─▶ %RETRY%ChaosLater, %DLQ%ChaosLater
//! producers ─▶ half messages ─▶ commit ─▶ ChaosTransactions
//!                    │          rollback
//!                    └─ neither ─▶ the broker asks, and is answered or not ─▶ TRANS_CHECK_MAX_TIME_TOPIC
//! ```
//!
//! Whatever a client does or sees is noted ([`story`]) and judged in the end ([`judge`]).

mod clients;
mod consumers;
pub mod judge;
pub mod story;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::clocks::ClockHistory;
use super::judge::Findings;
use crate::calls;
use crate::cluster::Options;
use crate::figures::say;
use crate::later::{GIVEN_UP_TOPIC, dead_letter_topic, retry_topic};
use crate::readback::read_topic_of;
use crate::subject::Subject;
use crate::wait::wait_ok;
use crate::wire::Connection;
use judge::Index;
use story::{Arrival, Notes, Story};

/// The topic of messages with a delay.
const DELAYED: &str = "ChaosDelayed";
/// The topic of messages in transactions.
const TRANSACTIONS: &str = "ChaosTransactions";
/// Queues of each.
const QUEUES: i32 = 2;
/// The consumer group that gives messages back.
const GROUP: &str = "ChaosLater";
/// The producer group of the transactions.
const PRODUCERS: &str = "ChaosTransactionProducers";

/// The delay of each level.
const LEVELS: [Duration; 3] = [
    Duration::from_secs(1),
    Duration::from_secs(2),
    Duration::from_secs(3),
];
/// Time between two check-backs of a transaction.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Check-backs before a transaction is given up.
const CHECKS_MAX: u32 = 3;

/// How long waiting messages may take to come after the faults have ended.
const COME_WITHIN: Duration = Duration::from_secs(30);
const STEP: Duration = Duration::from_millis(250);

/// Adds short delay levels and check intervals to the members' confs.
pub fn options(options: Options) -> Options {
    let levels = LEVELS.map(|level| format!("{}s", level.as_secs()));
    let interval = CHECK_INTERVAL.as_millis().to_string();
    options
        .with("messageDelayLevel", &levels.join(" "))
        .with("transactionTimeOut", "1000")
        .with("transactionCheckInterval", &interval)
        .with("transactionCheckMax", &CHECKS_MAX.to_string())
        .with("recallMessageEnable", "true")
}

/// Clients under way.
pub struct Later {
    notes: Notes,
    stop_clients: Arc<AtomicBool>,
    clients: Vec<JoinHandle<()>>,
    stop_consumers: Arc<AtomicBool>,
    consumers: Vec<JoinHandle<()>>,
}

impl Later {
    /// Makes the topics and starts all clients. `trims`: whether the log may be trimmed.
    pub fn start(subject: &mut dyn Subject, trims: bool) -> Result<Later> {
        subject.create_topic(DELAYED, QUEUES)?;
        subject.create_topic(TRANSACTIONS, QUEUES)?;
        let (addresses, leader) = (subject.addresses(), subject.leader()?);
        // The first pull of a group creates it; what members of unknown groups give back is refused.
        let mut connection = Connection::open(&addresses[leader])?;
        calls::pull(&mut connection, GROUP, DELAYED, 0, 0, Duration::ZERO)?;
        let notes = Notes::default();
        notes.open().trims = trims;
        let (stop_clients, stop_consumers) = (Arc::default(), Arc::default());
        let (consumers, failed) = consumers::start(&addresses, &notes, &stop_consumers);
        Ok(Later {
            clients: clients::start(&addresses, &notes, &stop_clients, failed),
            notes,
            stop_clients,
            stop_consumers,
            consumers,
        })
    }

    /// Stops the clients that send messages, give them back or end transactions. Waiting messages still come, and consumers go
    /// on to read.
    pub fn stop_clients(&mut self) {
        halt(&self.stop_clients, &mut self.clients);
    }

    /// Waits for what has to come, compares what the members hold with what consumers saw, and judges.
    pub fn finish(
        mut self,
        subject: &dyn Subject,
        history: &ClockHistory,
        findings: &mut Findings,
    ) -> Result<()> {
        self.stop_clients();
        findings.note("later messages", self.wait());
        for member in 0..subject.members() {
            let same = wait_ok("what consumers saw", COME_WITHIN, STEP, || {
                require_same(&subject.addresses()[member], &self.notes.open())
            });
            findings.note(&format!("later messages through n{member}"), same);
        }
        halt(&self.stop_consumers, &mut self.consumers);
        let story = self.notes.open();
        say(format!(
            "  {}; {} trimmed unread",
            tell(&story),
            story.skipped
        ));
        for finding in judge::check(&story, &history.wrong) {
            findings.note("later messages", Err::<(), _>(anyhow::anyhow!(finding)));
        }
        Ok(())
    }

    /// Waits until everything has arrived; clock faults excuse no late message.
    fn wait(&self) -> Result<()> {
        wait_ok("pending messages", COME_WITHIN, STEP, || {
            let story = self.notes.open();
            let missing = judge::missing(&Index::new(&story));
            let count = missing.len();
            ensure!(count <= story.skipped, "{count} like {}", missing[0]);
            Ok(())
        })
    }
}

impl Drop for Later {
    fn drop(&mut self) {
        halt(&self.stop_clients, &mut self.clients);
        halt(&self.stop_consumers, &mut self.consumers);
    }
}

fn halt(stop: &AtomicBool, threads: &mut Vec<JoinHandle<()>>) {
    stop.store(true, Ordering::Relaxed);
    for thread in threads.drain(..) {
        // A panic there is a failed assertion of the harness itself, already printed.
        thread.join().ok();
    }
}

/// Topics to which something comes, and their queues.
fn topics() -> [(String, i32); 5] {
    [
        (DELAYED.to_owned(), QUEUES),
        (retry_topic(GROUP), 1),
        (dead_letter_topic(GROUP), 1),
        (TRANSACTIONS.to_owned(), QUEUES),
        (GIVEN_UP_TOPIC.to_owned(), 1),
    ]
}

/// Whether a member holds what consumers saw, where they saw it, and nothing else.
fn require_same(address: &str, story: &Story) -> Result<()> {
    for (topic, queues) in topics() {
        let seen = story
            .arrivals
            .iter()
            .filter(|arrival| arrival.topic == topic);
        let place = |arrival: &Arrival| (arrival.queue, arrival.offset);
        let mut seen: BTreeMap<_, _> = seen.map(|arrival| (place(arrival), arrival)).collect();
        if seen.is_empty() {
            continue; // there may be no such topic
        }
        let contents = read_topic_of(address, &topic, queues)?;
        if story.trims {
            seen.retain(|(queue, offset), _| *offset >= contents.queues[queue].min);
        }
        ensure!(
            contents.len() == seen.len(),
            "{topic}: {} messages are there, {} were seen",
            contents.len(),
            seen.len()
        );
        for (queue, held) in &contents.queues {
            for message in &held.messages {
                let at = (*queue, message.offset);
                let arrival = seen.get(&at);
                let arrival = arrival.with_context(|| format!("{topic} {at:?} was not seen"))?;
                ensure!(
                    (&arrival.key, arrival.physical_offset)
                        == (&message.key, message.physical_offset),
                    "{topic} {at:?}: {arrival:?} was seen, {message:?} is there"
                );
            }
        }
    }
    Ok(())
}

fn tell(story: &Story) -> String {
    let (given_back, delayed): (Vec<_>, Vec<_>) =
        story.delayed.iter().partition(|one| one.id.tries > 0);
    let recalled = delayed.iter().filter_map(|one| one.recall.as_ref());
    let ends = |commits| {
        let ends = story.ends.iter().filter(move |end| end.commits == commits);
        ends.filter(|end| end.call.is_done()).count()
    };
    let given_up = story.arrivals.iter();
    let given_up = given_up.filter(|arrival| arrival.topic == GIVEN_UP_TOPIC);
    format!(
        "{} delayed, {} of them recalled, {} given back; {} transactions: {} committed, {} rolled back, {} given up; {} arrivals",
        delayed.len(),
        recalled.filter(|call| call.is_done()).count(),
        given_back.len(),
        story.transactions.len(),
        ends(true),
        ends(false),
        given_up.count(),
        story.arrivals.len()
    )
}
