//! History and backups in object storage.
//!
//! ```text
//! sealed segment ─▶ Archiver ─▶ pack ─▶ Bucket ─▶ Reader ─▶ pulls, pops and queries
//!                       └─▶ rows in the Raft log ────┘
//!                             └─▶ the barrier that no trim passes
//! ```
//!
//! The crate knows neither Raft nor requests. It reaches its group through [`Host`] and its bucket
//! through [`Objects`], so the simulation runs the same code as the broker.

mod archiver;
pub mod backup;
mod bucket;
mod claim;
mod error;
mod host;
pub mod marker;
mod memory;
pub mod pack;
pub mod prefixes;
mod reader;
mod remote;
pub mod rows;
mod status;

pub use archiver::{Archiver, Detach, Failures};
pub use bucket::{Bucket, Counts, Listed, Objects, Operation};
pub use claim::check_bucket;
pub use error::{Error, Result};
pub use host::{Host, Options, Storage, Threads};
pub use memory::Memory;
pub use reader::{Found, Matches, Query, Reader, Request};
pub use remote::{Addressing, Auth, Location, without_credentials};
pub use status::status;
