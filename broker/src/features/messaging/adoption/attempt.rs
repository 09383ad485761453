//! Runs an operator's changes one at a time, apart from the requests that ask for them.
//!
//! A change takes as long as the source needs, which may exceed any request's timeout. If each
//! repeated request began another attempt, cuts would hold the clients without a pause.

use std::time::Duration;

use raftmq_link::adoption::{Change, Issue};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::base::request::Refusal;

/// For how long a request waits. That is below the timeouts of `mqadmin` and of a follower.
const HELD_MAX: Duration = Duration::from_secs(2);

/// What the requested stage waits for.
type Awaited = Result<Vec<Issue>, Refusal>;

#[derive(Clone, Default)]
enum Attempt {
    #[default]
    None,
    Running(Change),
    /// No request has fetched the outcome yet.
    Ended(Change, Awaited),
}

#[derive(Default)]
pub(super) struct Attempts(watch::Sender<Attempt>);

impl Attempts {
    /// Begins a change, or waits for the one that is running. `None` if the request is to be
    /// repeated.
    pub(super) async fn request(&self, change: Change) -> Result<Option<Vec<Issue>>, Refusal> {
        self.0.send_modify(|attempt| match attempt {
            Attempt::Running(_) => {}
            Attempt::Ended(ended, _) if *ended == change => {}
            _ => *attempt = Attempt::Running(change.clone()),
        });
        let (mut attempt, mut outcome) = (self.0.subscribe(), None);
        drop(
            timeout(
                HELD_MAX,
                attempt.wait_for(|it| !matches!(it, Attempt::Running(_))),
            )
            .await,
        );
        self.0.send_modify(|attempt| match std::mem::take(attempt) {
            Attempt::Ended(ended, awaited) if ended == change => outcome = Some(awaited),
            other => *attempt = other,
        });
        outcome.transpose()
    }

    /// Performs the requested changes until it is dropped.
    pub(super) async fn run<F: Future<Output = Awaited>>(&self, perform: impl Fn(Change) -> F) {
        let mut attempts = self.0.subscribe();
        attempts.mark_changed();
        while attempts.changed().await.is_ok() {
            let attempt = attempts.borrow().clone();
            if let Attempt::Running(change) = attempt {
                let awaited = perform(change.clone()).await;
                self.0.send_replace(Attempt::Ended(change, awaited));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::future::join_all;
    use tokio::sync::Semaphore;

    use super::*;

    #[tokio::test]
    async fn repeated_requests_share_one_slow_attempt() {
        let (attempts, count, source) = (Attempts::default(), Cell::new(0), Semaphore::new(0));
        let issues = |nth: u32| vec![Issue::new("", nth.to_string())];
        let running = attempts.run(|_| async {
            count.set(count.get() + 1);
            source.acquire().await.unwrap().forget();
            Ok(issues(count.get()))
        });
        let requests = async {
            let request = |recopy| {
                attempts.request(Change {
                    recopy,
                    ..Change::default()
                })
            };
            assert_eq!(
                join_all([false, true, false].map(request)).await,
                [const { Ok(None) }; 3]
            );
            source.add_permits(9);
            for nth in 1..3 {
                tokio::task::yield_now().await;
                assert_eq!(
                    attempts.request(Change::default()).await,
                    Ok(Some(issues(nth)))
                );
                assert_eq!(count.get(), nth);
            }
        };
        tokio::select! {
            () = running => unreachable!(),
            () = requests => {}
        }
    }
}
