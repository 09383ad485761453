//! The ticks of periodic tasks.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::Instant;

/// Sleeps until the next multiple of `period` since the process started. Periodic tasks of all
/// members thus share their wake-ups, which are most of what an idle broker costs.
pub async fn next_tick(period: Duration) {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    let ticks = START.elapsed().as_nanos() / period.as_nanos() + 1;
    let since_start = Duration::from_nanos((ticks * period.as_nanos()) as u64);
    tokio::time::sleep_until(*START + since_start).await;
}
