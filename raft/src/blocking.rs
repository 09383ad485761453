//! Work that waits for the disk, kept off the thread that carries heartbeats.

use futures::FutureExt as _;
use tokio::task::JoinHandle;

/// Runs work on a thread for blocking work. A simulation has one thread, so there it is a task.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    let Some(world) = crate::sim::world() else {
        return tokio::task::spawn_blocking(work);
    };
    let task = async move {
        tokio::time::sleep(world.disk_latency()).await;
        work()
    };
    tokio::spawn(task.boxed())
}
