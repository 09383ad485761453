//! The leader stays when there is much to do.

use std::time::Duration;

use anyhow::Result;
use raftmq_tests::cluster::Options;
use raftmq_tests::figures::say;
use raftmq_tests::soak::{Elected, soak};

/// The short form of the `soak` program. A machine that stands still for half a second has any group elect, and rightly so, but
/// hardly three times in a row.
#[test]
fn as_much_load_as_the_machine_takes_makes_no_election() -> Result<()> {
    for _ in 0..2 {
        match soak(Options::stock(), Duration::from_secs(10)) {
            Err(error) if error.is::<Elected>() => say(format!("once more: {error}")),
            outcome => return outcome,
        }
    }
    soak(Options::stock(), Duration::from_secs(10))
}
