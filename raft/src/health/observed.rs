//! The progress that a member has observed, and what follows from it. Pure.
//!
//! Invariant: a member becomes unavailable only after its own path for sends has failed for
//! [`GRACE`], and only if the other members do not show that the whole group is affected.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::Trouble;
use crate::pb::SurveyReply;

/// Interval between two samples on the Raft thread.
pub(super) const SAMPLE_PERIOD: Duration = Duration::from_millis(250);
/// How long sends may fail before the other members are asked. With their response time, this
/// stays below the 2 s that the manual promises.
const GRACE: Duration = Duration::from_millis(1200);
/// The part of [`GRACE`] that is left at least when a new leader appears, to connect to it. A whole
/// grace period would exceed the 2 s if leadership changes while only this member fails.
const NEW_LEADER_GRACE: Duration = Duration::from_millis(500);
/// A success counts as evidence for other members for this long. It is less than [`GRACE`], so a
/// success from before a fault of the whole group is never held against them.
const EVIDENCE_LASTS: Duration = Duration::from_millis(700);
/// It counts only after this long, which gives the others time to learn of a new leader.
const EVIDENCE_AFTER: Duration = Duration::from_millis(400);
/// An unavailable member stays so through an election, but not through a longer group fault.
const VERDICT_LASTS: Duration = Duration::from_secs(3);
/// A leader that has not committed or run for this long does not take sends.
const LEADER_PAUSE_MAX: Duration = Duration::from_secs(1);
/// Stalls are reported from these durations on.
const STALL_REPORTED: Duration = Duration::from_secs(2);
const LAG_REPORTED: Duration = Duration::from_secs(5);
/// How long a member that gave way is not chosen as a successor. The time doubles if it gives way
/// again within [`RELAPSE_WITHIN`] after that.
const HOLD_FIRST: Duration = Duration::from_secs(10);
const HOLD_MAX: Duration = Duration::from_secs(300);
const RELAPSE_WITHIN: Duration = Duration::from_secs(30);
/// Limits of what other members report about themselves. They repeat it several times a second.
const REPORT_LASTS: Duration = Duration::from_secs(2);
const REPORTS_MAX: usize = 64;
const REPORT_BYTES_MAX: usize = 1024;

/// This member's state at one moment.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Sample {
    /// The term that it leads, whether or not it serves yet.
    pub(super) leads: Option<u64>,
    /// It serves as the leader and holds its lease.
    pub(super) serves: bool,
    pub(super) applied: u64,
    pub(super) last: u64,
}

/// What the other members say while this one gets no sends through.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Others {
    /// One gets sends through, or may do so out of this member's reach.
    Work,
    /// A quorum responds, and none of them gets sends through.
    Fail,
}

/// See the module's description.
pub(crate) struct Observed {
    sample: Sample,
    sampled: Option<Instant>,
    /// Counted in samples, so that a pause of this process is not taken for a stall.
    stalled: Duration,
    /// Since when this member has been behind its leader without applying anything.
    behind: Option<Instant>,
    leader: Option<u64>,
    /// When the grace period after the latest successful probe, or change of the leader, ends.
    trusted_until: Instant,
    /// The latest success of a forwarded request.
    forwarded: Option<Instant>,
    /// The first and the latest of the consecutive successful probes.
    streak: Option<(Instant, Instant)>,
    /// Why the latest probe failed.
    failure: Option<String>,
    /// When the others last showed that only this member fails.
    unavailable: Option<Instant>,
    /// The end and the length of the latest hold.
    hold: Option<(Instant, Duration)>,
    /// The trouble that other members have reported, and when.
    reports: BTreeMap<u64, (String, Instant)>,
}

fn within(at: Option<Instant>, now: Instant, limit: Duration) -> bool {
    at.is_some_and(|at| now - at < limit)
}

impl Observed {
    pub(crate) fn new(now: Instant) -> Self {
        Observed {
            sample: Sample::default(),
            sampled: None,
            stalled: Duration::ZERO,
            behind: None,
            leader: None,
            trusted_until: now + GRACE,
            forwarded: None,
            streak: None,
            failure: None,
            unavailable: None,
            hold: None,
            reports: BTreeMap::new(),
        }
    }

    /// To be called every [`SAMPLE_PERIOD`].
    pub(super) fn record(&mut self, sample: Sample, now: Instant) {
        let before = std::mem::replace(&mut self.sample, sample);
        let is_same = (before.leads, before.applied) == (sample.leads, sample.applied);
        let had_work = before.leads.is_some() && before.last > before.applied;
        self.stalled = match is_same && had_work {
            true => self.stalled + SAMPLE_PERIOD,
            false => Duration::ZERO,
        };
        self.behind = self.behind.filter(|_| is_same);
        self.sampled = Some(now);
    }

    /// The term that this member leads, if it has had work and no commit for at least `patience`.
    pub(super) fn stuck_in(&self, patience: Duration) -> Option<u64> {
        self.sample.leads.filter(|_| self.stalled >= patience)
    }

    /// The applied index, if this member leads and would commit a send.
    pub(super) fn commits(&self, now: Instant) -> Option<u64> {
        let runs = within(self.sampled, now, LEADER_PAUSE_MAX);
        (self.sample.serves && runs && self.stalled < LEADER_PAUSE_MAX)
            .then_some(self.sample.applied)
    }

    /// Starts the hold of a leader that gives way.
    pub(super) fn give_way(&mut self, now: Instant) {
        let length = match self.hold {
            Some((end, length)) if now < end + RELAPSE_WITHIN => (length * 2).min(HOLD_MAX),
            _ => HOLD_FIRST,
        };
        self.hold = Some((now + length, length));
    }

    /// Whether this member gave way so recently that it should not lead.
    pub(super) fn gave_way(&self, now: Instant) -> bool {
        self.hold.is_some_and(|(end, _)| now < end)
    }

    /// The path to a new leader gets a grace period of its own.
    pub(super) fn follow(&mut self, leader: Option<u64>, now: Instant) {
        if leader.is_some() && leader != self.leader {
            (self.leader, self.streak) = (leader, None);
            self.trusted_until = self.trusted_until.max(now + NEW_LEADER_GRACE);
        }
    }

    /// A probe has reached a leader that commits, and that has applied `applied` if it says so.
    pub(super) fn probe_succeeded(&mut self, applied: Option<u64>, now: Instant) {
        let first = self.streak.map_or(now, |(first, _)| first);
        (self.trusted_until, self.streak) = (now + GRACE, Some((first, now)));
        (self.failure, self.unavailable) = (None, None);
        let is_behind = applied.is_some_and(|applied| applied > self.sample.applied);
        self.behind = is_behind.then(|| self.behind.unwrap_or(now));
    }

    pub(super) fn probe_failed(&mut self, why: String) {
        (self.failure, self.streak) = (Some(why), None);
    }

    /// The leader has carried out a forwarded request.
    pub(crate) fn request_succeeded(&mut self, now: Instant) {
        self.forwarded = Some(now);
    }

    /// Whether the link to the leader delivers responses, so that a late probe is only queued.
    pub(super) fn link_is_busy(&self, now: Instant) -> bool {
        within(self.forwarded, now, EVIDENCE_AFTER)
    }

    /// From when on the other members have to be asked, unless a probe succeeds first.
    pub(super) fn doubt_from(&self) -> Instant {
        let busy = self.forwarded.filter(|_| self.failure.is_none());
        busy.map_or(self.trusted_until, |at| self.trusted_until.max(at + GRACE))
    }

    /// Takes what the other members have said.
    pub(super) fn judge(&mut self, others: Others, now: Instant) {
        if now < self.doubt_from() {
            return;
        }
        self.unavailable = match others {
            Others::Work => Some(now),
            Others::Fail => self.unavailable.filter(|at| now - *at < VERDICT_LASTS),
        };
    }

    /// Whether this member is evidence for others that the group takes sends.
    fn sends_work(&self, now: Instant) -> bool {
        self.streak.is_some_and(|(first, latest)| {
            now - first >= EVIDENCE_AFTER && now - latest < EVIDENCE_LASTS
        })
    }

    /// Whether sends fail here and the other members do not share the fault.
    pub(crate) fn is_unavailable(&self) -> bool {
        self.unavailable.is_some()
    }

    /// Adds what the other members need to know.
    pub(crate) fn describe(&self, reply: &mut SurveyReply, now: Instant) {
        reply.sends_work = Some(self.sends_work(now));
        reply.unavailable = self.is_unavailable();
        reply.gave_way = self.gave_way(now);
    }

    /// Another member reports its own trouble.
    pub(crate) fn add_report(&mut self, member: u64, report: String, now: Instant) {
        self.reports.retain(|_, (_, at)| now - *at < REPORT_LASTS);
        if self.reports.len() < REPORTS_MAX && report.len() <= REPORT_BYTES_MAX {
            self.reports.insert(member, (report, now));
        }
    }

    /// The current reports of other members.
    pub(crate) fn reports(&self, now: Instant) -> BTreeMap<u64, String> {
        let reports = self.reports.iter();
        let current = reports.filter(|(_, (_, at))| now - *at < REPORT_LASTS);
        current.map(|(id, (text, _))| (*id, text.clone())).collect()
    }

    /// The trouble that is nearest to the root cause. `flush` is the duration of a stalled flush.
    pub(crate) fn trouble(&self, flush: Option<Duration>, now: Instant) -> Option<Trouble> {
        let since = |at: Option<Instant>, limit| at.map(|at| now - at).filter(|it| *it >= limit);
        let sends = || {
            let why = self.failure.as_deref();
            Trouble::Sends(why.unwrap_or("the leader does not respond").to_owned())
        };
        let stalled = Some(self.stalled).filter(|it| *it >= STALL_REPORTED);
        since(self.sampled, STALL_REPORTED)
            .map(Trouble::Blocked)
            .or_else(|| flush.map(Trouble::Disk))
            .or_else(|| self.is_unavailable().then(sends))
            .or_else(|| stalled.map(Trouble::Commit))
            .or_else(|| since(self.behind, LAG_REPORTED).map(Trouble::Replication))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn leader(applied: u64, last: u64) -> Sample {
        Sample {
            leads: Some(3),
            serves: true,
            applied,
            last,
        }
    }

    #[test]
    fn a_leader_is_stuck_only_with_work_and_without_commits() {
        let now = Instant::now();
        let after = |sample: fn(u64) -> Sample| {
            let mut observed = Observed::new(now);
            (0..=8).for_each(|nth| observed.record(sample(nth), now));
            let cause = observed.trouble(None, now).map(|it| it.cause());
            (observed.stuck_in(SECOND * 2), observed.commits(now), cause)
        };
        assert_eq!(after(|_| leader(5, 5)), (None, Some(5), None));
        assert_eq!(after(|nth| leader(nth, nth + 4)), (None, Some(8), None));
        assert_eq!(after(|_| leader(5, 6)), (Some(3), None, Some("commit")));
    }

    #[test]
    fn a_leader_whose_thread_is_blocked_does_not_commit() {
        let now = Instant::now();
        let mut observed = Observed::new(now);
        observed.record(leader(5, 5), now);
        assert_eq!(observed.commits(now + SECOND), None);
        let trouble = observed.trouble(None, now + SECOND * 3);
        assert_eq!(trouble, Some(Trouble::Blocked(SECOND * 3)));
        // The same gap is a pause of the process if the thread runs again.
        observed.record(leader(5, 6), now + SECOND * 9);
        observed.record(leader(5, 6), now + SECOND * 19);
        assert_eq!(observed.stuck_in(SECOND), None);
    }

    #[test]
    fn the_hold_doubles_with_each_relapse() {
        let mut now = Instant::now();
        let mut observed = Observed::new(now);
        for seconds in [10, 20, 40, 80, 160, 300, 300] {
            observed.give_way(now);
            now += SECOND * seconds;
            assert!(observed.gave_way(now - SECOND) && !observed.gave_way(now));
        }
        now += RELAPSE_WITHIN;
        observed.give_way(now);
        assert!(!observed.gave_way(now + HOLD_FIRST));
    }

    #[test]
    fn a_member_is_unavailable_only_while_the_fault_is_its_own() {
        let mut now = Instant::now();
        let mut observed = Observed::new(now);
        observed.probe_failed("no route".to_owned());
        observed.judge(Others::Work, now + GRACE / 2);
        now += GRACE;
        observed.judge(Others::Fail, now);
        assert!(!observed.is_unavailable());
        observed.judge(Others::Work, now);
        let trouble = Trouble::Sends("no route".to_owned());
        assert_eq!(observed.trouble(None, now), Some(trouble));
        observed.judge(Others::Fail, now + SECOND);
        assert!(observed.is_unavailable(), "an election changes nothing");
        now += VERDICT_LASTS;
        observed.judge(Others::Fail, now);
        assert!(!observed.is_unavailable());
        observed.judge(Others::Work, now);
        observed.probe_succeeded(None, now);
        assert!(!observed.is_unavailable());
    }

    #[test]
    fn a_new_leader_or_a_busy_link_postpones_the_verdict() {
        let now = Instant::now();
        let mut observed = Observed::new(now);
        observed.follow(Some(1), now + SECOND);
        observed.follow(None, now + SECOND * 2);
        observed.follow(Some(1), now + SECOND * 2);
        assert_eq!(observed.doubt_from(), now + SECOND + NEW_LEADER_GRACE);
        observed.request_succeeded(now + SECOND * 3);
        assert_eq!(observed.doubt_from(), now + SECOND * 3 + GRACE);
        observed.probe_failed("outdated rules".to_owned());
        assert_eq!(observed.doubt_from(), now + SECOND + NEW_LEADER_GRACE);
    }

    #[test]
    fn evidence_is_neither_too_new_nor_too_old() {
        let now = Instant::now();
        let mut observed = Observed::new(now);
        observed.probe_succeeded(None, now);
        assert!(!observed.sends_work(now));
        assert!(observed.sends_work(now + EVIDENCE_AFTER));
        assert!(!observed.sends_work(now + GRACE));
    }

    #[test]
    fn a_follower_that_lags_is_reported_only_without_progress() {
        let start = Instant::now();
        let after = |applied: fn(u32) -> u32| {
            let mut observed = Observed::new(start);
            for nth in 0..=6 {
                let sample = Sample {
                    applied: applied(nth).into(),
                    ..Sample::default()
                };
                observed.record(sample, start + SECOND * nth);
                observed.probe_succeeded(Some(100), start + SECOND * nth);
            }
            observed.trouble(None, start + SECOND * 6)
        };
        assert_eq!(after(|_| 100), None);
        assert_eq!(after(|nth| nth), None);
        assert_eq!(after(|_| 7), Some(Trouble::Replication(SECOND * 6)));
    }
}
