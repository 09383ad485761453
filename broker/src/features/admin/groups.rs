//! Subscription groups: create, change, list (requests 200, 201, 225, 352), and the groups that consume a topic
//! (300).

use raftmq_proto::body::{
    GroupList, SubscriptionGroupConfig, SubscriptionGroupList, SubscriptionGroupWrapper,
};
use raftmq_proto::code::response;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    GetAllSubscriptionGroupResponseHeader, GetSubscriptionGroupConfigRequestHeader,
    QueryTopicConsumeByWhoRequestHeader,
};
use raftmq_proto::lite::bound_topic;
use raftmq_proto::message::name;
use raftmq_remoting::log_limited;

use super::Admin;
use super::subscriptions::forbidden_table;
use super::topics::QUEUES_MAX;
use crate::base::access::{Action, Resource};
use crate::base::groups::updated;
use crate::base::limits::check_length;
use crate::base::principal::Sender;
use crate::base::request::{Outcome, PendingRequest, Refusal, json_response};
use crate::features::cluster::metadata_writer::{self, Change};

/// Maximum size of one group's settings in JSON.
const CONFIG_BYTES_MAX: usize = 64 * 1024;

impl Admin {
    /// Answers `UPDATE_AND_CREATE_SUBSCRIPTIONGROUP` (200).
    pub(crate) async fn update_group(&self, request: &RemotingCommand, by: Sender<'_>) -> Outcome {
        let config = SubscriptionGroupConfig::from_json(&request.body.to_bytes())
            .map_err(|error| Refusal::error(format!("malformed subscription group: {error}")))?;
        self.put_groups(request, by, &[config]).await
    }

    /// Answers `UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST` (225). If one of the groups is refused, none is changed.
    pub(crate) async fn update_groups(&self, request: &RemotingCommand, by: Sender<'_>) -> Outcome {
        let list = SubscriptionGroupList::from_json(&request.body.to_bytes())
            .map_err(|error| Refusal::error(format!("malformed subscription groups: {error}")))?;
        self.put_groups(request, by, &list.group_config_list).await
    }

    /// A lite group holds back the retirement of its parent, and tools show the parent's names with
    /// it. So binding needs `Create`, `Sub` or `Get` on the parent.
    fn check_may_bind(
        &self,
        request: &RemotingCommand,
        by: Sender<'_>,
        new: &SubscriptionGroupConfig,
    ) -> Result<(), Refusal> {
        let old = self.cx.state().group(&new.group_name);
        let is_new = |parent: &&str| old.as_deref().and_then(bound_topic) != Some(*parent);
        let Some(parent) = bound_topic(new).filter(is_new) else {
            return Ok(());
        };
        let (guard, topic) = (&self.clients.guard, || Resource::Topic(parent.into()));
        if guard.permits(by.principal, request.code, Action::Create, topic()) {
            return Ok(());
        }
        guard.enforce(by.principal, request, Action::Query, || vec![topic()])
    }

    async fn put_groups(
        &self,
        request: &RemotingCommand,
        by: Sender<'_>,
        configs: &[SubscriptionGroupConfig],
    ) -> Outcome {
        for config in configs {
            name::check_group(&config.group_name).map_err(Refusal::invalid)?;
            let bytes = config.to_json().len();
            check_length("the group's configuration", bytes, CONFIG_BYTES_MAX)?;
            // Zero and less mean what they mean in RocketMQ: no retries for retryQueueNums, and the dead-letter topic at once for
            // retryMaxTimes. But the retry topic gets as many queues as are asked for here, and each consumer lists them all.
            let queues = config.retry_queue_nums;
            if queues > QUEUES_MAX {
                return Err(Refusal::invalid(format!(
                    "retryQueueNums = {queues} is not allowed: at most {QUEUES_MAX}"
                )));
            }
        }
        let state = self.cx.state();
        let merge =
            |it: &SubscriptionGroupConfig| updated(state.group(&it.group_name).as_deref(), it);
        let configs = configs.iter().map(merge).collect::<Result<Vec<_>, _>>()?;
        for config in &configs {
            self.check_may_bind(request, by, config)?;
        }
        let is_new = |config: &&SubscriptionGroupConfig| {
            let known = state.group(&config.group_name);
            known.is_none_or(|known| *known != **config)
        };
        let changed: Vec<_> = configs.iter().filter(is_new).collect();
        if !changed.is_empty() {
            let ops = changed.iter().copied().map(metadata_writer::put_group);
            let changes = ops.map(Change::Do).collect();
            self.cx.metadata.apply(changes).await?;
        }
        for config in changed {
            log_limited!(
                info,
                group = config.group_name,
                "consumer group created or updated"
            );
        }
        Ok(RemotingCommand::success())
    }

    /// Answers `GET_ALL_SUBSCRIPTIONGROUP_CONFIG` (201).
    pub(crate) fn all_groups(&self) -> Outcome {
        let state = self.cx.state();
        let groups = state.groups();
        let total = i32::try_from(groups.len()).unwrap_or(i32::MAX);
        let table = groups
            .iter()
            .map(|it| (it.group_name.clone(), (**it).clone()));
        let body = SubscriptionGroupWrapper {
            data_version: state.group_version(),
            subscription_group_table: table.collect(),
            forbidden_table: forbidden_table(state),
        };
        let header = GetAllSubscriptionGroupResponseHeader {
            total_group_num: total,
        };
        Ok(json_response(&body)?.with_header(&header))
    }

    /// Answers `GET_SUBSCRIPTIONGROUP_CONFIG` (352).
    pub(crate) fn one_group(&self, pending: &PendingRequest) -> Outcome {
        let header: GetSubscriptionGroupConfigRequestHeader = pending.header()?;
        match self.cx.state().group(&header.group) {
            Some(group) => json_response(&*group),
            None => {
                let text = format!("No group in this broker. group: {}", header.group);
                Err(Refusal::new(response::SUBSCRIPTION_GROUP_NOT_EXIST, text))
            }
        }
    }

    /// Answers `QUERY_TOPIC_CONSUME_BY_WHO` (300).
    pub(crate) fn groups_of_topic(&self, pending: &PendingRequest) -> Outcome {
        let header: QueryTopicConsumeByWhoRequestHeader = pending.header()?;
        let mut group_list = self.clients.registry().groups_of_topic(&header.topic);
        let with_offsets = self.cx.state().groups_of_topic(&header.topic);
        group_list.extend(with_offsets.iter().map(ToString::to_string));
        json_response(&GroupList { group_list })
    }
}
