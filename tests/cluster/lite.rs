//! Subscriptions, offsets, exclusive ownership and batches in flight are replicated.

use anyhow::{Result, ensure};
use raftmq_tests::calls::{self, PATIENCE};
use raftmq_tests::cluster::{Cluster, GROUP, Options};
use raftmq_tests::lite::{self, Consumer, Session};
use raftmq_tests::standby;
use raftmq_tests::wire::Connection;

fn to_member(cluster: &Cluster, member: usize) -> Result<Connection> {
    Connection::open(&cluster.members[member].address())
}

#[test]
fn a_session_survives_a_leader_kill_and_a_restart_of_all() -> Result<()> {
    let mut cluster = Cluster::start(Options::default())?;
    let first = cluster.wait_leader()?;
    let mut session = Session::start(&mut to_member(&cluster, first)?)?;
    cluster.kill(first)?;
    let second = cluster.wait_leader()?;
    let follower = 3 - first - second;
    session.advance(&mut to_member(&cluster, follower)?)?;

    cluster.kill_all();
    cluster.start_all()?;
    let leader = cluster.wait_leader()?;
    session.advance(&mut to_member(&cluster, leader)?)?;
    cluster.passed()
}

#[test]
fn a_session_survives_a_switchover() -> Result<()> {
    let mut cluster = Cluster::start(Options::default().with("regionId", "east"))?;
    let mut session = Session::start(&mut to_member(&cluster, 0)?)?;
    standby::add_behind(&mut cluster, |it, index| Ok(it.raft_address(index)))?;
    cluster.admin(&["switchRegion", "-g", GROUP, "-r", "west", "-w", "0"])?;
    let leader = cluster.wait_leader()?;
    ensure!(leader >= 3, "n{leader} is in the east");
    session.advance(&mut to_member(&cluster, leader)?)?;
    cluster.passed()
}

/// Memory is full of a client that does not poll, and that happens while the poll is held.
#[test]
fn a_held_poll_gets_a_lite_topic_that_does_not_fit_in_memory() -> Result<()> {
    let mut cluster = Cluster::start(Options::single().with("liteActiveMax", "2"))?;
    let (broker, polling) = (&mut to_member(&cluster, 0)?, &mut to_member(&cluster, 0)?);
    let [absent, present] = ["absent", "present"].map(|client| Consumer {
        group: "Readers",
        topic: "Parent",
        client,
    });
    lite::create_parent(broker, absent.topic, "")?;
    absent.create_group(broker, None)?;
    calls::call(broker, &absent.add(&["a", "b"]))?;
    polling.write(&present.pop(PATIENCE, 4 * PATIENCE))?;
    // The same connection, so the poll is held when this returns.
    calls::call(polling, &present.add(&["c"]))?;
    for name in ["a", "b", "c"] {
        lite::send(broker, absent.topic, name, 0..1)?;
    }
    let messages = lite::received(polling.read(5 * PATIENCE)?)?;
    ensure!(
        messages.len() == 1 && messages[0].name == "c",
        "{messages:?}"
    );
    cluster.passed()
}
