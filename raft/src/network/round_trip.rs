//! The round-trip time to the nearest other member, from heartbeats.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The share by which each slower sample raises the estimate. It doubles in about 20 s.
const RISE: u64 = 1024;

/// A minimum, because a sample under load includes queueing. It rises slowly, so that it follows a
/// member that has moved away.
pub(crate) struct RoundTrip {
    nanos: AtomicU64,
}

impl Default for RoundTrip {
    fn default() -> Self {
        let nanos = AtomicU64::new(u64::MAX);
        RoundTrip { nanos }
    }
}

impl RoundTrip {
    pub(super) fn add(&self, sample: Duration) {
        let sample = u64::try_from(sample.as_nanos()).unwrap_or(u64::MAX);
        let known = self.nanos.load(Relaxed);
        let risen = known.saturating_add(known / RISE + 1);
        self.nanos.store(sample.min(risen), Relaxed);
    }

    /// Zero without a sample, as in a group of one member, whose commits wait for no other.
    pub(crate) fn get(&self) -> Duration {
        match self.nanos.load(Relaxed) {
            u64::MAX => Duration::ZERO,
            nanos => Duration::from_nanos(nanos),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_falls_at_once_and_rises_slowly() {
        let (round_trip, ms) = (RoundTrip::default(), Duration::from_millis);
        assert_eq!(round_trip.get(), Duration::ZERO);
        round_trip.add(ms(1));
        (0..100).for_each(|_| round_trip.add(ms(30)));
        assert!(round_trip.get() < ms(2));
        (0..4000).for_each(|_| round_trip.add(ms(30)));
        assert_eq!(round_trip.get(), ms(30));
    }
}
