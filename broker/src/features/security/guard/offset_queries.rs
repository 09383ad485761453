//! Keeps a consumer from skipping messages after its offset query was denied.
//!
//! Older clients take a rejected query for "never consumed", and ask where the queue ends. If they
//! were told, they would start there once they are allowed again, and lose all messages before.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use raftmq_proto::code::request;

use crate::base::request::Refusal;

/// The second request follows the first at once.
const REMEMBERED_FOR: Duration = Duration::from_secs(3);
const CLIENTS_MAX: usize = 4096;

#[derive(Default)]
pub(super) struct DeniedQueries(Mutex<HashMap<SocketAddr, (Instant, Refusal)>>);

impl DeniedQueries {
    pub(super) fn note(&self, code: i32, client: SocketAddr, refusal: &Refusal) {
        if code != request::QUERY_CONSUMER_OFFSET {
            return;
        }
        let mut denied = self.0.lock();
        if denied.len() >= CLIENTS_MAX {
            denied.retain(|_, (at, _)| at.elapsed() < REMEMBERED_FOR);
        }
        if denied.len() < CLIENTS_MAX {
            denied.insert(client, (Instant::now(), refusal.clone()));
        }
    }

    /// Repeats the rejection for a request that looks for a starting offset.
    pub(super) fn check(&self, code: i32, client: SocketAddr) -> Result<(), Refusal> {
        if ![request::GET_MAX_OFFSET, request::SEARCH_OFFSET_BY_TIMESTAMP].contains(&code) {
            return Ok(());
        }
        match self.0.lock().get(&client) {
            Some((at, refusal)) if at.elapsed() < REMEMBERED_FOR => Err(refusal.clone()),
            _ => Ok(()),
        }
    }
}
