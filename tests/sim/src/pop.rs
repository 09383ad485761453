//! The leader serves pops and acks with the core in `broker/pop/`. This is the broker's owner of a
//! subscription, reduced to what other members and the disk can upset.

use std::time::Duration;

use bytes::Bytes;
use raftmq_pop::{Message, Now, Pop, Popped, Receipt, Scan, Source, Subscription, rows};
use raftmq_proto::table::{FEATURE_LEVEL_POP, POP_CURSORS, POP_OPEN};
use raftmq_raft::{Decision, Group, Leadership, Unsettled};
use raftmq_store::State;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::sleep;

use crate::os::{self, MS};
use crate::run::Flaw;

/// The consumer groups. The one at [`ORDERED`] is ordered by message group.
pub const GROUPS: [&str; 2] = ["unordered", "ordered"];
pub const ORDERED: usize = 1;
pub const QUEUES: [i32; 3] = [0, 1, 2];
const TOPIC: &str = "T";
/// The consumers' filter lets one of so many messages through.
const MATCHES_ONE_OF: usize = 3;
/// Message groups in each queue.
const KEYS: u64 = 4;
/// A few rows, so that a leader often dies between two steps of a round.
const STEP_BYTES_MAX: usize = 128;

pub enum Request {
    Pop(Pop),
    Ack(Vec<Receipt>),
    Change(Receipt, u32),
}

pub enum Response {
    Popped(Popped),
    /// Whether each receipt was accepted.
    Accepted(Vec<bool>),
}

/// A request that is dropped gets no response.
pub struct Job {
    pub group: usize,
    pub request: Request,
    pub respond: Box<dyn FnOnce(Response) + Send>,
}

/// The offsets in `from..end` that pass the filter, with their message groups.
pub fn matching(from: u64, end: u64) -> impl Iterator<Item = (u64, u32)> {
    let offsets = from.next_multiple_of(MATCHES_ONE_OF as u64)..end;
    let offsets = offsets.step_by(MATCHES_ONE_OF);
    offsets.map(|offset| (offset, (offset % KEYS) as u32))
}

/// The applied queues. Records are not read, so trims drop no message.
struct Queues<'a>(&'a State);

impl Source for Queues<'_> {
    fn scan(&mut self, queue: i32, from: u64, max: usize) -> Scan {
        let end = self.0.next_offset(TOPIC, queue);
        let mut found = matching(from, end).map(|(offset, key)| Message {
            offset,
            key,
            record: Bytes::new(),
        });
        Scan {
            messages: found.by_ref().take(max).collect(),
            next: found.next().map_or(end, |message| message.offset),
        }
    }

    fn record(&mut self, _queue: i32, _offset: u64) -> Option<Bytes> {
        Some(Bytes::new())
    }
}

/// Runs for as long as the member; with a `flaw` it breaks a promise.
pub async fn run(group: Group, mut jobs: UnboundedReceiver<Job>, flaw: Option<Flaw>) {
    while let Some(leadership) = Leadership::next(&group).await {
        let owner = Owner {
            group: &group,
            leadership: &leadership,
            flaw,
        };
        // Jobs left from an earlier term act as requests that the network has delayed.
        leadership.during(owner.serve(&mut jobs)).await;
    }
}

/// One term in which the member leads.
struct Owner<'a> {
    group: &'a Group,
    leadership: &'a Leadership,
    flaw: Option<Flaw>,
}

impl Owner<'_> {
    async fn serve(&self, jobs: &mut UnboundedReceiver<Job>) {
        loop {
            if self.group.store().state.feature_level() >= FEATURE_LEVEL_POP
                && let [Some(unordered), Some(ordered)] = GROUPS.map(|name| self.load(name))
            {
                // After a failed step, memory is ahead of the rows.
                let mut cores = [unordered, ordered];
                while self.round(&mut cores, jobs).await {}
            }
            sleep(Duration::from_millis(20)).await;
        }
    }

    fn now(&self) -> Now {
        Now {
            wall_ms: self.group.clock().now_ms(),
            // Each leadership counts from another origin.
            steady_ms: (os::now() / MS + self.leadership.term() * 1_000_000) as i64,
        }
    }

    fn load(&self, name: &str) -> Option<Subscription> {
        let (state, prefix) = (&self.group.store().state, rows::prefix(name, TOPIC));
        let read = |table| {
            let mut rows = state.rows(table, &prefix, usize::MAX).ok()?;
            rows.retain(|(key, _)| key.starts_with(&prefix));
            Some(rows)
        };
        let (cursors, mut blocks) = (read(POP_CURSORS)?, read(POP_OPEN)?);
        if self.flaw == Some(Flaw::PopLosing) {
            blocks.clear();
        }
        let core = Subscription::restore(name, TOPIC, cursors, blocks, self.now());
        let mut core = core.expect("rows that the core wrote");
        for queue in QUEUES {
            core.start(queue, 0);
        }
        Some(core)
    }

    /// Decides the jobs that wait, applies their rows, and responds. False if the step failed.
    async fn round(
        &self,
        cores: &mut [Subscription; 2],
        inbox: &mut UnboundedReceiver<Job>,
    ) -> bool {
        let mut jobs = Vec::new();
        if inbox.recv_many(&mut jobs, 64).await == 0 {
            return false;
        }
        let (now, mut responses) = (self.now(), Vec::new());
        let judges = jobs
            .iter()
            .any(|job| !matches!(job.request, Request::Pop(_)));
        for job in jobs {
            let response = self.decide(&mut cores[job.group], job.request, now);
            responses.push((job.respond, response));
        }
        let writes = cores.iter_mut().map(|core| core.take_writes(false, now));
        let decision = Decision {
            writes: writes.flatten().collect(),
            step_bytes_max: STEP_BYTES_MAX,
            needs_confirmation: judges,
        };
        if let Err(unsettled) = self.leadership.settle(decision).await {
            return matches!(unsettled, Unsettled::Unconfirmed);
        }
        for (respond, response) in responses {
            respond(response);
        }
        true
    }

    fn decide(&self, core: &mut Subscription, request: Request, now: Now) -> Response {
        match request {
            Request::Pop(mut pop) => {
                match self.flaw {
                    Some(Flaw::PopEarly) => pop.invisible_ms /= 2,
                    Some(Flaw::PopUnordered) => pop.is_orderly = false,
                    _ => {}
                }
                let mut queues = QUEUES;
                queues.rotate_left(pop.attempt_id as usize % QUEUES.len());
                let mut source = Queues(&self.group.store().state);
                Response::Popped(core.pop(&queues, &pop, &mut source, now))
            }
            Request::Ack(receipts) => {
                let ack = |receipt| core.ack(receipt, now).is_ok();
                Response::Accepted(receipts.into_iter().map(ack).collect())
            }
            Request::Change(receipt, invisible_ms) => {
                let changed = core.change(receipt, invisible_ms, false, now);
                Response::Accepted(vec![changed.is_ok()])
            }
        }
    }
}
