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
use serde::Serialize;
use tokio::sync::Notify;

use crate::base::request::Refusal;

const GROUP: &str = "lifecycle";
const JOINING: &str = "joining";
const RETIREMENT: &str = "retirement";
const ADOPTION: &str = "adoption";
const ADOPTION_STAGE: &str = "adoptionStage";
/// By topic.
const RESIZES: &str = "resizes";
/// By topic.
const OPENINGS: &str = "openings";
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
        if retirement(self.state()).is_some() || !resized_topics(self.state()).is_empty() {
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
        self.is_about_to_join() || self.state().kv(GROUP, JOINING).is_some()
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
    let stage = state.kv(GROUP, ADOPTION_STAGE)?;
    // With a stage of a later version, this member stays out of the routes.
    Some(serde_json::from_slice(&stage).unwrap_or_default())
}

pub(crate) fn adoption_row(state: &State) -> Option<adoption::Row> {
    serde_json::from_slice(&state.kv(GROUP, ADOPTION)?).ok()
}

/// The stage has a key of its own too, because every request reads it.
pub(crate) fn set_adoption(row: &adoption::Row) -> [Op; 2] {
    [
        set(GROUP, ADOPTION, Some(row)),
        set(GROUP, ADOPTION_STAGE, Some(row.stage)),
    ]
}

pub(crate) fn retirement(state: &State) -> Option<Retirement> {
    serde_json::from_slice(&state.kv(GROUP, RETIREMENT)?).ok()
}

pub(crate) fn resize(state: &State, topic: &str) -> Option<Resize> {
    serde_json::from_slice(&state.kv(RESIZES, topic)?).ok()
}

pub(crate) fn resized_topics(state: &State) -> Vec<String> {
    Vec::from_iter(state.kv_of(RESIZES).iter().map(|it| it.0.to_string()))
}

/// Where a resize holds a consumer group. Call it after reading the queue: a message beyond a cut
/// is applied later than the cut.
pub(crate) fn gate(state: &State, group: &str, topic: &str, queue_id: i32) -> Option<u64> {
    resize(state, topic)?
        .gate(group, queue_id)
        .filter(|_| !name::is_system_group(group))
}

pub(crate) fn opening(state: &State, topic: &str) -> Option<Opening> {
    serde_json::from_slice(&state.kv(OPENINGS, topic)?).ok()
}

pub(crate) fn openings(state: &State) -> BTreeMap<String, Opening> {
    let rows = state.kv_of(OPENINGS).into_iter();
    rows.filter_map(|it| Some((it.0.to_string(), serde_json::from_slice(&it.1).ok()?)))
        .collect()
}

pub(crate) fn set_opening(topic: &str, value: Option<Opening>) -> Op {
    set(OPENINGS, topic, value)
}

pub(crate) fn set_joining(is_joining: bool) -> Op {
    set(GROUP, JOINING, is_joining.then_some(true))
}

pub(crate) fn set_retirement(value: Option<Retirement>) -> Op {
    set(GROUP, RETIREMENT, value)
}

pub(crate) fn set_resize(topic: &str, value: Option<&Resize>) -> Op {
    set(RESIZES, topic, value)
}

fn set(namespace: &str, key: &str, value: Option<impl Serialize>) -> Op {
    let value = value.map(|it| serde_json::json!(it).to_string().into_bytes());
    Op::set_kv(namespace, key, value)
}
