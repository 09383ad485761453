//! Expressions by which consumers choose messages, as people mistype them: each is refused with the place and the reason, when a client
//! asks before it starts (46) and when it pulls (11), and the connection stays.

use std::time::Duration;

use anyhow::{Result, ensure};
use raftmq_tests::calls::{self, PATIENCE};
use raftmq_tests::cluster::Options;
use raftmq_tests::wire::{Connection, Request};
use serde_json::json;

use super::support::{SERVED, leader_and_follower, require_refusal, require_service, start};

const CHECK_CLIENT_CONFIG: i32 = 46;
const SYSTEM_ERROR: i32 = 1;
const SUBSCRIPTION_PARSE_FAILED: i32 = 23;

fn check_request(kind: &str, expression: &str) -> Request {
    let body = json!({
        "clientId": "c", "group": "Choosing",
        "subscriptionData": {"topic": SERVED, "subString": expression, "expressionType": kind, "subVersion": 1},
    });
    Request::new(CHECK_CLIENT_CONFIG).body(body.to_string())
}

fn pull_request(kind: &str, expression: &str) -> Request {
    calls::pull_request("Choosing", SERVED, 0, 0, Duration::ZERO)
        .with("subscription", expression)
        .with("expressionType", kind)
}

#[test]
fn expressions_that_are_none() -> Result<()> {
    let mut cluster = start(Options::default().with("enablePropertyFilter", "true"))?;
    let deep = format!("{}a = 1{}", "(".repeat(5000), ")".repeat(5000));
    let long = format!("a = '{}'", "x".repeat(100_000));
    let wrong = [
        ("", "column 1"),
        ("   ", "column 4"),
        ("a = ", "column 5"),
        ("a == 1", "column 4"),
        ("a = \"1\"", "single quotes"),
        ("a = '1", "no closing quote"),
        ("a IN ()", "column 7"),
        ("a > 'x'", "column 5"),
        ("gr\u{f6}\u{df}e = 1", "property"),
        (&deep, "nested"),
        (&long, "65536"),
    ];
    for address in leader_and_follower(&mut cluster)? {
        let mut connection = Connection::open(&address)?;
        for (expression, reason) in wrong {
            let shown: String = expression.chars().take(40).collect();
            for request in [
                check_request("SQL92", expression),
                pull_request("SQL92", expression),
            ] {
                let reply = connection.call(&request, PATIENCE)?;
                require_refusal(&reply, &[SUBSCRIPTION_PARSE_FAILED], &shown)?;
                ensure!(
                    reply.remark.contains(reason),
                    "{shown:?} is refused without '{reason}': {}",
                    reply.remark
                );
            }
        }
        let reply = connection.call(&check_request("SQL99", "a = 1"), PATIENCE)?;
        require_refusal(&reply, &[SYSTEM_ERROR], "an unknown language")?;
        let reply = connection.call(&check_request("SQL92", "a = 1 OR b IS NULL"), PATIENCE)?;
        ensure!(reply.code == 0, "a good expression: {}", reply.remark);
    }
    require_service(&mut cluster, "expressions that are none")?;
    cluster.passed()
}

/// SQL92 expressions are off by default, as in RocketMQ. The refusal names the key that allows them.
#[test]
fn expressions_where_they_are_switched_off() -> Result<()> {
    let mut cluster = start(Options::single())?;
    let mut connection = Connection::open(&cluster.members[0].address())?;
    for request in [
        check_request("SQL92", "a = 1"),
        pull_request("SQL92", "a = 1"),
    ] {
        let reply = connection.call(&request, PATIENCE)?;
        require_refusal(&reply, &[SYSTEM_ERROR], "an expression")?;
        ensure!(
            reply.remark.contains("enablePropertyFilter=true"),
            "{}",
            reply.remark
        );
    }
    require_service(&mut cluster, "expressions that are switched off")?;
    cluster.passed()
}
