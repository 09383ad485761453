//! A standby region whose disks are smaller than the primary's.

use std::time::Duration;

use anyhow::{Result, ensure};
use raftmq_tests::disk::{Disk, fill, relieve};
use raftmq_tests::link::Links;
use raftmq_tests::segments::{file, require_identical};
use raftmq_tests::standby;
use raftmq_tests::wait::wait_for;

use crate::traffic::{MIB, STEP, WITHIN, disks_of, flow, start, to_leader};

/// It makes the primary neither trim nor wait. With space again, it is seeded with the same bytes.
pub(crate) fn full() -> Result<()> {
    let (mut cluster, mut broker) = start(disks_of(320).with("regionId", "east"))?;
    let stores = [3, 4, 5].map(|number| cluster.root().join(format!("node{number}")));
    let disks = stores.iter().map(|store| Disk::mount(store, 160 * MIB));
    let (_disks, proxies) = (disks.collect::<Result<Vec<_>>>()?, Links::new()?);
    standby::add(&mut cluster, &proxies, Duration::ZERO)?;
    for store in &stores {
        fill(store, 24 * MIB)?;
    }
    let leader = cluster.wait_leader()?;
    let segment = |start| file(&cluster.members[leader].commit_log(), start);
    flow(&mut broker, 60)?;
    standby::wait_lag(&cluster, |lag| lag > Duration::from_secs(2))?;
    ensure!(segment(0).exists(), "the primary was trimmed");

    // The others follow the trim as it frees their disks. This one is overtaken by it.
    let beyond = segment(32 * MIB);
    cluster.kill(3)?;
    fill(&cluster.members[leader].store, 44 * MIB)?;
    wait_for("a trim", WITHIN, STEP, || (!beyond.exists()).then_some(()))?;
    for store in stores.iter().chain([&cluster.members[leader].store]) {
        relieve(store)?;
    }
    flow(&mut to_leader(&mut cluster)?, 1)?;
    cluster.start_member(3)?;
    standby::wait_lag(&cluster, |lag| lag < Duration::from_secs(1))?;
    ensure!(cluster.said(3, "fetching") > 0, "it was not seeded");
    require_identical(&mut cluster)?;
    // Before their disks are unmounted.
    cluster.kill_all();
    cluster.passed()
}
