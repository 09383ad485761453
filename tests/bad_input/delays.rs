//! Messages with impossible delays, and messages with properties that only the broker may set.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_tests::calls::{self, PATIENCE, response};
use raftmq_tests::clock::{Nanos, wall_ms};
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::later::{self, Half, SCHEDULE_TOPIC, TIMER_TOPIC, properties};
use raftmq_tests::wire::Connection;

use super::support::{
    arrived, leader_and_follower, require_arrived, require_refusal, require_service, start,
};

const TOPIC: &str = "Later";

/// Three levels of 1, 2 and 3 s, and a topic with one queue.
pub(crate) fn start_delaying(options: Options) -> Result<Cluster> {
    let mut cluster = start(options.with("messageDelayLevel", "1s 2s 3s"))?;
    cluster.create_topic(TOPIC, 1)?;
    cluster.wait_topic(TOPIC)?;
    Ok(cluster)
}

#[test]
fn times_that_are_none_are_refused() -> Result<()> {
    let mut cluster = start_delaying(Options::default())?;
    let in_a_year = (wall_ms() + 365 * 24 * 3_600_000).to_string();
    let refused = [
        ("DELAY", "x"),
        ("DELAY", "1.5"),
        ("DELAY", "0x1"),
        ("DELAY", "１"),
        ("DELAY", "2147483648"),
        ("DELAY", "99999999999999999999"),
        ("TIMER_DELAY_SEC", "soon"),
        ("TIMER_DELAY_SEC", "259201"), // timerMaxDelaySec and one
        ("TIMER_DELAY_SEC", "9223372036854775807"),
        ("TIMER_DELAY_MS", "259200001"),
        ("TIMER_DELAY_MS", "9223372036854775807"),
        ("TIMER_DELAY_MS", "9223372036854775808"),
        ("TIMER_DELIVER_MS", in_a_year.as_str()),
        ("TIMER_DELIVER_MS", "9223372036854775807"),
        ("TIMER_DELIVER_MS", "2026-01-01"),
    ];
    let mut wanted = Vec::new();
    for address in leader_and_follower(&mut cluster)? {
        let mut connection = Connection::open(&address)?;
        for (name, value) in refused {
            let text = properties(&[(name, value)]);
            for request in [
                calls::send_request(TOPIC, 0, &text, b"refused"),
                later::half_request("Producers", TOPIC, 0, &text, b"refused"),
                calls::batch_request(TOPIC, 0, [("", "refused"), (&text, "refused")]),
            ] {
                let reply = connection.call(&request, PATIENCE)?;
                let what = format!("request {} with {name} = '{value}'", request.code);
                require_refusal(&reply, &[response::MESSAGE_ILLEGAL], &what)?;
                ensure!(reply.remark.contains(name), "{what}: '{}'", reply.remark);
            }
        }
        // A time in the past, or no delay at all, is valid: the message comes at once.
        for (name, value) in [
            ("DELAY", "0"),
            ("DELAY", "-1"),
            ("DELAY", "-2147483648"),
            ("TIMER_DELAY_SEC", "-9223372036854775808"),
            ("TIMER_DELAY_MS", "-1"),
            ("TIMER_DELIVER_MS", "1"),
            ("TIMER_DELIVER_MS", "-9223372036854775808"),
        ] {
            let text = properties(&[(name, value)]);
            let sent = calls::send(
                &mut connection,
                &calls::send_request(TOPIC, 0, &text, b"at once"),
            );
            sent.with_context(|| format!("{name} = {value}"))?;
            wanted.push("at once");
            let now = arrived(&address, TOPIC)?.len();
            ensure!(now == wanted.len(), "{name} = {value} did not come at once");
        }
    }
    // Levels above the highest count as the highest.
    let [leader, _] = leader_and_follower(&mut cluster)?;
    let mut connection = Connection::open(&leader)?;
    let (sent, before) = (Nanos::now(), wanted.len());
    for level in ["4", "19", "2147483647"] {
        let text = properties(&[("DELAY", level)]);
        let request = calls::send_request(TOPIC, 0, &text, b"after 3 s");
        calls::send(&mut connection, &request).with_context(|| format!("DELAY = {level}"))?;
        wanted.push("after 3 s");
    }
    while arrived(&leader, TOPIC)?.len() == before {
        ensure!(sent.elapsed() < Duration::from_secs(20), "nothing comes");
        raftmq_tests::wait::pause(Duration::from_millis(20));
    }
    let after = sent.elapsed();
    ensure!(
        after > Duration::from_millis(2990),
        "it came after {after:?}"
    );
    require_arrived(&leader, TOPIC, &wanted)?;
    require_service(&mut cluster, "times that are none")?;
    cluster.passed()
}

/// Whatever a message says of itself, it comes to the queue that it was sent to, once.
#[test]
fn properties_of_the_broker_in_messages_of_clients() -> Result<()> {
    let options = Options::default().with("recallMessageEnable", "true");
    let mut cluster = start_delaying(options)?;
    cluster.create_topic("Elsewhere", 1)?;
    let forged = properties(&[
        ("REAL_TOPIC", "Elsewhere"),
        ("REAL_QID", "0"),
        ("__transactionId__", "forged"),
        ("TIMER_OUT_MS", "1"),
        ("UNIQ_KEY", "first"),
        ("UNIQ_KEY", "second"),
    ]);
    let [leader, follower] = leader_and_follower(&mut cluster)?;
    let mut wanted = Vec::new();
    for address in [&leader, &follower] {
        let mut connection = Connection::open(address)?;
        // Separators in the wrong places: empty pairs, pairs without a name, a value, an end.
        let loose =
            format!("\u{2}\u{2}\u{1}\u{2}\u{1}x\u{2}x\u{1}\u{2}x\u{2}{forged}a\u{1}b\u{1}c\u{2}");
        for delay in [
            "",
            "DELAY\u{1}1",
            "TIMER_DELAY_MS\u{1}500",
            "\u{2}DELAY\u{1}1\u{2}\u{2}",
        ] {
            for text in [format!("{forged}{delay}"), format!("{loose}{delay}")] {
                let request = calls::send_request(TOPIC, 0, &text, b"mine");
                calls::send(&mut connection, &request).with_context(|| format!("{text:?}"))?;
                let request = later::half_request("Producers", TOPIC, 0, &text, b"mine");
                let half = Half::of(&calls::send(&mut connection, &request)?)?;
                let commit = later::end_request("Producers", half, later::COMMIT);
                calls::call(&mut connection, &commit).with_context(|| format!("{text:?}"))?;
                wanted.extend(["mine", "mine"]);
            }
        }
        // A value goes up to the next separator of pairs, so this one is no number.
        let text = "DELAY\u{1}1\u{1}2\u{2}";
        let reply = connection.call(&calls::send_request(TOPIC, 0, text, b"no"), PATIENCE)?;
        require_refusal(&reply, &[response::MESSAGE_ILLEGAL], "two values")?;
        // A message whose unique key comes twice or has a blank can be recalled by the handle that the
        // broker returns.
        for key in [
            "UNIQ_KEY\u{1}one\u{2}UNIQ_KEY\u{1}two\u{2}",
            "UNIQ_KEY\u{1}a b\u{2}",
        ] {
            let text = format!("{key}TIMER_DELAY_MS\u{1}2500");
            let request = calls::send_request(TOPIC, 0, &text, b"recalled");
            let sent = calls::send(&mut connection, &request)?;
            let handle = sent.recall_handle.context("no recall handle")?;
            calls::call(&mut connection, &later::recall_request(TOPIC, &handle))?;
        }
    }
    // When this message has come, the recalled ones would have come, too.
    let request = calls::send_request(TOPIC, 0, "DELAY\u{1}3", b"last");
    calls::send(&mut Connection::open(&leader)?, &request)?;
    wanted.push("last");
    require_arrived(&leader, TOPIC, &wanted)?;
    require_arrived(&leader, "Elsewhere", &[])?;
    require_service(&mut cluster, "forged properties")?;
    cluster.passed()
}

/// Only the broker stores messages in the system topics for messages that wait.
#[test]
fn nothing_is_sent_to_where_messages_wait() -> Result<()> {
    let mut cluster = start_delaying(Options::default())?;
    for address in leader_and_follower(&mut cluster)? {
        let mut connection = Connection::open(&address)?;
        let text = properties(&[("REAL_TOPIC", TOPIC), ("REAL_QID", "0")]);
        for topic in [SCHEDULE_TOPIC, later::HALF_TOPIC, later::GIVEN_UP_TOPIC] {
            let reply =
                connection.call(&calls::send_request(topic, 0, &text, b"forged"), PATIENCE)?;
            require_refusal(&reply, &[response::NO_PERMISSION], topic)?;
        }
        // RocketMQ accepts messages to this topic, so any answer is right. But the message must not be
        // delivered anywhere.
        let request = calls::send_request(TIMER_TOPIC, 0, &text, b"forged");
        connection.call(&request, PATIENCE)?;
    }
    let [leader, _] = leader_and_follower(&mut cluster)?;
    let request = calls::send_request(TOPIC, 0, "DELAY\u{1}1", b"mine");
    calls::send(&mut Connection::open(&leader)?, &request)?;
    require_arrived(&leader, TOPIC, &["mine"])?;
    require_service(&mut cluster, "messages sent to system topics")?;
    cluster.passed()
}
