//! What tools show of a lite group, which has no offsets in its parent's queues.

use futures::future::select_ok;
use raftmq_client::Admin;
use raftmq_proto::body::{ClusterInfo, LiteGroupInfo, from_json};
use raftmq_proto::code::response::{INVALID_PARAMETER, TOPIC_NOT_EXIST};
use raftmq_proto::lite::bound_topic;
use serde_json::{Value, json};

use super::group::lag_request;
use super::{Responses, TIMEOUT, concurrently, row, time_or};

/// A lite group's lag in the lite topics that it subscribes to.
pub(crate) struct Progress {
    parent: String,
    lags: Vec<(String, LiteGroupInfo)>,
    /// Unknown without a permission on the parent.
    pub(crate) tps: Option<f64>,
}

/// A consumer group's parent, according to the first broker group that knows the group.
async fn parent_of(admin: &Admin, info: &ClusterInfo, group: &str) -> Option<String> {
    let mut requests = Vec::new();
    for data in info.broker_addr_table.values() {
        if let Some(address) = data.broker_addrs.values().next() {
            requests.push(Box::pin(async move {
                let config = admin.group_config(address, group).await;
                config.ok().flatten().ok_or(())
            }));
        }
    }
    if requests.is_empty() {
        return None;
    }
    let (config, _) = select_ok(requests).await.ok()?;
    bound_topic(&config).map(str::to_owned)
}

/// Each lite group's parent, name and lag at a leader.
pub(crate) async fn lags_at(
    admin: &Admin,
    leader: &str,
) -> anyhow::Result<Vec<(String, String, i64)>> {
    let (groups, mut lags) = (
        admin.group_table(leader).await?.subscription_group_table,
        Vec::new(),
    );
    for (group, config) in &groups {
        if let Some(parent) = bound_topic(config) {
            lags.push(async move {
                let info: LiteGroupInfo = match admin
                    .invoke(leader, lag_request(group, 0), TIMEOUT)
                    .await
                {
                    // The user may not see this group.
                    Err(it) if it.is_access_denied() => return Ok(None),
                    // The parent is missing here, or is another kind of topic.
                    Err(it) if matches!(it.code(), Some(TOPIC_NOT_EXIST | INVALID_PARAMETER)) => {
                        return Ok(None);
                    }
                    response => from_json(&response?.body.to_bytes())?,
                };
                Ok(Some((
                    parent.to_owned(),
                    group.clone(),
                    info.total_lag_count,
                )))
            });
        }
    }
    concurrently(lags)
        .await
        .into_iter()
        .filter_map(Result::transpose)
        .collect()
}

impl Progress {
    /// `None` unless it is a lite group. Fails if a broker group does, as the sum would be too low.
    pub(crate) async fn of(
        admin: &Admin,
        info: &ClusterInfo,
        group: &str,
    ) -> anyhow::Result<Option<Progress>> {
        let Some(parent) = parent_of(admin, info, group).await else {
            return Ok(None);
        };
        let all = Responses::of_parent(admin, &parent, lag_request(group, 0)).await?;
        all.done.everywhere()?;
        let stats = admin.consume_stats(None, group, Some(&parent)).await;
        let lags = all.rows.into_iter();
        Ok(Some(Progress {
            lags: lags.filter_map(|(name, it)| Some((name, it?))).collect(),
            tps: stats.ok().map(|it| it.consume_tps),
            parent,
        }))
    }

    pub(crate) fn total(&self) -> i64 {
        let lags = self.lags.iter().map(|it| it.1.total_lag_count);
        lags.fold(0, i64::saturating_add)
    }

    /// Has the fields of any other group.
    pub(crate) fn as_json(&self) -> Value {
        let rows = self.lags.iter().map(|(name, it)| {
            json!({
                "topic": self.parent,
                "brokerName": name,
                "diff": it.total_lag_count,
                "oldestTimestamp": it.earliest_unconsumed_timestamp.max(0),
            })
        });
        json!({
            "queues": [],
            "consumeTps": self.tps,
            "diffTotal": self.total(),
            "inflightTotal": null,
            "lite": rows.collect::<Value>(),
        })
    }

    pub(crate) fn table(&self, group: &str) -> String {
        const WIDTHS: [usize; 4] = [65, 33, 21, 0];
        let Progress { parent, tps, .. } = self;
        let mut text = row(WIDTHS, [&"#Topic", &"#Broker Name", &"#Diff", &"#Oldest"]);
        for (name, it) in &self.lags {
            let oldest = time_or(it.earliest_unconsumed_timestamp, "N/A");
            text += &row(WIDTHS, [parent, name, &it.total_lag_count, &oldest]);
        }
        let tps = tps.map_or_else(|| "N/A".to_owned(), |it| format!("{it:.2}"));
        format!(
            "{text}\nConsume TPS: {tps}\nConsume Diff Total: {}\nOnly subscribed lite topics \
             count. For each one: mqadmin getLiteGroupInfo -p {parent} -g {group}\n",
            self.total()
        )
    }
}
