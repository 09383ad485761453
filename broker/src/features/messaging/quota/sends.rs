//! Holds send requests until their quotas allow them.

use std::time::Instant;

use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::SendMessageRequestHeader;
use raftmq_proto::message::batch::decode_batch;
use raftmq_proto::message::name;
use raftmq_remoting::weight;

use super::delays::{DELAY_MAX, Decision, Send};
use super::{Inner, Quotas};
use crate::base::principal::Principal;
use crate::base::request::{PendingRequest, Refusal, is_from_front};

const OVERHEAD: usize = 1024;
/// A forwarded send also takes one of its follower's `raftForwardMax` places.
const FORWARDED_OVERHEAD: usize = 16 * 1024;

/// A send to propose, or to reject.
pub(crate) type Released = (PendingRequest, Option<Refusal>);

/// Field of a send that a member makes for a user. It is ignored in a client's own request.
const USER_FIELD: &str = "raftmqQuotaUser";

/// Consumers send retries, and client libraries send traces. A producer must have no other topic
/// name to choose that lifts its quota.
pub(super) fn is_exempt(topic: &str) -> bool {
    name::is_retry_topic(topic) || topic == name::TRACE_TOPIC
}

/// Names the user whose quota a member's send counts toward.
pub(crate) fn charge_to(send: &mut RemotingCommand, user: Option<&str>) {
    send.ext_fields.remove(USER_FIELD);
    if let Some(user) = user {
        send.ext_fields.insert(USER_FIELD, user);
    }
}

fn rejection(account: &str) -> Refusal {
    let text = format!(
        "the send rate of the quota for {account} is exceeded, and a delay of {} ms is not enough; \
         nothing was stored",
        DELAY_MAX.as_millis()
    );
    Refusal::new(response::FLOW_CONTROL, text)
}

impl Quotas {
    /// `None` if the send waits; [`release_sends`](Self::release_sends) then hands it on.
    pub(crate) fn admit_send(&self, mut pending: PendingRequest) -> Option<Released> {
        let request = &pending.request;
        let header = SendMessageRequestHeader::decode_for_code(request.code, &request.ext_fields);
        let Some(header) = header.ok().filter(|it| !is_exempt(&it.topic)) else {
            return Some((pending, None));
        };
        let count = match request.code == request::SEND_BATCH_MESSAGE || header.batch == Some(true)
        {
            true => decode_batch(&request.body.to_bytes())
                .take_while(Result::is_ok)
                .count(),
            false => 1,
        };
        let bytes = request.body.len() + header.properties.as_ref().map_or(0, String::len);
        let overhead = if pending.is_forwarded() {
            FORWARDED_OVERHEAD
        } else {
            OVERHEAD
        };
        // A follower or a gRPC front keeps its copy of the request until the response.
        let is_only_copy = !pending.is_forwarded() && !is_from_front(request);
        let weight = weight(request) + overhead;
        let send = Send {
            user: match &pending.principal {
                Principal::Member => request.ext_fields.get(USER_FIELD),
                client => client.user(),
            },
            topic: &header.topic,
            amount: [count as u64, bytes as u64],
            weight,
            rejected_weight: if is_only_copy { OVERHEAD } else { weight },
        };
        let Inner { ledger, delays } = &mut *self.inner.lock();
        match delays.decide(ledger, &send, Instant::now()) {
            Decision::Pass => Some((pending, None)),
            Decision::Reject(account) => Some((pending, Some(rejection(&account)))),
            Decision::Wait(ticket) => {
                if is_only_copy && ticket.rejected_by().is_some() {
                    let request = &mut pending.request;
                    (request.body, request.ext_fields, request.remark) = Default::default();
                    pending.hold(|_| None);
                }
                if delays.hold(ticket, Box::new(pending)) {
                    self.due.notify_one();
                }
                None
            }
        }
    }

    /// Calls `release` for each waiting send when it is due. Never returns.
    pub(crate) async fn release_sends(&self, release: impl Fn(Released)) {
        loop {
            let (due, next) = {
                let delays = &mut self.inner.lock().delays;
                (delays.take(Instant::now()), delays.next())
            };
            match (due, next) {
                (Some((ticket, pending)), _) => {
                    release((*pending, ticket.rejected_by().map(rejection)));
                    let mut inner = self.inner.lock();
                    inner.delays.done(ticket);
                    self.publish(&inner);
                }
                (None, Some(next)) => {
                    drop(tokio::time::timeout_at(next.into(), self.due.notified()).await)
                }
                (None, None) => self.due.notified().await,
            }
            tokio::task::coop::consume_budget().await;
        }
    }
}
