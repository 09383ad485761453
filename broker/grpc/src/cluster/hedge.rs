//! A request that any of several broker groups can serve.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::timeout;

use crate::status::Result;
use crate::v2::Status;

/// How long an attempt has before the next one starts too.
const HEDGE_AFTER: Duration = Duration::from_millis(200);

/// Starts one attempt after the other. Returns the first success, or all failures.
pub(crate) async fn first_success<T>(
    attempts: Vec<impl Future<Output = Result<T>>>,
) -> std::result::Result<T, Vec<Status>> {
    let (mut untried, mut failures) = (attempts.into_iter(), Vec::new());
    let mut running = FuturesUnordered::new();
    loop {
        running.extend(untried.next());
        match timeout(HEDGE_AFTER, running.next()).await {
            Ok(Some(Ok(value))) => return Ok(value),
            Ok(Some(Err(status))) => failures.push(status),
            Ok(None) => return Err(failures),
            Err(_slow) => {}
        }
    }
}
