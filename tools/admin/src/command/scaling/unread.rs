//! What `consumerProgress` says about messages that were removed unread.

use std::collections::BTreeSet;

use futures::future::join_all;
use raftmq_client::Admin;
use raftmq_proto::body::ConsumeStats;
use raftmq_proto::code::request::GET_CONSUME_STATS;
use raftmq_scaling::unread::{FIELD, Report, Unread};
use serde_json::{Value, json};

use super::cluster::Group;
use super::visible;
use crate::command::one_line;
use crate::command::rollout::naming;

/// The losses of a consumer group, each with its broker group.
#[derive(Default)]
pub(crate) struct Losses(Vec<(String, Unread)>);

impl Losses {
    /// Asks the clusters of the queues in `stats`, or else all: the consumer group may never have
    /// been in a broker group that has its messages. A failure is a warning, so that the lag is
    /// still shown.
    pub(crate) async fn of(
        admin: &Admin,
        (group, topic): (&str, Option<&str>),
        stats: Option<&ConsumeStats>,
    ) -> Losses {
        let warn = |error: anyhow::Error| {
            let cause = one_line(&error);
            eprintln!("warning: the messages that were removed unread are unknown: {cause}");
        };
        let info = admin.cluster_info().await;
        let mut info = info.map_err(|it| warn(it.into())).unwrap_or_default();
        if let Some(queues) = stats.map(|it| &it.offset_table).filter(|it| !it.is_empty()) {
            let groups = &mut info.broker_addr_table;
            let named = queues.keys().filter_map(|it| groups.get(&it.broker_name));
            let clusters = BTreeSet::from_iter(named.map(|it| it.cluster.clone()));
            groups.retain(|_, it| clusters.contains(&it.cluster));
        }
        let mut request =
            naming(GET_CONSUME_STATS, "consumerGroup", group).with_field(FIELD, "true");
        if let Some(topic) = topic {
            request = request.with_field("topic", topic);
        }
        let mut requests = Vec::new();
        for data in info.broker_addr_table.values() {
            let request = request.clone();
            requests.push(async move { Group::once(admin, data).call(request).await });
        }
        let mut losses = Losses::default();
        for (name, body) in info.broker_addr_table.keys().zip(join_all(requests).await) {
            // RocketMQ and earlier versions respond with their offsets, which are not strict JSON.
            let body = body.map_err(warn).unwrap_or_default();
            let report: Report = serde_json::from_slice(&body).unwrap_or_default();
            let rows = report.unread.into_iter().map(|it| (name.clone(), it));
            losses.0.extend(rows);
        }
        losses
    }

    /// Adds the key `removedUnread` to an object, if there is a loss.
    pub(crate) fn add_to(&self, mut value: Value) -> Value {
        let row = |(name, it): &(String, Unread)| {
            json!({
                "topic": it.topic,
                "brokerName": name,
                "expired": it.expired,
                "purged": it.purged,
            })
        };
        if !self.0.is_empty() {
            value["removedUnread"] = self.0.iter().map(row).collect();
        }
        value
    }

    /// One line for each loss.
    pub(crate) fn text(&self) -> String {
        let line = |(name, it): &(String, Unread)| {
            let (topic, name) = (visible(&it.topic), visible(name));
            let (expired, purged) = (it.expired, it.purged);
            format!(
                "Removed Unread: {expired} expired, {purged} purged, of topic {topic} in {name}\n"
            )
        };
        self.0.iter().map(line).collect()
    }
}
