//! What clock faults excuse. Group time is the median of the voters' clocks, so one wrong clock
//! excuses nothing while the other members are reachable.

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::later::judge::Span;
use super::run::RECOVERED_WITHIN;
use super::schedule::{Fault, Round};
use crate::calls;
use crate::clock::{Nanos, wall_ms};
use crate::cluster::GROUP;
use crate::subject::Subject;
use crate::wait::wait_ok;
use crate::wire::Connection;

/// A day in milliseconds.
pub const DAY_MS: i64 = 24 * 3600 * 1000;
/// The largest clock jump in milliseconds.
pub const YEAR_MS: i64 = 365 * DAY_MS;

/// A member uses its own clock if that is at most so many milliseconds from the median.
const SKEW_MS: i64 = 500;
/// How far a store time may be from the expected time, in milliseconds.
const TOLERANCE_MS: i64 = 1_000;
/// How long followers may take to correct their group time after the leader has.
const SETTLE_NS: u64 = 2_000_000_000;

/// What the faults of a round may do to group time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupTime {
    /// Nothing.
    Correct,
    /// It may fall behind.
    Behind,
    /// It may fall behind, or run ahead by up to so many milliseconds.
    Ahead(i64),
}

impl GroupTime {
    /// The worst case for a round of a group of three.
    pub fn during(round: &Round) -> GroupTime {
        let mut offsets = Vec::new();
        for planned in &round.faults {
            match planned.fault {
                Fault::Clock { ahead_ms, .. } => offsets.push(ahead_ms),
                Fault::MajorityClock { ahead_ms, .. } => offsets.extend([ahead_ms; 2]),
                _ => {}
            }
        }
        offsets.sort_unstable();
        match offsets[..] {
            [.., second, _] if second > 0 => GroupTime::Ahead(second),
            [_, second, ..] if second < 0 => GroupTime::Behind,
            // Another fault may leave two members that disagree, and the earlier clock then counts.
            [earliest, ..] if earliest < 0 && round.faults.len() > 1 => GroupTime::Behind,
            [.., latest] if (1..=SKEW_MS).contains(&latest) => GroupTime::Ahead(latest),
            [earliest, ..] if (-SKEW_MS..0).contains(&earliest) => GroupTime::Behind,
            _ => GroupTime::Correct,
        }
    }
}

/// The periods in which group time was allowed to be wrong.
#[derive(Debug, Clone, Default)]
pub struct ClockHistory {
    /// Messages may be delivered early in these periods.
    pub wrong: Vec<Span>,
}

impl ClockHistory {
    /// Records a period from `begin` until now.
    pub fn record(&mut self, begin: Nanos, time: GroupTime) {
        let span = (begin, Nanos(Nanos::now().0 + SETTLE_NS));
        if time != GroupTime::Correct {
            self.wrong.push(span);
        }
    }
}

/// Sets all members' clocks `ahead_ms` ahead of this machine's, and waits until group time follows.
pub fn set_all(subject: &dyn Subject, ahead_ms: i64) -> Result<()> {
    for member in 0..subject.members() {
        subject.library()?.set_clock(member, ahead_ms)?;
    }
    wait_store_time(subject, ahead_ms)
}

/// Waits until new messages get a store time that is `ahead_ms` ahead of this machine's clock.
pub fn wait_store_time(subject: &dyn Subject, ahead_ms: i64) -> Result<()> {
    let step = Duration::from_millis(50);
    wait_ok("correct store times", RECOVERED_WITHIN, step, || {
        let sent = subject.probe(0)?;
        let expected = wall_ms() + ahead_ms;
        let mut connection = Connection::open(&subject.addresses()[0])?;
        let pulled = calls::pull(&mut connection, "ChaosClocks", GROUP, 0, sent.offset, step)?;
        let records = pulled.records()?;
        let error = records.first().context("no message")?.store_timestamp - expected;
        ensure!(
            error.abs() <= TOLERANCE_MS,
            "a store time is off by {error} ms"
        );
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::super::schedule::{Planned, Who};
    use super::*;

    #[test]
    fn only_a_majority_moves_group_time_ahead() {
        let one = |ahead_ms| Fault::Clock {
            who: Who::Leader,
            ahead_ms,
        };
        let majority = |ahead_ms| Fault::MajorityClock {
            except: None,
            ahead_ms,
        };
        for (faults, expected) in [
            (vec![one(300)], GroupTime::Ahead(300)),
            (vec![one(9_000)], GroupTime::Correct),
            (vec![one(-9_000)], GroupTime::Correct),
            (vec![one(9_000), Fault::KillAll], GroupTime::Correct),
            (vec![one(-9_000), Fault::KillAll], GroupTime::Behind),
            (vec![one(9_000), one(5_000)], GroupTime::Ahead(5_000)),
            (vec![majority(-9_000)], GroupTime::Behind),
            (vec![majority(5_000), one(9_000)], GroupTime::Ahead(5_000)),
        ] {
            let zero = Duration::ZERO;
            let plan = |fault| Planned {
                after: zero,
                lasting: zero,
                fault,
            };
            let faults = faults.into_iter().map(plan).collect();
            let round = Round {
                quiet: zero,
                faults,
            };
            assert_eq!(GroupTime::during(&round), expected, "{round:?}");
        }
    }
}
