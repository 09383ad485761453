//! `sendMsgStatus` and `clusterRT`: how long sends to a broker take. The messages go to the topic that is named like the broker.

use std::time::{Duration, Instant};

use raftmq_client::local_time::{LocalTime, now_ms};
use raftmq_client::{Message, Producer, ProducerOptions};
use raftmq_proto::units::Unit;
use serde_json::json;

use super::{Call, Command};

/// Most messages of one round; `benchmark` is for more.
const COUNT_MAX: usize = 100_000;

pub(super) const OF_A_BROKER: Command = command! {
    "sendMsgStatus" as "SendMsgStatusCommand" => of_a_broker,
    "Send msg to broker.",
    "b" "brokerName" Required "Broker Name",
    "s" "messageSize" Optional "Message Size, Default: 128",
    "c" "count" Optional "send message count, Default: 50",
};

pub(super) const OF_CLUSTERS: Command = command! {
    "clusterRT" as "CLusterSendMsgRTCommand" => of_clusters,
    "List All clusters Message Send RT.",
    "a" "amount" Optional "message amount | default 100",
    "s" "size" Optional "message size | default 128 Byte",
    "c" "cluster" Optional "cluster name | default display all cluster",
    "p" "printLog" Optional "print as tlog | default false",
    "m" "machineRoom" Optional "machine room name | default noname",
    "i" "interval" Optional "print interval | default 10 seconds, 0 prints once",
};

async fn of_a_broker(call: Call<'_>) -> anyhow::Result<()> {
    let broker = call.given.required("b");
    let options = ProducerOptions::new("PID_SMSC");
    let size = call
        .given
        .count_of("s", Unit::Bytes, 128, options.message_max)?;
    let count = call.given.count("c", 50, COUNT_MAX)?;
    let producer = Producer::within(call.admin.instance().clone(), options)?;
    // The first send opens the connection, so it is not measured.
    producer.send(Message::new(broker, vec![b'a'; 16])).await?;
    for _ in 0..count {
        let begun = Instant::now();
        let sent = producer
            .send(Message::new(broker, vec![b'a'; size]))
            .await?;
        let took = begun.elapsed().as_millis();
        if call.given.has("json") {
            let row = json!({
                "rt": u64::try_from(took).unwrap_or(u64::MAX),
                "sendStatus": sent.status.to_string(),
                "msgId": sent.msg_id,
            });
            writeln!(call.out, "{row}")?;
        } else {
            writeln!(call.out, "rt={took}ms, SendResult={sent}")?;
        }
    }
    Ok(())
}

async fn of_clusters(call: Call<'_>) -> anyhow::Result<()> {
    let given = call.given;
    let options = ProducerOptions::new(now_ms().to_string());
    let amount = given.count("a", 100, COUNT_MAX)?;
    let size = given.count_of("s", Unit::Bytes, 128, options.message_max)?;
    let interval = Duration::from_secs(given.amount("i", Unit::Seconds, 10)?);
    let as_log = given.boolean("p", false)?;
    let room = given.value("m").unwrap_or("noname");
    let producer = Producer::within(call.admin.instance().clone(), options)?;
    let mut clusters = call.admin.cluster_info().await?.cluster_addr_table;
    if let Some(wanted) = given.value("c") {
        clusters.retain(|name, _| name == wanted);
        anyhow::ensure!(!clusters.is_empty(), "cluster [{wanted}] not exist");
    }
    if !as_log && !given.has("json") {
        writeln!(
            call.out,
            "{:<24}  {:<24}  {:<8}  {:<16}  {:<16}",
            "#Cluster Name", "#Broker Name", "#RT", "#successCount", "#failCount"
        )?;
    }
    let brokers: Vec<(String, String)> = clusters
        .into_iter()
        .flat_map(|(cluster, names)| names.into_iter().map(move |name| (cluster.clone(), name)))
        .collect();
    loop {
        let mut failures = 0;
        for (cluster, broker) in &brokers {
            let (rt, failed) = round(&producer, broker, amount, size).await;
            failures += failed;
            let successful = amount - failed;
            if given.has("json") {
                let row = json!({
                    "cluster": cluster, "brokerName": broker, "rt": rt,
                    "successCount": successful, "failCount": failed,
                });
                writeln!(call.out, "{row}")?;
            } else if as_log {
                let time = LocalTime::from_epoch_ms(now_ms()).to_seconds_text();
                writeln!(call.out, "{time}|{room}|{cluster}|{broker}|{rt:.0}")?;
            } else {
                writeln!(
                    call.out,
                    "{cluster:<24}  {broker:<24}  {rt:<8.2}  {successful:<16}  {failed:<16}"
                )?;
            }
        }
        call.out.flush()?;
        if interval.is_zero() {
            let sends = if failures == 1 { "send" } else { "sends" };
            anyhow::ensure!(failures == 0, "{failures} {sends} failed");
            return Ok(());
        }
        tokio::time::sleep(interval).await;
    }
}

/// The average time of a send in milliseconds, and how many sends failed. The time of the first
/// send, which opens the connection, does not count.
async fn round(producer: &Producer, topic: &str, amount: usize, size: usize) -> (f64, usize) {
    let mut failed = 0;
    let mut begun = Instant::now();
    for nth in 0..amount {
        if nth == 1 {
            begun = Instant::now();
        }
        let sent = producer.send(Message::new(topic, vec![b'a'; size])).await;
        failed += usize::from(sent.is_err());
    }
    let counted = amount.saturating_sub(1).max(1);
    (
        begun.elapsed().as_secs_f64() * 1000.0 / counted as f64,
        failed,
    )
}
