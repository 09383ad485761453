//! Networks that fail: members cannot reach each other, in both directions or in one, while clients reach all of them.
//!
//! This process moves into a network namespace of its own before it starts any thread, so nothing outside is touched, and
//! each member gets one more. Where that is not permitted, the tests are skipped, loudly.
//!
//! `cargo test … --test partition -- NAME` runs the tests whose names contain NAME.

mod cases;
mod partial;

use std::process::ExitCode;

use anyhow::Context;
use raftmq_tests::suite::Suite;
use raftmq_tests::{java, network};

fn main() -> ExitCode {
    let mut suite = Suite::from_args();
    if !suite.lists() {
        java::fetch();
    }
    let network = network::enter().context("no network namespace can be made here");
    for (name, case) in cases::ALL.iter().chain(partial::ALL) {
        suite.run(name, network.as_ref().err(), case);
    }
    suite.verdict()
}
