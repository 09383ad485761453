//! The runtime for client work, which members of several groups in one process share.
//!
//! Tasks are boxed, because each type of task compiles its own copy of tokio's task code.

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::task::{JoinError, JoinHandle, JoinSet};
use tracing::{Instrument as _, Span};

/// Starts tasks of one member: what they log names its group.
#[derive(Debug, Clone)]
pub(crate) struct Runtime {
    handle: Handle,
    span: Span,
}

impl Runtime {
    /// The runtime and the span that this is called in.
    pub(crate) fn current() -> Runtime {
        Runtime {
            handle: Handle::current(),
            span: Span::current(),
        }
    }

    pub(crate) fn spawn<F>(&self, task: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        self.handle
            .spawn(task.boxed().instrument(self.span.clone()))
    }

    /// Starts a task that ends when `tasks` is dropped, and removes the finished ones from there.
    pub(crate) fn spawn_in(&self, tasks: &mut JoinSet<()>, task: BoxFuture<'static, ()>) {
        while tasks.try_join_next().is_some() {}
        tasks.spawn_on(task.instrument(self.span.clone()), &self.handle);
    }
}

/// Starts a task of the member in whose span this is called.
pub(crate) fn spawn<F>(task: F) -> JoinHandle<F::Output>
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    tokio::spawn(task.boxed().in_current_span())
}

/// Runs work that waits for the disk on a thread for blocking work.
pub(crate) fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> + Send + Unpin {
    let span = Span::current();
    raftmq_raft::spawn_blocking(move || span.in_scope(work))
}
