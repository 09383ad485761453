//! Consumer groups of lite topics during faults: a shared one, an exclusive one and one with a
//! wildcard. They have the same parent, and [`checker`] checks each name in each of them.

pub mod checker;
mod clients;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{JoinHandle, spawn};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};

use super::clocks::ClockHistory;
use super::judge::Findings;
use super::run::RECOVERED_WITHIN;
use crate::calls;
use crate::clock::Nanos;
use crate::figures::say;
use crate::lite::{self, Consumer};
use crate::subject::Subject;
use crate::wait::wait_ok;
use crate::wire::Connection;
use checker::{History, Time};

const TOPIC: &str = "ChaosLite";
const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];
/// Each with the attribute of its model.
const GROUPS: [(&str, Option<(&str, &str)>); 3] = [
    ("ChaosLiteShared", None),
    ("ChaosLiteExclusive", Some(lite::EXCLUSIVE)),
    ("ChaosLiteWildcard", Some(lite::WILDCARD)),
];
const SHARED: usize = 0;
const EXCLUSIVE: usize = 1;
/// Consumers of all groups. A consumer's number modulo the number of groups is its group.
const CONSUMERS: usize = 2 * GROUPS.len();
const STEP: Duration = Duration::from_millis(100);

#[derive(Default)]
struct Shared {
    addresses: Vec<String>,
    /// By group and name.
    histories: Mutex<[[History; NAMES.len()]; GROUPS.len()]>,
    /// The next attempt ID.
    pops: AtomicU64,
    /// Stops the producer, and has the consumers acknowledge everything.
    draining: AtomicBool,
    stopped: AtomicBool,
}

impl Shared {
    fn histories(&self) -> MutexGuard<'_, [[History; NAMES.len()]; GROUPS.len()]> {
        (self.histories.lock()).unwrap_or_else(PoisonError::into_inner)
    }
}

fn time(at: Nanos) -> Time {
    Time::from_nanos(at.0)
}

fn consumer(group: usize, client: &str) -> Consumer<'_> {
    Consumer {
        group: GROUPS[group].0,
        topic: TOPIC,
        client,
    }
}

/// The running clients.
pub struct Lite {
    shared: Arc<Shared>,
    producer: Option<JoinHandle<()>>,
    consumers: Vec<JoinHandle<()>>,
}

impl Lite {
    /// Creates the parent and the groups, and starts the clients. `pace` is the pause per send.
    /// `attributes` are further ones of the parent, each after a comma.
    pub fn start(subject: &mut dyn Subject, pace: Duration, attributes: &str) -> Result<Lite> {
        let addresses = subject.addresses();
        let leader = &mut Connection::open(&addresses[subject.leader()?])?;
        lite::create_parent(leader, TOPIC, attributes)?;
        for (group, (_, model)) in GROUPS.into_iter().enumerate() {
            consumer(group, "").create_group(leader, model)?;
        }
        // They never subscribe again, so their subscriptions have to survive every fault.
        for number in (SHARED..CONSUMERS).step_by(GROUPS.len()) {
            calls::call(leader, &consumer(SHARED, &number.to_string()).add(&NAMES))?;
        }
        let shared = Arc::new(Shared {
            addresses,
            ..Shared::default()
        });
        let consumers = (0..CONSUMERS).map(|number| {
            let client = clients::Client::new(&shared, number);
            spawn(move || client.run())
        });
        let (consumers, of_producer) = (consumers.collect(), Arc::clone(&shared));
        Ok(Lite {
            producer: Some(spawn(move || clients::produce(&of_producer, pace))),
            consumers,
            shared,
        })
    }

    /// Stops the producer, waits until everything is acknowledged, and checks the histories.
    pub fn finish(mut self, clocks: &ClockHistory, findings: &mut Findings) {
        self.stop_producer();
        findings.note("lite topics", self.wait_drained());
        self.stop();
        let wrong_time = Vec::from_iter(clocks.wrong.iter().map(|it| (time(it.0), time(it.1))));
        for (nth, histories) in self.shared.histories().iter().enumerate() {
            let (group, is_exclusive) = (GROUPS[nth].0, nth == EXCLUSIVE);
            findings.note(group, summarize(group, is_exclusive, histories));
            for (name, history) in NAMES.iter().zip(histories) {
                for (violation, text) in checker::check(history, is_exclusive, &wrong_time) {
                    let finding = anyhow!("{violation:?} in lite topic {name}: {text}");
                    findings.note(group, Err::<(), _>(finding));
                }
            }
        }
    }

    /// The backlog grows with the length of the run, so only its progress has a time limit.
    fn wait_drained(&self) -> Result<()> {
        let mut least = usize::MAX;
        while least > 0 {
            least = wait_ok("more acks", RECOVERED_WITHIN, STEP, || {
                let histories = self.shared.histories();
                let open = (histories.each_ref()).map(|all| all.each_ref().map(History::open));
                let total: usize = open.iter().flatten().sum();
                ensure!(total < least, "{open:?} are open, by group and name");
                Ok(total)
            })?;
        }
        Ok(())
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

impl Drop for Lite {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Prints the counts. Without redeliveries and takeovers, most checks would pass unseen.
fn summarize(group: &str, is_exclusive: bool, histories: &[History]) -> Result<()> {
    let (mut stored, mut again, mut takeovers, mut unknown) = (0, 0, 0, 0);
    for history in histories {
        let messages = history.batches.iter().flat_map(|it| &it.messages);
        let offsets = messages.clone().map(|it| it.offset + 1).max().unwrap_or(0);
        again += (messages.count() as u64).saturating_sub(offsets);
        stored += history.stored.len();
        takeovers += history.takeovers.len();
        unknown += history.acks.iter().filter(|it| it.1.done.is_none()).count();
    }
    say(format!(
        "  {group}: {stored} messages, {again} redeliveries, {takeovers} takeovers, {unknown} \
         unknown acks"
    ));
    ensure!(again > 0, "no message was delivered again");
    ensure!(
        !is_exclusive || takeovers > 2 * NAMES.len(),
        "few takeovers"
    );
    Ok(())
}
