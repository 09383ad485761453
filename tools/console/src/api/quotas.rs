//! Lists and changes quotas.

use raftmq_proto::quota::RATE_FIELDS;
use serde::Deserialize;
use serde_json::{Value, json};

use super::mqadmin::{self, Line};
use crate::brokers::Brokers;
use crate::http::Result;

/// The rates are written as for `mqadmin`. An absent one stays.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Update {
    cluster: String,
    subject: String,
    send_messages: Option<String>,
    send_bytes: Option<String>,
    receive_messages: Option<String>,
    receive_bytes: Option<String>,
}

pub(super) async fn list(brokers: &Brokers) -> Result<Value> {
    let (quotas, outcome) = Line::new("listQuota").output(brokers).await;
    let (mut quotas, groups) = (quotas.unwrap_or_else(|| json!([])), brokers.known());
    for quota in quotas.as_array_mut().into_iter().flatten() {
        let group = groups.iter().find(|it| quota["brokerName"] == it.name);
        quota["cluster"] = json!(group.map(|it| &it.cluster));
    }
    match outcome {
        Err(failure) if quotas == json!([]) => Err(failure),
        // A silent broker group does not hide the quotas of the others.
        outcome => Ok(json!({"quotas": quotas, "failure": outcome.err().map(|it| it.text)})),
    }
}

pub(super) async fn update(brokers: &Brokers, it: Update) -> Result<Value> {
    let mut line = Line::new("updateQuota")
        .with("clusterName", it.cluster)
        .with("subject", it.subject);
    let rates = [
        it.send_messages,
        it.send_bytes,
        it.receive_messages,
        it.receive_bytes,
    ];
    for (option, rate) in RATE_FIELDS.into_iter().zip(rates) {
        line = line.with_some(option, rate);
    }
    mqadmin::run(brokers, vec![line]).await
}
