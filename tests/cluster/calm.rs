//! The leader stays when there is much to do.

use std::time::Duration;

use anyhow::Result;
use raftmq_tests::cluster::Options;
use raftmq_tests::soak::soak;
use raftmq_tests::time_targets::are_times_judged;

/// The short form of the `soak` program. With the stock timeouts, any group holds an election if
/// its machine stalls for half a second, so those need an idle machine.
#[test]
fn as_much_load_as_the_machine_takes_makes_no_election() -> Result<()> {
    let options = match are_times_judged() {
        true => Options::stock(),
        false => Options::default(),
    };
    soak(options, Duration::from_secs(10))
}
