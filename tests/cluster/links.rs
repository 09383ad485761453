//! Topic links between clusters of real processes, managed with `mqadmin`.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_proto::body::TopicConfig;
use raftmq_proto::code::request::RAFT_SCALING_STATUS;
use raftmq_proto::retention;
use raftmq_tests::calls;
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::figures::say;
use raftmq_tests::lite;
use raftmq_tests::suite::sized;
use raftmq_tests::wait::{pause, wait_ok};
use raftmq_tests::wire::{Connection, Request};
use serde_json::Value;

const TOPIC: &str = "Orders";

fn until<T>(what: &str, probe: impl FnMut() -> Result<T>) -> Result<T> {
    let (within, step) = (Duration::from_secs(60), Duration::from_millis(100));
    wait_ok(what, within, step, probe)
}

fn admin(cluster: &Cluster, line: &str) -> Result<String> {
    let words = line.split_whitespace().chain(["-c", "RaftCluster"]);
    cluster.admin(&words.collect::<Vec<_>>())
}

/// Repeats the command, as a new group takes a moment to reach its feature level.
fn link(from: &Cluster, to: &Cluster, options: &str) -> Result<()> {
    let line = format!("updateLink -f {} {options}", from.nameserver_addresses());
    until("the link", || admin(to, &line).map(drop))
}

/// Waits until a number in the status of the link `east` satisfies a condition.
fn status(to: &Cluster, field: &str, holds: impl Fn(u64) -> bool) -> Result<Value> {
    until(field, || {
        let mut all: Value = serde_json::from_str(&admin(to, "linkStatus -l east --json")?)?;
        ensure!(all[0][field].as_u64().is_some_and(&holds), "{all}");
        Ok(all[0].take())
    })
}

fn doctor_says(cluster: &Cluster, text: &str) -> Result<()> {
    until("doctor's finding", || {
        let printed = String::from_utf8(cluster.run_admin(&["doctor"])?.stdout)?;
        ensure!(printed.contains(text), "{printed}");
        Ok(())
    })
}

fn connect(cluster: &Cluster) -> Result<Connection> {
    Connection::open(&cluster.members[0].address())
}

fn send(cluster: &Cluster, properties: &str, body: &str) -> Result<()> {
    let request = calls::send_request(TOPIC, 0, properties, body.as_bytes());
    calls::send(&mut connect(cluster)?, &request).map(drop)
}

/// The bodies in a queue, without their padding.
fn bodies(cluster: &Cluster, topic: &str, queue: i32) -> Result<Vec<String>> {
    let (broker, mut bodies) = (&mut connect(cluster)?, Vec::new());
    let mut offset = calls::min_offset(broker, topic, queue)?;
    while offset < calls::max_offset(broker, topic, queue)? {
        let pulled = calls::pull(broker, "reader", topic, queue, offset, Duration::ZERO)?;
        for record in pulled.records()? {
            bodies.push(str::from_utf8(record.body)?.trim_end().to_owned());
        }
        offset = pulled.next;
    }
    Ok(bodies)
}

fn has(cluster: &Cluster, expected: &[&str]) -> Result<()> {
    until("the copies", || {
        let found = bodies(cluster, TOPIC, 0)?;
        ensure!(found == expected, "found {found:?}");
        Ok(())
    })
}

fn single(options: Options) -> Result<Cluster> {
    let mut cluster = Cluster::start(Options {
        members: 1,
        ..options
    })?;
    cluster.create_topic(TOPIC, 1)?;
    Ok(cluster)
}

/// Sends through any member that responds. What the source has in the end is what counts.
fn keep_sending(addresses: &[String], stop: &AtomicBool) {
    let mut number = 0;
    for address in addresses.iter().cycle().take_while(|_| !stop.load(Relaxed)) {
        let mut connection = Connection::open(address).ok();
        while let Some(broker) = connection.as_mut().filter(|_| !stop.load(Relaxed)) {
            number += 1;
            let tag = ["a", "b", "unwanted"][number as usize % 3];
            let (tags, body) = (format!("TAGS\u{1}{tag}\u{2}"), format!("{tag}{number}"));
            let request = calls::send_request(TOPIC, number % 4, &tags, body.as_bytes());
            if calls::send(broker, &request).is_err() {
                break;
            }
            pause(Duration::from_millis(2));
        }
    }
}

/// Kills or freezes the leader of each side in turn. The link has to continue without it.
fn fail_leaders(sides: &mut [Cluster; 2]) -> Result<()> {
    let progress = |to: &Cluster| {
        let before = status(to, "copied", |_| true)?["copied"].as_u64();
        let goal = before.context("no count")? + 30;
        status(to, "copied", |copied| copied >= goal)
    };
    for round in 0..sized(4, 40) {
        let (side, freezes) = (round % 2, round % 4 >= 2);
        progress(&sides[1])?;
        let leader = sides[side].wait_leader()?;
        match freezes {
            true => sides[side].signal(leader, libc::SIGSTOP)?,
            false => sides[side].kill(leader).map(drop)?,
        }
        progress(&sides[1])?;
        match freezes {
            true => sides[side].signal(leader, libc::SIGCONT)?,
            false => sides[side].start_member(leader)?,
        }
        sides[side].wait_serving()?;
    }
    Ok(())
}

#[test]
fn the_destination_equals_the_filtered_source_through_failovers() -> Result<()> {
    let start = || Cluster::start(Options::default());
    let mut sides = [start()?, start()?];
    sides[0].create_topic(TOPIC, 4)?;
    link(&sides[0], &sides[1], "-l east -t Ord*=East* --tags a||b")?;
    let (addresses, stop) = (sides[0].addresses(), AtomicBool::new(false));
    std::thread::scope(|scope| {
        scope.spawn(|| keep_sending(&addresses, &stop));
        let outcome = fail_leaders(&mut sides);
        stop.store(true, Relaxed);
        outcome
    })?;
    let mut count = 0;
    for queue in 0..4 {
        count += until("equal queues", || {
            let mut wanted = bodies(&sides[0], TOPIC, queue)?;
            wanted.retain(|body| !body.starts_with("unwanted"));
            let copies = bodies(&sides[1], "Easters", queue)?;
            ensure!(
                copies == wanted,
                "{} copies of {}",
                copies.len(),
                wanted.len()
            );
            Ok(copies.len() as u64)
        })?;
    }
    let end = status(&sides[1], "copied", |copied| copied == count)?;
    ensure!(end["skipped"] == 0 && end["divergedQueues"] == 0, "{end}");
    say(format!("{count} messages were copied once and in order"));
    sides.iter_mut().try_for_each(Cluster::passed)
}

#[test]
fn a_mesh_of_three_has_every_message_once() -> Result<()> {
    let start = || single(Options::default());
    let mut mesh = [start()?, start()?, start()?];
    for (nth, to) in mesh.iter().enumerate() {
        link(&mesh[(nth + 1) % 3], to, "-l east -t *")?;
        link(&mesh[(nth + 2) % 3], to, "-l west -t Orders")?;
        send(to, "", &nth.to_string())?;
    }
    // An application that forwards a copy with its properties makes a new message.
    send(&mesh[0], "LINK_SOURCE\u{1}other\u{2}", "forwarded")?;
    for cluster in &mesh {
        // Then each link has also read the copies in its source, and nothing is left to travel.
        for group in ["link-east", "link-west"] {
            until("the link's offset in its source", || {
                let offset = calls::query_offset(&mut connect(cluster)?, group, TOPIC, 0)?;
                ensure!(offset == Some(4), "{group} is at {offset:?}");
                Ok(())
            })?;
        }
    }
    for cluster in &mesh {
        let mut found = bodies(cluster, TOPIC, 0)?;
        found.sort();
        ensure!(found == ["0", "1", "2", "forwarded"], "{found:?}");
        status(cluster, "omitted", |omitted| omitted > 0)?;
    }
    mesh.iter_mut().try_for_each(Cluster::passed)
}

#[test]
fn a_trimmed_source_gives_the_exact_skipped_count() -> Result<()> {
    let mut from = single(Options {
        segment_bytes: 3 << 20,
        ..Options::default()
            .prompt_retention()
            .with("maxMessageSize", "65536")
    })?;
    let mut to = single(Options::default())?;
    link(&from, &to, "-l east -t Orders")?;
    send(&from, "", "0")?;
    has(&to, &["0"])?;
    admin(&to, "updateLink -l east --paused true")?;
    (1..100).try_for_each(|nth| send(&from, "", &format!("{nth:<50000}")))?;
    admin(&from, "updateBrokerConfig -k fileReservedTime -v 0")?;
    until("a trim", || {
        ensure!(
            calls::min_offset(&mut connect(&from)?, TOPIC, 0)? > 1,
            "none"
        );
        Ok(())
    })?;
    admin(&to, "updateLink -l east --paused false")?;
    let copies = until("the last message", || {
        let copies = bodies(&to, TOPIC, 0)?;
        ensure!(copies.last().is_some_and(|last| last == "99"), "{copies:?}");
        Ok(copies.len() as u64)
    })?;
    status(&to, "skipped", |skipped| {
        skipped > 0 && skipped == 100 - copies
    })?;
    doctor_says(&to, &format!("has skipped {} message(s)", 100 - copies))?;
    from.passed().and_then(|()| to.passed())
}

#[test]
fn a_recreated_topic_and_a_rejected_message_wait_for_a_reset() -> Result<()> {
    let mut from = single(Options::default())?;
    let mut to = single(Options::default().with("maxMessageSize", "4096"))?;
    send(&from, "", "before the start")?;
    link(&from, &to, "-l east -t Orders -s last")?;
    send(&from, "", "old")?;
    has(&to, &["old"])?;

    // The link does not see the queue while it is shorter.
    admin(&to, "updateLink -l east --paused true")?;
    admin(&from, "deleteTopic -t Orders")?;
    from.create_topic(TOPIC, 1)?;
    for body in ["a", "b", &"large".repeat(1000), "c"] {
        send(&from, "", body)?;
    }
    admin(&to, "updateLink -l east --paused false")?;
    status(&to, "divergedQueues", |count| count == 1)?;
    doctor_says(&to, "the source of 1 queue(s) was rewound")?;
    has(&to, &["old"])?;

    admin(&to, "resetLink -l east -s first")?;
    doctor_says(&to, "offset 2 is rejected: its body has 5000 bytes")?;
    admin(&to, "resetLink -l east -s next")?;
    has(&to, &["old", "a", "b", "c"])?;
    status(&to, "skipped", |skipped| skipped == 1)?;

    from.kill(0)?;
    status(&to, "lagSeconds", |lag| lag >= 3)?;
    let error = admin(&to, "resetLink -l east -s first").unwrap_err();
    ensure!(
        error.to_string().contains("no queue has stopped"),
        "{error}"
    );
    from.start_member(0)?;
    status(&to, "lagSeconds", |lag| lag == 0)?;
    admin(&to, "deleteLink -l east")?;
    ensure!(admin(&to, "linkStatus --json")?.trim() == "[]");
    has(&to, &["old", "a", "b", "c"])?;
    from.passed().and_then(|()| to.passed())
}

/// The status of the link `east`, once it has a text.
fn status_says(to: &Cluster, text: &str) -> Result<()> {
    until(text, || {
        let printed = admin(to, "linkStatus -l east")?;
        ensure!(printed.contains(text), "{printed}");
        Ok(())
    })
}

#[test]
fn a_link_waits_at_the_limit_of_lite_topics() -> Result<()> {
    let limited = Options::single().with("enableLmqQuota", "true");
    let mut from = Cluster::start(Options::single())?;
    let mut to = Cluster::start(limited.with("maxLmqConsumeQueueNum", "1"))?;
    lite::create_parent(&mut connect(&from)?, TOPIC, "")?;
    link(&from, &to, "-l east -t Orders")?;
    send(&from, &lite::property("a"), "first")?;
    status(&to, "copied", |copied| copied == 1)?;
    send(&from, &lite::property("b"), "second")?;
    status_says(&to, "lite topic b cannot be created")?;
    has(&to, &["first"])?;
    from.passed().and_then(|()| to.passed())
}

#[test]
fn copies_in_the_source_are_counted_or_copied() -> Result<()> {
    let (mut from, mut to) = (single(Options::default())?, single(Options::default())?);
    link(&from, &from, "-l own -t Orders=Filled")?;
    send(&from, "", "copy")?;
    link(&from, &to, "-l east -t Filled=Orders")?;
    let counted = status(&to, "skipped", |skipped| skipped == 1)?;
    ensure!(counted["omitted"] == 1, "{counted}");
    doctor_says(&to, "updateLink --copies")?;
    admin(&to, "updateLink -l east --copies true")?;
    admin(&to, "resetLink -l east -t Filled -s first")?;
    has(&to, &["copy"])?;
    from.passed().and_then(|()| to.passed())
}

/// The consumer group that has the offsets of the link `east` alone.
fn own_group(to: &Cluster) -> Result<String> {
    let id = status(to, "copied", |_| true)?["config"]["id"].take();
    Ok(format!("link-east-{}", id.as_str().context("no ID")?))
}

fn wait_offset(from: &Cluster, group: &str, expected: i64) -> Result<()> {
    until("the link's own offset", || {
        let offset = calls::query_offset(&mut connect(from)?, group, TOPIC, 0)?;
        ensure!(offset == Some(expected), "{group} is at {offset:?}");
        Ok(())
    })
}

#[test]
fn a_copy_of_the_destination_does_not_move_the_offset_of_the_original() -> Result<()> {
    let (mut from, mut to) = (single(Options::default())?, single(Options::default())?);
    send(&from, "", "first")?;
    link(&from, &to, "-l east -t Orders")?;
    let original = own_group(&to)?;
    to.kill_all();
    to.start_all()?;
    ensure!(own_group(&to)? == original, "a restart has changed the ID");
    wait_offset(&from, &original, 1)?;

    to.kill_all();
    // As the manual prescribes for a clone.
    std::fs::remove_file(to.members[0].store.join("vote"))?;
    send(&from, "", "second")?;
    to.start_all()?;
    wait_offset(&from, &own_group(&to)?, 2)?;
    wait_offset(&from, &original, 1)?;
    from.passed()?;
    to.passed()
}

#[test]
fn links_of_one_name_have_their_own_offsets_in_the_source() -> Result<()> {
    let start = || single(Options::default());
    let mut all = [start()?, start()?, start()?];
    let [from, fast, slow] = &all;
    let is_at = |to: &Cluster, expected| wait_offset(from, &own_group(to)?, expected);
    send(from, "", "first")?;
    for to in [fast, slow] {
        link(from, to, "-l east -t Orders")?;
    }
    is_at(slow, 1)?;
    admin(slow, "updateLink -l east --paused true")?;
    send(from, "", "second")?;
    is_at(fast, 2)?;
    is_at(slow, 1)?;
    all.iter_mut().try_for_each(Cluster::passed)
}

#[test]
fn hidden_and_deleted_source_queues_are_accounted_for() -> Result<()> {
    let (mut from, mut to) = (single(Options::default())?, single(Options::default())?);
    from.create_topic(TOPIC, 2)?;
    let send = |body: &str| {
        let request = calls::send_request(TOPIC, 1, "", body.as_bytes());
        calls::send(&mut connect(&from)?, &request).map(drop)
    };
    link(&from, &to, "-l east -t Ord*")?;
    send("copied")?;
    status(&to, "copied", |copied| copied == 1)?;
    admin(&to, "updateLink -l east --paused true")?;
    send("hidden")?;
    admin(&from, "updateTopic -t Orders -r 1 -w 1")?;
    admin(&to, "updateLink -l east --paused false")?;
    status_says(&to, "1 message(s) are in a queue beyond")?;
    admin(&to, "resetLink -l east -s last")?;
    status(&to, "skipped", |skipped| skipped == 1)?;

    admin(&to, "updateLink -l east --paused true")?;
    admin(&from, "deleteTopic -t Orders")?;
    admin(&to, "updateLink -l east --paused false")?;
    status_says(&to, "the source deleted 2 queue(s)")?;

    // The new topic fits only without the deleted one, whose counts stay.
    admin(&from, "updateTopic -t Ordinary -r 4096 -w 4096")?;
    until("room for the last queue", || {
        let found = status(&to, "copied", |_| true)?;
        let last = &found["queues"][4095]["source"];
        ensure!(
            last["topic"] == "Ordinary" && last["queueId"] == 4095,
            "{last}"
        );
        ensure!(
            found["copied"] == 1 && found["skipped"] == 1,
            "the counts have changed"
        );
        Ok(())
    })?;
    from.passed().and_then(|()| to.passed())
}

#[test]
fn a_new_topic_gets_a_longer_retention_of_its_source_and_no_shorter_one() -> Result<()> {
    let bucket = tempfile::tempdir()?;
    let url = format!("file://{}", bucket.path().display());
    let start = || Cluster::start(Options::single().with("archiveUrl", &url));
    let (mut from, mut to) = (start()?, start()?);
    for (cluster, topic) in [(&from, TOPIC), (&to, "Archived")] {
        let line = format!("updateTopic -t {topic} -r 1 -w 1 -a +reserve.time=90d");
        until("the archive", || admin(cluster, &line))?;
    }
    admin(&from, "updateTopic -t Brief -r 1 -w 1 -a +reserve.time=1h")?;
    link(&from, &to, "-l east -t Orders,Brief")?;
    let retention = |topic: &str| {
        until("the topic", || {
            let reply = calls::call(&mut connect(&to)?, &calls::topic_settings_request(topic))?;
            Ok(retention::of(&TopicConfig::from_json(&reply.body)?))
        })
    };
    ensure!(retention(TOPIC)? == Some(Duration::from_secs(90 * 86_400)));
    ensure!(retention("Brief")?.is_none());
    admin(&to, "updateTopic -t Orders -r 1 -w 1 -a -reserve.time")?;
    send(&from, "", "kept for less")?;
    status_says(&to, "topic Orders lacks the reserve.time")?;
    from.passed().and_then(|()| to.passed())
}

#[test]
fn a_retirement_waits_for_a_topic_that_a_paused_link_has_not_seen() -> Result<()> {
    let (mut from, mut to) = (single(Options::default())?, single(Options::default())?);
    let waits_for = |from: &Cluster, topic: &str, group: &str| {
        let request = Request::new(RAFT_SCALING_STATUS).body(br#"{"scope":{}}"#.to_vec());
        let status: Value =
            serde_json::from_slice(&calls::call(&mut connect(from)?, &request)?.body)?;
        let items = status["remaining"].as_array().context("no remainders")?;
        anyhow::Ok(
            items
                .iter()
                .any(|it| it["topic"] == topic && it["group"] == group),
        )
    };
    send(&from, "", "first")?;
    link(&from, &to, "-l east -t Ord*")?;
    let group = own_group(&to)?;
    wait_offset(&from, &group, 1)?;
    admin(&to, "updateLink -l east --paused true")?;
    for topic in ["OrdersNew", "Other"] {
        from.create_topic(topic, 1)?;
        calls::send(
            &mut connect(&from)?,
            &calls::send_request(topic, 0, "", b"m"),
        )?;
    }
    from.kill_all();
    from.start_all()?;
    from.wait_serving()?;
    ensure!(waits_for(&from, "OrdersNew", &group)? && !waits_for(&from, "Other", &group)?);

    admin(&to, "updateLink -l east --paused false -t Orders")?;
    until("the new rules", || {
        ensure!(!waits_for(&from, "OrdersNew", &group)?);
        Ok(())
    })?;
    from.passed()?;
    to.passed()
}

#[test]
fn a_renamed_destination_copies_new_queues() -> Result<()> {
    let (mut from, mut to) = (single(Options::default())?, single(Options::default())?);
    send(&from, "", "first")?;
    link(&from, &to, "-l east -t Orders")?;
    has(&to, &["first"])?;
    to.kill_all();
    let conf = &to.members[0].conf;
    std::fs::write(
        conf,
        std::fs::read_to_string(conf)? + "brokerName=renamed\n",
    )?;
    to.start_member(0)?;
    until("the update", || admin(&to, "updateLink -l east"))?;

    from.create_topic(TOPIC, 2)?;
    calls::send(
        &mut connect(&from)?,
        &calls::send_request(TOPIC, 1, "", b"second"),
    )?;
    has(&to, &["first", "second"])?;
    from.passed()?;
    to.kill_all();
    to.passed()
}
