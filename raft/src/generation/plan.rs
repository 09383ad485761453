//! Whether a region may take over, and with whose log. Pure.

use std::collections::{BTreeMap, BTreeSet};

use raftmq_store::LogId;

use super::rules::{FOUNDER_MAX, ROUND_MAX, contains, generation_of, needed, round_of};
use crate::encoding::from_membership;
use crate::members::names;
use crate::pb::{GenerationReply, Promise};
use crate::read_index::is_quorum;
use crate::regions::Layout;

pub(super) type Reports = BTreeMap<u64, GenerationReply>;

/// Why a region does not take over.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TakeoverError {
    /// The region has nothing to take over.
    #[error("n{0} of this region already leads with a quorum")]
    Leads(u64),
    /// The primary works.
    #[error(
        "{0}, so the primary region is not lost. Use mqadmin switchRegion, or stop its members"
    )]
    PrimaryRuns(String),
    /// The primary has no leader, but a quorum of its members, whose logs are more recent.
    #[error(
        "{running} of the primary region respond, but elect no leader without the vote of \
         {abstaining}, which may have lost entries. Start its other members, or take over with \
         the config file of one that responds. To take over here, which may lose more, stop them"
    )]
    PrimaryAbstains {
        /// The primary's members that run.
        running: String,
        /// Those among them that do not vote.
        abstaining: String,
    },
    /// Members have promised another takeover, and may commit in its generation.
    #[error(
        "another takeover is running with {0}. --minority only continues without members that \
         are lost; wait for that takeover, and run the command again if it fails"
    )]
    Contested(String),
    /// Too few of the region's members respond.
    #[error(
        "a takeover needs a majority of {members}, and only {usable} can take part. Start the \
         others. If they are lost, --minority continues without them, and may lose more messages"
    )]
    NoMajority {
        /// The region's members.
        members: String,
        /// Those that respond and whose log fits.
        usable: String,
    },
    /// No member of the region can found a generation.
    #[error(
        "no member of region '{0}' can take over: one must respond, have a log, be recorded in \
         that region, and have an ID up to {FOUNDER_MAX}"
    )]
    NoMember(String),
    /// A step failed. Repeating the takeover is safe.
    #[error("{0}; run the command again")]
    Interrupted(String),
}

/// What a takeover does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TakeoverPlan {
    /// The member whose log continues.
    pub founder: u64,
    /// Its last entry.
    pub last: LogId,
    /// The store time of its last message in ms since 1970, if one is among its last entries.
    pub last_store_ms: Option<i64>,
    /// The primary's time, unless the member has restarted since it had contact.
    pub group_ms: Option<i64>,
    /// How far its clock is ahead of that, if it is wrong.
    pub wrong_clock_ms: Option<i64>,
    /// How long ago it last had everything that the primary had, if it knows.
    pub lag_ms: Option<u64>,
    /// The members that take part.
    pub participants: BTreeSet<u64>,
    /// The voters afterwards.
    pub voters: BTreeSet<u64>,
}

fn entry(id: Option<crate::pb::LogId>) -> Option<LogId> {
    id.map(LogId::from)
}

/// Fails if the group can continue without a takeover.
pub(super) fn require_lost(reports: &Reports, region: &str) -> Result<(), TakeoverError> {
    let newest = reports.values().map(|it| it.established).max().unwrap_or(0);
    // Any other is about to be fenced.
    let current = || reports.iter().filter(|(_, it)| it.generation >= newest);
    if let Some((id, leader)) = current().find(|(_, it)| it.leads) {
        return Err(match leader.region == region {
            true => TakeoverError::Leads(*id),
            false => TakeoverError::PrimaryRuns(format!("n{id} leads with a quorum")),
        });
    }
    for (id, report) in current() {
        if let Some(leader) = report.hears.filter(|it| !reports.contains_key(it)) {
            let why = format!("n{id} still receives heartbeats from leader n{leader}");
            return Err(TakeoverError::PrimaryRuns(why));
        }
    }
    let running = current().filter(|(_, it)| it.is_running && it.region != region);
    let running: BTreeSet<u64> = running.map(|(id, _)| *id).collect();
    let known = current().max_by_key(|(_, it)| entry(it.membership_at));
    let membership = known.and_then(|(_, it)| from_membership(it.membership.clone()?).ok());
    let Some(membership) = membership.filter(|it| is_quorum(it.get_joint_config(), &running))
    else {
        return Ok(());
    };
    let (abstaining, voting): (BTreeSet<u64>, _) =
        running.iter().partition(|id| reports[*id].abstains);
    // Once all voters respond, those that abstain agree on the longest log.
    let can_elect = is_quorum(membership.get_joint_config(), &voting)
        || membership.voter_ids().all(|id| running.contains(&id));
    let running = names(running.into_iter());
    Err(match can_elect {
        true => TakeoverError::PrimaryRuns(format!("{running} respond and can elect a leader")),
        false => TakeoverError::PrimaryAbstains {
            running,
            abstaining: names(abstaining.into_iter()),
        },
    })
}

/// A round above any that these members have seen. A majority remembers each round that has founded
/// a generation, so a region's takeovers get ascending numbers.
pub(super) fn next_round(reports: &Reports) -> Option<u32> {
    let seen = |it: &GenerationReply| {
        let generation = it.generation.max(it.fenced_by);
        round_of(generation).max(it.promise.map_or(0, |promise| promise.round))
    };
    let highest = reports.values().map(seen).max().unwrap_or(0);
    (highest < ROUND_MAX).then_some(highest + 1)
}

/// Chooses the most up-to-date log that has everything that a participant knows as committed.
/// Members report the ends of their terms only once they are halted; until then this is a forecast.
pub(super) fn plan(
    reports: &Reports,
    region: &str,
    allows_minority: bool,
) -> Result<TakeoverPlan, TakeoverError> {
    let has_log = |it: &GenerationReply| it.region == region && it.last.is_some();
    let local = || reports.iter().filter(|(_, it)| has_log(it));
    let generation = |it: &GenerationReply| it.committed.map(|id| generation_of(id.term));
    let newest = local().filter_map(|(_, it)| generation(it)).max();
    let has_all_of = |founder: &GenerationReply, other: &GenerationReply| {
        founder.ends.is_empty() || contains(&founder.ends, entry(other.committed))
    };
    let candidates = local().filter_map(|(id, report)| {
        let membership = from_membership(report.membership.clone()?).ok()?;
        let members = Layout::of(&membership).members_in(region);
        let mut current = local().filter(|(_, other)| generation(other) == newest);
        let is_fit = *id <= FOUNDER_MAX
            && members.contains(id)
            && current.all(|(_, other)| has_all_of(report, other));
        let fits = |(id, other): &(&u64, &GenerationReply)| {
            let needed = needed(&report.ends, entry(other.last), entry(other.committed));
            members.contains(id) && (report.ends.is_empty() || contains(&report.ends, needed))
        };
        let participants: BTreeSet<u64> = local().filter(fits).map(|(id, _)| *id).collect();
        let is_majority = participants.len() > members.len() / 2;
        is_fit.then_some((
            (is_majority, entry(report.last)?, *id),
            report,
            members,
            participants,
        ))
    });
    let best = candidates.max_by_key(|(rank, ..)| *rank);
    let ((is_majority, last, founder), report, members, participants) =
        best.ok_or_else(|| TakeoverError::NoMember(region.to_owned()))?;
    let voters = match is_majority {
        true => members,
        false if allows_minority => participants.clone(),
        false => {
            return Err(TakeoverError::NoMajority {
                members: names(members.into_iter()),
                usable: names(participants.into_iter()),
            });
        }
    };
    Ok(TakeoverPlan {
        founder,
        last,
        last_store_ms: Some(report.last_store_ms).filter(|time| *time > 0),
        group_ms: report.group_ms,
        wrong_clock_ms: Some(report.skew_ms).filter(|skew| crate::clock::is_wrong(*skew)),
        lag_ms: report.lag_ms,
        participants,
        voters,
    })
}

/// The plan for the members that have halted for `promise`, given the responses to it.
///
/// A member that rejects the promise has made another. A minority must not continue without it:
/// both takeovers would acknowledge sends, until the later generation fences the other.
pub(super) fn plan_halted(
    mut reports: Reports,
    promise: Promise,
    region: &str,
    allows_minority: bool,
) -> Result<TakeoverPlan, TakeoverError> {
    let rivals = reports.iter().filter(|(_, it)| it.promise != Some(promise));
    let rivals: Vec<u64> = rivals.map(|(id, _)| *id).collect();
    reports.retain(|_, it| is_halted_for(it, promise));
    plan(&reports, region, allows_minority && rivals.is_empty()).map_err(|_too_few| {
        match rivals.is_empty() {
            true => TakeoverError::Interrupted("too few members have halted".to_owned()),
            false => TakeoverError::Contested(names(rivals.into_iter())),
        }
    })
}

pub(super) fn is_halted_for(report: &GenerationReply, promise: Promise) -> bool {
    report.is_halted && report.promise == Some(promise)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pb;

    /// A halted member whose terms end at `ends`.
    fn report(id: u64, ends: &[(u64, u64)], committed: (u64, u64)) -> (u64, GenerationReply) {
        let entry = |(term, index)| pb::LogId { term, index };
        let layout = Layout::east_and_west(&[0, 1, 2]);
        let node = |(id, region): (&u64, &String)| pb::membership::Node {
            id: *id,
            address: format!("host:{id}"),
            region: region.clone(),
        };
        let report = GenerationReply {
            region: layout.region(id).to_owned(),
            last: ends.last().copied().map(entry),
            ends: ends.iter().copied().map(entry).collect(),
            committed: Some(entry(committed)),
            membership: Some(pb::Membership {
                voters: vec![pb::membership::VoterSet { ids: vec![0, 1, 2] }],
                nodes: layout.regions.iter().map(node).collect(),
            }),
            ..GenerationReply::default()
        };
        (id, report)
    }

    #[test]
    fn the_latest_log_is_chosen_unless_it_lacks_a_committed_entry() {
        let founder = |committed| {
            let later_term = report(3, &[(5, 99), (6, 100)], (5, 99));
            let reports = [later_term, report(4, &[(5, 100)], committed)];
            plan(&reports.into(), "west", false).unwrap().founder
        };
        assert_eq!([founder((5, 99)), founder((5, 100))], [3, 4]);
    }

    /// Two operators have each used `--minority`, and n5 has lost its commit index.
    #[test]
    fn a_member_of_a_sibling_generation_keeps_its_entries() {
        let [of_4, of_5] = [1028 << 32 | 1, 1029 << 32 | 1];
        let reports = [
            report(3, &[(1, 9)], (1, 9)),
            report(4, &[(1, 9), (of_4, 20)], (of_4, 20)),
            report(5, &[(1, 9), (of_5, 12)], (1, 9)),
        ];
        assert_eq!(
            plan(&reports.into(), "west", false).unwrap().participants,
            [3, 4].into()
        );
    }

    #[test]
    fn a_minority_needs_the_override_and_becomes_the_voters() {
        let reports = [0, 4].map(|id| report(id, &[(1, 9)], (1, 9))).into();
        let rejected = plan(&reports, "west", false);
        assert!(matches!(rejected, Err(TakeoverError::NoMajority { .. })));
        assert_eq!(plan(&reports, "west", true).unwrap().voters, [4].into());
        assert!(plan(&reports, "north", true).is_err());
    }

    #[test]
    fn a_minority_does_not_continue_without_members_of_a_concurrent_takeover() {
        let [own, rival] = [7, 8].map(|lineage| Promise { round: 1, lineage });
        let voters = |promises: &[(u64, Promise)]| {
            let halted = |(id, promise): &(u64, Promise)| {
                let (id, mut report) = report(*id, &[(1, 9)], (1, 9));
                (report.is_halted, report.promise) = (true, Some(*promise));
                (id, report)
            };
            let reports = promises.iter().map(halted).collect();
            plan_halted(reports, own, "west", true).map(|plan| plan.voters)
        };
        assert_eq!(voters(&[(5, own)]), Ok([5].into()));
        let contested = voters(&[(3, rival), (4, rival), (5, own)]);
        assert_eq!(contested, Err(TakeoverError::Contested("n3, n4".into())));
        let majority = voters(&[(3, rival), (4, own), (5, own)]);
        assert_eq!(majority, Ok([3, 4, 5].into()));
    }

    #[test]
    fn a_member_that_abstains_elects_nobody_until_all_voters_respond() {
        let verdict = |ids: &[u64]| {
            let running = |id: &u64| {
                let (id, mut report) = report(*id, &[(1, 9)], (1, 9));
                (report.is_running, report.abstains) = (true, id == 1);
                (id, report)
            };
            let rejection = require_lost(&ids.iter().map(running).collect(), "west");
            rejection.unwrap_err().to_string()
        };
        assert!(verdict(&[0, 1, 3]).contains("no leader without the vote of n1,"));
        assert!(verdict(&[0, 1, 2, 3]).contains("can elect a leader"));
    }

    #[test]
    fn a_primary_that_can_continue_is_not_taken_over() {
        let verdict = |ids: &[u64], change: fn(u64, &mut GenerationReply)| {
            let reports = ids.iter().map(|id| report(*id, &[(1, 9)], (1, 9)));
            let mut reports: Reports = reports.collect();
            reports.iter_mut().for_each(|(id, it)| change(*id, it));
            require_lost(&reports, "west")
        };
        assert!(verdict(&[0, 3], |id, it| it.leads = id == 0).is_err());
        assert!(verdict(&[3], |_, it| it.hears = Some(0)).is_err());
        assert!(verdict(&[0, 1, 3], |_, it| it.is_running = true).is_err());
        // A leader without a quorum still sends heartbeats.
        let alone = |_, it: &mut GenerationReply| (it.is_running, it.hears) = (true, Some(0));
        assert_eq!(verdict(&[0, 3], alone), Ok(()));
        let done = verdict(&[3], |_, it| it.leads = true);
        assert_eq!(done, Err(TakeoverError::Leads(3)));
    }
}
