//! `setConsumeMode`: sets whether a group's push consumers pull or pop a topic.

use anyhow::Context;
use raftmq_proto::body::{MessageRequestMode, SetMessageRequestModeRequestBody, to_json};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use serde_json::json;

use super::update_sub_group::{BROKER, CLUSTER};
use super::{Call, Command, clusters};
use crate::command::rollout::{Rollout, servers};

pub(super) const COMMAND: Command = command! {
    "setConsumeMode" as "SetConsumeModeSubCommand" => run,
    "Set consume message mode. pull/pop etc.",
    use BROKER,
    use CLUSTER,
    "t" "topicName" Required "topic name",
    "g" "groupName" Required "consumer group name",
    "m" "mode" Required "consume mode. PULL/POP",
    "q" "popShareQueueNum" Optional
        "with POP, each consumer also reads the queues of this many others; default 0: all",
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let (topic, group) = (call.given.required("t"), call.given.required("g"));
    let mode = call.given.required("m");
    let shared = call.given.number("q", 0)?;
    let wanted = SetMessageRequestModeRequestBody {
        topic: topic.to_owned(),
        consumer_group: group.to_owned(),
        mode: MessageRequestMode::from_name(mode)
            .with_context(|| format!("-m is {mode:?}; allowed are PULL and POP"))?,
        pop_share_queue_num: shared,
    };
    let leaders = clusters::chosen(call.admin, call.given).await?;
    let admin = call.admin;
    let change = RemotingCommand::request(request::SET_MESSAGE_REQUEST_MODE);
    let changes = [change.with_body(to_json(&wanted))];
    let mut rollout = Rollout::begin(admin, &leaders.addresses, &changes, &[]).await?;
    let set = |address| admin.set_request_mode(address, &wanted);
    let done = servers(
        rollout
            .each("change of the mode", &leaders.addresses, set)
            .await,
    );
    for address in &done {
        call.note(format!("set consume mode to {address} success."))?;
    }
    let as_json = || {
        json!({
            "brokers": done,
            "topic": topic,
            "group": group,
            "mode": mode,
            "popShareQueueNum": shared,
        })
    };
    if !call.json(as_json)? && !done.is_empty() {
        writeln!(
            call.out,
            "topic[{topic}] group[{group}] consume mode[{mode}] popShareQueueNum[{shared}]"
        )?;
    }
    rollout.finish_at(&leaders)
}
