//! Draining a broker with `brokerPermission`.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_tests::calls;
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::wait::wait_ok;
use raftmq_tests::wire::{Connection, Request};

const WITHIN: Duration = Duration::from_secs(20);
const STEP: Duration = Duration::from_millis(50);
const UPDATE_AND_CREATE_TOPIC_LIST: i32 = 18;

fn wait_permission(cluster: &Cluster, topic: &str, permission: i64) -> Result<()> {
    wait_ok("the permission in the route", WITHIN, STEP, || {
        let route = cluster
            .admin(&["topicRoute", "-t", topic])?
            .replace(' ', "");
        ensure!(
            route.contains(&format!("\"perm\":{permission},")),
            "{route}"
        );
        Ok(())
    })
}

fn set(cluster: &Cluster, member: usize, value: &str) -> Result<String> {
    let address = cluster.members[member].address();
    cluster.admin(&[
        "updateBrokerConfig",
        "-b",
        &address,
        "-k",
        "brokerPermission",
        "-v",
        value,
    ])
}

/// With this many topics, members register only those that have changed.
#[test]
fn a_drained_broker_stays_drained_through_a_failover_and_a_restart() -> Result<()> {
    let mut cluster = Cluster::start(Options::default())?;
    let leader = cluster.wait_leader()?;
    let topic =
        |nth| format!(r#"{{"topicName":"T{nth}","readQueueNums":1,"writeQueueNums":1,"perm":6}}"#);
    let topics: Vec<String> = (0..300).map(topic).collect();
    let body = format!(r#"{{"topicConfigList":[{}]}}"#, topics.join(","));
    let create = Request::new(UPDATE_AND_CREATE_TOPIC_LIST).body(body.into_bytes());
    calls::call(
        &mut Connection::open(&cluster.members[leader].address())?,
        &create,
    )?;
    wait_permission(&cluster, "T299", 6)?;

    let rejection = set(&cluster, leader, "9").err().context("9 was accepted")?;
    ensure!(format!("{rejection:#}").contains("0 to 7"), "{rejection:#}");
    set(&cluster, (leader + 1) % 3, "4")?;
    wait_permission(&cluster, "T299", 4)?;

    cluster.kill(leader)?;
    let next = cluster.wait_leader()?;
    cluster.wait_registered(next)?;
    wait_permission(&cluster, "T299", 4)?;

    cluster.kill_all();
    cluster.start_all()?;
    let leader = cluster.wait_leader()?;
    cluster.wait_registered(leader)?;
    wait_permission(&cluster, "T299", 4)?;
    set(&cluster, leader, "6")?;
    wait_permission(&cluster, "T299", 6)?;
    cluster.passed()
}

#[test]
fn a_drain_holds_if_only_the_leader_s_config_has_it_too() -> Result<()> {
    let mut cluster = Cluster::start(Options::default())?;
    cluster.create_topic("T", 1)?;
    cluster.kill(0)?;
    let config = std::fs::read_to_string(&cluster.members[0].conf)?;
    std::fs::write(&cluster.members[0].conf, config + "brokerPermission=4\n")?;
    cluster.start_member(0)?;
    wait_ok("a transfer", WITHIN, STEP, || cluster.transfer_leader(0))?;
    cluster.wait_registered(0)?;
    set(&cluster, 0, "4")?;
    wait_ok("a transfer", WITHIN, STEP, || cluster.transfer_leader(1))?;
    cluster.wait_registered(1)?;
    wait_permission(&cluster, "T", 4)?;
    cluster.passed()
}
