//! How busy a member's event loop is. It is one thread, so it bounds the group's throughput.

use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

const SAMPLE_EVERY: Duration = Duration::from_secs(5);
/// The time constant of the average, so that a short burst does not count as a full loop.
const MEMORY: Duration = Duration::from_secs(60);

/// Samples the current runtime. The value is the share of time in which it had work, from 0 to 1.
pub(crate) fn spawn() -> watch::Receiver<f64> {
    let (share, shares) = watch::channel(0.0);
    let metrics = Handle::current().metrics();
    let sample = move || (Instant::now(), metrics.worker_total_busy_duration(0));
    crate::runtime::spawn(async move {
        loop {
            let (begun, before) = sample();
            sleep(SAMPLE_EVERY).await;
            let (now, busy) = sample();
            share.send_modify(|it| *it = average(*it, busy.saturating_sub(before), now - begun));
        }
    });
    shares
}

/// A sample that took longer, as in a frozen process, has no more weight.
fn average(before: f64, busy: Duration, elapsed: Duration) -> f64 {
    let share = busy.div_duration_f64(elapsed).min(1.0);
    before + (share - before) * SAMPLE_EVERY.div_duration_f64(MEMORY)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_load_fills_the_average() {
        assert!(average(0.0, MEMORY * 10, MEMORY * 10) < 0.1);
        let share = (0..60).fold(0.0, |it, _| average(it, SAMPLE_EVERY * 4 / 5, SAMPLE_EVERY));
        assert!((0.79..0.8).contains(&share), "{share}");
    }
}
