//! One term in which this member serves as the leader, for the work that only a leader does.
//!
//! Such work begins when the member serves, its steps carry the term, and it is dropped wherever it
//! waits when the term is over. So it does not have to check which member leads. What it has
//! decided from the applied state still holds when its step is applied, as long as no other task of
//! this member changes the same rows.

use std::time::Duration;

use raftmq_proto::command::Write;
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::{Group, ProposeError, Role, Step, Stored, until_role};

/// Pause before a step is submitted again to a full proposer.
const BUSY_PAUSE: Duration = Duration::from_millis(10);

/// See the module's description.
#[derive(Clone)]
pub struct Leadership {
    group: Group,
    term: u64,
}

/// What the owner of some rows has decided in memory, and must not tell its clients yet.
pub struct Decision {
    /// The rows that have changed, in the order in which they are to be applied.
    pub writes: Vec<Write>,
    /// Bytes of keys and values after which another step begins. The leader may die between two
    /// steps, so this is `usize::MAX` for writes that must be applied together.
    pub step_bytes_max: usize,
    /// Whether a response depends on the rows even if they have not changed, as the judgement of a
    /// receipt does.
    pub needs_confirmation: bool,
}

/// Why a [`Decision`] must not be told.
#[derive(Debug)]
pub enum Unsettled {
    /// No quorum has confirmed this leader. The owner's memory still equals the rows.
    Unconfirmed,
    /// A step was not applied. The owner's memory is ahead of the rows, so it must reload them.
    Failed(ProposeError),
}

impl Leadership {
    /// Waits until this member serves as the leader. `None` once the member has stopped.
    pub async fn next(group: &Group) -> Option<Leadership> {
        let mut role = group.role();
        let term = role.wait_for(|role| role.serving).await.ok()?.term;
        let group = group.clone();
        Some(Leadership { group, term })
    }

    /// Runs `work`, and returns when this leadership is over. Work that has finished earlier is
    /// therefore not repeated before the next leadership.
    pub async fn during(&self, work: impl Future) {
        let is_over = |role: &Role| !role.serving || role.term != self.term;
        let work = async {
            work.await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            () = until_role(self.group.role(), is_over) => {}
            () = work => {}
        }
    }

    /// The term that it leads.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// Has a step applied in this term or not at all.
    ///
    /// Waits for the outcome however long it takes: a caller that gave up waiting and decided anew
    /// could do the same twice.
    ///
    /// # Errors
    /// Unless the error also means that this leadership is over, nothing of the step is applied.
    pub async fn apply(&self, step: Step) -> Result<Stored, ProposeError> {
        self.submit(step).await.unwrap_or(Err(ProposeError::Closed))
    }

    fn submit(&self, step: Step) -> oneshot::Receiver<Result<Stored, ProposeError>> {
        let step = Step {
            term: Some(self.term),
            ..step
        };
        let (tell, outcome) = oneshot::channel();
        let done = Box::new(move |outcome| drop(tell.send(outcome)));
        self.group.submit(step, done);
        outcome
    }

    /// Succeeds once the clients may be told of a decision.
    ///
    /// Invariant: that is after its rows are applied or, if it has none, after a quorum has
    /// confirmed this leader. So a deposed leader delivers nothing, and judges no receipt.
    ///
    /// # Errors
    /// See [`Unsettled`]. A full proposer only delays the rows, because acknowledgements relieve an
    /// overloaded group.
    pub async fn settle(&self, decision: Decision) -> Result<(), Unsettled> {
        if decision.writes.is_empty() && decision.needs_confirmation {
            let confirmed = self.group.confirm_leadership().await;
            return confirmed.map_err(|_deposed| Unsettled::Unconfirmed);
        }
        let mut left = decision.writes.as_slice();
        while !left.is_empty() {
            let (writes, rest) = left.split_at(fitting(left, decision.step_bytes_max));
            let outcome = self.submit(Step {
                writes: writes.to_vec(),
                ..Step::default()
            });
            if crate::sim::skips(crate::sim::Safeguard::RowsBeforeResponses) {
                left = rest;
                continue;
            }
            match outcome.await.unwrap_or(Err(ProposeError::Closed)) {
                Ok(_) => left = rest,
                Err(ProposeError::Busy { .. }) => sleep(BUSY_PAUSE).await,
                Err(error) => return Err(Unsettled::Failed(error)),
            }
        }
        Ok(())
    }
}

/// How many of these writes go into one step. A write beyond the limit gets a step of its own.
fn fitting(writes: &[Write], bytes_max: usize) -> usize {
    let mut bytes = 0;
    let within = writes.iter().take_while(|write| {
        bytes += write.key.len() + write.value.as_ref().map_or(0, Vec::len);
        bytes <= bytes_max
    });
    within.count().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_takes_the_writes_that_fit_and_at_least_one() {
        let writes = [Write::put(1, "ab", "cd"), Write::delete(1, "ef")];
        let counts = [0, 4, 5, 6, usize::MAX].map(|bytes| fitting(&writes, bytes));
        assert_eq!(counts, [1, 1, 1, 2, 2]);
    }
}
