//! The lite topics of a parent, and the lag of a lite group.

use std::cmp::Reverse;

use raftmq_admin::command::LiteTopics;
use raftmq_client::local_time::now_ms;
use raftmq_proto::body::{LiteGroupInfo, LiteTopicPage};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Named;
use crate::brokers::{Brokers, Responses};
use crate::http::{Failure, Result};

const PAGE_ROWS: usize = 50;
const BACKLOGS_SHOWN: usize = 20;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PageQuery {
    name: String,
    #[serde(default)]
    prefix: String,
    #[serde(default)]
    after: String,
}

pub(super) async fn topics(brokers: &Brokers, query: PageQuery) -> Result<Value> {
    let request = LiteTopics::request(&query.name, query.prefix.trim(), &query.after, PAGE_ROWS);
    let request = request.map_err(Failure::invalid)?;
    let all: Responses<LiteTopicPage> = brokers.fetch_all(&request).await?;
    let pages = all.found.iter().map(|(group, page)| (&*group.name, page));
    let page = LiteTopics::merge(pages, PAGE_ROWS);
    let rows = page.rows.iter().map(|(broker, it)| {
        let groups = it.groups.iter().map(|(name, it)| {
            let offset = it.offset.to_string();
            json!({"name": name, "offset": offset, "lag": it.lag, "subscribers": it.subscribers})
        });
        json!({
            "name": it.name,
            "broker": broker,
            "minOffset": it.offsets.min_offset.to_string(),
            "maxOffset": it.offsets.max_offset.to_string(),
            "messages": it.offsets.max_offset - it.offsets.min_offset,
            "lastTimestamp": Some(it.offsets.last_update_timestamp).filter(|at| *at > 0),
            "groups": groups.collect::<Value>(),
        })
    });
    Ok(json!({
        "rows": rows.collect::<Value>(),
        "next": page.next,
        "total": page.total,
        "failures": all.failures,
    }))
}

pub(super) async fn lag(brokers: &Brokers, Named { name }: Named) -> Result<Value> {
    let request = RemotingCommand::request(request::GET_LITE_GROUP_INFO)
        .with_field("group", name)
        .with_field("topK", BACKLOGS_SHOWN.to_string());
    let all: Responses<LiteGroupInfo> = brokers.fetch_all(&request).await?;
    let now_ms = now_ms();
    let age = |since: i64| (since > 0).then(|| (now_ms - since).max(0));
    let (mut lag, mut oldest, mut backlogs) = (0_i64, None, Vec::new());
    for (group, info) in &all.found {
        lag = lag.saturating_add(info.total_lag_count);
        oldest = oldest.max(age(info.earliest_unconsumed_timestamp));
        backlogs.extend(info.lag_count_top_k.iter().map(|it| (&group.name, it)));
    }
    backlogs.sort_by_key(|it| Reverse(it.1.lag_count));
    let rows = backlogs.iter().take(BACKLOGS_SHOWN).map(|(broker, it)| {
        json!({
            "name": it.lite_topic,
            "broker": broker,
            "lag": it.lag_count,
            "lagMs": age(it.earliest_unconsumed_timestamp),
        })
    });
    Ok(json!({
        "lag": lag,
        "lagMs": if lag == 0 { Some(0) } else { oldest },
        "backlogs": rows.collect::<Value>(),
        "failures": all.failures,
    }))
}
