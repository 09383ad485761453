//! Names what an export cannot carry. A table or a topic attribute that is not known to be carried
//! is named, so that a later feature is not dropped silently.

use std::collections::BTreeMap;

use anyhow::ensure;
use clap::ArgMatches;
use raftmq_proto::adoption::OWNERS;
use raftmq_proto::message::name;
use raftmq_proto::{lite, table};
use raftmq_store::State;

use super::settings::{LAYOUTS, Settings};

/// The topic attributes that RocketMQ 5.5 obeys. Only its tiered store reads `reserve.time`.
const ATTRIBUTES: [&str; 4] = [
    "cleanup.policy",
    "lite.topic.expiration",
    "message.type",
    "queue.type",
];

/// Fails if messages would not be delivered, unless the operator has accepted that.
pub(super) fn find(
    state: &State,
    settings: &Settings,
    given: &ArgMatches,
) -> anyhow::Result<Vec<String>> {
    let mut found = Vec::new();
    let mut attributes = BTreeMap::<_, Vec<_>>::new();
    let topics = state.topics();
    for config in &topics {
        let topic = &*config.topic_name;
        if lite::is_parent(config) {
            ensure!(
                given.get_flag("skip-lite"),
                "topic {topic} has lite topics, whose messages RocketMQ would not deliver to their \
                 subscribers: let them be consumed first, and pass --skip-lite"
            );
            found.push(format!(
                "the lite topics of {topic}: only its queues have their messages"
            ));
        }
        for (key, value) in &config.attributes {
            if !ATTRIBUTES.contains(&&**key) || LAYOUTS.contains(&(key, value)) {
                attributes.entry(key).or_default().push(topic);
            }
        }
    }
    for (key, topics) in attributes {
        found.push(format!(
            "the effect of attribute {key} on {}",
            topics.join(", ")
        ));
    }
    for group in &settings.popping {
        found.push(format!(
            "the acks, attempts and invisible times of consumer group {group}: it continues at its \
             first unacknowledged message"
        ));
        let retries = name::retry_topic(group);
        if settings.topics.contains_key(&retries) && state.last_queue_id(&retries).is_some() {
            let has_unread = |id| {
                let bounds = state.queue_bounds(&retries, id);
                let read = settings.offsets.get(&(group.clone(), retries.clone(), id));
                bounds.min < bounds.max && read < Some(&bounds.max.cast_signed())
            };
            let mut ids = 0..=state.last_queue_id(&retries).unwrap_or(0);
            ensure!(
                !ids.any(has_unread) || given.get_flag("skip-retries"),
                "{retries} may have unread messages, which RocketMQ would not deliver to gRPC \
                 consumers: let them be consumed first, or pass --skip-retries"
            );
            found.push(format!(
                "the popping of {retries}: in RocketMQ, only a push consumer of the remoting \
                 client reads it"
            ));
        }
    }
    if raftmq_broker::adoption_stage(state).is_some() {
        found.push(format!(
            "the routes: run mqadmin deleteKvConfig -s {OWNERS} -k BROKER_NAME"
        ));
    }
    for number in 0..=u16::MAX {
        if let Some(what) = describe(number)
            && !state.rows(number, &[], 1)?.is_empty()
        {
            found.push(what.to_owned());
        }
    }
    Ok(found)
}

/// What is lost with the rows of a table; `None` if they are carried, or reported with others.
fn describe(number: u16) -> Option<&'static str> {
    Some(match number {
        table::GROUP => "retention and brokerPermission: set them in RocketMQ's config file",
        table::GIVEN_UP => "late commits of the transactions in TRANS_CHECK_MAX_TIME_TOPIC",
        table::USERS => "users: create them again",
        table::POLICIES => "ACL 2.0 policies: create them again",
        table::ACCOUNTS => "ACL 1.0 accounts that mqadmin has changed: add them to plain_acl.yml",
        table::LINKS => "topic links",
        table::RESENT => "which dead letters were resent",
        table::ARCHIVE => "archiving and the continuous backup",
        table::NEEDED
        | table::RESETS
        | table::POP_CURSORS..=table::POP_MODES
        | table::LINK_CURSORS
        | table::ADOPTED_QUEUES
        | table::SKIPS
        | table::ARCHIVE_CHUNKS..=table::LITE_SUBSCRIPTIONS
        | table::TIMERS
        | table::TRANSACTIONS => return None,
        other => return table::name(other),
    })
}
