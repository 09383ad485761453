//! Messages between members (`proto/proto/raft.proto`): over gRPC, except for entries, which have
//! plain connections.
//!
//! ```text
//!   replication task ─ entries ────────▶ server ─ check, CRC ─▶ Raft core
//!   heartbeat task   ─ Heartbeat ──────▶ server ─ check ──────▶ Raft core
//!   election         ─ Vote, PreVote ──▶   …
//!   Group::forward   ─ Forward ────────▶ server ─▶ ForwardHandler (the broker's runtime)
//!   repair, seed     ─ Fetch…, Seed… ──▶ repair_source ─▶ commit log, copies of the state
//! ```
//!
//! Each kind of message ([`Lane`]) has a connection of its own to each member, so that a batch of
//! entries or a client's request never delays a heartbeat, and a dead member does not delay the
//! others.

mod accept;
mod append;
mod bisection;
mod client;
mod distant;
mod election_window;
mod forward;
mod frames;
mod identity;
mod link;
mod repair_source;
mod round_trip;
mod segment_size;
mod server;
mod socket;
mod tcp;
pub(crate) mod wire;

pub(crate) use client::Network;
pub use forward::{ForwardError, ForwardHandler, Origin};
pub(crate) use forward::{Forwarded, all_responses, first_response};
pub(crate) use forward::{Forwarder, cause};
pub(crate) use identity::{Identity, OUTSIDER};
pub(crate) use link::{Lane, Links, PeerAddress};
pub(crate) use repair_source::RepairSource;
pub(crate) use round_trip::RoundTrip;
pub(crate) use server::{ServerParts, serve};
pub(crate) use socket::listen;
pub(crate) use tcp::reserve;

/// A connection between members, with TLS if `raftTlsMode` says so.
type Connection = raftmq_tls::Stream<socket::Socket>;

/// Longest message: an append with one entry of the largest size. Normally it holds no more than
/// [`crate::log_storage::READ_BYTES_MAX`].
const MESSAGE_BYTES_MAX: usize = 65 * 1024 * 1024;
const _: () = assert!(MESSAGE_BYTES_MAX as u64 > raftmq_store::entry::ENTRY_MAX + 4096);
/// HTTP/2 windows: a whole append may be under way without waiting for a window update.
const STREAM_WINDOW_BYTES: u32 = 16 * 1024 * 1024;
const CONNECTION_WINDOW_BYTES: u32 = 32 * 1024 * 1024;
/// Time between two pings on a connection, and how long an answer may take before the connection is
/// closed as dead.
const KEEPALIVE_INTERVAL: std::time::Duration = std::time::Duration::from_secs(1);
const KEEPALIVE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(3);
