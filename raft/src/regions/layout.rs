//! Which member is in which region, and what follows from that. Pure.

use std::collections::{BTreeMap, BTreeSet};

use crate::types::Membership;

/// The regions of one membership. A group that has never had two regions records none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Layout {
    pub(crate) regions: BTreeMap<u64, String>,
    /// During a change of voters, those of both sets.
    pub(crate) voters: BTreeSet<u64>,
}

impl Layout {
    pub(crate) fn of(membership: &Membership) -> Layout {
        let nodes = membership.nodes();
        Layout {
            regions: nodes.map(|(id, it)| (*id, it.region.clone())).collect(),
            voters: membership.voter_ids().collect(),
        }
    }

    pub(crate) fn has_regions(&self) -> bool {
        self.regions.values().any(|region| !region.is_empty())
    }

    pub(crate) fn region(&self, id: u64) -> &str {
        self.regions.get(&id).map_or("", String::as_str)
    }

    pub(crate) fn members_in(&self, region: &str) -> BTreeSet<u64> {
        let members = self.regions.iter().filter(|(_, its)| *its == region);
        members.map(|(id, _)| *id).collect()
    }

    /// Whether two members are known to be in different regions.
    pub(crate) fn are_apart(&self, one: u64, other: u64) -> bool {
        let (one, other) = (self.region(one), self.region(other));
        !one.is_empty() && !other.is_empty() && one != other
    }

    /// Whether a member is in a region without any voter.
    pub(crate) fn is_standby(&self, id: u64) -> bool {
        !self.voters.is_empty() && self.voters.iter().all(|voter| self.are_apart(*voter, id))
    }

    pub(crate) fn standbys(&self) -> impl Iterator<Item = u64> {
        let members = self.regions.keys().copied();
        members.filter(|id| self.is_standby(*id))
    }

    /// `n0` to `n2` in `east` and `n3` to `n5` in `west`.
    #[cfg(test)]
    pub(crate) fn east_and_west(voters: &[u64]) -> Layout {
        let region = |id| (id, if id < 3 { "east" } else { "west" }.to_owned());
        Layout {
            regions: (0..6).map(region).collect(),
            voters: voters.iter().copied().collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_is_a_region_without_voters() {
        let standbys = |layout: Layout| layout.standbys().collect::<Vec<_>>();
        assert_eq!(standbys(Layout::east_and_west(&[0, 1])), [3, 4, 5]);
        assert_eq!(standbys(Layout::east_and_west(&[0, 1, 3])), [0; 0]);
        let mut without_regions = Layout::east_and_west(&[0]);
        without_regions.regions.values_mut().for_each(String::clear);
        assert!(!without_regions.has_regions());
        assert_eq!(standbys(without_regions), [0; 0]);
    }
}
