//! Requests to servers that may be RocketMQ 4, whose earlier versions never respond to a request
//! that they do not know. Its caller would take such a server for one that is down.

use std::future::pending;
use std::time::Duration;

use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;

use super::Admin;
use crate::error::Result;

/// RocketMQ 5.0.0 as a response's `version`.
const VERSION_5: i32 = 413;
/// A server that has not responded after this time is asked for its version.
const PROBE_AFTER: Duration = Duration::from_millis(250);

/// Whether no version of RocketMQ 4 knows the request.
fn is_after_version_4(code: i32) -> bool {
    let lists = [
        request::UPDATE_AND_CREATE_TOPIC_LIST,
        request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST,
    ];
    code > request::DELETE_EXPIRED_COMMITLOG || lists.contains(&code)
}

impl Admin {
    /// The response of a broker or a nameserver. For one that ignores the request, that is
    /// `REQUEST_CODE_NOT_SUPPORTED`, as later versions respond.
    pub(super) async fn call(
        &self,
        address: &str,
        command: RemotingCommand,
        timeout: Duration,
    ) -> Result<RemotingCommand> {
        let (inner, code) = (&self.instance.inner, command.code);
        let call = inner.call_address(address, command, timeout);
        if !is_after_version_4(code) {
            return call.await;
        }
        // No request is known to both brokers and nameservers.
        let probe = |known, after| async move {
            tokio::time::sleep(after).await;
            let probe = RemotingCommand::request(known).with_body(b"{}".to_vec());
            match inner.call_address(address, probe, timeout).await {
                Ok(it) => (1..VERSION_5).contains(&it.version),
                Err(_) => pending().await,
            }
        };
        let is_old = async {
            tokio::select! {
                is_old = probe(request::CHECK_CLIENT_CONFIG, PROBE_AFTER) => is_old,
                is_old = probe(request::GET_BROKER_CLUSTER_INFO, PROBE_AFTER * 3) => is_old,
            }
        };
        tokio::select! {
            biased;
            reply = call => reply,
            true = Box::pin(is_old) => {
                let remark = format!("RocketMQ 4 does not know request type {code}");
                Ok(RemotingCommand::failure(response::REQUEST_CODE_NOT_SUPPORTED, remark))
            }
        }
    }
}
