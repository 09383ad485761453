//! Ends of transactions that do not exist, belong to another producer group, or have ended already.

use std::thread::scope;

use anyhow::{Context, Result, ensure};
use raftmq_tests::calls::{self, PATIENCE, response};
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::later::{COMMIT, Half, ROLLBACK, UNKNOWN, end_request, half_request};
use raftmq_tests::wire::{Connection, Reply};

use super::delays::start_delaying;
use super::support::{leader_and_follower, require_arrived, require_refusal, require_service};

const TOPIC: &str = "Later";
const GROUP: &str = "Producers";

fn half(connection: &mut Connection, body: &str) -> Result<Half> {
    let request = half_request(GROUP, TOPIC, 0, "", body.as_bytes());
    Half::of(&calls::send(connection, &request).context("a half message")?)
}

/// Starts a group that asks no producer about its transactions while a test lasts.
fn start_transacting() -> Result<Cluster> {
    start_delaying(Options::default().with("transactionTimeOut", "600000"))
}

#[test]
fn ends_of_transactions_of_others() -> Result<()> {
    let mut cluster = start_transacting()?;
    let [leader, follower] = leader_and_follower(&mut cluster)?;
    let mut wanted = vec!["plain"];
    let plain = calls::send_request(TOPIC, 0, "", b"plain");
    let plain = Half::of(&calls::send(&mut Connection::open(&leader)?, &plain)?)?;
    for address in [&leader, &follower] {
        let mut connection = Connection::open(address)?;
        let mine = half(&mut connection, "committed")?;
        let other = half(&mut connection, "rolled back")?;
        let at = |physical_offset| Half {
            physical_offset,
            ..mine
        };
        let queue = |queue_offset| Half {
            queue_offset,
            ..mine
        };
        let far = mine.physical_offset + (1 << 40);
        for how in [COMMIT, ROLLBACK] {
            for (what, group, half) in [
                ("of nothing", GROUP, at(-1)),
                ("of nothing", GROUP, at(i64::MIN)),
                ("of nothing", GROUP, at(i64::MAX)),
                ("beyond the end", GROUP, at(far)),
                (
                    "in the middle of a message",
                    GROUP,
                    at(mine.physical_offset + 1),
                ),
                ("of a message without a transaction", GROUP, plain),
                ("of another half message", GROUP, at(other.physical_offset)),
                ("at another offset", GROUP, queue(mine.queue_offset + 1)),
                ("at another offset", GROUP, queue(-1)),
                ("of another producer group", "Others", mine),
                ("of no producer group", "", mine),
            ] {
                let reply = connection.call(&end_request(group, half, how), PATIENCE)?;
                let what = format!("the end ({how}) of a transaction {what}");
                require_refusal(&reply, &[response::SYSTEM_ERROR], &what)?;
            }
        }
        for how in [1, -1, 4, 9, i32::MAX] {
            let reply = connection.call(&end_request(GROUP, mine, how), PATIENCE)?;
            let what = format!("commitOrRollback = {how}");
            require_refusal(&reply, &[response::INVALID_PARAMETER], &what)?;
        }
        calls::call(&mut connection, &end_request(GROUP, mine, UNKNOWN))?;
        require_arrived(&leader, TOPIC, &wanted).context("before the commit")?;

        // All that was refused did no harm: the transactions are open, and end once.
        calls::call(&mut connection, &end_request(GROUP, mine, COMMIT))?;
        calls::call(&mut connection, &end_request(GROUP, other, ROLLBACK))?;
        wanted.push("committed");
        for (half, how) in [
            (mine, COMMIT),
            (mine, ROLLBACK),
            (other, COMMIT),
            (other, ROLLBACK),
        ] {
            let reply = connection.call(&end_request(GROUP, half, how), PATIENCE)?;
            let what = format!("a second end ({how})");
            require_refusal(&reply, &[response::SYSTEM_ERROR], &what)?;
            ensure!(reply.remark.contains("already ended"), "{what}: {reply:?}");
        }
        require_arrived(&leader, TOPIC, &wanted)?;
    }
    require_service(&mut cluster, "ends of transactions")?;
    cluster.passed()
}

/// Several producers end the same transaction at once, through all members: one of them does.
#[test]
fn ends_at_the_same_time() -> Result<()> {
    let mut cluster = start_transacting()?;
    let [leader, _] = leader_and_follower(&mut cluster)?;
    let addresses = cluster.addresses();
    let mut wanted = Vec::new();
    for round in 0..30 {
        let half = half(&mut Connection::open(&leader)?, "once")?;
        // Two commits and a rollback, or three commits.
        let ends = [
            COMMIT,
            if round % 2 == 0 { ROLLBACK } else { COMMIT },
            COMMIT,
        ];
        let mut open = Vec::new();
        for address in &addresses {
            open.push(Connection::open(address)?);
        }
        let replies: Vec<Result<Reply>> = scope(|threads| {
            let calls = open.iter_mut().zip(ends).map(|(connection, how)| {
                threads.spawn(move || connection.call(&end_request(GROUP, half, how), PATIENCE))
            });
            let calls: Vec<_> = calls.collect();
            let joined = calls.into_iter().map(|call| call.join());
            joined.map(|reply| reply.expect("no panic")).collect()
        });
        let mut done = Vec::new();
        for (reply, how) in replies.into_iter().zip(ends) {
            let reply = reply.context("no answer")?;
            if reply.code == response::SUCCESS {
                done.push(how);
            } else {
                require_refusal(&reply, &[response::SYSTEM_ERROR], "the later end")?;
            }
        }
        ensure!(done.len() == 1, "round {round}: {done:?} were acknowledged");
        if done == [COMMIT] {
            wanted.push("once");
        }
    }
    require_arrived(&leader, TOPIC, &wanted)?;
    require_service(&mut cluster, "ends at the same time")?;
    cluster.passed()
}
