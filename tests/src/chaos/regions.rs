//! A standby region behind a slow link. Every round orders a switchover, so that its faults hit the
//! steps of one.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::kind::Kind;
use super::run::RECOVERED_WITHIN;
use super::schedule::ScheduleOptions;
use crate::cluster::{Cluster, Options};
use crate::link::Links;
use crate::subject::Subject;
use crate::wait::wait_ok;
use crate::wire::{Connection, Request};
use crate::{calls, standby};

/// The first half is in `east`.
pub const MEMBERS: usize = 6;
/// A switchover waits while a round trip takes over 150 ms, and a busy machine adds to this one.
const ROUND_TRIP: Duration = Duration::from_millis(60);
const RAFT_REGION_STATUS: i32 = 41_018;
const RAFT_SWITCH_REGION: i32 = 41_019;

/// Each direction of each link between the regions.
pub fn wan() -> impl Iterator<Item = (usize, usize)> {
    let links = (0..MEMBERS).flat_map(|from| (0..MEMBERS).map(move |to| (from, to)));
    links.filter(|(from, to)| (*from < MEMBERS / 2) != (*to < MEMBERS / 2))
}

/// Adds the cut between the regions, and removes the faults that are staged on three voters.
pub fn adapt(wishes: &mut ScheduleOptions) {
    let staged = [
        Kind::Members,
        Kind::StaleLeader,
        Kind::CorruptTail,
        Kind::OldCopy,
    ];
    wishes.kinds.retain(|kind| !staged.contains(kind));
    let weight = wishes.kinds.len() / 8 + 1;
    wishes.kinds.extend([Kind::CutRegions].repeat(weight));
    wishes.members = MEMBERS;
}

/// Starts both regions.
pub fn start(options: Options, links: &Links) -> Result<Cluster> {
    let mut cluster = Cluster::start(options.with("regionId", "east"))?;
    standby::add_behind(&mut cluster, |cluster, index| {
        cluster.mount_disk(index)?;
        Ok(cluster.raft_address(index))
    })?;
    wan().for_each(|(from, to)| links.set_round_trip(from, to, ROUND_TRIP));
    Ok(cluster)
}

fn target(round: usize) -> &'static str {
    ["east", "west"][round % 2]
}

/// A member of the region that has the voters after a round's switchover.
pub fn voter(round: usize) -> usize {
    round % 2 * MEMBERS / 2
}

fn call(subject: &dyn Subject, request: &Request) -> Result<Value> {
    let response = calls::call(&mut Connection::open(&subject.addresses()[0])?, request)?;
    Ok(serde_json::from_slice(&response.body)?)
}

/// Orders a round's switchover. Its steps begin after 0 or 1 s, and the faults within 2 s.
pub fn order(subject: &dyn Subject, round: usize) -> Result<()> {
    let order = Request::new(RAFT_SWITCH_REGION)
        .with("region", target(round))
        .with("waitSeconds", round / 2 % 2);
    wait_ok("the order", RECOVERED_WITHIN, ROUND_TRIP, || {
        call(subject, &order).map(drop)
    })
}

/// Waits until the group has completed a round's switchover by itself.
pub fn wait_switched(subject: &dyn Subject, round: usize) -> Result<()> {
    wait_ok("the switchover", RECOVERED_WITHIN, ROUND_TRIP, || {
        let status = call(subject, &Request::new(RAFT_REGION_STATUS))?;
        let members = status["members"].as_array().into_iter().flatten();
        let placed = members.filter(|it| it["isVoter"] == (it["region"] == target(round)));
        ensure!(
            status["switchover"].is_null() && placed.count() == MEMBERS,
            "{status}"
        );
        Ok(())
    })
}
