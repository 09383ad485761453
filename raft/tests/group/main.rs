//! Groups of members in one process, over real sockets and disks. All tests are one program, as
//! each program would compile all of openraft for itself.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod busy;
mod failover;
mod health;
mod membership;
mod network;
mod rare_states;
mod replication;
mod seed;
mod support;
mod term_recovery;
mod tls;
mod voter_state;
