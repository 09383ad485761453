//! The answer to a recall has to be true, even if the leader dies while it handles the recall.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_tests::calls::{self, PATIENCE, response};
use raftmq_tests::clock::wall_ms;
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::fault::Flush;
use raftmq_tests::figures::say;
use raftmq_tests::later;
use raftmq_tests::wait::{pause, wait_ok};
use raftmq_tests::wire::Connection;

const TOPIC: &str = "Recalled";
const ROUNDS: usize = 6;
/// Milliseconds after which a message comes that is not recalled.
const DELAY_MS: i64 = 500;
/// How long the followers' flushes take. They have the recall's entry at once, and acknowledge it only after this time.
const FLUSH: Duration = Duration::from_millis(400);

/// The leader dies after it has replicated a recall and before it knows that. The follower that forwarded the request repeats it to
/// the next leader, which does not have the message any more. By then the message's due time is over.
#[test]
fn a_recall_that_outlives_its_leader_is_answered_truly() -> Result<()> {
    let mut cluster = Cluster::start(Options {
        faulty: true,
        ..Options::default().with("recallMessageEnable", "true")
    })?;
    cluster.create_topic(TOPIC, 1)?;
    let mut answers = Vec::new();
    for round in 0..ROUNDS {
        answers.push(recall_while_the_leader_dies(&mut cluster, round)?);
    }
    let codes: Vec<i32> = answers.iter().map(|answer| answer.code).collect();
    say(format!(
        "the leader died over {ROUNDS} recalls: answers {codes:?}"
    ));

    // The last message is due after all others. So when it has come, none of them is still waiting.
    let mut connection = Connection::open(&cluster.members[0].address())?;
    send(&mut connection, "last")?;
    let mut came = Vec::new();
    wait_ok(
        "the last message",
        PATIENCE,
        Duration::from_millis(50),
        || {
            came = bodies(&mut connection)?;
            ensure!(came.iter().any(|body| body == "last"), "{came:?} came");
            Ok(())
        },
    )?;
    for (round, answer) in answers.iter().enumerate() {
        let is_there = came.contains(&round.to_string());
        let is_true = match answer.code {
            response::SUCCESS => !is_there,
            // The outcome is unknown.
            response::SYSTEM_ERROR => true,
            _ => is_there,
        };
        ensure!(is_true, "round {round}: {answer:?}, and {came:?} came");
    }
    cluster.passed()
}

/// The answer to a recall that a follower has passed on to a leader that dies.
fn recall_while_the_leader_dies(cluster: &mut Cluster, round: usize) -> Result<calls::Refusal> {
    let leader = cluster.wait_leader()?;
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    let mut connection = Connection::open(&cluster.members[followers[round % 2]].address())?;
    let handle = send(&mut connection, &round.to_string())?;
    for follower in followers {
        cluster.set_flush(follower, Flush::Slow(FLUSH))?;
    }
    connection.write(&later::recall_request(TOPIC, &handle))?;
    pause(FLUSH / 2);
    cluster.kill(leader)?;
    for follower in followers {
        cluster.set_flush(follower, Flush::Well)?;
    }
    let reply = connection.read(PATIENCE)?;
    cluster.start_member(leader)?;
    cluster.wait_serving()?;
    Ok(calls::Refusal {
        code: reply.code,
        remark: reply.remark,
    })
}

/// Sends a message that waits for its time, and returns its recall handle.
fn send(connection: &mut Connection, body: &str) -> Result<String> {
    let due = later::properties(&[("TIMER_DELIVER_MS", wall_ms() + DELAY_MS)]);
    let request = calls::send_request(TOPIC, 0, &due, body.as_bytes());
    let sent = calls::send(connection, &request)?;
    sent.recall_handle.context("no recall handle")
}

fn bodies(connection: &mut Connection) -> Result<Vec<String>> {
    let pulled = calls::pull(connection, "RecalledGroup", TOPIC, 0, 0, Duration::ZERO)?;
    if pulled.code != response::SUCCESS {
        return Ok(Vec::new());
    }
    let records = pulled.records()?;
    let text = |body: &[u8]| String::from_utf8_lossy(body).into_owned();
    Ok(records.iter().map(|record| text(record.body)).collect())
}
