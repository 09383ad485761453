//! Lite topics: many small ordered queues inside one parent topic.
//!
//! A send is an ordinary send to the parent. A [`Parent`] follows the parent's queues, gives each
//! message the next offset of its lite topic, and delivers it to the subscribers. All of that is in
//! [`rows`]. Memory holds only the lite topics in which a subscribed group has messages to consume.
//!
//! There is no I/O and no clock here, so the broker and the simulator drive the same code. The
//! driver applies each [`Txn`] as one step before it responds or begins the next one. After any
//! error it restores the `Parent` from its rows. Then these hold through any change of leader:
//!
//! 1. The offsets of a lite topic are dense, and in the order of the log.
//! 2. A group has one batch of a lite topic in flight, which begins at its first unacknowledged
//!    message. If a message is delivered again, so are the later ones of its batch.
//! 3. A message below the group's offset is not delivered again, unless a subscription rewinds.
//! 4. Only a subscriber receives a lite topic. In an exclusive group it has at most one.
//! 5. A message is skipped only if retention or expiry has removed it, or a subscription asks to.

mod cursor;
mod group;
mod index;
mod parent;
pub mod report;
pub mod rows;
mod sweep;
mod txn;

pub use group::{Action, Popped, Received, Rejection, Start, Sync};
pub use parent::{Counts, GROUPS_MAX, Limits, Missed, Parent};
pub use raftmq_pop::{BATCH_MAX, HandleError, Now};
pub use sweep::{Sweep, void_rows};
pub use txn::{Read, Store, Txn};

/// Why a [`Parent`] cannot continue.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The state database has failed.
    #[error("{0}")]
    Store(String),
    /// A row is malformed or missing. Ignoring it could skip messages.
    #[error("row {} of table {table} is malformed or missing", key.escape_ascii())]
    Row {
        /// Its table.
        table: u16,
        /// Its key.
        key: Vec<u8>,
    },
}

/// A result of this crate.
pub type Result<T> = std::result::Result<T, Error>;

/// Where a message is in the parent topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    /// The queue.
    pub queue: i32,
    /// The offset in that queue.
    pub offset: u64,
}

/// What a consumer asks for.
#[derive(Debug, Clone, Copy, Default)]
pub struct Pop {
    /// Most messages, up to [`BATCH_MAX`].
    pub count: usize,
    /// How long they stay invisible.
    pub invisible_ms: u32,
    /// A pop with a known ID gets the same messages again; 0 for none.
    pub attempt_id: u64,
    /// See [`Parent::renew`].
    pub is_renewable: bool,
    /// Deliveries after which a message is exhausted.
    pub attempts_max: u32,
}

/// The parts of a receipt handle that identify a delivery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipt {
    /// The lite topic.
    pub name: String,
    /// The message's offset in it.
    pub offset: u64,
    /// See [`Popped::pop_time`].
    pub pop_time: i64,
    /// Reject the handle past its deadline, even if the message was not delivered again yet.
    pub expires: bool,
}
