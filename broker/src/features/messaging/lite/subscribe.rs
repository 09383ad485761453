//! Requests that change subscriptions.

use std::collections::BTreeSet;
use std::sync::Arc;

use raftmq_lite::{Action, Rejection, Start, Sync};
use raftmq_proto::body::{LiteSubscription, LiteSubscriptionCtlRequestBody, OffsetOption};
use raftmq_proto::code::response;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::lite::{CLIENT_QUOTA, EVICTED_FIELD, WILDCARD};
use tokio::sync::oneshot;

use super::Lites;
use super::job::{Job, Subscribe};
use super::sends::check_name;
use crate::base::limits::check_length;
use crate::base::request::{Outcome, Refusal};
use crate::config::lite::LiteConfig;
use crate::features::clients::registry::CLIENT_ID_MAX;
use crate::features::messaging::receive::changed;

/// Bytes of a request's body, and its entries.
pub(super) const BODY_BYTES_MAX: usize = 8 * 1024 * 1024;
const ENTRIES_MAX: usize = 1024;
/// Estimated memory of a job, and of each of its names.
const JOB_BYTES: usize = 1024;
pub(super) const NAME_BYTES: usize = 160;

pub(super) fn rejection(why: Rejection, config: &LiteConfig) -> Refusal {
    let text = match why {
        Rejection::Wildcard => {
            let text = format!(
                "a consumer group with {WILDCARD} receives all lite topics, and cannot subscribe \
                 to individual ones"
            );
            return Refusal::new(response::ILLEGAL_OPERATION, text);
        }
        Rejection::ClientQuota(count) => {
            format!("the client has {count} subscriptions, which exceeds its {CLIENT_QUOTA}")
        }
        Rejection::Subscriptions => format!(
            "the broker group has reached maxLiteSubscriptionCount = {} subscriptions",
            config.subscriptions_max
        ),
        Rejection::Clients(count) => {
            format!("the consumer group has reached its limit of {count} clients")
        }
    };
    let text = format!("lite subscription quota exceeded: {text}");
    Refusal::new(response::LITE_SUBSCRIPTION_QUOTA_EXCEEDED, text)
}

pub(super) fn check_client(id: &str) -> Result<(), Refusal> {
    match id.trim().is_empty() {
        true => Err(Refusal::invalid("clientId is blank")),
        false => check_length("clientId", id.len(), CLIENT_ID_MAX),
    }
}

/// Tells a client which lite topics it has lost.
pub(super) fn with_evicted(response: RemotingCommand, names: BTreeSet<String>) -> RemotingCommand {
    match names.is_empty() {
        true => response,
        false => response.with_field(EVICTED_FIELD, Vec::from_iter(names).join(",")),
    }
}

fn start(option: Option<&OffsetOption>) -> Result<Start, Refusal> {
    let Some(OffsetOption { kind, value }) = option else {
        return Ok(Start::Last);
    };
    match (kind.as_str(), u64::try_from(*value)) {
        // RocketMQ ignores a timestamp too.
        ("POLICY", Ok(0)) | ("TIMESTAMP", _) => Ok(Start::Last),
        ("POLICY", Ok(1)) => Ok(Start::Offset(0)),
        ("POLICY", Ok(2)) => Ok(Start::Offset(u64::MAX)),
        ("OFFSET", Ok(offset)) => Ok(Start::Offset(offset)),
        ("TAIL_N", Ok(count)) => Ok(Start::Back(count)),
        _ => Err(Refusal::invalid(format!(
            "offset option '{kind:.32}' with {value} is not allowed: POLICY with 0 to 2, or OFFSET \
             or TAIL_N with 0 or more"
        ))),
    }
}

impl Lites {
    /// Handles `LITE_SUBSCRIPTION_CTL` (200071).
    pub(crate) async fn sync(self: &Arc<Self>, request: &RemotingCommand) -> Outcome {
        check_length("the body", request.body.len(), BODY_BYTES_MAX)?;
        if request.body.is_empty() {
            return Err(Refusal::new(
                response::ILLEGAL_OPERATION,
                "Request body is null.",
            ));
        }
        let body = LiteSubscriptionCtlRequestBody::from_json(&request.body.to_bytes());
        let body =
            body.map_err(|error| Refusal::invalid(format!("malformed subscriptionSet: {error}")))?;
        if !(1..=ENTRIES_MAX).contains(&body.subscription_set.len()) {
            let text = format!("subscriptionSet needs 1 to {ENTRIES_MAX} entries");
            return Err(Refusal::new(response::ILLEGAL_OPERATION, text));
        }
        let mut evicted = BTreeSet::new();
        for entry in body.subscription_set {
            evicted = self.sync_client(entry).await?;
        }
        Ok(with_evicted(RemotingCommand::success(), evicted))
    }

    async fn sync_client(
        self: &Arc<Self>,
        it: LiteSubscription,
    ) -> Result<BTreeSet<String>, Refusal> {
        check_client(&it.client_id)?;
        let action = match it.action.as_str() {
            "PARTIAL_ADD" => Action::Add(start(it.offset_option.as_ref())?),
            "PARTIAL_REMOVE" => Action::Remove,
            "COMPLETE_ADD" => Action::Replace,
            "COMPLETE_REMOVE" => Action::Leave,
            other => {
                return Err(Refusal::invalid(format!(
                    "action '{other:.32}' is not allowed: PARTIAL_ADD, PARTIAL_REMOVE, \
                     COMPLETE_ADD, COMPLETE_REMOVE"
                )));
            }
        };
        self.parent(&it.topic)?;
        let config = self.bound(&it.group, &it.topic)?;
        if !config.consume_enable && matches!(action, Action::Add(_) | Action::Replace) {
            let text = format!("Consume is disabled for group {}", it.group);
            return Err(Refusal::new(response::ILLEGAL_OPERATION, text));
        }
        it.lite_topic_set
            .iter()
            .try_for_each(|name| check_name(name))?;
        let bytes = JOB_BYTES + NAME_BYTES * it.lite_topic_set.len();
        let (reply, outcome) = oneshot::channel();
        let job = Subscribe {
            reply: Some((reply, self.reserve(bytes, response::SYSTEM_BUSY)?)),
            group: Arc::from(it.group),
            sync: Sync::new(Arc::from(it.client_id), action, it.lite_topic_set),
            position: self.cx.state().applied_position(),
        };
        self.send(&it.topic, Job::Sync(Box::new(job)))?;
        changed(outcome).await
    }
}
