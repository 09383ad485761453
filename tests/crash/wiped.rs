//! A member loses its store while another member is down.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use raftmq_tests::calls;
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::wait::{wait_for, wait_ok};
use raftmq_tests::wire::Connection;

const TOPIC: &str = "Wiped";
const WITHIN: Duration = Duration::from_secs(30);
const STEP: Duration = Duration::from_millis(50);

fn connect(cluster: &Cluster, member: usize) -> Result<Connection> {
    Connection::open(&cluster.members[member].address())
}

/// Returns the queue offset.
fn send(cluster: &Cluster, member: usize, body: &[u8]) -> Result<i64> {
    let request = calls::send_request(TOPIC, 0, "", body);
    Ok(calls::send(&mut connect(cluster, member)?, &request)?.offset)
}

#[test]
fn a_wiped_member_does_not_help_a_deposed_leader() -> Result<()> {
    let mut cluster = Cluster::start(Options::default())?;
    cluster.create_topic(TOPIC, 1)?;
    for member in 0..3 {
        wait_ok("a member to vote", WITHIN, STEP, || {
            ensure!(
                calls::runtime_info(&mut connect(&cluster, member)?, "raftRecovering")? == "false"
            );
            Ok(())
        })?;
    }
    let deposed = cluster.wait_leader()?;
    cluster.signal(deposed, libc::SIGSTOP)?;
    let successor = wait_for("another leader", WITHIN, STEP, || {
        let port = cluster.probe((deposed + 1) % 3).ok()?.ids.first()?.port;
        cluster.member_on(port).filter(|leader| *leader != deposed)
    })?;
    let wiped = 3 - deposed - successor;
    let offset = wait_ok("a send", WITHIN, STEP, || {
        send(&cluster, successor, b"kept")
    })?;
    cluster.kill(wiped)?;
    cluster.kill(successor)?;
    std::fs::remove_dir_all(&cluster.members[wiped].store)?;
    // The second start finds whatever the first one saved.
    for restart in [false, true] {
        if restart {
            cluster.kill(wiped)?;
        }
        cluster.start_member(wiped)?;
        wait_ok("the wiped member", WITHIN, STEP, || {
            connect(&cluster, wiped)
        })?;
        cluster.signal(deposed, libc::SIGCONT)?;
        let advice =
            format!("start n{successor}, or restart n{wiped} with raftVoteDespiteLoss=true");
        for member in [wiped, deposed] {
            let outcome = wait_for("a rejection with advice", WITHIN, STEP, || {
                match send(&cluster, member, b"stale") {
                    Err(error) if !error.to_string().contains(&advice) => None,
                    outcome => Some(outcome),
                }
            })?;
            if let Ok(stale) = outcome {
                bail!("n{member} acknowledged offset {stale}; n{successor} had reached {offset}");
            }
        }
        let end = calls::max_offset(&mut connect(&cluster, deposed)?, TOPIC, 0);
        ensure!(end.is_err(), "the deposed leader served a read: {end:?}");
    }
    cluster.start_member(successor)?;
    cluster.wait_serving()?;
    let later = wait_ok("a send", WITHIN, STEP, || send(&cluster, wiped, b"later"))?;
    ensure!(
        later > offset,
        "offset {later} was acknowledged after {offset}"
    );
    wait_ok("the acknowledged message", WITHIN, STEP, || {
        let mut connection = connect(&cluster, wiped)?;
        let pulled = calls::pull(&mut connection, "G", TOPIC, 0, offset, Duration::ZERO)?;
        ensure!(
            pulled
                .records()?
                .first()
                .is_some_and(|record| record.body == b"kept")
        );
        Ok(())
    })?;
    cluster.require_running()?;
    cluster.passed()
}
