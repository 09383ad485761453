//! Redelivers dead letters to their consumer group, and to no other.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures::future::join_all;
use raftmq_admin::command::dead_letters::{self, Part};
use raftmq_admin::command::message_filter::Filter;
use raftmq_proto::body::SubscriptionGroupConfig;
use raftmq_proto::message::name;
use serde::Deserialize;
use serde_json::{Value, json};

use super::consumer::config_request;
use super::messages::{Location, only_record, view};
use crate::brokers::{BrokerGroup, Brokers, TIMEOUT};
use crate::http::{Failure, Result};

const MESSAGES_MAX: usize = 100;
const RESEND_FOR: Duration = Duration::from_secs(2);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Resend {
    group: String,
    messages: Vec<Location>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ResendAll {
    group: String,
    tag: String,
    body: String,
    key: String,
    from: Option<i64>,
    to: Option<i64>,
    rest: Option<Vec<Part>>,
}

pub(super) async fn resend(brokers: &Brokers, resend: Resend) -> Result<Value> {
    let count = resend.messages.len();
    if !(1..=MESSAGES_MAX).contains(&count) {
        let text = format!("{count} messages are selected; allowed: 1 to {MESSAGES_MAX}");
        return Err(Failure::invalid(text));
    }
    let groups = brokers.groups().await?;
    // Broker groups are served concurrently, and the messages of each in the order given.
    let mut turns = BTreeMap::new();
    for at in &resend.messages {
        turns
            .entry(&at.broker)
            .or_insert_with(|| tokio::sync::Mutex::new(()));
    }
    let (groups, turns, consumers, mut calls) = (&groups, &turns, &resend.group, Vec::new());
    for at in &resend.messages {
        calls.push(async move {
            let _turn = turns[&at.broker].lock().await;
            let outcome = match groups.iter().find(|it| it.name == at.broker) {
                Some(group) => resend_one(brokers, group, consumers, &at.position).await,
                None => Err(Failure::not_found("the broker group does not exist")),
            };
            let error = outcome.err().map(|it| it.text);
            json!({"broker": at.broker, "position": at.position, "error": error})
        });
    }
    let results = join_all(calls).await;
    Ok(json!({"results": results}))
}

/// Resends for a few seconds, so that the page can show its progress.
pub(super) async fn resend_all(brokers: &Brokers, all: ResendAll) -> Result<Value> {
    let filter = Filter {
        tag: &all.tag,
        body: &all.body,
        key: &all.key,
        stored: Some((all.from.unwrap_or(i64::MIN), all.to.unwrap_or(i64::MAX))),
        ..Filter::default()
    };
    let mut run = dead_letters::Resend::begin(&brokers.admin, &all.group, all.rest).await?;
    let began = Instant::now();
    while run.remaining() > 0 && began.elapsed() < RESEND_FOR {
        run.advance(filter, |_| Some(began)).await?;
    }
    Ok(json!({"resent": run.resent, "remaining": run.remaining(), "rest": run.parts}))
}

async fn resend_one(
    brokers: &Brokers,
    broker: &BrokerGroup,
    group: &str,
    position: &str,
) -> Result<()> {
    let config: SubscriptionGroupConfig = brokers.fetch(broker, &config_request(group)).await?;
    if let Some(why) = dead_letters::obstacle(&config) {
        return Err(Failure::invalid(why));
    }
    let (address, body) = view(brokers, broker, position).await?;
    let record = only_record(&body)?;
    if record.topic() != name::dlq_topic(group) {
        return Err(Failure::invalid(format!(
            "the message is not a dead letter of {group}"
        )));
    }
    let request = dead_letters::request(group, record.physical_offset());
    brokers.admin.invoke(&address, request, TIMEOUT).await?;
    Ok(())
}
