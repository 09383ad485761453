//! `resetOffsetByTime` and `skipAccumulatedMessage`: reset a consumer group's offsets. Running consumers continue at the new offsets,
//! whatever language they are written in.

use std::collections::BTreeMap;

use raftmq_client::{Admin, MessageQueue};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::ResetOffsetRequestHeader;
use serde_json::{Value, json};

use super::{Call, Command, clusters};
use crate::command::rollout::Rollout;
use crate::moment;
use crate::options::{Need, Opt};
use crate::text::front;

const GROUP: Opt = Opt::value("g", "group", Need::Required, "set the consumer group");
const TOPIC: Opt = Opt::value("t", "topic", Need::Required, "set the topic");
const FORCE: Opt = option! {
    "f" "force" Optional "allow offsets to move forward too [true|false], default true"
};
/// RocketMQ finds the brokers of its light topics by the cluster.
const NO_DIFFERENCE: &str = "cluster name; has no effect in RaftMQ";
/// Stands for the end of the queue where a time is expected.
const TO_THE_END_MS: i64 = -1;

pub(super) const BY_TIME: Command = command! {
    "resetOffsetByTime" as "ResetOffsetByTimeCommand" => by_time,
    "Reset consumer offset by timestamp(without client restart).",
    use GROUP,
    use TOPIC,
    use FORCE,
    "s" "timestamp" Required "set the timestamp[now|currentTimeMillis|yyyy-MM-dd#HH:mm:ss:SSS]",
    "c" "cplus" Flag "for consumers in C++; has no effect in RaftMQ",
    use Opt::value("", "cluster", Need::Optional, NO_DIFFERENCE),
    "b" "broker" Optional "address of the broker with the queue of -q",
    "q" "queue" Optional "only this queue",
    "o" "offset" Optional "this offset in the queue of -q, rather than that of the time",
};

pub(super) const TO_THE_END: Command = command! {
    "skipAccumulatedMessage" as "SkipAccumulationSubCommand" => to_the_end,
    "Skip all messages that are accumulated (not consumed) currently.",
    use GROUP,
    use TOPIC,
    use FORCE,
    use Opt::value("c", "cluster", Need::Optional, NO_DIFFERENCE),
};

async fn by_time(mut call: Call<'_>) -> anyhow::Result<()> {
    let given = call.given;
    let (group, topic) = (given.required("g"), given.required("t"));
    let force = given.boolean("f", true)?;
    let text = given.required("s");
    let timestamp = match text {
        "now" => TO_THE_END_MS,
        text => moment::of_option("s", text)?,
    };
    let offsets = match (given.value("b"), given.has("q")) {
        (Some(address), true) => {
            let header = ResetOffsetRequestHeader {
                group: group.to_owned(),
                topic: topic.to_owned(),
                queue_id: given.number("q", 0)?,
                offset: given.has("o").then(|| given.number("o", 0)).transpose()?,
                timestamp,
                is_force: force,
            };
            call.admin.reset_offsets_at(address, &header).await?
        }
        (None, false) if !given.has("o") => {
            reset_all(call.admin, group, topic, timestamp, force).await?
        }
        _ => {
            anyhow::bail!("to reset one queue, specify both -b and -q, and -o for an offset in it")
        }
    };
    call.note(format!(
        "rollback consumer offset by specified group[{group}], topic[{topic}], force[{force}], \
         timestamp(string)[{text}], timestamp(long)[{timestamp}]"
    ))?;
    call.print(|| as_json(&offsets), &table(&offsets))
}

async fn to_the_end(mut call: Call<'_>) -> anyhow::Result<()> {
    let given = call.given;
    let (group, topic) = (given.required("g"), given.required("t"));
    let force = given.boolean("f", true)?;
    let offsets = reset_all(call.admin, group, topic, TO_THE_END_MS, force).await?;
    call.print(|| as_json(&offsets), &table(&offsets))
}

/// Resets all queues of the topic, and returns their new offsets.
async fn reset_all(
    admin: &Admin,
    group: &str,
    topic: &str,
    timestamp: i64,
    is_force: bool,
) -> anyhow::Result<BTreeMap<MessageQueue, i64>> {
    let header = ResetOffsetRequestHeader {
        group: group.to_owned(),
        topic: topic.to_owned(),
        queue_id: -1,
        offset: None,
        timestamp,
        is_force,
    };
    let change = RemotingCommand::request(request::INVOKE_BROKER_TO_RESET_OFFSET);
    let brokers = clusters::serving(admin, topic).await?;
    let changes = [change.with_header(&header)];
    let mut rollout = Rollout::begin(admin, &brokers, &changes, &[]).await?;
    let what = format!("reset of consumer group {group}");
    let reset = |address| admin.reset_offsets_at(address, &header);
    let done = rollout.each(&what, &brokers, reset).await;
    rollout.finish()?;
    clusters::require_all_of_topic(admin, topic).await?;
    Ok(done.into_iter().flat_map(|(_, offsets)| offsets).collect())
}

fn as_json(offsets: &BTreeMap<MessageQueue, i64>) -> Value {
    let rows = offsets.iter().map(|(queue, offset)| {
        json!({"brokerName": queue.broker_name, "queueId": queue.queue_id, "offset": offset})
    });
    rows.collect()
}

fn table(offsets: &BTreeMap<MessageQueue, i64>) -> String {
    let mut text = format!(
        "{:<40}  {:<40}  {:<40}\n",
        "#brokerName", "#queueId", "#offset"
    );
    for (queue, offset) in offsets {
        text.push_str(&format!(
            "{:<40}  {:<40}  {offset:<40}\n",
            front(&queue.broker_name, 32),
            queue.queue_id
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::parse;

    #[test]
    fn the_cluster_that_rocketmq_s_tool_asks_for_may_be_given() {
        for (command, line) in [
            (TO_THE_END, "-g g -t T -c C"),
            (BY_TIME, "-g g -t T -s now -c C"),
            (BY_TIME, "-g g -t T -s now --cluster C"),
            (BY_TIME, "-g g -t T -s now -c"),
        ] {
            let words: Vec<String> = line.split(' ').map(ToOwned::to_owned).collect();
            let given = parse(&command.options(), &words);
            assert!(given.is_ok(), "{}: {given:?}", command.name);
        }
    }
}
