//! What would misread, move or lose lite topics is rejected, or waits for their consumers.

use std::time::Duration;

use anyhow::{Result, ensure};
use raftmq_tests::calls::{self, PATIENCE};
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::lite::{self, Consumer};
use raftmq_tests::wire::{Connection, Request};
use serde_json::{Value, json};

const SEARCH_OFFSET_BY_TIMESTAMP: i32 = 29;
const INVOKE_BROKER_TO_RESET_OFFSET: i32 = 222;
const RAFT_SCALING_STATUS: i32 = 41_026;

const READER: Consumer<'static> = Consumer {
    group: "Readers",
    topic: "Parent",
    client: "reader",
};

fn start() -> Result<(Cluster, Connection)> {
    let cluster = Cluster::start(Options::single())?;
    let mut broker = Connection::open(&cluster.members[0].address())?;
    lite::create_parent(&mut broker, READER.topic, "")?;
    READER.create_group(&mut broker, None)?;
    Ok((cluster, broker))
}

#[test]
fn what_lite_topics_lack_is_rejected_with_its_reason() -> Result<()> {
    let (mut cluster, mut broker) = start()?;
    let Consumer { group, topic, .. } = READER;
    let at_time = |code| {
        let request = Request::new(code).field("topic", topic);
        request.field("queueId", 0).field("timestamp", 0)
    };
    let pull = calls::pull_request("Other", topic, 0, 0, Duration::ZERO);
    let search = at_time(SEARCH_OFFSET_BY_TIMESTAMP);
    let reset = at_time(INVOKE_BROKER_TO_RESET_OFFSET).field("group", group);
    for (request, reason) in [
        (pull.field("liteTopic", "a"), "cannot be pulled"),
        (search.field("liteTopic", "a"), "searched by time"),
        (reset.field("isForce", true), "an offset per lite topic"),
    ] {
        let reply = broker.call(&request, PATIENCE)?;
        ensure!(format!("{reply:?}").contains(reason), "{reply:?}");
    }
    let resized = cluster.admin(&["resizeTopic", "-c", "RaftCluster", "-t", topic, "-w", "4"]);
    let resized = format!("{resized:?}");
    ensure!(resized.contains("lite topics would move"), "{resized}");
    cluster.passed()
}

#[test]
fn a_retirement_waits_for_lite_topics_without_a_subscriber() -> Result<()> {
    let (mut cluster, mut broker) = start()?;
    let broker = &mut broker;
    let remaining = |broker: &mut Connection| {
        let request = Request::new(RAFT_SCALING_STATUS).body(json!({"scope": {}}).to_string());
        let status: Value = serde_json::from_slice(&calls::call(broker, &request)?.body)?;
        let all = status["remaining"].as_array().into_iter().flatten();
        let brief = |it: &Value| format!("{} {} {}", it["kind"], it["group"], it["count"]);
        anyhow::Ok(Vec::from_iter(all.map(brief)))
    };
    lite::send(broker, READER.topic, "a", 0..3)?;
    lite::send(broker, READER.topic, "b", 0..2)?;
    for (name, count, left) in [("a", 3, 5), ("b", 2, 2)] {
        let found = remaining(broker)?;
        ensure!(found == [format!(r#""lag" "Readers" {left}"#)], "{found:?}");
        calls::call(broker, &READER.add(&[name]))?;
        READER.consume(broker, 0..count)?;
    }
    let found = remaining(broker)?;
    ensure!(found.is_empty(), "{found:?}");
    cluster.passed()
}

#[test]
fn one_parent_cannot_use_up_the_limit_for_another() -> Result<()> {
    let limited = Options::single().with("enableLmqQuota", "true");
    let mut cluster = Cluster::start(limited.with("maxLmqConsumeQueueNum", "100"))?;
    let broker = &mut Connection::open(&cluster.members[0].address())?;
    for parent in ["Greedy", "Modest"] {
        lite::create_parent(broker, parent, "")?;
    }
    // Each parent has an owner once it has been asked about.
    lite::bounds(broker, "Modest", "a")?;
    for name in 0..99 {
        lite::send(broker, "Greedy", &format!("n{name}"), 0..1)?;
    }
    lite::wait_bounds(broker, "Greedy", "n98", 0..1)?;
    let rejected = format!("{:?}", lite::send(broker, "Greedy", "more", 0..1));
    ensure!(rejected.contains("kept for other parents"), "{rejected}");
    lite::send(broker, "Modest", "a", 0..1)?;
    cluster.passed()
}
