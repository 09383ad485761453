//! Finds a client's connections by its client id, under which reply messages are addressed.
//!
//! Pure, like the registry around it: a connection is any `C` with a number. There is one row a connection.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use crate::base::principal::Principal;

/// The name under which a client gets replies. Any client can claim any ID, so the name of an
/// authenticated one ends in a mark of its user, which the broker adds.
pub(crate) fn reply_address<'a>(client_id: &'a str, principal: &Principal) -> Cow<'a, str> {
    let mark = |user: &str| format!("#{:08x}", crc32fast::hash(user.as_bytes()));
    match principal.user().map(mark) {
        Some(mark) if !client_id.ends_with(&mark) => (client_id.to_owned() + &mark).into(),
        _ => client_id.into(),
    }
}

/// What told this member which client a connection belongs to. A heartbeat overrules a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    /// A message that names the client as the receiver of its reply. Another client may have sent a copy of that message.
    Message,
    /// The client's own heartbeat.
    Heartbeat,
}

/// Connections by client id.
#[derive(Debug)]
pub(crate) struct ClientIds<C> {
    connections: BTreeMap<(Arc<str>, u64), C>,
    ids: HashMap<u64, (Source, Arc<str>)>,
}

impl<C> Default for ClientIds<C> {
    fn default() -> Self {
        ClientIds {
            connections: BTreeMap::new(),
            ids: HashMap::new(),
        }
    }
}

impl<C: Clone> ClientIds<C> {
    /// Notes which client a connection belongs to.
    pub(crate) fn note(&mut self, number: u64, connection: &C, client_id: &str, source: Source) {
        if let Some((known_by, known)) = self.ids.get(&number) {
            if *known_by > source || (*known_by == source && **known == *client_id) {
                return;
            }
            self.connections.remove(&(Arc::clone(known), number));
        }
        let id: Arc<str> = client_id.into();
        self.ids.insert(number, (source, Arc::clone(&id)));
        self.connections.insert((id, number), connection.clone());
    }

    /// The client's connections, the newest first.
    pub(crate) fn connections(&self, client_id: &str) -> Vec<C> {
        let id: Arc<str> = client_id.into();
        let of_client = (Arc::clone(&id), 0)..=(id, u64::MAX);
        let found = self.connections.range(of_client).rev();
        found.map(|(_, connection)| connection.clone()).collect()
    }

    /// Removes a closed connection.
    pub(crate) fn closed(&mut self, number: u64) {
        if let Some((_, id)) = self.ids.remove(&number) {
            self.connections.remove(&(id, number));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_found_over_its_newest_connection_and_a_heartbeat_settles_whose_it_is() {
        let mut ids = ClientIds::default();
        ids.note(1, &"one", "a", Source::Heartbeat);
        ids.note(2, &"two", "a", Source::Message);
        assert_eq!(ids.connections("a"), ["two", "one"]);

        // The second connection belongs to a client that sent a copy of another client's message.
        ids.note(2, &"two", "b", Source::Heartbeat);
        ids.note(2, &"two", "a", Source::Message);
        assert_eq!(ids.connections("a"), ["one"]);
        assert_eq!(ids.connections("b"), ["two"]);

        ids.closed(1);
        ids.closed(1);
        assert!(ids.connections("a").is_empty());
        assert_eq!((ids.ids.len(), ids.connections.len()), (1, 1));
    }
}
