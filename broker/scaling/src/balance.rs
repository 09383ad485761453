//! Spreads the leaders of broker groups evenly over hosts.

use std::collections::{BTreeMap, VecDeque};

/// Where a broker group is led, and where it could be.
#[derive(Clone, Debug)]
pub struct Placement<'a> {
    /// The leader's host.
    pub leader: &'a str,
    /// The hosts of the members that may lead.
    pub candidates: Vec<&'a str>,
}

/// The host that should lead each broker group. Groups on different hosts can need a chain of
/// transfers, none of which helps alone.
pub fn plan<'a>(groups: &[Placement<'a>]) -> Vec<&'a str> {
    let mut leaders = Vec::from_iter(groups.iter().map(|it| it.leader));
    while let Some(moves) = leaders
        .iter()
        .find_map(|from| relieve(groups, &leaders, from))
    {
        for (group, host) in moves {
            leaders[group] = host;
        }
    }
    leaders
}

/// The shortest chain of transfers from a host to one with at least two leaders fewer.
fn relieve<'a>(
    groups: &[Placement<'a>],
    leaders: &[&'a str],
    from: &'a str,
) -> Option<Vec<(usize, &'a str)>> {
    let load = |host: &str| leaders.iter().filter(|it| **it == host).count();
    let (mut chains, mut open) = (BTreeMap::from([(from, Vec::new())]), VecDeque::from([from]));
    while let Some(host) = open.pop_front() {
        let chain = chains.get(host)?.clone();
        if load(host) + 2 <= load(from) {
            return Some(chain);
        }
        for (group, placement) in groups.iter().enumerate().filter(|it| leaders[it.0] == host) {
            for &next in &placement.candidates {
                chains.entry(next).or_insert_with(|| {
                    open.push_back(next);
                    [&chain[..], &[(group, next)]].concat()
                });
            }
        }
    }
    None
}
