//! The server's part of a client's settings.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftmq_proto::body::{GroupRetryPolicyType, SubscriptionGroupConfig};
use raftmq_proto::code::request;
use raftmq_proto::frame::{LanguageCode, RemotingCommand};
use raftmq_proto::header::PollingInfoRequestHeader;
use raftmq_proto::lite;
use raftmq_remoting::hedge;

use super::{Filter, binding, names};
use crate::call::Call;
use crate::clients::Roles;
use crate::cluster::{Cluster, Lookup, Route};
use crate::status::{Result, is_transient, malformed};
use crate::time::duration;
use crate::v2::retry_policy::Strategy;
use crate::v2::settings::PubSub;
use crate::v2::{
    ClientType, Code, CustomizedBackoff, ExponentialBackoff, Language, MessageType, Metric,
    RetryPolicy, Settings, Status,
};

const RECEIVE_BATCH: i32 = 32;
const POLL_MS: i64 = 20_000;
/// RocketMQ's delay levels, in seconds.
const RETRY_DELAYS: [i64; 18] = [
    1, 5, 10, 30, 60, 120, 180, 240, 300, 360, 420, 480, 540, 600, 1200, 1800, 3600, 7200,
];

/// Validates a client's settings and completes them. Returns what the client publishes and
/// subscribes to.
pub(super) async fn complete(call: &Call, settings: &mut Settings) -> Result<Roles> {
    let is_lite = matches!(
        settings.client_type(),
        ClientType::LitePushConsumer | ClientType::LiteSimpleConsumer
    );
    let mut agents = settings.user_agent.iter();
    let is_node = agents.any(|agent| agent.language() == Language::NodeJs);
    let mut roles = Roles::default();
    settings.metric = Some(Metric::default());
    match &mut settings.pub_sub {
        Some(PubSub::Publishing(publishing)) => {
            for topic in &publishing.topics {
                let topic = names::topic(&Some(topic.clone()))?.to_owned();
                call.check_publishing(&topic)?;
                roles.published.insert(topic);
            }
            let body_max = call.front.cluster.body_max();
            publishing.max_body_size = i32::try_from(body_max).unwrap_or(i32::MAX);
            publishing.validate_message_type = call.front.options.checks_message_type;
            settings.backoff_policy = Some(RetryPolicy {
                max_attempts: 3,
                strategy: Some(exponential(10, 1000, 2)),
            });
        }
        Some(PubSub::Subscription(subscription)) => {
            let group = names::group(&subscription.group)?.to_owned();
            call.check_access(&[("consumerGroup", &group)])?;
            let mut filters = BTreeMap::new();
            for entry in &subscription.subscriptions {
                let topic = names::topic(&entry.topic)?.to_owned();
                call.check_subscription(&group, &topic)?;
                filters.insert(topic, Filter::new(entry.expression.clone())?);
            }
            let cluster = &call.front.cluster;
            let config = if is_lite {
                lite_config(call, &group, &filters).await?
            } else if let Some((topic, route)) = defining_topic(cluster, &filters).await? {
                group_config(call, &group, topic, &route).await?
            } else {
                SubscriptionGroupConfig::new(&group)
            };
            binding::check_mode(&config, is_lite)?;
            let quota = lite::Settings::of(&config).quota;
            subscription.lite_subscription_quota = i32::try_from(quota).ok();
            subscription.max_lite_topic_size = i32::try_from(lite::NAME_MAX).ok();
            // Without it, SDKs would work on the messages of one lite topic concurrently.
            let is_fifo = config.consume_message_orderly || is_lite;
            subscription.fifo = Some(is_fifo);
            // The Go SDK continues with a batch while a failed message waits for its retry.
            let is_single = is_fifo && call.language == LanguageCode::GO;
            subscription.receive_batch_size = Some(if is_single { 1 } else { RECEIVE_BATCH });
            subscription.long_polling_timeout = Some(duration(POLL_MS));
            settings.backoff_policy = Some(retry_policy(config, is_node));
            roles.subscribed.insert(group, filters);
        }
        None => {
            let text = "the settings have neither publishing nor subscription";
            return Err(Code::UnrecognizedClientType.because(text));
        }
    }
    Ok(roles)
}

/// The configuration of a lite consumer's group. The consumer subscribes to the parent alone.
async fn lite_config(
    call: &Call,
    group: &str,
    filters: &BTreeMap<String, Filter>,
) -> Result<SubscriptionGroupConfig> {
    let (Some((topic, filter)), 1) = (filters.first_key_value(), filters.len()) else {
        return Err(Code::IllegalTopic.because(format!(
            "the settings have {} topics; a lite consumer subscribes only to its parent topic",
            filters.len()
        )));
    };
    filter.check_lite()?;
    let cluster = &call.front.cluster;
    // A new route has no cached groups, so the quota is current.
    let route = cluster.route_or_provisional(topic, Lookup::Fresh).await?;
    let config = binding::expected_group(cluster, group, topic, &route).await?;
    binding::check_mode(&config, true)?;
    binding::check_parent(&config, topic)?;
    call.client()?.binds(group, topic);
    Ok(Arc::unwrap_or_clone(config))
}

/// The subscribed topic for which a missing consumer group is created. A FIFO topic comes first,
/// because it makes the group orderly. A topic with a provisional route comes last.
pub(crate) async fn defining_topic<'a>(
    cluster: &Arc<Cluster>,
    filters: &'a BTreeMap<String, Filter>,
) -> Result<Option<(&'a String, Arc<Route>)>> {
    let (mut chosen, mut missing) = (None, None);
    for topic in filters.keys() {
        match cluster.route_or_provisional(topic, Lookup::Cached).await {
            Ok(route) if route.is_provisional => missing = Some((topic, route)),
            Ok(route) if chosen.is_none() || route.message_type == Some(MessageType::Fifo) => {
                chosen = Some((topic, route));
            }
            Err(status) if status.code() != Code::TopicNotFound => return Err(status),
            _ => {}
        }
    }
    Ok(chosen.or(missing))
}

/// A consumer group's configuration, from the first broker group that responds. If that rejects
/// the group, the default: each receive then reports the cause.
pub(super) async fn group_config(
    call: &Call,
    group: &str,
    topic: &str,
    route: &Route,
) -> Result<SubscriptionGroupConfig> {
    if route.is_provisional {
        let cluster = &call.front.cluster;
        let existing = match cluster.local_group(group) {
            None => cluster.consumer_group(group, route).await.ok().flatten(),
            local => local,
        };
        let default = || SubscriptionGroupConfig::new(group);
        return Ok(existing.map_or_else(default, Arc::unwrap_or_clone));
    }
    let mut shares: Vec<_> = route.shares.iter().collect();
    shares.sort_by_cached_key(|share| !share.is_up());
    let (cluster, mut attempts) = (&call.front.cluster, Vec::new());
    for share in shares {
        attempts.push(async move {
            let request = polling_info(group, topic);
            let outcome = cluster.request(&share.broker, request, &call.caller).await;
            if outcome.as_ref().is_err_and(is_transient) {
                share.mark_failed();
            }
            outcome
        });
    }
    match hedge::first_ok(attempts).await {
        Ok(it) => SubscriptionGroupConfig::from_json(&it.body.into_bytes()).map_err(malformed),
        Err(failures) => {
            let may_pass = |it: &Status| is_transient(it) || it.code() == Code::TooManyRequests;
            let failure = failures.into_iter().rfind(may_pass);
            failure.map_or_else(|| Ok(SubscriptionGroupConfig::new(group)), Err)
        }
    }
}

/// The request that creates a consumer group if necessary, and returns its configuration.
pub(crate) fn polling_info(group: &str, topic: &str) -> RemotingCommand {
    RemotingCommand::request(request::POLLING_INFO).with_header(&PollingInfoRequestHeader {
        consumer_group: group.to_owned(),
        topic: topic.to_owned(),
        queue_id: -1,
    })
}

fn retry_policy(config: SubscriptionGroupConfig, is_node: bool) -> RetryPolicy {
    let policy = config.group_retry_policy;
    let strategy = match policy.type_ {
        GroupRetryPolicyType::Exponential => {
            let policy = policy.exponential_retry_policy.unwrap_or_default();
            exponential(policy.initial, policy.max, policy.multiplier)
        }
        GroupRetryPolicyType::Customized => {
            let mut delays = policy.customized_retry_policy.unwrap_or_default().next;
            if delays.is_empty() {
                delays = RETRY_DELAYS.map(|seconds| seconds * 1000).to_vec();
            }
            // The Node SDK ignores a list of delays, and with it the number of attempts.
            if is_node {
                exponential(delays[0], delays[delays.len() - 1], 2)
            } else {
                let next = delays.into_iter().map(duration).collect();
                Strategy::CustomizedBackoff(CustomizedBackoff { next })
            }
        }
    };
    RetryPolicy {
        max_attempts: config.retry_max_times.saturating_add(1),
        strategy: Some(strategy),
    }
}

fn exponential(initial_ms: i64, max_ms: i64, multiplier: i64) -> Strategy {
    Strategy::ExponentialBackoff(ExponentialBackoff {
        initial: Some(duration(initial_ms)),
        max: Some(duration(max_ms)),
        multiplier: multiplier as f32,
    })
}
