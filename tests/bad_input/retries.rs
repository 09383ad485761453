//! Consumers give messages back (request 36) that their group cannot have received, or that were trimmed.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_tests::calls::{self, PATIENCE, response};
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::later::{
    COMMIT, Half, dead_letter_topic, end_request, give_back_request, half_request, retry_topic,
};
use raftmq_tests::segments::starts;
use raftmq_tests::wait::wait_ok;
use raftmq_tests::wire::{Connection, Request};

use super::delays::start_delaying;
use super::support::{
    SERVED, leader_and_follower, require_arrived, require_refusal, require_service,
};

const TOPIC: &str = "Later";
const GROUP: &str = "Consumers";
const OTHERS: &str = "OtherConsumers";

/// Physical offset of a message that is sent now.
fn sent(connection: &mut Connection, request: &Request) -> Result<i64> {
    let sent = calls::send(connection, request)?;
    let id = sent.ids.first().context("no id")?;
    Ok(id.physical_offset)
}

/// The first pull of a group creates it.
fn create_groups(address: &str) -> Result<()> {
    let mut connection = Connection::open(address)?;
    for group in [GROUP, OTHERS] {
        calls::pull(&mut connection, group, TOPIC, 0, 0, Duration::ZERO)?;
    }
    Ok(())
}

#[test]
fn what_a_group_was_not_given_it_cannot_give_back() -> Result<()> {
    let options = Options::default().with("transactionTimeOut", "600000");
    let mut cluster = start_delaying(options)?;
    let [leader, follower] = leader_and_follower(&mut cluster)?;
    create_groups(&leader)?;
    let mut connection = Connection::open(&leader)?;
    let plain = sent(&mut connection, &calls::send_request(TOPIC, 0, "", b"mine"))?;
    let half = half_request("Producers", TOPIC, 0, "", b"half");
    let half = Half::of(&calls::send(&mut connection, &half)?)?;
    let waiting = calls::send_request(TOPIC, 0, "TIMER_DELAY_SEC\u{1}100000", b"waiting");
    let waiting = sent(&mut connection, &waiting)?;
    let level = calls::send_request(TOPIC, 0, "DELAY\u{1}3", b"delayed");
    let delayed = sent(&mut connection, &level)?;
    // The other group gives this message back, and only that group gets it again.
    calls::call(&mut connection, &give_back_request(OTHERS, plain, 1, 16))?;
    let of_others = retry_topic(OTHERS);
    require_arrived(&leader, &of_others, &["mine"])?;
    let pulled = calls::pull(&mut connection, OTHERS, &of_others, 0, 0, Duration::ZERO)?;
    let of_others = pulled
        .records()?
        .first()
        .context("no retry")?
        .physical_offset;

    let mut dead = Vec::new();
    for address in [&leader, &follower] {
        let mut connection = Connection::open(address)?;
        for (what, offset) in [
            ("nothing", -1),
            ("nothing", i64::MIN),
            ("nothing", i64::MAX),
            ("what is beyond the end", plain + (1 << 40)),
            ("the middle of a message", plain + 1),
            ("a half message", half.physical_offset),
            ("a message that waits for its time", waiting),
            ("a message with a delay level", delayed),
            ("a retry of another group", of_others),
        ] {
            for level in [0, 1, -1] {
                let request = give_back_request(GROUP, offset, level, 16);
                let reply = connection.call(&request, PATIENCE)?;
                let what = format!("{what} given back with delay level {level}");
                require_refusal(&reply, &[response::SYSTEM_ERROR], &what)?;
            }
        }
        for group in ["NoSuchGroup", "", "../up", "a\u{1}b"] {
            let reply = connection.call(&give_back_request(group, plain, 1, 16), PATIENCE)?;
            let code = response::SUBSCRIPTION_GROUP_NOT_EXIST;
            require_refusal(&reply, &[code], &format!("group {group:?}"))?;
        }
        // With a negative delay level or a negative limit of retries a message goes to the dead-letter topic at once. A
        // level above the highest counts as the highest.
        calls::call(
            &mut connection,
            &give_back_request(GROUP, plain, i32::MIN, 16),
        )?;
        calls::call(
            &mut connection,
            &give_back_request(GROUP, plain, 1, i32::MIN),
        )?;
        calls::call(
            &mut connection,
            &give_back_request(GROUP, plain, i32::MAX, 16),
        )?;
        dead.extend(["mine", "mine"]);
    }
    require_arrived(&leader, &dead_letter_topic(GROUP), &dead)?;
    require_arrived(&leader, &retry_topic(GROUP), &["mine", "mine"])?;
    // No consumer has seen the half message, and it can be committed.
    require_arrived(&leader, TOPIC, &["mine", "delayed"])?;
    calls::call(&mut connection, &end_request("Producers", half, COMMIT))?;
    require_arrived(&leader, TOPIC, &["mine", "delayed", "half"])?;
    require_service(&mut cluster, "messages given back")?;
    cluster.passed()
}

/// A body may hold bytes that look like a record and name the position at which they stand. They are no message.
#[test]
fn a_message_within_a_message_is_none() -> Result<()> {
    let options = Options::default().with("transactionTimeOut", "600000");
    let mut cluster = start_delaying(options)?;
    let [leader, follower] = leader_and_follower(&mut cluster)?;
    create_groups(&leader)?;
    let mut connection = Connection::open(&leader)?;
    for topic in [SERVED, "RMQ_SYS_TRANS_HALF_TOPIC"] {
        let inner = plant(&mut connection, topic)?;
        for address in [&leader, &follower] {
            let mut connection = Connection::open(address)?;
            let request = give_back_request(GROUP, inner, 1, 16);
            let reply = connection.call(&request, PATIENCE)?;
            require_refusal(&reply, &[response::SYSTEM_ERROR], "a forged message")?;
            let forged = Half {
                queue_offset: 0,
                physical_offset: inner,
            };
            let reply = connection.call(&end_request("Producers", forged, COMMIT), PATIENCE)?;
            require_refusal(&reply, &[response::SYSTEM_ERROR], "a forged half message")?;
        }
    }
    require_arrived(&leader, &retry_topic(GROUP), &[])?;
    require_service(&mut cluster, "forged messages")?;
    cluster.passed()
}

/// Stores a message with a forged record in its body, and returns the position of that record. The record has to name its
/// own position, which has to be guessed: if there are no other producers, the next message stands as far behind the last
/// one as that stands behind the one before.
fn plant(connection: &mut Connection, topic: &str) -> Result<i64> {
    const BODY_AT: i64 = 88;
    let mut places = Vec::new();
    for _ in 0..100 {
        let guess = match places[..] {
            [.., before, last] => 2 * last - before + BODY_AT,
            _ => 0,
        };
        let body = forged(topic, guess);
        places.push(sent(connection, &calls::send_request(TOPIC, 0, "", &body))?);
        if places.last() == Some(&(guess - BODY_AT)) {
            return Ok(guess);
        }
    }
    anyhow::bail!("messages stand at {places:?}, which cannot be foreseen")
}

/// A record of `topic` that says that it stands at `offset`.
fn forged(topic: &str, offset: i64) -> Vec<u8> {
    let (body, properties) = (
        b"forged",
        "PGROUP\u{1}Producers\u{2}REAL_TOPIC\u{1}Later\u{2}REAL_QID\u{1}0\u{2}",
    );
    let size = 88 + body.len() + 1 + topic.len() + 2 + properties.len();
    let word = |value: usize| u32::try_from(value).expect("small").to_be_bytes();
    let mut record = Vec::new();
    record.extend(word(size));
    record.extend(0xDAA3_20A7_u32.to_be_bytes());
    record.extend((crc32fast::hash(body) & 0x7FFF_FFFF).to_be_bytes());
    record.extend([0; 4 + 4 + 8]); // queue id, flag, queue offset
    record.extend(offset.to_be_bytes());
    record.extend([0; 4 + 8]); // sys flag, born timestamp
    record.extend([127, 0, 0, 1, 0, 0, 0, 1]);
    record.extend([0; 8]); // store timestamp
    record.extend([127, 0, 0, 1, 0, 0, 0, 1]);
    record.extend([0; 4 + 8]); // reconsume times, prepared transaction offset
    record.extend(word(body.len()));
    record.extend(body);
    record.push(u8::try_from(topic.len()).expect("short"));
    record.extend(topic.as_bytes());
    record.extend(
        u16::try_from(properties.len())
            .expect("short")
            .to_be_bytes(),
    );
    record.extend(properties.as_bytes());
    record
}

/// What was trimmed can neither be given back nor committed, and the attempt does no harm. An open
/// transaction outlives its segment, and is committed once.
#[test]
fn trimmed_messages() -> Result<()> {
    const SEGMENT: u64 = 4 << 20;
    let options = Options {
        segment_bytes: SEGMENT,
        ..Options::default()
    };
    // Every segment counts as expired, and is removed when an operator asks for it.
    let options = options
        .with("fileReservedTime", "0")
        .with("maxMessageSize", "131072")
        .with("diskMaxUsedSpaceRatio", "95")
        .with("cleanResourceInterval", "100")
        .with("deleteCommitLogFilesInterval", "0")
        .with("transactionTimeOut", "600000")
        .with("transactionCheckInterval", "600000");
    let mut cluster = start_delaying(options)?;
    let [leader, follower] = leader_and_follower(&mut cluster)?;
    create_groups(&leader)?;
    let mut connection = Connection::open(&leader)?;
    let plain = sent(&mut connection, &calls::send_request(TOPIC, 0, "", b"gone"))?;
    let half = half_request("Producers", TOPIC, 0, "", b"half");
    let half = Half::of(&calls::send(&mut connection, &half)?)?;
    let filling = calls::send_request(SERVED, 0, "", &vec![b'x'; 100_000]);
    for _ in 0..4 * SEGMENT / 100_000 {
        sent(&mut connection, &filling)?;
    }
    let leads = cluster.wait_leader()?;
    let folder = cluster.members[leads].commit_log();
    let half_at = half.physical_offset.unsigned_abs();
    wait_ok("the first segment to go", TRIMMED_WITHIN, STEP, || {
        trim(&cluster, &leader)?;
        let first = *starts(&folder)?.first().context("no segment")?;
        ensure!(first > half_at, "it begins with {first}");
        Ok(())
    })?;
    calls::call(&mut connection, &end_request("Producers", half, COMMIT))?;
    for address in [&leader, &follower] {
        let mut connection = Connection::open(address)?;
        for _ in 0..2 {
            let reply = connection.call(&give_back_request(GROUP, plain, 1, 16), PATIENCE)?;
            require_refusal(&reply, &[response::SYSTEM_ERROR], "a trimmed message")?;
            let reply = connection.call(&end_request("Producers", half, COMMIT), PATIENCE)?;
            require_refusal(&reply, &[response::SYSTEM_ERROR], "a trimmed half message")?;
        }
    }
    require_arrived(&leader, TOPIC, &["half"])?;
    require_arrived(&leader, &retry_topic(GROUP), &[])?;
    require_service(&mut cluster, "trimmed messages")?;
    cluster.passed()
}

const TRIMMED_WITHIN: Duration = Duration::from_secs(60);
const STEP: Duration = Duration::from_millis(50);

/// Has an operator ask for expired segments to go, and waits until the request has ended.
fn trim(cluster: &Cluster, leader: &str) -> Result<()> {
    cluster.admin(&["deleteExpiredCommitLog", "-b", leader])?;
    let mut connection = Connection::open(leader)?;
    let what = "the operator's request to end";
    wait_ok(what, TRIMMED_WITHIN, STEP, || {
        let left = calls::runtime_info(&mut connection, "retentionManualRounds")?;
        ensure!(left == "0", "{left} rounds are left");
        Ok(())
    })
}
