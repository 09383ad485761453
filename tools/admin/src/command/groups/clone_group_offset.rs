//! `cloneGroupOffset`: resets a consumer group's offsets to those of another group.

use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::CloneGroupOffsetRequestHeader;
use serde_json::json;

use super::{Call, Command, Running, clusters};
use crate::command::rollout::Rollout;
use crate::options::{Need, Opt};

pub(super) const COMMAND: Command = Command {
    name: "cloneGroupOffset",
    class: "CloneGroupOffsetCommand",
    description: "Clone offset from other group.",
    own_options: &[
        Opt::value("s", "srcGroup", Need::Required, "set source consumer group"),
        Opt::value(
            "d",
            "destGroup",
            Need::Required,
            "set destination consumer group",
        ),
        Opt::value("t", "topic", Need::Required, "set the topic"),
        Opt::value(
            "o",
            "offline",
            Need::Optional,
            "the group or the topic is offline; has no effect in RaftMQ",
        ),
    ],
    run: |call| -> Running<'_> { Box::pin(run(call)) },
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
    if !call.json(|| json!({"srcGroup": from, "destGroup": to, "topic": topic}))? {
        writeln!(
            call.out,
            "clone group offset success. srcGroup[{from}], destGroup=[{to}], topic[{topic}]"
        )?;
    }
    Ok(())
}
