//! The archive, in a real S3 server. `tests/compat` reads it with the published clients.

mod leaders;
mod ledger;
mod listings;
mod outage;
mod reads;
mod retention;
mod salvage;

use anyhow::{Context, Error, Result, ensure};
use libtest_mimic::Trial;
use raftmq_tests::archive::{log_range, status, to_leader, wait_trimmed};
use raftmq_tests::calls;
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::s3::{self, S3};
use raftmq_tests::suite::{self, Case};
use raftmq_tests::wait::wait_ok;
use raftmq_tests::wire::Connection;

use crate::traffic::{STEP, WITHIN};

/// Name, test, whether it mounts disks.
const ALL: &[(&str, Case, bool)] = &[
    ("archive::retention", retention::by_topic, false),
    ("archive::downloads", reads::downloads, false),
    ("archive::bad_objects", reads::bad_objects, false),
    ("archive::long_listings", listings::beyond_a_page, false),
    ("archive::killed_leaders", leaders::killed, false),
    ("archive::misconfigured", leaders::misconfigured, false),
    ("archive::handover", leaders::handover, false),
    ("archive::standby", leaders::standby, false),
    ("archive::outage", outage::under_load, false),
    ("archive::full_disk", outage::full_disk, true),
];

/// The smallest that `maxMessageSize` allows.
const SEGMENT: u64 = 2304 << 10;
/// Fills segments. Its bodies take no space in a pack.
const FILLER: &str = "Filler";
static ZEROS: [u8; 128 << 10] = [0; 128 << 10];

pub(crate) fn trials(no_mounts: Option<&Error>) -> Vec<Trial> {
    let mut trials = vec![suite::trial(
        "archive::salvage",
        None,
        salvage::after_a_trim,
    )];
    let no_server = s3::find().err();
    for (name, case, mounting) in ALL {
        let lacks = no_server
            .as_ref()
            .or_else(|| no_mounts.filter(|_| *mounting));
        trials.push(suite::trial(name, lacks, *case));
    }
    trials
}

/// Every sealed segment is trimmed as soon as the archive permits it.
fn options(members: usize) -> Options {
    let options = Options {
        members,
        segment_bytes: SEGMENT,
        ..crate::options()
    };
    let options = options.prompt_retention();
    options.with("archiveDeleteDelaySeconds", "1")
}

/// A cluster that archives, and a connection to its leader.
fn start(options: Options) -> Result<(S3, Cluster, Connection)> {
    let s3 = S3::start()?;
    let mut cluster = Cluster::start(s3.configure(options))?;
    cluster.create_topic(FILLER, 1)?;
    let broker = to_leader(&mut cluster)?;
    Ok((s3, cluster, broker))
}

/// Fills the current segment, and returns its end.
fn seal(broker: &mut Connection) -> Result<u64> {
    let (end, filler) = (
        log_range(broker)?.1,
        calls::send_request(FILLER, 0, "", &ZEROS),
    );
    let end = (end / SEGMENT + 1) * SEGMENT;
    while calls::send(broker, &filler)?.ids[0].physical_offset < end.cast_signed() {}
    Ok(end)
}

/// Afterwards, what was sent so far is in the bucket or nowhere.
fn evict(broker: &mut Connection) -> Result<()> {
    let end = seal(broker)?;
    wait_trimmed(broker, end)
}

/// The objects in a directory of the group's prefix.
fn objects(s3: &S3, broker: &mut Connection, directory: &str) -> Result<Vec<String>> {
    let status = status(broker)?;
    let prefix = status["prefix"].as_str().context("no prefix")?;
    s3.list(&format!("{prefix}/{directory}"))
}

/// Waits until both the rows and the bucket have so many packs, and the bucket one marker.
fn wait_packs(s3: &S3, broker: &mut Connection, count: usize) -> Result<()> {
    wait_ok(&format!("{count} packs"), WITHIN, 5 * STEP, || {
        let (packs, markers) = (objects(s3, broker, "pack")?, objects(s3, broker, "group")?);
        let rows = &status(broker)?["packs"];
        ensure!(
            rows == count && packs.len() == count,
            "{rows} rows, and {packs:?}"
        );
        ensure!(markers.len() == 1, "the markers are {markers:?}");
        Ok(())
    })
}

/// Runs an `mqadmin` command for the whole cluster.
fn admin(cluster: &Cluster, command: &str) -> Result<String> {
    let words = command.split(' ').chain(["-c", "RaftCluster"]);
    cluster.admin(&words.collect::<Vec<_>>())
}

/// Ends a test. Nothing that the members have logged or show may have the bucket's secret.
fn finish(mut cluster: Cluster) -> Result<()> {
    cluster.require_running()?;
    let doctor = cluster.run_admin(&["doctor"])?.stdout;
    let mut shown = vec![String::from_utf8(doctor)?];
    for member in &cluster.members {
        let config = cluster.admin(&["getBrokerConfig", "-b", &member.address()])?;
        ensure!(config.contains("fileReservedTime"), "{config}");
        let status = status(&mut Connection::open(&member.address())?)?;
        shown.extend([config, status.to_string()]);
        shown.push(std::fs::read_to_string(&member.log)?);
    }
    // The part that is the same in any encoding.
    let secret = s3::SECRET_KEY.split('/').next().context("no secret")?;
    let mut lines = shown.iter().flat_map(|text| text.lines());
    let bad = lines.find(|line| line.contains(secret) || line.contains("panicked at"));
    ensure!(bad.is_none(), "{bad:?}");
    cluster.passed()
}
