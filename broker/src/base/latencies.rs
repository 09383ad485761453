//! Latencies of client requests, as RocketMQ's metrics divide them.

use std::time::Duration;

use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::message::name;

use super::series::{Histogram, Series};

pub(crate) const RPC_BOUNDS_MS: &[u32] = &[1, 3, 5, 7, 10, 100, 1000, 2000, 3000];
pub(crate) const CREATION_BOUNDS_MS: &[u32] = &[10, 100, 1000, 3000, 5000];

/// A kind of request with its outcome. Codes without a name are `None`, as clients choose them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Rpc {
    pub(crate) request: Option<&'static str>,
    pub(crate) response: Option<&'static str>,
    pub(crate) is_long_poll: bool,
    pub(crate) is_oneway: bool,
}

/// Only the member that a client is connected to measures its requests.
#[derive(Debug)]
pub(crate) struct Latencies {
    pub(crate) rpcs: Series<Rpc, Histogram>,
    /// By success, and whether the topic is a system topic.
    pub(crate) topic_creations: Series<(bool, bool), Histogram>,
    /// By success.
    pub(crate) group_creations: Series<bool, Histogram>,
}

impl Latencies {
    pub(crate) fn new(limit: usize) -> Latencies {
        Latencies {
            rpcs: Series::new(limit),
            topic_creations: Series::new(limit),
            group_creations: Series::new(limit),
        }
    }

    pub(crate) fn observe(&self, call: &RemotingCommand, outcome: i32, held: bool, took: Duration) {
        let ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        let rpc = Rpc {
            request: request::name(call.code),
            response: response::name(outcome),
            is_long_poll: held,
            is_oneway: call.is_oneway(),
        };
        self.rpcs.update(rpc, |it| it.observe(RPC_BOUNDS_MS, ms));
        let succeeded = outcome == response::SUCCESS;
        let observe = |it: &Histogram| it.observe(CREATION_BOUNDS_MS, ms);
        match call.code {
            request::UPDATE_AND_CREATE_TOPIC | request::UPDATE_AND_CREATE_TOPIC_LIST => {
                let topic = call.ext_fields.get("topic");
                let is_system = topic.is_some_and(name::is_system_topic);
                self.topic_creations.update((succeeded, is_system), observe);
            }
            request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP
            | request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST => {
                self.group_creations.update(succeeded, observe);
            }
            _ => {}
        }
    }
}
