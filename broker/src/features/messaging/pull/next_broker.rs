//! Which broker a client is told to pull from next: the leader, or a follower where followers may be read.

use std::time::Duration;

use raftmq_proto::body::{MASTER_ID, SubscriptionGroupConfig};
use raftmq_raft::QuorumState;

use super::PullProcessor;
use super::read::{Reading, Status};
use crate::base::names::follower_id;

/// A leader names only followers that have answered it within this time.
const LIVING: Duration = Duration::from_secs(1);

impl PullProcessor {
    /// The broker id that a leader names in its answer: its own, or a follower's if followers may be read and the group's settings name one
    /// (`whichBrokerWhenConsumeSlowly` for a group that is far behind, else `brokerId`).
    pub(super) fn suggested_by_leader(
        &self,
        group: &SubscriptionGroupConfig,
        reading: &Reading,
    ) -> i64 {
        if !self.cx.config.pull.get().follower_reads {
            return MASTER_ID;
        }
        let wanted = if self.is_far_behind(reading) {
            group.which_broker_when_consume_slowly
        } else {
            group.broker_id
        };
        if wanted == MASTER_ID {
            return MASTER_ID;
        }
        let own = self.cx.group.self_id();
        let progress = self.cx.group.progress();
        let living = progress
            .iter()
            .filter(|member| member.id != own && member.silent.is_some_and(|time| time < LIVING))
            .filter(|member| !self.cx.group.is_standby(member.id));
        living_follower(wanted, living.map(|member| follower_id(member.id)))
    }

    /// The broker id that a follower names in its answer: the leader's once the client has read all that the follower has. Until then the
    /// client stays with the follower while there is no leader and, where followers may be read, while its group is far behind or is set to
    /// read from followers.
    pub(super) fn suggested_by_follower(
        &self,
        group: &SubscriptionGroupConfig,
        reading: &Reading,
    ) -> i64 {
        if reading.status.is_at_end() {
            return MASTER_ID;
        }
        // A leader that has lost touch with its quorum is still registered as broker 0, so clients reach it under that id, except where
        // broker 0 is the leader endpoint.
        let own = if self.cx.role().serving && self.cx.config.endpoint.is_none() {
            MASTER_ID
        } else {
            follower_id(self.cx.group.self_id())
        };
        if *self.cx.group.quorum_state().borrow() != QuorumState::Led {
            return own;
        }
        let stays = self.is_far_behind(reading) || group.broker_id != MASTER_ID;
        match self.cx.config.pull.get().follower_reads && stays {
            true => own,
            false => MASTER_ID,
        }
    }

    /// Whether a group reads what is probably no longer in the page cache.
    fn is_far_behind(&self, reading: &Reading) -> bool {
        let end = self.cx.group.store().log.end_position();
        let looked_at = matches!(reading.status, Status::Found | Status::NoMatchedMessage);
        looked_at && end.saturating_sub(reading.end) > self.cx.recent_bytes
    }
}

/// The wanted follower if it is alive, else the living follower with the next id, or the leader if there is none. A member keeps its id
/// when it becomes the leader, so the wanted member may be leading.
fn living_follower(wanted: i64, living: impl Iterator<Item = i64>) -> i64 {
    let in_turn = |id: i64| if id >= wanted { (0, id) } else { (1, id) };
    living.min_by_key(|id| in_turn(*id)).unwrap_or(MASTER_ID)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_are_sent_to_a_follower_that_lives() {
        for (wanted, living, told) in [
            (1, &[1, 2][..], 1),
            // The member with id 1 leads.
            (1, &[2, 3], 2),
            (3, &[1, 2], 1),
            (2, &[1], 1),
            (1, &[], MASTER_ID),
        ] {
            assert_eq!(living_follower(wanted, living.iter().copied()), told);
        }
    }
}
