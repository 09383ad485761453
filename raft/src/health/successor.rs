//! Chooses who takes over from a stuck leader. Pure.
//!
//! The stuck leader has the longest log, so it cannot vote for its successor. The other voters must
//! be a quorum on their own, and must show that they are not the cause of the stall.

use std::collections::BTreeSet;

use raftmq_store::FlushMode;

use crate::pb::SurveyReply;
use crate::read_index::is_quorum;

/// The voter that would win an election without the leader of `term`; `None` if nobody is likely
/// to do better than that leader.
pub(super) fn choose(
    configs: &[BTreeSet<u64>],
    term: u64,
    flush: FlushMode,
    replies: &[(u64, SurveyReply)],
) -> Option<u64> {
    let is_sound = |(id, reply): &&(u64, SurveyReply)| {
        let votes = configs.iter().any(|voters| voters.contains(id)) && !reply.recovering;
        // A follower that has yet to flush what it received is what the leader waits for.
        let is_awaited = flush == FlushMode::Sync && reply.flushed < reply.log_end;
        votes && !is_awaited && !reply.disk_trouble && reply.term == term
    };
    let sound = || replies.iter().filter(is_sound);
    let last = |reply: &SurveyReply| reply.last.map(|id| (id.term, id.index));
    let wins = |candidate: &SurveyReply| {
        let electors = sound().filter(|(_, reply)| last(reply) <= last(candidate));
        is_quorum(configs, &electors.map(|(id, _)| *id).collect())
    };
    sound()
        .filter(|(_, reply)| !reply.leaving && !reply.gave_way && wins(reply))
        .max_by_key(|(_, reply)| (!reply.unavailable, last(reply)))
        .map(|(id, _)| *id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pb::LogId;

    /// Member 0 leads term 2. `change` is applied to member 1, whose last index is `index`.
    fn chosen(voters: u64, index: u64, change: fn(&mut SurveyReply)) -> Option<u64> {
        let reply = |index| SurveyReply {
            term: 2,
            last: Some(LogId { term: 2, index }),
            ..SurveyReply::default()
        };
        let mut replies = vec![(1, reply(index))];
        replies.extend((2..5).map(|id| (id, reply(7))));
        change(&mut replies[0].1);
        choose(&[(0..voters).collect()], 2, FlushMode::Sync, &replies)
    }

    #[test]
    fn the_successor_can_win_without_the_leader() {
        assert_eq!(chosen(3, 8, |_| {}), Some(1));
        assert_eq!(chosen(3, 6, |_| {}), Some(2));
        assert_eq!(chosen(2, 8, |_| {}), None, "learners do not count");
        assert_eq!(chosen(3, 7, |it| it.gave_way = true), Some(2));
        assert_eq!(chosen(3, 8, |it| it.gave_way = true), None);
        assert_eq!(chosen(3, 8, |it| it.unavailable = true), Some(1));
        assert_eq!(chosen(5, 8, |it| it.unavailable = true), Some(4));
    }

    #[test]
    fn the_leader_stays_if_a_needed_follower_is_no_better() {
        let faults: [fn(&mut SurveyReply); 4] = [
            |it| it.log_end = 1,
            |it| it.disk_trouble = true,
            |it| it.recovering = true,
            |it| it.term = 1,
        ];
        for fault in faults {
            assert_eq!(chosen(3, 7, fault), None);
            assert_eq!(chosen(5, 7, fault), Some(4));
        }
    }
}
