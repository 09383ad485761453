//! Finds a time in a log whose clock may have been stepped. Pure.
//!
//! Positions give the order, and times only label them. A log whose time has gone back passes some
//! times more than once. The correction of a wrong clock undoes a leap of the same size, so a time
//! within that leap was not really passed there.

/// Times may go back by this much with correct clocks, as leaders differ.
pub(super) const JITTER_MS: i64 = 2000;

/// A position at which an entry ends, and the last time up to there.
pub(super) type Point = (u64, i64);

/// Where a restore to a time ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stop {
    /// The log passes the time only at this position.
    At(u64),
    /// It passes the time at this position, and leaps over it elsewhere.
    BesideLeap(u64),
    /// The time does not tell between these positions.
    Ambiguous(Vec<u64>),
}

/// A place where the log's time rises above the wanted one.
struct Crossing {
    position: u64,
    /// By how much the time rises.
    rise_ms: i64,
    is_leap: bool,
}

/// Finds `time_ms` among points with ascending positions. Position 0 stands for their beginning.
pub(super) fn find(points: &[Point], time_ms: i64) -> Stop {
    let mut crossings: Vec<Crossing> = Vec::new();
    // By how much the time has fallen since the last crossing.
    let mut fall_ms = None;
    let mut before = (0, i64::MIN);
    // The end of the log is a crossing without a rise.
    for point in points.iter().copied().map(Some).chain([None]) {
        let (was_early, is_early) = (before.1 <= time_ms, point.is_some_and(|it| it.1 <= time_ms));
        let rise_ms = point.map_or(0, |it| it.1.saturating_sub(before.1));
        let is_undone = |rise_ms: i64, fall_ms: i64| rise_ms.saturating_add(JITTER_MS) >= fall_ms;
        if was_early && !is_early && fall_ms.is_none_or(|it| it > JITTER_MS) {
            if let (Some(last), Some(fall_ms)) = (crossings.last_mut(), fall_ms) {
                last.is_leap |= is_undone(last.rise_ms, fall_ms);
            }
            crossings.push(Crossing {
                position: before.0,
                rise_ms,
                is_leap: fall_ms.is_some_and(|it| is_undone(rise_ms, it)),
            });
        } else if is_early && !was_early {
            fall_ms = Some(rise_ms.saturating_neg());
        }
        before = point.unwrap_or(before);
    }
    let real: Vec<_> = crossings.iter().filter(|it| !it.is_leap).collect();
    match real[..] {
        [only] if crossings.len() == 1 => Stop::At(only.position),
        [only] => Stop::BesideLeap(only.position),
        _ => Stop::Ambiguous(crossings.iter().map(|it| it.position).collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Entry `n`, counted from 1, ends at position `n`.
    fn stop(seconds: &[i64], at: i64) -> Stop {
        let points: Vec<_> = (1..).zip(seconds.iter().map(|it| it * 1000)).collect();
        find(&points, at * 1000)
    }

    #[test]
    fn a_steady_clock_passes_a_time_once() {
        let stops = [5, 10, 25, 99].map(|at| stop(&[10, 20, 20, 30], at));
        assert_eq!(stops, [0, 1, 3, 4].map(Stop::At));
        assert_eq!(stop(&[10, 21, 20, 30], 20), Stop::At(1));
    }

    #[test]
    fn a_corrected_clock_does_not_move_a_restore() {
        let ahead = [10, 20, 3625, 3630, 35, 40, 50];
        let stops = [15, 45, 50].map(|at| stop(&ahead, at));
        assert_eq!(
            stops,
            [Stop::At(1), Stop::BesideLeap(6), Stop::BesideLeap(7)]
        );
        let behind = [4010, 4020, 425, 430, 4035];
        assert_eq!(stop(&behind, 4015), Stop::BesideLeap(1));
    }

    #[test]
    fn a_time_that_was_passed_twice_is_ambiguous() {
        let twice = [100, 200, 300, 400, 150, 250, 350];
        assert_eq!(stop(&twice, 260), Stop::Ambiguous(vec![2, 6]));
    }
}
