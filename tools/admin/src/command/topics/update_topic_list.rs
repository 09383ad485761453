//! `updateTopicList`: creates or changes the topics that a file lists.

use raftmq_proto::body::{CreateTopicListRequestBody, TopicConfig, to_json};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use serde_json::json;

use super::{Call, Command, Running, clusters};
use crate::command::list_file;
use crate::command::rollout::{Rollout, servers};
use crate::options::{Need, Opt};

pub(super) const COMMAND: Command = Command {
    name: "updateTopicList",
    class: "UpdateTopicListSubCommand",
    description: "Create or update topic in batch.",
    own_options: &[
        clusters::OF_TOPIC_BROKER,
        clusters::OF_TOPIC_CLUSTER,
        Opt::value(
            "f",
            "filename",
            Need::Required,
            "path to a file with a list of topic configs in json format",
        ),
    ],
    run: |call| -> Running<'_> { Box::pin(run(call)) },
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let configs: Vec<TopicConfig> = list_file::read(call.given.required("f"), "topicConfigTable")?;
    let leaders = clusters::chosen(call.admin, call.given).await?;
    let (admin, topic_config_list) = (call.admin, configs.clone());
    let change = RemotingCommand::request(request::UPDATE_AND_CREATE_TOPIC_LIST);
    let changes = [change.with_body(to_json(&CreateTopicListRequestBody { topic_config_list }))];
    let mut rollout = Rollout::begin(admin, &leaders.addresses, &changes, &[]).await?;
    let update = |address| admin.update_topics(address, &configs);
    let addresses = servers(
        rollout
            .each("update of the topics", &leaders.addresses, update)
            .await,
    );
    for address in &addresses {
        if !call.given.has("json") {
            writeln!(
                call.out,
                "submit batch of topic config to {address} success, please check the result later."
            )?;
        }
    }
    let names: Vec<&String> = configs.iter().map(|config| &config.topic_name).collect();
    call.json(|| json!({"brokers": addresses, "topics": names}))?;
    rollout.finish_at(&leaders)
}
