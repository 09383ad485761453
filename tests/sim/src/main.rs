//! Deterministic simulation of a group: three members as they are deployed (the broker's services,
//! Raft, the store) on one thread, over a simulated network, clock and disk.
//!
//! ```text
//!   raftmq-sim 7          one seed, with a trace of what happens
//!   raftmq-sim 0..2000    many, each in a process of its own
//!   … --members-change    members come and go meanwhile
//!   … --outages           all lose power at once although they flush late: messages may be lost, the group may not
//!   … --pull              consumers pull, while an operator changes their topic and their offsets
//!   … --services          the same, with transactions, queue locks and relocation
//!   … --pop               consumers pop and acknowledge meanwhile
//!   … --lite              consumers subscribe to lite topics, and take them from each other
//!   … --dedup             producers repeat sends to a topic that deduplicates them
//!   … --link              the leader copies a queue of another cluster
//!   … --adopt             the group adopts a running broker
//!   … --archive           topics move to a bucket that has faults of its own
//!   … --regions           the group has a standby region, and switches between the two
//!   … --takeover          a region is lost, and operators take over
//!   … --messages-only     no message waits for its time, no trims, no lost or corrupt stores
//! ```
//!
//! A seed decides everything, so it can be seen again. Each has a process of its own, as hash maps
//! and the like would remember the seed before.

mod adopted;
mod api_server;
mod archive;
mod broker;
mod corruption;
mod faults;
mod history;
mod invariants;
mod link_source;
mod lying;
mod member;
mod net;
mod os;
mod pulling;
mod random;
mod replay;
mod run;
mod simulation;
mod steps;
mod workload;
mod world;

use std::process::ExitCode;

/// Members that form the group.
pub const MEMBERS: usize = 3;
/// With a standby region.
pub const REGION_MEMBERS: usize = 2 * MEMBERS;

/// Where a machine is, in a run with regions.
pub fn region(machine: usize) -> &'static str {
    if machine < MEMBERS { "east" } else { "west" }
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match run::parse(&arguments) {
        Ok(command) if command.is_one => simulation::run(&command),
        Ok(command) => run::many(&command),
        Err(usage) => {
            eprintln!("{usage}");
            ExitCode::from(2)
        }
    }
}
