//! A standby region for a cluster whose members have `regionId=east`.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::cluster::{Cluster, GROUP};
use crate::link::Links;
use crate::wait::wait_ok;

const WITHIN: Duration = Duration::from_secs(60);
const STEP: Duration = Duration::from_millis(100);

/// Adds three members in `west`, which the others reach with this round trip.
pub fn add(cluster: &mut Cluster, proxies: &Links, round_trip: Duration) -> Result<()> {
    add_behind(cluster, |cluster, index| {
        let port = proxies.distant(cluster.raft_address(index).parse()?, round_trip)?;
        Ok(format!("127.0.0.1:{port}"))
    })
}

/// Adds three members in `west`. `place` runs before each starts, and returns its Raft address.
pub fn add_behind(
    cluster: &mut Cluster,
    place: impl Fn(&mut Cluster, usize) -> Result<String>,
) -> Result<()> {
    for _ in 0..3 {
        let index = cluster.prepare_joining()?;
        let (conf, name) = (&cluster.members[index].conf, cluster.members[index].name());
        std::fs::write(conf, std::fs::read_to_string(conf)? + "regionId=west\n")?;
        let address = place(cluster, index)?;
        cluster.start_member(index)?;
        let add = ["addMember", "-g", GROUP, "-i", &name, "-a", &address];
        wait_ok("a standby member", WITHIN, STEP, || cluster.admin(&add))?;
    }
    wait_lag(cluster, |lag| lag < Duration::from_secs(1))
}

/// The lag of the standby member that is furthest behind.
pub fn lag(cluster: &Cluster) -> Result<Duration> {
    let status: Value = serde_json::from_str(&cluster.admin(&["regionStatus", "--json"])?)?;
    let members = status[0]["members"].as_array().into_iter().flatten();
    let lag = members.filter_map(|it| it["lagMs"].as_u64()).max();
    let lag = lag.with_context(|| format!("no standby in {status}"));
    lag.map(Duration::from_millis)
}

/// Waits until the [`lag`] satisfies a condition.
pub fn wait_lag(cluster: &Cluster, holds: impl Fn(Duration) -> bool) -> Result<()> {
    wait_ok("the standby's lag", WITHIN, STEP, || {
        let lag = lag(cluster)?;
        ensure!(holds(lag), "it is {lag:?}");
        Ok(())
    })
}
