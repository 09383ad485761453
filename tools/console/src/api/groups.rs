//! Creates and deletes consumer groups.

use std::collections::BTreeSet;

use hyper::StatusCode;
use raftmq_proto::body::SubscriptionGroupConfig;
use raftmq_proto::lite::{BIND_TOPIC, MODEL};
use raftmq_proto::message::name;
use serde::Deserialize;
use serde_json::Value;

use super::Named;
use super::consumer::config_request;
use super::mqadmin::{self, Line};
use crate::brokers::{Brokers, Responses, require_new};
use crate::http::{Failure, Result};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct NewGroup {
    name: String,
    cluster: String,
    consume_message_orderly: Option<bool>,
    retry_max_times: Option<u16>,
    /// Makes it a lite group, unless it is empty.
    parent_topic: Option<String>,
    #[serde(default)]
    exclusive: bool,
}

async fn configs(brokers: &Brokers, name: &str) -> Result<Responses<SubscriptionGroupConfig>> {
    brokers.fetch_all(&config_request(name)).await
}

fn lite_attributes(group: &NewGroup) -> Result<Option<String>> {
    let parent = group.parent_topic.as_deref().unwrap_or_default().trim();
    match (parent, group.exclusive) {
        ("", false) => Ok(None),
        ("", true) => Err(Failure::invalid(
            "exclusive subscriptions need a parent topic",
        )),
        (_, is_exclusive) => {
            name::check_topic(parent).map_err(|it| Failure::invalid(it.to_string()))?;
            let model = if is_exclusive { "Exclusive" } else { "Shared" };
            Ok(Some(format!("+{BIND_TOPIC}={parent},+{MODEL}={model}")))
        }
    }
}

pub(super) async fn create(brokers: &Brokers, group: NewGroup) -> Result<Value> {
    let name = group.name.trim();
    name::check_group(name).map_err(|it| Failure::invalid(it.to_string()))?;
    // The command would overwrite the settings of an existing group.
    require_new(configs(brokers, name).await, "consumer group", name)?;
    let attributes = lite_attributes(&group)?;
    let line = Line::new("updateSubGroup")
        .with("clusterName", group.cluster)
        .with("groupName", name)
        .with_some("consumeMessageOrderly", group.consume_message_orderly)
        .with_some("retryMaxTimes", group.retry_max_times)
        .with_some("attributes", attributes);
    mqadmin::run(brokers, vec![line]).await
}

/// Deleting the retry and dead-letter topics needs more rights, also at the nameservers. Without
/// those, the two topics stay.
pub(super) async fn delete(brokers: &Brokers, Named { name }: Named) -> Result<Value> {
    let found = configs(brokers, &name).await?.complete()?;
    let line = || {
        Line::new("deleteSubGroup")
            .with("groupName", &name)
            .with("removeOffset", true)
    };
    let clusters = BTreeSet::from_iter(found.iter().map(|it| &it.0.cluster));
    let whole = clusters
        .iter()
        .map(|it| line().with("clusterName", it))
        .collect();
    let alone = found
        .iter()
        .map(|it| line().with_some("brokerAddr", it.0.addresses.first()))
        .collect();
    match mqadmin::run(brokers, whole).await {
        Err(failure) if failure.status == StatusCode::FORBIDDEN => {
            mqadmin::run(brokers, alone).await
        }
        outcome => outcome,
    }
}
