//! Redelivers dead letters to their consumer group, and to no other.

use std::collections::BTreeMap;

use futures::future::join_all;
use raftmq_proto::body::SubscriptionGroupConfig;
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::ConsumerSendMsgBackRequestHeader;
use raftmq_proto::lite::bound_topic;
use raftmq_proto::message::name;
use serde::Deserialize;
use serde_json::{Value, json};

use super::consumer::config_request;
use super::messages::{Location, only_record, view};
use crate::brokers::{BrokerGroup, Brokers, TIMEOUT};
use crate::http::{Failure, Result};

const MESSAGES_MAX: usize = 100;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Resend {
    group: String,
    messages: Vec<Location>,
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

/// The broker copies the message to the group's retry topic, as for a consumer that asks for a
/// retry. A plain send there would become a dead letter again if the group consumes in order.
async fn resend_one(
    brokers: &Brokers,
    broker: &BrokerGroup,
    group: &str,
    position: &str,
) -> Result<()> {
    let config: SubscriptionGroupConfig = brokers.fetch(broker, &config_request(group)).await?;
    if let Some(parent) = bound_topic(&config) {
        // Brokers before feature level 14 would report success.
        return Err(Failure::invalid(format!(
            "a lite group's dead letter cannot be resent to that group alone; send it to its lite \
             topic in {parent} again"
        )));
    }
    if config.retry_queue_nums <= 0 {
        // The broker would report success, and drop the message.
        return Err(Failure::invalid("the group's retryQueueNums is 0"));
    }
    let (address, body) = view(brokers, broker, position).await?;
    let record = only_record(&body)?;
    if record.topic() != name::dlq_topic(group) {
        return Err(Failure::invalid(format!(
            "the message is not a dead letter of {group}"
        )));
    }
    let header = ConsumerSendMsgBackRequestHeader {
        offset: record.physical_offset().cast_signed(),
        group: group.to_owned(),
        delay_level: 1,
        max_reconsume_times: Some(i32::MAX),
        ..ConsumerSendMsgBackRequestHeader::default()
    };
    let request = RemotingCommand::request(request::CONSUMER_SEND_MSG_BACK).with_header(&header);
    brokers.admin.invoke(&address, request, TIMEOUT).await?;
    Ok(())
}
