//! Work that waits for the disk, kept off the thread that carries heartbeats.

use std::any::Any;
use std::io;

use futures::TryFutureExt as _;
use tokio::task::{JoinError, JoinHandle};

/// Starts work on a thread for blocking work, also if the result is never awaited.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> + Send + Unpin {
    start(Box::new(|| Box::new(work()))).map_ok(|result| match result.downcast() {
        Ok(result) => *result,
        Err(_) => unreachable!("the work has returned a T"),
    })
}

/// Runs a store operation with [`spawn_blocking`]. A panic in it becomes an error.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> raftmq_store::Result<T> + Send + 'static,
) -> io::Result<T> {
    let result = spawn_blocking(work).await.map_err(io::Error::other)?;
    result.map_err(io::Error::other)
}

/// The types are erased, because each type of task compiles its own copy of tokio's task code.
type Erased = Box<dyn Any + Send>;

/// A simulation has one thread, so there the work is a task.
fn start(work: Box<dyn FnOnce() -> Erased + Send>) -> JoinHandle<Erased> {
    let Some(world) = crate::sim::world() else {
        return tokio::task::spawn_blocking(work);
    };
    tokio::spawn(async move {
        tokio::time::sleep(world.disk_latency()).await;
        work()
    })
}
