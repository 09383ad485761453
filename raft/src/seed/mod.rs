//! Seeding a member from another one's files (Raft: installing a snapshot).
//!
//! A member needs this if the other members' logs do not reach back to the entries that it lacks,
//! because it was down for too long or is new, or if it lost its state database and its own log
//! does not reach back to the beginning. It fetches what it lacks before its Raft core starts:
//!
//! ```text
//!   full_snapshot (leader) ──Reseed──▶ marks its store, is taken down and started again
//!                                          │
//!   any member up to date  ◀──SeedBegin──  │   a copy of the state, as hard links, kept for a while
//!                          ◀──SeedLog────  │   the entries that the own log lacks, chain checked
//!                          ◀──SeedFile───  ▼   the state's files, from where an attempt stopped
//!                                       exchange of files, Raft core starts, the log goes on
//! ```
//!
//! A member with an empty store also marks itself for seeding if the others have a long log: being
//! sent all of it by the leader would slow down the clients more, see
//! [`GroupOptions::seed_from`](crate::GroupOptions).
//!
//! openraft's snapshots only trigger the seeding; they carry no data. The member that is seeded
//! sets the rate and remembers how far it is; the source keeps no more than a folder of hard links.
//! A seeded member does not vote until it has caught up, because it may lack entries that it
//! acknowledged earlier.
//!
//! A backup fetches the same copy from outside the group, see [`SeedClient`].

mod client;
pub(crate) mod hints;
mod pace;
mod plan;
mod receive;
mod reuse;
mod source;

pub use client::{SeedClient, SeedCopy, SeedStream};
pub(crate) use receive::BEGIN_WITHIN;
pub use receive::open_store;
pub(crate) use source::{RELEASE, Source};

pub(crate) use pace::Pace;
