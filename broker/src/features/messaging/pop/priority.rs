//! In which order a pop reads a priority topic.

use raftmq_pop::Retries;
use raftmq_pop::rows::RETRY_QUEUES;

use crate::config::PrioritySettings;

/// Coprime to 100, so that any 100 consecutive pops draw each percentile once, evenly mixed.
const STRIDE: u64 = 37;

/// When the `nth` pop of a consumer group takes its retries; `None` if it ignores priorities.
/// `factor` is the percentage of pops that follow them.
pub(super) fn retries(settings: PrioritySettings, factor: u64, nth: u64) -> Option<Retries> {
    let percentile = nth % 100 * STRIDE % 100;
    (percentile < factor).then_some(match percentile < settings.retries_first_percent {
        true => Retries::First,
        false => Retries::Last,
    })
}

/// Puts the most urgent queue first, and those of retry topics last.
pub(super) fn rank(settings: PrioritySettings, ids: &mut [i32]) {
    let sign = if settings.is_ascending { -1 } else { 1 };
    ids.sort_by_key(|id| (*id >= RETRY_QUEUES, sign * id));
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETTINGS: PrioritySettings = PrioritySettings {
        is_ascending: true,
        retries_first_percent: 10,
        retries_by_queue: false,
    };

    #[test]
    fn the_factor_is_the_share_of_pops_that_follow_priorities() {
        for factor in [0, 1, 30, 100] {
            let all = (7..107).filter_map(|nth| retries(SETTINGS, factor, nth));
            let (first, last): (Vec<_>, Vec<_>) = all.partition(|it| *it == Retries::First);
            let counts = [first.len(), last.len()].map(|it| it as u64);
            assert_eq!(counts, [factor.min(10), factor.saturating_sub(10)]);
        }
    }

    #[test]
    fn retry_topics_come_last_in_both_directions() {
        for (is_ascending, first, second) in [(true, 1, 0), (false, 0, 1)] {
            let settings = PrioritySettings {
                is_ascending,
                ..SETTINGS
            };
            let mut ids = [0, 1, RETRY_QUEUES];
            rank(settings, &mut ids);
            assert_eq!(ids, [first, second, RETRY_QUEUES]);
        }
    }
}
