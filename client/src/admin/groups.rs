//! Admin calls about consumer groups (settings, offsets and lag) and about the settings of topics.

use std::collections::BTreeMap;
use std::time::Duration;

use raftmq_proto::body::{
    ConsumeStatsList, ConsumerRunningInfo, CreateTopicListRequestBody, MessageQueue,
    ResetOffsetBody, SubscriptionGroupConfig, SubscriptionGroupList, TopicConfig, to_json,
};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    CloneGroupOffsetRequestHeader, DeleteSubscriptionGroupRequestHeader,
    GetConsumeStatsInBrokerHeader, GetSubscriptionGroupConfigRequestHeader,
    GetTopicConfigRequestHeader, ResetOffsetRequestHeader,
};

use super::{Admin, read_body, serving_addresses};
use crate::error::{Error, Result};

impl Admin {
    /// Deletes a consumer group at the broker with this address, and its offsets if `with_offsets` is set.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn delete_group(&self, address: &str, group: &str, with_offsets: bool) -> Result<()> {
        let header = DeleteSubscriptionGroupRequestHeader {
            group_name: group.to_owned(),
            clean_offset: with_offsets,
        };
        let request =
            RemotingCommand::request(request::DELETE_SUBSCRIPTIONGROUP).with_header(&header);
        self.tell(address, request).await
    }

    /// Creates or changes several consumer groups at the broker with this address: all or none.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn update_groups(
        &self,
        address: &str,
        configs: &[SubscriptionGroupConfig],
    ) -> Result<()> {
        let body = SubscriptionGroupList {
            group_config_list: configs.to_vec(),
        };
        let request = RemotingCommand::request(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST)
            .with_body(to_json(&body));
        self.tell(address, request).await
    }

    /// Creates or changes several topics at the broker with this address: all or none.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn update_topics(&self, address: &str, configs: &[TopicConfig]) -> Result<()> {
        let body = CreateTopicListRequestBody {
            topic_config_list: configs.to_vec(),
        };
        let request = RemotingCommand::request(request::UPDATE_AND_CREATE_TOPIC_LIST)
            .with_body(to_json(&body));
        self.tell(address, request).await
    }

    /// A topic's settings at the broker with this address.
    ///
    /// # Errors
    /// [`Error::Refused`] with code 17 when the broker does not have it; see [`Error`].
    pub async fn topic_config(&self, address: &str, topic: &str) -> Result<TopicConfig> {
        let header = GetTopicConfigRequestHeader {
            topic: topic.to_owned(),
            ..GetTopicConfigRequestHeader::default()
        };
        let request = RemotingCommand::request(request::GET_TOPIC_CONFIG).with_header(&header);
        match self.ask(address, request).await {
            // RocketMQ 4 has no request for one topic or one consumer group.
            Err(error) if error.code() == Some(response::REQUEST_CODE_NOT_SUPPORTED) => {
                let mut all = self.topic_table(address).await?.topic_config_table;
                let remark = format!("topic {topic} does not exist");
                let absent = RemotingCommand::failure(response::TOPIC_NOT_EXIST, remark);
                all.remove(topic)
                    .map_or_else(|| read_body(address, absent), Ok)
            }
            outcome => outcome,
        }
    }

    /// A consumer group's settings at the broker with this address, `None` if the broker does not have it.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn group_config(
        &self,
        address: &str,
        group: &str,
    ) -> Result<Option<SubscriptionGroupConfig>> {
        let header = GetSubscriptionGroupConfigRequestHeader {
            group: group.to_owned(),
        };
        let request =
            RemotingCommand::request(request::GET_SUBSCRIPTIONGROUP_CONFIG).with_header(&header);
        match self.ask(address, request).await {
            Ok(config) => Ok(Some(config)),
            Err(Error::Refused { code, .. }) if code == response::SUBSCRIPTION_GROUP_NOT_EXIST => {
                Ok(None)
            }
            Err(error) if error.code() == Some(response::REQUEST_CODE_NOT_SUPPORTED) => {
                let mut all = self.group_table(address).await?.subscription_group_table;
                Ok(all.remove(group))
            }
            Err(error) => Err(error),
        }
    }

    /// Resets a consumer group's offsets in all broker groups that have the topic: to the first messages stored at or after `timestamp`, in
    /// ms since 1970, or with -1 to the ends of the queues. Running consumers continue at the new offsets. Without `force` no offset is
    /// moved forward. Returns the new offsets.
    ///
    /// # Errors
    /// See [`Error`]. In some broker groups the offsets may be reset even so.
    pub async fn reset_offsets(
        &self,
        group: &str,
        topic: &str,
        timestamp: i64,
        force: bool,
    ) -> Result<BTreeMap<MessageQueue, i64>> {
        let header = ResetOffsetRequestHeader {
            group: group.to_owned(),
            topic: topic.to_owned(),
            queue_id: -1,
            offset: None,
            timestamp,
            is_force: force,
        };
        let route = self.topic_route(topic).await?;
        let mut offsets = BTreeMap::new();
        for address in serving_addresses(&route) {
            offsets.extend(self.reset_offsets_at(&address, &header).await?);
        }
        Ok(offsets)
    }

    /// Resets a consumer group's offsets as `header` says, at the broker with this address. Returns the new offsets.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn reset_offsets_at(
        &self,
        address: &str,
        header: &ResetOffsetRequestHeader,
    ) -> Result<BTreeMap<MessageQueue, i64>> {
        let request =
            RemotingCommand::request(request::INVOKE_BROKER_TO_RESET_OFFSET).with_header(header);
        let body: ResetOffsetBody = self.ask(address, request).await?;
        Ok(body.offset_table)
    }

    /// Resets the offsets of the consumer group `to` in a topic to those of the group `from`, in all broker groups that have the topic.
    ///
    /// # Errors
    /// See [`Error`]. In some broker groups the offsets may be reset even so.
    pub async fn clone_offsets(&self, from: &str, to: &str, topic: &str) -> Result<()> {
        let header = CloneGroupOffsetRequestHeader {
            src_group: from.to_owned(),
            dest_group: to.to_owned(),
            topic: Some(topic.to_owned()),
            offline: None,
        };
        let route = self.topic_route(topic).await?;
        for address in serving_addresses(&route) {
            let request =
                RemotingCommand::request(request::CLONE_GROUP_OFFSET).with_header(&header);
            self.tell(&address, request).await?;
        }
        Ok(())
    }

    /// How far all consumer groups are in all topics that they consume, at the broker with this address.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn all_consume_stats(
        &self,
        address: &str,
        only_ordered: bool,
        timeout: Duration,
    ) -> Result<ConsumeStatsList> {
        let header = GetConsumeStatsInBrokerHeader {
            is_order: only_ordered,
        };
        let request =
            RemotingCommand::request(request::GET_BROKER_CONSUME_STATS).with_header(&header);
        self.ask_within(address, request, timeout).await
    }

    /// What a member of a consumer group reports about itself, with the stacks of its threads.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn consumer_running_info_with_stacks(
        &self,
        group: &str,
        client_id: &str,
    ) -> Result<ConsumerRunningInfo> {
        self.running_info(group, client_id, true).await
    }
}
