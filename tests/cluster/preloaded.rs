//! The same promises on a store that already holds many messages: recovery has to find the right
//! offsets in a long log.

use std::time::Duration;

use anyhow::Result;
use raftmq_tests::cluster::Options;
use raftmq_tests::figures::{ms, say};
use raftmq_tests::suite::sized;
use raftmq_tests::trial::{Load, Trial};

/// Five kills of different kinds on a large store; then all of it is read back, the members are
/// restarted, and all of it is read again.
#[test]
fn a_large_store_survives_five_kills() -> Result<()> {
    let load = Load {
        preloaded: sized(250_000, 1_000_000),
        ..Load::default()
    };
    let mut trial = Trial::begin(
        Options {
            segment_bytes: sized(16 << 20, 64 << 20),
            ..Options::default()
        },
        load,
    )?;

    let (victim, failover) = trial.kill_leader()?;
    say(format!(
        "leader n{victim} killed: first acknowledged send {}",
        ms(failover.first_ack)
    ));

    let leader = trial.cluster.wait_leader()?;
    let follower = (leader + 1) % 3;
    trial.cluster.kill(follower)?;
    trial.wait_progress()?;
    trial.cluster.start_member(follower)?;
    trial.cluster.wait_member(follower)?;
    say(format!("follower n{follower} killed and back"));

    trial.cluster.kill_all();
    trial.cluster.start_all()?;
    trial.cluster.wait_serving()?;
    trial.wait_progress()?;
    say("all three killed and back");

    let leader = trial.cluster.wait_leader()?;
    let follower = (leader + 1) % 3;
    trial.cluster.kill(leader)?;
    trial.cluster.kill(follower)?;
    trial.cluster.start_all()?;
    trial.cluster.wait_serving()?;
    trial.wait_progress()?;
    say(format!(
        "leader n{leader} and follower n{follower} killed and back"
    ));

    let leader = trial.cluster.wait_leader()?;
    trial.cluster.terminate(leader, Duration::from_secs(20))?;
    trial.wait_progress()?;
    trial.cluster.start_member(leader)?;
    trial.cluster.wait_member(leader)?;
    say(format!("leader n{leader} stopped in order and back"));

    trial.run_for(Duration::from_millis(500))?;
    trial.finish()
}
