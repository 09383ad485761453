//! A request that any of several equivalent servers can serve, such as the nameservers.

use std::time::Duration;

use raftmq_proto::frame::RemotingCommand;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use super::Client;
use crate::error::ClientError;
use crate::hedge::HEDGE_AFTER;

/// How long the last servers have to improve on a response that is not final.
const GRACE: Duration = Duration::from_millis(500);
/// Replaces [`GRACE`] for servers whose previous request failed.
const GRACE_AFTER_FAILURE: Duration = Duration::from_millis(50);

/// A server's index among the addresses, and its response.
type Outcome = (usize, Result<RemotingCommand, ClientError>);

impl Client {
    /// Asks one server after the other until a response `is_final`, for `within` at most. The
    /// request must be safe to repeat. Returns the outcomes in the order of arrival, so that a
    /// final response is the last one.
    ///
    /// A silent server costs a fraction of a second until one of its requests has failed. From then
    /// on it is asked last.
    pub async fn invoke_any(
        &self,
        addresses: &[String],
        request: &RemotingCommand,
        within: Duration,
        is_final: fn(&RemotingCommand) -> bool,
    ) -> Vec<Outcome> {
        let has_failed = |nth: &usize| self.pool.failed.lock().contains(&addresses[*nth]);
        let mut order = Vec::from_iter(0..addresses.len());
        order.sort_by_cached_key(has_failed);
        let (mut untried, deadline) = (order.into_iter(), Instant::now() + within);
        let (sender, mut arrivals) = mpsc::unbounded_channel();
        let (mut pending, mut outcomes) = (Vec::new(), Vec::<Outcome>::new());
        while Instant::now() < deadline {
            if let Some(nth) = untried.next() {
                let (client, sender) = (self.clone(), sender.clone());
                let (address, request) = (addresses[nth].clone(), request.clone());
                // The task outlasts this call, so that a silent server's timeout is noticed.
                tokio::spawn(async move {
                    let outcome = client.invoke(&address, request, within).await;
                    note(&client.pool, address, outcome.is_ok());
                    drop(sender.send((nth, outcome)));
                });
                pending.push(nth);
            }
            let has_untried = untried.len() > 0;
            let patience = if has_untried {
                HEDGE_AFTER
            } else if pending.is_empty() {
                break;
            } else if outcomes.iter().all(|(_, outcome)| outcome.is_err()) {
                within
            } else if pending.iter().all(has_failed) {
                GRACE_AFTER_FAILURE
            } else {
                GRACE
            };
            match timeout_at(deadline.min(Instant::now() + patience), arrivals.recv()).await {
                Ok(Some((nth, outcome))) => {
                    let is_done = outcome.as_ref().is_ok_and(is_final);
                    pending.retain(|it| *it != nth);
                    outcomes.push((nth, outcome));
                    if is_done {
                        break;
                    }
                }
                Err(_slow) if has_untried => {}
                Ok(None) | Err(_) => break,
            }
        }
        outcomes
    }
}

fn note(pool: &super::Pool, address: String, has_responded: bool) {
    let mut failed = pool.failed.lock();
    if has_responded {
        failed.remove(&address);
    } else if failed.len() < pool.options.connections_max {
        failed.insert(address);
    }
}
