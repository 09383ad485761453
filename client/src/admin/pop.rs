//! Admin calls about consumer groups that pop: request modes and lag.

use std::collections::BTreeMap;

use raftmq_proto::body::{
    MessageRequestModeSerializeWrapper, PopLag, PopStats, SetMessageRequestModeRequestBody, to_json,
};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::PopStatsRequestHeader;

use super::{Admin, serving_addresses};
use crate::error::Result;

impl Admin {
    /// Sets whether a group's push consumers pull or pop a topic, at the broker with this address.
    /// It applies to consumers that let the broker assign their queues.
    ///
    /// # Errors
    /// See [`Error`](crate::Error).
    pub async fn set_request_mode(
        &self,
        address: &str,
        mode: &SetMessageRequestModeRequestBody,
    ) -> Result<()> {
        let request =
            RemotingCommand::request(request::SET_MESSAGE_REQUEST_MODE).with_body(to_json(mode));
        self.tell(address, request).await
    }

    /// The request modes that are set at the broker with this address, by topic and group.
    ///
    /// # Errors
    /// See [`Error`](crate::Error).
    pub async fn request_modes(
        &self,
        address: &str,
    ) -> Result<Vec<SetMessageRequestModeRequestBody>> {
        let request = RemotingCommand::request(request::GET_ALL_MESSAGE_REQUEST_MODE);
        let all: MessageRequestModeSerializeWrapper = self.ask(address, request).await?;
        let topics = all.message_request_mode_map.into_values();
        Ok(topics.flat_map(BTreeMap::into_values).collect())
    }

    /// A consumer group's lag in the topics that it pops, or only in `topic`, by topic and broker
    /// group. Brokers that do not report it, such as RocketMQ's, are left out.
    ///
    /// # Errors
    /// See [`Error`](crate::Error).
    pub async fn pop_lag(
        &self,
        cluster: Option<&str>,
        group: &str,
        topic: Option<&str>,
    ) -> Result<BTreeMap<(String, String), PopLag>> {
        let route = self.group_route(cluster, group, topic).await?;
        let header = PopStatsRequestHeader {
            consumer_group: group.to_owned(),
        };
        let mut lag = BTreeMap::new();
        let brokers = route.broker_datas.iter();
        let brokers = brokers.filter(|broker| !broker.broker_addrs.is_empty());
        for (broker, address) in brokers.zip(serving_addresses(&route)) {
            let request = RemotingCommand::request(request::RAFT_POP_STATS).with_header(&header);
            let stats: PopStats = match self.ask(&address, request).await {
                Err(error) if error.is_access_denied() => return Err(error),
                Err(error) if error.code().is_some_and(is_unsupported) => continue,
                outcome => outcome?,
            };
            for (name, one) in stats.topics {
                if topic.is_none_or(|topic| topic == name) {
                    lag.insert((name, broker.broker_name.clone()), one);
                }
            }
        }
        Ok(lag)
    }
}

/// `NO_PERMISSION` is the response of a broker group below the feature level of POP.
fn is_unsupported(code: i32) -> bool {
    matches!(
        code,
        response::REQUEST_CODE_NOT_SUPPORTED | response::NO_PERMISSION
    )
}
