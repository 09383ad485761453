//! Small disks, disks of different sizes, and disks without a free byte.

use anyhow::{Context, Result, ensure};
use raftmq_tests::calls;
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::disk::{fill, relieve, resize, wipe};
use raftmq_tests::fault::Flush;
use raftmq_tests::later::COMMIT;
use raftmq_tests::segments::{file, require_identical};
use raftmq_tests::wait::{wait_for, wait_ok};
use raftmq_tests::wire::Connection;

use crate::traffic::{
    FLOW, LARGE, MIB, STEP, WITHIN, begin, configure, disks_of, end, flow, number, start,
    to_leader, until_full, wait_delivered, wait_number,
};

/// The rejected start leaves nothing behind that fixes the segment size.
pub(crate) fn too_small_for_its_segments() -> Result<()> {
    let mut cluster = Cluster::prepare(Options {
        members: 1,
        segment_bytes: 128 * MIB,
        ..disks_of(256)
    })?;
    cluster.start_member(0)?;
    let process = cluster.members[0].process.as_mut().context("not started")?;
    ensure!(!process.wait_exit(WITHIN)?.success());
    cluster.wait_said(0, "needs a disk of at least 402653184 bytes")?;
    ensure!(!cluster.members[0].store.join("identity").exists());
    cluster.passed()
}

/// A follower that fell behind by more than its disk holds catches up without being seeded, and
/// the leader does not outrun a quorum of small followers.
pub(crate) fn followers() -> Result<()> {
    let (mut cluster, mut broker) = start(disks_of(1024))?;
    let leader = cluster.wait_leader()?;
    let [small, other] = [1, 2].map(|nth| (leader + nth) % 3);
    let half = begin(&mut broker, b"half")?;
    cluster.kill(small)?;
    resize(&cluster.members[small].store, 160 * MIB)?;
    flow(&mut broker, 170)?;
    let log_end = number(&mut broker, "commitLogMaxOffset")?;
    cluster.start_member(small)?;
    cluster.wait_member(small)?;
    let mut follower = Connection::open(&cluster.members[small].address())?;
    wait_number(&mut follower, "commitLogMaxOffset", |end| end >= log_end)?;

    cluster.kill(other)?;
    flow(&mut broker, 140)?;
    end(&mut broker, half, COMMIT)?;
    wait_delivered(&mut broker, 0, &[b"half"])?;
    ensure!(cluster.said(small, "fetching") == 0, "it was seeded");
    cluster.passed()
}

/// A follower whose flushes hang keeps its connection alive. The leader deletes the segments that
/// it is sending to that follower, which rejoins afterwards.
pub(crate) fn hung_follower() -> Result<()> {
    let (mut cluster, mut broker) = start(Options {
        faulty: true,
        ..disks_of(160)
    })?;
    let leader = cluster.wait_leader()?;
    let hung = (leader + 1) % 3;
    cluster.set_flush(hung, Flush::Slow(10 * WITHIN))?;
    // Beyond forced cleaning, but not so far that a full disk would depose the leader.
    flow(&mut broker, 36)?;
    let first = file(&cluster.members[leader].commit_log(), 0);
    wait_for("the leader to delete a segment", WITHIN, STEP, || {
        (!first.exists()).then_some(())
    })?;
    cluster.set_flush(hung, Flush::Well)?;
    cluster.wait_said(hung, "votes again")?;
    require_identical(&mut cluster)?;
    cluster.passed()
}

/// Seeding needs no space for a second log, and waits for space instead of exiting.
pub(crate) fn seeded() -> Result<()> {
    let (mut cluster, mut broker) = start(disks_of(200).with("cleanFileForciblyEnable", "false"))?;
    let leader = cluster.wait_leader()?;
    let member = (leader + 1) % 3;
    let store = cluster.members[member].store.clone();
    flow(&mut broker, 48)?;
    require_identical(&mut cluster)?;
    cluster.kill(member)?;
    flow(&mut broker, 1)?;
    std::fs::write(store.join("seed-wanted"), "the test says so")?;
    fill(&store, 0)?;
    cluster.start_member(member)?;
    cluster.wait_said(member, "fetched the log and state")?;

    cluster.kill(member)?;
    wipe(&store)?;
    fill(&store, 32 * MIB)?;
    std::fs::write(store.join("seed-wanted"), "the test says so")?;
    cluster.start_member(member)?;
    cluster.wait_said(member, "free bytes for the copy")?;
    relieve(&store)?;
    cluster.wait_member(member)?;
    require_identical(&mut cluster)?;
    cluster.passed()
}

/// The trimmed segments are newer than the durable state, and the disk lacks the margin that
/// persisting normally requires.
pub(crate) fn full_before_the_state_is_durable() -> Result<()> {
    let (mut cluster, mut broker) = start(Options {
        members: 1,
        ..disks_of(256)
    })?;
    flow(&mut broker, 80)?;
    cluster.kill(0)?;
    std::fs::remove_dir_all(cluster.members[0].store.join("state"))?;
    fill(&cluster.members[0].store, 20 * MIB)?;
    cluster.start_member(0)?;
    flow(&mut to_leader(&mut cluster)?, 1)?;
    cluster.passed()
}

/// Something else takes every free byte of every disk, and keeps it. The members restart,
/// relocate, trim and accept sends again.
pub(crate) fn full_to_the_last_byte() -> Result<()> {
    let (mut cluster, mut broker) = start(disks_of(256).with("cleanFileForciblyEnable", "false"))?;
    let half = begin(&mut broker, b"half")?;
    let delivered = begin(&mut broker, &LARGE)?;
    until_full(&mut broker, &calls::send_request(FLOW, 0, "", &LARGE))?;
    // Unlike a send, a commit may use the reserve.
    wait_ok("a commit", WITHIN, WITHIN / 600, || {
        end(&mut broker, delivered, COMMIT)
    })?;
    cluster.kill_all();
    configure(&cluster, "cleanFileForciblyEnable=true")?;
    for member in &cluster.members {
        fill(&member.store, 0)?;
    }
    cluster.start_all()?;
    let mut broker = to_leader(&mut cluster)?;
    flow(&mut broker, 20)?;
    end(&mut broker, half, COMMIT)?;
    wait_delivered(&mut broker, 1, &[b"half"])?;
    cluster.require_running()?;
    cluster.passed()
}
