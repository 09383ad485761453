//! One member of a broker group, as RocketMQ's clients and tools see it.
//!
//! The crate knows what requests mean. How bytes reach the disk or the other members is left to
//! `raftmq-store` and `raftmq-raft`. Each directory imports only those below it:
//!
//! | directory | job |
//! |---|---|
//! | `member` | starts, wires and stops the parts; the process and its metrics |
//! | `listeners` | remoting ports, gRPC and other members; each calls `Dispatch::handle` |
//! | `dispatch` | the request table: authorization, audit, and forwarding to the leader |
//! | `features` | send, pull, pop, offsets and the rest, without import cycles |
//! | `queues` | reading and appending messages |
//! | `config` | config files and settings |
//! | `base` | a request and its rejection, limits, tasks |
//!
//! Throughout: checks are pure and come first; whatever must survive a change of leader is proposed
//! to the group; a request gets one response, and a rejection names the limit or key behind it.

mod base;
pub mod config;
mod dispatch;
mod features;
mod listeners;
mod member;
mod queues;

pub use features::cluster::lifecycle::adoption_stage;
#[doc(hidden)]
pub use features::cluster::withdrawal::pods;
pub use features::messaging::{filter, timers, transactions};
#[doc(hidden)]
pub use listeners::peers::FromPeers;
pub use listeners::start_error::StartError;
pub use member::broker::Broker;
#[doc(hidden)]
pub use member::simulated::SimulatedBroker;
pub use member::{metrics, options, process};
pub use queues::readable_queue;
