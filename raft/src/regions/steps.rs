//! The next step of a switchover. Pure.
//!
//! It follows from the membership alone, so any leader continues where another one stopped, and a
//! new target turns a switchover around at any point.
//!
//! ```text
//!   voters   n0* n1 n2  ─▶  n0* n3 n4  ─▶  n0 n3* n4  ─▶  n3* n4 n5        (* leads)
//! ```
//!
//! Sends wait only for the transfer. The majority moves before it, so that the election and the new
//! leader's first commit need no round trip between the regions.

use std::collections::BTreeSet;

use super::layout::Layout;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// These members are not ready.
    Wait(BTreeSet<u64>),
    /// Once clients have had time to connect to the target, these become the voters.
    Enter(BTreeSet<u64>),
    Voters(BTreeSet<u64>),
    Transfer(u64),
    /// Once clients have had time to leave the other regions, the switchover is complete.
    Drain,
}

/// `ready` are the members that respond and have caught up.
pub(super) fn next(layout: &Layout, leader: u64, target: &str, ready: &BTreeSet<u64>) -> Step {
    let members = layout.members_in(target);
    // A leader that was elected during the last change leads on without a vote.
    let has_moved = layout.voters.is_subset(&members) && members.contains(&leader);
    if members.is_empty() || has_moved {
        return Step::Drain;
    }
    if members.contains(&leader) {
        return Step::Voters(members);
    }
    let (voting, available) = (&members & &layout.voters, &members & ready);
    if let Some(successor) = voting.intersection(ready).next() {
        return Step::Transfer(*successor);
    }
    // It begins only with all members, but one that fails afterwards is replaced.
    let first = available.first();
    let Some(first) = first.filter(|_| available == members || !voting.is_empty()) else {
        return Step::Wait(&members - ready);
    };
    if voting.is_empty() && members.len() > 1 {
        let majority = members.iter().copied().take(members.len() / 2 * 2);
        return Step::Enter(majority.chain([leader]).collect());
    }
    let mut voters = &layout.voters - &voting;
    // With an odd number, the leader's region stays a quorum on its own.
    if voters.len() >= 3 && voters.len() % 2 == 1 {
        let followers = voters.iter().copied().filter(|id| *id != leader);
        let leaves = followers.max_by_key(|id| !ready.contains(id));
        voters.retain(|id| Some(*id) != leaves);
    }
    voters.insert(*first);
    match voting.is_empty() {
        true => Step::Enter(voters),
        false => Step::Voters(voters),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(voters: &[u64], leader: u64, target: &str, down: &[u64]) -> Step {
        let ready = (0..6).filter(|id| !down.contains(id)).collect();
        next(&Layout::east_and_west(voters), leader, target, &ready)
    }

    #[test]
    fn voters_and_leadership_move_in_three_steps() {
        let west = |voters: &[u64], leader| step(voters, leader, "west", &[]);
        assert_eq!(west(&[0, 1, 2], 0), Step::Enter([0, 3, 4].into()));
        assert_eq!(west(&[0, 3, 4], 0), Step::Transfer(3));
        assert_eq!(west(&[0, 3, 4], 3), Step::Voters([3, 4, 5].into()));
        assert_eq!(west(&[3, 4, 5], 3), Step::Drain);
    }

    #[test]
    fn a_leader_without_a_vote_still_moves_the_leadership() {
        assert_eq!(step(&[3, 4, 5], 0, "west", &[]), Step::Transfer(3));
    }

    #[test]
    fn a_single_standby_replaces_the_follower_that_is_down() {
        let mut layout = Layout::east_and_west(&[0, 1, 2]);
        layout.regions.retain(|id, _| *id <= 3);
        let step = next(&layout, 0, "west", &[0, 2, 3].into());
        assert_eq!(step, Step::Enter([0, 2, 3].into()));
    }

    #[test]
    fn members_that_are_down_are_awaited_or_avoided() {
        assert_eq!(step(&[0, 1, 2], 0, "west", &[5]), Step::Wait([5].into()));
        assert_eq!(step(&[0, 3, 4], 0, "west", &[3]), Step::Transfer(4));
        let replace = Step::Voters([0, 1, 4].into());
        assert_eq!(step(&[0, 1, 3], 0, "west", &[3]), replace);
    }

    #[test]
    fn the_old_region_as_the_target_undoes_the_steps() {
        let undo = Step::Voters([0, 1, 2].into());
        assert_eq!(step(&[0, 1, 3], 0, "east", &[3, 4, 5]), undo);
        assert_eq!(step(&[0, 1, 3], 3, "east", &[]), Step::Transfer(0));
        assert_eq!(step(&[0, 1, 2], 0, "east", &[3, 4, 5]), Step::Drain);
    }
}
