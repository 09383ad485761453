//! `purgeTopic`: removes a topic's messages, and keeps the topic.

use std::time::Duration;

use anyhow::ensure;
use raftmq_proto::code::{request, response};
use raftmq_proto::retention::BEFORE_FIELD;
use serde_json::json;

use super::{Call, Command, clusters};
use crate::command::delete_topic::purged;
use crate::command::rollout::{Rollout, naming};
use crate::moment;

const PURGED_WITHIN: Duration = Duration::from_secs(30);

pub(super) const COMMAND: Command = command! {
    "purgeTopic" as "PurgeTopicCommand" => run,
    "Remove the messages of a topic, and keep its settings and offsets.",
    use clusters::MEMBER,
    use clusters::CLUSTER,
    "t" "topic" Required "topic name",
    "e" "endTimestamp" Optional
        "only messages stored before this time [currentTimeMillis|yyyy-MM-dd#HH:mm:ss:SSS]",
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let (admin, topic) = (call.admin, call.given.required("t"));
    let mut change = naming(request::RAFT_PURGE_TOPIC, "topic", topic);
    if let Some(time) = call.given.value("e") {
        let before_ms = moment::of_option("e", time)?;
        // Such as 20260131080000, which would be read as milliseconds and remove everything.
        ensure!(
            before_ms <= moment::of_option("e", "now")?,
            "option -e {time} is in the future; omit it to remove all messages"
        );
        change = change.with_field(BEFORE_FIELD, before_ms.to_string());
    }
    let (leaders, changes) = (clusters::chosen(admin, call.given).await?, &[change]);
    let mut rollout = Rollout::begin(admin, &leaders.addresses, changes, &[]).await?;
    let purge = |address| async move {
        match admin
            .invoke(address, changes[0].clone(), PURGED_WITHIN)
            .await
        {
            Err(error) if error.code() == Some(response::TOPIC_NOT_EXIST) => Ok(None),
            outcome => Ok(purged(&outcome?)),
        }
    };
    let what = format!("purge of topic {topic}");
    let done = rollout.each(&what, &leaders.addresses, purge).await;
    let done = Vec::from_iter(
        done.into_iter()
            .filter_map(|(address, count)| Some((address, count?))),
    );
    let item = |(address, count): &(&String, u64)| json!({"broker": address, "purged": count});
    let line =
        |(at, count): &(_, _)| format!("removed {count} message(s) of topic {topic} at {at}");
    call.print_lines(|| done.iter().map(item).collect(), done.iter().map(line))?;
    rollout.finish_at(&leaders)?;
    ensure!(!done.is_empty(), "topic {topic} does not exist there");
    Ok(())
}
