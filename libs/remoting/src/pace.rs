//! Read and write deadlines. A peer may be slow as long as nobody needs the memory that it holds.

use std::io;
use std::time::Duration;

use tokio::time::{Instant, sleep};

/// Bytes per second that a peer must sustain while memory is scarce.
const RATE_MIN: u64 = 256 * 1024;

/// How often a late transfer checks whether memory has become scarce.
const RECHECK: Duration = Duration::from_millis(100);

/// Why a peer is disconnected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TooSlow {
    #[error("no progress for {0:?}")]
    Stalled(Duration),
    #[error("below {} KiB/s while the connection memory budget is exhausted", RATE_MIN / 1024)]
    Evicted,
}

/// Tracks one transfer. Waiting for the peer spends credit, and transferred bytes earn it back up
/// to `grace`, so a trickle does not extend the deadline.
pub(crate) struct Pace {
    grace: Duration,
    stall: Duration,
    credit: Duration,
}

impl Pace {
    pub(crate) fn new(grace: Duration, stall: Duration) -> Self {
        Self {
            grace,
            stall,
            credit: grace,
        }
    }

    /// Starts the next transfer with full credit.
    pub(crate) fn restart(&mut self) {
        self.credit = self.grace;
    }

    /// Runs one read or write. Fails with [`TooSlow`] after `stall`, or once the credit is spent
    /// and `is_scarce` holds.
    pub(crate) async fn transfer(
        &mut self,
        io: impl Future<Output = io::Result<usize>>,
        is_scarce: impl Fn() -> bool,
    ) -> io::Result<usize> {
        let mut blocked = None;
        let (credit, stall) = (self.credit, self.stall);
        let late = async {
            let since = *blocked.insert(Instant::now());
            sleep(credit.min(stall)).await;
            while since.elapsed() < stall {
                if is_scarce() {
                    return TooSlow::Evicted;
                }
                sleep(RECHECK).await;
            }
            TooSlow::Stalled(stall)
        };
        let bytes = tokio::select! {
            // The socket comes first, so that the peer is not blamed for a pause of this process.
            biased;
            bytes = io => bytes?,
            why = late => return Err(io::Error::new(io::ErrorKind::TimedOut, why)),
        };
        let waited = blocked.map_or(Duration::ZERO, |since| since.elapsed());
        let earned = Duration::from_micros(bytes as u64 * 1_000_000 / RATE_MIN);
        self.credit = (self.credit.saturating_sub(waited) + earned).min(self.grace);
        Ok(bytes)
    }
}
