//! The applied state, as the core reads it. These reads may wait for the disk.

use std::sync::atomic::AtomicBool;

use raftmq_lite::{Error, Place, Read, Store};
use raftmq_pop::rows::Row;
use raftmq_pop::{Scan, Source};
use raftmq_proto::random::random;
use raftmq_store::State;

use super::Lites;
use crate::base::request::Refusal;
use crate::features::messaging::pop::Stored;
use crate::queues::{self, History};

pub(super) struct Applied<'a> {
    state: &'a State,
    history: &'a History,
    topic: &'a str,
    /// Unused: the core tries again after a pause.
    awaits_archive: AtomicBool,
}

impl Lites {
    pub(super) fn store<'a>(&'a self, topic: &'a str) -> Applied<'a> {
        Applied {
            state: self.cx.state(),
            history: &self.cx.history,
            topic,
            awaits_archive: AtomicBool::new(false),
        }
    }
}

impl Applied<'_> {
    pub(super) fn queues(&self) -> Stored<'_> {
        Stored::of_topic(self.state, self.history, &self.awaits_archive, self.topic)
    }

    /// Grows whenever retention removes messages.
    pub(super) fn removed(&self) -> u64 {
        let min = |id| queues::bounds(self.state, self.topic, id).min;
        self.queue_ids().map(min).fold(0, u64::saturating_add)
    }

    fn queue_ids(&self) -> impl Iterator<Item = i32> {
        0..=self.state.last_queue_id(self.topic).unwrap_or(-1)
    }
}

impl Store for Applied<'_> {
    fn row(&self, table: u16, key: &[u8]) -> raftmq_lite::Result<Option<Vec<u8>>> {
        let row = self.state.row(table, key);
        row.map_err(|error| Error::Store(error.to_string()))
    }

    fn rows(&self, table: u16, from: &[u8], max: usize) -> raftmq_lite::Result<Vec<Row>> {
        let rows = self.state.rows(table, from, max);
        rows.map_err(|error| Error::Store(error.to_string()))
    }

    fn applied(&self) -> u64 {
        self.state.applied_position()
    }

    fn ends(&self) -> Vec<u64> {
        let end = |id| self.state.next_offset(self.topic, id);
        self.queue_ids().map(end).collect()
    }

    fn is_removed(&self, place: Place) -> bool {
        queues::next_stored(self.state, self.topic, place.queue, place.offset) > place.offset
    }

    fn scan(&self, from: Place, max: usize) -> Scan {
        self.queues().scan(from.queue, from.offset, max)
    }

    fn read(&self, place: Place) -> Read {
        match self.queues().record(place.queue, place.offset) {
            Some(record) => Read::Found(record),
            None if self.is_removed(place) => Read::Removed,
            None => Read::Later,
        }
    }

    fn random(&self) -> u64 {
        random()
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Refusal {
        Refusal::error(format!("lite topics: {error}"))
    }
}
