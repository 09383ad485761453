//! What the leader knows of consumers: their ids, their subscriptions, and the queues they have locked.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use raftmq_tests::calls;
use raftmq_tests::cluster::{Cluster, GROUP as BROKER, Options, SERVING_WITHIN};
use raftmq_tests::figures::{ms, say};
use raftmq_tests::wait::{pause, wait_for, wait_ok};
use raftmq_tests::wire::{Connection, Request};
use serde_json::{Value, json};

const LOCK_BATCH_MQ: i32 = 41;
const UNLOCK_BATCH_MQ: i32 = 42;
const TOPIC: &str = "Locked";

fn request(code: i32, client: &str, queues: &[i32]) -> Request {
    let queue = |id: &i32| json!({"topic": TOPIC, "brokerName": BROKER, "queueId": id});
    let body = json!({
        "clientId": client,
        "consumerGroup": "LockedGroup",
        "mqSet": queues.iter().map(queue).collect::<Vec<_>>(),
        "onlyThisBroker": false,
    });
    Request::new(code).body(body.to_string())
}

/// The queues that the client owns now.
fn lock(connection: &mut Connection, client: &str, queues: &[i32]) -> Result<Vec<i64>> {
    let reply = calls::call(connection, &request(LOCK_BATCH_MQ, client, queues))?;
    let body: Value = serde_json::from_slice(&reply.body)?;
    let held = body["lockOKMQSet"].as_array().context("no lockOKMQSet")?;
    let mut ids: Vec<i64> = held
        .iter()
        .filter_map(|queue| queue["queueId"].as_i64())
        .collect();
    ids.sort_unstable();
    Ok(ids)
}

fn unlock(connection: &mut Connection, client: &str, queues: &[i32]) -> Result<()> {
    calls::call(connection, &request(UNLOCK_BATCH_MQ, client, queues)).map(drop)
}

fn at(cluster: &Cluster, member: usize) -> Result<Connection> {
    Connection::open(&cluster.members[member].address())
}

/// One consumer owns all queues when the leader is killed, and when all members are. The next leader refuses them to
/// another consumer, renews them for their owner, and grants the other one those that the owner unlocks.
#[test]
fn owners_survive_the_leader() -> Result<()> {
    let mut cluster = Cluster::start(Options::default())?;
    let leader = cluster.wait_leader()?;
    let mut connection = at(&cluster, leader)?;
    let all = [0, 1, 2, 3];
    ensure!(lock(&mut connection, "one", &all)? == [0, 1, 2, 3]);
    ensure!(lock(&mut connection, "two", &all)?.is_empty());

    cluster.kill(leader)?;
    let killed = Instant::now();
    let follower = (leader + 1) % 3;
    let two = wait_ok(
        "an answer about locks",
        Duration::from_secs(10),
        Duration::from_millis(10),
        || lock(&mut at(&cluster, follower)?, "two", &all),
    )?;
    say(format!(
        "locks are answered for {} after the kill",
        ms(killed.elapsed())
    ));
    ensure!(two.is_empty(), "owned by another one, and granted: {two:?}");
    let next = cluster.wait_leader()?;
    let mut connection = at(&cluster, next)?;
    ensure!(lock(&mut connection, "one", &all)? == [0, 1, 2, 3]);
    // A consumer cannot unlock the queues of another one.
    unlock(&mut connection, "two", &all)?;
    ensure!(lock(&mut connection, "two", &all)?.is_empty());
    unlock(&mut connection, "one", &[0, 2])?;
    ensure!(lock(&mut connection, "two", &all)? == [0, 2]);
    ensure!(lock(&mut connection, "one", &all)? == [1, 3]);

    cluster.kill_all();
    cluster.start_all()?;
    cluster.wait_serving()?;
    let mut connection = at(&cluster, leader)?;
    ensure!(lock(&mut connection, "three", &all)?.is_empty());
    ensure!(lock(&mut connection, "two", &all)? == [0, 2]);
    ensure!(lock(&mut connection, "one", &all)? == [1, 3]);
    cluster.passed()
}

/// Four clients want the same queue, take it in turns and give it up, while leaders are killed: never do two have it.
#[test]
fn never_two_owners() -> Result<()> {
    let mut cluster = Cluster::start(Options::default())?;
    cluster.wait_leader()?;
    let addresses = cluster.addresses();
    let (stop, holders) = (AtomicBool::new(false), AtomicUsize::new(0));
    let turns = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        let clients: Vec<_> = ["a", "b", "c", "d"]
            .into_iter()
            .map(|client| scope.spawn(|| take_turns(client, &addresses, &stop, &holders, &turns)))
            .collect();
        let outcome = (|| {
            for _ in 0..3 {
                pause(Duration::from_millis(1_500));
                let leader = cluster.wait_leader()?;
                cluster.kill(leader)?;
                cluster.wait_leader()?;
                pause(Duration::from_millis(500));
                cluster.start_member(leader)?;
                cluster.wait_member(leader)?;
            }
            let taken = || (turns.load(Ordering::Relaxed) > 100).then_some(());
            let step = Duration::from_millis(20);
            wait_for("more than 100 turns", SERVING_WITHIN, step, taken)
        })();
        stop.store(true, Ordering::Relaxed);
        for client in clients {
            let joined = client.join();
            joined.map_err(|_panic| anyhow::anyhow!("a client panicked"))??;
        }
        outcome?;
        say(format!(
            "{} turns of four clients on one queue, three leaders killed",
            turns.load(Ordering::Relaxed)
        ));
        anyhow::Ok(())
    })?;
    cluster.passed()
}

/// Locks and unlocks through whichever member answers, and counts in `turns` how often it had the queue.
fn take_turns(
    client: &str,
    addresses: &[String],
    stop: &AtomicBool,
    holders: &AtomicUsize,
    turns: &AtomicUsize,
) -> Result<()> {
    let mut place = 0;
    let mut connection: Option<Connection> = None;
    while !stop.load(Ordering::Relaxed) {
        place += 1;
        let address = &addresses[place % addresses.len()];
        let Ok(mut open) = connection
            .take()
            .map_or_else(|| Connection::open(address), Ok)
        else {
            pause(Duration::from_millis(5));
            continue;
        };
        match lock(&mut open, client, &[0]) {
            Ok(held) if held.is_empty() => {
                connection = Some(open);
                pause(Duration::from_millis(2));
                continue;
            }
            Ok(_) => {}
            Err(_) => continue,
        }
        let others = holders.fetch_add(1, Ordering::SeqCst);
        pause(Duration::from_millis(3));
        holders.fetch_sub(1, Ordering::SeqCst);
        ensure!(
            others == 0,
            "{client} got the queue while another client had it"
        );
        turns.fetch_add(1, Ordering::Relaxed);
        if unlock(&mut open, client, &[0]).is_ok() {
            connection = Some(open);
        }
    }
    Ok(())
}

/// A consumer sends heartbeats to every member, as RocketMQ's do. The next leader knows it and what it subscribes to before
/// it hears its next heartbeat.
#[test]
fn the_next_leader_knows_the_consumers() -> Result<()> {
    let mut cluster = Cluster::start(Options::default())?;
    cluster.create_topic(TOPIC, 1)?;
    let leader = cluster.wait_leader()?;
    let group = "LockedGroup";
    let mut connections = Vec::new();
    for member in 0..3 {
        let mut connection = at(&cluster, member)?;
        calls::call(
            &mut connection,
            &calls::heartbeat_request("one", group, TOPIC),
        )?;
        connections.push(connection);
    }
    calls::send(
        &mut connections[leader],
        &calls::send_request(TOPIC, 0, "", b"message"),
    )?;
    cluster.kill(leader)?;
    let killed = Instant::now();
    let next = cluster.wait_leader()?;
    let ids = calls::consumer_ids(&mut connections[next], group)?;
    ensure!(ids == ["one"], "{ids:?}");
    // The pull brings no subscription: the member has to know it from the heartbeat.
    let pull = calls::pull_request(group, TOPIC, 0, 0, Duration::ZERO)
        .with("sysFlag", 0)
        .with("subVersion", 1);
    let pulled = calls::pulled(connections[next].call(&pull, calls::PATIENCE)?)?;
    ensure!(pulled.records()?.len() == 1, "{pulled:?}");
    say(format!(
        "{} after the kill a consumer is known and served",
        ms(killed.elapsed())
    ));
    cluster.passed()
}
