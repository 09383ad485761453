//! What a member may conclude from one round of survey responses. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use raftmq_store::LogId;
use raftmq_store::term::next_history;

use crate::pb;
use crate::read_index::is_quorum;
use crate::types::Vote;
use crate::vote_keeper::spent_vote;

/// Responses to requests that this process sent, so all of them are newer than the loss.
pub(super) struct Census {
    pub(super) self_id: u64,
    /// The last entry of this member's log.
    pub(super) last: Option<LogId>,
    /// The voter sets of the newest membership that any member knows, else the configured one.
    pub(super) configs: Vec<BTreeSet<u64>>,
    /// Whether `configs` comes from a log.
    pub(super) has_membership: bool,
    /// Whether `configs` is from before this member's generation, and so has the wrong voters.
    pub(super) predates_takeover: bool,
    pub(super) replies: BTreeMap<u64, pb::SurveyReply>,
}

impl Census {
    /// Whether a leader has ever written an entry. Entry 0 is written before any election.
    pub(super) fn group_exists(&self) -> bool {
        let mut lasts = self.replies.values().filter_map(last).chain(self.last);
        lasts.any(|last| last.index > 0)
    }

    /// Whether all voters have responded, and none has any entry.
    pub(super) fn is_blank(&self) -> bool {
        !self.has_membership && self.longest_log().is_none() && self.missing().is_empty()
    }

    /// The other voters whose term is unknown.
    pub(super) fn missing(&self) -> BTreeSet<u64> {
        let reported = |id: &u64| self.replies.get(id).is_some_and(reports_term);
        self.other_voters().filter(|id| !reported(id)).collect()
    }

    /// Whether every quorum contains a responder that has lost nothing. Each set of a joint
    /// membership is checked separately, because either may have become the only one. A later
    /// membership cannot be missed: it was committed by a quorum of one of these sets.
    pub(super) fn intersects_every_quorum(&self) -> bool {
        // `term` is 0 until the Raft core runs, and until then the membership may be outdated.
        let is_witness = |id: &u64| {
            let reply = self.replies.get(id);
            reply.is_some_and(|reply| !reply.recovering && reply.term > 0)
        };
        let blocks = |voters: &BTreeSet<u64>| {
            voters.iter().filter(|id| !is_witness(id)).count() <= voters.len() / 2
        };
        self.has_membership && self.configs.iter().all(blocks)
    }

    /// The vote that replaces the lost one; `None` if no earlier vote can still count.
    pub(super) fn floor(&self) -> Option<Vote> {
        let terms = self.replies.values().map(term);
        let highest = terms.chain(self.last.map(|last| last.term)).max()?;
        if self.group_exists() {
            return Some(spent_vote(highest));
        }
        // Without a membership there is no candidate, and a vote would prevent forming the group.
        if highest == 0 || !self.has_membership {
            return None;
        }
        // The first election is in progress. If only one member has reached its term, a lost vote
        // can only have been for that member, and repeating it saves a second election.
        let mut reached = self.replies.iter().filter(|(_, of)| term(of) == highest);
        Some(match (reached.next(), reached.next()) {
            (Some((candidate, _)), None) => Vote::new(highest, *candidate),
            _ => spent_vote(highest),
        })
    }

    /// The floor if no other voter has a vote either, which is how an operator marks a clone or a
    /// rollback. The first member to save a vote sees that, and the others adopt its term.
    pub(super) fn floor_of_new_history(&self) -> Option<Vote> {
        let has_no_vote = |id| (self.replies.get(&id)).is_some_and(|it| it.saved_term == Some(0));
        let is_marked = self.group_exists() && self.other_voters().all(has_no_vote);
        let highest = self.floor().filter(|_| is_marked)?.leader_id.term;
        next_history(highest).map(spent_vote)
    }

    /// The floor for a group that has had elections, and has lost all its entries before any was
    /// replicated. If it began at term 1 again, a late entry of its former leader would outrank the
    /// new leader's entries.
    pub(super) fn floor_of_lost_start(&self) -> Option<Vote> {
        let highest = self.replies.values().map(term).max()?;
        (highest > 0 && self.is_blank()).then(|| spent_vote(highest))
    }

    pub(super) fn is_voter(&self) -> bool {
        self.configs.iter().any(|set| set.contains(&self.self_id))
    }

    /// Whether this member is a voter, all voters responded, and those without a loss cannot
    /// elect a leader: they are no quorum, or lack even the entry that makes them voters.
    pub(super) fn needs_salvage(&self) -> bool {
        let intact = self.replies.iter().filter(|(_, reply)| !reply.recovering);
        let has_candidate = intact.clone().any(|(_, reply)| reply.last.is_some());
        let intact = intact.map(|(id, _)| *id).collect();
        self.is_voter()
            && self.other_voters().all(|id| self.replies.contains_key(&id))
            && !(has_candidate && is_quorum(&self.configs, &intact))
    }

    /// Whether the membership is older than the leader that this member follows. A wiped member
    /// replays the memberships in order. It may be the only voter of an early one, or one of
    /// several that have left the group since.
    pub(super) fn predates(&self, vote: Vote) -> bool {
        let leader = vote.leader_id;
        let is_voter = |voters: &BTreeSet<u64>| voters.contains(&leader.voted_for);
        // A leader that was removed has written that in its own term.
        let has_its_entries = self
            .longest_log()
            .is_some_and(|last| last.term >= leader.term);
        vote.committed && !self.configs.iter().any(is_voter) && !has_its_entries
    }

    /// The last entry of the most up-to-date log among the voters.
    pub(super) fn longest_log(&self) -> Option<LogId> {
        let replies = self.other_voters().filter_map(|id| self.replies.get(&id));
        replies.filter_map(last).chain(self.last).max()
    }

    fn other_voters(&self) -> impl Iterator<Item = u64> {
        let voters = self.configs.iter().flatten().copied();
        voters.filter(|id| *id != self.self_id)
    }
}

pub(super) fn last(reply: &pb::SurveyReply) -> Option<LogId> {
    let pb::LogId { term, index } = reply.last?;
    Some(LogId { term, index })
}

/// The log counts too, for a responder that lost only its vote file.
fn term(reply: &pb::SurveyReply) -> u64 {
    let logged = reply.last.map_or(0, |last| last.term);
    reply.term.max(reply.saved_term()).max(logged)
}

/// Earlier versions report term 0 until their Raft core runs.
fn reports_term(reply: &pb::SurveyReply) -> bool {
    reply.saved_term.is_some() || reply.term > 0 || reply.last.is_none_or(|last| last.index == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn intact(term: u64) -> pb::SurveyReply {
        pb::SurveyReply {
            term,
            last: Some(pb::LogId { term: 1, index: 9 }),
            ..pb::SurveyReply::default()
        }
    }

    /// Member 0 is wiped, and the responders are in term 2.
    fn census(configs: &[&[u64]], responders: &[u64]) -> Census {
        let set = |ids: &&[u64]| ids.iter().copied().collect();
        Census {
            self_id: 0,
            last: None,
            configs: configs.iter().map(set).collect(),
            has_membership: true,
            predates_takeover: false,
            replies: responders.iter().map(|id| (*id, intact(2))).collect(),
        }
    }

    #[test]
    fn responders_must_intersect_every_quorum() {
        let enough =
            |configs: &[&[u64]], ids: &[u64]| census(configs, ids).intersects_every_quorum();
        assert!(!enough(&[&[0, 1, 2]], &[1, 7]));
        assert!(enough(&[&[0, 1, 2]], &[1, 2]));
        assert!(enough(&[&[0, 1, 2, 3]], &[1, 2]));
        assert!(!enough(&[&[0, 1, 2, 3, 4]], &[1, 2]));
        assert!(enough(&[&[0, 1, 2, 3, 4]], &[1, 2, 4]));
        assert!(!enough(&[&[0, 1, 2], &[0, 1, 3]], &[1, 2]));
        assert!(enough(&[&[0, 1, 2], &[0, 1, 3]], &[1, 2, 3]));
        // A new member can replace a dead one.
        assert!(enough(&[&[1, 2, 3]], &[1, 2]));
    }

    #[test]
    fn a_membership_without_the_leader_is_outdated_unless_it_removed_the_leader() {
        let census = census(&[&[0, 1]], &[1]);
        assert!(census.predates(Vote::new_committed(2, 7)));
        assert!(!census.predates(Vote::new_committed(1, 7)));
        assert!(!census.predates(Vote::new_committed(2, 1)));
        assert!(!census.predates(spent_vote(2)));
    }

    #[test]
    fn a_quorum_without_any_entry_has_no_candidate() {
        let mut census = census(&[&[0, 1, 2]], &[1, 2]);
        assert!(!census.needs_salvage());
        census.replies.values_mut().for_each(|it| it.last = None);
        assert!(census.needs_salvage());
    }

    #[test]
    fn a_group_that_is_formed_again_continues_above_its_terms() {
        let mut census = census(&[&[0, 1, 2]], &[1, 2]);
        assert_eq!(census.floor_of_lost_start(), None);
        census.has_membership = false;
        census.replies.values_mut().for_each(|it| it.last = None);
        assert_eq!(census.floor_of_lost_start(), Some(spent_vote(2)));
        census.replies.values_mut().for_each(|it| it.term = 0);
        assert_eq!(census.floor_of_lost_start(), None);
    }

    #[test]
    fn a_new_history_needs_the_response_of_every_voter_and_no_vote() {
        let floor = |saved_terms: &[u64]| {
            let mut census = census(&[&[0, 1, 2]], &[]);
            for (id, term) in (1..).zip(saved_terms) {
                let reply = census.replies.entry(id).or_insert_with(|| intact(*term));
                reply.saved_term = Some(*term);
            }
            census.floor_of_new_history()
        };
        assert_eq!(floor(&[0, 0]), Some(spent_vote(1 << 24)));
        assert_eq!([floor(&[0]), floor(&[0, 2])], [None; 2]);
    }

    #[test]
    fn a_recovering_responder_is_no_witness() {
        let mut census = census(&[&[0, 1, 2, 3, 4]], &[1, 2, 3]);
        census.replies.get_mut(&3).unwrap().recovering = true;
        assert!(!census.intersects_every_quorum());
        assert_eq!(census.missing(), BTreeSet::from([4]));
    }

    #[test]
    fn a_starting_responder_counts_only_with_its_saved_term() {
        let mut census = census(&[&[0, 1, 2]], &[1]);
        census.replies.insert(2, intact(0));
        assert!(!census.intersects_every_quorum());
        assert_eq!(census.missing(), BTreeSet::from([2]));
        census.replies.get_mut(&2).unwrap().saved_term = Some(5);
        assert!(census.missing().is_empty());
        assert_eq!(census.floor(), Some(spent_vote(5)));
    }

    #[test]
    fn the_floor_admits_the_leader_of_its_term_but_no_candidate() {
        let mut census = census(&[&[0, 1, 2]], &[1, 2]);
        census.last = Some(LogId { term: 4, index: 3 });
        let floor = census.floor().unwrap();
        let admits = |vote: Vote| vote >= floor;
        assert!(!admits(Vote::new_committed(3, 1)));
        assert!(!admits(Vote::new(4, 1)));
        assert!(admits(Vote::new_committed(4, 1)));
        assert!(admits(Vote::new(5, 1)));
    }

    #[test]
    fn the_first_election_gets_a_vote_only_if_uncontested() {
        let mut census = census(&[&[0, 1, 2]], &[]);
        let candidate = pb::SurveyReply {
            last: Some(pb::LogId::default()),
            ..intact(1)
        };
        census.replies.insert(2, pb::SurveyReply::default());
        assert_eq!(census.floor(), None);
        census.replies.insert(1, candidate.clone());
        assert_eq!(census.floor(), Some(Vote::new(1, 1)));
        census.replies.insert(2, candidate);
        assert_eq!(census.floor(), Some(spent_vote(1)));
    }
}
