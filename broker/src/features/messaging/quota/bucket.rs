//! The token buckets of one direction of a quota. Pure.

use std::time::{Duration, Instant};

/// How much an idle bucket saves up.
const BURST: Duration = Duration::from_secs(1);
/// Keeps the arithmetic on instants from overflowing.
const COST_MAX: Duration = Duration::from_secs(365 * 86_400);

/// Messages and bytes.
pub(super) type Amount = [u64; 2];

/// A bucket for messages, and one for bytes. A request passes once the earlier ones are paid for,
/// and may leave a debt. So a message above the rate passes too, and requests keep their order.
pub(super) struct Buckets {
    rates: [Option<u64>; 2],
    /// When each is out of debt. A time in the past is credit.
    paid_at: [Instant; 2],
}

fn cost(amount: u64, rate: u64) -> Duration {
    Duration::try_from_secs_f64(amount as f64 / rate as f64).map_or(COST_MAX, |it| it.min(COST_MAX))
}

impl Buckets {
    pub(super) fn new(rates: [Option<u64>; 2], now: Instant) -> Buckets {
        Buckets {
            rates,
            paid_at: [now; 2],
        }
    }

    pub(super) fn is_limited(&self) -> bool {
        self.rates != [None; 2]
    }

    /// How long the next request waits; [`Duration::MAX`] at a rate of 0.
    pub(super) fn wait(&self, now: Instant) -> Duration {
        match self.rates.contains(&Some(0)) {
            true => Duration::MAX,
            false => self.paid_at[0]
                .max(self.paid_at[1])
                .saturating_duration_since(now),
        }
    }

    /// How many messages of this size take a tenth of a second, but at least one. Larger turns
    /// would let one queue keep the others waiting.
    pub(super) fn turn(&self, size: u64) -> u64 {
        let [messages, bytes] = self.rates.map(|rate| rate.unwrap_or(u64::MAX));
        (messages.min(bytes / size.max(1)) / 10).max(1)
    }

    /// Charges `used`, of which `reserved` was charged before.
    pub(super) fn charge(&mut self, used: Amount, reserved: Amount, now: Instant) {
        let full = now.checked_sub(BURST).unwrap_or(now);
        for (nth, paid_at) in self.paid_at.iter_mut().enumerate() {
            if let Some(rate) = self.rates[nth] {
                let refunded =
                    paid_at.checked_sub(cost(reserved[nth].saturating_sub(used[nth]), rate));
                let more = cost(used[nth].saturating_sub(reserved[nth]), rate);
                *paid_at = refunded.unwrap_or(full).max(full) + more;
            }
        }
    }
}
