//! The checks of `doctor` that had no result. What was not checked is never reported as healthy.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use raftmq_client::Error;
use raftmq_proto::code::response;

use crate::command::findings::{Finding, catalog};
use crate::command::one_line;

/// For each subject, the first reason why it was not checked.
#[derive(Default)]
pub(crate) struct Unchecked(Mutex<BTreeMap<&'static str, String>>);

impl Unchecked {
    /// Records a failure. A server that does not know a request has nothing to check.
    pub(crate) fn ok<T, E>(&self, subject: &'static str, result: Result<T, E>) -> Option<T>
    where
        E: Into<anyhow::Error>,
    {
        let error = match result {
            Ok(value) => return Some(value),
            Err(error) => error.into(),
        };
        let code = error.downcast_ref().and_then(Error::code);
        if code != Some(response::REQUEST_CODE_NOT_SUPPORTED) {
            let mut causes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            causes.entry(subject).or_insert_with(|| one_line(&error));
        }
        None
    }

    /// The result of a check, or an empty one and a record of its timeout.
    pub(super) async fn within<T: Default>(
        &self,
        subject: &'static str,
        limit: Duration,
        check: impl Future<Output = T>,
    ) -> T {
        let result = tokio::time::timeout(limit, check).await;
        let result = result.map_err(|_elapsed| anyhow::anyhow!("no result within {limit:?}"));
        self.ok(subject, result).unwrap_or_default()
    }

    /// One finding for all of them, because they usually have one cause.
    pub(super) fn finding(&self) -> Option<Finding> {
        let causes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let cause = causes.values().next()?;
        let subjects = Vec::from_iter(causes.keys().copied()).join(", ");
        Some(catalog::checks_incomplete(&subjects, cause))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_timeout_and_a_failure_are_a_finding() {
        assert_eq!(Unchecked::default().finding(), None);
        let unchecked = Unchecked::default();
        let silent = std::future::pending::<Vec<Finding>>();
        let found = unchecked.within("links", Duration::from_millis(1), silent);
        assert_eq!(found.await, []);
        unchecked.ok::<(), _>("regions", Err(anyhow::anyhow!("rejected")));
        assert_eq!(
            unchecked.finding().unwrap().what,
            "these checks have no result: links, regions; the first cause: no result within 1ms"
        );
    }
}
