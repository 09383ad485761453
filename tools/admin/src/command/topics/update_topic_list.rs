//! `updateTopicList`: creates or changes the topics that a file lists.

use raftmq_proto::body::{CreateTopicListRequestBody, TopicConfig, to_json};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;

use super::{Call, Command, clusters};
use crate::command::list_file;

pub(super) const COMMAND: Command = command! {
    "updateTopicList" as "UpdateTopicListSubCommand" => run,
    "Create or update topic in batch.",
    use clusters::OF_TOPIC_BROKER,
    use clusters::OF_TOPIC_CLUSTER,
    "f" "filename" Required "path to a file with a list of topic configs in json format",
};

async fn run(call: Call<'_>) -> anyhow::Result<()> {
    let configs: Vec<TopicConfig> = list_file::read(call.given.required("f"), "topicConfigTable")?;
    let names = configs.iter().map(|it| it.topic_name.clone()).collect();
    let body = to_json(&CreateTopicListRequestBody {
        topic_config_list: configs,
    });
    let change = RemotingCommand::request(request::UPDATE_AND_CREATE_TOPIC_LIST);
    list_file::submit(call, "topic", names, change.with_body(body)).await
}
