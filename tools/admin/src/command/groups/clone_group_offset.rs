//! `cloneGroupOffset`: resets a consumer group's offsets to those of another group.

use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::CloneGroupOffsetRequestHeader;
use serde_json::json;

use super::{Call, Command, clusters};
use crate::command::rollout::Rollout;

pub(super) const COMMAND: Command = command! {
    "cloneGroupOffset" as "CloneGroupOffsetCommand" => run,
    "Clone offset from other group.",
    "s" "srcGroup" Required "set source consumer group",
    "d" "destGroup" Required "set destination consumer group",
    "t" "topic" Required "set the topic",
    "o" "offline" Optional "the group or the topic is offline; has no effect in RaftMQ",
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let given = call.given;
    let (from, to) = (given.required("s"), given.required("d"));
    let topic = given.required("t");
    let header = CloneGroupOffsetRequestHeader {
        src_group: from.to_owned(),
        dest_group: to.to_owned(),
        topic: Some(topic.to_owned()),
        offline: None,
    };
    let changes = [RemotingCommand::request(request::CLONE_GROUP_OFFSET).with_header(&header)];
    let (admin, brokers) = (call.admin, clusters::serving(call.admin, topic).await?);
    let mut rollout = Rollout::begin(admin, &brokers, &changes, &[]).await?;
    let what = format!("reset of consumer group {to}");
    rollout
        .send(admin, &what, &Vec::from_iter(brokers), &changes[0])
        .await;
    rollout.finish()?;
    clusters::require_all_of_topic(admin, topic).await?;
    let line =
        format!("clone group offset success. srcGroup[{from}], destGroup=[{to}], topic[{topic}]");
    let json = || json!({"srcGroup": from, "destGroup": to, "topic": topic});
    call.print_lines(json, [line])
}
