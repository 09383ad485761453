//! Chaos: a group of real processes, each in a network namespace, under a schedule of faults that follows from a seed, with
//! producers, consumers and administrators at work, and a judgement at the end.
//!
//! ```text
//! seed ─▶ schedule ─▶ run ─▶ faults ─▶ Subject (processes), Network (cuts), Filter, Links (proxy), Library (clock, flushes),
//!                      │              disks, corruption
//!                      │
//!                      ├── clients: producers, producers in order, a consumer group, topics made, readers,
//!                      │            the clients of pending messages, POP and lite topics
//!                      ├── health: /availz against sends; backups; an intruder under access control
//!                      ├── liveness: on small disks, checks after each round; an archive whose bucket has faults
//!                      └─▶ judge ─▶ findings
//! ```

pub mod archive;
pub mod backups;
pub mod clocks;
pub mod copies;
pub mod corruption;
pub mod faults;
pub mod group;
pub mod health;
pub mod intruder;
pub mod judge;
pub mod kind;
pub mod later;
pub mod lite;
pub mod liveness;
pub mod once;
pub mod ordered;
pub mod pop;
mod random;
pub mod regions;
pub mod report;
mod rotation;
pub mod run;
pub mod schedule;
pub mod topics;
