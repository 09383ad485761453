//! Finds the configuration of a consumer group. Nothing here creates one.

use std::sync::Arc;

use raftmq_proto::body::SubscriptionGroupConfig;
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::GetSubscriptionGroupConfigRequestHeader;
use raftmq_remoting::hedge;
use tokio::time::Instant;

use super::discovery::RESPONSE_WITHIN;
use super::{Cluster, Route};
use crate::status::{self, Result, malformed};
use crate::v2::{Code, Status};

/// Consumer groups that one route caches. Further ones are requested each time.
const CACHED_MAX: usize = 1024;

impl Cluster {
    /// As [`consumer_group`](Self::consumer_group), but it may be as old as the route.
    pub(crate) async fn cached_consumer_group(
        &self,
        group: &str,
        route: &Route,
    ) -> Result<Option<Arc<SubscriptionGroupConfig>>> {
        let cached = route.remote_groups.lock().get(group).cloned();
        match cached {
            Some(config) => Ok(Some(config)),
            None => self.consumer_group(group, route).await,
        }
    }

    /// From a broker group of the route, preferably a local one. `None` if all of them lack it.
    pub(crate) async fn consumer_group(
        &self,
        group: &str,
        route: &Route,
    ) -> Result<Option<Arc<SubscriptionGroupConfig>>> {
        let mut attempts = Vec::new();
        for share in &route.shares {
            match self
                .member(&share.broker)
                .map(|it| it.consumer_group(group))
            {
                Some(Some(config)) => return Ok(Some(config)),
                Some(None) => {}
                None => attempts.push(self.remote_group(group, &share.broker)),
            }
        }
        match hedge::first_ok(attempts).await {
            Ok(config) => {
                let (config, mut cached) = (Arc::new(config), route.remote_groups.lock());
                if cached.len() < CACHED_MAX || cached.contains_key(group) {
                    cached.insert(group.to_owned(), Arc::clone(&config));
                }
                Ok(Some(config))
            }
            Err(failures) => {
                let is_unknown = |it: &Status| it.code() != Code::ConsumerGroupNotFound;
                failures.into_iter().find(is_unknown).map_or(Ok(None), Err)
            }
        }
    }

    /// From any member of this process, whatever its topics.
    pub(crate) fn local_group(&self, group: &str) -> Option<Arc<SubscriptionGroupConfig>> {
        let members = self.members();
        members.iter().find_map(|it| it.consumer_group(group))
    }

    async fn remote_group(&self, group: &str, broker: &str) -> Result<SubscriptionGroupConfig> {
        let header = GetSubscriptionGroupConfigRequestHeader {
            group: group.to_owned(),
        };
        let request =
            RemotingCommand::request(request::GET_SUBSCRIPTIONGROUP_CONFIG).with_header(&header);
        let deadline = Instant::now() + RESPONSE_WITHIN;
        let sent = self.directory.invoke(&self.own, broker, request, deadline);
        let body = status::check(sent.await?)?.body.into_bytes();
        SubscriptionGroupConfig::from_json(&body).map_err(malformed)
    }
}
