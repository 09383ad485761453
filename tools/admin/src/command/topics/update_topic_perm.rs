//! `updateTopicPerm`: whether a topic can be written to and read.

use std::collections::BTreeMap;

use raftmq_client::Admin;
use raftmq_proto::body::TopicConfig;
use raftmq_proto::code::{request, response};
use serde_json::json;

use super::{Call, Command, clusters};
use crate::command::rollout::{Rollout, naming};
use crate::command::update_topic::describe;

pub(super) const COMMAND: Command = command! {
    "updateTopicPerm" as "UpdateTopicPermSubCommand" => run,
    "Update topic perm.",
    use clusters::OF_TOPIC_BROKER,
    use clusters::OF_TOPIC_CLUSTER,
    "t" "topic" Required "topic name",
    "p" "perm" Required "set topic's permission(2|4|6), intro[2:W; 4:R; 6:RW]",
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let topic = call.given.required("t");
    let perm = call.given.number("p", 0)?;
    anyhow::ensure!(
        [2, 4, 6].contains(&perm),
        "option -p {perm} is not allowed: 2 (write), 4 (read) or 6 (both)"
    );
    let leaders = clusters::chosen(call.admin, call.given).await?;
    let admin = call.admin;
    let changes = [naming(request::UPDATE_AND_CREATE_TOPIC, "topic", topic)];
    let mut rollout = Rollout::begin(admin, &leaders.addresses, &changes, &[]).await?;
    let what = format!("update of topic {topic}");
    let change = |address| update(admin, address, topic, perm);
    let (mut changed, mut missing) = (Vec::new(), None);
    for (address, known) in rollout.each(&what, &leaders.addresses, change).await {
        let known = match known {
            Ok(known) => known,
            // A topic need not be in all broker groups of a cluster.
            Err(error) => {
                missing = Some(error);
                continue;
            }
        };
        let before = known.perm;
        let config = TopicConfig { perm, ..known };
        changed.push(json!({"broker": address, "from": before, "to": perm}));
        if before == perm {
            call.note("new perm equals to the old one!")?;
            continue;
        }
        call.note(format!(
            "update topic perm from {before} to {perm} in {address} success."
        ))?;
        if call.given.has("b") {
            call.note(describe(&config))?;
        }
    }
    if let (true, Some(missing)) = (changed.is_empty(), missing) {
        rollout.finish()?;
        return Err(missing.into());
    }
    call.json(|| json!(changed))?;
    rollout.finish_at(&leaders)
}

/// Returns the topic as it was. The inner error says that the broker group does not have it.
async fn update(
    admin: &Admin,
    address: &str,
    topic: &str,
    perm: i32,
) -> raftmq_client::Result<raftmq_client::Result<TopicConfig>> {
    let known = match admin.topic_config(address, topic).await {
        Err(error) if error.code() == Some(response::TOPIC_NOT_EXIST) => return Ok(Err(error)),
        known => known?,
    };
    if known.perm != perm {
        let sent = TopicConfig {
            perm,
            // Attributes are sent as changes: without any the broker keeps those that it has.
            attributes: BTreeMap::new(),
            ..known.clone()
        };
        admin.update_topic(address, &sent).await?;
    }
    Ok(Ok(known))
}
