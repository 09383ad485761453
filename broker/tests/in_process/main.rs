//! Members in this process, asked over real connections as clients and tools ask them.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod access;
mod atomic;
mod calls;
mod dedup;
mod deferred;
mod expiry;
mod fleet;
mod group;
mod group_retention;
mod grpc;
mod holders;
mod layers;
mod limits;
mod lost_pulls;
mod messages;
mod pop;
#[path = "../../../raft/tests/group/support/ports.rs"]
mod ports;
mod quotas;
mod rewind;
mod room;
mod rules;
mod silent;
mod single_member;
mod support;
#[path = "../../../tests/src/time_targets.rs"]
#[allow(unreachable_pub, reason = "the system tests export it")]
mod time_targets;
mod tls;
