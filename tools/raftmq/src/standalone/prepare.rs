//! What precedes the ready line. It uses the requests of any other client, at the local addresses,
//! because a container cannot reach the address that it advertises.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use futures::future::try_join_all;
use raftmq_client::{Admin, Error};
use raftmq_proto::body::{MASTER_ID, SubscriptionGroupConfig, TopicConfig};
use raftmq_proto::code::{request::SEND_MESSAGE, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::SendMessageRequestHeader;

use super::arguments::{Request, Resource};
use super::ports::Ports;

/// As with `mqadmin updateTopic`.
const QUEUES: i32 = 8;
/// Every broker has this topic. It is created with the template for auto-created topics.
const SYSTEM_TOPIC: &str = "SELF_TEST_TOPIC";
/// Each creation waits for a registration with the nameserver, which concurrent ones share.
const TOPICS_IN_FLIGHT: usize = 16;
const RETRY_PAUSE: Duration = Duration::from_millis(5);
/// A wait that takes longer says what it is waiting for, once in each such period.
const EXPLAIN_AFTER: Duration = Duration::from_secs(5);

/// Returns once the broker accepts sends, and has the topics and consumer groups of `request`.
pub(super) async fn prepare(request: &Request, ports: &Ports) -> Result<()> {
    let security = raftmq_admin::security::from_environment()?;
    let admin = Admin::start_secure(&request.local(ports.namesrv), &security)?;
    let broker = request.local(ports.broker);
    let broker_name = until(async || routed_broker(&admin, SYSTEM_TOPIC).await).await;
    until(async || probe(&admin, &broker, &broker_name).await).await;
    for topics in request.topics.chunks(TOPICS_IN_FLIGHT) {
        let create = async |topic: &Resource| {
            let created = create_topic(&admin, &broker, topic).await;
            created.with_context(|| format!("cannot create the topic {}", topic.name))
        };
        try_join_all(topics.iter().map(create)).await?;
    }
    for group in &request.groups {
        let created = create_group(&admin, &broker, group).await;
        created.with_context(|| format!("cannot create the consumer group {}", group.name))?;
    }
    for topic in &request.topics {
        until(async || routed_broker(&admin, &topic.name).await).await;
    }
    admin.shutdown().await;
    Ok(())
}

/// Has no deadline: a large store takes long to open, and a broker that fails ends the process.
async fn until<T>(attempt: impl AsyncFn() -> Result<T>) -> T {
    let mut explained = Instant::now();
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(error) if explained.elapsed() >= EXPLAIN_AFTER => {
                tracing::warn!("not ready yet: {error:#}");
                explained = Instant::now();
            }
            Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
        }
    }
}

/// The broker's name, once it leads in the topic's route.
async fn routed_broker(admin: &Admin, topic: &str) -> Result<String> {
    let mut brokers = admin.topic_route(topic).await?.broker_datas.into_iter();
    let led = brokers.find(|it| it.broker_addrs.contains_key(&MASTER_ID));
    Ok(led.context("the broker has not registered")?.broker_name)
}

/// Sends to the topic that is named after the broker, as `mqadmin sendMsgStatus` does. A rejection
/// that follows from the settings, such as access control, is no reason to wait.
async fn probe(admin: &Admin, broker: &str, broker_name: &str) -> Result<()> {
    const TEMPORARY: [i32; 2] = [response::SYSTEM_BUSY, response::SERVICE_NOT_AVAILABLE];
    let header = SendMessageRequestHeader {
        producer_group: "standalone".to_owned(),
        topic: broker_name.to_owned(),
        ..SendMessageRequestHeader::default()
    };
    let send = RemotingCommand::request(SEND_MESSAGE).with_header(&header);
    match admin
        .invoke(broker, send.with_body("ready"), EXPLAIN_AFTER)
        .await
    {
        Ok(_) => {}
        Err(Error::Refused { code, remark, .. }) if !TEMPORARY.contains(&code) => {
            tracing::warn!("sending could not be checked: {remark}");
        }
        Err(error) => return Err(error).context("a test message was not stored"),
    }
    Ok(())
}

/// An existing topic keeps its queues and settings, except for a type that is given.
async fn create_topic(admin: &Admin, broker: &str, topic: &Resource) -> Result<(), Error> {
    let mut config = match admin.topic_config(broker, &topic.name).await {
        Err(Error::Refused { code, .. }) if code == response::TOPIC_NOT_EXIST => TopicConfig {
            topic_name: topic.name.clone(),
            read_queue_nums: QUEUES,
            write_queue_nums: QUEUES,
            ..TopicConfig::default()
        },
        Ok(_) if topic.kind.is_none() => return Ok(()),
        existing => existing?,
    };
    // The attributes of a request are changes.
    let change = |kind: &String| ("+message.type".to_owned(), kind.clone());
    config.attributes = topic.kind.iter().map(change).collect();
    admin.update_topic(broker, &config).await
}

/// An existing consumer group keeps its settings, except that it may become ordered.
async fn create_group(admin: &Admin, broker: &str, group: &Resource) -> Result<(), Error> {
    let existing = admin.group_config(broker, &group.name).await?;
    let mut config = existing.unwrap_or_else(|| SubscriptionGroupConfig {
        group_name: group.name.clone(),
        ..SubscriptionGroupConfig::default()
    });
    config.attributes.clear();
    config.consume_message_orderly |= group.kind.is_some();
    admin.update_group(broker, &config).await
}
