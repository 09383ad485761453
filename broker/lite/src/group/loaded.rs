//! The active lite topics of a group that are in memory, by what they wait for.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use raftmq_pop::Now;

use crate::cursor::Cursor;
use crate::rows::Head;

/// A lite topic as one group sees it.
#[derive(Debug)]
pub(super) struct Active {
    pub(super) name: Arc<str>,
    pub(super) cursor: Cursor,
    pub(super) head: Head,
    /// The numbers of the clients that may receive it.
    pub(super) receivers: Vec<u32>,
    /// It has the row of an active cursor.
    pub(super) has_row: bool,
    /// The cursor differs from its row.
    pub(super) is_dirty: bool,
    /// It is not offered before this time, as its first message cannot be delivered now.
    pub(super) paused_until: i64,
    /// Its place among the ready ones. 0 until it is loaded.
    turn: u64,
    /// When it is looked at again; `None` if it is ready.
    due: Option<i64>,
}

impl Active {
    pub(super) fn new(
        name: &str,
        cursor: Cursor,
        head: Head,
        receivers: Vec<u32>,
        has_row: bool,
    ) -> Active {
        Active {
            name: Arc::from(name),
            cursor,
            head,
            receivers,
            has_row,
            is_dirty: false,
            paused_until: i64::MIN,
            turn: 0,
            due: None,
        }
    }

    pub(super) fn edit(&mut self) -> &mut Cursor {
        self.is_dirty = true;
        &mut self.cursor
    }

    pub(super) fn lag(&self) -> u64 {
        self.head.next.saturating_sub(self.cursor.offset)
    }

    pub(super) fn was_loaded(&self) -> bool {
        self.turn > 0
    }

    /// Its memory in units of about 300 bytes.
    fn weight(&self) -> usize {
        1 + self.receivers.len() / 4 + self.cursor.attempts().count() / 8
    }
}

/// Invariant: each lite topic is either in `due`, or in `ready` for all its receivers.
#[derive(Debug, Default)]
pub(super) struct Loaded {
    all: HashMap<Arc<str>, Box<Active>>,
    /// By receiver and turn.
    ready: BTreeMap<(u32, u64), Arc<str>>,
    due: BTreeSet<(i64, Arc<str>)>,
    /// Those in `due`, by the attempt ID of their batch.
    attempts: BTreeSet<(u64, Arc<str>)>,
    /// Receivers that have got a ready lite topic.
    pub(super) woken: BTreeSet<u32>,
    turns: u64,
    weight: usize,
    lag: u64,
}

impl Loaded {
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn weight(&self) -> usize {
        self.weight
    }

    pub(super) fn blocked(&self) -> usize {
        self.due.len()
    }

    pub(super) fn lag(&self) -> u64 {
        self.lag
    }

    pub(super) fn get(&self, name: &str) -> Option<&Active> {
        self.all.get(name).map(Box::as_ref)
    }

    pub(super) fn insert(&mut self, mut it: Active, now: Now) {
        let until = it.cursor.blocked_until().max(it.paused_until);
        let is_ready = until <= now.steady_ms && it.lag() > 0 && !it.receivers.is_empty();
        // One that stays ready keeps its turn, or a busy producer would starve it.
        if it.turn == 0 || it.due.is_some() {
            self.turns += 1;
            it.turn = self.turns;
        }
        it.due = (!is_ready).then_some(until);
        if is_ready {
            for receiver in &it.receivers {
                self.ready.insert((*receiver, it.turn), it.name.clone());
                self.woken.insert(*receiver);
            }
        } else {
            self.due.insert((until, it.name.clone()));
            self.attempts
                .insert((it.cursor.attempt_id, it.name.clone()));
        }
        self.weight += it.weight();
        self.lag += it.lag();
        let old = self.all.insert(it.name.clone(), Box::new(it));
        debug_assert!(old.is_none(), "a lite topic is loaded once");
    }

    pub(super) fn remove(&mut self, name: &str) -> Option<Active> {
        let it = *self.all.remove(name)?;
        if let Some(due) = it.due {
            self.due.remove(&(due, it.name.clone()));
            self.attempts
                .remove(&(it.cursor.attempt_id, it.name.clone()));
        } else {
            for receiver in &it.receivers {
                self.ready.remove(&(*receiver, it.turn));
            }
        }
        self.weight -= it.weight();
        self.lag -= it.lag();
        if self.all.len() < self.all.capacity() / 8 && self.all.capacity() > 1024 {
            self.all.shrink_to(2 * self.all.len());
        }
        Some(it)
    }

    /// The lite topic that has been ready for a client the longest.
    pub(super) fn first_ready(&self, client: u32) -> Option<Arc<str>> {
        let mut own = self.ready.range((client, 0)..=(client, u64::MAX));
        own.next().map(|(_, name)| name.clone())
    }

    /// The lite topics whose batch in flight has an attempt ID.
    pub(super) fn of_attempt(&self, id: u64) -> Vec<Arc<str>> {
        if id == 0 {
            return Vec::new();
        }
        let later = self.attempts.range((id, Arc::from(""))..);
        let own = later.take_while(|(other, _)| *other == id);
        own.map(|(_, name)| name.clone()).collect()
    }

    pub(super) fn next_deadline(&self) -> Option<i64> {
        self.due.first().map(|(at, _)| *at)
    }

    pub(super) fn take_due(&mut self, now: Now) -> Option<Active> {
        let (_, name) = self.due.first().filter(|it| it.0 <= now.steady_ms)?.clone();
        self.remove(&name)
    }

    /// Unloads all ready lite topics. True if there was one.
    pub(super) fn drop_ready(&mut self) -> bool {
        let names = std::mem::take(&mut self.ready).into_values();
        names.filter_map(|name| self.remove(&name)).count() > 0
    }
}
