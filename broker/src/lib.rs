//! One member of a broker group, as RocketMQ's clients and tools see it.
//!
//! The crate knows what requests mean. It does not know how bytes reach the disk or the other members: that is
//! `raftmq-store`'s and `raftmq-raft`'s business.
//!
//! ```text
//!   connection ─▶ dispatch ─▶ send / pull / clients / offsets / … ─▶ Group (proposals, applied state)
//!                    │  by the table in `requests`
//!                    └ another member leads ─▶ forward ─▶ the leader's dispatch
//! ```
//!
//! Rules that hold throughout: checks are pure and come first; whatever must survive a change of leader is proposed to
//! the group; a request is answered once, and a refusal names the limit or the key that made it.

mod addresses;
mod admin;
mod audited;
mod background;
mod broker;
mod clients;
pub mod config;
mod dispatch;
mod endpoint;
pub mod filter;
mod forward;
mod leader;
mod limits;
mod locks;
mod lookup;
mod metadata_writer;
pub mod metrics;
mod offsets;
pub mod options;
mod pending_request;
mod permission;
mod ports;
pub mod process;
mod processors;
mod pull;
mod register;
mod requests;
mod retention;
mod runtime;
mod send;
mod spread;
mod stalled;
mod start_error;
mod stats;
mod stored;
mod system;
mod time;
pub mod timers;
pub mod transactions;
mod unique_key;
mod unsupported;

pub use broker::Broker;
pub use start_error::StartError;
