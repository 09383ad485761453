//! The groups that each connection has joined, and their limits.

use std::collections::HashMap;

use super::registry::Client;
use crate::base::limits::{self, Usage};
use crate::base::request::Refusal;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Kind {
    Producer,
    Consumer,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Registrations {
    by_connection: HashMap<u64, HashMap<(Kind, String), Usage>>,
    /// The sum over `by_connection`.
    pub(super) used: Usage,
}

impl Registrations {
    /// Adds or renews a registration. A rejection changes nothing.
    pub(super) fn add<C>(
        &mut self,
        client: &Client<C>,
        kind: Kind,
        group: &str,
    ) -> Result<(), Refusal> {
        let key = (kind, group.to_owned());
        let joined = self.by_connection.get(&client.connection_id);
        let old = joined.and_then(|joined| joined.get(&key).copied());
        let old = old.unwrap_or_default();
        let new = Usage::one(group.len() + client.client_id.len());
        let own = Usage::new(joined.map_or(0, HashMap::len), 0);
        limits::REGISTRATIONS_PER_CONNECTION.replace(own, old, new)?;
        self.used = limits::REGISTRATIONS.replace(self.used, old, new)?;
        let joined = self.by_connection.entry(client.connection_id).or_default();
        joined.insert(key, new);
        Ok(())
    }

    pub(super) fn remove(&mut self, connection_id: u64, kind: Kind, group: &str) {
        if let Some(joined) = self.by_connection.get_mut(&connection_id) {
            self.used -= joined.remove(&(kind, group.to_owned())).unwrap_or_default();
            if joined.is_empty() {
                self.by_connection.remove(&connection_id);
            }
        }
    }

    pub(super) fn of(&self, connection_id: u64) -> Vec<(u64, Kind, String)> {
        let joined = self.by_connection.get(&connection_id).into_iter();
        joined
            .flat_map(HashMap::keys)
            .map(|(kind, group)| (connection_id, *kind, group.clone()))
            .collect()
    }
}
