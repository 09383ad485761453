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

/// A client's address, and its session unless the request was forwarded. The address is not enough,
/// because another client can get the same port as soon as a connection has closed.
pub(super) type Client = (SocketAddr, Option<u64>);

#[derive(Default)]
pub(super) struct DeniedQueries(Mutex<HashMap<Client, (Instant, Refusal)>>);

impl DeniedQueries {
    pub(super) fn note(&self, code: i32, client: Client, refusal: &Refusal) {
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
    pub(super) fn check(&self, code: i32, client: Client) -> Result<(), Refusal> {
        if ![request::GET_MAX_OFFSET, request::SEARCH_OFFSET_BY_TIMESTAMP].contains(&code) {
            return Ok(());
        }
        match self.0.lock().get(&client) {
            Some((at, refusal)) if at.elapsed() < REMEMBERED_FOR => Err(refusal.clone()),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denial_does_not_pass_to_the_next_connection_from_its_port() {
        let (denied, address) = (DeniedQueries::default(), ([10, 0, 0, 1], 40_000).into());
        let refusal = Refusal::new(raftmq_proto::code::response::NO_PERMISSION, "denied");
        denied.note(request::QUERY_CONSUMER_OFFSET, (address, Some(1)), &refusal);
        let end = |session| denied.check(request::GET_MAX_OFFSET, (address, Some(session)));
        assert!(end(1).is_err());
        assert!(end(2).is_ok());
    }
}
