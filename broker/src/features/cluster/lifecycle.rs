//! The replicated state of a broker group that joins its cluster, adopts a broker, retires, or
//! resizes topics.
//!
//! It is in the KV tables, which are in memory. Invariant: each entry that changes it also rewrites
//! a topic, so that members register again and [`Lifecycle::refresh`] runs before any later send is
//! acknowledged.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Instant;

use parking_lot::Mutex;
use raftmq_link::adoption;
use raftmq_proto::command::Op;
use raftmq_proto::message::name;
use raftmq_raft::Group;
use raftmq_scaling::opening::Opening;
use raftmq_scaling::resize::Resize;
use raftmq_scaling::retire::{Retirement, Stage};
use raftmq_store::State;
use tokio::sync::Notify;

use crate::base::request::Refusal;
use crate::base::tables::Table;

/// Each of its keys has a type of its own.
const GROUP: &str = "lifecycle";
const JOINING: Table<bool> = Table::json(GROUP);
const RETIREMENT: Table<Retirement> = Table::json(GROUP);
const ADOPTION: Table<adoption::Row> = Table::json(GROUP);
const ADOPTION_STAGE: Table<adoption::Stage> = Table {
    // With a stage of a later version, this member stays out of the routes.
    decode: |it| Some(serde_json::from_slice(it).unwrap_or_default()),
    ..Table::json(GROUP)
};
/// By topic.
pub(crate) const RESIZES: Table<Resize> = Table::json("resizes");
/// By topic.
pub(crate) const OPENINGS: Table<Opening> = Table::json("openings");
/// Retired broker groups that a member remembers. The oldest is forgotten first.
const RETIRED_MAX: usize = 256;

pub(crate) struct Lifecycle {
    group: Group,
    /// Whether `copyMetadataFrom` is set.
    copies: bool,
    /// Whether `adoptBroker` is set.
    adopts: bool,
    /// There may be an unfinished adoption. Otherwise a request costs one atomic load.
    is_adopting: AtomicBool,
    /// This member has seen a retirement or a resize. Until then, a request costs one atomic load.
    is_used: AtomicBool,
    /// There may be a resize.
    pub(crate) resizing: Notify,
    /// There may be an [`Opening`].
    pub(crate) opening: Notify,
    retired: Mutex<BTreeMap<String, Instant>>,
}

impl Lifecycle {
    pub(crate) fn new(group: Group, copies: bool, adopts: bool) -> Lifecycle {
        Lifecycle {
            group,
            copies,
            adopts,
            is_adopting: true.into(),
            is_used: false.into(),
            resizing: Notify::new(),
            opening: Notify::new(),
            retired: Mutex::default(),
        }
    }

    fn state(&self) -> &State {
        &self.group.store().state
    }

    /// Runs before the first request, and on the apply task after a change of topics.
    pub(crate) fn refresh(&self) {
        // A new group may yet turn out to adopt, whatever this member's config file says. After
        // that the flag only falls, so concurrent calls agree.
        if !self.is_new() && self.adoption().is_none() {
            self.is_adopting.store(false, SeqCst);
        }
        if retirement(self.state()).is_some() || !RESIZES.keys(self.state()).is_empty() {
            self.is_used.store(true, SeqCst);
            self.resizing.notify_one();
        }
        self.opening.notify_one();
    }

    pub(crate) fn is_used(&self) -> bool {
        self.is_used.load(SeqCst)
    }

    /// Whether the first leader has yet to create the system topics, and with them the mark.
    pub(crate) fn is_about_to_join(&self) -> bool {
        self.copies && self.is_new()
    }

    /// The same for the mark of an adoption.
    pub(crate) fn is_about_to_adopt(&self) -> bool {
        self.adopts && self.is_new()
    }

    pub(crate) fn is_new(&self) -> bool {
        self.state().topic(name::TRANS_HALF_TOPIC).is_none()
    }

    /// The stage of an unfinished adoption.
    #[inline]
    pub(crate) fn adoption(&self) -> Option<adoption::Stage> {
        match self.is_adopting.load(SeqCst) {
            false => None,
            true if self.is_about_to_adopt() => Some(adoption::Stage::Waiting),
            true => adoption_stage(self.state()).filter(|it| *it != adoption::Stage::Finished),
        }
    }

    /// Whether another broker still owns the queues.
    #[inline]
    pub(crate) fn is_shadow(&self) -> bool {
        self.adoption().is_some_and(adoption::Stage::is_before_cut)
    }

    /// Whether the broker group still has to copy its metadata.
    pub(crate) fn is_joining(&self) -> bool {
        self.is_about_to_join() || JOINING.has(self.state(), "joining")
    }

    pub(crate) fn stage(&self) -> Option<Stage> {
        Some(self.is_used().then(|| retirement(self.state()))??.stage)
    }

    /// Whether the broker group must not be in any route.
    pub(crate) fn is_hidden(&self) -> bool {
        self.is_joining()
            || self.adoption().is_some_and(|it| !it.is_routed())
            || self.stage() == Some(Stage::Retired)
    }

    /// To be checked before a client's message is proposed, and again before it is acknowledged.
    pub(crate) fn check_unsealed(&self) -> Result<(), Refusal> {
        match self.stage() >= Some(Stage::Sealed) {
            true => Err(Refusal::busy(
                "this broker group has retired; use another one",
            )),
            false => Ok(()),
        }
    }

    pub(crate) fn note_retired(&self, broker: &str) {
        let mut retired = self.retired.lock();
        if retired.len() >= RETIRED_MAX {
            let oldest = retired.values().min().copied();
            retired.retain(|_, at| Some(*at) > oldest);
        }
        retired.insert(broker.to_owned(), Instant::now());
    }

    pub(crate) fn retired_at(&self, broker: &str) -> Option<Instant> {
        self.retired.lock().get(broker).copied()
    }
}

/// The stage of the group's adoption of a RocketMQ broker, if it has or had one.
pub fn adoption_stage(state: &State) -> Option<adoption::Stage> {
    ADOPTION_STAGE.get(state, "adoptionStage")
}

pub(crate) fn adoption_row(state: &State) -> Option<adoption::Row> {
    ADOPTION.get(state, "adoption")
}

/// The stage has a key of its own too, because every request reads it.
pub(crate) fn set_adoption(row: &adoption::Row) -> [Op; 2] {
    let stage = ADOPTION_STAGE.put("adoptionStage", &row.stage);
    [ADOPTION.put("adoption", row), stage]
}

pub(crate) fn retirement(state: &State) -> Option<Retirement> {
    RETIREMENT.get(state, "retirement")
}

pub(crate) fn set_retirement(value: Option<&Retirement>) -> Op {
    RETIREMENT.write("retirement", value)
}

pub(crate) fn set_joining(is_joining: bool) -> Op {
    JOINING.write("joining", is_joining.then_some(&true))
}

/// Where a resize holds a consumer group. Call it after reading the queue: a message beyond a cut
/// is applied later than the cut.
pub(crate) fn gate(state: &State, group: &str, topic: &str, queue_id: i32) -> Option<u64> {
    let gate = RESIZES.get(state, topic)?.gate(group, queue_id);
    gate.filter(|_| !name::is_system_group(group))
}
