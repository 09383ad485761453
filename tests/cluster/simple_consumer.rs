//! The client crate's simple consumer, and `mqadmin` on a group that pops.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use raftmq_client::{
    Admin, ConsumeFrom, Error, Received, SimpleConsumer, SimpleConsumerOptions, Subscription,
};
use raftmq_tests::calls;
use raftmq_tests::cluster::{Cluster, GROUP, Options};
use raftmq_tests::pop::NO_MESSAGE;
use raftmq_tests::wait::wait_ok;
use raftmq_tests::wire::Connection;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

const TOPIC: &str = "Simple";
const CONSUMERS: &str = "SimpleGroup";
const HOUR: Duration = Duration::from_secs(3600);
/// Shorter than the consumer's long poll, so that waiting one out fails a test.
const PROMPTLY: Duration = Duration::from_secs(10);
const BRIEFLY: Duration = Duration::from_millis(300);

fn start(options: Options, topics: &[&str]) -> Result<Cluster> {
    let mut cluster = Cluster::start(options)?;
    for topic in topics {
        cluster.create_topic(topic, 2)?;
        cluster.wait_topic(topic)?;
    }
    Ok(cluster)
}

/// Sends a message whose tag is its body.
fn send(address: &str, topic: &str, queue: i32, tag: &str) -> Result<()> {
    let properties = format!("TAGS\u{1}{tag}\u{2}");
    let request = calls::send_request(topic, queue, &properties, tag.as_bytes());
    wait_ok("a send", PROMPTLY, BRIEFLY, || {
        calls::send(&mut Connection::open(address)?, &request).map(drop)
    })
}

async fn consumer(
    cluster: &Cluster,
    change: impl FnOnce(&mut SimpleConsumerOptions),
) -> raftmq_client::Result<SimpleConsumer> {
    let mut options = SimpleConsumerOptions::new(CONSUMERS, Subscription::tags(TOPIC, "*"));
    options.from = ConsumeFrom::FirstOffset;
    options.wait = HOUR;
    change(&mut options);
    SimpleConsumer::start(&cluster.nameserver_addresses(), options).await
}

async fn receive_one(consumer: &SimpleConsumer, invisible: Duration) -> Result<Received> {
    let mut batch = timeout(PROMPTLY, consumer.receive(1, invisible)).await??;
    ensure!(batch.len() == 1, "{batch:?}");
    Ok(batch.remove(0))
}

/// Starts a receive, and gives it time to reach the broker.
async fn receive_later(consumer: &SimpleConsumer) -> tokio::task::JoinHandle<Result<Received>> {
    let consumer = consumer.clone();
    let receiving = tokio::spawn(async move { receive_one(&consumer, HOUR).await });
    sleep(BRIEFLY).await;
    receiving
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn receipts_and_long_polls_survive_a_leader_kill() -> Result<()> {
    let mut cluster = start(Options::default(), &[TOPIC])?;
    let leader = cluster.wait_leader()?;
    let follower = cluster.members[(leader + 1) % 3].address();
    let consumer = consumer(&cluster, |_| {}).await?;
    send(&follower, TOPIC, 0, "first")?;
    let outdated = receive_one(&consumer, HOUR).await?.receipt;
    let changed = Instant::now();
    consumer.change_invisible_time(&outdated, BRIEFLY).await?;
    let again = receive_one(&consumer, HOUR).await?;
    ensure!(changed.elapsed() >= BRIEFLY - Duration::from_millis(10));
    ensure!(again.message.reconsume_times == 1, "{again:?}");
    let rejected = consumer.ack(&outdated).await.err();
    ensure!(rejected.as_ref().and_then(Error::code) == Some(NO_MESSAGE));

    let receiving = receive_later(&consumer).await;
    cluster.kill(leader)?;
    consumer.ack(&again.receipt).await?;
    send(&follower, TOPIC, 1, "second")?;
    let second = receiving.await??;
    ensure!(second.message.tag() == Some("second"), "{second:?}");
    let receipts = [&again.receipt, &second.receipt];
    consumer.ack_batch(receipts).await?;
    let admin = Admin::within(consumer.instance().clone());
    let lag = admin.pop_lag(None, CONSUMERS, Some(TOPIC)).await?;
    let open: Vec<u64> = lag.values().map(|lag| lag.open).collect();
    ensure!(open == [0], "{lag:?}");
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_receive_waits_on_all_broker_groups_and_skips_a_dead_one() -> Result<()> {
    let mut cluster = start(Options::single(), &[TOPIC])?;
    let second = Options::single()
        .with("brokerName", "Second")
        .with("namesrvAddr", &cluster.nameserver_addresses());
    let mut second = Cluster::prepare(second)?;
    second.start_all()?;
    let addresses = [cluster.members[0].address(), second.members[0].address()];
    wait_ok("the second group's route", PROMPTLY * 3, BRIEFLY, || {
        calls::create_topic(&mut Connection::open(&addresses[1])?, TOPIC, 2)?;
        let route = cluster.admin(&["topicRoute", "-t", TOPIC])?;
        ensure!(route.contains("Second"), "{route}");
        Ok(())
    })?;
    let consumer = consumer(&cluster, |_| {}).await?;
    let mut received = Vec::new();
    for (nth, name) in [(1, "Second"), (1, "Second"), (0, GROUP)] {
        let receiving = receive_later(&consumer).await;
        send(&addresses[nth], TOPIC, 0, name)?;
        let one = receiving.await??;
        ensure!(one.message.broker_name == name, "{one:?}");
        received.push(one.receipt);
    }
    consumer.ack_batch(&received).await?;
    let admin = Admin::within(consumer.instance().clone());
    let lag = admin.pop_lag(None, CONSUMERS, Some(TOPIC)).await?;
    let open: Vec<u64> = lag.values().map(|lag| lag.open).collect();
    ensure!(open == [0, 0], "{lag:?}");

    let receiving = receive_later(&consumer).await;
    second.kill(0)?;
    send(&addresses[0], TOPIC, 0, "alive")?;
    ensure!(receiving.await??.message.tag() == Some("alive"));
    second.start_all()?;
    send(&addresses[1], TOPIC, 0, "back")?;
    ensure!(receive_one(&consumer, HOUR).await?.message.tag() == Some("back"));
    second.passed()?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_cancelled_receive_leaves_its_messages_to_the_next_one() -> Result<()> {
    let mut cluster = start(Options::single(), &[TOPIC])?;
    let address = cluster.members[0].address();
    let consumer = consumer(&cluster, |_| {}).await?;
    // The cancelled pop stays at the broker. It gets the message before the next pop arrives.
    ensure!(timeout(BRIEFLY, consumer.receive(1, HOUR)).await.is_err());
    send(&address, TOPIC, 0, "before")?;
    sleep(BRIEFLY).await;
    let before = receive_one(&consumer, HOUR).await?.message;
    ensure!((before.tag(), before.reconsume_times) == (Some("before"), 0));
    // Both pops wait at the broker.
    ensure!(timeout(BRIEFLY, consumer.receive(1, HOUR)).await.is_err());
    let receiving = receive_later(&consumer).await;
    send(&address, TOPIC, 0, "during")?;
    ensure!(receiving.await??.message.tag() == Some("during"));
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn filters_order_and_bad_arguments() -> Result<()> {
    let options = Options::single().with("enablePropertyFilter", "true");
    let mut cluster = start(options, &[TOPIC, "Other"])?;
    let address = cluster.members[0].address();
    for tag in ["a", "b"] {
        send(&address, TOPIC, 0, tag)?;
        send(&address, "Other", 0, tag)?;
    }
    let filtered = consumer(&cluster, |options| {
        options.wait = BRIEFLY;
        options.subscriptions = vec![
            Subscription::tags(TOPIC, "b"),
            Subscription::sql("Other", "TAGS = 'a'"),
            Subscription::tags("Absent", "*"),
        ];
    });
    let filtered = filtered.await?;
    let mut found = BTreeSet::new();
    for _ in 0..2 {
        let message = receive_one(&filtered, HOUR).await?.message;
        found.insert(format!("{} {}", message.topic, message.properties["TAGS"]));
    }
    ensure!(found.iter().eq(["Other a", "Simple b"]), "{found:?}");
    ensure!(filtered.receive(32, HOUR).await?.is_empty());

    let orderly = consumer(&cluster, |options| {
        (options.group, options.orderly) = ("Orderly".to_owned(), true);
        options.wait = BRIEFLY;
    });
    let orderly = orderly.await?;
    let first = receive_one(&orderly, HOUR).await?;
    ensure!(orderly.receive(32, HOUR).await?.is_empty());
    orderly.ack(&first.receipt).await?;
    ensure!(receive_one(&orderly, HOUR).await?.message.tag() == Some("b"));

    for (max, invisible, words) in [
        (0, HOUR, "1 to 32"),
        (33, HOUR, "1 to 32"),
        (1, Duration::ZERO, "1 ms to 12 h"),
        (1, Duration::MAX, "1 ms to 12 h"),
    ] {
        let error = orderly.receive(max, invisible).await.err();
        ensure!(matches!(&error, Some(Error::Invalid(text)) if text.contains(words)));
    }
    let by_time = consumer(&cluster, |options| options.from = ConsumeFrom::Timestamp(1));
    ensure!(matches!(by_time.await, Err(Error::Invalid(_))));
    let absent = consumer(&cluster, |options| {
        options.subscriptions[0].topic = "Absent".to_owned();
        options.wait = Duration::ZERO;
    });
    let outcome = absent.await?.receive(1, HOUR).await;
    ensure!(matches!(outcome, Err(Error::NoRoute { .. })), "{outcome:?}");
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn mqadmin_sets_the_mode_and_shows_the_lag() -> Result<()> {
    let mut cluster = start(Options::single(), &[TOPIC])?;
    let address = cluster.members[0].address();
    let consumer = consumer(&cluster, |_| {}).await?;
    for tag in ["open", "acked", "ready", "ready"] {
        send(&address, TOPIC, 0, tag)?;
    }
    let stored = receive_one(&consumer, HOUR).await?.message.store_timestamp;
    let acked = receive_one(&consumer, HOUR).await?;
    consumer.ack(&acked.receipt).await?;
    cluster.wait_topic(&format!("%RETRY%{CONSUMERS}"))?;
    let progress = cluster.admin(&["consumerProgress", "-g", CONSUMERS, "--json"])?;
    let progress: Value = serde_json::from_str(&progress)?;
    let expected = json!([{
        "topic": TOPIC, "brokerName": GROUP, "ready": 2, "open": 1, "oldestTimestamp": stored,
    }]);
    ensure!(progress["pop"] == expected, "{progress}");
    let text = cluster.admin(&["consumerProgress", "-g", CONSUMERS])?;
    let row = text.lines().last().context("no output")?.split_whitespace();
    ensure!(row.take(4).eq([TOPIC, GROUP, "2", "1"]), "{text}");

    let mut connection = Connection::open(&address)?;
    calls::call(&mut connection, &calls::group_request("Pulling", 16))?;
    calls::update_offset(&mut connection, "Pulling", TOPIC, 0, 1)?;
    let text = cluster.admin(&["consumerProgress", "-g", "Pulling", "-t", TOPIC])?;
    ensure!(!text.contains("#Ready"), "{text}");

    let set = |mode| {
        let group = ["-t", TOPIC, "-g", CONSUMERS, "-q", "2", "-m", mode];
        cluster.admin(&[&["setConsumeMode", "-c", "RaftCluster"][..], &group].concat())
    };
    let expected = format!(
        "set consume mode to {address} success.\n\
         topic[{TOPIC}] group[{CONSUMERS}] consume mode[POP] popShareQueueNum[2]\n"
    );
    ensure!(set("POP")? == expected);
    let error = set("PUSH").err().context("an unknown mode is accepted")?;
    ensure!(
        error.to_string().contains("allowed are PULL and POP"),
        error
    );
    let admin = Admin::within(consumer.instance().clone());
    let modes = admin.request_modes(&address).await?;
    let set = modes
        .iter()
        .map(|one| (one.mode.name(), one.pop_share_queue_num));
    ensure!(set.eq([("POP", 2)]), "{modes:?}");
    cluster.passed()
}
