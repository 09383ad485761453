//! Compares what `/availz` reported with what happened to sends. Pure.
//!
//! A violation needs evidence for its whole duration. A sample that shows something else ends a
//! period, and so does a gap between samples, in which the machine may have stalled.

use std::time::Duration;

use crate::clock::Nanos;

/// How long a member may report available while only its sends fail.
pub const FALSELY_AVAILABLE_MAX: Duration = Duration::from_secs(2);
/// How long a member may report unavailable while its sends succeed.
pub const FALSELY_UNAVAILABLE_MAX: Duration = Duration::from_secs(10);
/// The longest time between two samples of one period.
const GAP_MAX: Duration = Duration::from_millis(750);
/// A send that took longer may have waited for the end of an outage. It does not show that sends
/// got through when it began.
const PROMPT: Duration = Duration::from_secs(1);

/// The reason that a standby gives.
const STANDBY: &str = "this member is a standby";

/// The time that a send took, or why it failed.
pub type Outcome = Result<Duration, String>;

/// What one member did in a sample.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observation {
    /// `Ok` if `/availz` responded with 200; otherwise its response, or why there was none.
    pub check: Result<(), String>,
    /// A send that fits in one packet, and one that does not.
    pub sends: [Outcome; 2],
}

/// Requests to all members that began at about the same time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sample {
    /// When the first request began.
    pub from: Nanos,
    /// When the last request began.
    pub to: Nanos,
    /// By member.
    pub members: Vec<Observation>,
}

/// How a health check was wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Error {
    /// The member reported available while its sends failed and those of another member succeeded.
    FalselyAvailable,
    /// The member did not report available while its sends succeeded.
    FalselyUnavailable,
}

/// Consecutive samples in which a member's health check was wrong in the same way.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Period {
    /// The member.
    pub member: usize,
    /// How it was wrong.
    pub error: Error,
    /// When it began, at the latest.
    pub from: Nanos,
    /// How long it lasted, at least.
    pub lasted: Duration,
    /// The last failure of a send or of the check.
    pub detail: String,
}

impl Period {
    /// Whether it lasted longer than is allowed.
    pub fn is_violation(&self) -> bool {
        let allowed = match self.error {
            Error::FalselyAvailable => FALSELY_AVAILABLE_MAX,
            Error::FalselyUnavailable => FALSELY_UNAVAILABLE_MAX,
        };
        self.lasted > allowed
    }
}

/// All periods in which a health check was wrong, however short. `samples` are in order of time.
pub fn periods(samples: &[Sample]) -> Vec<Period> {
    let mut periods: Vec<Period> = Vec::new();
    for member in 0..samples.first().map_or(0, |sample| sample.members.len()) {
        let mut previous: Option<(Nanos, Error)> = None;
        for sample in samples {
            let Some((error, detail)) = error_in(sample, member) else {
                previous = None;
                continue;
            };
            let continues = previous
                .is_some_and(|(from, same)| same == error && sample.to.since(from) <= GAP_MAX);
            match periods.last_mut().filter(|_| continues) {
                Some(period) => {
                    period.lasted = sample.from.since(period.from);
                    period.detail.clone_from(detail);
                }
                None => periods.push(Period {
                    member,
                    error,
                    from: first_success(sample),
                    lasted: Duration::ZERO,
                    detail: detail.clone(),
                }),
            }
            previous = Some((sample.from, error));
        }
    }
    periods
}

/// When sends got through, at the latest. Before that, the whole group may have been down.
fn first_success(sample: &Sample) -> Nanos {
    let sends = sample.members.iter().flat_map(|member| &member.sends);
    let took = sends.flatten().min().copied().unwrap_or_default();
    Nanos(sample.to.0 + took.as_nanos() as u64)
}

fn error_in(sample: &Sample, member: usize) -> Option<(Error, &String)> {
    let is_prompt = |send: &Outcome| send.as_ref().is_ok_and(|took| *took <= PROMPT);
    let own = &sample.members[member];
    if let Err(response) = &own.check {
        // A standby forwards sends, and keeps load balancers away on purpose.
        let succeeds = own.sends.iter().all(is_prompt) && !response.contains(STANDBY);
        return succeeds.then_some((Error::FalselyUnavailable, response));
    }
    let failure = own.sends.iter().find_map(|send| send.as_ref().err())?;
    let serves = |other: &Observation| other.sends.iter().all(is_prompt);
    let another_serves = sample.members.iter().any(serves);
    another_serves.then_some((Error::FalselyAvailable, failure))
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    /// `sends` has a letter for each size: prompt, late or failed.
    fn member(is_available: bool, sends: &str) -> Observation {
        let outcome = |size: usize| match sends.as_bytes()[size] {
            b'p' => Ok(Duration::from_millis(5)),
            b'l' => Ok(Duration::from_millis(2_500)),
            _ => Err("timeout".to_owned()),
        };
        Observation {
            check: is_available.then_some(()).ok_or_else(|| "503".to_owned()),
            sends: [outcome(0), outcome(1)],
        }
    }

    /// A sample every 250 ms, of member 0 and another one that reports available.
    fn during(ms: Range<u64>, is_available: bool, sends: &str, others: &str) -> Vec<Sample> {
        let sample = |at: u64| Sample {
            from: Nanos(at * 1_000_000),
            to: Nanos((at + 1) * 1_000_000),
            members: vec![member(is_available, sends), member(true, others)],
        };
        ms.step_by(250).map(sample).collect()
    }

    fn violations(parts: &[Vec<Sample>]) -> Vec<(usize, Error)> {
        let periods = periods(&parts.concat());
        let violations = periods.iter().filter(|period| period.is_violation());
        violations.map(|it| (it.member, it.error)).collect()
    }

    #[test]
    fn a_member_whose_sends_alone_fail_has_two_seconds_to_report_it() {
        for sends in ["ff", "pf"] {
            let reported = during(2_250..60_000, false, sends, "pp");
            let in_time = [during(0..2_250, true, sends, "pp"), reported];
            assert_eq!(violations(&in_time), []);
            let late = [during(0..2_500, true, sends, "pp")];
            assert_eq!(violations(&late), [(0, Error::FalselyAvailable)]);
        }
    }

    #[test]
    fn a_fault_of_the_whole_group_allows_either_response() {
        for (sends, others) in [("ff", "ff"), ("pf", "pf"), ("ff", "ll"), ("ll", "pp")] {
            for is_available in [true, false] {
                let samples = [during(0..60_000, is_available, sends, others)];
                assert_eq!(violations(&samples), [], "{sends} {others}");
            }
        }
    }

    #[test]
    fn a_member_whose_sends_succeed_has_ten_seconds_to_report_it() {
        assert_eq!(violations(&[during(0..10_250, false, "pp", "pp")]), []);
        let late = [during(0..10_500, false, "pp", "pp")];
        assert_eq!(violations(&late), [(0, Error::FalselyUnavailable)]);
    }

    #[test]
    fn a_period_ends_with_a_correct_sample_or_a_gap() {
        let wrong = |ms| during(ms, true, "ff", "pp");
        let correct = during(2_000..2_250, true, "pp", "pp");
        let interrupted = [wrong(0..2_000), correct, wrong(2_250..4_000)];
        assert_eq!(violations(&interrupted), []);
        assert_eq!(violations(&[wrong(0..2_000), wrong(2_750..4_500)]), []);
        assert_eq!(violations(&[wrong(0..2_000), wrong(2_250..4_000)]).len(), 1);
    }

    #[test]
    fn the_end_of_an_outage_of_the_group_does_not_lengthen_a_period() {
        for (end, expected) in [(2_500, 0), (3_000, 1)] {
            let mut samples = during(0..end, true, "ff", "pp");
            samples[0].members[1]
                .sends
                .fill(Ok(Duration::from_millis(700)));
            assert_eq!(violations(&[samples]).len(), expected);
        }
    }

    #[test]
    fn requests_that_began_late_do_not_lengthen_a_period() {
        let mut samples = during(0..2_500, true, "ff", "pp");
        samples[0].to = Nanos(400_000_000);
        assert_eq!(violations(&[samples]), []);
    }
}
