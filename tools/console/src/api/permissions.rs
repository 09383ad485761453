//! What the user may do. Pages use it to disable buttons; the brokers still decide each request.

use futures::future::select_ok;
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::permissions::Permissions;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::brokers::Brokers;
use crate::http::Result;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Query {
    topic: Option<String>,
    group: Option<String>,
}

/// The union over the clusters. In each, the first broker group that responds counts.
pub(super) async fn show(brokers: &Brokers, query: Query) -> Result<Value> {
    let mut request = RemotingCommand::request(request::RAFT_PERMISSIONS);
    for (field, name) in [("topic", query.topic), ("group", query.group)] {
        if let Some(name) = name {
            request = request.with_field(field, name);
        }
    }
    let (mut groups, mut all) = (brokers.groups().await?, None::<Permissions>);
    groups.sort_by(|a, b| a.cluster.cmp(&b.cluster));
    let mut failure = None;
    for cluster in Vec::from_iter(groups.chunk_by(|a, b| a.cluster == b.cluster)) {
        let mut calls = Vec::new();
        for group in cluster {
            calls.push(Box::pin(brokers.fetch::<Permissions>(group, &request)));
        }
        match select_ok(calls).await {
            Ok((found, _)) => {
                let all = all.get_or_insert_default();
                all.cluster.extend(found.cluster);
                all.topic.extend(found.topic);
                all.group.extend(found.group);
            }
            Err(error) => failure = Some(error),
        }
    }
    failure
        .filter(|_| all.is_none())
        .map_or_else(|| Ok(json!(all)), Err)
}
