//! Whether a consumer group is a lite group, and whether its clients match it.
//!
//! The texts begin with RocketMQ's, which applications match.

use std::sync::Arc;

use raftmq_proto::body::SubscriptionGroupConfig;
use raftmq_proto::lite::{BIND_TOPIC, bound_topic};

use crate::cluster::{Cluster, Route};
use crate::status::Result;
use crate::v2::Code;

/// Checks that lite consumers, and only they, use a lite group.
pub(super) fn check_mode(config: &SubscriptionGroupConfig, is_lite: bool) -> Result<()> {
    let group = &config.group_name;
    let text = match (bound_topic(config), is_lite) {
        (None, true) => format!(
            "regular group cannot use LITE mode: {group}; a lite consumer needs a group with the \
             attribute {BIND_TOPIC}"
        ),
        (Some(parent), false) => format!(
            "lite group must use LITE mode: {group}; it has {BIND_TOPIC}={parent}, so use a lite \
             consumer or another group"
        ),
        _ => return Ok(()),
    };
    Err(Code::IllegalConsumerGroup.because(text))
}

/// Checks that a consumer group is bound to a topic.
pub(super) fn check_parent(config: &SubscriptionGroupConfig, topic: &str) -> Result<()> {
    match bound_topic(config) {
        Some(parent) if parent == topic => Ok(()),
        parent => Err(Code::IllegalTopic.because(format!(
            "lite group {} is expected to bind topic {}, but actual is {topic}; its attribute \
             {BIND_TOPIC} names the parent",
            config.group_name,
            parent.unwrap_or("null")
        ))),
    }
}

/// The group of a lite consumer, which is never auto-created. It is current unless it is bound to
/// the topic, so that no rejection rests on a cache.
pub(super) async fn expected_group(
    cluster: &Cluster,
    group: &str,
    topic: &str,
    route: &Route,
) -> Result<Arc<SubscriptionGroupConfig>> {
    let mut config = cluster.cached_consumer_group(group, route).await?;
    if config.as_deref().and_then(bound_topic) != Some(topic) {
        config = cluster.consumer_group(group, route).await?;
    }
    config.ok_or_else(|| {
        Code::ConsumerGroupNotFound.because(format!(
            "lite group {group} does not exist; create it with mqadmin updateSubGroup and the \
             attribute +{BIND_TOPIC}={topic}"
        ))
    })
}

/// Whether a receive is for lite topics. The group's configuration decides.
///
/// `is_expected` says that the client is known as a lite consumer. It must not fall back to an
/// ordinary pop when its group is deleted or unbound: that would deliver everyone's lite topics.
pub(super) async fn is_lite(
    cluster: &Cluster,
    (group, topic): (&str, &str),
    route: &Route,
    is_expected: bool,
) -> Result<bool> {
    if !is_expected {
        let config = cluster.cached_consumer_group(group, route).await?;
        if config.as_deref().and_then(bound_topic).is_none() {
            return Ok(false);
        }
    }
    let config = expected_group(cluster, group, topic, route).await?;
    check_mode(&config, true)?;
    check_parent(&config, topic).map(|()| true)
}
