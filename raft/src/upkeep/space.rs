//! Tracks the disk space of all members.
//!
//! Followers append in log order, so a trim cannot overtake entries for which they have no space.
//! The leader therefore proposes only what a quorum can store, and a follower that falls behind
//! with a full disk learns of trims from its peers. Every member tracks its peers, so that a new
//! leader knows their limits from its first entry on.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use super::Upkeep;
use crate::tick::next_tick;

/// Interval between measurements, and between surveys while a quorum is short of space.
const INTERVAL: Duration = Duration::from_millis(250);
/// Interval between surveys while a quorum has [`AMPLE`] space.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);
/// More than the reserve plus what a group writes within [`IDLE_INTERVAL`].
const AMPLE: u64 = 16 << 30;

/// Runs as long as the Raft core.
pub(super) async fn run(upkeep: &Upkeep) {
    let log = &upkeep.store.log;
    let mut surveyed: Option<Instant> = None;
    loop {
        next_tick(INTERVAL).await;
        if upkeep.stopped() {
            return;
        }
        let measured = log.clone();
        if crate::blocking::spawn_blocking(move || measured.measure_space())
            .await
            .is_err()
        {
            return;
        }
        let budget = log.budget();
        let is_short = budget.limit.min(budget.quorum_limit) < log.end_position() + AMPLE;
        if is_short || surveyed.is_none_or(|at| at.elapsed() >= IDLE_INTERVAL) {
            survey(upkeep).await;
            surveyed = Some(Instant::now());
        }
    }
}

async fn survey(upkeep: &Upkeep) {
    let (store, own) = (&upkeep.store, upkeep.transfer.options.self_id);
    let replies = upkeep.transfer.network.survey_active().await;
    let limit_of = |id: &u64| {
        if *id == own {
            return Some(u64::MAX);
        }
        let (_, reply) = replies.iter().find(|(member, _)| member == id)?;
        // Earlier versions report no limit.
        Some(reply.log_limit.unwrap_or(u64::MAX))
    };
    let membership = upkeep
        .raft
        .server_metrics()
        .borrow_watched()
        .membership_config
        .clone();
    let configs = membership.membership().get_joint_config().iter();
    let limit = configs.map(|voters| quorum_limit(voters.iter().map(limit_of).collect()));
    let limit = limit.min().flatten();
    let smallest = replies
        .iter()
        .filter_map(|(_, reply)| reply.disk_bytes)
        .min();
    store.log.update_budget(|budget| {
        budget.quorum_limit = limit.unwrap_or(budget.quorum_limit);
        budget.peer_disk_bytes = smallest.unwrap_or(u64::MAX);
    });
    if store.log.full().is_some()
        && !upkeep.transfer.role.borrow().serving
        && let Some(start) = replies.iter().map(|(_, reply)| reply.log_start).max()
    {
        store.state.adopt_trim(start);
    }
}

/// The highest position that a majority of the voters can append to; `None` if too few responded.
fn quorum_limit(mut limits: Vec<Option<u64>>) -> Option<u64> {
    limits.sort_unstable_by(|a, b| b.cmp(a));
    *limits.get(limits.len() / 2)?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_of_responding_voters_sets_the_limit() {
        assert_eq!(quorum_limit(vec![Some(1), Some(9), Some(5)]), Some(5));
        assert_eq!(quorum_limit(vec![Some(1), Some(9), None]), Some(1));
        assert_eq!(quorum_limit(vec![Some(1), Some(9)]), Some(1));
        assert_eq!(quorum_limit(vec![None, Some(9), None]), None);
    }
}
