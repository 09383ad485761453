//! Deletes topics, their messages, and subscription groups (requests 207, 215, 5002, 5003, 41020).

use raftmq_proto::command::{DeleteGroup, Op};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{DeleteSubscriptionGroupRequestHeader, DeleteTopicRequestHeader};
use raftmq_proto::lite::bound_topic;
use raftmq_proto::message::name;
use raftmq_proto::retention::{BEFORE_FIELD, DeletedGroups, DeletedTopics, PURGED_FIELD};
use raftmq_scaling::retire::backlog;

use super::Admin;
use super::subscriptions::allow_all;
use crate::base::limits::check_length;
use crate::base::request::{Outcome, Refusal, header, json_body};
use crate::features::cluster::metadata_writer::Change;
use crate::features::cluster::system;

/// Longest name in a deletion. Imported groups may have longer names than new ones.
const DELETED_NAME_MAX: usize = 1024;
/// Names in one request. Each is an entry of its own.
const LISTED_MAX: usize = 10_000;

fn system_topic(topic: &str) -> Refusal {
    Refusal::invalid(format!("The topic[{topic}] is conflict with system topic."))
}

fn check_count(field: &str, names: &[String]) -> Result<(), Refusal> {
    match names.len() {
        1..=LISTED_MAX => Ok(()),
        count => Err(Refusal::invalid(format!(
            "{field} with {count} names is not allowed: 1 to {LISTED_MAX}"
        ))),
    }
}

/// A list that is done in part must not be repeated as if nothing had happened.
fn after(done: usize, refusal: Refusal) -> Refusal {
    match done {
        0 => refusal,
        _ => Refusal::error(format!(
            "only the first {done} were deleted: {}",
            refusal.remark
        )),
    }
}

impl Admin {
    /// Handles `DELETE_TOPIC_IN_BROKER` (215). The messages stay in the log until it is trimmed.
    /// The response has their number, as that of a purge does.
    pub(crate) async fn delete_topic(&self, request: &RemotingCommand) -> Outcome {
        let header: DeleteTopicRequestHeader = header(request)?;
        self.delete_topics(vec![header.topic]).await
    }

    /// Handles `DELETE_TOPIC_IN_BROKER_LIST` (5002).
    pub(crate) async fn delete_topic_list(&self, request: &RemotingCommand) -> Outcome {
        let body: DeletedTopics = json_body(request, "topicList")?;
        check_count("topicList", &body.topic_list)?;
        self.delete_topics(body.topic_list).await
    }

    async fn delete_topics(&self, topics: Vec<String>) -> Outcome {
        for topic in &topics {
            if topic.trim().is_empty() {
                return Err(Refusal::invalid("The specified topic is blank."));
            }
            self.check_unprotected(topic)?;
        }
        let mut count = 0;
        for (done, topic) in topics.into_iter().enumerate() {
            count += backlog(&self.holders.queues(&topic), |_| None);
            let deleted = self.offsets.delete_topic(topic).await;
            deleted.map_err(|refusal| after(done, refusal))?;
        }
        Ok(RemotingCommand::success().with_field(PURGED_FIELD, count.to_string()))
    }

    /// Handles `DELETE_SUBSCRIPTIONGROUP` (207).
    pub(crate) async fn delete_group(&self, request: &RemotingCommand) -> Outcome {
        let header: DeleteSubscriptionGroupRequestHeader = header(request)?;
        self.delete_groups(&[header.group_name], header.clean_offset)
            .await
    }

    /// Handles `DELETE_SUBSCRIPTION_GROUP_LIST` (5003).
    pub(crate) async fn delete_group_list(&self, request: &RemotingCommand) -> Outcome {
        let body: DeletedGroups = json_body(request, "groupNameList")?;
        check_count("groupNameList", &body.group_name_list)?;
        self.delete_groups(&body.group_name_list, body.clean_offset)
            .await
    }

    async fn delete_groups(&self, groups: &[String], clean_offset: bool) -> Outcome {
        for group in groups {
            check_length("groupName", group.len(), DELETED_NAME_MAX)?;
        }
        for (done, group) in groups.iter().enumerate() {
            let state = self.cx.state();
            // As in RocketMQ. Its subscriptions would otherwise keep lite topics active.
            let is_lite = state
                .group(group)
                .is_some_and(|it| bound_topic(&it).is_some());
            let clean_offset = clean_offset || is_lite;
            let mut changes = allow_all(state, group);
            changes.push(Change::Do(Op::DeleteGroup(DeleteGroup {
                group: group.clone(),
                clean_offset,
            })));
            let metadata = self.cx.metadata.clone();
            let deleted = match clean_offset {
                true => self.offsets.delete_group(group.clone(), changes).await,
                false => metadata.apply(changes).await,
            };
            deleted.map_err(|refusal| after(done, refusal))?;
            tracing::info!(group, "consumer group deleted");
        }
        Ok(RemotingCommand::success())
    }

    /// Rejects a change of a system topic, unless `validateSystemTopicWhenUpdateTopic` is off.
    pub(super) fn check_unprotected(&self, topic: &str) -> Result<(), Refusal> {
        let is_protected = self.cx.config.topics.get().protect_system_topics;
        match is_protected && system::is_system_topic(&self.cx.names, topic) {
            true => Err(system_topic(topic)),
            false => Ok(()),
        }
    }

    /// Pending messages wait in system topics, so no setting allows removing messages from those.
    pub(super) fn check_purgeable(&self, topic: &str) -> Result<(), Refusal> {
        match name::is_system_topic(topic) && topic != name::TRACE_TOPIC {
            true => Err(system_topic(topic)),
            false => Ok(()),
        }
    }

    /// Handles `RAFT_PURGE_TOPIC` (41020).
    pub(crate) async fn purge_topic(&self, request: &RemotingCommand) -> Outcome {
        let DeleteTopicRequestHeader { topic } = header(request)?;
        self.check_purgeable(&topic)?;
        let parse = |text: &str| {
            text.parse().map_err(|_malformed| {
                Refusal::invalid(format!(
                    "{BEFORE_FIELD} = '{text:.32}' is not allowed: expected a Unix timestamp in ms"
                ))
            })
        };
        let before = request.ext_fields.get(BEFORE_FIELD);
        let before_ms = before.map(parse).transpose()?;
        let count = self.expiry.purge(&topic, before_ms).await?;
        tracing::info!(topic, count, "topic purged");
        Ok(RemotingCommand::success().with_field(PURGED_FIELD, count.to_string()))
    }
}
