//! A standby region whose disks are smaller than the primary's.

use std::time::Duration;

use anyhow::{Result, ensure};
use raftmq_tests::disk::{Disk, fill, relieve};
use raftmq_tests::link::Links;
use raftmq_tests::segments::{file, last_entry, require_identical, starts};
use raftmq_tests::standby;
use raftmq_tests::wait::wait_ok;

use crate::SEGMENT;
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
    let first = file(&cluster.members[leader].commit_log(), 0);
    flow(&mut broker, 60)?;
    standby::wait_lag(&cluster, |lag| lag > Duration::from_secs(2))?;
    ensure!(first.exists(), "the primary was trimmed");

    // The others follow the trim as it frees their disks, or are seeded. This one is overtaken.
    cluster.kill(3)?;
    let (_, end) = last_entry(&cluster.members[3].commit_log())?;
    fill(&cluster.members[leader].store, 44 * MIB)?;
    // The full leader hands over, and a voter with space deletes its segments seconds later. Until
    // then it could send the trimmed entries.
    for voter in &cluster.members[..3] {
        wait_ok("every voter to delete what n3 lacks", WITHIN, STEP, || {
            let begin = starts(&voter.commit_log())?.first().copied();
            ensure!(begin > Some(end + SEGMENT), "{begin:?}, n3 ends at {end}");
            Ok(())
        })?;
    }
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
