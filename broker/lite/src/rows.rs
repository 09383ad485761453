//! The rows of lite topics. Integers are big-endian. `P` is a parent's ID, and `G` a group's.
//!
//! | table | key | value |
//! |---|---|---|
//! | `LITE_IDS` | parent, 0 | `P`, number of lite topics (8) |
//! | | parent, 0, group | `G`, mode (1), then the name from which heads are still to be scanned |
//! | `LITE_HEADS` | `P`, `h`, name | minimum and next offset, time of the last message (8 each) |
//! | | `P`, `q`, queue (4) | the first offset that is not indexed (8) |
//! | `LITE_UNITS` | `P`, name, 0, offset (8) | queue (4) and offset (8) in the parent |
//! | `LITE_CURSORS` | `G`, `a`, name | an active cursor: one with work for a subscriber |
//! | | `G`, `i`, name | an idle cursor; outdated while an active one exists |
//! | `LITE_SUBSCRIPTIONS` | `G`, `c`, client number (4) | number of subscriptions (4), client ID |
//! | | `G`, `n`, name | the numbers of the subscribers (4 each), oldest first |
//! | | `G`, `s`, client number (4), name | when a partial sync added it (8), or 0 |
//!
//! The mode is 0 for named subscriptions, 1 for a wildcard group that is still scanning the heads
//! that it found, and 2 for one that is not.
//!
//! A cursor is the group's offset (8), the deliveries of that message (4), the client number (4)
//! and attempt ID (8) of the batch in flight, and runs of messages with the same state: their
//! number (1), attempts (4), the times of the delivery, the newest handle and the deadline (8
//! each), the invisible time (4), and flags (1: renewable, 2: suspended, 4: acknowledged).
//!
//! IDs are random, so deleting a row of `LITE_IDS` voids any number of other rows at once.

use bytes::Buf;
use raftmq_proto::table::{LITE_CURSORS, LITE_HEADS, LITE_IDS, LITE_SUBSCRIPTIONS, LITE_UNITS};

use crate::{Error, Place};

/// The tables whose keys begin with an ID.
pub const TABLES: [u16; 4] = [LITE_HEADS, LITE_UNITS, LITE_CURSORS, LITE_SUBSCRIPTIONS];

/// Parent and group of a key in `LITE_IDS`. The group is empty in the parent's own row.
pub fn parse_id_key(key: &[u8]) -> Option<(&str, &str)> {
    std::str::from_utf8(key).ok()?.split_once('\0')
}

/// The key of a row, or a prefix of keys.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    pub(crate) table: u16,
    pub(crate) bytes: Vec<u8>,
}

impl Key {
    fn new(table: u16, parts: &[&[u8]]) -> Key {
        let bytes = parts.concat();
        Key { table, bytes }
    }

    pub(crate) fn with(&self, rest: &[u8]) -> Key {
        Key::new(self.table, &[&self.bytes, rest])
    }

    pub(crate) fn error(&self) -> Error {
        let Key { table, bytes: key } = self.clone();
        Error::Row { table, key }
    }

    /// The key of a group's ID; with an empty group, that of the parent's.
    pub(crate) fn id(parent: &str, group: &str) -> Key {
        Key::new(LITE_IDS, &[parent.as_bytes(), &[0], group.as_bytes()])
    }
}

/// The ID of a parent or a group. With an empty name, a key is the prefix of all names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Id(pub(crate) [u8; 8]);

impl Id {
    pub(crate) fn of(bytes: &[u8]) -> Option<Id> {
        bytes.first_chunk().copied().map(Id)
    }

    pub(crate) fn head(self, name: &str) -> Key {
        Key::new(LITE_HEADS, &[&self.0, b"h", name.as_bytes()])
    }

    pub(crate) fn queues(self) -> Key {
        Key::new(LITE_HEADS, &[&self.0, b"q"])
    }

    pub(crate) fn unit(self, name: &str, offset: u64) -> Key {
        let offset = offset.to_be_bytes();
        Key::new(LITE_UNITS, &[&self.0, name.as_bytes(), &[0], &offset])
    }

    pub(crate) fn active(self, name: &str) -> Key {
        Key::new(LITE_CURSORS, &[&self.0, b"a", name.as_bytes()])
    }

    pub(crate) fn idle(self, name: &str) -> Key {
        Key::new(LITE_CURSORS, &[&self.0, b"i", name.as_bytes()])
    }

    pub(crate) fn clients(self) -> Key {
        Key::new(LITE_SUBSCRIPTIONS, &[&self.0, b"c"])
    }

    pub(crate) fn subscribers(self, name: &str) -> Key {
        Key::new(LITE_SUBSCRIPTIONS, &[&self.0, b"n", name.as_bytes()])
    }

    pub(crate) fn subscription(self, client: u32, name: &str) -> Key {
        let client = client.to_be_bytes();
        Key::new(
            LITE_SUBSCRIPTIONS,
            &[&self.0, b"s", &client, name.as_bytes()],
        )
    }
}

/// The bounds of a lite topic. Invariant: exactly the offsets in `min..next` have a unit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Head {
    /// The first offset.
    pub min: u64,
    /// The offset of the next message.
    pub next: u64,
    /// The store time of the last message.
    pub last_ms: i64,
}

impl Head {
    pub(crate) fn encode(self) -> Vec<u8> {
        let fields = [self.min, self.next, self.last_ms.cast_unsigned()];
        fields.map(u64::to_be_bytes).concat()
    }

    pub(crate) fn decode(mut value: &[u8]) -> Option<Head> {
        let head = Head {
            min: value.try_get_u64().ok()?,
            next: value.try_get_u64().ok()?,
            last_ms: value.try_get_i64().ok()?,
        };
        (head.min <= head.next).then_some(head)
    }
}

impl Place {
    pub(crate) fn encode(self) -> Vec<u8> {
        [&self.queue.to_be_bytes()[..], &self.offset.to_be_bytes()].concat()
    }

    pub(crate) fn decode(mut value: &[u8]) -> Option<Place> {
        Some(Place {
            queue: value.try_get_i32().ok()?,
            offset: value.try_get_u64().ok()?,
        })
    }
}

pub(crate) fn number(mut bytes: &[u8]) -> Option<u64> {
    bytes.try_get_u64().ok()
}

pub(crate) fn client_numbers(value: &[u8]) -> Option<Vec<u32>> {
    let (numbers, rest) = value.as_chunks();
    (rest.is_empty()).then(|| numbers.iter().copied().map(u32::from_be_bytes).collect())
}

/// The rest of a key as a name.
pub(crate) fn name<'a>(prefix: &Key, rest: &'a [u8]) -> crate::Result<&'a str> {
    std::str::from_utf8(rest).map_err(|_malformed| prefix.with(rest).error())
}
