//! Hedged requests: a silent server delays no call that another server can serve.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::timeout;

/// How long a server has before the next one is asked too.
pub(crate) const HEDGE_AFTER: Duration = Duration::from_millis(200);

/// The first result of `attempts` that is `Ok`, or all errors in the order of arrival.
///
/// An attempt starts when its predecessor has failed or is slow, so that all clients normally get
/// their response from the same server.
pub async fn first_ok<T, E>(
    attempts: Vec<impl Future<Output = Result<T, E>>>,
) -> Result<T, Vec<E>> {
    let (mut untried, mut pending) = (attempts.into_iter(), FuturesUnordered::new());
    let mut errors = Vec::new();
    loop {
        pending.extend(untried.next());
        match timeout(HEDGE_AFTER, pending.next()).await {
            Ok(Some(Ok(found))) => return Ok(found),
            Ok(Some(Err(error))) => errors.push(error),
            Ok(None) => return Err(errors),
            Err(_slow) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `None` is a server that never responds.
    async fn ask(servers: &[Option<Result<u8, u8>>]) -> Result<u8, Vec<u8>> {
        let attempts = servers.iter().map(|&response| async move {
            match response {
                Some(response) => response,
                None => std::future::pending().await,
            }
        });
        let result = timeout(Duration::from_secs(30), first_ok(attempts.collect()));
        result.await.unwrap()
    }

    #[tokio::test]
    async fn the_first_server_is_preferred_unless_it_fails_or_is_silent() {
        assert_eq!(ask(&[Some(Ok(1)), Some(Ok(2))]).await, Ok(1));
        assert_eq!(ask(&[Some(Err(1)), Some(Ok(2))]).await, Ok(2));
        assert_eq!(ask(&[None, Some(Err(2)), Some(Ok(3))]).await, Ok(3));
        assert_eq!(ask(&[Some(Err(1)), Some(Err(2))]).await, Err(vec![1, 2]));
        assert_eq!(ask(&[]).await, Err(vec![]));
    }
}
