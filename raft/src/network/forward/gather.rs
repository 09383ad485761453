//! Waits for the responses of several members to one request.

use futures::StreamExt as _;
use futures::future::{BoxFuture, join_all};
use futures::stream::FuturesUnordered;
use raftmq_proto::frame::RemotingCommand;

use super::ForwardError;

/// A request to one member. It is sent when this is first polled.
pub(crate) type Forwarded<'a> = BoxFuture<'a, Result<RemotingCommand, ForwardError>>;

pub(crate) async fn all_responses(calls: Vec<Forwarded<'_>>) -> Vec<RemotingCommand> {
    join_all(calls).await.into_iter().flatten().collect()
}

pub(crate) async fn first_response(
    calls: Vec<Forwarded<'_>>,
    is_enough: fn(&RemotingCommand) -> bool,
) -> Option<RemotingCommand> {
    let mut calls = FuturesUnordered::from_iter(calls);
    while let Some(outcome) = calls.next().await {
        if let Some(response) = outcome.ok().filter(is_enough) {
            return Some(response);
        }
    }
    None
}
