//! Delivers delayed messages that were accepted while group time was ahead.
//!
//! After the clocks are corrected, such a message is due later than its whole delay from now.
//! Ordinary messages look the same while the clocks are wrongly behind, so neither is delivered at
//! once. Invariant: a misdated message is delivered only after its whole delay has passed on the
//! monotonic clock, which is never early, whichever wall clock was right.

use std::sync::Arc;
use std::time::{Duration, Instant};

use raftmq_proto::command::Write;
use raftmq_proto::message::properties::{PropertiesBuilder, TIMER_OUT_MS};
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::table;
use raftmq_raft::{ProposeError, is_future};

use super::due::{Due, due_of, row_prefix};
use super::{Delivery, STEP_MESSAGES_MAX, Timers, message};
use crate::base::runtime::spawn_blocking;
use crate::base::time::{millis, next_tick};
use crate::config::later::DelayConfig;
use crate::features::cluster::leader::Leadership;
use crate::queues;

const POLL: Duration = Duration::from_millis(500);
/// A scan reads every suspect record, so it pauses this many times as long as it worked.
const PAUSE_FACTOR: u32 = 4;

/// Progress of one scan over the suspect rows.
struct Scan {
    /// The next key; `None` at the end of the table.
    from: Option<Vec<u8>>,
    /// The shortest delay among the misdated messages that are still pending.
    shortest: Duration,
}

impl Timers {
    /// The highest time at which a message may have been accepted or delivered.
    pub(super) fn latest_ms(&self) -> i64 {
        let replicated = self.cx.state().timer_time_ms();
        replicated.max(self.cx.group.clock().latest_ms())
    }

    /// The earliest due time that may come from a wrong clock: any, if group time is known to have
    /// stepped back, else those beyond the longest allowed delay.
    pub(super) fn suspect_from_ms(&self) -> i64 {
        let now_ms = self.cx.now_ms();
        if is_future(self.latest_ms(), now_ms) {
            return now_ms;
        }
        let levels = self.cx.config.delays.levels.iter().copied();
        let longest = levels.fold(self.cx.config.delays.timer_max, Duration::max);
        now_ms.saturating_add(millis(longest))
    }

    /// Scans at the start of a leadership, after each step back, and when a delay has passed.
    pub(super) async fn deliver_misdated(self: &Arc<Self>, leadership: &Leadership) {
        let elected = Instant::now();
        let (mut since, mut next_after) = (elected, Duration::ZERO);
        loop {
            next_tick(POLL).await;
            let steady_since = self.cx.group.clock().steady_since();
            if steady_since > since {
                (since, next_after) = (steady_since, Duration::ZERO);
            }
            if since.elapsed() >= next_after {
                match self.scan(leadership, elected).await {
                    Ok(shortest) => next_after = shortest,
                    Err(error) => {
                        tracing::debug!(
                            %error,
                            "cannot deliver messages that a wrong clock had postponed; retrying"
                        )
                    }
                }
            }
        }
    }

    /// Delivers the misdated messages whose delay has passed; returns the shortest other delay.
    async fn scan(
        self: &Arc<Self>,
        leadership: &Leadership,
        elected: Instant,
    ) -> Result<Duration, ProposeError> {
        let mut from = Some(row_prefix(self.suspect_from_ms()).to_vec());
        let mut shortest = Duration::MAX;
        while let Some(key) = from {
            let exclusive = self.delivering.write().await;
            let (began, timers) = (Instant::now(), self.clone());
            let (delivery, scan) = spawn_blocking(move || timers.read_misdated(&key, elected))
                .await
                .map_err(|_cancelled| ProposeError::Closed)?
                .map_err(|error| ProposeError::Poisoned(error.to_string()))?;
            let worked = began.elapsed();
            if !delivery.writes.is_empty() {
                let count = delivery.messages.len();
                self.apply(delivery, leadership).await?;
                tracing::info!(count, "delivered messages that a wrong clock had postponed");
            }
            drop(exclusive);
            (from, shortest) = (scan.from, shortest.min(scan.shortest));
            tokio::time::sleep(worked * PAUSE_FACTOR).await;
        }
        Ok(shortest)
    }

    /// Reads as many rows as fit into one step.
    fn read_misdated(
        &self,
        from: &[u8],
        elected: Instant,
    ) -> raftmq_store::Result<(Delivery, Scan)> {
        let (state, clock) = (self.cx.state(), self.cx.group.clock());
        // In this order: a message accepted after `now_ms`, or a step back after `waited`, could
        // make a message look misdated that has not waited.
        let rows = state.rows(table::TIMERS, from, STEP_MESSAGES_MAX)?;
        let now_ms = clock.now_ms();
        let waited = clock.steady_since().max(elected).elapsed();
        let config = self.cx.config.delays.without_limits();
        let mut delivery = Delivery::default();
        let mut scan = Scan {
            from: None,
            shortest: Duration::MAX,
        };
        for (key, _) in rows {
            scan.from = Some([&*key, &[0]].concat());
            let bytes = match queues::record_at(state, table::record_of(&key).unwrap_or_default()) {
                Ok(bytes) => bytes,
                // Look again after the repair.
                Err(_) => {
                    scan.shortest = scan.shortest.min(waited * 2);
                    continue;
                }
            };
            let delay = RecordRef::parse(&bytes).ok().and_then(|record| {
                misdated_delay(record.properties(), due_of(&key)?, &config, now_ms)
            });
            match delay {
                Some(delay) if delay <= waited => {
                    let message = message(state, &key, now_ms, self.cx.addresses.leader())?;
                    delivery.messages.extend(message);
                    delivery.writes.push(Write::delete(table::TIMERS, key));
                    delivery.bytes += bytes.len();
                }
                Some(delay) => scan.shortest = scan.shortest.min(delay),
                None => {}
            }
            if delivery.is_full() {
                break;
            }
        }
        Ok((delivery, scan))
    }
}

/// The delay of a message that is due later than it would be if it were sent now.
fn misdated_delay(
    properties: &str,
    due_ms: i64,
    config: &DelayConfig,
    now_ms: i64,
) -> Option<Duration> {
    // On a new send, this property would mean that the timer has fired.
    let mut sent = PropertiesBuilder::from_encoded(properties);
    sent.remove(TIMER_OUT_MS);
    let resent = Due::of(sent.as_str(), config, now_ms).ok()??;
    is_future(due_ms, resent.at_ms).then(|| Duration::from_millis(resent.at_ms.abs_diff(now_ms)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_relative_delays_can_be_misdated() {
        let config = DelayConfig {
            levels: vec![Duration::from_secs(10)],
            timers: true,
            timer_max: Duration::MAX,
            recall: false,
        };
        for (name, value, due_ms, seconds) in [
            ("DELAY", 1, 110_000, None),
            ("DELAY", 1, 112_000, None),
            ("DELAY", 1, 900_000, Some(10)),
            ("TIMER_DELAY_SEC", 7, 900_000, Some(7)),
            ("TIMER_DELAY_SEC", 800, 900_000, None),
            ("TIMER_DELIVER_MS", 900_000, 900_000, None),
        ] {
            let properties = format!("{name}\u{1}{value}\u{2}TIMER_OUT_MS\u{1}{due_ms}\u{2}");
            let delay = misdated_delay(&properties, due_ms, &config, 100_000);
            assert_eq!(delay, seconds.map(Duration::from_secs), "{name} {due_ms}");
        }
    }
}
