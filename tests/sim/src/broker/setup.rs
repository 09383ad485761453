//! Creates the topics, the consumer groups and the link of a run, as an operator would.

use std::time::Duration;

use raftmq_proto::body::{SubscriptionGroupConfig, TopicConfig, perm};
use raftmq_proto::code::response::SUCCESS;
use raftmq_proto::command::{Op, PutGroup, PutTopic, Write};
use raftmq_proto::lite::{BIND_TOPIC, MODEL, WILDCARD};
use raftmq_proto::{dedup, table};
use raftmq_raft::{Group, Leadership, Step};
use tokio::time::sleep;

use super::{Broker, TOPIC, lite, pop};
use crate::history::{KEYED, WAITING, place};
use crate::run::Flaw;
use crate::{archive, link_source};

const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Each leader creates what is still missing.
pub(super) async fn run(broker: Broker, group: Group) {
    while let Some(leadership) = Leadership::next(&group).await {
        let work = async {
            while complete(&broker, &group, &leadership).await.is_none() {
                sleep(RETRY_PAUSE).await;
            }
        };
        leadership.during(work).await;
    }
}

async fn complete(broker: &Broker, group: &Group, leadership: &Leadership) -> Option<()> {
    // The broker asks only once a second, and a run has few seconds.
    if group.raise_feature_level().await < table::FEATURE_LEVEL_NEWEST {
        return None;
    }
    let state = &group.store().state;
    let mut ops = Vec::new();
    for topic in topics(broker) {
        let config_json = topic.to_json();
        if state.topic(&topic.topic_name).is_none() {
            ops.push(Op::PutTopic(PutTopic { config_json }));
        }
    }
    for consumers in consumer_groups(broker) {
        let config_json = consumers.to_json();
        if state.group(&consumers.group_name).is_none() {
            ops.push(Op::PutGroup(PutGroup { config_json }));
        }
    }
    if !ops.is_empty() {
        group.propose(ops, Duration::MAX).await.ok()?;
    }
    if broker.features.link && state.rows(table::LINKS, &[], 1).ok()?.is_empty() {
        let log_id = Step {
            writes: vec![Write::put(table::GROUP, table::LOG_ID, archive::PREFIX)],
            ..Step::default()
        };
        leadership.apply(log_id).await.ok()?;
        let response = broker.invoke(link_source::update_link()).await;
        response.filter(|it| it.code == SUCCESS)?;
    }
    Some(())
}

fn topics(broker: &Broker) -> Vec<TopicConfig> {
    let features = broker.features;
    let mut topics = Vec::new();
    if features.pop || features.lite {
        let mut topic = TopicConfig::new(TOPIC, WAITING as i32, perm::READ | perm::WRITE);
        if features.lite {
            topic
                .attributes
                .insert("message.type".into(), "LITE".into());
        }
        topics.push(topic);
    }
    if features.dedup {
        let mut topic = TopicConfig::new(place(KEYED).0, 1, perm::READ | perm::WRITE);
        if !broker.has_flaw(Flaw::DedupOff) {
            // The window outlasts any run, and any error of a clock.
            topic
                .attributes
                .insert(dedup::WINDOW.into(), u32::MAX.to_string());
        }
        topics.push(topic);
    }
    topics
}

fn consumer_groups(broker: &Broker) -> Vec<SubscriptionGroupConfig> {
    let without_dead_letters = |name| SubscriptionGroupConfig {
        retry_max_times: 1_000_000,
        ..SubscriptionGroupConfig::new(name)
    };
    let mut all = Vec::new();
    if broker.features.pop {
        let mut groups = pop::GROUPS.map(without_dead_letters);
        groups[pop::ORDERED].consume_message_orderly = !broker.has_flaw(Flaw::PopUnordered);
        all.extend(groups);
    }
    if broker.features.lite {
        let mut groups = lite::GROUPS.map(without_dead_letters);
        let mut set = |group: usize, key: &str, value: &str| {
            groups[group].attributes.insert(key.into(), value.into());
        };
        (0..lite::GROUPS.len()).for_each(|group| set(group, BIND_TOPIC, TOPIC));
        set(lite::WILDCARD, WILDCARD, "true");
        if !broker.has_flaw(Flaw::LiteShared) {
            set(lite::EXCLUSIVE, MODEL, "Exclusive");
        }
        all.extend(groups);
    }
    all
}
