//! SyncLiteSubscription, and the end of a terminated client's subscriptions.
//!
//! Each broker group of the parent gets every change, so that a lite topic may be in any of them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use raftmq_proto::body::{LiteSubscription, LiteSubscriptionCtlRequestBody, OffsetOption};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::lite::{self, CLIENT_QUOTA, QUOTA_MARGIN};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::{binding, names};
use crate::call::Call;
use crate::caller::Caller;
use crate::cluster::{Cluster, Lookup, REQUEST_WITHIN, Route};
use crate::message::check_lite_topic;
use crate::status::{self, Result, ok};
use crate::transport::Encoded;
use crate::v2::offset_option::OffsetType;
use crate::v2::{
    Code, LiteSubscriptionAction, SyncLiteSubscriptionRequest, SyncLiteSubscriptionResponse,
};

/// How long a termination waits for the broker groups. The requests continue after that.
const LEAVE_WITHIN: Duration = Duration::from_secs(1);

pub(super) async fn sync(call: &Call, request: Encoded) -> Result<SyncLiteSubscriptionResponse> {
    let (cluster, limits) = (&call.front.cluster, &call.front.limits);
    let (request, mut lease) = request.decode::<SyncLiteSubscriptionRequest>(limits)?;
    let (topic, group) = (names::topic(&request.topic)?, names::group(&request.group)?);
    let action = LiteSubscriptionAction::try_from(request.action).map_err(|_unknown| {
        let text = format!("action {} is not allowed: 0 to 3", request.action);
        Code::BadRequest.because(text)
    })?;
    call.check_subscription(group, topic)?;
    let names = BTreeSet::from_iter(request.lite_topic_set);
    names.iter().try_for_each(|name| check_lite_topic(name))?;
    let route = cluster.route(topic, Lookup::Cached).await?;
    let config = binding::expected_group(cluster, group, topic, &route).await?;
    binding::check_parent(&config, topic)?;
    let quota = lite::Settings::of(&config).quota;
    if names.len() > quota.saturating_add(QUOTA_MARGIN) as usize {
        return Err(Code::LiteSubscriptionQuotaExceeded.because(format!(
            "lite subscription quota exceeded: {quota}; the request has {} names, and the group's \
             attribute {CLIENT_QUOTA} sets the quota",
            names.len()
        )));
    }
    let client = call.client()?;
    client.binds(group, topic);
    let body = body(LiteSubscription {
        lite_topic_set: names,
        offset_option: (request.offset_option.and_then(|it| it.offset_type)).map(offset_option),
        ..change(call, action, group, topic)
    });
    limits.resize_request(&mut lease, 2 * body.len())?;
    let outcomes = send_to_all(cluster, &route, body, &call.caller, call.deadline).await;
    client.report_evictions(outcomes.iter().flatten());
    // The client's next complete sync evens out a change that only some broker groups have made.
    outcomes.into_iter().try_for_each(|it| it.map(drop))?;
    Ok(SyncLiteSubscriptionResponse { status: Some(ok()) })
}

/// Drops the subscriptions of a client that terminates. Where that fails, they time out.
pub(super) async fn leave(call: &Call, group: &str, parent: &str) {
    let action = LiteSubscriptionAction::CompleteRemove;
    let body = body(change(call, action, group, parent));
    let (cluster, caller) = (Arc::clone(&call.front.cluster), call.caller.detached());
    let (parent, (sender, done)) = (parent.to_owned(), oneshot::channel::<()>());
    // In a task, as an SDK may close its connection without waiting for the response.
    call.front.spawn_delivery(async move {
        if let Ok(route) = cluster.route(&parent, Lookup::Cached).await {
            let deadline = Instant::now() + REQUEST_WITHIN;
            send_to_all(&cluster, &route, body, &caller, deadline).await;
        }
        drop(sender);
    });
    drop(timeout(LEAVE_WITHIN, done).await);
}

fn change(
    call: &Call,
    action: LiteSubscriptionAction,
    group: &str,
    topic: &str,
) -> LiteSubscription {
    LiteSubscription {
        action: action.as_str_name().to_owned(),
        client_id: call.client_id.clone(),
        group: group.to_owned(),
        topic: topic.to_owned(),
        ..LiteSubscription::default()
    }
}

fn offset_option(option: OffsetType) -> OffsetOption {
    let (kind, value) = match option {
        OffsetType::Policy(policy) => ("POLICY", policy.into()),
        OffsetType::Offset(offset) => ("OFFSET", offset),
        OffsetType::TailN(count) => ("TAIL_N", count),
        OffsetType::Timestamp(ms) => ("TIMESTAMP", ms),
    };
    let kind = kind.to_owned();
    OffsetOption { kind, value }
}

fn body(change: LiteSubscription) -> Bytes {
    let subscription_set = vec![change];
    let body = LiteSubscriptionCtlRequestBody { subscription_set };
    body.to_json().into()
}

async fn send_to_all(
    cluster: &Cluster,
    route: &Route,
    body: Bytes,
    caller: &Caller,
    deadline: Instant,
) -> Vec<Result<RemotingCommand>> {
    let mut requests = Vec::new();
    for share in &route.shares {
        let request = RemotingCommand::request(request::LITE_SUBSCRIPTION_CTL);
        let sent = cluster.invoke(
            &share.broker,
            request.with_body(body.clone()),
            caller,
            deadline,
        );
        requests.push(async move { status::check(sent.await?) });
    }
    join_all(requests).await
}
