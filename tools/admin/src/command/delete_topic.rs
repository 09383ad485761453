//! `deleteTopic`: deletes a topic at a cluster's brokers and in the nameservers.

use std::time::{Duration, Instant};

use raftmq_client::Admin;
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::DeleteTopicFromNamesrvRequestHeader;
use raftmq_proto::retention::PURGED_FIELD;
use serde_json::json;

use super::{Call, Command, clusters};
use crate::command::rollout::{Rollout, naming};

const DELETED_WITHIN: Duration = Duration::from_secs(5);
const TURN_WITHIN: Duration = Duration::from_secs(60);

pub(crate) const COMMAND: Command = command! {
    "deleteTopic" as "DeleteTopicSubCommand" => run,
    "Delete topic from broker and NameServer.",
    "t" "topic" Required "topic name",
    "c" "clusterName" Required "delete topic from which cluster",
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let topic = call.given.value("t").unwrap_or_default();
    let cluster = call.given.value("c").unwrap_or_default();
    let admin = call.admin;
    let leaders = clusters::leaders(admin, cluster).await?;
    let brokers = &leaders.addresses;
    let name_servers = admin.instance().name_servers().addresses();
    let changes = [naming(request::DELETE_TOPIC_IN_BROKER, "topic", topic)];
    let mut rollout = Rollout::begin(admin, brokers, &changes, name_servers).await?;
    let what = format!("deletion of topic {topic} and its messages");
    let delete = |address| delete_in_turn(admin, address, topic);
    let done = rollout.each(&what, brokers, delete).await;
    if done.is_empty() {
        return rollout.finish_at(&leaders);
    }
    let is_unrouted = delete_route(&mut rollout, admin, cluster, topic).await;
    let mut lines = Vec::new();
    if done.len() == brokers.len() {
        lines.push(format!(
            "delete topic [{topic}] from cluster [{cluster}] success."
        ));
    }
    if is_unrouted {
        lines.push(format!("delete topic [{topic}] from NameServer success."));
    }
    for (address, count) in &done {
        lines.extend(
            count.map(|it| format!("removed {it} message(s) of topic {topic} at {address}")),
        );
    }
    let total: Option<u64> = done.iter().map(|(_, count)| *count).sum();
    let done = Vec::from_iter(done.into_iter().map(|(address, _)| address));
    let json = || json!({"topic": topic, "cluster": cluster, "brokers": done, "deleted": total});
    call.print_lines(json, lines)?;
    rollout.finish_at(&leaders)
}

/// Repeats a deletion while an earlier deletion or reset keeps the broker from beginning it. The
/// broker waits a few seconds each time, and no longer, so that it never acts after a timeout.
///
/// Returns the number of its messages. RocketMQ and earlier versions do not count.
pub(super) async fn delete_in_turn(
    admin: &Admin,
    address: &str,
    topic: &str,
) -> raftmq_client::Result<Option<u64>> {
    let request = naming(request::DELETE_TOPIC_IN_BROKER, "topic", topic);
    let began = Instant::now();
    loop {
        match admin.invoke(address, request.clone(), DELETED_WITHIN).await {
            Err(error)
                if error
                    .to_string()
                    .contains("another offset reset is in progress")
                    && began.elapsed() < TURN_WITHIN => {}
            outcome => return Ok(purged(&outcome?)),
        }
    }
}

/// The number of messages that a response reports as removed.
pub(super) fn purged(response: &RemotingCommand) -> Option<u64> {
    response.ext_fields.get(PURGED_FIELD)?.parse().ok()
}

/// Returns whether every nameserver has deleted the route.
pub(super) async fn delete_route(
    rollout: &mut Rollout,
    admin: &Admin,
    cluster: &str,
    topic: &str,
) -> bool {
    let header = DeleteTopicFromNamesrvRequestHeader {
        topic: topic.to_owned(),
        cluster_name: Some(cluster.to_owned()),
    };
    let request = RemotingCommand::request(request::DELETE_TOPIC_IN_NAMESRV).with_header(&header);
    let what = format!("deletion of the route of {topic}");
    let name_servers = admin.instance().name_servers().addresses();
    rollout.send(admin, &what, name_servers, &request).await
}
