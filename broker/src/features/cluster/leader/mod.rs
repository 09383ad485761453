//! Services: what a member does only while it leads, beside answering requests.
//!
//! A service runs for one leadership. It begins when this member serves as the leader, its steps carry the term of that leadership, and
//! it is dropped wherever it waits when another member leads. So a service does not have to check which member leads. What it has
//! decided by the applied state still holds when its step is applied, as long as no other task of this member changes the same rows.

pub(crate) mod broker_name;
pub(crate) mod feature_level;
pub(crate) mod preferred;

use std::sync::Arc;

use futures::future::{BoxFuture, join_all};
use raftmq_raft::{Group, ProposeError, Step, Stored};
use tokio::sync::oneshot;

/// One term in which this member leads.
#[derive(Clone)]
pub(crate) struct Leadership {
    group: Group,
    term: u64,
}

impl Leadership {
    pub(crate) fn term(&self) -> u64 {
        self.term
    }

    /// Has a step applied in this term or not at all.
    ///
    /// Waits for the outcome however long it takes: a service that gave up waiting and decided anew could do the same twice.
    /// After an error nothing of the step is applied, now or later.
    pub(crate) async fn apply(&self, step: Step) -> Result<Stored, ProposeError> {
        let step = Step {
            term: Some(self.term),
            ..step
        };
        let (tell, outcome) = oneshot::channel();
        self.group
            .submit(step, Box::new(move |outcome| drop(tell.send(outcome))));
        // An unknown outcome, too, means that this leadership is over, and with it the term that the step was for.
        outcome.await.unwrap_or(Err(ProposeError::Closed))
    }
}

/// See the module's description.
pub(crate) trait LeaderService: Send + Sync + 'static {
    /// The service's work in one leadership.
    fn run(self: Arc<Self>, leadership: Leadership) -> BoxFuture<'static, ()>;
}

/// Runs the services in each leadership of this member.
pub(crate) async fn run(group: Group, services: Vec<Arc<dyn LeaderService>>) {
    let mut role = group.role();
    while let Ok(term) = role
        .wait_for(|role| role.serving)
        .await
        .map(|role| role.term)
    {
        let begin = |service: &Arc<dyn LeaderService>| {
            let group = group.clone();
            Arc::clone(service).run(Leadership { group, term })
        };
        let all = async {
            join_all(services.iter().map(begin)).await;
            // The services may all have finished. They begin again in the next leadership, not in this one.
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = all => {}
            _ = role.wait_for(|role| !role.serving || role.term != term) => {}
        }
    }
}
