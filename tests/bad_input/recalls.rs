//! Recalls with invalid handles, and with handles of other messages.

use anyhow::{Context, Result, ensure};
use raftmq_tests::calls::{self, PATIENCE, response};
use raftmq_tests::clock::wall_ms;
use raftmq_tests::cluster::{GROUP, Options};
use raftmq_tests::later::recall_request;
use raftmq_tests::wire::Connection;

use super::delays::start_delaying;
use super::support::{
    SERVED, leader_and_follower, require_arrived, require_refusal, require_service,
};

const TOPIC: &str = "Later";

#[test]
fn handles_of_all_wrong_kinds() -> Result<()> {
    let mut cluster = start_delaying(Options::default().with("recallMessageEnable", "true"))?;
    let [leader, follower] = leader_and_follower(&mut cluster)?;
    let in_an_hour = wall_ms() + 3_600_000;
    let mut wanted = Vec::new();
    for address in [&leader, &follower] {
        let mut connection = Connection::open(address)?;
        let text = "UNIQ_KEY\u{1}K\u{2}TIMER_DELAY_MS\u{1}2500";
        let request = calls::send_request(TOPIC, 0, text, b"mine");
        let sent = calls::send(&mut connection, &request)?;
        let right = sent.recall_handle.context("no recall handle")?;
        wanted.push("mine");
        let own = decoded(&right)?;
        let due = own.split(' ').nth(3).context("no time")?.to_owned();
        let wrong = [
            String::new(),
            " ".to_owned(),
            "*".to_owned(),
            "\u{fc}".to_owned(),
            "A".repeat(100_000),
            right[..right.len() / 2].to_owned(),
            encoded(""),
            encoded("v1"),
            encoded(&own.replace("v1", "v2")),
            encoded(&format!("v1 {TOPIC} {GROUP} soon K")),
            encoded(&format!("v1 {TOPIC} {GROUP} 99999999999999999999 K")),
            encoded(&format!("v1 {TOPIC} {GROUP} {in_an_hour} ")),
            // A due time that is over.
            encoded(&format!("v1 {TOPIC} {GROUP} 1 K")),
            encoded(&format!("v1 {TOPIC} {GROUP} -9223372036854775808 K")),
            // Of another topic, of another broker.
            encoded(&format!("v1 {SERVED} {GROUP} {due} K")),
            encoded(&format!("v1 {TOPIC} Other {due} K")),
        ];
        for handle in &wrong {
            let reply = connection.call(&recall_request(TOPIC, handle), PATIENCE)?;
            let shown: String = handle.chars().take(60).collect();
            require_refusal(
                &reply,
                &[response::ILLEGAL_OPERATION],
                &format!("a recall with {shown:?}"),
            )?;
        }
        let reply = connection.call(&recall_request("Nowhere", &right), PATIENCE)?;
        require_refusal(&reply, &[response::TOPIC_NOT_EXIST], "an unknown topic")?;
        for name in ["topic", "recallHandle"] {
            let request = recall_request(TOPIC, &right).without(name);
            let reply = connection.call(&request, PATIENCE)?;
            require_refusal(&reply, &[response::SYSTEM_ERROR], &format!("no {name}"))?;
        }
        // These handles are well formed and name no message. They must not recall the message that
        // waits.
        for handle in [
            encoded(&format!("v1 {TOPIC} {GROUP} {in_an_hour} K")),
            encoded(&format!("v1 {TOPIC} {GROUP} {due} Other")),
            encoded(&format!("v1 {SERVED} {GROUP} {due} K")),
        ] {
            let topic = if handle.starts_with(&encoded(&format!("v1 {SERVED}"))[..8]) {
                SERVED
            } else {
                TOPIC
            };
            connection.call(&recall_request(topic, &handle), PATIENCE)?;
        }
    }
    require_arrived(&leader, TOPIC, &wanted)?;
    require_service(&mut cluster, "wrong recall handles")?;
    cluster.passed()
}

#[test]
fn recalls_are_forbidden_unless_they_are_allowed() -> Result<()> {
    let mut cluster = start_delaying(Options::default())?;
    let [leader, follower] = leader_and_follower(&mut cluster)?;
    for address in [&leader, &follower] {
        let mut connection = Connection::open(address)?;
        let request = calls::send_request(TOPIC, 0, "TIMER_DELAY_MS\u{1}1000", b"mine");
        let sent = calls::send(&mut connection, &request)?;
        let handle = sent.recall_handle.unwrap_or_default();
        let reply = connection.call(&recall_request(TOPIC, &handle), PATIENCE)?;
        require_refusal(&reply, &[response::NO_PERMISSION], "a recall")?;
    }
    require_arrived(&leader, TOPIC, &["mine", "mine"])?;
    require_service(&mut cluster, "forbidden recalls")?;
    cluster.passed()
}

const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// Base64 with the alphabet for URLs.
fn encoded(text: &str) -> String {
    let mut out = String::new();
    for three in text.as_bytes().chunks(3) {
        let byte = |at: usize| u32::from(three.get(at).copied().unwrap_or(0));
        let bits = byte(0) << 16 | byte(1) << 8 | byte(2);
        for at in 0..4 {
            if at <= three.len() {
                let letter = LETTERS[(bits >> (18 - 6 * at) & 63) as usize];
                out.push(char::from(letter));
            } else {
                out.push('=');
            }
        }
    }
    out
}

fn decoded(text: &str) -> Result<String> {
    let (mut bits, mut count, mut out) = (0_u32, 0, Vec::new());
    for letter in text.bytes().filter(|letter| *letter != b'=') {
        let value = LETTERS.iter().position(|one| *one == letter);
        let value = value.context("no letter of Base64")?;
        bits = bits << 6 | u32::try_from(value)?;
        count += 6;
        if count >= 8 {
            count -= 8;
            out.push((bits >> count & 0xff) as u8);
        }
    }
    let text = String::from_utf8(out)?;
    ensure!(text.starts_with("v1 "), "a handle says '{text}'");
    Ok(text)
}
