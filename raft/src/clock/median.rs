//! Estimates the median of the voters' clocks when some voters do not respond. Pure.

use std::collections::BTreeSet;

use super::is_future;
use crate::read_index::is_quorum;

/// A member's clock. All times in this module refer to the same instant.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reading {
    pub(super) member: u64,
    pub(super) time_ms: i64,
}

/// What a member's clock shows now, if it showed `reported_ms` during the last `round_trip_ms`.
///
/// Any time in that range is possible. The one closest to `expected_ms` counts, or else each slow
/// response would move group time, and fire timers early.
pub(super) fn reading(reported_ms: i64, round_trip_ms: i64, expected_ms: Option<i64>) -> i64 {
    let latest = reported_ms.saturating_add(round_trip_ms);
    let middle = reported_ms.saturating_add(round_trip_ms / 2);
    expected_ms.unwrap_or(middle).clamp(reported_ms, latest)
}

/// The group time according to `readings`; `None` unless they come from a quorum.
///
/// Missing readings leave a range in which the median can be. Within it, time continues from
/// `previous_ms`. Without that, the earlier end counts, because a late delivery or deletion does
/// less harm than an early one, unless the log's last store time, `stored_ms`, disproves it.
pub(super) fn estimate(
    configs: &[BTreeSet<u64>],
    readings: &mut [Reading],
    previous_ms: Option<i64>,
    stored_ms: i64,
) -> Option<i64> {
    let latest = ceiling(configs, readings)?;
    let earliest = completes_quorum(configs, readings.iter().rev())?;
    Some(match previous_ms {
        Some(previous) => previous.max(earliest).min(latest),
        None if is_future(stored_ms, earliest) && !is_future(stored_ms, latest) => latest,
        None => earliest,
    })
}

/// The latest time that the median can be according to `readings`; `None` without a quorum.
pub(super) fn ceiling(configs: &[BTreeSet<u64>], readings: &mut [Reading]) -> Option<i64> {
    readings.sort_by_key(|reading| reading.time_ms);
    completes_quorum(configs, readings.iter())
}

/// The time to continue from once another member has reported its group time.
///
/// Only for a member that has never read all clocks, whose `previous_ms` is therefore a guess. So
/// may the report be, if it comes from a member with an empty log: the later evidence counts.
pub(super) fn adopt(previous_ms: Option<i64>, reported_ms: i64, stored_ms: i64) -> i64 {
    let reported_ms = reported_ms.max(stored_ms);
    let previous_ms = previous_ms.filter(|previous| !is_future(reported_ms, *previous));
    previous_ms.unwrap_or(reported_ms)
}

/// The time of the first reading that forms a quorum with those before it.
fn completes_quorum<'a>(
    configs: &[BTreeSet<u64>],
    mut readings: impl Iterator<Item = &'a Reading>,
) -> Option<i64> {
    let mut members = BTreeSet::new();
    readings.find_map(|reading| {
        members.insert(reading.member);
        is_quorum(configs, &members).then_some(reading.time_ms)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_000_000;
    const AHEAD: i64 = 9_000_000;
    const BEHIND: i64 = 0;

    fn of(configs: &[&[u64]], clocks: &[i64], previous: Option<i64>) -> Option<i64> {
        let set = |ids: &&[u64]| ids.iter().copied().collect();
        let configs: Vec<_> = configs.iter().map(set).collect();
        let reading = |(member, &time_ms)| Reading { member, time_ms };
        let mut readings: Vec<_> = (0..).zip(clocks).map(reading).collect();
        estimate(&configs, &mut readings, previous, NOW - 60_000)
    }

    #[test]
    fn a_minority_never_moves_group_time() {
        for wrong in [AHEAD, BEHIND] {
            for previous in [None, Some(NOW)] {
                for (configs, clocks) in [
                    (&[&[0, 1, 2][..]][..], &[wrong, NOW, NOW][..]),
                    (&[&[0, 1, 2]], &[wrong, NOW]),
                    (&[&[0, 1, 2, 3, 4]], &[wrong, wrong, NOW]),
                    (&[&[0, 1, 2], &[0, 1, 3]], &[wrong, NOW]),
                    // Learners do not count.
                    (&[&[0]], &[NOW, wrong, wrong]),
                ] {
                    let found = of(configs, clocks, previous);
                    assert_eq!(found, Some(NOW), "{configs:?} {clocks:?} {previous:?}");
                }
            }
        }
    }

    #[test]
    fn a_majority_moves_group_time_in_both_directions() {
        for to in [AHEAD, BEHIND] {
            assert_eq!(of(&[&[0, 1, 2]], &[NOW, to, to], Some(NOW)), Some(to));
            assert_eq!(of(&[&[0, 1, 2]], &[to, to], Some(NOW)), Some(to));
            assert_eq!(of(&[&[0]], &[to], Some(NOW)), Some(to));
        }
    }

    #[test]
    fn a_guess_that_follows_a_slow_clock_is_not_adopted_and_not_kept() {
        assert_eq!(adopt(None, BEHIND, NOW), NOW, "the log disproves it");
        assert_eq!(adopt(Some(BEHIND), NOW, 0), NOW, "the log is empty");
        assert_eq!(adopt(Some(NOW), BEHIND, 0), NOW);
        assert_eq!(adopt(Some(NOW), NOW + 20, 0), NOW, "jitter adds no drift");
    }

    #[test]
    fn a_slow_response_moves_no_clock() {
        for delayed_by in [0, 150, 300] {
            assert_eq!(reading(NOW - delayed_by, 300, Some(NOW)), NOW);
        }
        assert_eq!(reading(NOW + 50, 300, Some(NOW)), NOW + 50);
        assert_eq!(reading(NOW - 400, 300, Some(NOW)), NOW - 100);
        assert_eq!(reading(NOW, 300, None), NOW + 150);
    }

    #[test]
    fn there_is_no_estimate_without_a_quorum() {
        assert_eq!(of(&[&[0, 1, 2]], &[AHEAD], Some(NOW)), None);
    }
}
