//! The leader serves lite topics with the core in `broker/lite/`. This is the broker's owner of a parent,
//! reduced to what other members and the disk can upset.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use raftmq_lite::{
    Action, Error, Limits, Now, Parent, Place, Pop, Popped, Read, Receipt, Result, Start, Store,
    Sync, Txn,
};
use raftmq_pop::rows::Row;
use raftmq_pop::{Message, Scan};
use raftmq_proto::command::Write;
use raftmq_proto::lite::{NAME_PROPERTY, Settings};
use raftmq_proto::message::properties;
use raftmq_proto::message::record::{self, NewRecord};
use raftmq_proto::table::FEATURE_LEVEL_LITE;
use raftmq_raft::{Decision, Group, Leadership, Unsettled};
use raftmq_store::State;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::sleep;

use crate::history::WAITING;
use crate::os::{self, MS};
use crate::run::Flaw;

pub const GROUPS: [&str; 3] = ["shared", "exclusive", "wildcard"];
pub const SHARED: usize = 0;
pub const EXCLUSIVE: usize = 1;
pub const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];
const TOPIC: &str = "T";
/// One of so many messages has a lite topic.
const NAMED_ONE_OF: usize = 4;

pub enum Request {
    Subscribe(Vec<usize>),
    Pop(Pop),
    Ack(Vec<Receipt>),
}

pub enum Response {
    Subscribed,
    Popped(Popped),
    /// Whether each receipt was accepted.
    Accepted(Vec<bool>),
}

/// A request that is dropped gets no response.
pub struct Job {
    pub group: usize,
    pub client: u64,
    pub request: Request,
    pub respond: Box<dyn FnOnce(Response) + Send>,
}

/// The lite topic of the message at a position.
pub fn name_at(position: u64) -> Option<usize> {
    let hash = (position.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 40) as usize;
    Some(hash % (NAMED_ONE_OF * NAMES.len())).filter(|it| *it < NAMES.len())
}

/// The applied state. A record is made up from its position, which is also its body.
struct Applied<'a> {
    state: &'a State,
    flaw: Option<Flaw>,
}

impl Applied<'_> {
    fn record(&self, queue: i32, position: u64) -> Bytes {
        let is_hidden = self.flaw == Some(Flaw::LiteSkipping) && position.is_multiple_of(31);
        let name = name_at(position).filter(|_| !is_hidden);
        let (body, mut bytes) = (position.to_be_bytes(), BytesMut::new());
        let record = NewRecord {
            properties: &properties::encode(name.map(|it| (NAME_PROPERTY, NAMES[it]))),
            ..NewRecord::new(([10, 0, 0, 1], 10911).into(), TOPIC, &body)
        };
        record.encode(&mut bytes).expect("a small record");
        let is_ahead = self.flaw == Some(Flaw::LiteUnordered) && queue == 1;
        record::stamp_physical_offset(&mut bytes, if is_ahead { 0 } else { position });
        bytes.freeze()
    }
}

impl Store for Applied<'_> {
    fn row(&self, table: u16, key: &[u8]) -> Result<Option<Vec<u8>>> {
        (self.state.row(table, key)).map_err(|error| Error::Store(error.to_string()))
    }

    fn rows(&self, table: u16, from: &[u8], max: usize) -> Result<Vec<Row>> {
        (self.state.rows(table, from, max)).map_err(|error| Error::Store(error.to_string()))
    }

    fn applied(&self) -> u64 {
        self.state.applied_position()
    }

    fn ends(&self) -> Vec<u64> {
        Vec::from_iter((0..WAITING as i32).map(|queue| self.state.next_offset(TOPIC, queue)))
    }

    fn is_removed(&self, _: Place) -> bool {
        false
    }

    fn scan(&self, from: Place, max: usize) -> Scan {
        let units = self.state.units(TOPIC, from.queue, from.offset, max);
        let units = (from.offset..).zip(units.unwrap_or_default());
        let messages = Vec::from_iter(units.map(|(offset, unit)| Message {
            offset,
            key: 0,
            record: self.record(from.queue, unit.physical_offset),
        }));
        let next = from.offset + messages.len() as u64;
        Scan { messages, next }
    }

    fn read(&self, place: Place) -> Read {
        let message = self.scan(place, 1).messages.pop();
        message.map_or(Read::Later, |it| Read::Found(it.record))
    }

    fn random(&self) -> u64 {
        RandomState::new().hash_one(os::now())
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

type Answer = (Box<dyn FnOnce(Response) + Send>, Response);

impl Owner<'_> {
    async fn serve(&self, jobs: &mut UnboundedReceiver<Job>) {
        loop {
            if self.group.store().state.feature_level() >= FEATURE_LEVEL_LITE {
                // After a failed step, memory is ahead of the rows.
                let mut parent = None;
                while self.round(&mut parent, jobs).await.is_some() {}
            }
            sleep(Duration::from_millis(20)).await;
        }
    }

    fn settings(&self, group: &str) -> Settings {
        Settings {
            is_exclusive: group == GROUPS[EXCLUSIVE] && self.flaw != Some(Flaw::LiteShared),
            is_wildcard: group == "wildcard",
            ..Settings::default()
        }
    }

    /// Decides the jobs that wait, applies their rows, and responds. `None` if the step failed.
    async fn round(
        &self,
        parent: &mut Option<Parent>,
        inbox: &mut UnboundedReceiver<Job>,
    ) -> Option<()> {
        let mut jobs = Vec::new();
        (inbox.recv_many(&mut jobs, 64).await > 0).then_some(())?;
        let judges = jobs.iter().any(|it| !matches!(it.request, Request::Pop(_)));
        let (writes, answers) = match self.decide(parent, jobs) {
            Err(error @ Error::Row { .. }) => panic!("{error}"),
            decided => decided.ok()?,
        };
        let decision = Decision {
            writes,
            step_bytes_max: usize::MAX,
            needs_confirmation: judges,
        };
        if let Err(unsettled) = self.leadership.settle(decision).await {
            return matches!(unsettled, Unsettled::Unconfirmed).then_some(());
        }
        (answers.into_iter()).for_each(|(respond, response)| respond(response));
        Some(())
    }

    fn decide(
        &self,
        parent: &mut Option<Parent>,
        jobs: Vec<Job>,
    ) -> Result<(Vec<Write>, Vec<Answer>)> {
        let (state, flaw) = (&*self.group.store().state, self.flaw);
        let now = Now {
            wall_ms: self.group.clock().now_ms(),
            // Each leadership counts from another origin.
            steady_ms: (os::now() / MS + self.leadership.term() * 1_000_000) as i64,
        };
        let limits = Limits {
            // Every other leader cannot keep all lite topics in memory.
            loaded: if self.leadership.term().is_multiple_of(2) {
                100
            } else {
                4
            },
            subscription_room: u64::MAX,
        };
        let store = Applied { state, flaw };
        let mut step = Txn::new(&store, now);
        let txn = &mut step;
        let parent = match parent {
            Some(parent) => parent,
            None => parent.insert(Parent::restore(txn, TOPIC, limits, |it| self.settings(it))?),
        };
        parent.advance(txn)?;
        let mut answers = Vec::new();
        for job in jobs {
            let names = (GROUPS[job.group], &*job.client.to_string());
            parent.open(txn, names.0, self.settings(names.0))?;
            answers.push((job.respond, self.answer(parent, txn, names, job.request)?));
        }
        Ok((step.into_writes(), answers))
    }

    fn answer(
        &self,
        parent: &mut Parent,
        txn: &mut Txn<'_>,
        (group, client): (&str, &str),
        request: Request,
    ) -> Result<Response> {
        Ok(match request {
            Request::Subscribe(names) => {
                let names = names.into_iter().map(|it| NAMES[it].to_owned()).collect();
                let mut sync = Sync::new(client.into(), Action::Add(Start::Last), names);
                while parent.sync(txn, group, &mut sync)?.is_none() {}
                Response::Subscribed
            }
            Request::Pop(mut pop) => {
                if self.flaw == Some(Flaw::LiteEarly) {
                    pop.invisible_ms /= 2;
                }
                let popped = parent.pop(txn, group, client, &pop)?;
                parent.search(txn, group)?;
                let acks = self.flaw == Some(Flaw::LiteAcking);
                for nth in (0..popped.messages.len()).filter(|_| acks) {
                    parent.ack(txn, group, &receipt(&popped, nth))?.ok();
                }
                Response::Popped(popped)
            }
            Request::Ack(receipts) => {
                let ack = |it| parent.ack(txn, group, it).map(|it| it.is_ok());
                Response::Accepted(receipts.iter().map(ack).collect::<Result<_>>()?)
            }
        })
    }
}

pub fn receipt(popped: &Popped, nth: usize) -> Receipt {
    Receipt {
        name: popped.messages[nth].name.to_string(),
        offset: popped.messages[nth].offset,
        pop_time: popped.pop_time,
        expires: false,
    }
}
