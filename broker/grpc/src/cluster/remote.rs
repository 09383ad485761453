//! Requests to broker groups without a member in this process.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raftmq_proto::body::BrokerData;
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_remoting::{Client, ClientError};
use tokio::time::Instant;

use super::{Failure, Response};
use crate::time::millis;
use crate::v2::Code;

/// How long an address that failed is tried last.
const AVOID_FOR: Duration = Duration::from_secs(5);
const GROUPS_MAX: usize = 4096;

/// The last known addresses of each broker group, the leader's first.
#[derive(Default)]
pub(super) struct Directory(Mutex<HashMap<String, Vec<Address>>>);

struct Address {
    text: Arc<str>,
    failed: Option<Instant>,
}

impl Directory {
    pub(super) fn update(&self, groups: &[BrokerData]) {
        let mut known = self.0.lock();
        for group in groups {
            let old = known.remove(&group.broker_name).unwrap_or_default();
            let addresses = group.broker_addrs.values().map(|text| Address {
                text: text.as_str().into(),
                failed: old
                    .iter()
                    .find(|old| *old.text == **text)
                    .and_then(|old| old.failed),
            });
            if known.len() >= GROUPS_MAX {
                // The next refresh of each route restores the groups that still exist.
                known.clear();
            }
            known.insert(group.broker_name.clone(), addresses.collect());
        }
    }

    /// The best address that was not tried yet. Any member forwards to its leader.
    fn pick(&self, broker: &str, tried: &[Arc<str>]) -> Option<Arc<str>> {
        let known = self.0.lock();
        let untried = known.get(broker)?.iter();
        let untried = untried.filter(|address| !tried.contains(&address.text));
        let best = untried.min_by_key(|it| it.failed.filter(|at| at.elapsed() < AVOID_FOR));
        best.map(|address| Arc::clone(&address.text))
    }

    fn mark_failed(&self, broker: &str, text: &str) {
        let mut known = self.0.lock();
        let addresses = known.get_mut(broker).into_iter().flatten();
        for address in addresses.filter(|address| *address.text == *text) {
            address.failed = Some(Instant::now());
        }
    }

    /// Tries one member after the other, as long as that cannot store a message twice.
    pub(super) async fn invoke(
        &self,
        pool: &Client,
        broker: &str,
        mut request: RemotingCommand,
        deadline: Instant,
    ) -> Response {
        let is_idempotent = !matches!(
            request.code,
            request::SEND_MESSAGE_V2 | request::SEND_BATCH_MESSAGE
        );
        let (mut tried, mut is_unsent) = (Vec::new(), true);
        let mut cause = None;
        while let Some(address) = self.pick(broker, &tried) {
            let began = Instant::now();
            let left = deadline.saturating_duration_since(began);
            if left.is_zero() {
                return Err(Failure::timeout(broker));
            }
            match pool.invoke(&address, request.clone(), left).await {
                Ok(response) if response.code == response::GO_AWAY => pool.close(&address),
                Ok(response) => return Ok(response),
                Err(error) => {
                    self.mark_failed(broker, &address);
                    if matches!(error, ClientError::Timeout { .. }) {
                        return Err(Failure::timeout(broker));
                    }
                    is_unsent &= error.is_unsent();
                    cause = Some(error.to_string());
                }
            }
            if !is_unsent && !is_idempotent {
                break;
            }
            tried.push(address);
            let poll = request.ext_fields.get("pollTime");
            if let Some(poll) = poll.and_then(|poll| poll.parse::<i64>().ok()) {
                let left = (poll - millis(began.elapsed())).max(0);
                request.ext_fields.insert_display("pollTime", left);
            }
        }
        let cause = cause.as_deref().unwrap_or("no member is available");
        let outcome = if is_unsent { "" } else { "outcome unknown: " };
        let text = format!("{outcome}broker group {broker} is unreachable: {cause}");
        Err(Failure {
            status: Code::InternalServerError.because(text),
            is_unsent,
        })
    }
}
