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
use libtest_mimic::Arguments;
use raftmq_tests::{java, network, suite};

fn main() -> ExitCode {
    let arguments = Arguments::from_args();
    if !arguments.list {
        java::fetch();
    }
    let network = network::enter().context("no network namespace can be made here");
    let cases = cases::ALL.iter().chain(partial::ALL);
    let trials = cases.map(|&(name, case)| suite::trial(name, network.as_ref().err(), case));
    suite::run(arguments, trials.collect())
}
